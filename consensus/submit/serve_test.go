package submit

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testhosts"
)

// Only forwarded proofs travel on the protocol, so a request without hops is refused even if a node sends it.
func TestServe_RejectsRequestWithoutHops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 3, 0, nil)
		c.setLeader(0)

		for _, parts := range [][]requestPart{nil, {{Proofs: 2}}} {
			request := &submitRequest{Proofs: c.newProofs(2), Parts: parts}
			if f := sendForFailure(t, c, request); f == nil || f.Code != failTooLarge {
				t.Errorf("with the parts %v, the failure is %+v, want %s", parts, f, failTooLarge)
			}
		}
		if got := len(c.regions[0].proposedEntries()); got != 0 {
			t.Errorf("the leader proposed %d times, want never", got)
		}
	})
}

// Only nodes of the region may submit over a stream.
func TestServe_RejectsUnknownPeer(t *testing.T) {
	check.E2E(t)

	c := newTestClusterOn(t, testhosts.New(t, 1, 1), nil)
	c.setLeader(0)
	peers := p2p.NewRaftPeers(c.VoterIDs(), nil)
	c.Nodes[0].Raft.Store(&peers) // the read replica has lost its access
	var response submitResponse
	err := p2p.Call(t.Context(), c.Nodes[1].Host, c.Nodes[0].ID(), p2p.ProtocolSubmit, &submitRequest{Proofs: c.newProofs(1)}, &response)
	check.ErrorIs(t, err, p2p.ErrCallRefused)
}

// A client uses HTTP, where its limits apply. It must not get around them by posing as a node.
func TestServe_RejectsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newOpenRegistrationCluster(t)
		client := c.connectClient(t, "agent", 0)

		for hops := range uint8(hopsMax + 1) {
			request := &submitRequest{Proofs: c.newProofs(1), Hops: hops}
			err := p2p.Call(t.Context(), client, c.Nodes[0].ID(), p2p.ProtocolSubmit, request, new(submitResponse))
			if !errors.Is(err, network.ErrReset) {
				t.Errorf("a request after %d hops ended with %v, want %v", hops, err, network.ErrReset)
			}
		}
		if got := len(c.regions[0].proposedEntries()); got != 0 {
			t.Errorf("the leader proposed %d times, want never", got)
		}
	})
}
