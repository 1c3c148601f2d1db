package node

import (
	"context"
	"math/rand/v2"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/node/anchor"
)

// startAttestation starts the driver that signs this region's checkpoints and votes on those of other regions. A
// federation of one region needs it too, because its checkpoints also wait for certificates.
func (n *Node) startAttestation(replica *region.Region) error {
	ownRegion := n.dataDir.Identity.Region
	driver, err := attester.New(attester.Config{
		Attest: attest.Config{
			Region:           ownRegion,
			Document:         n.Document(),
			Views:            &n.ledgers,
			Signer:           attester.NewSigner(ownRegion, n.Document, n.state, n.keys.attestationKeys),
			Open:             n.cfg.Memo.OpenStatement,
			OnCheckpoint:     n.voter.onCheckpoint,
			OnOwnCertificate: n.voter.observeCertificate,
		},
		SlowKeys: func() bool { return n.dataDir.KeysInAgent(n.Document()) },
		Host:     n.host,
		Access:   n.access,
		Leading:  replica.IsLeader,
		Leader:   n.queue.RaftLeader,
		Alone:    n.cfg.Alone,
		// A region that has lost attested entries must not take part in attestation. See "Old disks" in
		// docs/spec/safety.md.
		Muted: func() bool { return n.voter.entriesLostError() != nil },
		Propose: func(ctx context.Context, command []byte) error {
			_, err := replica.Attest(ctx, command)
			return err
		},
		Publish:       func(t attest.Topic, data []byte) error { return attester.Publish(n.router, t, data) },
		OnPublish:     n.cfg.Hooks.Publish,
		OnCertificate: n.certificates.handleCertificate,
		OnAlarm:       n.onAlarm,
		OnFailure:     n.failures.failUnlessClosing,
		Wall:          n.cfg.Env.Wall,
		Metrics:       n.registry,
		Logger:        n.log,
	})
	if err != nil {
		return err
	}

	n.voter.attester.Store(driver)

	// The voters may have agreed on a checkpoint before the driver existed, when onCheckpointAgreed could not pass it
	// on.
	if s := n.voter.comparer.Load(); s != nil {
		if number, ok := s.Agreed(); ok {
			driver.Agreed(number)
		}
	}

	return nil
}

// onAlarm shows an attestation alarm in the node's status, and passes it to the hook.
func (n *Node) onAlarm(a attest.Alarm) {
	n.status.Alarms.Raise(a)
	callHook(n.cfg.Hooks.Alarm, a)
}

// startAnchorRelay starts anchoring the region's certificates in its parent federation. On a node without a parent, the
// relay only responds to other nodes.
func (n *Node) startAnchorRelay() (err error) {
	n.anchorRelay, err = anchor.Start(anchor.Config{
		Parent: n.cfg.Parent, Federation: n.Document().Name, Region: n.dataDir.Identity.Region, State: n.state,
		CosignKey: n.keys.cosignKeyFor, Leading: n.voter.isLeader, Upstream: n.anchorUpstream,
		Exchange: anchor.ExchangePatterns(n.patterns), Host: n.host, Access: n.access, Metrics: n.registry, Log: n.log,
	})
	if err == nil {
		n.closers.Add(n.anchorRelay.Close)
	}
	return err
}

// anchorUpstream returns the node to ask for the chain of anchors, and whether this node is a voter. A voter asks the
// leader. A read replica asks its nearest voter, or a random one if it has none. It implements
// [anchor.Config.Upstream].
func (n *Node) anchorUpstream() (from peer.ID, voter bool) {
	if n.voter.raft.Load() != nil {
		return n.queue.RaftLeader(), true
	}
	if all := n.roster.OtherVoters(); n.peers.nearestVoter() == "" && len(all) > 0 {
		return all[rand.IntN(len(all))], false //nolint:gosec // spreads load
	}
	return n.peers.nearestVoter(), false
}
