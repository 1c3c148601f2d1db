package accounting_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAccounting_ReportsStoreFaults(t *testing.T) {
	check.E2E(t)
	fsmrig.RunWithStoreFaults(t,
		TestBreaker_OpensAfterViolations,
		TestBreaker_IsResetOnlyByOperators,
		TestBreaker_IgnoresRuleDenialsOfAgentWithInstances,
		TestRuleLimit_IsSharedByInstances,
		TestDenialLimit_ResetsEachMinute,
		TestNumbering_ReportsGapAfterGracePeriodForOneDay,
		TestSpending_SumsByOwnerAgentAndSession,
		TestSweep_DeletesRestoredReputation,
	)
}
