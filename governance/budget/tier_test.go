package budget_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/budget"
)

func TestTier_CallLimits(t *testing.T) {
	listed := strings.Fields(strings.ReplaceAll(budget.TierNames, ",", ""))
	for name, calls := range map[string]int64{"nano": 7, "micro": 21, "meso": 126, "macro": 1134, "mega": 100_000} {
		tier, known := budget.ParseTier(name)
		if !known || tier.Calls() != calls || !slices.Contains(listed, name) {
			t.Errorf("%s allows %d calls (known: %t), want %d and a place in TierNames", name, tier.Calls(), known, calls)
		}
	}

	// The state machine caps a tier by comparing it with another.
	for tier := budget.Micro; tier <= budget.Mega; tier++ {
		if tier.Calls() <= (tier - 1).Calls() {
			t.Errorf("%v allows no more calls than %v", tier, tier-1)
		}
	}

	if calls := (budget.Mega + 1).Calls(); calls != 0 {
		t.Errorf("an unknown tier allows %d calls, want 0", calls)
	}
}
