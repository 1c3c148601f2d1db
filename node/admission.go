package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
)

// handleAccessRequest responds to a peer that asks about its own access, for example to join or to renew a lease. It
// implements [p2p.PeerManagerConfig.AccessRequests].
func (n *Node) handleAccessRequest(ctx context.Context, from p2p.AccessRequester) (p2p.AccessResponse, error) {
	// The peer manager starts before the parts that the admission server needs.
	if !n.running.Load() {
		return p2p.AccessResponse{}, errors.New("the node is starting")
	}

	response, err := n.admission.Respond(ctx, from)
	response.Removed = n.hasRemoved(from.ID)
	return response, err
}

// acceptsAccessRequests reports whether this node is a voter that has not been removed. Only voters hold pending access
// requests, because operators would not see those on any other node.
func (n *Node) acceptsAccessRequests() bool { return n.isVoter() && !n.access.IsRemoved(n.host.ID()) }

// AccessRequests returns the pending join requests of all voters that respond. With a fingerprint, it returns only the
// matching request, and the voters reserve a slot for it.
func (n *Node) AccessRequests(ctx context.Context, fingerprint string) *wire.AccessRequests {
	voters := n.roster.OtherVoters()
	found := &wire.AccessRequests{Requests: []wire.AccessRequest{}}

	var requests []auth.PendingRequest
	unresponsive := voters // they would reject a query from a read replica
	if n.acceptsAccessRequests() {
		requests, unresponsive = n.admission.Pending.Collect(ctx, n.host, voters, fingerprint)
	}

	for _, id := range unresponsive {
		found.MissingVoters = append(found.MissingVoters, cmp.Or(n.roster.Name(id), id.String()))
	}
	slices.Sort(found.MissingVoters)

	for _, request := range requests {
		// A request stays in memory for some seconds after an operator has accepted it. Omit it once its key has a
		// grant.
		_, err := fsm.Query(n.state, func(v *fsm.View) (*grant.Grant, error) {
			return v.Registry().GrantByKey(request.Key)
		})
		if err != nil {
			found.Requests = append(found.Requests, request.Public())
		}
	}
	return found
}

// startLease starts renewing the lease of a read replica that joined with a reusable invitation. The lease is released
// when the node closes.
func (n *Node) startLease() error {
	if !n.dataDir.Identity.Leased {
		return nil
	}

	lease := &connect.Lease{
		Host:       n.host,
		Key:        n.dataDir.NodeKey,
		Voters:     &leaseVoterSelector{node: n},
		Invitation: n.cfg.Invitation,
		Log:        n.log,
	}

	var holding sync.WaitGroup
	holding.Go(func() { lease.Hold(n.ctx) })
	n.closers.Add(func() error {
		holding.Wait()
		return nil
	})
	return nil
}

// leaseVoterSelector implements [connect.VoterSelector]. It is not safe for concurrent use.
type leaseVoterSelector struct {
	node   *Node
	failed []peer.ID
}

// Voter returns the nearest voter that has not failed. If there is none, it returns an error and forgets the failures,
// so that the next call tries all voters again.
func (l *leaseVoterSelector) Voter(context.Context) (peer.ID, error) {
	for _, id := range l.node.peers.manager.RegionPeers() {
		if l.node.access.Role(id) == p2p.Voter && !slices.Contains(l.failed, id) {
			return id, nil
		}
	}

	l.failed = nil
	return "", errors.New("no voter in the region is responding")
}

func (l *leaseVoterSelector) Failed(voter peer.ID) { l.failed = append(l.failed, voter) }

// Use does nothing, because the peer manager keeps the connections.
func (*leaseVoterSelector) Use(peer.ID, bool) (done func()) { return func() {} }
