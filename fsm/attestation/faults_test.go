package attestation_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAttestation_ReportsStoreFaults(t *testing.T) {
	check.E2E(t)
	fsmrig.RunWithStoreFaults(t,
		TestConfirm_ReplacesLock,
		TestVote_MustExtendLock,
		TestLock_AdvancesOnlyWithConsistencyProof,
		TestLock_RestartsAtKeptEntries,
		TestReadmission_FreezesLockUntilNextAdoption,
		TestEvidence_StopsVotesOnlyForItsOrigin,
		TestCertify_CoversEarlierCheckpoints,
		TestHandover_BindsJoiningRegionToLocks,
		TestLockReport_HasLocksAndOwnCheckpoint,
	)
}
