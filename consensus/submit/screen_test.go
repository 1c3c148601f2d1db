package submit

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/registry"
)

func TestScreen_SkipsCallsThatWillNotBeEvaluated(t *testing.T) {
	q, state, analyzer := newQueueWithStateMachine(t)
	ada := state.Fed.Agent("ada", startMillis)
	operator := state.Fed.Operator("a", startMillis)

	// The sender is unknown when the calls are screened, and registered when they are applied.
	chain := signToolCalls(state.Fed, ada, 2, 0)
	mustCommit(t, q, append([][]byte{operator.Register("a", ada).Canonical()}, chain...))
	for _, raw := range chain {
		if entry, err := state.View().EntryOf(digestOf(t, raw)); err != nil || entry.Analysis == nil {
			t.Fatalf("a call after its registration: entry %+v, error %v; want an analysis", entry, err)
		}
	}

	thief := state.Fed.Agent("ada", startMillis)
	thief.Key = fsmtest.Key("thief")
	for name, raw := range map[string][]byte{
		"a replay":        chain[0],
		"a stranger":      signToolCalls(state.Fed, state.Fed.Agent("bob", startMillis), 1, 0)[0],
		"another key":     signToolCalls(state.Fed, thief, 1, 0)[0],
		"an expired call": signToolCalls(state.Fed, state.Fed.Agent("ada", startMillis-3_600_000), 1, 0)[0],
		"a forgery":       withBadSignature(chain[0]),
	} {
		outcomes, err := q.Submit(t.Context(), [][]byte{raw})
		if err != nil || hasStaleAnalysis(&outcomes[0]) || outcomes[0].Receipt.HasEntry != (name == "a replay") {
			t.Errorf("%s: %+v, %v", name, outcomes, err)
		}
		if got := analyzer.calls.Swap(2); got != 2 {
			t.Errorf("%s was analyzed", name)
		}
	}
}

func TestAccountOf_GroupsAgentsByKeySource(t *testing.T) {
	invited := func(id string, invitation byte) *registry.Agent {
		return &registry.Agent{ID: id, Admitted: &registry.Admitted{Holder: [32]byte{id[0]}, Invitation: [32]byte{invitation}}}
	}
	for name, c := range map[string]struct {
		a, b  *registry.Agent
		share bool
	}{
		"self-registered": {&registry.Agent{ID: "a", SelfRegistered: true}, &registry.Agent{ID: "b", SelfRegistered: true}, true},
		"instances":       {invited("a", 1), invited("b", 1), true},
		"two invitations": {invited("a", 1), invited("b", 2), false},
		"registered":      {&registry.Agent{ID: "a"}, &registry.Agent{ID: "b"}, false},
	} {
		if got := accountOf(c.a) == accountOf(c.b); got != c.share {
			t.Errorf("%s: one account is %v, want %v", name, got, c.share)
		}
	}
}
