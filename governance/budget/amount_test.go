package budget_test

import (
	"testing"

	"github.com/bizra/bizra/governance/budget"
)

func TestAmount_PlusSaturates(t *testing.T) {
	amount := budget.Amount{Tokens: budget.AmountMax, Cost: 2}
	if got, want := amount.Plus(amount), (budget.Amount{Tokens: budget.AmountMax, Cost: 4}); got != want {
		t.Errorf("twice %+v is %+v, want %+v", amount, got, want)
	}
}
