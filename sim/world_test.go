package sim

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/sim/internal/world"
)

// TestWorld_VoterAddressesMatchDocument, in a federation with regions of different size. If the addresses in the
// document were wrong, all nodes would send each other the addresses of all voters.
func TestWorld_VoterAddressesMatchDocument(t *testing.T) {
	withTestbed(t, func(c *world.Config) { c.Nodes = 14 }, func(t *testing.T, w *testbed) {
		for _, r := range w.Fed.Document.Regions {
			for i, n := range w.Voters(r.Name) {
				if there := n.Host.Addrs()[0].String(); !slices.Equal(r.Voters[i].Addresses, []string{there}) {
					t.Errorf("%s is at %s, the document says %v", n.Name(), there, r.Voters[i].Addresses)
				}
			}
		}
	})
}
