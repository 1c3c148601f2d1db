package integration_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/testregion"
)

// faultyRegion is a real state machine behind a bad network, in virtual time. Its one agent has the session s.
type faultyRegion struct {
	*testregion.Region
	t      *testing.T
	client *client.Client
	sender client.Sender

	random      *rand.Rand // nil: the network has no faults
	beforeLine  func()     // is called before each line
	lose        func() (request, answer bool)
	seen        []string       // lines that the network may deliver again
	entries     map[string]int // by the tool of the step; without those that an old policy caused
	accepted    []string       // tools and reported results, in order
	requests    []int
	rateLimited int // proofs that were refused for now
}

func withFaultyRegion(t *testing.T, run func(*faultyRegion), change ...func(*federation.Document)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		<-time.After(time.Until(time.UnixMilli(testregion.Start)))
		w := &faultyRegion{
			Region:  testregion.New(t, fsmtest.New(1, 1, append(change, fsmtest.OpenRegistration, fsmtest.Rules)...), "a"),
			t:       t,
			entries: map[string]int{},
			sender:  client.Sender{Key: fsmtest.Key("alice"), AgentID: "alice", Attachments: client.AttachmentsPlain},
		}
		w.connect(client.Config{RetriesMax: -1})
		run(w)
	})
}

func (w *faultyRegion) chance(oneIn int) bool { return w.random != nil && w.random.IntN(oneIn) == 0 }

func (w *faultyRegion) connect(cfg client.Config) {
	cfg.URLs = []string{"http://one"}
	cfg.HTTPClient = &http.Client{Transport: w}
	w.client = must(client.New(cfg))
}

var errRefused = errors.New("connection refused")

func newResponse(status int, media, body string) *http.Response {
	header := http.Header{"Content-Type": {media}}
	return &http.Response{StatusCode: status, Header: header, Body: io.NopCloser(strings.NewReader(body))}
}

func (w *faultyRegion) RoundTrip(r *http.Request) (*http.Response, error) {
	reply := func(v any) (*http.Response, error) {
		text, err := json.Marshal(v)
		return newResponse(200, wire.MediaJSON, string(text)), err
	}
	switch {
	case w.chance(10):
		return nil, errRefused
	case r.URL.Path == "/v1/policy":
		d := w.Document()
		return reply(client.Policy{
			Region:         "a",
			PolicyHash:     d.Constitution.PolicyHash(),
			DocumentDigest: fmt.Sprintf("%x", d.Digest()),
			Constitution:   d.Constitution.Canonical(),
		})
	case strings.HasPrefix(r.URL.Path, "/v1/sessions/"):
		s, err := w.View().Session(path.Base(r.URL.Path))
		if err != nil {
			return newResponse(404, wire.MediaProblem, `{"status":404}`), nil //nolint:nilerr // the node answers
		}

		last := wire.Tip{Head: s.Last.Hash.String(), State: s.Last.State.String(), Index: s.Last.Index}
		shown := wire.Session{Last: last, Budget: s.Budget}
		if len(s.Tips) > 0 {
			shown.Tips = []wire.Tip{last}
		}
		return reply(shown)
	}

	lines := strings.Split(strings.TrimSpace(string(must(io.ReadAll(r.Body)))), "\n")
	w.requests, w.seen = append(w.requests, len(lines)), append(w.seen, lines...)
	var out strings.Builder
	for _, line := range lines {
		if w.beforeLine != nil {
			w.beforeLine()
		}
		if w.chance(4) {
			w.apply(w.seen[len(w.seen)-1-w.random.IntN(min(len(w.seen), 2*len(lines)))]) // a copy comes early or late
		}
		if w.chance(60) {
			<-time.After(121 * time.Second)
		}

		noRequest, noResponse := w.chance(16), w.chance(16)
		if w.lose != nil {
			noRequest, noResponse = w.lose()
		}

		result := wire.ProofResult{Problem: &wire.Problem{Status: 503}}
		if !noRequest {
			if receipt := w.apply(line); !noResponse {
				result = wire.ProofResult{Receipt: receipt}
			}
		}

		fmt.Fprintf(&out, "%s\n", must(json.Marshal(result)))
	}

	if w.chance(8) {
		return nil, errRefused
	}
	return newResponse(200, wire.MediaNDJSON, out.String()), nil
}

