package govern

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/effect"
)

// wantLeaves sends a request, checks whether it may leave, and returns the reason if not.
func wantLeaves(t *testing.T, h *Governor, when string, request *ModelCall, want bool) string {
	t.Helper()
	ticket, decision := h.BeforeModel(t.Context(), request)
	if (ticket != nil) != want {
		t.Fatalf("%s: got %+v, want that the request leaves: %v", when, decision, want)
	}
	if ticket != nil {
		succeed(t, h.AfterModel(t.Context(), ticket, goodAnswer()))
	}
	return decision.Reason
}

//test:e2e
func TestAPersonGetsPastAFalseAlarm(t *testing.T) {
	n := region(t)
	for _, once := range []bool{true, false} {
		h := newHome(t, n.URL)
		request := promptTo(TierPool, leakedToken)
		request.Agent = fmt.Sprint("once-", once)
		another, elsewhere := *request, *request
		another.Request = promptTo(TierPool, strings.Repeat(leakedToken+" ", 200)+leakedToken+"x").Request
		elsewhere.Session = "other"

		wantLeaves(t, h, "at first", request, false)
		succeed(t, h.Approve(h.WaitingCalls()[0], time.Now().Add(time.Hour), once))
		reason := wantLeaves(t, h, "with an approval that an agent wrote", request, false)

		waiting := h.WaitingCalls()[0]
		quotesValue := strings.Contains(string(waiting.Text), leakedToken[4:])
		if !strings.Contains(reason, "bizra approve "+waiting.ID) || quotesValue {
			t.Fatalf("the denial is %q, and the waiting call %s; want its id, and not the value", reason, waiting.Text)
		}

		approve(t, n, h, waiting, once)
		wantLeaves(t, h, "after the approval", request, true)
		wantLeaves(t, h, "in the next turn", request, true)
		wantLeaves(t, h, "with another value too", &another, false)
		wantLeaves(t, h, "in another session", &elsewhere, !once)
		if !once {
			succeed(t, h.Refuse(t.Context(), waiting))
			wantLeaves(t, h, "after the end of the approval", request, false)
		}
		flush(t, h)
	}

	recorded := fmt.Sprint(ledger(t, n))
	if !strings.Contains(recorded, "return_"+toolFalseAlarm) || strings.Contains(recorded, leakedToken[4:]) {
		t.Errorf("the ledger must have the declaration, and not the value: %.2000s", recorded)
	}
}

func TestWhichSecretsWaitForAPerson(t *testing.T) {
	for _, c := range []struct {
		rule             string
		secrets, waiting int
	}{
		{"ask: {what: unknown}", secretsNamedMax, secretsNamedMax},
		{"ask: {what: unknown}", secretsNamedMax + 1, secretsNamedMax},
		{"ask: {what: unknown}", 10_000, 0},
		{"deny: {label: false-alarm}\nlabels: {false-alarm: []}", 1, 0},
		{"deny: {label: model-pool}", 1, 0},
	} {
		var prompt strings.Builder
		for i := range c.secrets {
			fmt.Fprintf(&prompt, "%s%d ", leakedToken, i)
		}

		h := offline(t)
		judge := NewJudge(PolicyOf(withRule(t, c.rule)))
		judged, _ := h.judgeRequest(t.Context(), judge, promptTo(TierPool, prompt.String()))
		if waiting := len(h.WaitingCalls()); judged.Decision != effect.Deny || waiting != c.waiting {
			t.Errorf("%+v: got %s with %d waiting calls", c, judged.Decision, waiting)
		}
	}
}

func TestFalseAlarmsInMemoryAreLimited(t *testing.T) {
	var all falseAlarms
	for i := range falseAlarmsMax + 1 {
		all.add(falseAlarmKey{digest: fmt.Sprint(i)}, &ApprovalRequest{})
		if kept := all.get(falseAlarmKey{digest: "0"}) != nil; kept != (i < falseAlarmsMax) {
			t.Fatalf("after %d approvals, the first is kept: %v", i+1, kept)
		}
	}
}
