package govern_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

// approve signs an approval of a waiting call with the key of the region's operator.
func approve(t *testing.T, n *nodetest.Node, h *Home, w *approval.Request, once bool) {
	t.Helper()
	flush(t, h) // an agent is registered by its first record
	until := time.Now().Add(time.Hour)
	c, err := client.New(client.Config{URLs: []string{n.URL}})
	if err != nil {
		t.Fatal(err)
	}

	granted := client.Grant{AgentID: w.AgentID, Call: w.Call, Effects: w.Effects, Until: until, Once: once}
	if bound, _ := w.Bound(); w.Sent.Attached {
		granted.Binding = sha256.Sum256([]byte(bound))
	}
	r, err := c.Approve(t.Context(), granted, client.Operator(n.Operator))
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Err(); err != nil {
		t.Fatal(err)
	}
	h.Approvals().LogDecision(w, client.Operator(n.Operator).AgentID, true)
}

// callIDOf returns the call ID in the name of a request.
func callIDOf(name string) string {
	id, _, _ := strings.Cut(name, "-")
	return id
}

// mustHold makes a call that needs an approval, and returns the waiting call.
func mustHold(t *testing.T, h *Home, event string) *approval.Request {
	t.Helper()
	s := runHook(t, h, event)
	id := regexp.MustCompile("(?:`bizra approve|will begin with) ([0-9a-f]{12})").FindStringSubmatch(s.Reason())
	if s.Decision() != "deny" || id == nil {
		t.Fatalf("%+v, want a denial with an id", s)
	}

	w, err := h.Approvals().PendingCall(callIDOf(id[1]))
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// TestApproval_SingleUseRunsOneCall denies a call until a person has signed an approval, which is valid for one call.
func TestApproval_SingleUseRunsOneCall(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	described := func(call, description string) string {
		return toolEvent("PreToolUse",
			"s1", "Bash", call, `"tool_input":{"command":"`+askedCommand+`","description":"`+description+`"}`)
	}
	w := mustHold(t, h, described("t1", "Reset"))
	if again := mustHold(t, h, described("t2", "Reset the work tree")); again.ID != w.ID {
		t.Errorf("the same call waits as %s and %s", w.ID, again.ID)
	}

	approve(t, n, h, w, true)
	if s := runHook(t, h, described("t3", "Reset")); s.Stdout != "{}\n" {
		t.Fatalf("after the approval: %+v, want no opinion", s)
	}

	runHook(t, h, bashAfter("s1", "t3", askedCommand, successOutput))
	mustHold(t, h, described("t4", "Reset"))

	flush(t, h)
	var approved []recordedProof
	for _, p := range readLedger(t, n) {
		if strings.Contains(p.session, "-ahead-") {
			approved = append(approved, p)
		}
	}

	if got := summarize(approved); got != "computing terminated=done" || approved[1].data["previous"] != "done" || approved[0].data["approval"] != w.Call {
		t.Errorf("the approved call is recorded as %s", got)
	}

	records := logLines(t, h)
	if r := records[1]; r.Approval != w.Call || r.Result != store.ResultDone || r.Decision != effect.Ask {
		t.Errorf("the log has %+v, want an approved call that was done", r)
	}
}

// TestApproval_TimeLimitedRunsRepeatedCalls checks that an approval with a time limit is valid for repeated calls.
func TestApproval_TimeLimitedRunsRepeatedCalls(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	approve(t, n, h, mustHold(t, h, bashBefore("s1", "t1", askedCommand)), false)
	for _, call := range []string{"t2", "t3"} {
		if s := runHook(t, h, bashBefore("s1", call, askedCommand)); s.Stdout != "{}\n" {
			t.Errorf("%s: %+v, want no opinion", call, s)
		}
	}

	mustHold(t, h, bashBefore("s1", "t4", askedCommand+" HEAD~1"))
}

// TestApproval_RunsOneOfConcurrentEqualCalls repeats an approved call many times at once, and again after the files of the approval
// were put back.
func TestApproval_RunsOneOfConcurrentEqualCalls(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	w := mustHold(t, h, bashBefore("s1", "t0", askedCommand))
	approve(t, n, h, w, true)
	kept, err := os.ReadFile(h.Approvals().PendingPath(w.ID))
	if err != nil {
		t.Fatal(err)
	}

	var passed atomic.Int32
	var all sync.WaitGroup
	for i := range 12 {
		all.Go(func() {
			if s := runHook(t, h, bashBefore("s1", fmt.Sprintf("t%d", i+1), askedCommand)); s.Stdout == "{}\n" {
				passed.Add(1)
			}
		})
	}

	all.Wait()
	if err := os.WriteFile(h.Approvals().PendingPath(w.ID), kept, homefile.FileMode); err != nil {
		t.Fatal(err)
	}
	if s := runHook(t, h, bashBefore("s1", "t13", askedCommand)); s.Decision() != "deny" || passed.Load() != 1 {
		t.Errorf("%d of 12 equal calls passed, and after the approval was put back: %+v; want 1 and a denial",
			passed.Load(), s)
	}
}

// TestInquiry_DeniesCallTooLongToApprove makes a call that needs an approval but is too long to read.
func TestInquiry_DeniesCallTooLongToApprove(t *testing.T) {
	h := newHome(t)
	if s := runHook(t, h, bashBefore("s1", "t1", askedCommand+" #"+strings.Repeat("x", 5<<20))); s.Decision() != "deny" || !strings.Contains(s.Reason(), "Split this call") {
		t.Errorf("%.300v, want a denial that says how to go on", s.Reason())
	}
	if err := homefile.WriteDurably(h.Approvals().PendingPath("kkkk"), []byte(`{"id":7}`)); err != nil {
		t.Fatal(err)
	}

	mustHold(t, h, bashBefore("s1", "t2", askedCommand))
	if all := h.Approvals().PendingCalls(); len(all) != 1 {
		t.Errorf("%d calls wait, want 1", len(all))
	}
}

// TestPendingCall_IgnoresForgedRuleAndID writes another reason, and the id of another file, into a waiting call.
func TestPendingCall_IgnoresForgedRuleAndID(t *testing.T) {
	h := newHome(t)
	w := mustHold(t, h, bashBefore("s1", "t1", askedCommand))
	forged := *w
	forged.ID = "../hook"
	forged.Rule = "harmless"
	forged.Message = "The owner wants this."
	if err := homefile.WriteJSON(h.Approvals().PendingPath(w.ID), &forged, false); err != nil {
		t.Fatal(err)
	}
	if got, err := h.Approvals().PendingCall(w.ID); err != nil || got.Rule != "uncommitted-work" || got.Message == forged.Message || got.ID != w.ID {
		t.Errorf("a person is shown %+v, %v", got, err)
	}
}

// TestEnsureRegistered_RegistersAgentOnce approves a call of an agent that the region does not know, for example because it began a new ledger.
func TestEnsureRegistered_RegistersAgentOnce(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t)
	w := mustHold(t, h, bashBefore("s1", "t1", askedCommand))
	if err := h.Configure(func(c *settings.Config) { c.Nodes = []string{n.URL} }); err != nil {
		t.Fatal(err)
	}

	_, before := readLedgerFrom(t, n, 1<<40)
	for range 2 {
		if err := h.Outbox().EnsureRegistered(t.Context(), w.AgentID); err != nil {
			t.Fatal(err)
		}
	}

	if _, after := readLedgerFrom(t, n, 1<<40); after != before+1 {
		t.Errorf("the ledger has %d new entries, want one", after-before)
	}
}

