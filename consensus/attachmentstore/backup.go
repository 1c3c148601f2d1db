package attachmentstore

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/bizra/bizra/protocol/entry"
)

// A backup's store differs from a voter's in two ways. It opens despite damage, because a repair needs what is intact.
// And other processes read it while it is written, so its manifest lists only finalized segments, which never move.

// OpenBackup opens the store of a backup for writing. [Store.Damage] then reports a file that is missing or has the
// wrong size. A new store has no manifest either, until [Store.RenewManifest] writes one.
func OpenBackup(dir string) (*Store, error) {
	store, leftovers, err := loadBackup(dir)
	if err == nil && len(leftovers) > 0 {
		if err = store.moveLeftovers(leftovers); err == nil {
			store, _, err = loadBackup(dir)
		}
	}
	if err == nil {
		store.hasManifest = store.manifestDamage == nil // a new manifest would hide what is missing
		err = store.recoverFromCrash()
	}
	if err == nil {
		err = store.Sync()
	}
	if err != nil {
		return nil, fmt.Errorf("open attachments: %w", err)
	}
	return store, nil
}

// moveLeftovers marks each open copy of a finalized segment for removal, or puts it in the place of a missing file.
func (s *Store) moveLeftovers(leftovers []*segment) error {
	for _, seg := range leftovers {
		target := s.tombstonePath(seg.number)
		if twin := s.findSegment(seg.number); twin != nil {
			if _, err := os.Stat(s.path(twin)); errors.Is(err, fs.ErrNotExist) {
				target = s.path(twin)
			}
		}
		if err := os.Rename(s.path(seg), target); err != nil {
			return err
		}
	}
	return nil
}

// EraseBehindDamage is [Store.Erase] for a backup with damaged files, which may hide an erased text. It salvages them,
// but keeps them in the manifest, so that reads of their entries fail until a repair.
func (s *Store) EraseBehindDamage(erasures []entry.Erasure, from int64, isSigned SignedFunc) error {
	damaged := slices.DeleteFunc(slices.Clone(s.segments), func(seg *segment) bool { return seg.damage == nil })
	if _, err := s.Salvage(isSigned); err != nil {
		return err
	}
	if _, err := s.Erase(erasures, from); err != nil {
		return err
	}

	s.segments = append(s.segments, damaged...)
	slices.SortFunc(s.segments, compareNumbers)
	s.publishDamage()
	return s.writeManifest()
}

// RenewManifest makes a backup's manifest list the files that the store has now.
func (s *Store) RenewManifest() error {
	s.hasManifest = true
	s.isManifestStale = true
	s.manifestDamage = nil
	s.publishDamage()
	return s.Sync()
}

// Verify reads all files of a backup, and returns [ErrDamaged] if one has lost a record. Call [Store.Forbid] first.
func (s *Store) Verify() error {
	return s.verifySegments(func(_ int64, rec *parsedRecord) bool { return !rec.isIntact() && !s.isErased(rec) })
}

// ReadBackup returns the store of a backup for [Store.ReadRange], while another process may be writing. It reads only
// the manifest, and changes nothing. Call [Store.Forbid] or [Store.AssumeErased] next.
func ReadBackup(dir string) (*Store, error) {
	store := newStore(dir)

	var err error
	store.segments, err = readListedSegments(dir)
	return store, err
}

// AssumeErased makes reads omit a text that is all zeros, instead of failing. It is for a reader that does not know
// the ledger's erasures.
func (s *Store) AssumeErased() { s.assumesErased = true }

// LastEntry returns the highest ledger entry that has an attachment, or 0.
func (s *Store) LastEntry() (last int64) {
	for _, seg := range s.listSegments() {
		last = max(last, seg.last)
	}
	return last
}

