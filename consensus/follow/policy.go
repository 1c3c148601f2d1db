package follow

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// peers returns the peers from which the mirror fetches entries: the known voters of its region. If none of them is
// connected and the mirror lacks cosigned or certified entries, it appends the other voters of this node's region,
// which have mirrors too. The known voters may all have been replaced, and only the missing entries name their
// successors.
func (m *Mirror) peers() []peer.ID {
	cfg := &m.parent.cfg
	ids := cfg.Peers(m.region)
	if slices.ContainsFunc(ids, cfg.Connected) {
		return ids
	}

	wantedSize := cfg.Certified(m.region)
	size := m.Status().Size

	// The lock covers all that this region has cosigned. If it cannot be read, use only the certified size.
	if lock, err := m.attestationLock(); err == nil {
		wantedSize = max(wantedSize, lock.Size)
	}
	if size >= wantedSize {
		return ids
	}
	return append(slices.Clip(ids), cfg.LocalVoters()...)
}

// attestationLock returns the lock of this node's region on the mirrored ledger: the size and root that it has
// committed to. The region cosigns only checkpoints that extend it.
func (m *Mirror) attestationLock() (checkpoint.TreeHead, error) {
	lock, err := fsm.Query(m.parent.cfg.Own, func(own *fsm.View) (*attestation.Lock, error) {
		return own.Attestation().Lock(m.region)
	})
	if err != nil {
		return checkpoint.TreeHead{}, err
	}
	return lock.Head, nil
}

// EntriesToKeep implements [MirrorsConfig.Keep]. It returns how many entries of mirror must survive a rebuild. That is
// the largest prefix that is certified, that this node's region has voted for (cosigned), or that is its lock.
// certified is the latest certified checkpoint, and may be nil. readOwn reads the state of this node's region.
//
// The lock counts even if it is beyond the certificate. If region ever rejoins with new keys, this region needs a
// consistency proof that reaches the lock.
func EntriesToKeep(
	region string, mirror *fsm.View, certified *checkpoint.Checkpoint, readOwn func(func(*fsm.View) error) error,
) (keep int64, err error) {
	var heads []checkpoint.TreeHead
	if certified != nil {
		heads = append(heads, checkpoint.HeadOf(certified))
	}

	var verified bool
	err = readOwn(func(own *fsm.View) error {
		doc, err := own.Document()
		if err != nil {
			return err
		}
		if _, verified, err = mirror.VerifiedFrom(doc); err != nil {
			return err
		}

		lock, err := own.Attestation().Lock(region)
		if err != nil {
			return err
		}

		heads = append(heads, lock.Head)

		// A lagging mirror may not contain the lock yet, but still contain an earlier vote.
		for _, note := range lock.Votes {
			vote, err := checkpoint.ParseUnverified(note)
			if err != nil {
				return err
			}
			heads = append(heads, checkpoint.HeadOf(vote))
		}
		return nil
	})
	if err != nil {
		return 0, err
	}

	for _, head := range heads {
		err := mirror.Contains(head)
		if err == nil {
			keep = max(keep, head.Size)
		} else if !fsm.IsUnproven(err) {
			return 0, err
		}
	}

	// Only certified entries are ever pruned, so the pruned prefix must be kept too. That does not hold if the mirror
	// started from a snapshot that is not verified under the active keys, because retired keys may have forged it.
	if !verified {
		return keep, nil
	}
	pruned, err := mirror.Ledger().First()
	return max(keep, pruned), err
}

// retainedHead returns the size and root of the prefix of the mirror v that must be kept because it was cosigned or
// certified, or the zero value if there is none; see [MirrorsConfig.Keep].
func (m *Mirror) retainedHead(v *fsm.View) (checkpoint.TreeHead, error) {
	keep, err := m.parent.cfg.Keep(m.region, v)
	if err != nil || keep == 0 {
		return checkpoint.TreeHead{}, err
	}

	root, err := v.Ledger().Root(keep)
	return checkpoint.TreeHead{Size: keep, Root: root}, err
}

