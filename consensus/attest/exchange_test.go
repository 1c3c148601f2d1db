package attest_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/check"
)

// runUnderLoad lets each region seal twice per second for some seconds. Gossip loses the packets that isLost selects.
// The exchanges that the leaders start lose nothing.
func (w *world) runUnderLoad(seconds int, isLost func(packet) bool) {
	for range seconds {
		for range 2 {
			w.now += 500
			for _, name := range w.regionNames() {
				w.regions[name].appendAndSeal(w, 1)
			}
			w.runRounds(isLost)
		}

		w.tick(0)
		w.runExchanges()
		w.runRounds(isLost)
	}
}

// runRounds takes a checkpoint through its vote and its certificate.
func (w *world) runRounds(isLost func(packet) bool) {
	for range 4 {
		for _, n := range w.allNodes() {
			for _, origin := range slices.Sorted(maps.Keys(w.regions)) {
				if origin != n.region.name {
					n.syncMirror(origin)
				}
			}
		}

		w.inFlight = slices.DeleteFunc(w.inFlight, isLost)
		w.deliver(func(packet) bool { return true })
		for _, name := range w.regionNames() {
			w.regions[name].commit()
			w.regions[name].applyAll()
		}
	}
}

func losesNothing(packet) bool { return false }

// The origin only asks from time to time whether its certificates arrive.
func TestExchange_IsRareWhileGossipDelivers(t *testing.T) {
	w := newWorld(t, 4, 1)
	w.runUnderLoad(20, losesNothing)

	w.wantEvents("a-1: start exchange with b", 3)
	w.wantEvents("> b-1: checkpoint", 0)
	if status := w.nodes["a-1"].machine.Status(); status.Certified != 40 {
		t.Errorf("%d seals of region a are certified, want all 40", status.Certified)
	}
}

func TestExchange_DeliversCertificatesUnderLoad(t *testing.T) {
	w := newWorld(t, 4, 1)
	w.runUnderLoad(20, func(p packet) bool { return strings.HasPrefix(w.describe(p.data), "certificate") })

	w.wantEvents("b-1: learned that a is attested", 3)
}

func TestExchange_DeliversCertificatesToRegionWithWaitingClients(t *testing.T) {
	w := newWorld(t, 4, 1)
	b := w.nodes["b-1"]
	losesCertificates := func(p packet) bool { return strings.HasPrefix(w.describe(p.data), "certificate") }

	for range 20 {
		w.now += 1000
		w.regions["a"].appendAndSeal(w, 1)
		b.region.appendAndSeal(w, 1)
		b.step(attest.Awaited{Size: b.state.Size()})
		w.runExchanges()
		w.runRounds(losesCertificates)

		w.tick(0)
		w.runExchanges()
	}

	if lag := w.nodes["a-1"].state.Size() - w.regionStatus(b, "a").Certified; lag > 10 {
		t.Errorf("b lacks the certificates of the last %d seconds, want at most 10", lag)
	}
}

func TestExchange_FollowerDeliversCheckpointOfIsolatedLeader(t *testing.T) {
	w := newWorld(t, 4, 3)
	w.sealNextCheckpoint()
	w.inFlight = nil

	for range 3 {
		w.tick(1000)
		w.startedExchanges = slices.DeleteFunc(w.startedExchanges, func(x startedExchange) bool { return x.from.isLeader() })
		w.runExchanges()
		w.runRounds(losesNothing)
	}
	w.wantEvents("a-1: applied certificate", 1)
}

func TestExchange_IsRetriedSoonAfterRegionReturns(t *testing.T) {
	w := newWorld(t, 3, 1)
	w.runUnderLoad(2, losesNothing)
	away := w.nodes["c-1"]
	away.crash()
	w.sealNextCheckpoint()
	for range 17 { // ends just after a retry
		w.tick(1000)
		w.runExchanges()
		w.runRounds(losesNothing)
	}

	away.start()
	w.elect(away)
	w.runExchanges()
	w.tick(1000)
	w.runExchanges()
	w.runRounds(losesNothing)

	if waiting := w.nodes["a-1"].machine.Status().Waiting; waiting != 0 {
		t.Errorf("%d seals still wait a second after the election, want none", waiting)
	}
}

