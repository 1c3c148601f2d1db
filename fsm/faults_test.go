package fsm_test

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestMachine_ReportsStoreFaults(t *testing.T) {
	check.E2E(t)
	fsmrig.RunWithStoreFaults(t,
		TestSession_FromOpenToTerminated,
		TestSession_NeedsOneProofPerCall,
		TestChain_BranchesMergesAndRollsBack,
		TestRetry_GetsFirstReceipt,
		TestRetry_GetsFirstReceiptAfterClockJumps,
		TestHorizon_EndsSessionsRollbacksAndRetries,
		TestHorizon_FloorIsLiftedByNewConstitution,
		TestHorizon_OfHashesLagsBehind,
		TestHistory_PagesLongSession,
		TestRegionRules_OnlyTighten,
		TestInjectionReport_NeedsPersonAndAttachment,
		TestSeal_WithheldSealDescribesState,
		TestAttestedSize_NeedsCosignatureOfOtherRegion,
		TestProveSealed,
		TestProveCertified,
		TestChain_SurvivesAdoption,
	)
}

// TestReplay_ReportsStoreFaults: a read replica must not take its own failing disk for a ledger that diverges.
func TestReplay_ReportsStoreFaults(t *testing.T) {
	check.E2E(t)
	r := fsmrig.New(t, fsmtest.New(1, 1, fsmtest.Market))
	agent := r.RegisterOwnedAgent("alice", "acme", false)
	giveGPULicense(r, "alice", "acme", 4)
	r.SetClocks(r.Now+fsmrig.Hour, agent)
	r.OpenAndAdvanceSession(agent, "s", "active")
	unsigned := r.Apply(fsm.EncodeSeal()).Checkpoint
	_, entries := r.NewMirror()

	var faults storetest.Faults
	st := faults.Wrap(store.NewMemory())
	cfg := fsm.Config{Region: "a", Own: r.Fed.Document}
	restartUntilDone := func(step func(*fsm.Machine) error) {
		for faulted := true; faulted; {
			m, err := fsm.Open(st, cfg)
			check.NoError(t, err)
			faulted, err = faults.Attempt(t, func() error { return step(m) })
			if faulted != (err != nil) || errors.Is(err, fsm.ErrDiverged) {
				t.Fatalf("got %v; want an error other than ErrDiverged exactly after a fault (%t)", err, faulted)
			}
			check.NoError(t, m.Close())
		}
	}

	for i := range entries {
		restartUntilDone(func(m *fsm.Machine) error { return m.ApplyEntries(entries[i : i+1]) })
	}
	restartUntilDone(func(m *fsm.Machine) error {
		state, err := m.StateRoot()
		if err == nil && state != unsigned.State {
			t.Errorf("the state is %x, want %x", state, unsigned.State)
		}
		return err
	})
	restartUntilDone(func(m *fsm.Machine) error { return m.ApplyCheckpoint(unsigned) })
	check.NoError(t, faults.Retry(t, func() error {
		_, err := fsm.Rederive(t.Context(), faults.Wrap(r.Store), store.NewMemory(), cfg, fsmrig.NoProgress)
		return err
	}))
	if faults.Count() == 0 {
		t.Error("no fault was injected")
	}
}
