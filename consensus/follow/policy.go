package follow

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/checkpoint"
)

// peers returns the peers from which the mirror gets entries: the known voters of its region. Only that region's ledger
// names later voters. If the mirror lacks voted or certified entries and none of the known voters is connected, it also
// asks the other voters of this node's region, which have mirrors too.
func (c *Mirror) peers() []peer.ID {
	cfg := &c.set.cfg
	ids := cfg.Peers(c.region)
	if slices.ContainsFunc(ids, cfg.Connected) {
		return ids
	}

	wanted := cfg.Certified(c.region)
	has := c.Status().Size
	// If this region has not voted for the other one, the certified size decides.
	_ = fsm.WithView(cfg.Own, func(own *fsm.View) error {
		lock, err := own.Lock(c.region)
		if err == nil {
			wanted = max(wanted, lock.Last.Size)
		}
		return err
	})
	if has >= wanted {
		return ids
	}
	return append(slices.Clip(ids), cfg.LocalVoters()...)
}

// EntriesToKeep computes the result of [MirrorsConfig.Keep] for the mirror v. It compares the mirror with the newest
// certified checkpoint, which may be nil. If the mirror is shorter, it uses the last vote of this node's region that
// the mirror reaches. readOwn reads that region's state.
func EntriesToKeep(
	region string, v *fsm.View, certified *checkpoint.Checkpoint, readOwn func(func(*fsm.View) error) error,
) (keep int64, err error) {
	size, err := v.Ledger().Size()
	if err != nil {
		return 0, err
	}

	held := func(c *checkpoint.Checkpoint) (int64, error) {
		root, err := v.Ledger().Root(c.Size)
		if errors.Is(err, fsm.ErrPruned) {
			return v.Ledger().First() // only certified entries are pruned
		}
		if root != c.Root {
			return 0, err
		}
		return c.Size, err
	}
	if certified != nil && certified.Size <= size {
		return held(certified)
	}

	err = readOwn(func(own *fsm.View) error {
		lock, err := own.Lock(region)
		if errors.Is(err, fsm.ErrNotFound) {
			return nil
		}
		if err != nil {
			return err
		}

		for _, note := range slices.Backward(lock.Notes) {
			c, err := fsm.UnverifiedCheckpoint(note)
			if err != nil {
				return err
			}
			if c.Size <= size {
				keep, err = held(c)
				return err
			}
		}

		return nil
	})

	return keep, err
}

// bound returns the checkpoints that a snapshot must extend to replace the mirror v: those of this region's lock, and
// the part of the mirror that must be kept.
func (c *Mirror) bound(v *fsm.View) (bound []checkpoint.Checkpoint, err error) {
	keep, err := c.set.cfg.Keep(c.region, v)
	if err != nil {
		return nil, err
	}
	if keep > 0 {
		root, err := v.Ledger().Root(keep)
		if err != nil {
			return nil, err
		}
		bound = append(bound, checkpoint.Checkpoint{Size: keep, Root: root})
	}

	lock, err := fsm.Query(c.set.cfg.Own, func(own *fsm.View) (*fsm.Lock, error) { return own.Lock(c.region) })
	if errors.Is(err, fsm.ErrNotFound) {
		return bound, nil
	}
	if err != nil {
		return nil, err
	}

	for _, note := range slices.Concat(lock.Notes, lock.Taken) {
		locked, err := fsm.UnverifiedCheckpoint(note)
		if err != nil {
			return nil, err
		}
		bound = append(bound, *locked)
	}
	return bound, nil
}

// PauseReason computes the result of [MirrorsConfig.Pause] for the mirror in dir. It pauses the mirror of a region with
// evidence against it, and a mirror that is larger than the free space that is left. So a region that records without
// end cannot stop this region or the other mirrors.
func PauseReason(region, dir string, own fsm.ViewOpener, freeBytes func() (int64, error)) string {
	hasEvidence, err := fsm.Query(own, func(v *fsm.View) (bool, error) { return v.HasEvidence(region) })
	if err == nil && hasEvidence {
		return "there is evidence against that region: it signed two statements that contradict each other"
	}

	free, err := freeBytes()
	if err != nil {
		return "" // the disk monitor reports this
	}
	if used := folderBytes(dir) + folderBytes(syncDirOf(dir)); used > free {
		return fmt.Sprintf("its mirror takes %d MiB, and %d MiB are free on this disk: make room", used>>20, free>>20)
	}
	return ""
}

// folderBytes returns the size of the files in a folder. It ignores files that are removed meanwhile.
func folderBytes(dir string) (total int64) {
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil //nolint:nilerr // it was removed
		}
		if info, err := d.Info(); err == nil {
			total += info.Size()
		}
		return nil
	})
	return total
}