func TestExchange_IsNotPostponedByLaterCheckpoints(t *testing.T) {
	for _, lost := range []string{"checkpoint of a", "cosignature by b of a"} {
		t.Run(lost, func(t *testing.T) {
			w := newWorld(t, 4, 1) // the other regions keep certifying without b
			w.runUnderLoad(3, losesNothing)
			w.transcript.Reset()

			w.runUnderLoad(2, func(p packet) bool {
				return p.to <= "b-1" && strings.HasPrefix(w.describe(p.data), lost)
			})
			w.wantEvents("a-1: start exchange with b", 2) // after each second
			w.wantEvents("start exchange", 2)
		})
	}
}

func TestExchange_DeliversLastCertificateOnce(t *testing.T) {
	w := newWorld(t, 4, 1)
	last := w.sealNextCheckpoint()
	w.runRounds(func(p packet) bool { return strings.HasPrefix(w.describe(p.data), "certificate") })

	for range 30 {
		w.tick(1000)
		w.runExchanges()
	}
	w.wantEvents(fmt.Sprint("b-1: learned that a is attested at ", last.Size), 1)
	w.wantEvents("a-1: start exchange with b", 1)
}

// A restarted voter has forgotten the certificate that it acknowledged. Its own first request says so.
func TestExchange_DeliversCertificateAgainAfterRestart(t *testing.T) {
	w := newWorld(t, 4, 1)
	w.runUnderLoad(1, losesNothing)
	runIdle := func() {
		for range 5 {
			w.tick(1000)
			w.runExchanges()
		}
	}
	runIdle()

	b := w.nodes["b-1"]
	b.crash()
	b.start()
	w.elect(b)
	runIdle()

	if got, want := w.regionStatus(b, "a").Certified, w.nodes["a-1"].state.Size(); got != want {
		t.Errorf("b knows of %d certified entries of a, want %d", got, want)
	}
}

func TestExchange_DeliversEvidenceUnderLoad(t *testing.T) {
	w := newWorld(t, 4, 1)
	w.runUnderLoad(2, losesNothing)
	sealed := w.regions["d"].servedLedger(w, "").checkpoints[0].Checkpoint()
	w.nodes["a-1"].receiveCheckpoint(withOtherRoot(sealed))

	w.runUnderLoad(3, func(p packet) bool { return strings.HasPrefix(w.describe(p.data), "evidence") })
	if !w.regionStatus(w.nodes["b-1"], "d").Evidence {
		t.Errorf("b lacks the evidence after three seconds; the last events:\n%s", lastLines(w.transcript.String(), 12))
	}
}

func TestExchange_StartsAtOnceForWaitingClient(t *testing.T) {
	w := newWorld(t, 4, 1)
	origin := w.nodes["a-1"]
	losesAll := func(packet) bool { return true }

	const checkpoints = 10
	for range checkpoints {
		w.now += 10
		sealed := w.sealNextCheckpoint()
		for range 2 {
			origin.step(attest.Awaited{Size: sealed.Size})
		}
		w.runExchanges()
		w.runRounds(losesAll)
	}

	w.wantEvents("a-1: start exchange with b", checkpoints)
	w.wantEvents("b-1 > a-1: cosignature by b", checkpoints)
	w.wantEvents("a-1 > b-1: certificate", 1) // at most one each second
	if got := origin.machine.Status().Certified; got != checkpoints {
		t.Errorf("%d seals are certified, want %d", got, checkpoints)
	}

	// Nobody waits for the next one.
	w.sealNextCheckpoint()
	w.wantEvents("a-1: start exchange with b", checkpoints)
}

