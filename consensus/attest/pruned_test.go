package attest_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/test/kit/testregion"
)

// TestRegionVotesAgainAfterPruning: region d is away while all prune the ledger of a. Then the quorum needs d, and
// somebody replays the messages of the first day. If d's lock is older than all hashes, it needs its operators.
func TestRegionVotesAgainAfterPruning(t *testing.T) {
	for name, days := range map[string]int{"its lock has hashes": 4, "its lock has none": testregion.HashDays} {
		t.Run(name, func(t *testing.T) {
			w := newWorldOf(t, fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Unlimited, fsmtest.ShortHistory), 1)
			origin := w.nodes["a-1"]
			away := w.nodes["d-1"]
			passDay := func(entries int) {
				w.now += fsmtest.DayMillis
				origin.zone.sealed(w, entries)
				w.followAndVote("a", 1000)
			}

			passDay(1)
			firstDay := slices.Clone(w.sent)
			lock := away.locked("a")
			away.crash()
			for range 4 {
				passDay(ledger.TileWidth / 4)
			}
			for range days {
				passDay(1)
			}

			away.start()
			away.follow("a")
			w.pruneEverywhere(origin)
			w.check(away.Mirror("a", func(v *fsm.View) error {
				_, err := v.Ledger().Root(lock)
				if first, _ := v.FirstSeal(); first == 0 || (err != nil) != (days == testregion.HashDays) {
					t.Fatalf("the test does not test: seals begin at %d, and the lock's root gives %v", first, err)
				}
				return nil
			}))

			w.nodes["c-1"].crash()
			w.elect(away)
			for _, n := range w.all() {
				for _, p := range firstDay {
					n.step(attest.Received{Data: p.data})
				}
			}
			passDay(1)

			if days == testregion.HashDays {
				if away.locked("a") != lock || !strings.Contains(w.out.String(), "bizra region lock") {
					t.Errorf("the lock has moved from %d to %d, want an alarm instead; the last events:\n%s",
						lock, away.locked("a"), last(w.out.String(), 12))
				}
				return
			}
			if got := origin.att.Status().Size; got != origin.m.Size() || strings.Contains(w.out.String(), "ALARM") {
				t.Errorf("%d of %d entries are attested, want all and no alarm (%v); the last events:\n%s",
					got, origin.m.Size(), w.stats, last(w.out.String(), 12))
			}
		})
	}
}

// TestLockOfASlowRegionStaysRecent: region d follows the ledger of a, but gets each certificate before it can vote.
func TestLockOfASlowRegionStaysRecent(t *testing.T) {
	w := newWorldOf(t, fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Unlimited, fsmtest.ShortHistory), 1)
	origin := w.nodes["a-1"]
	slow := w.nodes["d-1"]
	origin.zone.sealed(w, 1)
	w.followAndVote("a", 1000)
	voted := slow.locked("a")

	slow.crash()
	for range 5 {
		w.now += fsmtest.DayMillis
		origin.zone.sealed(w, 1)
		w.followAndVote("a", 1000)
	}

	slow.start()
	slow.follow("a")
	w.pruneEverywhere(origin)
	w.elect(slow)
	w.followAndVote("a", 1000)

	lock, err := fsm.Query(slow.m, func(v *fsm.View) (*attestation.Lock, error) { return v.Attestation().Lock("a") })
	w.check(err)
	if voted == 0 || lock.Head.Size != origin.m.Size() || len(lock.Votes) != 1 {
		t.Errorf("the lock moved from %d to %d entries with %d votes, want to %d with only the first vote",
			voted, lock.Head.Size, len(lock.Votes), origin.m.Size())
	}
}

// pruneEverywhere prunes a node's ledger and all its mirrors as far as possible.
func (w *world) pruneEverywhere(origin *node) {
	certificates := w.certs[origin.zone.name]
	for _, n := range w.all() {
		m := n.m
		if n != origin {
			m = n.mirrors[origin.zone.name].m
		}
		_, err := m.ApplyCertificate(certificates[len(certificates)-1])
		w.check(err)
		w.check(m.Prune(w.t.Context(), m.Size()))
	}
}

func TestAnImportedMirrorVotesOnlyFromItsVerifiedSealOn(t *testing.T) {
	w := newWorldOf(t, fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Unlimited), 1)
	origin := w.nodes["a-1"]
	voter := w.nodes["d-1"]
	for range 2 {
		origin.zone.sealed(w, 1)
		w.followAndVote("a", 1000)
	}
	votes := func() int {
		lock, err := fsm.Query(voter.m, func(v *fsm.View) (*attestation.Lock, error) { return v.Attestation().Lock("a") })
		w.check(err)
		return len(lock.Votes)
	}
	before := votes()

	// The world lists the seals of each mirror from the first one on, which an import lacks.
	mirror := testregion.Imported(t, "a", origin.m)
	w.sources[mirror] = sourceOf(w, voter.mirrors["a"].m)
	w.sources[mirror].m = mirror
	voter.mirrors["a"].m = mirror

	w.nodes["c-1"].crash()
	for range 2 {
		origin.zone.sealed(w, 1)
		w.followAndVote("a", 1000)
	}
	if got := votes() - before; got != 0 {
		t.Fatalf("the unverified mirror has caused %d votes", got)
	}

	w.check(mirror.RecordVerification(fsm.Verification{Version: 1, Size: origin.m.Size()}))
	voter.step(attest.Executed{Origin: "a"})
	w.followAndVote("a", 1000)

	attested := origin.att.Status().Size == origin.m.Size()
	if got := votes() - before; got != 1 || !attested || strings.Contains(w.out.String(), "ALARM") {
		t.Errorf("got %d votes, want one that certifies the last seal, and no alarm; the last events:\n%s",
			got, last(w.out.String(), 12))
	}
}
