package integration_test

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// plan describes a client with a queue of its own, which predicts denials and can crash.
type plan struct {
	calls              int
	harmful, predicted func(int) bool
	resignsEarly       bool // it breaks the rule, and signs again whatever has no receipt with an entry
}

// runPlan runs a plan. Its first accepted call opens the session.
func (w *faultyRegion) runPlan(p plan) {
	c := client.NewChain[int]()
	var known client.Context
	refresh := func(ctx context.Context) error {
		context, err1 := w.client.Context(ctx)
		tip, err2 := w.client.Tip(ctx, "s")
		if errors.Is(err2, wire.ErrNotFound) {
			err2 = nil
		}
		known = context
		c.Reset(tip)
		return errors.Join(err1, err2)
	}

	w.retry(refresh)
	done := map[int]bool{}
	for range 1000 {
		if c.Outdated() {
			w.retry(refresh)
		}
		w.signPlan(c, p, known, done)
		if len(c.Pending()) == 0 {
			return
		}

		var lines [][]byte
		for _, l := range c.Pending() {
			lines = append(lines, l.Submission)
		}

		results, _ := w.client.SubmitAll(w.t.Context(), lines)
		if links := slices.Clone(c.Pending()); w.chance(6) { // a crash loses the results
			c.Reset(c.Tip())
			for _, l := range links {
				must(0, c.Restore(l.ID, l.Submission))
			}
			results = nil
		}

		for _, s := range c.Settle(results, time.Now()) {
			if s.Status == client.Recorded {
				done[s.ID] = true
			}
		}

		if p.resignsEarly && len(c.Pending()) > 0 {
			w.retry(refresh)
		}
	}
}

func (w *faultyRegion) signPlan(c client.Chain[int], p plan, known client.Context, done map[int]bool) {
	for n := range p.calls {
		if done[n] || c.Available() == 0 {
			continue
		}

		call := numberedAction(n, p.harmful(n))
		if c.Ahead().Head != "" {
			call.Previous = session.ResultDone
		}
		step := client.Step[int]{ID: n, Payload: must(call.Transition("s", session.Computing)), Denied: p.predicted(n)}
		must(c.Sign(step, func(p *client.Payload) (*client.Proof, error) { return client.Complete(p, w.sender, known) }))
	}
}

// TestChain_RecordsEachStepOnce: the network loses, delays and repeats, and the client crashes. A client that signs
// again at once must fail.
func TestChain_RecordsEachStepOnce(t *testing.T) {
	twice := 0
	for seed := range uint64(40) {
		for _, resignsEarly := range []bool{false, true} {
			withFaultyRegion(t, func(w *faultyRegion) {
				w.random = rand.New(rand.NewPCG(seed, 1))
				w.runPlan(plan{calls: 8, harmful: everyFifth, predicted: everyFifth, resignsEarly: resignsEarly})
				if err := w.checkLedger(8, everyFifth); err != nil && !resignsEarly {
					t.Errorf("seed %d: %v", seed, err)
				}
				if w.entries["call_2"] > 1 || w.entries["call_7"] > 1 {
					twice++
				}
			})
		}
	}

	t.Logf("a client that signs again at once records a denial twice in %d of 40 runs", twice)
	if twice == 0 {
		t.Error("the faults are too mild")
	}
}

func TestChain_PredictsDenials(t *testing.T) {
	for name, c := range map[string]struct {
		harmful, predicted func(int) bool
		requests           []int
	}{
		"rightly":                   {everyFifth, everyFifth, []int{5}},
		"a denial is not predicted": {everyFifth, never, []int{5, 2}},
		// The step after the denial names a parent from the same request. Only a second refusal proves that it is dead.
		"a predicted denial is accepted": {never, everyFifth, []int{5, 2, 2}},
	} {
		withFaultyRegion(t, func(w *faultyRegion) {
			w.runPlan(plan{calls: 5, harmful: c.harmful, predicted: c.predicted})
			if err := w.checkLedger(5, c.harmful); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			if !slices.Equal(w.requests, c.requests) {
				t.Errorf("%s: requests of %v steps, want %v", name, w.requests, c.requests)
			}
		})
	}
}

// TestChain_SurvivesWrongPredictionsAndFaults: a predicted denial may be recorded after later steps, but no step is
// recorded twice.
func TestChain_SurvivesWrongPredictionsAndFaults(t *testing.T) {
	for seed := range uint64(check.ByTier(5, 20)) {
		withFaultyRegion(t, func(w *faultyRegion) {
			w.random = rand.New(rand.NewPCG(seed, 3))
			w.runPlan(plan{calls: 8, harmful: everyFifth, predicted: func(n int) bool { return n%3 == 1 }})
			want := map[string]int{}
			for n := range 8 {
				want[numberedAction(n, false).Tool] = 1
			}
			if !maps.Equal(w.entries, want) {
				t.Errorf("seed %d: the entries are %v", seed, w.entries)
			}
		})
	}
}

// TestChain_KeepsFutureEnvelopeUndecided: the region may accept it later, unless the signer's clock was set back a
// long way.
func TestChain_KeepsFutureEnvelopeUndecided(t *testing.T) {
	for setBack, want := range map[time.Duration]client.StepStatus{
		0:               client.Undecided,
		9 * time.Minute: client.Undecided,
		time.Hour:       client.Dead,
	} {
		c := client.NewChain[int]()
		must(c.Sign(client.Step[int]{Payload: must(client.OpenPayload("s"))}, func(p *client.Payload) (*client.Proof, error) {
			return client.Complete(p, client.Sender{Key: fsmtest.Key("alice")}, client.Context{})
		}))
		refusal := wire.ProofResult{Receipt: &outcome.Receipt{Code: pci.RejectTimestampFuture}}
		if got := c.Settle([]wire.ProofResult{refusal}, time.Now().Add(-setBack))[0].Status; got != want {
			t.Errorf("the clock was set back by %v: the envelope is %v, want %v", setBack, got, want)
		}
	}
}

func TestSubmitAll_ResendsStepsAfterUndecidedOne(t *testing.T) {
	withFaultyRegion(t, func(w *faultyRegion) {
		w.connect(client.Config{})
		r := w.openRecorder()
		w.runBeforeLine(1, func() { w.lose = func() (bool, bool) { w.lose = nil; return true, false } })
		for n := range 3 {
			must(0, r.Add(client.FinishedAction{Action: numberedAction(n, false)}))
		}
		must(r.Flush(w.t.Context()))
		if want := []int{3, 2}; !slices.Equal(w.requests, want) {
			t.Errorf("requests of %v steps, want %v", w.requests, want)
		}
	})
}
