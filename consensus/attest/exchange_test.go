package attest_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/protocol/checkpoint"
)

// runUnderLoad lets each region seal twice per second for some seconds. Gossip loses the packets that isLost selects.
// The leaders open the exchanges that they ask for.
func (w *world) runUnderLoad(seconds int, isLost func(packet) bool) {
	for range seconds {
		for range 2 {
			w.now += 500
			for _, name := range w.names() {
				w.regions[name].sealed(w, 1)
			}
			w.runRounds(isLost)
		}

		mark := w.out.Len()
		w.tick(0)
		for from, region := range w.offers(mark) {
			w.exchange(w.nodes[from], w.regions[region].nodes[0])
		}
		w.runRounds(isLost)
	}
}

// runRounds takes a checkpoint through its vote and its certificate.
func (w *world) runRounds(isLost func(packet) bool) {
	for range 4 {
		for _, n := range w.all() {
			for _, origin := range slices.Sorted(maps.Keys(w.regions)) {
				if origin != n.zone.name {
					n.follow(origin)
				}
			}
		}

		w.net = slices.DeleteFunc(w.net, isLost)
		w.deliver(func(packet) bool { return true })
		for _, name := range w.names() {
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
		t.Errorf("the regions opened %d exchanges, want none:\n%s", offers, &w.out)
	}
	if status := w.nodes["a-1"].att.Status(); status.Certified != 20 {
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
			if !strings.Contains(w.out.String(), test.want) {
				t.Errorf("two seconds after the loss, the dialogue lacks %q:\n%s", test.want, &w.out)
			}
		})
	}
}

func TestExchange_BacksOffAndToleratesEarlyTicks(t *testing.T) {
	w := newWorld(t, 2, 1)
	w.regions["a"].sealed(w, 1)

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
			w.nextCheckpoint()
			var delayed []packet
			w.runRounds(func(p packet) bool {
				isDelayed := strings.HasPrefix(w.describe(p.data), kind)
				if isDelayed {
					delayed = append(delayed, p)
				}
				return isDelayed
			})

			w.tick(1000)
			w.net = append(w.net, delayed...)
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
		missed = append(missed, w.nextCheckpoint())
		w.runRounds(isCertificateForB)
	}

	for _, old := range missed[:2] {
		w.nodes["b-1"].hearCertificate(old)
		w.tick(1000)
	}
	if !strings.Contains(w.out.String(), "b-1: offer a") {
		t.Errorf("region b did not ask for the latest certificate in two seconds:\n%s", &w.out)
	}
}
