package integration_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// proxiedNode is a client of a real node, behind a proxy that can withhold the node's responses.
type proxiedNode struct {
	t                 *testing.T
	client            *client.Client
	signer            client.Sender
	proxy             atomic.Pointer[httputil.ReverseProxy]
	onDroppedResponse atomic.Pointer[context.CancelFunc] // if set, it is called in place of passing on the response to a proof
}

func newProxiedNode(t *testing.T) *proxiedNode {
	t.Helper()
	node, err := nodetest.Start(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	r := &proxiedNode{t: t, signer: client.Sender{Key: key, AgentID: "builder"}}
	address, err := url.Parse(node.URL)
	if err != nil {
		t.Fatal(err)
	}

	r.proxy.Store(httputil.NewSingleHostReverseProxy(address))
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		proxy := r.proxy.Load()
		giveUp := r.onDroppedResponse.Load()
		if giveUp == nil || q.Method != http.MethodPost {
			proxy.ServeHTTP(w, q)
			return
		}
		proxy.ServeHTTP(httptest.NewRecorder(), q)
		(*giveUp)()
		w.WriteHeader(http.StatusBadGateway)
	}))
	if r.client, err = client.New(client.Config{URLs: []string{front.URL}}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		r.client.Close()
		front.Close()
		if err := node.Stop(); err != nil {
			t.Error(err)
		}
	})

	return r
}

func (r *proxiedNode) openRecorder(id string) *client.Recorder {
	r.t.Helper()
	s, err := r.client.OpenSession(r.t.Context(), id, r.signer)
	if err != nil {
		r.t.Fatal(err)
	}
	return s
}

// results lists what each step of a session reports about the call before it.
func (r *proxiedNode) results(id string) (all []string) {
	r.t.Helper()
	h, err := r.client.History(r.t.Context(), id, 0, 0)
	if err != nil {
		r.t.Fatal(err)
	}

	for _, n := range h.Nodes[1:] {
		all = append(all, n.Previous)
	}
	return all
}

func bashAction(text string) client.Action {
	return client.Action{Tool: "Bash", Input: map[string]any{"command": text}}
}

func succeeds(context.Context) error { return nil }

func TestRecorder_RecordsResultOfEachAction(t *testing.T) {
	check.E2E(t)

	r := newProxiedNode(t)
	s := r.openRecorder("build")
	ctx, cancel := context.WithCancel(t.Context())
	broken := errors.New("the build is broken")
	var want []string
	for name, c := range map[string]struct {
		run  func(context.Context) error
		want error
	}{
		"an action that succeeds": {succeeds, nil},
		"an action that fails":    {func(context.Context) error { return broken }, broken},
		"an action during which the context ends": {
			func(ctx context.Context) error { cancel(); return context.Cause(ctx) }, context.Canceled,
		},
	} {
		with := t.Context()
		switch {
		case c.want == nil:
			want = append(want, "done")
		case errors.Is(c.want, context.Canceled):
			with, want = ctx, append(want, "") // the tool may have completed its work
		default:
			want = append(want, "failed")
		}

		receipt, err := s.Do(with, bashAction("make"), c.run)
		if !errors.Is(err, c.want) {
			t.Errorf("%s: Do returned %v, want %v", name, err, c.want)
		}
		if receipt == nil {
			t.Fatalf("%s: Do returned no receipt", name)
		}
		if !receipt.Accepted() {
			t.Errorf("%s: got the receipt %+v, want it accepted", name, receipt)
		}
	}

	must(0, s.Close(t.Context()))
	if got := r.results("build"); !slices.Equal(got, want) {
		t.Errorf("the results are %q, want %q", got, want)
	}
	if _, err := s.Do(t.Context(), bashAction("make"), succeeds); err == nil {
		t.Error("an action ran in a session that had ended")
	}
	if err := s.Add(client.FinishedAction{Action: bashAction("make")}); err == nil {
		t.Error("an action was added to a session that had ended")
	}
}

func TestRecorder_DoesNotRunDeniedAction(t *testing.T) {
	check.E2E(t)

	s := newProxiedNode(t).openRecorder("build")
	receipt, err := s.Do(t.Context(), bashAction("rm -rf /"), func(context.Context) error {
		t.Error("it ran")
		return nil
	})
	var reject *pci.Reject
	if !errors.As(err, &reject) {
		t.Fatalf("Do returned %v, want a pci.Reject", err)
	}
	check.Equal(t, receipt.Reason, "fate-rule-denies")
	if _, err := s.Do(t.Context(), bashAction("make"), succeeds); err != nil {
		t.Errorf("the next action: %v", err)
	}
}

// The region accepted the transition, but its response was lost. The action did not run, and the record must say so.
func TestRecorder_ContinuesAfterLostResponse(t *testing.T) {
	check.E2E(t)

	r := newProxiedNode(t)
	s := r.openRecorder("build")
	if _, err := s.Do(t.Context(), bashAction("make"), succeeds); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	r.onDroppedResponse.Store(&cancel)
	if _, err := s.Do(ctx, bashAction("make install"), func(context.Context) error {
		t.Error("it ran without a decision")
		return nil
	}); err == nil {
		t.Error("no response, and no error")
	}

	r.onDroppedResponse.Store(nil)
	if _, err := s.Do(t.Context(), bashAction("make install"), succeeds); err != nil {
		t.Error(err)
	}
	if got := r.results("build"); !slices.Equal(got, []string{"done", ""}) {
		t.Errorf("the results are %q, want none for the call that did not run", got)
	}
}