func TestExchange_ResponseWaitsOnlyWhileVoteIsPossible(t *testing.T) {
	tests := []struct {
		name      string
		voter     string
		meanwhile func(voter *node, sealed *checkpoint.Checkpoint)
		want      string // the message of the response
	}{
		{"the vote is applied", "b-1", (*node).receiveAndVote, "cosignature by b"},
		{"the others certify it", "b-1", (*node).receiveCertificate, "certificate of a"},
		{"the mirror diverges", "b-1", func(n *node, _ *checkpoint.Checkpoint) {
			n.followFork(n.w.regions["a"], "")
			n.step(attest.Diverged{Origin: "a"})
		}, "refusal by b"},
		{"the origin equivocates", "b-1", func(n *node, c *checkpoint.Checkpoint) {
			n.receiveCheckpoint(withOtherRoot(c))
		}, ""},
		{"the node stops leading", "b-1", func(n *node, _ *checkpoint.Checkpoint) { n.step(attest.Leading{}) }, ""},
		{"the node is a follower", "b-2", nil, ""},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			w := newWorld(t, 4, 3)
			voter := w.nodes[test.voter]
			sealed := w.sealNextCheckpoint()
			w.exchange(w.nodes["a-1"], voter)

			if test.meanwhile != nil {
				voter.step(attest.Tick{})
				if voter.callers["a"] == nil {
					t.Fatal("the leader responded before it could vote")
				}
				test.meanwhile(voter, sealed)
			}

			if voter.callers["a"] != nil {
				t.Fatal("the request has no response")
			}
			if test.want == "" {
				w.wantEvents(test.voter+" > a-1", 0)
				return
			}
			w.wantEvents(test.voter+" > a-1: "+test.want, 1)
		})
	}
}

func TestExchange_BacksOffAndToleratesEarlyTicks(t *testing.T) {
	w := newWorld(t, 2, 1)
	w.regions["a"].appendAndSeal(w, 1)

	var got []int
	for tick := range 26 {
		before := w.stats["start exchange"]
		w.now += 999
		w.nodes["a-1"].step(attest.Tick{})
		if w.stats["start exchange"] > before {
			got = append(got, tick)
		}
	}

	if want := []int{1, 2, 4, 8, 16, 24}; !slices.Equal(got, want) {
		t.Errorf("region a opened exchanges with a silent region at ticks %v, want %v", got, want)
	}
}

func TestExchange_IsNotOpenedForMessagesInFlight(t *testing.T) {
	for _, kind := range []string{"checkpoint", "cosignature", "certificate"} {
		w := newWorld(t, 4, 1)

		w.runUnderLoad(2, losesNothing)
		w.tick(0)
		clear(w.stats)

		// Each tick finds another message in flight.
		for range 5 {
			w.sealNextCheckpoint()
			var delayed []packet
			w.runRounds(func(p packet) bool {
				isDelayed := strings.HasPrefix(w.describe(p.data), kind)
				if isDelayed {
					delayed = append(delayed, p)
				}
				return isDelayed
			})

			w.tick(1000)
			w.inFlight = append(w.inFlight, delayed...)
			w.runRounds(losesNothing)
		}

		if offers := w.stats["start exchange"]; offers != 0 {
			t.Errorf("with a %s in flight at each tick, the regions opened %d exchanges, want none", kind, offers)
		}
	}
}

func TestExchange_IsNotPostponedByReplayedCosignatures(t *testing.T) {
	w := newWorld(t, 3, 1)
	w.runUnderLoad(2, losesNothing)
	old := slices.Clone(w.sent)
	w.transcript.Reset()

	w.sealNextCheckpoint()
	for range 2 {
		for _, p := range old {
			w.nodes["a-1"].step(attest.Received{Data: p.data})
		}
		w.tick(1000)
	}
	w.wantEvents("a-1: start exchange with b", 1)
}

