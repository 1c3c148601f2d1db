package region

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// A received snapshot replaces the state in these steps. Each is durable before the next begins.
//
//	1  close the state machine
//	2  write the snapshot's ID to snapshots/swap; from here on, the swap will be completed
//	3  state -> snapshots/replaced
//	4  snapshots/incoming-ID -> state
//	5  snapshots/pointer = snapshots/incoming-ID.pointer
//	6  remove snapshots/swap
//	7  remove leftovers
//
// After a crash before step 2, the next start keeps the old state and removes the received snapshot. After a later
// crash, it completes the swap before Raft starts. The pointer is never newer than the state, because step 5 follows
// step 4.

// openSnapshots prepares a snapshot store at startup. If a crash has interrupted the swap of the state for a received
// snapshot, it completes that. It then removes temporary files, and reads the pointer, the metadata of the latest
// snapshot.
func openSnapshots(store *snapshotStore) error {
	store.incoming = make(map[string]*snapshotReceiver)
	if err := os.MkdirAll(store.dir, dirMode); err != nil {
		return fmt.Errorf("create the snapshot directory: %w", err)
	}

	id, err := os.ReadFile(store.path(swapName))
	switch {
	case err == nil:
		store.logger.Info("completing the installation of a received snapshot", "id", string(id))
		if err := store.finishSwap(string(id)); err != nil {
			return fmt.Errorf("install snapshot %s: %w", id, err)
		}
	case !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("read the marker file of an interrupted swap: %w", err)
	}

	if err := store.removeLeftovers(); err != nil {
		return err
	}

	current, err := readPointer(store.path(pointerName))
	store.mu.Lock() // Status may already be called
	defer store.mu.Unlock()

	store.current = current
	return err
}

// SwapUnfinished reports whether the installation of a snapshot in a data directory was interrupted. Its state may then
// be old, new or missing. The voter's next start completes the installation.
func SwapUnfinished(dataDir string) (bool, error) {
	return exists(filepath.Join(dataDir, snapshotsName, swapName))
}

// removeLeftovers removes all temporary files and state copies from the snapshot directory. No snapshot may be in
// transit.
func (s *snapshotStore) removeLeftovers() error {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return fmt.Errorf("list the snapshot directory: %w", err)
	}

	for _, e := range entries {
		if isTemporaryName(e.Name()) {
			if err := s.removeStateCopy(s.path(e.Name())); err != nil {
				return err
			}
		}
	}

	return nil
}

// swapState replaces the state directory with a received snapshot, in a way that survives a crash (steps 2 to 7 at the
// top of this file). The state machine must be closed.
func (s *snapshotStore) swapState(id string) error {
	s.mu.Lock()
	_, ok := s.incoming[id]
	s.mu.Unlock()

	if !ok {
		return fmt.Errorf("received snapshot %s not found", id)
	}

	// The old state will be moved to this name, so remove what an earlier swap has left there.
	if err := s.removeStateCopy(s.path(replacedName)); err != nil {
		return err
	}

	// Once this marker exists, the next start completes an interrupted swap.
	if err := s.disk.writeFile(s.path(swapName), []byte(id)); err != nil {
		return err
	}
	if err := s.finishSwap(id); err != nil {
		return err
	}

	s.mu.Lock()
	delete(s.incoming, id)
	s.mu.Unlock()

	// Remove the old state and the received metadata. removeLeftovers would also remove snapshots that are being sent.
	return errors.Join(s.removeStateCopy(s.path(replacedName)),
		s.disk.remove(s.path(incomingPrefix+id+"."+pointerName)))
}

// finishSwap moves a received snapshot into the place of the state, makes its pointer (its Raft metadata) the latest,
// and removes the marker file that says that a swap is in progress (steps 3 to 6 at the top of this file). It may be
// repeated after a crash.
func (s *snapshotStore) finishSwap(id string) error {
	// The ID may come from the marker file, and becomes part of a path.
	if id == "" || strings.ContainsAny(id, "/\\") {
		return fmt.Errorf("the marker file of an interrupted swap contains the invalid name %q", id)
	}

	incoming := s.path(incomingPrefix + id)
	p, err := readPointer(incoming + "." + pointerName)
	if err != nil {
		return err
	}
	if p == nil {
		return fmt.Errorf("the snapshot pointer of an interrupted swap is missing: %w", errDamaged)
	}

	// If the directory is gone, an interrupted attempt has already renamed it.
	hasIncoming, err := exists(incoming)
	if err != nil {
		return err
	}
	if hasIncoming {
		if err := s.replaceState(incoming); err != nil {
			return err
		}
	}

	if err := s.setPointer(p); err != nil {
		return err
	}
	return s.disk.remove(s.path(swapName))
}

// replaceState moves the old state to snapshots/replaced, and renames the directory incoming to the state directory.
func (s *snapshotStore) replaceState(incoming string) error {
	// The old state is already gone after a crash between the two renames.
	hasOldState, err := exists(s.stateDir)
	if err != nil {
		return err
	}
	if hasOldState {
		if err := s.removeStateCopy(s.path(replacedName)); err != nil {
			return err
		}
		if err := s.disk.rename(s.stateDir, s.path(replacedName)); err != nil {
			return err
		}
	}

	return s.disk.rename(incoming, s.stateDir)
}

// setAsideOldState is called before a received snapshot replaces the state. If the sender has pruned ledger entries
// that the old state still has ([Config.LosesEntries]), it passes a copy of the old state to Config.SetAside, which
// preserves it.
func (r *Region) setAsideOldState(old StateMachine) error {
	if r.cfg.LosesEntries == nil {
		return nil
	}
	if loses, err := r.cfg.LosesEntries(old); err != nil || !loses {
		return err
	}

	// Build the copy under a name that the next start removes, so that an unfinished copy is never mistaken for a
	// complete one.
	s := r.snapshots
	unfinished := s.path(replacedName)
	if err := s.removeStateCopy(unfinished); err != nil {
		return err
	}
	if err := old.Checkpoint(unfinished); err != nil {
		return err
	}

	s.logger.Warn("setting the old state aside because the leader has pruned entries that this voter still has",
		"entries", old.Size())
	return r.cfg.SetAside(unfinished)
}