// A process ends during an action. The next one continues the session and records that the result is unknown.
func TestRecorder_ResumesSessionOfOtherProcess(t *testing.T) {
	check.E2E(t)

	r := newProxiedNode(t)
	first, second := r.openRecorder("build"), (*client.Recorder)(nil)
	if _, err := first.Do(t.Context(), bashAction("make"), func(context.Context) error {
		second = r.openRecorder("build")
		_, err := second.Do(t.Context(), bashAction("make"), succeeds)
		return err
	}); err != nil {
		t.Error(err)
	}

	if _, err := first.Do(t.Context(), bashAction("make"), succeeds); err != nil {
		t.Errorf("the first process goes on: %v", err)
	}
	if got := r.results("build"); !slices.Equal(got, []string{"", ""}) {
		t.Errorf("the results are %q, want that no process reports one for the other's call", got)
	}
}

func TestRecorder_ReopensExpiredSession(t *testing.T) {
	check.E2E(t)

	r := newProxiedNode(t)
	recorder := r.openRecorder("idle")
	must(recorder.Do(t.Context(), bashAction("make"), succeeds))

	// A region that never had the session responds like one in which it has expired.
	r.proxy.Store(newProxiedNode(t).proxy.Load())
	act := client.Action{Tool: "list", Input: "docs", Description: "lists the files of a directory"}
	receipt, err := recorder.Do(t.Context(), act, func(context.Context) error { return nil })
	check.NoError(t, err)
	check.Equal(t, receipt.Session, "idle")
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

	check.NoError(w.t, w.checkLedger(calls, harmful))
	if len(decisions) != calls {
		w.t.Fatalf("got %d decisions, want %d", len(decisions), calls)
	}

	for n, d := range decisions {
		if d.Receipt.Index == nil {
			w.t.Errorf("call %d has no ledger entry: %+v", n, d.Receipt)
		}
		if got, want := d.Receipt.Accepted(), !harmful(n); got != want {
			w.t.Errorf("call %d is accepted: %t, want %t", n, got, want)
		}
	}
}

func TestRecorder_RecordsEachActionOnce(t *testing.T) {
	for seed := range uint64(check.ByTier(10, 40)) {
		withFaultyRegion(t, func(w *faultyRegion) {
			w.random = rand.New(rand.NewPCG(seed, 2))
			w.recordAndCheck(w.openRecorder(), 8, everyFifth)
		})
	}
}

// TestRecorder_SurvivesFaultAtEachProof: one thing happens before each line in turn, the opening included.
func TestRecorder_SurvivesFaultAtEachProof(t *testing.T) {
	once := func(w *faultyRegion, request, response bool) {
		w.lose = func() (bool, bool) { w.lose = nil; return request, response }
	}
	for name, fault := range map[string]func(*faultyRegion){
		"a lost request":     func(w *faultyRegion) { once(w, true, false) },
		"a lost response":    func(w *faultyRegion) { once(w, false, true) },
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
	for seed := range uint64(check.ByTier(5, 20)) {
		withFaultyRegion(t, func(w *faultyRegion) {
			w.random = rand.New(rand.NewPCG(seed, 4))
			w.recordAndCheck(w.openRecorder(), 20, everyFifth)

			w.random = nil
			restarted := must(w.openRecorder().Do(w.t.Context(), numberedAction(20, false), succeeds))
			if restarted.Session != "s.3" {
				t.Errorf("seed %d: the 17th accepted call is in session %s, want s.3", seed, restarted.Session)
			}
			if restarted.Budget.Calls != 3 {
				t.Errorf("seed %d: the 17th accepted call is call %d of its session, want 3", seed, restarted.Budget.Calls)
			}
		}, onlyNano)
	}
}

func TestRecorder_DefaultsToHighestTier(t *testing.T) {
	withFaultyRegion(t, func(w *faultyRegion) {
		receipt := must(w.openRecorder().Do(w.t.Context(), numberedAction(0, false), succeeds))
		check.Equal(w.t, receipt.Budget.Tier, budget.Mega)
		check.Equal(w.t, w.requests, []int{1})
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

		receipt, err := r.Do(w.t.Context(), numberedAction(99, false), run)
		check.Equal(w.t, pci.CodeOf(err), pci.RejectRateLimited)
		if receipt == nil {
			t.Error("the call beyond the quota has no receipt")
		}

		<-time.After(time.Minute)
		must(r.Do(w.t.Context(), numberedAction(15, false), run))
		check.NoError(w.t, w.checkLedger(16, never))
		check.Equal(w.t, runs, 16)
	}, func(d *federation.Document) { d.Constitution.Limits.ProofsPerMinute = 15 })
}

func TestRecorder_AddRejectsInvalidOrExcessActions(t *testing.T) {
	withFaultyRegion(t, func(w *faultyRegion) {
		w.sender.Attachments = client.AttachmentsNone
		r := w.openRecorder()
		command := client.Action{Tool: "look", Input: map[string]any{"command": "rm -rf /"}}

		_, asked := r.Do(w.t.Context(), command, func(context.Context) error { return errors.New("it ran") })
		check.ErrorIs(w.t, asked, client.ErrNoEffects)
		check.ErrorIs(w.t, r.Add(client.FinishedAction{Action: command}), client.ErrNoEffects)
		if err := r.Add(client.FinishedAction{Action: client.Action{Approval: "a"}}); err == nil {
			t.Error("an approval was spent without asking the region")
		}

		for range client.RecorderBacklogMax {
			must(0, r.Add(client.FinishedAction{}))
		}

		if err := r.Add(client.FinishedAction{}); err == nil {
			t.Error("the recorder holds more than RecorderBacklogMax actions")
		}
	})
}
