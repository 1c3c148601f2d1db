package report

import (
	"fmt"
	"testing"
)

func TestRefusalsByGate_UsesLedgerGateNames(t *testing.T) {
	r := &Report{
		DeniedByGate: map[string]int{
			"budget":       1,
			"fidelity":     1,
			"breaker":      2,
			"head":         2,
			"step":         3,
			"replay":       4,
			"signature":    5,
			"REJECT_QUOTA": 6,
		},
	}
	if got, want := fmt.Sprint(r.refusalsByGate()), "[{Envelope 9} {FATE 3} {Session 5} {Budget 1} {REJECT_QUOTA 6}]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
