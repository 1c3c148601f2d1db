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

const doneName = "erased" // a file with the index of the last erasure that was carried out

// Forbid prevents erased attachments from being stored again. all must have every erasure in the ledger.
func (s *Store) Forbid(all []entry.Erasure) {
	s.erased.Store(erasedBy(all))
}

// IsForbidden reports whether an erasure that [Store.Forbid] knows names this SHA-256.
func (s *Store) IsForbidden(sum [32]byte) bool {
	_, named := s.erased.Load().texts[sum]
	return named
}

// withoutErased returns the records of a block that [Store.Forbid] allows.
func (s *Store) withoutErased(block []byte) []byte {
	erased := s.erased.Load()
	kept := make([]byte, 0, len(block))
	frames(block, func(at int, f *frame) {
		if !erased.has(f) {
			kept = append(kept, block[at:at+f.size]...)
		}
	})
	return kept
}

// Erase overwrites the erased attachments that are still in the store, and returns their number. all must have every
// erasure in the ledger. Erase skips erasures before entry from that it carried out earlier. When it returns without an
// error, no file of this store contains an erased attachment.
func (s *Store) Erase(all []entry.Erasure, from int64) (count int, err error) {
	s.overwriting.Lock()
	defer s.overwriting.Unlock()

	s.Forbid(all)
	if len(all) == 0 {
		return 0, nil
	}

	newest := all[len(all)-1].Index
	done, err := s.done()
	done = min(done, from-1)
	if err != nil || done >= newest {
		return 0, err
	}

	var due []entry.Erasure
	for i := range all {
		if all[i].Index > done {
			due = append(due, all[i])
		}
	}

	match := erasedBy(due)
	for i, one := range s.list() {
		if one.sums != nil && match.spares(one.sums) {
			continue
		}

		n, sums, err := s.eraseIn(one.number, match)
		if err != nil {
			return count, fmt.Errorf("erase attachments: %w", err)
		}

		count += n
		if one.sealed {
			s.mu.Lock()
			s.segments[i].sums = sums // no segment is pruned during an erasure
			s.mu.Unlock()
		}
	}

	return count, s.setDone(newest)
}

// eraseIn overwrites the matching attachments of a segment. It returns their number, and the segment's [segment.sums].
func (s *Store) eraseIn(number uint32, match *erased) (count int, sums map[[4]byte]bool, err error) {
	sums = map[[4]byte]bool{}
	noteAndMatch := func(f *frame) bool {
		if len(f.session) == 0 {
			sums[[4]byte(f.sum[:])] = true
		}
		return match.has(f)
	}

	err = s.with(number, func(file *os.File, size int64) (err error) {
		count, err = overwrite(file, size, noteAndMatch)
		return err
	})
	return count, sums, err
}

// overwrite durably zeroes the bodies of the records that match. It calls match for every record.
func overwrite(f *os.File, size int64, match func(f *frame) bool) (count int, err error) {
	b := make([]byte, size)
	if _, err := io.ReadFull(io.NewSectionReader(f, 0, size), b); err != nil {
		return 0, err
	}

	matched := false
	frames(b, func(at int, one *frame) {
		if !match(one) {
			return
		}
		matched = true

		// A damaged body, or one that a crash left half erased, no longer has its hash, but can still be read.
		if len(bytes.TrimLeft(one.body, "\x00")) == 0 {
			return
		}

		count++
		_, werr := f.WriteAt(make([]byte, len(one.body)), int64(at+one.header))
		err = errors.Join(err, werr)
	})

	// The zeros of a process that was killed may be only in the page cache.
	if matched {
		err = errors.Join(err, f.Sync())
	}
	return count, err
}

// done returns the index of the last erasure that was carried out, or -1.
func (s *Store) done() (int64, error) {
	b, err := os.ReadFile(filepath.Join(s.dir, doneName))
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

func (s *Store) setDone(entry int64) error {
	if len(s.list()) == 0 {
		return nil // there is no directory, and nothing to look through at the next start
	}
	if err := durable.Replace(filepath.Join(s.dir, doneName), fmt.Appendf(nil, "%d\n", entry)); err != nil {
		return fmt.Errorf("write erasure records: %w", err)
	}
	return nil
}
