package node

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/wire"
)

// expireDelay is the time after which the pruner looks at a store that was set aside. Many are empty.
const expireDelay = time.Second

// setAside takes a closed store with a region's ledger out of use. Package retention decides when it is deleted.
func (s *stores) setAside(region, dir string) error {
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) {
		return s.cfg.Env.RemoveStore(dir) // nothing is on the disk, but a simulated store may be in memory
	}

	defer s.pruneTask.RunWithin(expireDelay)
	return s.aside.Add(region, dir, s.cfg.Env.Wall())
}

// discardReadReplicaState makes room for a read replica's next state.
func (s *stores) discardReadReplicaState() error {
	return s.setAside(s.dataDir.Identity.Region, s.dataDir.Path(datadir.DirFollow))
}

// discardMirror makes room for the next mirror of a region.
func (s *stores) discardMirror(region string) error {
	return s.setAside(region, s.mirrorDir(region))
}

// retireStore sets aside a store that gets no replacement. It deletes the snapshots, which are copies of its state.
func (s *stores) retireStore(region, dir string) error {
	if err := s.setAside(region, dir); err != nil {
		return err
	}
	return errors.Join(s.newStateSync(region, dir, true).Abandon(), s.cfg.Env.RemoveStore(snapshot.PathOf(dir)))
}

// retireMirror sets aside the mirror of a ledger that has ended. After a failure, the next start tries again.
func (s *stores) retireMirror(region, dir string) {
	if err := s.retireStore(region, s.dataDir.Path(dir)); err != nil {
		s.log.Warn("failed to set aside the mirror of an ended ledger", "region", region, "error", err)
	}
}

// retireEndedMirrors sets aside the mirrors whose ledgers ended while the node was down or starting.
func (s *stores) retireEndedMirrors() {
	files, err := os.ReadDir(s.dataDir.Path(datadir.DirMirrors))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("failed to scan for mirrors of ended ledgers", "error", err)
	}

	doc := s.document()
	for _, file := range files {
		region, isMirror := datadir.MirroredRegion(file.Name())
		if !isMirror {
			continue
		}

		dir := filepath.Join(datadir.DirMirrors, file.Name())
		if _, isListed := doc.Region(region); !isListed || dir != datadir.MirrorDir(doc, region) {
			s.retireMirror(region, dir)
		}
	}
}

// readStore implements [retention.Pruner.ReadStore].
func (s *stores) readStore(region, dir string, read func(*fsm.View) error) error {
	st, err := s.cfg.Env.OpenStore(dir, pebblestore.Options{Series: fsm.Series(), ReadOnly: true, Logger: s.log})
	if err != nil {
		return err
	}
	return follow.ReadStore(st, s.machineConfig(region), read)
}

// readSetAside implements mirrorquery.Service.ReadAside.
func (s *stores) readSetAside(ctx context.Context, region string, read func(*fsm.View) error) error {
	return s.aside.VisitLatest(ctx, region, func(dir string) error { return s.readStore(region, dir, read) })
}

// Purge deletes the stores of a region that the node has set aside. Only an operator may order that.
func (n *Node) Purge(ctx context.Context, region string) (wire.SetAside, error) {
	return n.stores.aside.Purge(ctx, region)
}
