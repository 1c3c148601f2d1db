package proofcmd

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestReceiptPrinter_ShowsOnlyFailedGatesOnDenial: a denial shows only what failed, and its reason once. What was not
// measured gets no check mark.
func TestReceiptPrinter_ShowsOnlyFailedGatesOnDenial(t *testing.T) {
	p, err := client.Action{Tool: "train\u202e", Resource: "gpu", Units: 2}.Transition("s1", session.Computing)
	if err != nil {
		t.Fatal(err)
	}

	proof, err := client.Complete(p, client.Sender{Key: pci.NewKeyFromSeed([32]byte{3}), AgentID: "evil\u202e"}, client.Context{
		PolicyHash: strings.Repeat("ab", 32),
	})
	if err != nil {
		t.Fatal(err)
	}

	scored := outcome.Details{Session: "s1", Fate: fate.Evaluate(&fate.Facts{ClaimedSNR: 1, MeasuredSNR: 1}, 0.95)}
	lied := outcome.Details{Fate: fate.Evaluate(&fate.Facts{HidesEffect: true, RuleDenies: true}, 0.95)}
	accepted := scored
	accepted.State = "computing"
	accepted.Budget = &outcome.Budget{Calls: 1, Limit: 7}

	for _, c := range []struct {
		receipt outcome.Receipt
		gates   string
	}{
		{
			outcome.Receipt{Index: new(int64), Details: accepted},
			"–fidelity ✓accountability –transparency ✓ethics ✓session ✓budget ✓license",
		},
		{outcome.Receipt{Code: pci.RejectSignature}, "✗proof"},
		{outcome.Receipt{Code: pci.RejectIhsanBelowMin, Index: new(int64)}, "✗claims"},
		{outcome.Receipt{Code: pci.RejectFateViolation, Index: new(int64), Details: lied}, "✗fidelity ✗ethics"},
		{outcome.Receipt{Code: pci.RejectInvariantFailed, Index: new(int64), Details: scored}, "✗session"},
		{outcome.Receipt{Code: pci.RejectBudgetExceeded, Index: new(int64), Details: scored}, "✗budget"},
		{outcome.Receipt{Code: pci.RejectADLInvalidTx, Index: new(int64), Details: scored}, "✗license"},
	} {
		c.receipt.Action = p.Action
		var out strings.Builder
		c.receipt.Message = "First sentence. Advice\x1b[2J."
		printer := &receiptPrinter{cmd: &cobra.Command{}, out: &out, width: 80, names: strings.NewReplacer()}
		if err := printer.write(wire.ProofResult{Receipt: &c.receipt}, proof.Submission()); err != nil {
			t.Fatal(err)
		}

		var gates []string
		for _, m := range regexp.MustCompile(`(?m)^  ([✓✗–]) (\w+)`).FindAllStringSubmatch(out.String(), -1) {
			gates = append(gates, m[1]+m[2])
		}

		if got := strings.Join(gates, " "); got != c.gates || c.receipt.Accepted() == (strings.Count(out.String(), "Advice") == 1) || strings.ContainsAny(out.String(), "\x1b\u202e") {
			t.Errorf("%v: want the gates %s, the advice once and no control characters, got\n%s",
				c.receipt.Code, c.gates, out.String())
		}
	}
}

func TestReceiptPrinter_OmitsEmptyExplanation(t *testing.T) {
	payload := check.Must(client.Action{Tool: "refund"}.Transition("s1", session.Computing))
	sender := client.Sender{Key: pci.NewKeyFromSeed([32]byte{3}), AgentID: "bot"}
	proof := check.Must(client.Complete(payload, sender, client.Context{PolicyHash: strings.Repeat("ab", 32)}))

	denial := &outcome.Receipt{Code: pci.RejectFateViolation, Index: new(int64), Action: payload.Action}
	denial.Fate = fate.Evaluate(&fate.Facts{RuleDenies: true}, 0.95)
	denial.Ruling = &outcome.RuleDecision{Rule: "only-dollars"}
	denial.Message = denial.Ruling.Announce()

	var out strings.Builder
	printer := &receiptPrinter{cmd: &cobra.Command{}, out: &out, width: 80, names: strings.NewReplacer()}
	check.NoError(t, printer.write(wire.ProofResult{Receipt: denial}, proof.Submission()))
	if got := out.String(); !strings.Contains(got, "only-dollars") || strings.Contains(got, "why") {
		t.Errorf("want the rule's name and no line \"why\", got\n%s", got)
	}
}
