package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fate"
	results "github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// TestReceiptStopsAtTheRefusingGate: the gates before it are passed, those after it are absent, and the reason appears
// once.
func TestReceiptStopsAtTheRefusingGate(t *testing.T) {
	p, err := client.Action{Operation: "train", Type: "read", Resource: "gpu", Units: 2}.Transition("s1", session.Computing)
	if err != nil {
		t.Fatal(err)
	}

	proof, err := client.Complete(p, client.Sender{Key: pci.NewKeyFromSeed([32]byte{3}), AgentID: "evil\u202e"}, client.Context{
		PolicyHash: strings.Repeat("ab", 32),
	})
	if err != nil {
		t.Fatal(err)
	}

	scored := results.Details{
		Fate: &fate.ScoreDecision{
			Scores:    fate.Scores{Fidelity: 1, Accountability: 1, Transparency: 1, Ethics: 0.95},
			Composite: 0.9499999999999998,
			Threshold: 0.95,
		},
	}

	for _, c := range []struct {
		receipt client.Receipt
		gates   string
	}{
		{client.Receipt{Index: new(int64), Details: scored}, "proof✓ claims✓ rules✓ FATE✓ step✓ budget✓ license✓"},
		{client.Receipt{Code: pci.RejectNonceReplay}, "proof✗"},
		{client.Receipt{Code: pci.RejectSNRBelowMin, Index: new(int64)}, "proof✓ claims✗"},
		{client.Receipt{Code: pci.RejectStateMismatch, Index: new(int64)}, "proof✓ claims✓ step✗"},
		{client.Receipt{Code: pci.RejectFateViolation, Index: new(int64)}, "proof✓ claims✓ rules✗"},
		{
			client.Receipt{Code: pci.RejectFateViolation, Index: new(int64), Details: scored},
			"proof✓ claims✓ rules✓ FATE✗",
		},
		{
			client.Receipt{Code: pci.RejectInvariantFailed, Index: new(int64), Details: scored},
			"proof✓ claims✓ rules✓ FATE✓ step✗",
		},
		{
			client.Receipt{Code: pci.RejectBudgetExceeded, Index: new(int64), Details: scored},
			"proof✓ claims✓ rules✓ FATE✓ step✓ budget✗",
		},
		{
			client.Receipt{Code: pci.RejectADLInvalidTx, Index: new(int64), Details: scored},
			"proof✓ claims✓ rules✓ FATE✓ step✓ budget✓ license✗",
		},
	} {
		var out strings.Builder
		c.receipt.Message = "First sentence. Advice\x1b[2J."
		printer := &receiptPrinter{out: &out, width: 80, names: strings.NewReplacer()}
		if err := printer.write(client.ProofResult{Receipt: &c.receipt}, proof.Submission()); err != nil {
			t.Fatal(err)
		}

		var gates []string
		for _, m := range regexp.MustCompile(`(?m)^  (\w+) +([✓✗])`).FindAllStringSubmatch(out.String(), -1) {
			gates = append(gates, m[1]+m[2])
		}

		if got := strings.Join(gates, " "); got != c.gates || c.receipt.Accepted() == (strings.Count(out.String(), "Advice") == 1) || strings.ContainsAny(out.String(), "\x1b\u202e") {
			t.Errorf("%v: want the gates %s, the advice once and no control characters, got\n%s",
				c.receipt.Code, c.gates, out.String())
		}
	}
}
