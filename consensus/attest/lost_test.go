package attest_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/test/kit/check"
)

// TestACertificateThatItsRegionLostIsMadeUpFor: a leader is cut off from its own region but still reaches the others.
// It gets its seals certified, announces that, and fails. The other regions must not assume that its region has the
// certificate. With four waiting seals a region makes no further one, so it would never be attested again.
func TestACertificateThatItsRegionLostIsMadeUpFor(t *testing.T) {
	check.E2E(t)

	for _, seals := range []int{1, fsm.UncertifiedSealsMax} {
		w := newWorld(t, 4, 3)
		z := w.regions["a"]
		for range seals {
			z.sealed(w, 1)
		}

		abroad := func(p packet) bool { return w.nodes[p.to].zone != z }
		for range 2 * seals { // a-1 alone speaks with the others
			w.deliver(func(p packet) bool { return abroad(p) || p.to == "a-1" })
			for _, n := range w.all() {
				n.follow("a")
			}
			for _, name := range w.names() {
				if name != "a" {
					w.regions[name].commit()
					w.regions[name].applyAll()
				}
			}
		}

		w.deliver(abroad)
		if len(w.certs["a"]) == 0 {
			t.Fatal("nothing was attested: the test does not test")
		}

		w.nodes["a-1"].crash()
		z.offered, w.net = nil, nil
		w.nodes["a-1"].start() // all is well again
		w.elect(w.nodes["a-2"])
		for round := range 120 { // two minutes
			z.grow(w, 1)
			if seals == fsm.UncertifiedSealsMax { // else the region is at rest
				z.log = append(z.log, fsm.EncodeSeal())
			}

			for _, name := range w.names() {
				w.regions[name].commit()
				w.regions[name].applyAll()
			}

			for _, n := range w.all() {
				n.follow("a")
			}

			w.deliver(func(packet) bool { return true })
			mark := w.out.Len()
			w.tick(1000)
			for from, to := range w.offers(mark) {
				w.exchange(w.nodes[from], w.regions[to].nodes[round%3])
			}
		}

		if st := w.nodes["a-2"].att.Status(); st.Certified < int64(seals) {
			t.Errorf("%d seals waited: two minutes later %d are attested and %d wait; the last that was said:\n%s",
				seals, st.Certified, st.Waiting, last(w.out.String(), 12))
		}
	}
}

func last(text string, lines int) string {
	all := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
