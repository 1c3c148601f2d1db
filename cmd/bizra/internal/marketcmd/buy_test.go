package marketcmd

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/test/kit/check"
)

func TestExplainShortfall_NamesDailyLimit(t *testing.T) {
	plan := &market.Plan{Units: 1, Obstacle: market.ReasonRecallsUsed}
	err := explainShortfall(plan, market.Issue{Resource: market.GPU, Quantity: 3})

	check.ErrorIs(t, err, cli.ErrDenied)
	for _, want := range []string{"3 units of gpu was denied", "you can get 1 at", "Wait until 00:00 UTC"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("got %q, want %q in it", err, want)
		}
	}
}
