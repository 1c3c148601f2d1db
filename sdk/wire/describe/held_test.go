package describe_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fate"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

func TestHeldStepIsStoppedByItsRule(t *testing.T) {
	held := &wire.Receipt{Code: pci.RejectFateViolation, Reason: outcome.ReasonApprovalNeeded, Index: new(int64(7))}
	held.Fate = &fate.ScoreDecision{
		Scores: fate.Scores{Fidelity: 1, Accountability: 1, Transparency: 1, Ethics: 0.5}, Composite: 0.5,
	}
	if gate := wire.GateOf(held); gate != wire.GateRules {
		t.Errorf("a held step with scores was stopped by the gate %s, want rules", gate)
	}

	const want = "F 1.00 × A 1.00 × T 1.00 × E 0.50 = 0.50 (E is the measured SNR; the rule decides)"
	if got := describe.Found(&wire.Entry{Receipt: held}, wire.GateFATE).String(); got != want {
		t.Errorf("its scores read %q, want %q", got, want)
	}
}
