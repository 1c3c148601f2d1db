package children_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/test/kit/check"
)

func TestChildren_ReportsStoreFaults(t *testing.T) {
	check.E2E(t)
	fsmrig.RunWithStoreFaults(t,
		TestAnchor_IsRecorded,
		TestRegister_NeverReusesName,
		TestAdopt_ChangesKeys,
	)
}
