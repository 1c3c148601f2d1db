package certificate_test

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

// verifierKey returns a verifier key in the text format of c2sp.org/signed-note, made without the packages under test.
func verifierKey(name string, kind byte, key federation.Key) string {
	tagged := append([]byte{kind}, key[:]...)
	hash := sha256.Sum256(append([]byte(name+"\n"), tagged...))
	return fmt.Sprintf("%s+%x+%s", name, hash[:4], base64.StdEncoding.EncodeToString(tagged))
}

// TestInterop_NotePackageOpensCertificate checks that Go's own note package can open a certificate with verifiers made from the
// document's keys.
func TestInterop_NotePackageOpensCertificate(t *testing.T) {
	fed := fsmtest.New(7, 1)
	c := newCheckpoint(fed, "c", 7)
	cert := testregion.Certify(t, fed, c)
	var verifiers []note.Verifier
	for i := range fed.Document.Regions {
		r := &fed.Document.Regions[i]
		if r.Name == "c" {
			verifiers = append(verifiers, must[note.Verifier](t)(note.NewVerifier(verifierKey("test/c", 1, r.LogKey))))
		} else {
			verifiers = append(verifiers, must[*torchwood.CosignatureVerifier](t)(torchwood.NewCosignatureVerifier(verifierKey("test/"+r.Name, 4, r.CosignKey))))
		}
	}

	n, err := note.Open(cert, note.VerifierList(verifiers...))
	if err != nil || len(n.Sigs) != 5 || len(n.UnverifiedSigs) != 0 || n.Text != string(c.Body()) {
		t.Fatalf("note %+v: %v", n, err)
	}

	// Go's tlog must be able to parse the first lines of the checkpoint.
	tree, err := tlog.ParseTree([]byte("go.sum database tree\n" + strings.Join(strings.SplitAfter(n.Text, "\n")[1:3], "")))
	if err != nil || tree.N != c.Size || tree.Hash != tlog.Hash(c.Root) {
		t.Errorf("tree %+v: %v", tree, err)
	}
}

// TestInterop_TorchwoodPolicyAcceptsCertificate writes a policy file from the document, in the format that witnesses and
// monitors use. The policy must accept a certificate, but not one with fewer signatures.
func TestInterop_TorchwoodPolicyAcceptsCertificate(t *testing.T) {
	fed := fsmtest.New(4, 1)
	c := newCheckpoint(fed, "a", 7)
	var text, names strings.Builder
	for i := range fed.Document.Regions {
		r := &fed.Document.Regions[i]
		if r.Name == "a" {
			fmt.Fprintf(&text, "log %s\n", verifierKey("test/a", 1, r.LogKey))
			continue
		}
		fmt.Fprintf(&text, "witness %s %s\n", r.Name, verifierKey("test/"+r.Name, 4, r.CosignKey))
		fmt.Fprintf(&names, " %s", r.Name)
	}

	fmt.Fprintf(&text, "group others %d%s\nquorum others\n", federation.Quorum(4)-1, names.String())
	policy := must[torchwood.Policy](t)(torchwood.ParsePolicy([]byte(text.String())))
	got, n, err := torchwood.VerifyCheckpoint(testregion.Certify(t, fed, c), policy)
	if err != nil || got.Origin != "test/a" || got.N != 7 || len(n.Sigs) != 3 {
		t.Fatalf("checkpoint %+v: %v", got, err)
	}
	if _, _, err := torchwood.VerifyCheckpoint(append(signCheckpoint(t, fed, c), cosignCheckpoint(t, fed, c, "b")...), policy); err == nil {
		t.Error("it accepts one cosignature where two are needed")
	}

	// The policy of this package must be valid for torchwood, too.
	own := must[torchwood.Policy](t)(certificate.Policy(fed.Document, "a"))
	if _, _, err := torchwood.VerifyCheckpoint(testregion.Certify(t, fed, c), own); err != nil {
		t.Error(err)
	}
}
