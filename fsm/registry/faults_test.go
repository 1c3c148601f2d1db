package registry_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRegistry_ReportsStoreFaults(t *testing.T) {
	check.E2E(t)
	fsmrig.RunWithStoreFaults(t,
		TestOperatorRemoval_RevokesGrants,
		TestOperatorRemoval_PassesKeptGrantsToSuccessor,
		TestOperatorRemoval_RevokesApprovers,
		TestOperatorRemoval_SuccessorCanRevokeInheritedGrants,
		TestRuleExemption_CosignedTeamsAreBoundToKey,
		TestTeams_OfInvitationApplyToAllItsAgents,
		TestVoters,
		TestVoters_GrantFollowsMembership,
		TestRotation_BothInvitationsAdmitSameAgent,
		TestRotation_RevokingNameEndsBothInvitations,
		TestGrant_NameIsFreedOnceUnused,
		TestRecovery_ClosesInvitationsUnlessReusable,
		TestAccessGrant_AddsTokensAtomically,
		TestAccessRevoke_EndsAllHoldersOfInvitation,
		TestVoterName_IsChosenAtJoin,
		TestAgent_RegisterAndRevoke,
		TestSelfRegistration,
		TestJoin_Denials,
		TestJoin_LapsedKeyReturnsOnlyAsSameAgent,
		TestJoin_RevokedKeyNeverReturns,
		TestJoin_RegionKeepsValidUnusedName,
		TestLease,
		TestWorkstation_CannotRestoreRevokedKey,
		TestWorkstation_ApproverCountsOnlyOnceAccepted,
		TestInvitedApprover_SignsWithSecondKey,
		TestAdopt_AcceptsPendingOperatorsAndRegions,
		TestAdopt_ActivatesAndRevokesRegionGrant,
	)
}
