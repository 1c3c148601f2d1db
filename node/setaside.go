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

// expireDelay is how soon the pruner examines a store that was set aside. Many are empty, and can be deleted.
const expireDelay = time.Second

// setAside moves a closed store with a region's ledger out of use, without deleting it. Only package retention decides
// when certified data is deleted; see "Deletion" in docs/spec/safety.md.
func (s *stores) setAside(region, dir string) error {
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) {
		return s.cfg.Env.RemoveStore(dir) // nothing is on the disk, but a simulated store may be in memory
	}

	defer s.pruneTask.RunWithin(expireDelay)
	return s.aside.Add(region, dir, s.cfg.Env.Wall())
}

// discardReadReplicaState sets a read replica's state aside, so that a new one can be built in its place.
func (s *stores) discardReadReplicaState() error {
	return s.setAside(s.dataDir.Identity.Region, s.dataDir.Path(datadir.DirFollow))
}

// discardMirror sets a region's mirror aside, so that a new one can be built in its place.
func (s *stores) discardMirror(region string) error {
	return s.setAside(region, s.mirrorDir(region))
}

// retireStore sets aside a store that will not be rebuilt. It also abandons its state sync, and deletes its snapshots,
// which are only copies of its state.
func (s *stores) retireStore(region, dir string) error {
	if err := s.setAside(region, dir); err != nil {
		return err
	}

	_ = os.Remove(follow.LimitPathOf(dir)) // only a mirror has that file
	return errors.Join(s.newStateSync(region, dir, true).Abandon(), s.cfg.Env.RemoveStore(snapshot.PathOf(dir)))
}

// retireMirror sets aside the mirror of a ledger that has ended. dir is relative to the data directory. A failure is
// only logged, because [stores.retireEndedMirrors] tries again at the next start.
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

		// A ledger has ended if its region has left the federation, or now has a ledger that is mirrored in another
		// directory.
		if _, isListed := doc.Region(region); !isListed || dir != datadir.MirrorDir(doc, region) {
			s.retireMirror(region, dir)
		}
	}
}

// readStore opens a closed store read-only, and calls read with a view of it. It implements
// [retention.Pruner.ReadStore].
func (s *stores) readStore(region, dir string, read func(*fsm.View) error) error {
	st, err := s.cfg.Env.OpenStore(dir, pebblestore.Options{Series: fsm.Series(), ReadOnly: true, Logger: s.log})
	if err != nil {
		return err
	}
	return follow.ReadStore(st, s.machineConfig(region), read)
}

// readSetAside calls read with each of the latest stores of a region that are set aside. It implements
// [mirrorquery.Service.ReadAside].
func (s *stores) readSetAside(ctx context.Context, region string, read func(*fsm.View) error) error {
	return s.aside.VisitLatest(ctx, region, func(dir string) error { return s.readStore(region, dir, read) })
}

// Purge deletes the stores of a region that the node has set aside. Only an operator may order that.
func (n *Node) Purge(ctx context.Context, region string) (wire.SetAside, error) {
	return n.stores.aside.Purge(ctx, region)
}
