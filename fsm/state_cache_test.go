package fsm_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// TestAgentCache_DoesNotAffectResults compares a machine that caches agents with one that is reopened before each call.
// Both get the same proofs, one for each call and all in one call. One agent is revoked and registered again between
// its own proofs. In the second tier, there are more agents than the cache holds.
func TestAgentCache_DoesNotAffectResults(t *testing.T) {
	fed := fsmtest.New(1, 3, fsmtest.OpenRegistration)
	cached, reopened := fsmrig.New(t, fed), fsmrig.New(t, fed)
	codes := map[pci.Code]int{}
	submit := func(envs ...*pci.Envelope) {
		t.Helper()
		reopened.OpenMachine()
		receipts, others := cached.Submit(envs...), reopened.Submit(envs...)
		for i := range receipts {
			codes[receipts[i].Code]++
			if receipts[i].Code != others[i].Code || receipts[i].Head != others[i].Head {
				t.Fatalf("%+v where agents are kept, %+v where not", receipts[i], others[i])
			}
		}
	}

	operator, changing := fed.Operator("a", fsmrig.Start), fed.Agent("changing", fsmrig.Start)
	opens := 0
	openProof := func(a *fsmtest.Sender) *pci.Envelope {
		opens++
		return a.Sign("session.open", fsmrig.OpenData(fmt.Sprintf("s%d", opens)), "")
	}
	revoke := map[string]any{"region": "a", "agent_id": changing.AgentID}
	const newcomers = 450
	rounds := check.ByTier(2, 10)
	for round := range rounds {
		batch := []*pci.Envelope{openProof(changing), operator.Sign("agent.revoke", revoke, ""), openProof(changing)}
		for i := range newcomers {
			batch = append(batch, openProof(fed.Agent(fmt.Sprintf("n%d-%d", round, i), fsmrig.Start)))
		}

		changing.Key = fsmtest.Key(fmt.Sprintf("changing-%d", round))
		register := map[string]any{
			"region": "a", "agent_id": changing.AgentID, "agent_type": "PAT", "owner": "changing",
			"public_key": fmt.Sprintf("%x", changing.Key.Public()),
		}
		submit(append(batch, operator.Sign("agent.register", register, ""), openProof(changing), openProof(fed.Agent("n0-0", fsmrig.Start+int64(round))))...)
		submit(openProof(changing))
	}
	if codes[pci.Success] < rounds*newcomers || codes[pci.RejectRoleViolation] != rounds {
		t.Errorf("codes %v", codes)
	}
	one, err := cached.Machine.StateRoot()
	if err != nil {
		t.Fatal(err)
	}
	other, err := reopened.Machine.StateRoot()
	if err != nil || one != other {
		t.Errorf("the state is %x where agents are kept, %x where not: %v", one, other, err)
	}
}
