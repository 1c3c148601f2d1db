package documents_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/test/kit/check"
)

func TestDocuments_ReportsStoreFaults(t *testing.T) {
	check.E2E(t)
	fsmrig.RunWithStoreFaults(t,
		TestRemoval_RemovedOperatorCannotKeepGrantsAlone,
		TestRemoval_RevokesGrantsWithoutApprovedChoice,
		TestRecover_BeginsNextGeneration,
		TestRecover_AdmitsOnlyOperatorsUntilReopened,
		TestNeedsKeys_AfterRecoveryOrEvidence,
		TestStep_MustFollowFromPreviousSteps,
		TestAdopt,
		TestAdopt_ChangesOperators,
		TestRestart_OnlyRemovesOtherRegions,
		TestLockReport_RecordsTrueLocksOnce,
		TestApprove_OnlyLatestApprovalCounts,
	)
}
