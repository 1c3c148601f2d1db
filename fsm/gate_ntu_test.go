package fsm_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/pci"
)

// TestSessionNTU_MatchesStandaloneUnit compares the receipts with a separate NTU unit.
func TestSessionNTU_MatchesStandaloneUnit(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	own, err := ntu.New(ntu.Config{})
	if err != nil {
		t.Fatal(err)
	}

	head := r.OpenAndAdvanceSession(a, "s").Head
	for i, c := range []struct {
		state    string
		more     []any
		observed float64
	}{
		{"computing", []any{"observation", 0.4}, 0.4},
		{"computing", []any{"previous", "failed"}, 0},
		{"validated", nil, 1},
		{"failed", nil, 0},
		{"computing", []any{"observation", 1}, 1},
		{"computing", []any{"previous", "done"}, 1},
		{"computing", []any{"previous", "done", "observation", 0.2}, 0.2},
	} {
		rec := r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s", c.state, c.more...), head))
		want, err := own.Observe(c.observed)
		if err != nil {
			t.Fatal(err)
		}
		if rec.NTU == nil || *rec.NTU != want {
			t.Fatalf("step %d: the receipt says %+v, the test's unit %+v", i, rec.NTU, want)
		}
		head = rec.Head
	}

	v := r.View()
	layers, err := v.Session("s")
	if err != nil || *layers.NTU != own.State() {
		t.Fatalf("the state says %+v, the test's unit %+v (%v)", layers, own.State(), err)
	}

	steps, err := v.History("s", 0, 10)
	if err != nil || steps[0].Node.NTU != nil || steps[0].Node.Fate != nil || steps[5].Node.NTU == nil || steps[5].Node.Fate.Composite == 0 {
		t.Fatalf("nodes: %+v, %v", steps, err)
	}

	// A branch gives the unit no observation, and its node shows that.
	if rec := r.SubmitExpect(pci.Success, a.Sign("session.branch", map[string]any{"session": "s", "name": "b"}, head)); rec.NTU != nil || rec.Fate != nil {
		t.Errorf("a branch was observed: %+v", rec)
	}
}