func (w *faultyRegion) apply(line string) *outcome.Receipt {
	env := must(pci.Decode([]byte(line)))
	w.Now = time.Now().UnixMilli()
	r := w.Submit(env)[0]
	if previous := env.Payload.Data.At("previous").String(); r.Accepted() && !r.Repeated && previous != "" {
		w.accepted = append(w.accepted, previous)
	}

	name := env.Payload.Data.At("tool")
	if r.HasEntry && !r.Repeated && r.Code != pci.RejectPolicyMismatch && name.String() != "" {
		w.entries[name.String()]++
		if r.Accepted() {
			w.accepted = append(w.accepted, name.String())
		}
	}

	if r.Code == pci.RejectRateLimited {
		w.rateLimited++
	}
	return r.Public(0)
}

// adopt puts the next document in force.
func (w *faultyRegion) adopt(change func(*federation.Document)) {
	next, now := w.Fed.Next(change), time.Now().UnixMilli()
	proof := w.Fed.Operator("a", now).Sign("federation.adopt", next.Adopts(), "")
	if r := w.Apply(fsm.EncodeAdopt(now, proof.Canonical(), next.Document.Canonical())).Receipts[0]; !r.Accepted() {
		w.t.Fatalf("adopt a document: %v, %s", r.Code, r.Reason)
	}
	w.Fed = next
}

// runBeforeLine calls f before a line that the region is about to get, counted from 0.
func (w *faultyRegion) runBeforeLine(line int, f func()) {
	w.beforeLine = func() {
		line--
		if line == -1 {
			f()
		}
	}
}

// numberedAction returns an action that has its number as its name. The rules deny it if it is harmful.
func numberedAction(n int, harmful bool) client.Action {
	a := client.Action{Tool: fmt.Sprint("call_", n), Input: n, Description: "A call of a test."}
	if harmful {
		a.Effects = []effect.Effect{{Does: "delete", What: "files", Where: "home", Whole: true}}
	}
	return a
}

func everyFifth(n int) bool { return n%5 == 2 }
func never(int) bool        { return false }

// checkLedger says how the ledger differs from calls that are each recorded once, in order, with a result for each allowed
// one. The last result may still be on its way.
func (w *faultyRegion) checkLedger(calls int, harmful func(int) bool) error {
	var want []string
	for n := range calls {
		name := numberedAction(n, false).Tool
		if w.entries[name] != 1 {
			return fmt.Errorf("%s has %d entries", name, w.entries[name])
		}
		if !harmful(n) {
			want = append(want, name, "done")
		}
	}

	if !slices.Equal(w.accepted, want) && !slices.Equal(w.accepted, want[:len(want)-1]) {
		return fmt.Errorf("the session has the steps %v, want %v", w.accepted, want)
	}
	return nil
}

// retry calls f until it succeeds, with a pause after each error.
func (w *faultyRegion) retry(f func(context.Context) error) {
	w.t.Helper()
	var err error
	for range 500 {
		if err = f(w.t.Context()); err == nil {
			return
		}
		<-time.After(7 * time.Second)
	}
	w.t.Fatalf("no success after 500 attempts: %v", err)
}

func (w *faultyRegion) openRecorder() (r *client.Recorder) {
	w.retry(func(ctx context.Context) (err error) { r, err = w.client.OpenSession(ctx, "s", w.sender); return err })
	return r
}

