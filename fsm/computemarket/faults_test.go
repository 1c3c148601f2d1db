package computemarket_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/test/kit/check"
)

func TestMarket_ReportsStoreFaults(t *testing.T) {
	check.E2E(t)
	fsmrig.RunWithStoreFaults(t,
		TestMarket,
		TestMarket_IsAddedAndChangedByAdoption,
		TestReservation_PreventsDoubleUse,
		TestReservation_FollowsItsTip,
		TestReservation_Expires,
	)
}
