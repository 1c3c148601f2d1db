package node

import (
	"context"

	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/mirrorquery"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

const (
	// mirrorsCacheBytes is shared by the stores of all mirrors. Each gets at least mirrorCacheBytesLeast.
	mirrorsCacheBytes     = 64 << 20
	mirrorCacheBytesLeast = 2 << 20
)

func (n *Node) isStandby() bool { return !n.leads() && follow.UsesStandbys(len(n.Document().Regions)) }

// mirrorOf returns the mirror of another region's ledger, or nil.
func (n *Node) mirrorOf(region string) *follow.Mirror {
	if copies := n.voter.mirrors.Load(); copies != nil {
		return copies.Of(region)
	}
	return nil
}

// readLedger reads this node's state or its mirror of another region's ledger. It returns [follow.ErrNoMirror] if there
// is no such mirror.
func (n *Node) readLedger(region string, read func(*fsm.View) error) error {
	if region == n.dataDir.Identity.Region {
		return n.Read(read)
	}
	if c := n.mirrorOf(region); c != nil {
		return c.Read(read)
	}
	return follow.ErrNoMirror
}

func (n *Node) startMirrors() {
	regions := n.access.ForeignRegions()
	if len(regions) == 0 {
		return
	}

	copies := follow.NewMirrors(follow.MirrorsConfig{
		Host:        n.host,
		Regions:     regions,
		Open:        n.openMirror,
		Discard:     n.discardMirror,
		Sync:        n.mirrorSync,
		Keep:        n.keepMirror,
		Pause:       n.pauseMirror,
		Peers:       n.peers.Foreign,
		Connected:   n.connected,
		Own:         n.state,
		OwnRegion:   n.dataDir.Identity.Region,
		AwaitOwn:    n.awaitRegion,
		Vouchers:    n.mirrorQueries().Vouchers,
		OnExecuted:  n.onMirrorSealed,
		OnRefused:   n.onMirrorRefused,
		OnOpened:    func(region string) { n.onMirrorSealed(region, nil) },
		OnVoters:    func(region string, voters []registry.Voter) { n.keeper.Expect(region, listedVoters(voters)) },
		Standby:     n.isStandby(),
		LocalVoters: n.roster.LeaderFirst,
		Certificate: n.newestCertificate,
		Certified:   n.certificates.Size,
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
		Voters:    n.allVoters,
		Read:      n.readLedger,
		ReadAside: n.readAside,
		CosignKey: n.cosignKey,
	}
}

// awaitRegion waits until this voter has applied all that its region has acknowledged.
func (n *Node) awaitRegion(ctx context.Context) error {
	_, err := n.reads.CatchUp(ctx)
	return err
}

// allVoters returns the other voters of the federation, with the regions that list them.
func (n *Node) allVoters() map[peer.ID][]string {
	voters := map[peer.ID][]string{}
	for _, id := range n.roster.OtherVoters() {
		voters[id] = []string{n.dataDir.Identity.Region}
	}

	// A dishonest region can list another one's voter as its own.
	for _, region := range n.access.ForeignRegions() {
		for _, id := range n.access.ForeignVoters(region) {
			voters[id] = append(voters[id], region)
		}
	}
	return voters
}

func (n *Node) fetchProof(ctx context.Context, origin string, a, b checkpoint.TreeHead) (tlog.TreeProof, bool) {
	return n.mirrorQueries().Proof(ctx, origin, a, b)
}

func (n *Node) newestCertificate(region string) (size int64, note []byte) {
	newest := n.certificates.Latest(region)
	return newest.Size, newest.Note
}

// pace implements submit.Config.Pace.
func (n *Node) pace() float64 {
	copies := n.voter.mirrors.Load()
	if copies == nil {
		return 0
	}
	return copies.Pace()
}

func (n *Node) mirrorSource(region string) (follow.Source, bool) {
	if c := n.voter.mirrors.Load(); c != nil {
		return c.Source(region)
	}
	return follow.Source{}, false
}

func (n *Node) mirrorFolder(region string) string {
	return n.dataDir.Path(datadir.MirrorDir(n.Document(), region))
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
			n.certificates.Forget(name)
			n.retireMirror(name, folder)
		}
	}

	n.startMirrors()
}

func (n *Node) openMirror(region string) (follow.MirrorReplica, error) {
	dir := n.mirrorFolder(region)
	cfg := n.replicaConfig(region)
	if open := n.cfg.Memo.OpenMirror; open != nil {
		return open(dir, cfg)
	}

	cache := max(mirrorsCacheBytes/(len(n.Document().Regions)-1), mirrorCacheBytesLeast)
	st, err := n.cfg.Env.OpenStore(dir, pebblestore.Options{
		Series:     fsm.Series(),
		CacheBytes: int64(cache),
		Logger:     n.log,
	})
	if err != nil {
		return nil, follow.StoreError(err)
	}
	return follow.OpenMirror(st, cfg)
}

// keepMirror implements follow.CopiesConfig.Keep.
func (n *Node) keepMirror(region string, v *fsm.View) (int64, error) {
	return follow.EntriesToKeep(region, v, n.certificates.Checkpoint(region), attestViews{n}.Own)
}

// pauseMirror implements follow.CopiesConfig.Pause.
func (n *Node) pauseMirror(region string) string {
	return follow.PauseReason(region, n.mirrorFolder(region), n.pruner.Aside.Bytes(region), n.state, n.freeBytes)
}

func (n *Node) freeBytes() (int64, error) {
	free, err := n.freeSpace()
	return free.Bytes, err
}

func (n *Node) freeSpace() (region.DiskSpace, error) {
	measure := n.cfg.Raft.FreeSpace
	if measure == nil {
		measure = region.FreeSpace
	}
	return measure(n.dataDir.Dir)
}

func (n *Node) foreignVoters() map[peer.ID]p2p.ForeignVoter {
	if c := n.voter.mirrors.Load(); c != nil {
		return c.Voters()
	}
	return nil
}
