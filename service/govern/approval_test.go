package govern

import (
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

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/approval"
	"github.com/bizra/bizra/service/homefile"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/store"
	"github.com/bizra/bizra/test/kit/check"
)

// approve signs an approval of a waiting call with the key of the region's operator.
func approve(t *testing.T, n *nodetest.Node, h *Governor, w *approval.Request, once bool) {
	t.Helper()
	flush(t, h) // an agent is registered by its first record
	until := time.Now().Add(time.Hour)
	c, err := client.New(client.Config{URLs: []string{n.URL}})
	if err != nil {
		t.Fatal(err)
	}

	r, err := c.Approve(t.Context(), w.Grant(until, once), client.Operator(n.Operator))
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Err(); err != nil {
		t.Fatal(err)
	}
	if err := h.Approvals().Approve(w, until, once); err != nil {
		t.Fatal(err)
	}
}

// waits makes a call that needs an approval, and returns the waiting call.
func waits(t *testing.T, h *Governor, event string) *approval.Request {
	t.Helper()
	s := tell(t, h, event)
	id := regexp.MustCompile("`bizra approve ([a-z0-9]+)`").FindStringSubmatch(s.reason())
	if s.decision() != "deny" || id == nil {
		t.Fatalf("%+v, want a denial with an id", s)
	}

	w, err := h.Approvals().WaitingCall(id[1])
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// TestApproval denies a call until a person has signed an approval, which is valid for one call.
func TestApproval(t *testing.T) {
	check.E2E(t)

	n := region(t)
	h := newHome(t, n.URL)
	described := func(call, description string) string {
		return eventOf("PreToolUse",
			"s1", "Bash", call, `"tool_input":{"command":"`+askedCommand+`","description":"`+description+`"}`)
	}
	w := waits(t, h, described("t1", "Reset"))
	if again := waits(t, h, described("t2", "Reset the work tree")); again.ID != w.ID {
		t.Errorf("the same call waits as %s and %s", w.ID, again.ID)
	}

	approve(t, n, h, w, true)
	if s := tell(t, h, described("t3", "Reset")); s.out != "{}\n" {
		t.Fatalf("after the approval: %+v, want no opinion", s)
	}

	tell(t, h, bashAfter("s1", "t3", askedCommand, wentWell))
	if next := waits(t, h, described("t4", "Reset")); next.Approved() {
		t.Error("one approval was used twice")
	}

	flush(t, h)
	var approved []recordedProof
	for _, p := range ledger(t, n) {
		if strings.Contains(p.session, "-approved-") {
			approved = append(approved, p)
		}
	}

	if got := story(approved); got != "open computing validated terminated" || approved[1].data["approval"] != w.Call {
		t.Errorf("the approved call is recorded as %s", got)
	}

	records := logged(t, h)
	if r := records[2]; r.Approval != w.Call || r.Result != store.ResultDone || r.Decision != effect.Ask {
		t.Errorf("the log has %+v, want an approved call that was done", r)
	}
}

// TestOneIDForACall checks that a call waits under the id that it has in the log, until its approval is over.
func TestOneIDForACall(t *testing.T) {
	h := newHome(t)
	w := waits(t, h, bashBefore("s1", "t1", askedCommand))
	waits(t, h, bashBefore("s1", "t2", askedCommand))
	if r := logged(t, h); r[0].ID != w.ID || r[1].Waiting != w.ID || r[1].Awaits != "" {
		t.Errorf("the call waits as %s, and the log has %+v and %+v; want the id of the first, and that the second only names it",
			w.ID, r[0], r[1])
	}
	if err := h.Approvals().Approve(w, time.Now().Add(-time.Second), true); err != nil {
		t.Fatal(err)
	}

	next := waits(t, h, bashBefore("s1", "t3", askedCommand))
	if all := h.Approvals().WaitingCalls(); next.ID != logged(t, h)[2].ID || len(all) != 1 {
		t.Errorf("after the approval expired, %d calls wait, the new one as %s; want only the third attempt",
			len(all), next.ID)
	}
}

// TestApprovalForAWhile checks that an approval with a time limit is valid for repeated calls.
func TestApprovalForAWhile(t *testing.T) {
	check.E2E(t)

	n := region(t)
	h := newHome(t, n.URL)
	approve(t, n, h, waits(t, h, bashBefore("s1", "t1", askedCommand)), false)
	for _, call := range []string{"t2", "t3"} {
		if s := tell(t, h, bashBefore("s1", call, askedCommand)); s.out != "{}\n" {
			t.Errorf("%s: %+v, want no opinion", call, s)
		}
	}

	if other := waits(t, h, bashBefore("s1", "t4", askedCommand+" HEAD~1")); other.Approved() {
		t.Error("another call uses the approval")
	}
}

// TestForgedApproval edits the home, as an agent might, but has no signed approval.
func TestForgedApproval(t *testing.T) {
	check.E2E(t)

	n := region(t)
	h := newHome(t, n.URL)
	flush(t, h)
	w := waits(t, h, bashBefore("s1", "t1", askedCommand))
	if err := h.Approvals().Approve(w, time.Now().Add(time.Hour), true); err != nil {
		t.Fatal(err)
	}
	if s := tell(t, h, bashBefore("s1", "t2", askedCommand)); s.decision() != "deny" || !strings.Contains(s.reason(), "the region refused the approval") {
		t.Errorf("%+v, want a denial by the region", s)
	}
	if err := n.Down(); err != nil {
		t.Fatal(err)
	}
	if err := h.Approvals().Approve(w, time.Now().Add(time.Hour), true); err != nil {
		t.Fatal(err)
	}
	if s := tell(t, h, bashBefore("s1", "t3", askedCommand)); s.decision() != "deny" || !strings.Contains(s.reason(), "could not be used") {
		t.Errorf("without a node: %+v, want a denial", s)
	}
}

// TestCheck changes a waiting call as an agent might, so that a person would read one command and approve another.
func TestCheck(t *testing.T) {
	h := newHome(t)
	w := waits(t, h, bashBefore("s1", "t1", askedCommand))
	if err := h.Approvals().Check(w); err != nil {
		t.Fatal(err)
	}

	w.Text = []byte(`{"command":"git status"}`)
	if err := homefile.WriteJSON(h.Approvals().WaitingPath(w.ID), w, false); err != nil {
		t.Fatal(err)
	}

	changed, err := h.Approvals().WaitingCall(w.ID)
	if err != nil || changed.Command() != "git status" {
		t.Fatalf("after the edit, the waiting call is %+v (%v), want git status", changed, err)
	}
	if err := h.Approvals().Check(changed); err == nil || !strings.Contains(err.Error(), "do not approve") {
		t.Errorf("got %v, want a warning", err)
	}
}

func TestRefuse(t *testing.T) {
	h := newHome(t)
	w := waits(t, h, bashBefore("s1", "t1", askedCommand))
	if err := h.Approvals().Refuse(t.Context(), w); err != nil {
		t.Fatal(err)
	}
	if _, err := h.Approvals().WaitingCall(w.ID); !errors.Is(err, approval.ErrNotWaiting) {
		t.Errorf("after it was refused: %v, want %v", err, approval.ErrNotWaiting)
	}
	if r := logged(t, h)[0]; r.Decision != effect.Deny {
		t.Errorf("the log has %+v, want a denial", r)
	}

	for _, id := range []string{"", "../hook", "a/b"} {
		if _, err := h.Approvals().WaitingCall(id); !errors.Is(err, approval.ErrNotWaiting) {
			t.Errorf("id %q: %v, want %v", id, err, approval.ErrNotWaiting)
		}
	}
}

// TestWaitingCallsAreBounded makes more calls than may wait.
func TestWaitingCallsAreBounded(t *testing.T) {
	h := newHome(t)
	j := &RuleDecision{Verdict: effect.Ask}
	for i := range approval.WaitingMax + 5 {
		e := eventFor(t, bashBefore("s1", "t", askedCommand+strings.Repeat(" ", i)))
		if _, err := h.Approvals().Hold(h.newRequest(&attempt{call: e, ruled: j, line: &store.LogLine{ID: store.NewID(), At: store.TimeText(time.Now().Add(time.Duration(i) * time.Millisecond))}}), ""); err != nil {
			t.Fatal(err)
		}
	}

	if all := h.Approvals().WaitingCalls(); len(all) != approval.WaitingMax {
		t.Errorf("%d calls wait, want %d", len(all), approval.WaitingMax)
	}
}

// TestForgedReceipt puts a file beside a waiting call that says that the region accepted its step.
func TestForgedReceipt(t *testing.T) {
	h := newHome(t)
	w := waits(t, h, bashBefore("s1", "t1", askedCommand))
	if err := h.Approvals().Approve(w, time.Now().Add(time.Hour), true); err != nil {
		t.Fatal(err)
	}

	forged := `{"version":2,"steps":[],"waiting":"` + w.ID + `","proofs":[{"name":"SUCCESS"}],"turn":{}}`
	if err := os.WriteFile(h.Path("waiting", w.ID+".item"), []byte(forged), homefile.FileMode); err != nil {
		t.Fatal(err)
	}
	if s := tell(t, h, bashBefore("s1", "t2", askedCommand)); s.decision() != "deny" {
		t.Errorf("%+v, want a denial", s)
	}
}

// TestOneApprovalForEqualCalls repeats an approved call many times at once, and again after the files of the approval
// were put back.
func TestOneApprovalForEqualCalls(t *testing.T) {
	check.E2E(t)

	n := region(t)
	h := newHome(t, n.URL)
	w := waits(t, h, bashBefore("s1", "t0", askedCommand))
	approve(t, n, h, w, true)
	kept, err := os.ReadFile(h.Approvals().WaitingPath(w.ID))
	if err != nil {
		t.Fatal(err)
	}

	var passed atomic.Int32
	var all sync.WaitGroup
	for i := range 12 {
		all.Go(func() {
			if s := tell(t, h, bashBefore("s1", fmt.Sprintf("t%d", i+1), askedCommand)); s.out == "{}\n" {
				passed.Add(1)
			}
		})
	}

	all.Wait()
	if err := os.WriteFile(h.Approvals().WaitingPath(w.ID), kept, homefile.FileMode); err != nil {
		t.Fatal(err)
	}
	if s := tell(t, h, bashBefore("s1", "t13", askedCommand)); s.decision() != "deny" || passed.Load() != 1 {
		t.Errorf("%d of 12 equal calls passed, and after the approval was put back: %+v; want 1 and a denial",
			passed.Load(), s)
	}
}

// TestLongCall makes a call that needs an approval but is too long to read.
func TestLongCall(t *testing.T) {
	h := newHome(t)
	if s := tell(t, h, bashBefore("s1", "t1", askedCommand+" #"+strings.Repeat("x", 5<<20))); s.decision() != "deny" || !strings.Contains(s.reason(), "smaller calls") {
		t.Errorf("%.300v, want a denial that says how to go on", s.reason())
	}
	if err := homefile.WriteDurably(h.Approvals().WaitingPath("kkkk"), []byte(`{"id":7}`)); err != nil {
		t.Fatal(err)
	}

	waits(t, h, bashBefore("s1", "t2", askedCommand))
	if all := h.Approvals().WaitingCalls(); len(all) != 1 {
		t.Errorf("%d calls wait, want 1", len(all))
	}
}

// TestForgedRule writes another reason, and the id of another file, into a waiting call.
func TestForgedRule(t *testing.T) {
	h := newHome(t)
	w := waits(t, h, bashBefore("s1", "t1", askedCommand))
	forged := *w
	forged.ID = "../hook"
	forged.Rule = "harmless"
	forged.Message = "The owner wants this."
	if err := homefile.WriteJSON(h.Approvals().WaitingPath(w.ID), &forged, false); err != nil {
		t.Fatal(err)
	}
	if got, err := h.Approvals().WaitingCall(w.ID); err != nil || got.Rule != "uncommitted-work" || got.Message == forged.Message || got.ID != w.ID {
		t.Errorf("a person is shown %+v, %v", got, err)
	}
}

// TestIntroduce approves a call of an agent that the region does not know, for example because it began a new ledger.
func TestIntroduce(t *testing.T) {
	check.E2E(t)

	n := region(t)
	h := newHome(t)
	w := waits(t, h, bashBefore("s1", "t1", askedCommand))
	if err := h.Configure(func(c *settings.Config) { c.Nodes = []string{n.URL} }); err != nil {
		t.Fatal(err)
	}

	for range 2 {
		if err := h.Outbox().Introduce(t.Context(), w.AgentID); err != nil {
			t.Fatal(err)
		}
	}

	if got := story(ledger(t, n)); got != "open terminated" {
		t.Errorf("the ledger has %s, want one session", got)
	}
}

// TestResultOfAnApprovedCallIsProven changes the result of a call whose proof was made before it ran.
func TestResultOfAnApprovedCallIsProven(t *testing.T) {
	check.E2E(t)

	for result, event := range map[string]string{
		store.ResultDone:    bashAfter("s1", "t2", askedCommand, wentWell),
		store.ResultUnknown: stop("s1"),
	} {
		n := region(t)
		h := newHome(t, n.URL)
		approve(t, n, h, waits(t, h, bashBefore("s1", "t1", askedCommand)), true)
		tell(t, h, bashBefore("s1", "t2", askedCommand))
		tell(t, h, event)
		flush(t, h)
		proofs := func(yield func(Entry, error) bool) {
			for _, p := range slices.Backward(ledger(t, n)) {
				if data, err := pci.FromGo(p.data); !yield(Entry{At: time.Now(), Data: data}, err) {
					return
				}
			}
		}
		if same, differ, err := h.CompareLog(proofs); same != 2 || len(differ) != 0 || err != nil {
			t.Errorf("%s: %d calls are the same, %v differ (%v); want 2 and none", result, same, differ, err)
		}

		h.Store.Log(&store.LogLine{ID: logged(t, h)[1].ID, Result: store.ResultFailed})
		if _, differ, err := h.CompareLog(proofs); len(differ) != 1 || differ[0].What != "result" || err != nil {
			t.Errorf("after %s was changed to failed, %v differ (%v); want the result", result, differ, err)
		}
	}
}

// TestCallsAcrossANewName renames the machine while one call waits and another runs.
func TestCallsAcrossANewName(t *testing.T) {
	check.E2E(t)

	n := region(t)
	h := newHome(t, n.URL)
	id := waits(t, h, bashBefore("s1", "t1", askedCommand)).ID
	tell(t, h, bashBefore("s1", "t2", "ls"))
	if _, err := h.Move(t.Context(), "a", "a", func(c *settings.Config) { c.Name = "ada-vm2" }); err != nil {
		t.Fatal(err)
	}

	tell(t, h, bashAfter("s1", "t2", "ls", wentWell))
	w, err := h.Approvals().WaitingCall(id)
	if err = errors.Join(err, h.Approvals().Check(w)); err != nil || w.AgentID != "ada-vm2.claude-code" {
		t.Fatalf("the waiting call is %+v (%v), want one of the new agent", w, err)
	}

	approve(t, n, h, w, true) // the region knows the new agent only from the result of t2
	if s := tell(t, h, bashBefore("s1", "t3", askedCommand)); s.out != "{}\n" {
		t.Errorf("after the approval: %+v, want no opinion", s)
	}
}

func TestHomeWithPatternInItsPath(t *testing.T) {
	h, err := Open(t.TempDir() + "/[work]")
	if err != nil {
		t.Fatal(err)
	}

	e := &Call{Tool: "Bash"}
	if _, err := h.Approvals().Hold(h.newRequest(&attempt{call: e, ruled: &RuleDecision{}, line: &store.LogLine{ID: store.NewID(), At: store.TimeText(time.Now())}}), ""); err != nil {
		t.Fatal(err)
	}
	if all := h.Approvals().WaitingCalls(); len(all) != 1 {
		t.Errorf("%d calls wait in %s, want 1", len(all), h.Dir)
	}
}
