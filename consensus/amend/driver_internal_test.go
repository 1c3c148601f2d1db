package amend

import (
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testnet"
	"github.com/bizra/bizra/test/kit/testregion"
)

// TestDriver_PausesBeforeRepeatingStep: a refused step is not proposed again at once, because it may contain a document
// of a megabyte.
func TestDriver_PausesBeforeRepeatingStep(t *testing.T) {
	c, adopt := &Driver{}, &entry.DocumentStep{Step: entry.StepAdopt, Version: 2, Round: 1}
	if c.isRepeatOfLastStep(adopt) {
		t.Error("the first attempt counts as one in vain")
	}
	c.lastStep = stepName(adopt)
	if c.isRepeatOfLastStep(&entry.DocumentStep{Step: entry.StepAdopt, Version: 3, Round: 1}) || !c.isRepeatOfLastStep(adopt) || c.isRepeatOfLastStep(adopt) {
		t.Error("want one pause before the same step, and none before another")
	}
}

func TestDriver_CountsAsReplacedOnlyByValidDecision(t *testing.T) {
	own := testregion.New(t, fsmtest.New(4, 1), "a")
	next := own.Document().Next()
	next.BeginGeneration("a", fsmtest.Key("new log").Public(), fsmtest.Key("new cosign").Public())
	votes := &Federation{Region: "a", Document: own.Document(), Text: func([32]byte) []byte { return next.Canonical() }}
	commit := own.Document().VoteText(federation.Vote{Version: 2, Round: 1, Commit: true, Digest: next.Digest()})

	for lastSigner, want := range map[*pci.PrivateKey]int64{own.Fed.Cosign["d"]: 2, fsmtest.Key("thief"): 0} {
		d := &Driver{Log: testnet.DiscardLogger(), Ledgers: Ledgers{
			Read: func(_ string, read func(*fsm.View) error) error { return fsm.WithView(own.Machine, read) },
		}}
		d.adoptDocument(nil, votes, votes.newStep(entry.StepAdopt, 1, next.Digest(), []federation.Endorsement{
			{Region: "b", Signature: fsmtest.Sign(own.Fed.Cosign["b"], commit)},
			{Region: "c", Signature: fsmtest.Sign(own.Fed.Cosign["c"], commit)},
			{Region: "d", Signature: fsmtest.Sign(lastSigner, commit)},
		}))
		if got := d.ReplacedBy(); got != want {
			t.Errorf("the region counts as replaced by version %d, want %d", got, want)
		}
	}
}
