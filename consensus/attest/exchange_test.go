package attest_test

import (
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
// The leaders open the exchanges that they ask for.
func (w *world) runUnderLoad(seconds int, isLost func(packet) bool) {
	for range seconds {
		for range 2 {
			w.now += 500
			for _, name := range w.regionNames() {
				w.regions[name].appendAndSeal(w, 1)
			}
			w.runRounds(isLost)
		}

		mark := w.transcript.Len()
		w.tick(0)
		for from, region := range w.requestedExchanges(mark) {
			w.exchange(w.nodes[from], w.regions[region].nodes[0])
		}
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

func TestExchange_IsNotOpenedWhileGossipDelivers(t *testing.T) {
	w := newWorld(t, 4, 1)
	w.runUnderLoad(10, losesNothing)

	if offers := w.stats["offer"]; offers != 0 {
		t.Errorf("the regions opened %d exchanges, want none:\n%s", offers, &w.transcript)
	}
	if status := w.nodes["a-1"].machine.Status(); status.Certified != 20 {
		t.Errorf("%d seals of region a are certified, want all 20", status.Certified)
	}
}

func TestExchange_IsNotPostponedByLaterMessages(t *testing.T) {
	tests := []struct {
		lost string // the beginning of the messages that gossip loses
		want string
	}{
		{"checkpoint of a", "a-1: offer b"},
		{"checkpoint of a", "b-1: offer a"},
		{"cosignature by b of a", "a-1: offer b"},
		{"certificate of a", "b-1: offer a"},
	}

	for _, test := range tests {
		t.Run(test.lost+", "+test.want, func(t *testing.T) {
			w := newWorld(t, 3, 1) // a certificate needs every region
			w.runUnderLoad(3, losesNothing)

			w.runUnderLoad(2, func(p packet) bool { return strings.HasPrefix(w.describe(p.data), test.lost) })
			if !strings.Contains(w.transcript.String(), test.want) {
				t.Errorf("two seconds after the loss, the dialogue lacks %q:\n%s", test.want, &w.transcript)
			}
		})
	}
}

func TestExchange_BacksOffAndToleratesEarlyTicks(t *testing.T) {
	w := newWorld(t, 2, 1)
	w.regions["a"].appendAndSeal(w, 1)

	var got []int
	for tick := range 26 {
		before := w.stats["offer"]
		w.now += 999
		w.nodes["a-1"].step(attest.Tick{})
		if w.stats["offer"] > before {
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

		if offers := w.stats["offer"]; offers != 0 {
			t.Errorf("with a %s in flight at each tick, the regions opened %d exchanges, want none", kind, offers)
		}
	}
}

func TestExchange_IsNotPostponedByReplayedCertificates(t *testing.T) {
	w := newWorld(t, 4, 1)
	isCertificateForB := func(p packet) bool {
		return p.to == "b-1" && strings.HasPrefix(w.describe(p.data), "certificate")
	}

	var missed []*checkpoint.Checkpoint
	for range 3 {
		w.now += 500
		missed = append(missed, w.sealNextCheckpoint())
		w.runRounds(isCertificateForB)
	}

	for _, old := range missed[:2] {
		w.nodes["b-1"].receiveCertificate(old)
		w.tick(1000)
	}
	if !strings.Contains(w.transcript.String(), "b-1: offer a") {
		t.Errorf("region b did not ask for the latest certificate in two seconds:\n%s", &w.transcript)
	}
}

// TestExchange_LimitsMessagesPerKind: a node reads no more statements of one exchange than an honest node can send.
// Each checkpoint costs a signature check and a read of the mirror's roots.
func TestExchange_LimitsMessagesPerKind(t *testing.T) {
	w := newWorld(t, 4, 1)
	z, b := w.regions["a"], w.nodes["b-1"]
	z.appendAndSeal(w, 1)
	c := *z.servedLedger(w, "").seals[0].Checkpoint()
	x := &attest.Exchange{Version: 1, Document: w.fed.Document.Version}
	for i := range int64(attest.ExchangeMessagesMax) {
		far := c
		far.Size = 1000 + i
		x.Messages = append(x.Messages, w.checkpointMessage(&far))
	}

	b.step(attest.Exchanged{Region: "a", Exchange: x})
	if st := w.regionStatus(b, "a"); st.Waiting != fsm.UncertifiedSealsMax || b.machine.Status().Counts.Received != fsm.UncertifiedSealsMax {
		t.Fatalf("of %d checkpoints %d wait: %+v", len(x.Messages), st.Waiting, b.machine.Status().Counts)
	}
}

// TestExchange_ReturnsCertificateThatOriginLost: a leader is cut off from its own region but still reaches the others.
// It gets its seals certified, announces that, and fails. The other regions must not assume that its region has the
// certificate. With four waiting seals a region makes no further one, so it would never be attested again.
func TestExchange_ReturnsCertificateThatOriginLost(t *testing.T) {
	check.E2E(t)

	for _, seals := range []int{1, fsm.UncertifiedSealsMax} {
		w := newWorld(t, 4, 3)
		z := w.regions["a"]
		for range seals {
			z.appendAndSeal(w, 1)
		}

		toOtherRegion := func(p packet) bool { return w.nodes[p.to].region != z }
		for range 2 * seals { // only a-1 communicates with the other regions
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
		for round := range 120 { // two minutes
			z.appendEntries(w, 1)
			if seals == fsm.UncertifiedSealsMax { // otherwise the region is idle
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
			mark := w.transcript.Len()
			w.tick(1000)
			for from, to := range w.requestedExchanges(mark) {
				w.exchange(w.nodes[from], w.regions[to].nodes[round%3])
			}
		}

		if st := w.nodes["a-2"].machine.Status(); st.Certified < int64(seals) {
			t.Errorf("%d seals waited: two minutes later %d are attested and %d wait; the last that was said:\n%s",
				seals, st.Certified, st.Waiting, lastLines(w.transcript.String(), 12))
		}
	}
}

// Forged evidence costs signature checks on the goroutine that handles the messages of all regions.
func TestExchange_LimitsEvidence(t *testing.T) {
	w := newWorld(t, 4, 1)
	b := w.nodes["b-1"]
	x := &attest.Exchange{Version: 1, Document: w.fed.Document.Version}
	for range attest.ExchangeMessagesMax {
		x.Messages = append(x.Messages, attest.EncodeEvidence(x.Document, "a", []byte("forged")))
	}

	b.step(attest.Exchanged{Region: "a", Exchange: x})
	if got := b.machine.Status().Counts.Received; got != 4 {
		t.Errorf("%d of %d pieces of evidence were verified, want 4", got, len(x.Messages))
	}
}
