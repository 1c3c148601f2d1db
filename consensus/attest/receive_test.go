package attest_test

import (
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
)

// countedViews counts the reads of the region's own state.
type countedViews struct {
	attest.Views
	reads int
}

func (v *countedViews) Own(fn func(*fsm.View) error) error {
	v.reads++
	return v.Views.Own(fn)
}

// Anybody can replay a region's checkpoints to it, so that must be cheap.
func TestReplayOfOwnCheckpointReadsNoState(t *testing.T) {
	w := newWorld(t, 4, 1)
	a := w.nodes["a-1"]
	views := &countedViews{Views: a}

	var err error
	a.att, err = attest.New(attest.Config{
		Region: "a", Document: w.fed.Document, Views: views, Open: w.open,
		Signer: attest.NewKeys("a", w.fed.LogKeys["a"], w.fed.Cosign["a"]),
	}, w.now)
	w.check(err)
	a.step(attest.Leading{Leading: true})
	own := w.nextCheckpoint()

	views.reads = 0
	a.hear(own)
	if views.reads != 0 {
		t.Errorf("receiving its own checkpoint read the state %d times, want 0", views.reads)
	}

	forged := *own
	forged.Size--
	a.hear(&forged)
	if views.reads == 0 {
		t.Error("receiving a forged checkpoint read no state, want a comparison with the ledger")
	}
}

func TestFirstRefusalIsNotDelayedIfTheClockStartsAtZero(t *testing.T) {
	w := newWorld(t, 4, 1)
	forged := withOtherRoot(w.nextCheckpoint())
	b := w.nodes["b-1"]
	b.follow("a")
	b.crash()

	w.now = 0
	b.start()
	w.elect(b)
	b.hear(forged)
	w.wantEvents("refusal by b", 1)
}
