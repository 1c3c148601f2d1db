package node

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sdk/go/connect"
)

// answerApplicant implements [p2p.PeerManagerConfig.AccessRequests]. The peer manager starts before the parts that this
// needs.
func (n *Node) answerApplicant(ctx context.Context, from p2p.AccessRequester) (p2p.AccessResponse, error) {
	if !n.running.Load() {
		return p2p.AccessResponse{}, errors.New("the node is starting")
	}
	return n.admission.Respond(ctx, from)
}

// recheckMembers applies the ledger's grants to the node's connections.
func (n *Node) recheckMembers() {
	version, _ := fsm.Query(n.state, func(v *fsm.View) (int64, error) { return v.AccessVersion(), nil }) // or 0
	n.peers.RecheckReadReplicas(version)
}

// startLease keeps the place of a read replica with a reusable invitation, and frees it when the node closes.
func (n *Node) startLease() error {
	if !n.dataDir.Identity.Leased {
		return nil
	}

	lease := &connect.Lease{
		Host:       n.host,
		Key:        n.dataDir.NodeKey,
		Voters:     &leaseVoters{node: n},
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

// leaseVoters implements [connect.VoterSelector] for one goroutine. It takes the nearest voter, or another if that has
// failed.
type leaseVoters struct {
	node   *Node
	failed []peer.ID
}

func (l *leaseVoters) Voter(context.Context) (peer.ID, error) {
	for _, id := range l.node.peers.Region() {
		if l.node.access.Role(id) == p2p.Voter && !slices.Contains(l.failed, id) {
			return id, nil
		}
	}

	l.failed = nil
	return "", errors.New("no voter of the region answers")
}

func (l *leaseVoters) Failed(voter peer.ID) { l.failed = append(l.failed, voter) }

// Use does nothing, because the peer manager keeps the connections.
func (*leaseVoters) Use(peer.ID, bool) (done func()) { return func() {} }
