package integration_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

// newManualHome makes a home that knows its region, and submits only when the test says so.
func newManualHome(t *testing.T, node string) *governtest.Home {
	t.Helper()
	h := governtest.NewHome(t, node)
	check.NoError(t, h.Configure(func(c *settings.Config) { c.Name = "workstation-" + store.NewID() }))
	h.Outbox().Served.Store(true)
	h.Outbox().AdmissionTimeout = check.Patience

	_, err := h.Refresh(t.Context())
	check.NoError(t, err)
	return h
}

// retryAfterPause does what the service does when all pauses have ended.
func retryAfterPause(t *testing.T, h *governtest.Home) {
	t.Helper()
	for _, pause := range readPauses(t, h) {
		pause.Until = time.Time{}
		governtest.SetPause(t, h, pause)
	}

	service := outbox.New(h.Settings, h.Store)
	service.SubmitTimeout = check.Patience
	service.AdmissionTimeout = check.Patience
	check.NoError(t, service.SubmitNow(t.Context()))
}

func readPauses(t testing.TB, h *governtest.Home) (all map[string]store.Pause) {
	t.Helper()
	check.NoError(t, h.Store.View(func(tx *store.Tx) { all = tx.Pauses() }))
	return all
}

// queueCalls puts calls of a session into the outbox, and submits nothing. The id of a call is its index.
func queueCalls(t *testing.T, h *governtest.Home, session string, commands ...string) {
	t.Helper()
	h.Outbox().Served.Store(true)
	defer h.Outbox().Served.Store(false)
	for n, command := range commands {
		c := governtest.CallFromEvent(t, governtest.BashBefore(session, fmt.Sprint(n), command))
		if h.Before(t.Context(), c).Verdict == effect.Allow {
			check.NoError(t, h.After(t.Context(), c, govern.Result{}))
		}
	}
	check.NoError(t, h.End(t.Context(), record.Session{Agent: governtest.CallFromEvent(t, governtest.StopEvent(session)).Agent, ID: session}))
}

// queueTurns puts two turns into the outbox, and returns what the ledger must have of them.
func queueTurns(t *testing.T, h *governtest.Home, name string) []string {
	t.Helper()
	queueCalls(t, h, name+"a", "ls", governtest.DeniedCommand, "make")
	queueCalls(t, h, name+"b", "ls")
	return []string{
		"computing#0=done computing#1!FATE_VIOLATION computing#2=done terminated",
		"computing#0=done terminated",
	}
}

// decodePendingCalls decodes rows of the store.
func decodePendingCalls(t testing.TB, rows []store.Pending) (calls []*record.Pending) {
	t.Helper()
	for _, row := range rows {
		call := &record.Pending{CLI: row.Session, Key: row.Key}
		check.NoError(t, json.Unmarshal(row.Call, call))
		calls = append(calls, call)
	}
	return calls
}

// forgePendingCall writes a pending call into the store, as an agent could.
func forgePendingCall(tx *store.Tx, call *record.Pending) {
	row := store.Pending{Record: call.Record, Session: call.CLI, Key: call.Key, Call: homefile.Marshal(call)}
	if call.Arguments != nil && call.Data.Meta.Second == nil {
		row.Offered = call.Tool
	}
	tx.PutPending(row)
}

func refundOf(t *testing.T, amount any) *policy.Call {
	t.Helper()
	return governtest.NewCall(t, "refund", fmt.Sprintf(`{"amount":%v}`, amount))
}

// refundOfOrder returns a refund that repeats none of another order.
func refundOfOrder(t *testing.T, amount int, order string) *policy.Call {
	t.Helper()
	return governtest.NewCall(t, "refund", fmt.Sprintf(`{"amount":%d,"order":%q}`, amount, order))
}

// refundInConversation returns an SDK's refund of 150 in a new session. The conversation and the context's user may be
// "".
func refundInConversation(t *testing.T, conversation, user string) *policy.Call {
	t.Helper()
	call := refundOf(t, 150)
	call.Session = store.NewID()
	call.Conversation = conversation
	if user != "" {
		call.Context = governtest.NewCall(t, "", `{"user":"`+user+`"}`).Input
	}
	return call
}

const (
	ticketName    = "ticket-7-jane.doe"
	earlierMayRun = "An equal call was allowed before"
)

