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
	"github.com/bizra/bizra/fsm/registry"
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

// callsBy returns calls that open a session and continue it.
func callsBy(fed *fsmtest.Federation, agent *fsmtest.Sender, calls, steps int) (raw [][]byte) {
	tip := fed.Document.Digest()
	for range calls {
		data := map[string]any{"region": "a", "session": agent.AgentID, "tool": "work", "input": map[string]any{"steps": steps}}
		call := agent.Sign(action.SessionTransition, data, fmt.Sprintf("%x", tip))
		raw = append(raw, call.Canonical())
		tip = call.Digest()
	}
	return raw
}

func (c *cast) chain(id string, calls, steps int) [][]byte {
	return callsBy(c.Fed, c.Fed.Agent(id, startMillis), calls, steps)
}

// onTwoCores returns a leader, two followers and a read replica.
func onTwoCores(t *testing.T) (*cast, *fakeAnalyzer) {
	t.Helper()
	analyzer := &fakeAnalyzer{}
	c := newCast(t, 3, 1, func(cfg *Config) {
		cfg.Analyzer = analyzer
		cfg.workers = 2
		cfg.callsMax = 1 // so that clients share requests
	})
	c.lead(0)
	return c, analyzer
}

// timeToCommit submits proofs that must get entries.
func timeToCommit(t *testing.T, q *Queue, raw [][]byte) time.Duration {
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

func TestHostileInputDelaysNoOtherAccount(t *testing.T) {
	for name, tc := range map[string]struct {
		node, keys int
		honest     string
		delayMax   time.Duration
	}{
		"on the leader":          {0, 1, "ada", 3 * timeSlice},
		"with many keys":         {0, 20, "ada", 3 * timeSlice},
		"in a shared account":    {0, 1, "eve-neighbor", 3 * timeSlice},
		"through a follower":     {1, 20, "ada", 4 * partWaitMax},
		"through a read replica": {3, 20, "ada", 4 * partWaitMax},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, analyzer := onTwoCores(t)
				q := c.queues[tc.node]
				honest := c.Fed.Agent(tc.honest, startMillis)
				timeToCommit(t, q, c.proofs(1)) // connects
				idle := timeToCommit(t, q, callsBy(c.Fed, honest, 1, 2))

				const attacks = 20
				var wg sync.WaitGroup
				for key := range tc.keys {
					eve := c.Fed.Agent(fmt.Sprint("eve-", key), startMillis)
					for range attacks / tc.keys {
						raw := callsBy(c.Fed, eve, 1, hostileSteps)
						wg.Go(func() { timeToCommit(t, q, raw) })
					}
				}
				synctest.Wait()

				// A request may have to wait for the one before it.
				const calls = 10
				for range calls {
					if took := timeToCommit(t, q, callsBy(c.Fed, honest, 1, 2)); took > 2*idle+tc.delayMax {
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

func TestAccountsShareTimeAndNotCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, analyzer := onTwoCores(t)
		var wg sync.WaitGroup
		for key := range 2 * pausedMax {
			raw := c.chain(fmt.Sprint("eve-", key), 1, hostileSteps)
			wg.Go(func() { timeToCommit(t, c.queues[0], raw) })
		}
		synctest.Wait()

		const calls = 200
		if took := timeToCommit(t, c.queues[0], c.chain("ada", calls, 1)); took > 2*calls*workStep+3*timeSlice {
			t.Errorf("%v of work took %v, want half of the core", calls*workStep, took)
		}
		if begun := analyzer.calls.Load() - calls; begun != pausedMax {
			t.Errorf("%d hostile analyses are in memory, want %d", begun, pausedMax)
		}
		wg.Wait()
	})
}

func TestFullBacklogRefusesOnlyItsAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := onTwoCores(t)
		follower := c.queues[1]

		var wg sync.WaitGroup
		var full, slow atomic.Int64
		const requests = 9
		for key := range requests {
			// Invalid proofs take room too.
			raw := c.chain(fmt.Sprint("eve-", key), 10, hostileSteps)
			raw = append(raw, slices.Repeat([][]byte{[]byte("x")}, ProofsMax-len(raw)-1)...)
			wg.Go(func() {
				_, err := follower.Submit(t.Context(), raw)
				switch over, refused := errors.AsType[*region.OverloadedError](err); {
				case refused && strings.Contains(over.Error(), errAnalysisFull.Error()):
					full.Add(1)
				case refused && strings.Contains(over.Error(), errAnalysisSlow.Error()):
					slow.Add(1)
				default:
					t.Errorf("a hostile request ended with %v, want it refused as overloaded", err)
				}
			})
		}

		for i := range requests {
			timeToCommit(t, follower, c.chain(fmt.Sprint("ada-", i), 1, 1))
		}
		wg.Wait()

		proposed := len(slices.Concat(c.regions[0].calls()...))
		if full.Load() == 0 || slow.Load() == 0 || proposed != requests {
			t.Errorf("%d requests found no room, %d no time, and %d proofs were proposed; want some, some and %d",
				full.Load(), slow.Load(), proposed, requests)
		}
	})
}

