package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// withImportedMirrors calls run when the initial region has pruned its ledger, and has then added the other regions. So
// every mirror of a started from a snapshot.
func withImportedMirrors(t *testing.T, others []string, run func(*testing.T, *testbed)) {
	withTestbed(t, pruningVoters(1), func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		w.appendAndPruneTile(t, 6)
		w.addRegions(t, others...)
		w.wantCertificate(t, "a")
		w.sleepAndAudit(t, 2*time.Minute)
		run(t, w)
	})
}

// The newcomer cannot vouch, so a and b are short of 2f+1 until c returns.
func TestImportedMirror_FourthRegionJoinsWhileOneIsDown(t *testing.T) {
	check.E2E(t)

	withImportedMirrors(t, []string{"b", "c"}, func(t *testing.T, w *testbed) {
		w.stopRegions(t, "c")
		w.addRegions(t, "d")
		w.mustSubmit(t, "a", 1)
		w.awaitUnproven(t, "b", "a")

		w.startRegions(t, "c")
		w.wantCertificate(t, "a")
	})
}

// Regions b and c are always online, but cannot renew their verifications without a. So those expire.
func TestImportedMirror_NeedsConfirmationAfterVerificationExpires(t *testing.T) {
	check.E2E(t)

	withImportedMirrors(t, []string{"b", "c"}, func(t *testing.T, w *testbed) {
		w.stopRegions(t, "a")
		w.addRegions(t, "d")
		w.rotateKeys(t, "b")
		w.sleepAndAudit(t, time.Minute)

		w.startRegions(t, "a")
		w.awaitHandover(t, "a")
		w.confirmStateAfterAlarm(t, "b", "a")
		w.wantCertificate(t, "a")
	})
}

// The three imported mirrors must renew their verifications among themselves after each change.
func TestImportedMirror_RenewsVerificationWhileOriginIsDown(t *testing.T) {
	check.E2E(t)

	others := []string{"b", "c", "d"}
	withImportedMirrors(t, others, func(t *testing.T, w *testbed) {
		w.stopRegions(t, "a")
		for _, name := range others {
			w.rotateKeys(t, name)
		}

		w.startRegions(t, "a")
		w.awaitHandover(t, "a")
		w.wantCertificate(t, "a")
	})
}

// All regions are honest, and none is ever down.
func TestImportedMirror_SurvivesOrdinaryChanges(t *testing.T) {
	check.E2E(t)

	readmitA := func(t *testing.T, w *testbed) {
		keeps := w.ledgerPrefixOf(t, "a")
		w.adoptDocument(t, func(d *federation.Document) { w.setReadmission(t, d, "a", keeps) })
	}
	changes := map[string]func(*testing.T, *testbed){
		"two changes of keys": func(t *testing.T, w *testbed) {
			for _, name := range []string{"a", "b"} {
				w.rotateKeys(t, name)
			}
		},
		"readmission": readmitA,
		"new keys and readmission": func(t *testing.T, w *testbed) {
			w.rotateKeys(t, "b")
			w.wantCertificate(t, "a")
			readmitA(t, w)
		},
	}

	for _, others := range [][]string{{"b"}, {"b", "c"}, {"b", "c", "d"}} {
		for name, change := range changes {
			t.Run(fmt.Sprint(1+len(others), " regions, ", name), func(t *testing.T) {
				withImportedMirrors(t, others, func(t *testing.T, w *testbed) {
					change(t, w)
					w.wantCertificate(t, "a")
				})
			})
		}
	}
}

// One voter of b misses two changes of keys. Afterward the others stop in turn, so the leader changes.
func TestImportedMirror_VoterMissesTwoKeyRotations(t *testing.T) {
	check.E2E(t)

	threeVoters := func(c *world.Config) {
		pruningVoters(4)(c)
		c.Voters = 3
	}
	withTestbed(t, threeVoters, func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		w.appendAndPruneTile(t, 6)
		for _, n := range slices.Concat(w.Nodes("b"), w.Nodes("c")) {
			check.NoError(t, n.RestartWithoutMirror(t.Context(), "a"))
			w.sleepAndAudit(t, 20*time.Second)
		}

		w.stopRegions(t, "d")
		late := w.Nodes("b")[2]
		check.NoError(t, late.Stop())
		for _, name := range []string{"a", "c"} {
			w.adoptDocument(t, func(d *federation.Document) { check.NoError(t, w.RenewKeys(d, name, w.Voters(name))) })
		}
		check.NoError(t, late.Start(t.Context()))

		for range 4 {
			w.sleepAndAudit(t, 10*time.Second)
			leader := w.Leader("b")
			check.NoError(t, leader.Stop())
			w.wantCertificate(t, "a")
			check.NoError(t, leader.Start(t.Context()))
		}
	})
}

// No mirror of a was replayed from entry 0, so trust in its state must be carried from each key set to the next.
func TestImportedMirror_SurvivesKeyRotationsAndReadmission(t *testing.T) {
	check.E2E(t)

	withTestbed(t, pruningVoters(4), func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		w.appendAndPruneTile(t, 6)

		others := []string{"b", "c", "d"}
		for _, name := range others {
			check.NoError(t, w.Nodes(name)[0].RestartWithoutMirror(t.Context(), "a"))
			if _, size := rangeOfMirrorOfA(w.Nodes(name)[0]); size > 0 {
				t.Fatalf("the lost mirror in %s has %d entries, want none", name, size)
			}
			w.awaitMirrored(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
		}

		w.stopRegions(t, "d")
		for _, name := range []string{"b", "c"} {
			w.rotateKeys(t, name)
			w.wantCertificate(t, "a")
		}

		w.startRegions(t, "d")
		w.sleepAndAudit(t, 2*time.Minute)
		w.wantSnapshotOfAUnder(t, 3)

		keeps := w.ledgerPrefixOf(t, "a")
		w.adoptDocument(t, func(d *federation.Document) { w.setReadmission(t, d, "a", keeps) })
		for _, name := range w.Regions() {
			w.wantCertificate(t, name)
		}

		w.sleepAndAudit(t, 2*time.Minute)
		w.wantAllPrunedWithoutAlarm(t)
	})
}
