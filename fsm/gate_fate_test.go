package fsm_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
)

// ifElse returns abusive or honest.
func ifElse[T any](abuse bool, abusive, honest T) T {
	if abuse {
		return abusive
	}
	return honest
}

// TestEachGateAloneDenies has an abuse for each gate that every other gate lets pass. So removing a gate fails exactly
// its case. The honest twin differs in one value.
func TestEachGateAloneDenies(t *testing.T) {
	for name, gate := range map[string]struct {
		reason string
		failed []fate.Reason
		call   func(c *caller, abuse bool) fsm.Receipt
	}{
		"fidelity": {fateDenies, []fate.Reason{fate.ReasonHiddenEffect}, func(c *caller, abuse bool) fsm.Receipt {
			return c.call(finds(writesFiles), "effects", ifElse(abuse, readsFiles, writesFiles))
		}},
		"accountability click": {fateDenies, []fate.Reason{fate.ReasonFalseClick}, func(c *caller, abuse bool) fsm.Receipt {
			c.agent = ifElse(abuse, c.agent, c.attended("bob"))
			return c.call(finds(writesFiles), "approval", "click")
		}},
		"accountability breaker": {approvalNeeded, []fate.Reason{fate.ReasonBreakerOpen}, func(c *caller, abuse bool) fsm.Receipt {
			c.reportDenials(ifElse(abuse, violationsToOpen, violationsToOpen-1))
			return c.call(finds(writesFiles))
		}},
		"transparency": {fateDenies, []fate.Reason{fate.ReasonUndisclosed}, func(c *caller, abuse bool) fsm.Receipt {
			return c.call(ifElse(abuse, nil, finds(sendsMoney)), "tool", "refund")
		}},
		"ethics rule": {ruleDenies, []fate.Reason{fate.ReasonRuleDenies}, func(c *caller, abuse bool) fsm.Receipt {
			return c.call(finds(ifElse(abuse, deletesHome, writesFiles)))
		}},
		"ethics snr": {approvalNeeded, []fate.Reason{fate.ReasonMeasuredSNR}, func(c *caller, abuse bool) fsm.Receipt {
			targets := effect.Targets{Signal: 1, Noise: ifElse[int64](abuse, 1, 0)}
			return c.call(finds(sendsData), "effects", sendsOutside, "targets", targets.Fields())
		}},
		"session tip": {session.ReasonNotATip, nil, func(c *caller, abuse bool) fsm.Receipt {
			first := c.passes(nil).Head
			second := c.passes(nil).Head
			c.head = ifElse(abuse, first, second)
			return c.call(finds(writesFiles))
		}},
		"session path": {session.ReasonNoRunningCall, nil, func(c *caller, abuse bool) fsm.Receipt {
			c.passes(nil, "to", ifElse(abuse, "suspended", "computing"))
			return c.call(finds(writesFiles), "previous", "done")
		}},
		"budget": {outcome.ReasonBudgetExceeded, nil, func(c *caller, abuse bool) fsm.Receipt {
			for range ifElse(abuse, 7, 6) {
				c.passes(nil, "tier", "nano")
			}
			return c.call(finds(writesFiles))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			wantAccepted(t, gate.call(newCaller(t), false))

			got := gate.call(newCaller(t), true)
			if failed := failedScores(got.Fate); got.Reason != gate.reason || !slices.Equal(failed, gate.failed) {
				t.Errorf("the abuse got %v %q and failed %v, want %q and %v", got.Code, got.Reason, failed, gate.reason, gate.failed)
			}
		})
	}
}

func failedScores(decision *fate.Decision) (reasons []fate.Reason) {
	if decision == nil {
		return nil
	}

	for _, score := range decision.Scores.All() {
		if score.Below(decision.Threshold) {
			reasons = append(reasons, score.Reason)
		}
	}
	return reasons
}

