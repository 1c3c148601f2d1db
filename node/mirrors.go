package node

import (
	"context"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/mirrorquery"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// mirrorsAreStandbys reports whether this node's mirrors catch up only periodically, instead of following their regions
// live. That applies to all but the leader in a large federation
// (docs/design/reasons.md#mirrors-stand-by-in-large-federations).
func (n *Node) mirrorsAreStandbys() bool {
	return !n.voter.isLeader() && follow.UsesStandbys(len(n.Document().Regions))
}

// startMirrors starts a mirror of each other region's ledger. The caller must hold n.mu.
func (n *Node) startMirrors() {
	regions := n.access.ForeignRegions()
	if len(regions) == 0 {
		return
	}

	mirrors := follow.NewMirrors(follow.MirrorsConfig{
		Host:         n.host,
		Regions:      regions,
		Open:         n.stores.openMirror,
		Discard:      n.stores.discardMirror,
		Sync:         n.stores.mirrorStateSync,
		Keep:         n.ledgers.entriesToKeep,
		Pause:        n.stores.mirrorPauseReason,
		Peers:        n.peers.manager.ForeignPeers,
		Connected:    n.isConnected,
		Own:          n.state,
		OwnRegion:    n.dataDir.Identity.Region,
		AwaitOwn:     n.catchUpWithRegion,
		Vouchers:     n.newMirrorQueryService().Vouchers,
		OnExecuted:   n.voter.onMirrorSealed,
		OnRefused:    n.voter.onMirrorRefused,
		OnOpened:     func(region string) { n.voter.onMirrorSealed(region, nil) },
		OnVoters:     n.peers.expectVoters,
		Standby:      n.mirrorsAreStandbys(),
		LocalVoters:  n.roster.LeaderFirst,
		Certificate:  n.certificates.latestCertificate,
		Certified:    n.certificates.cache.Size,
		Wall:         n.cfg.Env.Wall,
		ParseEntries: n.cfg.Memo.OpenEntries,
		Frames:       n.cfg.Memo.Frames,
		Metrics:      n.registry,
		Logger:       n.log,
	})

	n.voter.mirrors.Store(mirrors)
	mirrors.SetStandby(n.mirrorsAreStandbys()) // leadership may have changed in the meantime
}

// newMirrorQueryService returns the service through which voters query each other's mirrors. The node's host must
// exist.
func (n *Node) newMirrorQueryService() *mirrorquery.Service {
	return &mirrorquery.Service{
		Host:      n.host,
		Region:    n.dataDir.Identity.Region,
		Voters:    n.peers.federationVoters,
		Read:      n.ledgers.readLedger,
		ReadAside: n.stores.readSetAside,
		CosignKey: n.keys.cosignKey,
	}
}

// catchUpWithRegion waits until this voter has applied everything that its region has acknowledged.
func (n *Node) catchUpWithRegion(ctx context.Context) error {
	_, err := n.reads.CatchUp(ctx)
	return err
}

// fetchConsistencyProof asks other voters for a consistency proof between two tree heads of a region's ledger. It
// reports whether it got one.
func (n *Node) fetchConsistencyProof(
	ctx context.Context, origin string, a, b checkpoint.TreeHead,
) (tlog.TreeProof, bool) {
	return n.newMirrorQueryService().Proof(ctx, origin, a, b)
}

// restartMirrors reopens all mirrors after a new federation document has added or ended ledgers. It sets aside the
// mirrors of the ledgers that are in the previous document, but not in the current one.
func (n *Node) restartMirrors(previous *federation.Document) {
	n.mu.Lock()
	defer n.mu.Unlock()

	// Do not start mirrors on a closing node, or before the voter's duties have started and set voter.comparer.
	if n.ctx.Err() != nil || n.voter.comparer.Load() == nil {
		return
	}
	if old := n.voter.mirrors.Swap(nil); old != nil {
		if err := old.Close(); err != nil {
			n.log.Warn("failed to close the mirrors of other ledgers", "error", err)
		}
	}

	current := n.Document()
	for i := range previous.Regions {
		name := previous.Regions[i].Name
		if dir := datadir.MirrorDir(previous, name); name != n.dataDir.Identity.Region &&
			!previous.SameLedger(current, name) {
			n.certificates.cache.Forget(name)
			n.stores.retireMirror(name, dir)
		}
	}

	n.startMirrors()
}
