package attachmentstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/protocol/entry"
)

const erasureCursorName = "erased" // a file with the ledger index of the last completed erasure

// Forbid prevents erased attachments from being stored again. erasures must list every erasure in the ledger.
func (s *Store) Forbid(erasures []entry.Erasure) {
	s.erased.Store(newErasureSet(erasures))
}

// IsForbidden reports whether the attachment with this SHA-256 was erased by digest, according to the erasures that
// were passed to [Store.Forbid].
func (s *Store) IsForbidden(sum [32]byte) bool {
	_, named := s.erased.Load().digests[sum]
	return named
}

// withoutErased returns a block of encoded records without those that the ledger has erased; see [Store.Forbid].
func (s *Store) withoutErased(block []byte) []byte {
	erased := s.erased.Load()
	kept := make([]byte, 0, len(block))
	forEachRecord(block, func(offset int, rec *parsedRecord) {
		if !erased.covers(rec) {
			kept = append(kept, block[offset:offset+rec.size]...)
		}
	})
	return kept
}

// Erase overwrites the attachments (texts) that the ledger orders to be erased and that are still in the store, and
// returns their number. erasures must list every erasure in the ledger, in order. Erase skips those that an earlier
// call has completed, unless their ledger index is at least from. When it returns without an error, no file of this
// store contains an erased attachment.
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

	erased := newErasureSet(due)
	for i, seg := range s.listSegments() {
		// Agents delete single memories (stored notes) by digest. The digest prefixes that an earlier scan has
		// collected show which segments cannot contain them.
		if seg.digestPrefixes != nil && erased.canSkipSegment(seg.digestPrefixes) {
			continue
		}

		n, prefixes, err := s.eraseInSegment(seg.number, erased)
		if err != nil {
			return count, fmt.Errorf("erase attachments: %w", err)
		}

		count += n

		// The active segment may still grow, so its prefixes would become incomplete.
		if seg.sealed {
			s.mu.Lock()
			s.segments[i].digestPrefixes = prefixes // no segment is pruned during an erasure
			s.mu.Unlock()
		}
	}

	return count, s.writeErasureCursor(latest)
}

// eraseInSegment overwrites the attachments in a segment file that the erasures cover, and returns their number. It
// also returns the digest prefixes of the attachments outside of sessions, which may be agents' memories (stored
// notes). With those, the later deletion of a memory can skip this segment.
func (s *Store) eraseInSegment(number uint32, erased *erasureSet) (count int, prefixes map[[4]byte]bool, err error) {
	prefixes = map[[4]byte]bool{}
	collectAndMatch := func(rec *parsedRecord) bool {
		if len(rec.session) == 0 {
			prefixes[[4]byte(rec.digest[:])] = true
		}
		return erased.covers(rec)
	}

	err = s.withSegmentFile(number, func(file *os.File, size int64) (err error) {
		count, err = zeroMatchingBodies(file, size, collectAndMatch)
		return err
	})
	return count, prefixes, err
}

// zeroMatchingBodies durably zeroes the bodies of the matching records in a segment file, and returns how many were not
// zero yet. It calls match for every record. Headers stay, so that the file can still be parsed.
func zeroMatchingBodies(file *os.File, size int64, match func(rec *parsedRecord) bool) (count int, err error) {
	b := make([]byte, size)
	if _, err := io.ReadFull(io.NewSectionReader(file, 0, size), b); err != nil {
		return 0, err
	}

	matched := false
	forEachRecord(b, func(offset int, record *parsedRecord) {
		if !match(record) {
			return
		}
		matched = true

		// Test for zeros, not for the hash. A damaged or half-erased body fails its hash, but is still partly readable.
		if len(bytes.TrimLeft(record.body, "\x00")) == 0 {
			return
		}

		count++
		_, werr := file.WriteAt(make([]byte, len(record.body)), int64(offset+record.headerBytes))
		err = errors.Join(err, werr)
	})

	// Sync even if nothing was written now. The zeros of a killed process may be only in the page cache.
	if matched {
		err = errors.Join(err, file.Sync())
	}
	return count, err
}

// readErasureCursor returns the ledger index of the last completed erasure, or -1 if none is known.
func (s *Store) readErasureCursor() (int64, error) {
	b, err := os.ReadFile(filepath.Join(s.dir, erasureCursorName))
	if errors.Is(err, fs.ErrNotExist) {
		return -1, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read erasure records: %w", err)
	}

	n, err := strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64)
	if err != nil {
		return -1, nil //nolint:nilerr // a damaged file: erase all again
	}
	return n, nil
}

// writeErasureCursor durably records that all erasures up to this ledger entry are complete.
func (s *Store) writeErasureCursor(entry int64) error {
	if len(s.listSegments()) == 0 {
		return nil // the directory may not exist, and the next start has nothing to scan
	}
	if err := durable.Replace(filepath.Join(s.dir, erasureCursorName), fmt.Appendf(nil, "%d\n", entry)); err != nil {
		return fmt.Errorf("write erasure records: %w", err)
	}
	return nil
}
