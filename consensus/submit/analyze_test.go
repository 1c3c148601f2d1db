package submit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/testregion"
)

const (
	workStep     = 100 * time.Microsecond
	hostileSteps = 1160 // as long as nested loops take
)

// fakeAnalyzer works for as many steps as a call's input says.
type fakeAnalyzer struct {
	calls, running atomic.Int64
	overlapped     atomic.Bool
	change         func(*outcome.Analysis) // may be nil
}

func (*fakeAnalyzer) Applies(data pci.Value, _ []attachment.Attachment) bool {
	return data.At("input", "steps").Kind() == pci.NumberKind
}

func (a *fakeAnalyzer) Analyze(policy *constitution.Policy, data pci.Value, _ []attachment.Attachment, _ int64, yield func()) *outcome.Analysis {
	a.calls.Add(1)
	steps, _ := data.At("input", "steps").Int64()
	for range steps {
		if a.running.Add(1) > 1 {
			a.overlapped.Store(true)
		}
		<-time.After(workStep)
		a.running.Add(-1)

		// The guard recovers from panics too.
		func() {
			defer func() { _ = recover() }()
			yield()
		}()
	}

	result := &outcome.Analysis{Guard: "fake", Policy: policy.ID}
	if a.change != nil {
		a.change(result)
	}
	return result
}

// screenByName takes the part of an agent's ID before a hyphen for its account.
func screenByName(calls []*pci.Envelope) (Screening, error) {
	screening := Screening{Policy: &constitution.Policy{ID: "policy"}}
	for _, call := range calls {
		account, _, _ := strings.Cut(call.Sender.AgentID, "-")
		screening.Accounts = append(screening.Accounts, account)
	}
	return screening, nil
}

// signToolCalls returns calls that open a session and continue it.
func signToolCalls(fed *fsmtest.Federation, agent *fsmtest.Sender, calls, steps int) (raw [][]byte) {
	tip := fed.Document.Digest()
	for range calls {
		data := map[string]any{"region": "a", "session": agent.AgentID, "tool": "work", "input": map[string]any{"steps": steps}}
		call := agent.Sign(action.SessionTransition, data, fmt.Sprintf("%x", tip))
		raw = append(raw, call.Canonical())
		tip = call.Digest()
	}
	return raw
}

func (c *testCluster) newCallChain(id string, calls, steps int) [][]byte {
	return signToolCalls(c.Fed, c.Fed.Agent(id, startMillis), calls, steps)
}

// newTwoCoreCluster returns a leader, two followers and a read replica. Each has two workers, and so one core for
// analysis.
func newTwoCoreCluster(t *testing.T) (*testCluster, *fakeAnalyzer) {
	t.Helper()
	analyzer := &fakeAnalyzer{}
	c := newTestCluster(t, 3, 1, func(cfg *Config) {
		cfg.Analyzer = analyzer
		cfg.workers = 2
		cfg.callsMax = 1 // so that clients share requests
	})
	c.setLeader(0)
	return c, analyzer
}

// mustCommit submits proofs that must get ledger entries, and returns how long that took.
func mustCommit(t *testing.T, q *Queue, raw [][]byte) time.Duration {
	t.Helper()
	began := time.Now()
	outcomes, err := q.Submit(t.Context(), raw)
	if err != nil || len(outcomes) != len(raw) {
		t.Errorf("submit %d proofs: %d outcomes, error %v", len(raw), len(outcomes), err)
	}
	for i := range outcomes {
		if r := &outcomes[i].Receipt; !r.HasEntry || r.Digest != digestOf(t, raw[i]) {
			t.Errorf("proof %d got %+v, want its entry", i, outcomes[i])
		}
	}
	return time.Since(began)
}

func TestAnalyze_HostileInputDoesNotDelayOthers(t *testing.T) {
	// At each hop, a request may wait for the one before it. A read replica's two requests are relayed by a follower,
	// so an honest call can wait for four requests to the leader, of which 2*idle covers the round trips of two.
	const hopRoundTrip = 2 * time.Millisecond

	for name, tc := range map[string]struct {
		node, keys int
		honest     string
		delayMax   time.Duration
	}{
		"on the leader":          {0, 1, "ada", 3 * timeSlice},
		"with many keys":         {0, 20, "ada", 3 * timeSlice},
		"in a shared account":    {0, 1, "eve-neighbor", 3 * timeSlice},
		"through a follower":     {1, 20, "ada", 2 * partWaitMax},
		"through a read replica": {3, 20, "ada", 4*partWaitMax + 2*hopRoundTrip},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, analyzer := newTwoCoreCluster(t)
				q := c.queues[tc.node]
				honest := c.Fed.Agent(tc.honest, startMillis)
				mustCommit(t, q, c.newProofs(1)) // connects
				idle := mustCommit(t, q, signToolCalls(c.Fed, honest, 1, 2))

				const attacks = 20
				var wg sync.WaitGroup
				for key := range tc.keys {
					eve := c.Fed.Agent(fmt.Sprint("eve-", key), startMillis)
					for range attacks / tc.keys {
						raw := signToolCalls(c.Fed, eve, 1, hostileSteps)
						wg.Go(func() { mustCommit(t, q, raw) })
					}
				}
				synctest.Wait()

				const calls = 10
				for range calls {
					if took := mustCommit(t, q, signToolCalls(c.Fed, honest, 1, 2)); took > 2*idle+tc.delayMax {
						t.Errorf("an honest call took %v, and %v without the attack", took, idle)
					}
				}

				wg.Wait()
				if got := analyzer.calls.Load(); got != 1+attacks+calls || analyzer.overlapped.Load() {
					t.Errorf("%d analyses, on both cores: %v; want each once, on one", got, analyzer.overlapped.Load())
				}
				if leader := c.queues[0]; leader.backlog.total+len(leader.backlog.proofs)+len(leader.scheduler.accounts.children) != 0 {
					t.Error("the leader still holds something")
				}
			})
		})
	}
}

