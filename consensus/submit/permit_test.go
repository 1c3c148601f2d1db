package submit

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
)

func TestPermit_DoesNotDecodeProofAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var checked []*pci.Envelope
		refuseFirst := func(ctx context.Context, _ Sender, raw []byte) *pci.Reject {
			envelope, _ := DecodedFrom(ctx).Add(raw)
			checked = append(checked, envelope)
			if len(checked) == 1 {
				return &pci.Reject{Code: pci.RejectRoleViolation}
			}
			return nil
		}
		c := newTestCluster(t, 1, 1, func(cfg *Config) { cfg.Permit = refuseFirst })
		c.setLeader(0)

		request := submitRequest{Proofs: c.newProofs(3), Hops: 1}
		_, err := c.queues[0].submitPermitted(t.Context(), c.Nodes[1].Host.ID(), p2p.ReadReplica, sourceName{}, &request)

		proposed := slices.Concat(c.regions[0].proposedEntries()...)
		if err != nil || !slices.Equal(proposed, checked[1:]) {
			t.Errorf("proposed %v (%v), want %v", proposed, err, checked[1:])
		}
	})
}
