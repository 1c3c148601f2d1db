package memories_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/test/kit/check"
)

func TestMemories_ReportsStoreFaults(t *testing.T) {
	check.E2E(t)
	fsmrig.RunWithStoreFaults(t,
		TestStore_TeamScopeNeedsSignedApproval,
		TestForget_IsLimitedToOwnerAndOperators,
		TestErase,
	)
}
