package node

import (
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/node/home"
	"github.com/bizra/bizra/p2p"
)

const (
	// copiesCacheBytes is shared by the stores of all copies. Each gets at least copyCacheBytesLeast.
	copiesCacheBytes    = 64 << 20
	copyCacheBytesLeast = 2 << 20
)

func (n *Node) isStandby() bool { return !n.leads() && follow.UsesStandbys(len(n.Document().Regions)) }

// copyOf returns the copy of another region's ledger, or nil.
func (n *Node) copyOf(region string) *follow.Copy {
	if copies := n.copies.Load(); copies != nil {
		return copies.Of(region)
	}
	return nil
}

// readLedger reads this node's state or its copy of another region's ledger. It returns [follow.ErrNoCopy] if there is no such copy.
func (n *Node) readLedger(region string, read func(*fsm.View) error) error {
	if region == n.home.Identity.Region {
		return n.Read(read)
	}
	if c := n.copyOf(region); c != nil {
		return c.Read(read)
	}
	return follow.ErrNoCopy
}

func (n *Node) startCopies() {
	regions := n.access.ForeignRegions()
	if len(regions) == 0 {
		return
	}
	copies := follow.NewCopies(follow.CopiesConfig{Host: n.host, Regions: regions, Open: n.openCopy, Discard: func(region string) error { return n.cfg.Env.RemoveStore(n.copyFolder(region)) },
		Keep: n.keepCopy, Pause: n.pauseCopy, Peers: n.peers.Foreign, Connected: n.connected, Own: n.state,
		OnExecuted: n.onCopySealed, OnRefused: n.onCopyRefused, OnOpened: func(region string) { n.onCopySealed(region, nil) }, Standby: n.isStandby(), LocalVoters: n.roster.LeaderFirst, Certified: n.certificates.Size,
		Wall: n.cfg.Env.Wall, OpenEntries: n.cfg.Memo.OpenEntries, Frames: n.cfg.Memo.Frames, Metrics: n.registry, Logger: n.log})
	n.copies.Store(copies)
	copies.SetStandby(n.isStandby()) // leadership may have changed in the meantime
}

// pace implements submit.Config.Pace.
func (n *Node) pace() float64 {
	copies := n.copies.Load()
	if copies == nil {
		return 0
	}
	return copies.Pace()
}

func (n *Node) copySource(region string) (follow.Source, bool) {
	if c := n.copies.Load(); c != nil {
		return c.Source(region)
	}
	return follow.Source{}, false
}

func (n *Node) copyFolder(region string) string {
	return n.home.Path(home.CopyFolder(n.Document(), region))
}

// restartCopies starts to copy the regions of a new federation document, if it has other regions than the last one.
func (n *Node) restartCopies(was *federation.Document) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ctx.Err() != nil || n.seals.Load() == nil {
		return // this node is closing, or does not copy yet
	}
	if old := n.copies.Swap(nil); old != nil {
		if err := old.Close(); err != nil {
			n.log.Warn("cannot close the copies of other ledgers", "error", err)
		}
	}
	now := n.Document()
	for i := range was.Regions {
		name := was.Regions[i].Name
		if folder := home.CopyFolder(was, name); name != n.home.Identity.Region && !was.SameLedger(now, name) {
			n.certificates.Forget(name)
			if err := n.cfg.Env.RemoveStore(n.home.Path(folder)); err != nil {
				n.log.Warn("cannot remove the copy of a ledger that has ended", "region", name, "error", err)
			}
		}
	}
	n.startCopies()
}

func (n *Node) openCopy(region string) (follow.CopyReplica, error) {
	dir, cfg := n.copyFolder(region), fsm.Config{Region: region, Own: n.Document(), StateVersions: n.cfg.StateVersions}
	if open := n.cfg.Memo.OpenCopy; open != nil {
		return open(dir, cfg)
	}
	cache := max(copiesCacheBytes/(len(n.Document().Regions)-1), copyCacheBytesLeast)
	st, err := n.cfg.Env.OpenStore(dir, pebblestore.Options{Series: fsm.Series(), CacheBytes: int64(cache), Logger: n.log})
	if err != nil {
		return nil, follow.StoreError(err)
	}
	return follow.OpenCopy(st, cfg)
}

// keepCopy implements follow.CopiesConfig.Keep.
func (n *Node) keepCopy(region string, v *fsm.View) (int64, error) {
	return follow.EntriesToKeep(region, v, n.certificates.Checkpoint(region), attestViews{n}.Own)
}

// pauseCopy implements follow.CopiesConfig.Pause.
func (n *Node) pauseCopy(region string) string {
	return follow.PauseReason(region, n.copyFolder(region), n.state, n.freeBytes)
}

func (n *Node) freeBytes() (int64, error) {
	measure := n.cfg.Raft.FreeSpace
	if measure == nil {
		measure = region.FreeSpace
	}
	free, err := measure(n.home.Dir)
	return free.Bytes, err
}

func (n *Node) foreignVoters() map[peer.ID]p2p.ForeignVoter {
	if c := n.copies.Load(); c != nil {
		return c.Voters()
	}
	return nil
}