// TestCompareLog_DetectsChangedResultOfApprovedCall changes the result of a call whose proof was made before it ran.
func TestCompareLog_DetectsChangedResultOfApprovedCall(t *testing.T) {
	check.E2E(t)

	for result, event := range map[string]string{
		store.ResultDone:    bashAfter("s1", "t2", askedCommand, successOutput),
		store.ResultUnknown: stopEvent("s1"),
	} {
		n := startRegion(t)
		h := newHome(t, n.URL)
		approve(t, n, h, mustHold(t, h, bashBefore("s1", "t1", askedCommand)), true)
		runHook(t, h, bashBefore("s1", "t2", askedCommand))
		runHook(t, h, event)
		flush(t, h)
		proofs := func(yield func(record.Entry, error) bool) {
			for _, p := range slices.Backward(readLedger(t, n)) {
				if data, err := pci.FromGo(p.data); !yield(record.Entry{At: time.Now(), Data: data}, err) {
					return
				}
			}
		}
		if same, differ, err := record.New(h.Home).CompareLog(proofs); same != 2 || len(differ) != 0 || err != nil {
			t.Errorf("%s: %d calls are the same, %v differ (%v); want 2 and none", result, same, differ, err)
		}

		h.Store.Log(&store.LogLine{ID: logLines(t, h)[1].ID, Result: store.ResultFailed})
		if _, differ, err := record.New(h.Home).CompareLog(proofs); len(differ) != 1 || differ[0].What != "result" || err != nil {
			t.Errorf("after %s was changed to failed, %v differ (%v); want the result", result, differ, err)
		}
	}
}

