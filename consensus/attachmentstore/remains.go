package attachmentstore

import (
	"bytes"
	"errors"
	"math"
	"path/filepath"
	"slices"

	"github.com/bizra/bizra/internal/durable"
)

// No erasure reaches a file outside the store. So a repair keeps only those bytes that may be the last copy of a text.

type recordKey struct {
	entry  int64
	digest [32]byte
}

// keepRemains saves what the repair is about to give up of the damaged segments, and of the staged attachments.
func (r *Repair) keepRemains(store *Store) error {
	for _, seg := range store.segments {
		if seg.damage == nil {
			continue
		}

		remains, err := r.remainsOf(store, seg)
		if err == nil {
			err = r.keep(seg.name(), remains)
		}
		if err != nil {
			return err
		}
	}

	if r.HasLostEntries {
		return r.keepStaged(store)
	}
	return nil
}

func (r *Repair) keep(name string, remains []byte) error {
	if len(remains) == 0 {
		return nil
	}
	if err := durable.MkdirAll(r.RemainsDir, dirMode); err != nil {
		return err
	}
	return durable.Replace(filepath.Join(r.RemainsDir, name), remains)
}

// remainsOf returns the bytes of a segment that are neither erased, nor salvaged, nor supplied by another source.
func (r *Repair) remainsOf(store *Store, seg *segment) (remains []byte, err error) {
	first, last := int64(0), int64(math.MaxInt64)
	if seg.finalized {
		first, last = seg.first, seg.last
	}
	content, err1 := readSegment(store.path(seg))
	supplied, err2 := r.listSupplied(first, last)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}

	for {
		gap, rec, found := nextRecord(content)
		if !found {
			// The file may be truncated, so the other sources may have more.
			if sizeBetween(supplied, first, last) < len(gap) {
				remains = append(remains, bytes.TrimRight(gap, "\x00")...)
			}
			return remains, nil
		}
		content = content[len(gap)+rec.size:]

		key := recordKey{rec.entry, rec.digest}
		isSupplied := supplied[key] > 0
		delete(supplied, key)
		if len(gap) > 0 && sizeBetween(supplied, first, rec.entry) != len(gap) {
			remains = append(remains, bytes.TrimRight(gap, "\x00")...)
		}
		first = rec.entry

		isSigned, err := r.IsSigned(rec.entry, rec.digest)
		if err != nil {
			return nil, err
		}
		isSalvaged := isSigned && rec.isIntact()
		if !isSalvaged && !isSupplied && !rec.isZeroed() && !store.isErased(&rec) {
			remains = append(remains, rec.encoded...)
		}
	}
}

// nextRecord returns the first record in content, and the unreadable bytes before it.
func nextRecord(content []byte) (gap []byte, rec parsedRecord, found bool) {
	for offset := range content {
		if rec, found = parseRecord(content[offset:]); found {
			return content[:offset], rec, true
		}
	}
	return content, rec, false
}

// sizeBetween adds up the sizes of the records of a range of ledger entries.
func sizeBetween(sizes map[recordKey]int, first, last int64) (total int) {
	for key, size := range sizes {
		if first <= key.entry && key.entry <= last {
			total += size
		}
	}
	return total
}

// listSupplied returns the sizes of the intact records that the backup and the Raft log have. It reads only the files
// for a range of ledger entries.
func (r *Repair) listSupplied(first, last int64) (map[recordKey]int, error) {
	paths, err := listCopiedFiles(r.StateDir)
	if err != nil {
		return nil, err
	}
	backup, err := load(r.Backup)
	if err != nil {
		return nil, err
	}
	for _, seg := range backup.segments {
		if !seg.finalized || (seg.first <= last && first <= seg.last) {
			paths = append(paths, backup.path(seg))
		}
	}

	sizes := map[recordKey]int{}
	err = forEachRecordIn(paths, func(_ int, rec *parsedRecord) {
		if rec.entry < r.Entries && rec.isIntact() {
			sizes[recordKey{rec.entry, rec.digest}] = rec.size
		}
	})
	return sizes, err
}

// keepStaged saves the staged attachments that have not reached the store, because they may belong to lost entries.
func (r *Repair) keepStaged(store *Store) error {
	staged, err := load(filepath.Join(store.dir, stagedName))
	if err != nil {
		return err
	}

	missing := map[[32]byte][]byte{}
	err1 := forEachRecordIn(staged.paths(), func(_ int, rec *parsedRecord) {
		if !rec.isZeroed() {
			missing[rec.digest] = rec.encoded
		}
	})
	restored, err2 := listCopiedFiles(r.StateDir)
	err3 := forEachRecordIn(slices.Concat(store.paths(), restored), func(_ int, rec *parsedRecord) {
		delete(missing, rec.digest)
	})

	var remains []byte
	for _, encoded := range missing {
		remains = append(remains, encoded...)
	}
	return errors.Join(err1, err2, err3, r.keep(stagedName, remains))
}

func (s *Store) paths() (paths []string) {
	for _, seg := range s.segments {
		paths = append(paths, s.path(seg))
	}
	return paths
}

// forEachRecordIn is [forEachRecord] for the content of several files.
func forEachRecordIn(paths []string, visit func(offset int, rec *parsedRecord)) error {
	for _, path := range paths {
		content, err := readSegment(path)
		if err != nil {
			return err
		}
		forEachRecord(content, visit)
	}
	return nil
}
