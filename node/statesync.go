package node

import (
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/node/datadir"
)

// ownSnapshots returns the snapshot directory of this node's own ledger, which depends on the node's role.
func (s *stores) ownSnapshots() *snapshot.Dir {
	dir := datadir.DirFollow
	if s.voter.runsRaft() {
		dir = datadir.DirState
	}
	return snapshot.NewDir(snapshot.PathOf(s.dataDir.Path(dir)))
}

// mirrorSnapshots returns the snapshot directory of another region's mirror.
func (s *stores) mirrorSnapshots(region string) *snapshot.Dir {
	return snapshot.NewDir(snapshot.PathOf(s.mirrorDir(region)))
}

// readReplicaStateSync configures state sync for a read replica. It returns nil if the state has no store of its own.
func (s *stores) readReplicaStateSync() *follow.StateSync {
	if s.cfg.Memo.OpenReadReplicaState != nil {
		return nil
	}
	return s.newStateSync(s.dataDir.Identity.Region, s.dataDir.Path(datadir.DirFollow), false)
}

// mirrorStateSync configures state sync for a voter's mirror. It returns nil if the mirror has no store of its own.
func (s *stores) mirrorStateSync(region string) *follow.StateSync {
	if s.cfg.Memo.OpenMirror != nil {
		return nil
	}
	return s.newStateSync(region, s.mirrorDir(region), true)
}

// newStateSync configures state sync for the store in dir. isVoter selects the retention setting: a node that does not
// prune must keep all entries.
func (s *stores) newStateSync(region, dir string, isVoter bool) *follow.StateSync {
	return &follow.StateSync{
		Dir: dir,
		OpenStore: func(dir string) (store.Store, error) {
			return s.cfg.Env.OpenStore(dir, pebblestore.Options{Series: fsm.Series(), Logger: s.log})
		},
		RemoveStore: s.cfg.Env.RemoveStore,
		SetAside:    func(dir string) error { return s.setAside(region, dir) },
		Machine:     func() fsm.Config { return s.machineConfig(region) },
		FreeBytes:   s.freeBytes,
		KeepAll:     !s.cfg.Keep.Prunes(isVoter),
		Logger:      s.log,
	}
}
