package attachmentstore

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/protocol/entry"
)

// ErrDamaged means that a file has lost attachments that no erasure covers, or may have.
var ErrDamaged = errors.New("is missing or damaged")

// errBadRecord is the result of a scan that has found damage. [Store.withSegmentFile] turns it into [ErrDamaged].
var errBadRecord = errors.New("bad record")

func newDamageError(dir, name string) error {
	return fmt.Errorf("attachment file %s %w", filepath.Join(dir, name), ErrDamaged)
}

// segmentPattern names the file of a segment whose range of ledger entries is not known.
func segmentPattern(number uint32) string { return fmt.Sprintf("%08d*", number) }

// ignoreDamage returns err, unless it matches [ErrDamaged].
func ignoreDamage(err error) error {
	if errors.Is(err, ErrDamaged) {
		return nil
	}
	return err
}

// Damage returns the error of the oldest segment that is known to be damaged, or nil. It never waits for the disk.
func (s *Store) Damage() error {
	if damage := s.damage.Load(); damage != nil {
		return *damage
	}
	return nil
}

// publishDamage updates the result of [Store.Damage]. The caller must hold mu.
func (s *Store) publishDamage() {
	damage := s.manifestDamage
	for _, seg := range s.segments {
		damage = cmp.Or(damage, seg.damage)
	}
	s.damage.Store(&damage)
}

// noteDamage marks a segment as damaged if err, the result of using its file, shows that. It then returns an error that
// matches [ErrDamaged], and otherwise err.
func (s *Store) noteDamage(number uint32, err error) error {
	isUnreadable := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EIO)
	if !isUnreadable && !errors.Is(err, errBadRecord) {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	// Pruning overwrites a file, so a segment that was pruned during the read is not damaged.
	seg := s.findSegment(number)
	if seg == nil {
		return nil
	}

	damage := newDamageError(s.dir, seg.name())
	if errors.Is(err, syscall.EIO) {
		damage = fmt.Errorf("%w: %w", damage, syscall.EIO)
	}
	s.setDamage(seg, damage)
	return damage
}

// setDamage records that a segment is damaged, or that it is intact if damage is nil. The caller must hold mu.
func (s *Store) setDamage(seg *segment, damage error) {
	if (seg.damage == nil) == (damage == nil) {
		return
	}

	seg.damage = damage
	s.publishDamage()
	_ = s.writeManifest() // the next sync tries again, and reports the error
	if damage != nil {
		s.OnDamage(damage)
	}
}

// recordVisitor is called with a record and its offset in the file. It reports whether it has found the body damaged.
type recordVisitor func(offset int64, rec *parsedRecord) (isDamaged bool)

var readBuffers sync.Pool //nolint:gochecknoglobals // scratch memory

// scanRecords calls visit for each record in the bytes [start, end) of a file. It returns errBadRecord if they are not
// all complete records, or if visit reports damage. It visits the records up to the first damaged header in any case.
func scanRecords(file *os.File, start, end int64, visit recordVisitor) error {
	buffer, isReused := readBuffers.Get().(*[]byte)
	if !isReused {
		buffer = new([]byte)
	}
	defer readBuffers.Put(buffer)
	*buffer = slices.Grow((*buffer)[:0], int(end-start))

	content := (*buffer)[:end-start]
	n, err := file.ReadAt(content, start)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	isDamaged := false
	parsed := forEachRecord(content[:n], func(offset int, rec *parsedRecord) {
		isDamaged = visit(start+int64(offset), rec) || isDamaged
	})
	if isDamaged || parsed < len(content) {
		return errBadRecord
	}
	return nil
}

// scanSegment is [scanRecords] for a whole segment, which must be finalized or come from [Store.listSegments]. If it
// finds damage, it marks the segment, and returns [ErrDamaged].
func (s *Store) scanSegment(seg *segment, visit recordVisitor) error {
	return s.withSegmentFile(seg.number, os.O_RDONLY, func(file *os.File) error {
		if info, err := file.Stat(); err == nil && seg.finalized && info.Size() > seg.size {
			return errBadRecord
		}
		return scanRecords(file, 0, seg.size, visit)
	})
}

// isWrong reports whether a record has lost its text, or still has one that is erased, as in an older copy of its file.
func (s *Store) isWrong(_ int64, rec *parsedRecord) bool {
	if s.isErased(rec) {
		return !rec.isZeroed()
	}
	return !rec.isIntact()
}

// verifySegments reads all segments of a store that is not in use. It marks exactly those as damaged that have a record
// for which isDamaged is true, and returns the error of the first.
func (s *Store) verifySegments(isDamaged recordVisitor) error {
	for _, seg := range s.segments {
		s.setDamage(seg, nil)
		if err := ignoreDamage(s.scanSegment(seg, isDamaged)); err != nil {
			return err
		}
	}
	return s.Damage()
}

// RecheckDamaged reads the damaged segments again, and clears the mark of those that have lost nothing. That happens
// if an erasure has overwritten the damaged text, or if a read error was temporary. Call [Store.Forbid] first.
func (s *Store) RecheckDamaged() {
	for _, listed := range s.listSegments() {
		if listed.damage == nil || s.scanSegment(&listed, s.isWrong) != nil {
			continue
		}

		s.mu.Lock()
		if seg := s.findSegment(listed.number); seg != nil {
			s.setDamage(seg, nil)
		}
		s.mu.Unlock()
	}
}

// Verify reads all attachments of a stopped voter, and returns [ErrDamaged] if any is lost. erasures must list every
// erasure in its ledger. It changes no file. Even with that error, it returns the digests of the staged attachments,
// which the next start restores to the permanent store.
func (l *Log) Verify(erasures []entry.Erasure) (staged map[[32]byte]bool, err error) {
	staged = map[[32]byte]bool{}
	err = l.forEachStagedEntry(l.releasedIndex+1, math.MaxUint64, func(_ *raft.Log, location Location) error {
		block, err := l.readStaged(location)
		forEachRecord(block, func(_ int, rec *parsedRecord) { staged[rec.digest] = true })
		return err
	})
	if err == nil {
		err = l.checkStoreExists()
	}
	if err == nil {
		err = verifyStore(l.dir, erasures)
	}
	return staged, err
}

// verifyStore makes the checks of [Open] without changing a file, and then reads every segment.
func verifyStore(dir string, erasures []entry.Erasure) error {
	store, err := ReadStopped(dir, erasures)
	if err != nil {
		return err
	}
	cursor, err := store.readErasureCursor()
	if err != nil {
		return err
	}

	// The voter completes the later erasures when it starts.
	isPending := func(e entry.Erasure) bool { return e.Index > cursor }
	completed := entry.NewErasureSet(slices.DeleteFunc(slices.Clone(erasures), isPending))
	return store.verifySegments(func(offset int64, rec *parsedRecord) bool {
		return store.isWrong(offset, rec) && (!store.isErased(rec) || rec.isCoveredBy(completed))
	})
}