// LimitPathOf returns the file with the size limit of the mirror in storeDir. It is on disk, or a mirror could grow
// further after each restart, and it is outside of the store, which can be replaced.
func LimitPathOf(storeDir string) string { return storeDir + ".limit" }

// PauseReason implements [MirrorsConfig.Pause] for the mirror of region in dir. It returns why the mirror must not
// grow, or "".
//
// A mirror is paused if there is evidence that its region has signed conflicting statements, or if it exceeds its size
// limit. Its size includes its snapshots and the earlier mirrors of that region, which were set aside instead of
// deleted and take asideBytes. A mirror that is larger than the free space may grow only by an equal share of that
// space, among all regions of the federation. So a region that writes or starts over endlessly cannot stop this region
// or the other mirrors.
func PauseReason(
	region, dir string, regions int, asideBytes int64, own fsm.ViewOpener, freeBytes func() (int64, error),
) string {
	hasEvidence, err := fsm.Query(own, func(v *fsm.View) (bool, error) { return hasCredibleEvidence(v, region) })
	if err == nil && hasEvidence {
		return "there is evidence against that region: it signed two conflicting statements"
	}

	free, err := freeBytes()
	if err != nil {
		return "" // the disk monitor reports this
	}

	used := dirBytes(dir) + dirBytes(syncDirOf(dir)) + dirBytes(snapshot.PathOf(dir))
	total := used + asideBytes
	oldLimit := readSize(LimitPathOf(dir))
	limit := total + free/int64(regions)

	// Any region lowers the free space. That reduces the room that this mirror has left, but never puts the limit below
	// its size, so only its own growth pauses it.
	isOverQuota := total > free
	if isOverQuota {
		limit = min(limit, oldLimit)
	}

	// Only a mirror that is over its quota would pause if a crash lost the file. A failed write is retried next time.
	if limit != oldLimit {
		_ = durable.Swap(LimitPathOf(dir), strconv.AppendInt(nil, limit, 10), 0o600, isOverQuota /* sync */)
	}

	switch {
	case total <= limit:
		return ""
	case asideBytes == 0:
		return fmt.Sprintf("the mirror uses %d MiB and only %d MiB is free: free up disk space", used>>20, free>>20)
	default:
		return fmt.Sprintf("the mirror uses %d MiB, %d MiB is set aside and only %d MiB is free: free up disk "+
			"space or run `bizra ledger purge %s`", used>>20, asideBytes>>20, free>>20, region)
	}
}

// readSize returns the number in a file, or 0 if the file is missing or damaged.
func readSize(path string) int64 {
	text, _ := os.ReadFile(path) //nolint:gosec // in the data directory
	size, _ := strconv.ParseInt(string(text), 10, 64)
	return size
}

// hasCredibleEvidence reports whether this node's region, whose state is own, has evidence that region signed
// conflicting statements, and whether that evidence is plausible.
func hasCredibleEvidence(own *fsm.View, region string) (bool, error) {
	if hasEvidence, err := own.Attestation().HasEvidence(region); err != nil || !hasEvidence {
		return false, err
	}

	doc, err := own.Document()
	if err != nil {
		return false, err
	}

	accused := 0
	for _, name := range doc.RegionNames() {
		hasEvidence, err := own.Attestation().HasEvidence(name)
		if err != nil {
			return false, err
		}
		if hasEvidence {
			accused++
		}
	}

	// Evidence against more regions than may be Byzantine suggests that it was forged with keys that were retired
	// without this region knowing. It can learn that only from its mirrors of the other ledgers, so the caller must not
	// pause them. The accused regions still get no cosignatures.
	return accused <= max(1, federation.FaultsTolerated(len(doc.Regions))), nil
}

// dirBytes returns the total size of the files in and below dir. It ignores files that are removed meanwhile.
func dirBytes(dir string) (total int64) {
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