// TestExchange_ReturnsCertificateThatOriginLost: a leader is cut off from its own region but still reaches the others.
// It gets its checkpoints certified, announces that, and fails. The other regions must not assume that its region has
// the certificate. With four waiting checkpoints a region makes no further one, so it would never be attested again.
func TestExchange_ReturnsCertificateThatOriginLost(t *testing.T) {
	check.E2E(t)

	for _, checkpoints := range []int{1, fsm.UncertifiedCheckpointsMax} {
		w := newWorld(t, 4, 3)
		z := w.regions["a"]
		for range checkpoints {
			z.appendAndSeal(w, 1)
		}

		toOtherRegion := func(p packet) bool { return w.nodes[p.to].region != z }
		for range 2 * checkpoints { // only a-1 communicates with the other regions
			w.deliver(func(p packet) bool { return toOtherRegion(p) || p.to == "a-1" })
			for _, n := range w.allNodes() {
				n.syncMirror("a")
			}
			for _, name := range w.regionNames() {
				if name != "a" {
					w.regions[name].commit()
					w.regions[name].applyAll()
				}
			}
		}

		w.deliver(toOtherRegion)
		if len(w.certs["a"]) == 0 {
			t.Fatal("nothing was attested: the test does not test")
		}

		w.nodes["a-1"].crash()
		z.proposed, w.inFlight = nil, nil
		w.nodes["a-1"].start() // the partition has ended
		w.elect(w.nodes["a-2"])
		for range 120 { // two minutes
			z.appendEntries(w, 1)
			if checkpoints == fsm.UncertifiedCheckpointsMax { // otherwise the region is idle
				z.log = append(z.log, fsm.EncodeSeal())
			}

			for _, name := range w.regionNames() {
				w.regions[name].commit()
				w.regions[name].applyAll()
			}

			for _, n := range w.allNodes() {
				n.syncMirror("a")
			}

			w.deliver(func(packet) bool { return true })
			w.tick(1000)
			w.runExchanges()
		}

		if st := w.nodes["a-2"].machine.Status(); st.Certified < int64(checkpoints) {
			t.Errorf("%d seals waited: two minutes later %d are attested and %d wait; the last that was said:\n%s",
				checkpoints, st.Certified, st.Waiting, lastLines(w.transcript.String(), 12))
		}
	}
}

// The driver limits each region by this count.
func TestExchange_CountsSignatures(t *testing.T) {
	w := newWorld(t, 4, 1)
	messages := validMessages(t, w.fed)
	want := map[attest.Kind]int{
		attest.KindCheckpoint: 1, attest.KindCosignature: 1, attest.KindRefusal: 1,
		attest.KindEvidence: 2, attest.KindCertificate: 4,
	}

	for kind, signatures := range want {
		if got := w.newRequest("a", messages[kind], messages[kind]).CountSignatures(4); got != 2*signatures {
			t.Errorf("two messages of kind %d count as %d signatures, want %d", kind, got, 2*signatures)
		}
	}
}

func TestRequest_LeavesExcessEvidenceForNextExchange(t *testing.T) {
	w := newWorld(t, attest.ExchangeMessagesMax+3, 1)
	a, b := w.nodes["a-1"], w.nodes["b-1"]
	for _, accused := range w.regionNames()[2:] {
		w.regions[accused].appendAndSeal(w, 1)
		sealed := w.regions[accused].servedLedger(w, "").checkpoints[0].Checkpoint()
		a.receiveCheckpoint(sealed)
		a.receiveCheckpoint(withOtherRoot(sealed))
	}

	w.exchange(a, b)
	w.wantEvents("a-1 > b-1: evidence", attest.ExchangeMessagesMax)
	w.exchange(a, b)
	w.wantEvents("a-1 > b-1: evidence", attest.ExchangeMessagesMax+1)
}