func TestAnalyze_StopsWhenSlowOrAbandoned(t *testing.T) {
	for name, tc := range map[string]struct {
		node    int
		timeout time.Duration
		want    error
	}{
		"too slow":            {0, time.Minute, region.ErrOverloaded},
		"too slow, forwarded": {1, time.Minute, region.ErrOverloaded},
		"abandoned":           {0, time.Second, region.ErrNotCommitted},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, analyzer := newTwoCoreCluster(t)
				ctx, cancel := context.WithTimeout(t.Context(), tc.timeout)
				defer cancel()

				_, err := c.queues[tc.node].Submit(ctx, c.newCallChain("eve", 1, int(2*analysisTimeMax/workStep)))
				if !errors.Is(err, tc.want) {
					t.Errorf("got %v, want %v", err, tc.want)
				}

				<-time.After(2 * timeSlice)
				synctest.Wait()
				if analyzer.running.Load() != 0 || analyzer.calls.Load() != 1 || len(c.regions[0].proposedEntries()) != 0 {
					t.Errorf("%d of %d analyses still run, with %d proposals; want 0 of 1, with none",
						analyzer.running.Load(), analyzer.calls.Load(), len(c.regions[0].proposedEntries()))
				}
				mustCommit(t, c.queues[tc.node], c.newCallChain("ada", 1, 1))
			})
		})
	}
}

// newQueueWithStateMachine returns a leader's queue with a real state machine.
func newQueueWithStateMachine(t *testing.T, change ...func(*federation.Document)) (*Queue, *testregion.Region, *fakeAnalyzer) {
	t.Helper()
	state := testregion.NewAt(t, fsmtest.New(1, 1, change...), "a", startMillis)
	analyzer := &fakeAnalyzer{}
	raft := newSingleVoterRegion()

	var mu sync.Mutex
	raft.apply = func(command []byte) ([]fsm.Receipt, error) {
		mu.Lock()
		defer mu.Unlock()
		if len(command) > fsm.BatchBytesMax+4<<10 {
			t.Errorf("a command has %d bytes", len(command))
		}
		return state.Apply(command).Receipts, nil
	}
	screen := func(calls []*pci.Envelope) (Screening, error) {
		return Screen(state.View(), time.UnixMilli(startMillis), calls)
	}
	return newLeaderQueue(raft, Config{Analyzer: analyzer, Screen: screen}), state, analyzer
}

func TestAnalyze_RetriesStaleAndDeniesMalformedAnalysis(t *testing.T) {
	q, state, analyzer := newQueueWithStateMachine(t, fsmtest.OpenRegistration)
	analyzer.change = func(a *outcome.Analysis) {
		if analyzer.calls.Load() == 1 {
			a.Policy = "earlier"
		}
	}
	mustCommit(t, q, signToolCalls(state.Fed, state.Fed.Agent("ada", startMillis), 2, 0))

	analyzer.change = func(a *outcome.Analysis) { a.Held = []string{"\xff"} }
	outcomes, err := q.Submit(t.Context(), signToolCalls(state.Fed, state.Fed.Agent("bob", startMillis), 1, 0))
	if err != nil || !hasStaleAnalysis(&outcomes[0]) || outcomes[0].Receipt.HasEntry {
		t.Errorf("with a malformed analysis: %+v, %v; want no entry", outcomes, err)
	}
}

func TestAnalyze_CountsTowardCommandSize(t *testing.T) {
	q, state, analyzer := newQueueWithStateMachine(t, fsmtest.OpenRegistration)
	analyzer.change = func(a *outcome.Analysis) { a.Held = slices.Repeat([]string{strings.Repeat("x", 90)}, 200) }

	var raw [][]byte
	for i := range 60 {
		raw = append(raw, signToolCalls(state.Fed, state.Fed.Agent(fmt.Sprint("ada", i), startMillis), 1, 0)...)
	}
	mustCommit(t, q, raw)
}
