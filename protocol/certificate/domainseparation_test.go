package certificate_test

import (
	"bytes"
	"crypto/ed25519"
	"fmt"
	"testing"

	"github.com/zeebo/blake3"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// recordingSigner records the last message that a key has signed.
type recordingSigner struct {
	pci.Signer
	message []byte
}

func (s *recordingSigner) Sign(message []byte) ([64]byte, error) {
	s.message = bytes.Clone(message)
	return s.Signer.Sign(message)
}

// TestDomainSeparation_CosignKeyMessages checks that no signature of the cosign key is valid for two purposes. The key
// signs envelopes for a parent as well as statements for other regions. Each message is either a 32-byte digest or a
// longer text, and all texts and digest inputs have distinct prefixes.
func TestDomainSeparation_CosignKeyMessages(t *testing.T) {
	c := fsmtest.NewChild("leaf", 4)
	key := &recordingSigner{Signer: c.Cosign["b"]}
	data := must[pci.Value](t)(pci.FromGo(entry.AnchorData("a", "leaf", nil, nil)))
	env := must[*pci.Envelope](t)(pci.Sign(pci.Draft{AgentType: pci.AgentSAT, AgentID: entry.ChildAgent("leaf", "b"), Action: action.ChildAnchor, Data: data}, key))
	before, rest, _ := bytes.Cut(env.Canonical(), []byte(`,"signature":{`))
	_, after, _ := bytes.Cut(rest, []byte("}"))
	if digest := blake3.Sum256(fmt.Appendf(nil, "bizra-pci-v1:%s%s", before, after)); !bytes.Equal(key.message, digest[:]) {
		t.Errorf("for an envelope, the key signs %x", key.message)
	}

	refusal := &certificate.SignedRefusal{
		Region:     "b",
		OriginLine: "leaf/a",
		Document:   1,
		Size:       1,
		Code:       certificate.RefusedTime,
	}
	signed := must[[]byte](t)(refusal.Sign(key))
	if digest := blake3.Sum256(append([]byte("bizra-refusal-v1:"), signed[1+ed25519.SignatureSize:]...)); !bytes.Equal(key.message, digest[:]) {
		t.Errorf("for a refusal, the key signs %x", key.message)
	}

	body := (&checkpoint.Checkpoint{OriginLine: "leaf/a", Size: 1, Document: 1}).Body()
	must[[]byte](t)(certificate.Cosign(body, "b", key, 1))
	shortest := &federation.Document{Name: "x", Version: 1}
	for prefix, text := range map[string][]byte{
		"cosignature/v1\n": key.message, "bizra-document-vote/v1\n": shortest.VoteText(federation.Vote{}),
		"bizra-lock-report/v1\n": shortest.ReportText([32]byte{}),
	} {
		if len(text) <= 32 || !bytes.HasPrefix(text, []byte(prefix)) {
			t.Errorf("the key signs %q, want more than 32 bytes that begin with %q", text, prefix)
		}
	}
}

func TestVote_IsBoundToDocumentLikeReports(t *testing.T) {
	first := fsmtest.New(4, 1)
	genuine := first.Next(fsmtest.Stricter).Document
	forged := first.Next(fsmtest.OpenRegistration).Document

	vote := federation.Vote{Version: 3, Round: 1, Commit: true}
	if text := forged.VoteText(vote); bytes.Equal(text, genuine.VoteText(vote)) {
		t.Errorf("the vote %q is valid under two documents", text)
	}
	if text := forged.ReportText([32]byte{}); bytes.Equal(text, genuine.ReportText([32]byte{})) {
		t.Errorf("the report %q is valid under two documents", text)
	}
}
