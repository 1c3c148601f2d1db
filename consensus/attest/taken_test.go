package attest_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/protocol/checkpoint"
)

// TestLockOnALaterSealDoesNotStopVotes: a Byzantine region reports the second uncertified checkpoint of an honest
// origin, and the others take it over. They cannot vote for the first one any more, so they must skip it.
func TestLockOnALaterSealDoesNotStopVotes(t *testing.T) {
	w := newWorld(t, 4, 1, "a")
	origin := w.regions["a"]
	origin.sealed(w, 1)
	origin.sealed(w, 1)
	second, err := fsm.Query(origin.nodes[0].m, (*fsm.View).LastSeal)
	w.check(err)
	moves := []attestation.LockMove{{Origin: "a", To: checkpoint.HeadOf(second.Checkpoint())}}
	for _, z := range w.regions {
		z.log = append(z.log, fsm.EncodeTakeLocks(w.fed.Document.Version, moves))
	}

	w.followAndVote("a", 1000)
	if st := origin.nodes[0].att.Status(); st.Waiting > 0 {
		t.Errorf("%d seals still wait for a certificate, want none; the last events:\n%s",
			st.Waiting, last(w.out.String(), 12))
	}
}

// TestVotesForAPendingOriginAreNotRepeated: an origin that has forked can stay pending for ever. Each attempt is a Raft
// command without effect.
func TestVotesForAPendingOriginAreNotRepeated(t *testing.T) {
	w := newWorld(t, 4, 1, "a")
	origin := w.regions["a"]
	origin.sealed(w, 1)
	run := func() { w.followAndVote("a", attest.RetryMillis) }
	proposed := func() int { return strings.Count(w.out.String(), "b-1: propose vote a") }
	run()
	first := proposed()
	run()
	if first == 0 || proposed() != first {
		t.Errorf("region b proposed %d votes for a pending origin and later %d more, want none after the first refusal",
			first, proposed()-first)
	}

	for _, z := range w.regions {
		z.log = append(z.log, fsm.EncodeTakeLocks(w.fed.Document.Version, nil))
	}

	run()
	if st := origin.nodes[0].att.Status(); st.Waiting > 0 || st.Size == 0 {
		t.Errorf("after the handover, %d seals wait and %d entries are attested; the last events:\n%s",
			st.Waiting, st.Size, last(w.out.String(), 12))
	}
}

// followAndVote runs ten rounds. In each, all nodes apply their logs, follow an origin and exchange messages, and then
// millis pass.
func (w *world) followAndVote(origin string, millis int64) {
	for range 10 {
		for _, n := range w.all() {
			n.zone.commit()
			n.zone.applyAll()
			n.follow(origin)
		}
		w.deliver(func(packet) bool { return true })
		w.tick(millis)
	}
}