func TestARunningAnalysisIsStopped(t *testing.T) {
	for name, tc := range map[string]struct {
		node     int
		patience time.Duration
		want     error
	}{
		"too slow":            {0, time.Minute, region.ErrOverloaded},
		"too slow, forwarded": {1, time.Minute, region.ErrOverloaded},
		"abandoned":           {0, time.Second, region.ErrNotCommitted},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, analyzer := onTwoCores(t)
				ctx, cancel := context.WithTimeout(t.Context(), tc.patience)
				defer cancel()

				_, err := c.queues[tc.node].Submit(ctx, c.chain("eve", 1, int(2*analysisTimeMax/workStep)))
				if !errors.Is(err, tc.want) {
					t.Errorf("got %v, want %v", err, tc.want)
				}

				<-time.After(2 * timeSlice)
				synctest.Wait()
				if analyzer.running.Load() != 0 || analyzer.calls.Load() != 1 || len(c.regions[0].calls()) != 0 {
					t.Errorf("%d of %d analyses still run, with %d proposals; want 0 of 1, with none",
						analyzer.running.Load(), analyzer.calls.Load(), len(c.regions[0].calls()))
				}
				timeToCommit(t, c.queues[tc.node], c.chain("ada", 1, 1))
			})
		})
	}
}

func TestReplaysDoNotDelayTheirSigner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := onTwoCores(t)
		ada := c.Fed.Agent("ada", startMillis)
		costly := callsBy(c.Fed, ada, 1, hostileSteps)
		timeToCommit(t, c.queues[0], costly)

		var wg sync.WaitGroup
		wg.Go(func() { timeToCommit(t, c.queues[0], costly) })
		synctest.Wait()

		if took := timeToCommit(t, c.queues[0], callsBy(c.Fed, ada, 1, 1)); took > 3*timeSlice {
			t.Errorf("during a replay, the signer's call took %v", took)
		}
		wg.Wait()
	})
}

func TestAStepDoesNotOvertakeItsAnalyzedParent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := onTwoCores(t)
		call := callsBy(c.Fed, c.agent, 1, hostileSteps)
		tip := digestOf(t, call[0])
		closing := c.agent.Sign(action.SessionTransition, fsmtest.Transition("s", "terminated"), fmt.Sprintf("%x", tip))

		var wg sync.WaitGroup
		wg.Go(func() { timeToCommit(t, c.queues[0], call) })
		synctest.Wait()
		timeToCommit(t, c.queues[0], [][]byte{closing.Canonical()})
		wg.Wait()

		if c.regions[0].calls()[0][0].Digest() != tip {
			t.Error("the closing step was proposed before its call")
		}
	})
}

// overMachine returns a leader's queue with a real state machine.
func overMachine(t *testing.T, change ...func(*federation.Document)) (*Queue, *testregion.Region, *fakeAnalyzer) {
	t.Helper()
	state := testregion.NewAt(t, fsmtest.New(1, 1, change...), "a", startMillis)
	analyzer := &fakeAnalyzer{}
	raft := alone()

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
	return queueOver(raft, Config{Analyzer: analyzer, Screen: screen}), state, analyzer
}