// keyedRefund returns a new attempt of the refund in a step of one conversation.
func keyedRefund(t *testing.T, step string, amount int) *policy.Call {
	call := refundOf(t, amount)
	call.Session = ticketName
	call.Conversation = ticketName
	call.Step = step
	call.Key = call.KeyFor("bot")
	return call
}

// promptable marks a call as one that a person can confirm at the agent's prompt.
func promptable(call *policy.Call) *policy.Call {
	call.CanAsk = true
	return call
}

// denialReason asks about a harmless call, and returns the reason of its denial, or "".
func denialReason(t *testing.T, h *governtest.Home) string {
	t.Helper()
	return h.Before(t.Context(), governtest.ListCall(t)).Message()
}

// wantHeld checks that a call is denied until a person approves it, and returns the approval ID.
func wantHeld(t *testing.T, home *governtest.Home, call *policy.Call, because string) (id string) {
	t.Helper()
	got := home.Before(t.Context(), call)
	if got.Verdict != effect.Deny || got.Approval == "" || !strings.Contains(got.Message(), because) {
		t.Fatalf("%.80s gets %+v, want that it waits with %q", call.Input.Canonical(), got, because)
	}
	return got.Approval
}

func wantFinalDenial(t *testing.T, home *governtest.Home, call *policy.Call, because string) {
	t.Helper()
	got := home.Before(t.Context(), call)
	if got.Verdict != effect.Deny || got.Approval != "" || !strings.Contains(got.Message(), because) {
		t.Fatalf("%.80s gets %+v, want a denial with %q", call.Input.Canonical(), got, because)
	}
}

func wantRetryable(t *testing.T, home *governtest.Home, call *policy.Call, because string) {
	t.Helper()
	got := home.Before(t.Context(), call)
	if got.Verdict != effect.Deny || !got.Retryable || got.Approval != "" || !strings.Contains(got.Message(), because) {
		t.Fatalf("%s gets %+v, want a retryable denial with %q", call.Tool, got, because)
	}
}

// countConcurrentRuns makes a call in each home at the same time, and returns how many may run.
func countConcurrentRuns(t *testing.T, call *policy.Call, homes ...*governtest.Home) int32 {
	t.Helper()
	return countRunsOf(t, func(int) *policy.Call { return call }, homes...)
}

// countRunsOf is [countConcurrentRuns] with a call for each position in homes.
func countRunsOf(t *testing.T, callAt func(int) *policy.Call, homes ...*governtest.Home) int32 {
	t.Helper()
	var runs atomic.Int32
	var all sync.WaitGroup
	for i, home := range homes {
		own := *callAt(i)
		own.ID = store.NewID()
		all.Go(func() {
			if home.Before(t.Context(), &own).Verdict == effect.Allow {
				runs.Add(1)
			}
		})
	}
	all.Wait()
	return runs.Load()
}

const responseTokens = 1000

func okResponse() modelcall.Response {
	return modelcall.Response{
		Body:         []byte("data: {\"text\":\"Paris\"}\n\n"),
		InputTokens:  5000,
		CachedTokens: 1000,
		OutputTokens: 10,
		FirstToken:   time.Now(),
	}
}

// runModelCall makes a request that spends responseTokens.
func runModelCall(t *testing.T, h *governtest.Home, session string, receipt ...byte) {
	t.Helper()
	ticket, d := h.Meter.Before(t.Context(), governtest.ModelRequest(session))
	if ticket == nil {
		t.Fatalf("a request to a model is denied: %s", d.Message())
	}
	check.NoError(t, h.Meter.After(t.Context(), ticket, modelcall.Response{InputTokens: responseTokens, Receipt: receipt}))
}

// wantModelCallAllowed sends a request, checks whether it is allowed, and returns the reason if not.
func wantModelCallAllowed(t *testing.T, h *governtest.Home, when string, request *modelcall.Request, want bool) string {
	t.Helper()
	ticket, decision := h.Meter.Before(t.Context(), request)
	if (ticket != nil) != want {
		t.Fatalf("%s: got %+v, want that the request leaves: %v", when, decision, want)
	}
	if ticket != nil {
		check.NoError(t, h.Meter.After(t.Context(), ticket, okResponse()))
	}
	return decision.Message()
}