// readListedSegments returns the segments in a backup's manifest, by number.
func readListedSegments(dir string) (segments []*segment, err error) {
	var manifest map[uint32]manifestEntry
	err = readChecksummed(filepath.Join(dir, manifestName), &manifest)
	if errors.Is(err, fs.ErrNotExist) {
		err = newDamageError(dir, manifestName)
	}
	if err != nil {
		return nil, err
	}

	for number, listed := range manifest {
		segments = append(segments, &segment{
			number: number, first: listed.First, last: listed.Last, finalized: true, size: listed.SyncedSize,
		})
	}
	slices.SortFunc(segments, compareNumbers)
	return segments, nil
}

func compareNumbers(a, b *segment) int { return cmp.Compare(a.number, b.number) }

// loadBackup returns a store with the segments that are listed or present. It changes nothing. leftovers are the open
// files of segments that were finalized since. A copy of a backup has them if its tool never deletes a file.
func loadBackup(dir string) (store *Store, leftovers []*segment, err error) {
	// The manifest comes first, because a writer lists a file after it has created it.
	listed, manifestErr := readListedSegments(dir)
	store, err = load(dir)
	if err := cmp.Or(ignoreDamage(manifestErr), err); err != nil {
		return nil, nil, err
	}

	isFinalized := map[uint32]bool{}
	for _, seg := range slices.Concat(listed, store.segments) {
		isFinalized[seg.number] = isFinalized[seg.number] || seg.finalized
	}
	store.segments = slices.DeleteFunc(store.segments, func(seg *segment) bool {
		isLeftover := !seg.finalized && isFinalized[seg.number]
		if isLeftover {
			leftovers = append(leftovers, seg)
		}
		return isLeftover
	})

	var absent []*segment
	for _, want := range listed {
		if at, isPresent := slices.BinarySearchFunc(store.segments, want, compareNumbers); isPresent {
			if seg := store.segments[at]; seg.size != want.size {
				seg.size = want.size
				seg.damage = newDamageError(dir, seg.name())
			}
			continue
		}

		// A tombstone shows that a crash has interrupted the file's removal.
		if _, err := os.Stat(store.tombstonePath(want.number)); err != nil {
			want.damage = newDamageError(dir, want.name())
			absent = append(absent, want)
		}
		store.lastNumber = max(store.lastNumber, want.number)
	}
	store.segments = append(store.segments, absent...)
	slices.SortFunc(store.segments, compareNumbers)

	store.isBackup = true
	store.isManifestStale = len(listed) != len(store.segments)
	store.manifestDamage = manifestErr
	store.publishDamage()
	return store, leftovers, nil
}

// InspectedRecord is a record that [InspectBackup] has found.
type InspectedRecord struct {
	Entry  int64
	Sum    [sha256.Size]byte
	Intact bool
}

// InspectBackup calls visit for each record of a backup that no erasure covers, except those behind a damaged header.
// It returns an error for each file that is missing, is damaged, or has an erased text. It changes nothing.
func InspectBackup(dir string, erasures []entry.Erasure, visit func(InspectedRecord)) (faults []error) {
	return InspectBackupRange(dir, 0, math.MaxInt64, erasures, visit)
}

// InspectBackupRange is [InspectBackup] for the ledger entries from first up to end, and the files that have them.
func InspectBackupRange(
	dir string, first, end int64, erasures []entry.Erasure, visit func(InspectedRecord),
) (faults []error) {
	store, _, err := loadBackup(dir)
	if err != nil {
		return []error{err}
	}
	if store.manifestDamage != nil {
		faults = append(faults, store.manifestDamage)
	}

	store.Forbid(erasures)
	inspect := func(offset int64, rec *parsedRecord) (isDamaged bool) {
		if rec.entry < first || rec.entry >= end {
			return false
		}
		if store.isErased(rec) {
			return store.isWrong(offset, rec)
		}

		isIntact := rec.isIntact()
		visit(InspectedRecord{Entry: rec.entry, Sum: rec.digest, Intact: isIntact})
		return !isIntact
	}

	for _, seg := range store.segments {
		if !seg.finalized {
			continue // a run is writing it, or was interrupted
		}
		if seg.first <= seg.last && (seg.last < first || seg.first >= end) {
			continue
		}
		if err := store.scanSegment(seg, inspect); err != nil {
			faults = append(faults, err)
		}
	}
	return faults
}
