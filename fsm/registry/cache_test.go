package registry_test

import (
	"reflect"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/test/kit/check"
)

// revocations returns the ways to revoke the agent "bot", which the first operator has registered.
func revocations() map[string]func(*fsmrig.AccessRig) {
	return map[string]func(*fsmrig.AccessRig){
		"agent": func(r *fsmrig.AccessRig) {
			r.MustAccept(r.OperatorProofBy(action.AgentRevoke, fsmrig.RegionData("agent_id", "bot")))
		},
		"grant": func(r *fsmrig.AccessRig) { r.MustAccept(r.RevokeProof("bot")) },
		"operator": func(r *fsmrig.AccessRig) {
			removal := fsmrig.RevokeGrantsOf(fsmrig.FirstOperator)
			adoptWithRemovals(r, r.NextWithOperators("heir"), fsmrig.FirstOperator, removal)
		},
	}
}

func newRigWithBot(t *testing.T) *fsmrig.AccessRig {
	t.Helper()
	r := fsmrig.NewAccessRig(t)
	r.MustAccept(r.RegisterAgentProof(fsmrig.FirstOperator, "bot"))
	return r
}

// isBotRevoked reads the agent as authentication does.
func isBotRevoked(v *fsm.View) (bool, error) {
	agent, err := v.Registry().AgentByKey(fsmrig.PublicKey("bot"))
	return err == nil && agent.RevokedMillis != 0, err
}

func TestViewCache_RevocationTakesEffectAtOnce(t *testing.T) {
	for name, revoke := range revocations() {
		t.Run(name, func(t *testing.T) {
			r := newRigWithBot(t)
			earlier := r.View()
			if check.Must(isBotRevoked(r.View())) {
				t.Fatal("a new agent is revoked")
			}

			revoke(r)
			if check.Must(isBotRevoked(earlier)) {
				t.Error("a view from before the revocation shows it")
			}
			if !check.Must(isBotRevoked(r.View())) {
				t.Error("the first view after the revocation shows an active agent")
			}
		})
	}
}

func TestViewCache_RevocationTakesEffectDuringConcurrentReads(t *testing.T) {
	for name, revoke := range revocations() {
		t.Run(name, func(t *testing.T) {
			for range check.ByTier(5, 50) {
				revokeDuringReads(t, revoke)
			}
		})
	}
}

func revokeDuringReads(t *testing.T, revoke func(*fsmrig.AccessRig)) {
	t.Helper()
	const readersCount = 4

	r := newRigWithBot(t)
	var isCommitted atomic.Bool
	var started, readers sync.WaitGroup
	defer readers.Wait()
	defer isCommitted.Store(true)

	for range readersCount {
		started.Add(1)
		readers.Go(func() {
			started.Done()
			for isLast := false; !isLast; {
				isLast = isCommitted.Load()
				isRevoked, err := fsm.Query(r.Machine, isBotRevoked)
				if err != nil {
					t.Errorf("read the agent: %v", err)
				}
				if isLast && !isRevoked {
					t.Error("a view that was opened after the revocation shows an active agent")
				}
			}
		})
	}

	started.Wait()
	revoke(r)
}

func TestViewCache_SharesNoMemoryWithCallers(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.JoinInstances("pod")
	r.MustAccept(r.SetTeamsProof("pods", "finance"))
	want := check.Must(registry.NewView(r.Store).AgentByKey(fsmrig.PublicKey("pod")))

	// The first read fills the cache, and the second one is served by it.
	for range 2 {
		agent := r.AgentByLabel("pod")
		agent.Owner = "mallory"
		agent.Teams[0] = "admins"
		agent.Admitted.ExpiresMillis++
		agent.TeamsBy.Entry++
	}

	if got := r.AgentByLabel("pod"); !reflect.DeepEqual(got, want) {
		t.Errorf("after callers changed their copies, the agent is %+v, want %+v", got, want)
	}
}

// countingReader counts the records that are read.
type countingReader struct {
	store.Reader
	reads int
}

func (c *countingReader) Get(key []byte) ([]byte, error) {
	c.reads++
	return c.Reader.Get(key)
}

func TestViewCache_OutlivesOtherCommits(t *testing.T) {
	state := &countingReader{Reader: newRigWithBot(t).Store}
	var cache *registry.ViewCache
	cache = cache.Advance(nil)
	check.Must(cache.View(state).Agent("bot"))

	state.reads = 0
	cache = cache.Advance([]store.Write{{Key: []byte("another record")}})
	check.Must(cache.View(state).Agent("bot"))
	if state.reads != 0 {
		t.Errorf("reading the agent again took %d reads of the store, want 0", state.reads)
	}
}
