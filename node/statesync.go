package node

import (
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/node/datadir"
)

// snapshots returns the snapshots of this node's own ledger.
func (n *Node) snapshots() *snapshot.Dir {
	folder := datadir.DirFollow
	if n.runsRaft() {
		folder = datadir.DirState
	}
	return snapshot.NewDir(snapshot.PathOf(n.dataDir.Path(folder)))
}

// mirrorSnapshots returns the snapshots of the mirror of another region's ledger.
func (n *Node) mirrorSnapshots(region string) *snapshot.Dir {
	return snapshot.NewDir(snapshot.PathOf(n.mirrorFolder(region)))
}

// memberSync configures state sync for a read replica. It returns nil if the state has no store of its own.
func (n *Node) memberSync() *follow.StateSync {
	if n.cfg.Memo.OpenReadReplicaState != nil {
		return nil
	}
	return n.stateSync(n.dataDir.Identity.Region, n.dataDir.Path(datadir.DirFollow), false)
}

// mirrorSync does the same for a voter's mirror.
func (n *Node) mirrorSync(region string) *follow.StateSync {
	if n.cfg.Memo.OpenMirror != nil {
		return nil
	}
	return n.stateSync(region, n.mirrorFolder(region), true)
}

func (n *Node) stateSync(region, dir string, votes bool) *follow.StateSync {
	return &follow.StateSync{
		Dir: dir,
		OpenStore: func(dir string) (store.Store, error) {
			return n.cfg.Env.OpenStore(dir, pebblestore.Options{Series: fsm.Series(), Logger: n.log})
		},
		RemoveStore: n.cfg.Env.RemoveStore,
		SetAside:    func(dir string) error { return n.setAside(region, dir) },
		Machine:     func() fsm.Config { return n.replicaConfig(region) },
		FreeBytes:   n.freeBytes,
		KeepAll:     !n.cfg.Keep.Prunes(votes),
		Logger:      n.log,
	}
}

// replicaConfig configures a state machine beside the node's own: a mirror, or one that state sync builds.
func (n *Node) replicaConfig(region string) fsm.Config {
	return fsm.Config{Region: region, Own: n.Document(), StateVersions: n.cfg.StateVersions}
}
