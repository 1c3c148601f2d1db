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
func (s *stores) snapshots() *snapshot.Dir {
	folder := datadir.DirFollow
	if s.voter.runsRaft() {
		folder = datadir.DirState
	}
	return snapshot.NewDir(snapshot.PathOf(s.dataDir.Path(folder)))
}

// mirrorSnapshots returns the snapshots of the mirror of another region's ledger.
func (s *stores) mirrorSnapshots(region string) *snapshot.Dir {
	return snapshot.NewDir(snapshot.PathOf(s.mirrorFolder(region)))
}

// memberSync configures state sync for a read replica. It returns nil if the state has no store of its own.
func (s *stores) memberSync() *follow.StateSync {
	if s.cfg.Memo.OpenReadReplicaState != nil {
		return nil
	}
	return s.stateSync(s.dataDir.Identity.Region, s.dataDir.Path(datadir.DirFollow), false)
}

// mirrorSync does the same for a voter's mirror.
func (s *stores) mirrorSync(region string) *follow.StateSync {
	if s.cfg.Memo.OpenMirror != nil {
		return nil
	}
	return s.stateSync(region, s.mirrorFolder(region), true)
}

func (s *stores) stateSync(region, dir string, votes bool) *follow.StateSync {
	return &follow.StateSync{
		Dir: dir,
		OpenStore: func(dir string) (store.Store, error) {
			return s.cfg.Env.OpenStore(dir, pebblestore.Options{Series: fsm.Series(), Logger: s.log})
		},
		RemoveStore: s.cfg.Env.RemoveStore,
		SetAside:    func(dir string) error { return s.setAside(region, dir) },
		Machine:     func() fsm.Config { return s.replicaConfig(region) },
		FreeBytes:   s.freeBytes,
		KeepAll:     !s.cfg.Keep.Prunes(votes),
		Logger:      s.log,
	}
}
