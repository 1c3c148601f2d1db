package workload_test

import (
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/test/kit/workload"
)

// TestCallsPassEveryGate runs the benchmarks' workload on a state machine with the default rules.
func TestCallsPassEveryGate(t *testing.T) {
	const now, calls = 1772452800000, 6
	fed := fsmtest.New(1, 1, fsmtest.DefaultRules, fsmtest.Open)
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a"})
	if err != nil {
		t.Fatal(err)
	}
	index := uint64(0)
	apply := func(data []byte) []fsm.Receipt {
		index++
		results, err := m.Apply([]fsm.Command{{Index: index, Term: 1, Data: data}})
		if err != nil {
			t.Fatal(err)
		}
		return results[0].Receipts
	}
	apply(fsm.EncodeGenesis(now, fed.Document.Canonical()))
	agent := fed.Agent("ada", now)
	submit := func(s workload.Step) outcome.Details {
		r := apply(fsm.EncodeProofs(now, [][]byte{agent.Sign(s.Action, s.Data, s.Head).Canonical()}))[0]
		if !r.Accepted() {
			t.Fatalf("%v was refused: %s", s.Data, r.Message())
		}
		return r.Details
	}

	last := submit(workload.OpenStep("a", "s"))
	if workload.CheckGated(&last) == nil {
		t.Error("session.open counts as a gated transition")
	}
	budgets, charges := 0, 0
	for n := range 2 * calls {
		before := last
		last = submit(workload.CallStep("s", n, last.Head))
		if err := workload.CheckGated(&last); err != nil {
			t.Errorf("step %d: %v", n, err)
		}
		if last.State == "computing" {
			budgets++
			without := last
			without.Budget = nil
			if workload.CheckGated(&without) == nil {
				t.Errorf("step %d counts without a budget", n)
			}
		} else if before.Budget != nil && last.Budget.Left.Tokens < before.Budget.Left.Tokens {
			charges++
		}
	}
	if budgets != calls || charges != calls {
		t.Errorf("%d calls got %d budgets and were charged %d times", calls, budgets, charges)
	}
}
