package node

import (
	"log/slog"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/protocol/federation"
)

// stores manages the ledger stores in the data directory: it opens those of the mirrors, finds snapshots, configures
// state sync, and sets aside each store that goes out of use.
type stores struct {
	cfg       *Config
	dataDir   *datadir.DataDir
	log       *slog.Logger
	document  func() *federation.Document
	state     *state
	voter     *voter
	aside     *retention.Aside
	pruneTask *periodic.Task // of [pruning]
}

const (
	// mirrorsCacheBytes is shared by the stores of all mirrors. Each gets at least mirrorCacheBytesMin.
	mirrorsCacheBytes   = 64 << 20
	mirrorCacheBytesMin = 2 << 20
)

// mirrorDir returns the path of a region's mirror under the current federation document.
func (s *stores) mirrorDir(region string) string {
	return s.dataDir.Path(datadir.MirrorDir(s.document(), region))
}

// openMirror opens or creates the mirror of a region's ledger, with its share of the mirrors' cache.
func (s *stores) openMirror(region string) (follow.MirrorReplica, error) {
	dir := s.mirrorDir(region)
	cfg := s.machineConfig(region)
	if open := s.cfg.Memo.OpenMirror; open != nil {
		return open(dir, cfg)
	}

	cacheBytes := max(mirrorsCacheBytes/(len(s.document().Regions)-1), mirrorCacheBytesMin)
	st, err := s.cfg.Env.OpenStore(dir, pebblestore.Options{
		Series:     fsm.Series(),
		CacheBytes: int64(cacheBytes),
		Logger:     s.log,
	})
	if err != nil {
		return nil, follow.StoreError(err)
	}
	return follow.OpenMirror(st, cfg)
}

// machineConfig returns the configuration of a state machine other than the node's own: a mirror, or one that state
// sync builds.
func (s *stores) machineConfig(region string) fsm.Config {
	return fsm.Config{Region: region, Own: s.document(), StateVersions: s.cfg.StateVersions}
}

// mirrorPauseReason returns why a region's mirror must not grow now, such as its disk quota, or "". It implements
// [follow.MirrorsConfig.Pause].
func (s *stores) mirrorPauseReason(region string) string {
	regions := len(s.document().Regions)
	return follow.PauseReason(region, s.mirrorDir(region), regions, s.aside.Bytes(region), s.state, s.freeBytes)
}

func (s *stores) freeBytes() (int64, error) {
	free, err := s.freeSpace()
	return free.Bytes, err
}

// freeSpace returns the free space on the data directory's file system.
func (s *stores) freeSpace() (region.DiskSpace, error) {
	measure := s.cfg.Raft.FreeSpace
	if measure == nil {
		measure = region.FreeSpace
	}
	return measure(s.dataDir.Dir)
}
