package workload_test

import (
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/workload"
)

// TestCalls_PassEveryGate runs the benchmarks' workload on a state machine with the default rules.
func TestCalls_PassEveryGate(t *testing.T) {
	const now, calls = 1772452800000, 6
	fed := fsmtest.New(1, 1, fsmtest.DefaultRules, fsmtest.OpenRegistration)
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

	for n := range calls {
		last = submit(workload.CallStep("s", n, last.Head))
		if err := workload.CheckGated(&last); err != nil || int(last.Budget.Calls) != n+1 {
			t.Errorf("call %d: budget %+v, error %v", n, last.Budget, err)
		}
	}

	withoutBudget, withoutResult := last, last
	withoutBudget.Budget = nil
	withoutResult.NTU = nil
	if workload.CheckGated(&withoutBudget) == nil || workload.CheckGated(&withoutResult) == nil {
		t.Error("a call counts without a budget, or without the previous result")
	}
}
