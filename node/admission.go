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

// handleAccessRequest implements [p2p.PeerManagerConfig.AccessRequests]. The peer manager starts before the parts that
// this needs.
func (n *Node) handleAccessRequest(ctx context.Context, from p2p.AccessRequester) (p2p.AccessResponse, error) {
	if !n.running.Load() {
		return p2p.AccessResponse{}, errors.New("the node is starting")
	}
	return n.admission.Respond(ctx, from)
}

// acceptsAccessRequests reports whether this node is a voter. Operators do not see the pending requests of any other
// node.
func (n *Node) acceptsAccessRequests() bool { return n.isVoter() && !n.access.Removed(n.host.ID()) }

// AccessRequests returns the pending requests of all voters that respond. With a fingerprint, it returns only the
// request that has it, and the voters keep a place for that one.
func (n *Node) AccessRequests(ctx context.Context, fingerprint string) *wire.AccessRequests {
	voters := n.roster.OtherVoters()
	found := &wire.AccessRequests{Requests: []wire.AccessRequest{}}

	var requests []auth.PendingRequest
	unresponsive := voters // they would refuse a read replica
	if n.acceptsAccessRequests() {
		requests, unresponsive = n.admission.Pending.Collect(ctx, n.host, voters, fingerprint)
	}

	for _, id := range unresponsive {
		found.Unheard = append(found.Unheard, cmp.Or(n.roster.Name(id), id.String()))
	}
	slices.Sort(found.Unheard)

	for _, request := range requests {
		// A request stays in memory for some seconds after its acceptance.
		_, err := fsm.Query(n.state, func(v *fsm.View) (*grant.Grant, error) {
			return v.Registry().GrantByKey(request.Key)
		})
		if err != nil {
			found.Requests = append(found.Requests, request.Public())
		}
	}
	return found
}

// startLease keeps the lease of a read replica with a reusable invitation, and releases it when the node closes.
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

// leaseVoterSelector implements [connect.VoterSelector] for one goroutine. It takes the nearest voter, or another if
// that has failed.
type leaseVoterSelector struct {
	node   *Node
	failed []peer.ID
}

func (l *leaseVoterSelector) Voter(context.Context) (peer.ID, error) {
	for _, id := range l.node.peers.manager.Region() {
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
