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

func (n *Node) isStandby() bool {
	return !n.voter.leads() && follow.UsesStandbys(len(n.Document().Regions))
}

func (n *Node) startMirrors() {
	regions := n.access.ForeignRegions()
	if len(regions) == 0 {
		return
	}

	copies := follow.NewMirrors(follow.MirrorsConfig{
		Host:        n.host,
		Regions:     regions,
		Open:        n.stores.openMirror,
		Discard:     n.stores.discardMirror,
		Sync:        n.stores.mirrorSync,
		Keep:        n.ledgers.keepMirror,
		Pause:       n.stores.pauseMirror,
		Peers:       n.peers.manager.Foreign,
		Connected:   n.connected,
		Own:         n.state,
		OwnRegion:   n.dataDir.Identity.Region,
		AwaitOwn:    n.awaitRegion,
		Vouchers:    n.mirrorQueries().Vouchers,
		OnExecuted:  n.voter.onMirrorSealed,
		OnRefused:   n.voter.onMirrorRefused,
		OnOpened:    func(region string) { n.voter.onMirrorSealed(region, nil) },
		OnVoters:    n.peers.expectVoters,
		Standby:     n.isStandby(),
		LocalVoters: n.roster.LeaderFirst,
		Certificate: n.certificates.newestCertificate,
		Certified:   n.certificates.cache.Size,
		Wall:        n.cfg.Env.Wall,
		OpenEntries: n.cfg.Memo.OpenEntries,
		Frames:      n.cfg.Memo.Frames,
		Metrics:     n.registry,
		Logger:      n.log,
	})

	n.voter.mirrors.Store(copies)
	copies.SetStandby(n.isStandby()) // leadership may have changed in the meantime
}

// mirrorQueries returns the service by which voters use each other's mirrors. It needs the node's host.
func (n *Node) mirrorQueries() *mirrorquery.Service {
	return &mirrorquery.Service{
		Host:      n.host,
		Region:    n.dataDir.Identity.Region,
		Voters:    n.peers.allVoters,
		Read:      n.ledgers.readLedger,
		ReadAside: n.stores.readAside,
		CosignKey: n.keys.cosignKey,
	}
}

// awaitRegion waits until this voter has applied all that its region has acknowledged.
func (n *Node) awaitRegion(ctx context.Context) error {
	_, err := n.reads.CatchUp(ctx)
	return err
}

func (n *Node) fetchProof(ctx context.Context, origin string, a, b checkpoint.TreeHead) (tlog.TreeProof, bool) {
	return n.mirrorQueries().Proof(ctx, origin, a, b)
}

// restartMirrors starts to mirror the regions of a new federation document, if it has other regions than the last one.
func (n *Node) restartMirrors(was *federation.Document) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.ctx.Err() != nil || n.voter.seals.Load() == nil {
		return // this node is closing, or does not mirror yet
	}
	if old := n.voter.mirrors.Swap(nil); old != nil {
		if err := old.Close(); err != nil {
			n.log.Warn("failed to close the mirrors of other ledgers", "error", err)
		}
	}

	now := n.Document()
	for i := range was.Regions {
		name := was.Regions[i].Name
		if folder := datadir.MirrorDir(was, name); name != n.dataDir.Identity.Region && !was.SameLedger(now, name) {
			n.certificates.cache.Forget(name)
			n.stores.retireMirror(name, folder)
		}
	}

	n.startMirrors()
}
