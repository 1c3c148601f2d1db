package attachmentstore

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/bizra/bizra/protocol/entry"
)

const erasureCursorName = "erased" // a file with the ledger index of the last completed erasure

// Forbid prevents erased attachments from being stored again. erasures must list every erasure in the ledger.
func (s *Store) Forbid(erasures []entry.Erasure) {
	s.erased.Store(entry.NewErasureSet(erasures))
}

// IsForbidden reports whether the attachment with this SHA-256 was erased by digest from the entry with this index,
// according to the erasures that were passed to [Store.Forbid].
func (s *Store) IsForbidden(index int64, sum [32]byte) bool {
	return s.erased.Load().Covers(index, "", "", sum)
}

// isErased reports whether one of the ledger's erasures covers a record. Only that tells an erased body from a damaged
// one. Call it after reading the record, because an erasure is forbidden before it overwrites anything.
func (s *Store) isErased(rec *parsedRecord) bool {
	return rec.isCoveredBy(s.erased.Load()) || (s.assumesErased && rec.isZeroed())
}

// withoutErased returns a block of encoded records without those that the ledger has erased; see [Store.Forbid].
func (s *Store) withoutErased(block []byte) []byte {
	erased := s.erased.Load()
	kept := make([]byte, 0, len(block))
	forEachRecord(block, func(offset int, rec *parsedRecord) {
		if !rec.isCoveredBy(erased) {
			kept = append(kept, block[offset:offset+rec.size]...)
		}
	})
	return kept
}

// Erase overwrites the attachments (texts) that the ledger orders to be erased and that are still in the store, and
// returns their number. erasures must list every erasure in the ledger, in order. Erase skips those that an earlier
// call has completed, unless their ledger index is at least from. When it returns without an error, no file of this
// store contains an erased attachment. If damage may hide one, it erases all others, and returns [ErrDamaged].
func (s *Store) Erase(erasures []entry.Erasure, from int64) (count int, err error) {
	s.eraseMu.Lock()
	defer s.eraseMu.Unlock()

	// Forbid first, so that a concurrent append cannot add a record behind the scan below.
	s.Forbid(erasures)
	if len(erasures) == 0 {
		return 0, nil
	}

	latest := erasures[len(erasures)-1].Index

	// The cursor is the ledger index of the last completed erasure.
	cursor, err := s.readErasureCursor()
	cursor = min(cursor, from-1)
	if err != nil || cursor >= latest {
		return 0, err
	}

	var due []entry.Erasure
	for i := range erasures {
		if erasures[i].Index > cursor {
			due = append(due, erasures[i])
		}
	}

	count, err = s.eraseInSegments(due)
	if err = errors.Join(err, s.removeTombstones()); err != nil {
		return count, fmt.Errorf("erase attachments: %w", err)
	}
	return count, s.writeErasureCursor(latest)
}

// eraseInSegments overwrites the attachments that the erasures cover, and returns their number. It continues after a
// damaged segment, and then returns [ErrDamaged]. The caller must hold eraseMu.
func (s *Store) eraseInSegments(erasures []entry.Erasure) (count int, damage error) {
	erased := entry.NewErasureSet(erasures)
	due := entryRange{erasures[0].Index, erasures[len(erasures)-1].Index}

	for i, seg := range s.listSegments() {
		if seg.digestPrefixes != nil && (seg.erasedFor == due || !mayCover(erasures, seg.digestPrefixes)) {
			continue
		}

		n, prefixes, err := s.eraseInSegment(&seg, erased)
		count += n
		if ignoreDamage(err) != nil {
			return count, err
		}
		damage = cmp.Or(damage, err)

		// The scan is incomplete if the segment is damaged, or if it can still grow.
		if err == nil && seg.finalized {
			s.mu.Lock()
			s.segments[i].digestPrefixes = prefixes // no segment is pruned during an erasure
			s.segments[i].erasedFor = due
			s.mu.Unlock()
		}
	}
	return count, damage
}

// mayCover reports whether erasures may cover a record of a segment. Agents delete single memories (stored notes) by
// digest, and digestPrefixes has the first bytes of the digests of those records that may be memories. It says nothing
// about other records, so the result is true if anything but memories is erased.
func mayCover(erasures []entry.Erasure, digestPrefixes map[[4]byte]bool) bool {
	mayBeInSegment := func(m entry.MemoryAttachment) bool { return digestPrefixes[[4]byte(m.Text[:])] }

	return slices.ContainsFunc(erasures, func(e entry.Erasure) bool {
		erasesOthers := len(e.Attachments) > 0 || e.Session != "" || e.Agent != ""
		return erasesOthers || slices.ContainsFunc(e.Memories, mayBeInSegment)
	})
}

// eraseInSegment overwrites the attachments in a segment file that the erasures cover, and returns their number. It
// also returns the digest prefixes of the attachments outside of sessions, which may be agents' memories (stored
// notes). With those, the later deletion of a memory can skip this segment.
func (s *Store) eraseInSegment(
	seg *segment, erased *entry.ErasureSet,
) (count int, prefixes map[[4]byte]bool, err error) {
	prefixes = map[[4]byte]bool{}
	collectAndMatch := func(rec *parsedRecord) bool {
		if len(rec.session) == 0 {
			prefixes[[4]byte(rec.digest[:])] = true
		}
		return rec.isCoveredBy(erased)
	}

	err = s.withSegmentFile(seg.number, os.O_RDWR, func(file *os.File) (err error) {
		count, err = zeroMatchingBodies(file, seg.size, collectAndMatch)
		return err
	})
	return count, prefixes, err
}

// zeroMatchingBodies durably zeroes the bodies of the matching records in a segment file, and returns how many were not
// zero yet. It calls match for every record. Headers stay, so that the file can still be parsed.
func zeroMatchingBodies(file *os.File, size int64, match func(rec *parsedRecord) bool) (count int, err error) {
	matched := false
	scanErr := scanRecords(file, 0, size, func(offset int64, rec *parsedRecord) (isDamaged bool) {
		if !match(rec) {
			return false
		}
		matched = true

		// Test for zeros, not for the hash. A damaged or half-erased body fails its hash, but is still partly readable.
		if !rec.isZeroed() {
			count++
			err = errors.Join(err, zeroRange(file, offset+int64(rec.headerBytes), offset+int64(rec.size)))
		}
		return false
	})

	// Sync even if nothing was written now. The zeros of a killed process may be only in the page cache.
	if matched {
		err = errors.Join(err, file.Sync())
	}
	return count, cmp.Or(err, scanErr)
}

// readErasureCursor returns the ledger index of the last completed erasure, or -1 if none is known.
func (s *Store) readErasureCursor() (cursor int64, err error) {
	err = readChecksummed(filepath.Join(s.dir, erasureCursorName), &cursor)

	// A damaged cursor loses nothing, because erasures can be repeated.
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, ErrDamaged) {
		return -1, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read erasure records: %w", err)
	}
	return cursor, nil
}

// writeErasureCursor durably records that all erasures up to this ledger entry are complete.
func (s *Store) writeErasureCursor(entry int64) error {
	if len(s.listSegments()) == 0 {
		return nil // the directory may not exist, and the next start has nothing to scan
	}
	if err := writeChecksummed(filepath.Join(s.dir, erasureCursorName), entry); err != nil {
		return fmt.Errorf("write erasure records: %w", err)
	}
	return nil
}
