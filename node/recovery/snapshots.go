package recovery

import (
	"context"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/entry"
)

// After a readmission, the other regions begin new mirrors. If the ledger is pruned, these need a snapshot. A node
// writes one only for a certificate, and the next certificate needs those mirrors. So a recovery must bring a snapshot
// from before the disaster. See docs/design/reasons.md#a-recovery-reads-mirrors.

// ErrNoSnapshot explains [Report.NoSnapshot]. The region can continue, but may never be attested again.
var ErrNoSnapshot = errors.New("this node has pruned its ledger and has no snapshot. The other regions cannot " +
	"build new mirrors without one, so they could not attest this region again: " +
	"recover from a backup or from another node instead")

// lacksSnapshot reports whether a region of a federation needs a snapshot, and [keepSnapshots] would find none. It
// changes nothing.
func lacksSnapshot(dir *datadir.DataDir, machine *fsm.Machine) (bool, error) {
	// A region that is alone certifies its own next checkpoint.
	if len(machine.ActiveDocument().Regions) == 1 {
		return false, nil
	}

	stores := []string{datadir.DirState}
	if !dir.Votes() {
		stores = append(stores, datadir.DirFollow)
	}

	return fsm.Query(machine, func(v *fsm.View) (bool, error) {
		if first, err := v.Ledger().First(); err != nil || first == 0 {
			return false, err
		}
		for _, name := range stores {
			if list, err := snapshotsOf(dir, name).Compatible(v.Ledger()); err != nil || len(list) > 0 {
				return false, err
			}
		}

		// A new one can be written as long as the machine has the state of its latest certificate.
		err := v.WithCertifiedView(func(*fsm.View, *entry.UnsignedCheckpoint) error { return nil })
		if errors.Is(err, fsm.ErrNoCheckpoint) {
			return true, nil
		}
		return false, err
	})
}

// keepSnapshots gives the voter that a data directory is about to become a snapshot of its ledger. It can be repeated.
// A read replica keeps its own snapshots, because it can start as before until the recovery is installed.
func keepSnapshots(ctx context.Context, dir *datadir.DataDir, machine *fsm.Machine) error {
	kept := snapshotsOf(dir, datadir.DirState)
	if !dir.Votes() {
		if err := copySnapshots(machine, snapshotsOf(dir, datadir.DirFollow), kept); err != nil {
			return fmt.Errorf("copy the snapshots: %w", err)
		}
	}
	return saveSnapshot(ctx, machine, kept)
}

func snapshotsOf(dir *datadir.DataDir, storeName string) *snapshot.Dir {
	return snapshot.NewDir(snapshot.PathOf(dir.Path(storeName)))
}

// copySnapshots copies the intact snapshots that belong to a ledger.
func copySnapshots(machine *fsm.Machine, from, to *snapshot.Dir) error {
	list, err := fsm.Query(machine, func(v *fsm.View) ([]snapshot.Info, error) { return from.Compatible(v.Ledger()) })
	if err != nil {
		return err
	}

	for i := range list {
		file, err := from.Open(list[i].Size)
		if err != nil {
			return err
		}

		if _, err = to.Add(file); errors.Is(err, snapshot.ErrInvalid) {
			err = nil
		}
		if err := errors.Join(err, file.Close()); err != nil {
			return err
		}
	}
	return nil
}

// saveSnapshot writes the snapshot of a pruned ledger's latest certificate, if it is due and the machine still has that
// state.
func saveSnapshot(ctx context.Context, machine *fsm.Machine, to *snapshot.Dir) error {
	first, err := fsm.Query(machine, func(v *fsm.View) (int64, error) { return v.Ledger().First() })
	if err != nil || first == 0 {
		return err
	}

	_, err = to.Update(ctx, machine)
	return err
}

// saveSnapshotOf is [saveSnapshot] for a closed store that ends with its latest certificate. Once an entry follows,
// that state is gone.
func saveSnapshotOf(ctx context.Context, storeDir, region string, to *snapshot.Dir) error {
	return withStore(osEnv{}, storeDir, func(st store.Store) error {
		machine, err := fsm.Open(st, fsm.Config{Region: region})
		if err != nil {
			return err
		}

		return errors.Join(saveSnapshot(ctx, machine, to), machine.Close())
	})
}