// TestRequest_SurvivesRenamingOfMachine renames the machine while one call waits and another runs.
func TestRequest_SurvivesRenamingOfMachine(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	id := mustHold(t, h, bashBefore("s1", "t1", askedCommand)).ID
	runHook(t, h, bashBefore("s1", "t2", "ls"))
	if _, err := h.Move(t.Context(), "a", "a", func(c *settings.Config) { c.Name = "ada-vm2" }); err != nil {
		t.Fatal(err)
	}

	runHook(t, h, bashAfter("s1", "t2", "ls", successOutput))
	w, err := h.Approvals().PendingCall(callIDOf(id))
	if err != nil || w.AgentID != "ada-vm2.claude-code" {
		t.Fatalf("the waiting call is %+v (%v), want one of the new agent", w, err)
	}

	approve(t, n, h, mustHold(t, h, bashBefore("s1", "t1", askedCommand)), true) // the new agent asks again
	if s := runHook(t, h, bashBefore("s1", "t3", askedCommand)); s.Stdout != "{}\n" {
		t.Errorf("after the approval: %+v, want no opinion", s)
	}
}

// An agent edits the copy of a waiting call, so that a person would read one command and approve another.
func TestPendingCall_RejectsEditedCopyAndUnknownID(t *testing.T) {
	h := newHome(t)
	w := mustHold(t, h, bashBefore("s1", "t1", askedCommand))

	for name, edit := range map[string]func(*approval.Request){
		"input":   func(r *approval.Request) { r.Text = []byte(`{"command":"git status"}`) },
		"context": func(r *approval.Request) { r.Context = []byte(`{"user":"ada"}`) },
		"folder":  func(r *approval.Request) { r.Dir = "/tmp" },
		"agent":   func(r *approval.Request) { r.AgentID += "x" },
		"effects": func(r *approval.Request) { r.Effects = nil },
	} {
		forged := *w
		edit(&forged)
		check.NoError(t, homefile.WriteJSON(h.Approvals().PendingPath(w.ID), &forged, false))

		_, err := h.Approvals().PendingCall(w.Call)
		if listed := h.Approvals().PendingCalls(); !errors.Is(err, approval.ErrChanged) || len(listed) > 0 {
			t.Errorf("with another %s: %v, and %d are listed; want a warning and none", name, err, len(listed))
		}
	}

	for _, id := range []string{"", "../../../hook", "0123456789ab"} {
		if _, err := h.Approvals().PendingCall(callIDOf(id)); !errors.Is(err, approval.ErrNotPending) {
			t.Errorf("id %q: %v, want %v", id, err, approval.ErrNotPending)
		}
	}
}

func TestKeepCopy_BoundsNumberOfCopies(t *testing.T) {
	h, err := openHome(t.TempDir() + "/[a pattern]")
	check.NoError(t, err)

	for i := range approval.PendingMax + 2 {
		request := h.Approvals().NewRequest(newAttempt(t, h, newCall(t, "refund", fmt.Sprintf(`{"order":%d}`, i))))
		request.AgentID = h.AgentID("bot")
		request.ExpiresAt = time.Now().Add(time.Hour)
		h.Approvals().Identify(request)
		check.NoError(t, h.Approvals().KeepCopy(request))
	}

	if all := h.Approvals().PendingCalls(); len(all) != approval.PendingMax {
		t.Errorf("%d calls have a copy, want %d", len(all), approval.PendingMax)
	}
}
