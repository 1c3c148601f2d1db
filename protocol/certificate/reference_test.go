package certificate_test

import (
	"bytes"
	"encoding/hex"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/testregion"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the worked example of certificates in docs/spec/protocol.md")

// formatHex returns hexadecimal digits, 64 bytes on each line.
func formatHex(b []byte) string {
	var out strings.Builder
	for len(b) > 64 {
		fmt.Fprintf(&out, "%x\n", b[:64])
		b = b[64:]
	}
	return fmt.Sprintf("%s%x\n", out.String(), b)
}

// TestWorkedExampleDocument recomputes every line of the second worked example in docs/spec/protocol.md. It fails if a
// format changes.
func TestWorkedExampleDocument(t *testing.T) {
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	_, last := r.Session("alice", "s1")
	seal := r.Seal()
	c := seal.Checkpoint()
	bundle := r.Bundle(seal, last.Index, "")
	contradicting := *c
	contradicting.State = [32]byte{}
	evidence := checkpoint.Contradiction(signCheckpoint(t, r.Fed, c), signCheckpoint(t, r.Fed, &contradicting))
	refused := certificate.SignedRefusal{
		Region: "b", OriginLine: c.OriginLine, Document: c.Document, Size: c.Size, BodyDigest: certificate.BodyDigest(c.Body()),
		Code: certificate.RefusedDiverged, Detail: "entry 3 gives another outcome",
	}
	logSeed, cosignSeed := r.Fed.LogKeys["a"].Seed(), r.Fed.Cosign["b"].Seed()
	path := make([]string, 0, len(bundle.Entry.Path))
	for _, h := range bundle.Entry.Path {
		path = append(path, hex.EncodeToString(h[:])+"\n")
	}

	leaf := merkle.LeafHash(bundle.Entry.Data)
	blocks := []struct{ name, text string }{
		{"The seeds of a's log key and of b's cosign key", fmt.Sprintf("%x\n%x\n", logSeed, cosignSeed)},
		{
			"The two keys as verifier keys of c2sp.org/signed-note",
			verifierKey("test/a", 1, r.Document().Regions[0].LogKey) + "\n" +
				verifierKey("test/b", 4, r.Document().Regions[1].CosignKey) + "\n",
		},
		{"The checkpoint note of a", string(signCheckpoint(t, r.Fed, c))},
		{
			"What b signs with its cosign key",
			fmt.Sprintf("cosignature/v1\ntime %d\n%s", testregion.CosignSeconds, c.Body()),
		},
		{"The certificate", string(bundle.Certificate)},
		{"The leaf hash of entry 3 and its audit path", fmt.Sprintf("%x\n", leaf[:]) + strings.Join(path, "")},
		{"The federation document, with which you can verify the bundle", string(r.Document().Canonical()) + "\n"},
		{"The bundle of entry 3", string(must[[]byte](t)(bundle.Marshal()))},
		{"Evidence that a signed two states", formatHex(must[[]byte](t)(evidence.Marshal()))},
		{"A refusal by b", formatHex(must[[]byte](t)(refused.Sign(r.Fed.Cosign["b"])))},
	}

	const file = "../../docs/spec/protocol.md"
	doc := must[[]byte](t)(os.ReadFile(file))
	for _, b := range blocks {
		head := []byte("\n" + b.name + ":\n\n```\n")
		at := bytes.Index(doc, head)
		if at < 0 {
			t.Errorf("the document has no example named %q", b.name)
			continue
		}

		at += len(head)
		end := at + bytes.Index(doc[at:], []byte("```"))
		if string(doc[at:end]) == b.text {
			continue
		}
		if !*rewrite {
			t.Errorf("%s: the document has\n%s\nand it is\n%s\n(go test -run TestWorkedExampleDocument -rewrite rewrites it)",
				b.name, doc[at:end], b.text)
		}
		doc = append(append(bytes.Clone(doc[:at]), b.text...), doc[end:]...)
	}

	if *rewrite {
		if err := os.WriteFile(file, doc, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
