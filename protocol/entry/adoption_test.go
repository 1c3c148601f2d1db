package entry_test

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCheckStep_RejectsForgedProof(t *testing.T) {
	one, two := fsmtest.New(1, 1), fsmtest.New(2, 1, fsmtest.TwoOperators)
	amended := one.Next(fsmtest.Stricter)
	restarted := two.Without("b")
	recoveryKey := two.Keyholder(fsmtest.Key("a-recovery"), nowMillis)

	for name, c := range map[string]struct {
		prev, next *fsmtest.Federation
		proof      *pci.Envelope
	}{
		"an adoption": {one, amended, one.Operator("a", nowMillis).Sign(action.FederationAdopt, amended.Adopts(), "")},
		"a restart":   {two, restarted, recoveryKey.Sign(action.FederationAdopt, restarted.Restarts(), "")},
	} {
		const isPinned = true
		adoption := entry.Adoption{Document: c.next.Document.Canonical(), Proof: c.proof}
		if _, err := adoption.CheckStep(c.prev.Document, isPinned); err != nil {
			t.Errorf("%s as signed: %v", name, err)
		}

		adoption.Proof = fsmtest.ForgeProof(c.proof)
		if next, err := adoption.CheckStep(c.prev.Document, isPinned); next != nil || pci.CodeOf(err) != pci.RejectSignature {
			t.Errorf("%s with a forged signature: %v, want RejectSignature and no document", name, err)
		}
	}
}

func TestCheckStep_IgnoresForgedCosigner(t *testing.T) {
	prev := fsmtest.New(1, 1, fsmtest.TwoOperators)
	next := prev.Next(fsmtest.Stricter)
	bob := fsmtest.Key("a-bob")

	for cosigner, want := range map[pci.Signer]error{bob: nil, fsmtest.Impostor(bob): federation.ErrTooFewOperators} {
		data := next.Adopts()
		check.NoError(t, prev.Document.Cosign("a", action.FederationAdopt, data, &federation.Cosigners{AtMillis: nowMillis}, cosigner))
		proof := prev.Operator("a", nowMillis).Sign(action.FederationAdopt, data, "")

		adoption := entry.Adoption{Document: next.Document.Canonical(), Proof: proof}
		if _, err := adoption.CheckStep(prev.Document, false); !errors.Is(err, want) {
			t.Errorf("CheckStep with a cosigner of type %T: %v, want %v", cosigner, err, want)
		}
	}
}

func TestCheckStep_RejectsForgedDecision(t *testing.T) {
	prev := fsmtest.New(2, 1)
	next := prev.Next(fsmtest.Stricter).Document
	text := prev.Document.VoteText(federation.Vote{Version: 2, Round: 1, Commit: true, Digest: next.Digest()})

	for key, valid := range map[string]bool{"b": true, "a": false} {
		decision := &federation.Decision{Version: 2, Round: 1, Digest: next.Digest(), Endorsements: []federation.Endorsement{
			{Region: "a", Signature: fsmtest.Sign(prev.Cosign["a"], text)},
			{Region: "b", Signature: fsmtest.Sign(prev.Cosign[key], text)},
		}}
		adoption := entry.Adoption{Document: next.Canonical(), Decision: decision}
		if _, err := adoption.CheckStep(prev.Document, false); (err == nil) != valid {
			t.Errorf("CheckStep with b's endorsement signed by %s: %v, want valid: %t", key, err, valid)
		}
	}
}
