package integration_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// proxiedNode is a client of a real node, behind a proxy that can withhold the node's answers.
type proxiedNode struct {
	t                 *testing.T
	client            *client.Client
	signer            client.Sender
	proxy             atomic.Pointer[httputil.ReverseProxy]
	onDroppedResponse atomic.Pointer[context.CancelFunc] // if set, it is called in place of passing on the answer to a proof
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
		if c.want == nil {
			want = append(want, "done")
		} else {
			want = append(want, "failed")
		}

		with := t.Context()
		if errors.Is(c.want, context.Canceled) {
			with = ctx
		}
		if receipt, err := s.Do(with, bashAction("make"), c.run); !errors.Is(err, c.want) || receipt == nil || !receipt.Accepted() {
			t.Errorf("%s: Do = %+v, %v; want an accepted receipt and error %v", name, receipt, err, c.want)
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
	if !errors.As(err, &reject) || receipt.Reason != "fate-rule-denies" {
		t.Errorf("Do = %+v, %v; want a pci.Reject for fate-rule-denies", receipt, err)
	}
	if _, err := s.Do(t.Context(), bashAction("make"), succeeds); err != nil {
		t.Errorf("the next action: %v", err)
	}
}

// The region accepted the transition, but its answer was lost. The action did not run, and the record must say so.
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
		t.Error("no answer, and no error")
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

	// A region that never had the session answers as one in which it has expired.
	r.proxy.Store(newProxiedNode(t).proxy.Load())
	act := client.Action{Tool: "list", Input: "docs", Description: "lists the files of a folder"}
	receipt, err := recorder.Do(t.Context(), act, func(context.Context) error { return nil })
	if err != nil || receipt.Session != "idle" {
		t.Fatalf("an action in an expired session got %+v, %v; want it recorded under the same id", receipt, err)
	}
}

// The sender signs neither effects nor amounts, so an approval must cover what the region has added.
func TestApproval_CoversWhatRegionAdds(t *testing.T) {
	check.E2E(t)

	policy := must(constitution.Parse(must(os.ReadFile("../../../test/testdata/decisions/policy.yaml"))))
	policy.Limits.OpenRegistration = true
	ctx := t.Context()
	node := must(nodetest.Start(ctx, func(d *federation.Document) { d.Constitution = *policy }))
	defer node.Stop()
	region := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer region.Close()

	for rule, test := range map[string]struct {
		call    client.Action
		snr     float64
		attacks int
	}{
		"publish-package":    {call: bashAction("npm publish")},
		"payment":            {call: client.Action{Tool: "mcp__shop__refund", Input: map[string]any{"amount": 900}}},
		fate.SNRRuleName:     {call: bashAction("ls"), snr: 0.9},
		fate.BreakerRuleName: {call: bashAction("touch notes"), attacks: 50},
	} {
		sender := client.Sender{Key: must(pci.GenerateKey()), SNRScore: test.snr}
		must(region.Submit(ctx, must(region.Complete(ctx, must(client.OpenPayload(sender.ID())), sender)).Submission()))
		recorder := must(region.OpenSession(ctx, sender.ID(), sender))
		for range test.attacks {
			_, _ = recorder.Do(ctx, bashAction("rm -rf /"), succeeds)
		}

		attempt := func() (*outcome.Receipt, *wire.Request) {
			call, request, err := region.WithApproval(ctx, test.call, sender)
			receipt, _ := recorder.Do(ctx, must(call, err), succeeds)
			return receipt, request
		}
		attempt()
		held, request := attempt()
		if held.Accepted() || !slices.Contains(request.Rules, rule) {
			t.Fatalf("%s: got %q and the request %+v, want the call to wait for this rule", rule, held.Message, request)
		}

		grant := client.GrantFor(request, time.Now().Add(time.Hour))
		must(0, must(region.Approve(ctx, grant, client.Operator(node.Operator))).Err())
		if receipt, _ := attempt(); !receipt.Accepted() {
			t.Errorf("%s: the approved call got %q", rule, receipt.Message)
		}
		if receipt, _ := attempt(); receipt.Accepted() {
			t.Errorf("%s: the approval was used twice", rule)
		}
	}
}
