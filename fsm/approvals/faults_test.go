package approvals_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/test/kit/check"
)

func TestApprovals_ReportsStoreFaults(t *testing.T) {
	check.E2E(t)
	fsmrig.RunWithStoreFaults(t,
		TestRequest_ApprovedCallRunsOnceOnAnyInstance,
		TestRequest_Expires,
		TestRequest_DeletesEndedRequests,
		TestRequest_IsDeletedWithRevokedAccount,
		TestRequest_ForMemoryIsApprovedByTeam,
		TestSpend,
		TestSpend_StandingApprovalCoversOneRule,
		TestApprover_IsRecheckedAtUse,
		TestGrant_SingleUseReplacesReusable,
		TestEnd_SpendsApproval,
		TestEnd_RejectionIsFinalForOneDay,
	)
}
