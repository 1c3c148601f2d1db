package proofcmd

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestApprovalAdvice(t *testing.T) {
	for _, c := range []struct {
		by, reason    string
		ask           bool
		want, notWant string
	}{
		{"", "approval-needed", false, "--approver-key", "team"},
		{"", "approval-needed", true, "bizra approve", "--ask"},
		{"owner", "approval-needed", false, "--ask", "--approve"},
		{"team:finance", "approval-needed", false, "team finance", "--approve"},
		{"team:finance", "approval-expired", false, "--ask", "--approve"},
		{"team:finance", "approval-needed", true, "team finance", "--ask"},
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
