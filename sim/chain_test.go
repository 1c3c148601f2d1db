package sim

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// TestChain_SurvivesLeaderCrashAtEveryPoint kills the leader while a session's steps are on their way: after each
// number of them is committed, and at each stage of the Raft entry with the others. A message takes 1 ms. Each step
// must be recorded once, and in order.
func TestChain_SurvivesLeaderCrashAtEveryPoint(t *testing.T) {
	check.E2E(t)

	const micro = time.Microsecond
	states := append(slices.Repeat([]session.State{session.Computing}, 5), session.Terminated)
	withTestbed(t, func(c *world.Config) {
		c.Regions = 1
		c.Voters = 3
		c.ReadReplicas = 0
		c.Change = applyDefaultGovernance
	}, func(t *testing.T, w *testbed) {
		c := newAgentGroup(w, "a", agentsMin, 1)
		if err := c.prepare(t.Context()); err != nil {
			t.Fatal(err)
		}

		survived := map[bool]int{} // whether the entry on its way did
		for committed := range states {
			for _, after := range []time.Duration{500 * micro, 1500 * micro, 2500 * micro, 3500 * micro} {
				for _, forwarded := range []bool{false, true} {
					s := &agentSession{
						chain:      client.NewChain[*proof](),
						agentGroup: c,
						agent:      c.agents[0],
						id:         fmt.Sprint(committed, "-", after.Microseconds(), "-", forwarded),
						steps:      states,
					}

					s.sign(len(states))
					signed := slices.Clone(s.chain.Pending())
					w.crashLeaderDuringChain(t, s, committed, after, forwarded)
					survived[w.resubmitChain(t, s) > committed]++
					w.checkHistory(t, s.id, signed)
				}
			}
		}

		if survived[true] < len(states) || survived[false] < len(states) {
			t.Errorf("%d entries survived the leader and %d were lost: want both at every point",
				survived[true], survived[false])
		}
	})
}

// crashLeaderDuringChain commits the first steps of a session, sends all of them and kills the leader. The client
// learns nothing.
func (w *testbed) crashLeaderDuringChain(t *testing.T, s *agentSession, committed int, after time.Duration, forwarded bool) {
	t.Helper()
	w.waitFor(t, time.Minute, "a leader, and all voters to be ready", func() bool {
		ready, _ := w.runningNodesReady()
		return ready && w.Leader("a") != nil
	})
	leader, raw := w.Leader("a"), submissions(s.pending())
	if _, err := leader.Running().Submit(t.Context(), raw[:committed]); err != nil {
		t.Fatal(err)
	}

	// These arrive before the step that they build on, as if a Raft entry between them was lost.
	early, err := leader.Running().Submit(t.Context(), raw[committed+1:])
	for i := range early {
		if r := &early[i].Receipt; !r.MissedTip() {
			t.Fatalf("session %s: a step before its parent got %v %s", s.id, r.Code, r.Message())
		}
	}

	if err != nil {
		t.Fatal(err)
	}

	to := leader.Running()
	if forwarded {
		to = w.Voters("a")[(leader.Index+1)%3].Running()
	}

	// The simulated leader sends an entry at once, and it arrives even after a crash. A real one may crash before that.
	if after < time.Millisecond {
		w.Partition("unsent", func(from, _ *world.Node) bool { return from == leader })
		defer w.Partition("unsent", nil)
	}

	ctx, cancel := context.WithTimeout(t.Context(), receiptTimeout)
	defer cancel()

	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = to.Submit(ctx, raw)
	}()
	if err := periodic.Sleep(ctx, after); err != nil {
		t.Fatal(err)
	}
	if err := leader.Crash(); err != nil {
		t.Fatal(err)
	}

	<-done
	w.waitFor(t, time.Minute, "another leader", func() bool { return w.Leader("a") != nil })
	if err := leader.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// resubmitChain sends a session's envelopes again, and returns how many of them the ledger had already.
func (w *testbed) resubmitChain(t *testing.T, s *agentSession) (known int) {
	t.Helper()
	w.waitFor(t, time.Minute, "the steps of session "+s.id+" to be decided", func() bool {
		leader := w.Leader("a")
		if leader == nil {
			return false
		}

		outcomes, err := leader.Running().Submit(t.Context(), submissions(s.pending()))
		for i := range outcomes {
			if err := world.Refusal(outcomes[i], nil); err != nil {
				t.Fatalf("session %s, step %d: %v", s.id, i, err)
			}
			if outcomes[i].Receipt.Repeated {
				known++
			}
		}

		if err == nil {
			s.settleSteps(outcomes)
		}
		return len(s.steps) == 0
	})

	return known
}

// checkHistory checks that every voter has exactly the signed steps in a session, in their order.
func (w *testbed) checkHistory(t *testing.T, id string, signed []client.Link[*proof]) {
	t.Helper()
	for _, n := range w.Voters("a") {
		var history []fsm.Step
		w.waitFor(t, time.Minute, n.Name()+" to have session "+id, func() bool {
			return n.Read(func(v *fsm.View) (err error) { history, err = v.History(id, 0, 2*len(signed)); return err }) == nil && len(history) >= len(signed)
		})
		if !slices.EqualFunc(history, signed, func(s fsm.Step, l client.Link[*proof]) bool { return s.Hash == l.ID.digest }) {
			t.Fatalf("%s has %d steps in session %s, which are not the %d that were signed: %+v",
				n.Name(), len(history), id, len(signed), history)
		}
	}
}