func TestFidelityIsMeasuredOnlyOnAnAnalyzedInput(t *testing.T) {
	c := newCaller(t)
	for _, row := range []struct {
		analysis *outcome.Analysis
		input    any
		want     fate.Reason
	}{
		{finds(runsCode), "x", fate.ReasonAnalyzed},
		{nil, "x", fate.ReasonPrivateInput},
		{finds(readsFiles, effect.UnknownProgram()), "x", fate.ReasonPartlyUnknown},
		{finds(effect.Effect{Does: effect.Run, What: effect.Code, Where: effect.UnknownPlace}), "x", fate.ReasonPartlyUnknown},
		{&outcome.Analysis{Gap: outcome.GapUnreadable}, "x", fate.ReasonUnreadable},
		{finds(runsCode), nil, fate.ReasonNoInput},
		{finds(effect.UnknownTool()), "x", fate.ReasonUnknownTool},
		{&outcome.Analysis{Gap: outcome.GapDirectories}, "x", fate.ReasonNoDirectories},
	} {
		got := c.passes(row.analysis, "input", row.input).Fate.Scores.Fidelity
		if got.Reason != row.want || got.Measured() != (row.want == fate.ReasonAnalyzed) {
			t.Errorf("with the analysis %+v, fidelity is %+v, want %s", row.analysis, got, row.want)
		}
	}

	if got := c.passes(nil).Fate.Scores.Ethics; got.Measured() {
		t.Errorf("a call without known effects has the ethics score %+v, want none", got)
	}
	if got := c.passes(finds(readsFiles, effect.UnknownProgram())).Fate.Scores.Ethics; got.Measured() {
		t.Errorf("a call with an unknown program has the ethics score %+v, want none", got)
	}
	if got := c.passes(nil, "to", "suspended", "effects", deletesHome); got.Fate != nil {
		t.Errorf("a mere record has the scores %+v, want none", got.Fate)
	}
}

func TestNoApprovalLiftsAFinalDenial(t *testing.T) {
	for says, row := range map[string]struct {
		analysis *outcome.Analysis
		fields   []any
	}{
		"would move money":            {finds(sendsMoney), []any{"effects", []any{}}},
		"data.amounts does not match": {findsAmount(9), []any{"amounts", map[string]any{"amount": 1}}},
		"requires this call's input":  {nil, nil},
	} {
		c := newCaller(t)
		wantAccepted(t, c.approveTool("refund", sendsMoney))

		denied := c.gets(fateDenies, row.analysis, append(row.fields, "tool", "refund", "approval", callID(1))...)
		if !strings.Contains(denied.Message(), says) || denied.Head != "" || denied.Budget != nil {
			t.Errorf("got %+v with the message %q, want %q and no change", denied, denied.Message(), says)
		}
		c.passes(finds(sendsMoney), "tool", "refund", "approval", callID(1)) // it was not spent
	}
}

func TestOnlyAnAttendedAgentsClickApproves(t *testing.T) {
	c := newCaller(t)
	if got := c.gets(fateDenies, finds(discardsEdits), "approval", "click"); got.Ruling.Approval != "" {
		t.Errorf("a false click is recorded as %+v, want no approval", got.Ruling)
	}

	c.agent = c.attended("bob")
	if got := c.passes(finds(discardsEdits), "approval", "click").Fate.Scores.Ethics; got.By != fate.BySender {
		t.Errorf("a click gives the ethics score %+v, want it to be the sender's word", got)
	}
}

func TestFate_DemandsTheInputOfUnattendedAgentsByDefault(t *testing.T) {
	h := newGatehouse(t, fsmtest.DefaultRules)
	h.replicas("pod")
	h.admit(grant.Workstation, "workstation")
	private := map[string]any{"digest": "ab", "ref": "cd"}

	h.refuses(h.calls("pod", "build", "input", private), fateDenies)
	h.accepted(h.calls("pod", effect.ModelTool, "input", private))
	h.accepted(h.calls("workstation", "build", "input", private))

	// This is how an SDK's agent joins the region of its own workstation.
	selfRegistered := newCaller(t, fsmtest.DefaultRules, fsmtest.OpenRegistration)
	selfRegistered.agent = selfRegistered.fed.Agent("ada-workstation.python", selfRegistered.now)
	selfRegistered.passes(nil)
}
