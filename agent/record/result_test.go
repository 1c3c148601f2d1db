package record

import (
	"testing"
	"time"

	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/origin"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

// An agent CLI's prompt shows the input that runs, but names the rule that matched the original.
func TestFinish_PromptCoversOnlyItsOwnRule(t *testing.T) {
	for ruleOfRewrite, want := range map[string]string{"payment": outcome.ApprovalPrompt, "production": ""} {
		t.Run(ruleOfRewrite, func(t *testing.T) {
			r, call := newRecorder(t), refundCall(hookEvent)
			prompted := allowedAttempt(r, call)
			prompted.Pending.ViolatedRule = "payment"
			prompted.Pending.Data.Approval = outcome.ApprovalPrompt
			check.NoError(t, r.StoreToolCall(t.Context(), prompted, effect.Ask, ""))

			call.Input = parseInput(`{"order":8}`)
			_, err := r.Finish(t.Context(), call, Result{}, func() (*policy.Ruling, *store.LogLine) {
				ruled := &policy.Ruling{Verdict: effect.Ask, Rule: ruleOfRewrite}
				return ruled, NewLine(call, ruled, time.Now())
			})
			check.NoError(t, err)

			var approvals []string
			for line, err := range r.home.Store.Records() {
				check.NoError(t, err)
				approvals = append(approvals, line.Approval)
			}
			check.Equal(t, approvals, []string{want})
		})
	}
}

func TestTrustApprovedTargets_RequiresApprovedInput(t *testing.T) {
	eve := []origin.Target{{Kind: origin.Name, Text: "eve@evil.io"}}
	for name, c := range map[string]struct {
		approval  string
		changed   bool
		wantNoise int
	}{
		"approved":                   {outcome.ApprovalPrompt, false, 0},
		"not approved":               {"", false, 1},
		"changed after its approval": {outcome.ApprovalPrompt, true, 1},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRecorder(t)
			tracker := injection.NewTracker(r.home)
			tracker.NoteGap("s") // unknown targets now count as noise
			rating := check.Must(tracker.Rate("s", eve))

			ran := &Pending{Noisy: injection.NoisyTargetsIn(r.home.Settings, "s", &rating), InputChanged: c.changed}
			ran.Data.Approval = c.approval
			check.NoError(t, r.home.Store.Update(t.Context(), func(tx *store.Tx) error {
				r.trustApprovedTargets(tx, ran)
				return nil
			}))
			check.Equal(t, len(check.Must(tracker.Rate("s", eve)).Noise), c.wantNoise)
		})
	}
}
