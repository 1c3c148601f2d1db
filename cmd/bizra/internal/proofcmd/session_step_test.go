package proofcmd

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestApprovalAdvice(t *testing.T) {
	for _, c := range []struct {
		by, reason    string
		ask           bool
		want, notWant string
	}{
		{"", "approval-needed", false, "--approver-key", "team"},
		{"owner", "approval-needed", false, "--ask", "--approve"},
		{"team:finance", "approval-needed", false, "team finance", "--approve"},
		{"team:finance", "approval-expired", false, "--ask", "--approve"},
		{"team:finance", "approval-needed", true, "", "--ask"},
	} {
		receipt := &outcome.Receipt{Reason: c.reason}
		receipt.Ruling = &outcome.RuleDecision{Rule: "payment"}

		opts := &sessionStepOptions{ask: c.ask}
		got := opts.approvalAdvice(receipt, []effect.Rule{{Name: "payment", By: c.by}})
		if !strings.Contains(got, c.want) || strings.Contains(got, c.notWant) {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

// TestAdviceInFlags_MatchesRegionMessages fails if the state machine rewords a sentence that the command replaces.
func TestAdviceInFlags_MatchesRegionMessages(t *testing.T) {
	const policy = "version: 1\nrules: [{name: refunds, ask: {tool: refund}}]\ndisclose: [{tool: export}]"
	region := testregion.New(t, fsmtest.New(1, 1, func(d *federation.Document) {
		d.Constitution = fsmtest.Constitution(policy)
	}), "a")
	agent := region.Enroll("bot", "shop")

	advice := func(tool string) string {
		receipt := region.Call(agent, tool, "input", new(attachment.Attachment).PrivateFields())
		return strings.NewReplacer(adviceInFlags()...).Replace(receipt.Message())
	}

	if got := advice("refund"); !strings.Contains(got, "refunds") || strings.Contains(got, "data.") {
		t.Errorf("a call that requires approval: got %q, want the rule and no envelope fields", got)
	}
	if got := advice("export"); !strings.Contains(got, "Remove --attachments none") {
		t.Errorf("a call that requires disclosure: got %q, want advice about --attachments", got)
	}
}