func TestOnlyCallsThatCanCountAreAnalyzed(t *testing.T) {
	q, state, analyzer := overMachine(t)
	ada := state.Fed.Agent("ada", startMillis)
	operator := state.Fed.Operator("a", startMillis)

	// The sender is unknown when the calls are screened, and registered when they are applied.
	chain := callsBy(state.Fed, ada, 2, 0)
	timeToCommit(t, q, append([][]byte{operator.Register("a", ada).Canonical()}, chain...))
	for _, raw := range chain {
		if entry, err := state.View().EntryOf(digestOf(t, raw)); err != nil || entry.Analysis == nil {
			t.Fatalf("a call after its registration: entry %+v, error %v; want an analysis", entry, err)
		}
	}

	thief := state.Fed.Agent("ada", startMillis)
	thief.Key = fsmtest.Key("thief")
	for name, raw := range map[string][]byte{
		"a replay":        chain[0],
		"a stranger":      callsBy(state.Fed, state.Fed.Agent("bob", startMillis), 1, 0)[0],
		"another key":     callsBy(state.Fed, thief, 1, 0)[0],
		"an expired call": callsBy(state.Fed, state.Fed.Agent("ada", startMillis-3_600_000), 1, 0)[0],
		"a forgery":       forged(chain[0]),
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

func TestUnusableAnalysesNeverPass(t *testing.T) {
	q, state, analyzer := overMachine(t, fsmtest.OpenRegistration)
	analyzer.change = func(a *outcome.Analysis) {
		if analyzer.calls.Load() == 1 {
			a.Policy = "earlier"
		}
	}
	timeToCommit(t, q, callsBy(state.Fed, state.Fed.Agent("ada", startMillis), 2, 0))

	analyzer.change = func(a *outcome.Analysis) { a.Held = []string{"\xff"} }
	outcomes, err := q.Submit(t.Context(), callsBy(state.Fed, state.Fed.Agent("bob", startMillis), 1, 0))
	if err != nil || !hasStaleAnalysis(&outcomes[0]) || outcomes[0].Receipt.HasEntry {
		t.Errorf("with a malformed analysis: %+v, %v; want no entry", outcomes, err)
	}
}

func TestAnalysesCountTowardTheSizeOfACommand(t *testing.T) {
	q, state, analyzer := overMachine(t, fsmtest.OpenRegistration)
	analyzer.change = func(a *outcome.Analysis) { a.Held = slices.Repeat([]string{strings.Repeat("x", 90)}, 200) }

	var raw [][]byte
	for i := range 60 {
		raw = append(raw, callsBy(state.Fed, state.Fed.Agent(fmt.Sprint("ada", i), startMillis), 1, 0)...)
	}
	timeToCommit(t, q, raw)
}

func TestNewKeysShareAnAccount(t *testing.T) {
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

func TestAQueueNeedsAnAnalyzer(t *testing.T) {
	for _, cfg := range []Config{{Analyzer: &fakeAnalyzer{}}, {Screen: screenByName}} {
		if _, err := New(cfg); err == nil {
			t.Error("a queue has started that cannot analyze calls")
		}
	}
}

func TestATicketIsOnlyForItsHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := onTwoCores(t)
		ask := func(node int, raw [][]byte, listed requestPart) partResult {
			request := &submitRequest{Hops: hopsMax, Proofs: raw, Parts: []requestPart{listed}}
			response, _ := c.queues[0].handleRequest(t.Context(), c.Nodes[node].ID(), request)
			return response.Parts[0]
		}

		shown := requestPart{Ticket: ask(1, c.chain("ada", 1, hostileSteps), requestPart{Proofs: 1}).Ticket}
		if own, other := ask(1, nil, shown), ask(2, nil, shown); own.Ticket == "" || other.Failure == nil {
			t.Errorf("the holder got %+v, and another node %+v", own, other)
		}

		<-time.After(2 * handleTimeout)
		if late := ask(1, nil, shown); late.Failure == nil || late.Failure.Code != failUnknown {
			t.Errorf("an expired ticket got %+v, want an unknown outcome", late)
		}
	})
}