// recordAndCheck records calls with a recorder, and checks the ledger and the decisions.
func (w *faultyRegion) recordAndCheck(r *client.Recorder, calls int, harmful func(int) bool) {
	w.t.Helper()
	for n := range calls {
		must(0, r.Add(client.FinishedAction{Action: numberedAction(n, harmful(n))}))
	}

	var decisions []wire.ProofResult
	w.retry(func(ctx context.Context) error {
		more, err := r.Flush(ctx)
		decisions = append(decisions, more...)
		return err
	})

	if err := w.checkLedger(calls, harmful); err != nil || len(decisions) != calls {
		w.t.Fatalf("%d decisions about %d calls: %v", len(decisions), calls, err)
	}

	for n, d := range decisions {
		if d.Receipt.Index == nil || d.Receipt.Accepted() == harmful(n) {
			w.t.Errorf("the decision about call %d is %+v", n, d.Receipt)
		}
	}
}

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
			if err := w.checkLedger(5, c.harmful); err != nil || !slices.Equal(w.requests, c.requests) {
				t.Errorf("%s: requests of %v steps, want %v: %v", name, w.requests, c.requests, err)
			}
		})
	}
}

// TestChain_SurvivesWrongPredictionsAndFaults: a predicted denial may be recorded after later steps, but no step is
// recorded twice.
func TestChain_SurvivesWrongPredictionsAndFaults(t *testing.T) {
	for seed := range uint64(20) {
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

func TestRecorder_RecordsEachActionOnce(t *testing.T) {
	for seed := range uint64(40) {
		withFaultyRegion(t, func(w *faultyRegion) {
			w.random = rand.New(rand.NewPCG(seed, 2))
			w.recordAndCheck(w.openRecorder(), 8, everyFifth)
		})
	}
}

// TestRecorder_SurvivesFaultAtEachProof: one thing happens before each line in turn, the opening included.
func TestRecorder_SurvivesFaultAtEachProof(t *testing.T) {
	once := func(w *faultyRegion, request, answer bool) {
		w.lose = func() (bool, bool) { w.lose = nil; return request, answer }
	}
	for name, fault := range map[string]func(*faultyRegion){
		"a lost request":     func(w *faultyRegion) { once(w, true, false) },
		"a lost answer":      func(w *faultyRegion) { once(w, false, true) },
		"a long delay":       func(*faultyRegion) { <-time.After(time.Hour) },
		"a new constitution": func(w *faultyRegion) { w.adopt(fsmtest.Stricter) },
		"a new document":     func(w *faultyRegion) { w.adopt(func(*federation.Document) {}) },
	} {
		t.Run(name, func(t *testing.T) {
			for line := range 5 {
				withFaultyRegion(t, func(w *faultyRegion) {
					w.runBeforeLine(line, func() { fault(w) })
					w.recordAndCheck(w.openRecorder(), 4, everyFifth)
				})
			}
		})
	}
}

func TestRecorder_WaitsForQuota(t *testing.T) {
	withFaultyRegion(t, func(w *faultyRegion) {
		w.recordAndCheck(w.openRecorder(), 30, everyFifth)
		if w.rateLimited == 0 {
			t.Error("the quota was not exhausted")
		}
	}, func(d *federation.Document) { d.Constitution.Limits.ProofsPerMinute = 15 })
}

func onlyNano(d *federation.Document) { d.Constitution.Budget.TierMax = budget.Nano }

// TestRecorder_ReplacesFullSession: no call is denied for the budget, and no result is lost, despite a bad network.
func TestRecorder_ReplacesFullSession(t *testing.T) {
	for seed := range uint64(20) {
		withFaultyRegion(t, func(w *faultyRegion) {
			w.random = rand.New(rand.NewPCG(seed, 4))
			w.recordAndCheck(w.openRecorder(), 20, everyFifth)

			w.random = nil
			restarted := must(w.openRecorder().Do(w.t.Context(), numberedAction(20, false), succeeds))
			if restarted.Session != "s.3" || restarted.Budget.Calls != 3 {
				t.Errorf("seed %d: the 17th accepted call is %+v of %s, want call 3 of s.3",
					seed, restarted.Budget, restarted.Session)
			}
		}, onlyNano)
	}
}

func TestRecorder_DefaultsToHighestTier(t *testing.T) {
	withFaultyRegion(t, func(w *faultyRegion) {
		receipt := must(w.openRecorder().Do(w.t.Context(), numberedAction(0, false), succeeds))
		if receipt.Budget.Tier != budget.Mega || !slices.Equal(w.requests, []int{1}) {
			t.Errorf("a first call got %+v with requests of %v proofs, want mega and one proof", receipt.Budget, w.requests)
		}
	})
}

// TestRecorder_StopsAtChosenBudget: the choice holds although the call that made it is denied.
func TestRecorder_StopsAtChosenBudget(t *testing.T) {
	for _, change := range []func(*federation.Document){onlyNano, func(*federation.Document) {}} {
		withFaultyRegion(t, func(w *faultyRegion) {
			r := w.openRecorder()
			first := numberedAction(99, true)
			first.Tier = "nano"
			must(0, r.Add(client.FinishedAction{Action: first}))
			for n := range 7 {
				must(r.Do(w.t.Context(), numberedAction(n, false), succeeds))
			}

			if _, err := r.Do(w.t.Context(), numberedAction(7, false), succeeds); pci.CodeOf(err) != pci.RejectBudgetExceeded {
				t.Errorf("the eighth call of a nano session got %v, want a denial by the budget", err)
			}
			must(0, r.Close(w.t.Context()))
			if last := w.accepted[len(w.accepted)-1]; last != "done" {
				t.Errorf("the session ends with %q, want the result of its last accepted call", last)
			}
		}, change)
	}
}

func TestRecorder_HalvesRequestsAfterDenials(t *testing.T) {
	withFaultyRegion(t, func(w *faultyRegion) {
		w.recordAndCheck(w.openRecorder(), 400, func(n int) bool { return n < 2 })
		if want := []int{400, 256, 128, 256, 14}; !slices.Equal(w.requests, want) {
			t.Errorf("requests of %v steps, want %v", w.requests, want)
		}
	})
}

// TestRecorder_DropsRateLimitedAction: the quota refuses an action. It must not be recorded when the quota is
// back.
func TestRecorder_DropsRateLimitedAction(t *testing.T) {
	withFaultyRegion(t, func(w *faultyRegion) {
		r, runs := w.openRecorder(), 0
		run := func(context.Context) error { runs++; return nil }
		for n := range 15 {
			must(r.Do(w.t.Context(), numberedAction(n, false), run))
		}

		if receipt, err := r.Do(w.t.Context(), numberedAction(99, false), run); pci.CodeOf(err) != pci.RejectRateLimited || receipt == nil {
			t.Errorf("beyond the quota: %+v, %v", receipt, err)
		}

		<-time.After(time.Minute)
		must(r.Do(w.t.Context(), numberedAction(15, false), run))
		if err := w.checkLedger(16, never); err != nil || runs != 16 {
			t.Errorf("%d actions ran: %v", runs, err)
		}
	}, func(d *federation.Document) { d.Constitution.Limits.ProofsPerMinute = 15 })
}

func TestRecorder_AddRejectsInvalidOrExcessActions(t *testing.T) {
	withFaultyRegion(t, func(w *faultyRegion) {
		w.sender.Attachments = client.AttachmentsNone
		r := w.openRecorder()
		command := client.Action{Tool: "look", Input: map[string]any{"command": "rm -rf /"}}

		_, asked := r.Do(w.t.Context(), command, func(context.Context) error { return errors.New("it ran") })
		if added := r.Add(client.FinishedAction{Action: command}); !errors.Is(asked, client.ErrNoEffects) || !errors.Is(added, client.ErrNoEffects) {
			t.Errorf("a private command without effects: Do: %v, Add: %v", asked, added)
		}
		if err := r.Add(client.FinishedAction{Action: client.Action{Approval: "a"}}); err == nil {
			t.Error("an approval was spent without asking the region")
		}

		for range client.RecorderBacklogMax {
			must(0, r.Add(client.FinishedAction{}))
		}

		if err := r.Add(client.FinishedAction{}); err == nil {
			t.Error("the recorder holds more than AddedMax actions")
		}
	})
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
