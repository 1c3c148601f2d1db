package pebblestore

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/bizra/bizra/internal/filelimit"
)

const (
	// segmentsOpenMax is the maximum number of segments of one file that are open for reading.
	segmentsOpenMax = 32
	// readAheadBytesMin and readAheadBytesMax limit the read-ahead of a scan.
	readAheadBytesMin, readAheadBytesMax = 4 << 10, 64 << 10
	checksumBytes                        = 4
)

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// recordChecksum is the CRC-32C of a value. It is seeded with the file and the offset, so that a block that the disk
// has written to the wrong place fails it.
func (f *segmentedFile) recordChecksum(value []byte, offset int64) uint32 {
	seed := f.checksumSeed ^ uint32(offset^offset>>32) //nolint:gosec // only a seed
	return crc32.Update(seed, crc32.MakeTable(crc32.Castagnoli), value)
}

// appendRecord appends value and its checksum to pending, the bytes that will be appended to the file next.
func (f *segmentedFile) appendRecord(pending, value []byte) []byte {
	offset := f.length.Load() + int64(len(pending))
	pending = append(pending, value...)

	// Compute the checksum over the copy, so that value does not escape to the heap.
	copied := pending[len(pending)-len(value):]
	return binary.BigEndian.AppendUint32(pending, f.recordChecksum(copied, offset))
}

// segmentedFile is an append-only file that is stored as a sequence of segment files. A full segment never changes, so
// a checkpoint can share it. Any number of goroutines may read. Only one at a time may append, one may sync, and one
// may tidy.
type segmentedFile struct {
	fs               vfs.FS
	health           *healthMonitor
	codec            *frameCodec
	pathPrefix       string // path of each segment, without its suffix
	checksumSeed     uint32 // differs between the files of a store
	testSegmentBytes int64  // fixed segment size in tests; otherwise 0

	length       atomic.Int64 // length of the whole file, including bytes that were cut
	syncedLength atomic.Int64 // length that is durable
	packedTo     int64        // all segments before this offset are packed; used only by the tidier

	mu         sync.RWMutex
	segments   []segment            // guarded by mu; sorted, without gaps
	writeFiles []vfs.File           // guarded by mu; segments with bytes that may not be synced, and the last segment
	readFiles  map[segment]vfs.File // guarded by mu
	openOrder  []segment            // guarded by mu; the keys of reading, in the order in which they were opened
}

// append appends b to the file, with one write for each of the segment files that it is stored in. It does not sync.
func (f *segmentedFile) append(b []byte) error {
	for len(b) > 0 {
		length := f.length.Load()
		file, last, err := f.writableSegment(length)
		if err != nil {
			return err
		}

		part := b[:min(int64(len(b)), last.end-length)]
		if _, err := file.WriteAt(part, length-last.start); err != nil {
			return err
		}

		b = b[len(part):]
		f.length.Add(int64(len(part)))
	}
	return nil
}

// writableSegment returns the open file and the range of the segment to append to, given the current length of f. If
// the last segment is full, it creates the next one.
func (f *segmentedFile) writableSegment(length int64) (vfs.File, segment, error) {
	f.mu.RLock()
	var last segment
	var retainedBytes int64
	if n := len(f.segments); n > 0 {
		last = f.segments[n-1]
		retainedBytes = length - f.segments[0].start
	}
	writeFiles := f.writeFiles
	f.mu.RUnlock()

	isFull := last.end <= length
	if !isFull && len(writeFiles) > 0 {
		return writeFiles[len(writeFiles)-1], last, nil
	}
	if isFull {
		size := cmp.Or(f.testSegmentBytes, nextSegmentSize(retainedBytes, length-f.syncedLength.Load()))
		last = segment{start: length, end: length + size}
	}

	// This creates the new segment, or reopens the last one for the first append after Open.
	file, err := f.fs.OpenReadWrite(f.segmentPath(last), vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, last, err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if isFull {
		f.segments = append(f.segments, last)
	}
	f.writeFiles = append(f.writeFiles, file)
	return file, last, nil
}

// sync makes everything that was appended before the call durable, and closes the write handles of full segments. It
// reports whether there was anything to sync. If so, the caller must also sync the directory, for the names of new
// segments.
func (f *segmentedFile) sync() (bool, error) {
	length := f.length.Load()
	if length == f.syncedLength.Load() {
		return false, nil
	}

	f.mu.RLock()
	files := f.writeFiles
	f.mu.RUnlock()
	for _, file := range files {
		if err := file.SyncData(); err != nil {
			return true, err
		}
	}

	f.syncedLength.Store(length)

	// All segments but the last are full and synced.
	full := files[:len(files)-1]
	f.mu.Lock()
	f.writeFiles = f.writeFiles[len(full):]
	f.mu.Unlock()
	return true, closeAll(full)
}

// fileReader reads a segmentedFile, either directly or with read-ahead.
type fileReader interface {
	readAt(b []byte, offset int64) error
}

// readRecord reads the record of n bytes at offset through r, verifies its checksum, and appends its value to b. A
// wrong checksum fails the store.
func (f *segmentedFile) readRecord(r fileReader, b []byte, offset, n int64) ([]byte, error) {
	from := len(b)
	b = append(b, make([]byte, n)...)
	if err := r.readAt(b[from:], offset); err != nil {
		return nil, err
	}

	end := len(b) - checksumBytes
	if binary.BigEndian.Uint32(b[end:]) != f.recordChecksum(b[from:end], offset) {
		return nil, f.health.failDamaged("the record from %s to %s has changed",
			f.describeOffset(offset), f.describeOffset(offset+n-1))
	}
	return b[:end], nil
}

// describeOffset returns "byte N of PATH" for an offset in f, for error messages.
func (f *segmentedFile) describeOffset(offset int64) string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	seg, _ := f.findSegment(offset) // the caller has just read it
	return fmt.Sprintf("byte %d of %s", offset-seg.start, f.segmentPath(seg))
}

// readAt fills b with the bytes at offset, which may span several segments. It opens them as needed.
func (f *segmentedFile) readAt(b []byte, offset int64) error {
	for len(b) > 0 {
		n, err := f.readSegment(b, offset)
		if err == nil && n == 0 {
			err = f.openForReading(offset)
		}
		if err != nil {
			return err
		}

		b = b[n:]
		offset += int64(n)
	}
	return nil
}

// readSegment reads a prefix of b from the segment file that contains offset, and returns its length. It returns 0 and
// no error if that file is not open, because opening it needs the write lock. A damaged segment fails the store.
func (f *segmentedFile) readSegment(b []byte, offset int64) (n int, err error) {
	f.mu.RLock()
	defer f.mu.RUnlock()

	seg, err := f.findSegment(offset)
	file := f.readFiles[seg]
	if err != nil || file == nil {
		return 0, err
	}

	if seg.packed {
		n, err = f.codec.readAt(file, seg, b, offset)
	} else {
		n, err = file.ReadAt(b[:min(int64(len(b)), seg.end-offset)], offset-seg.start)
	}

	switch {
	case errors.Is(err, errBadFrame):
		return 0, f.health.failDamaged("file %s has changed: %w", f.segmentPath(seg), err)
	case errors.Is(err, io.EOF):
		return 0, f.health.failDamaged("file %s is too short", f.segmentPath(seg))
	}
	return n, err
}

// openForReading opens the segment that contains offset, unless it is already open. If too many are open, it closes the
// one that was opened first.
func (f *segmentedFile) openForReading(offset int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	seg, err := f.findSegment(offset)
	if err != nil || f.readFiles[seg] != nil {
		return err
	}

	// Use at most 1/64 of the process's limit on open files.
	if len(f.openOrder) >= filelimit.Share(segmentsOpenMax, 64) {
		if err := f.closeReaderLocked(f.openOrder[0]); err != nil {
			return err
		}
	}

	file, err := f.fs.Open(f.segmentPath(seg))
	if errors.Is(err, os.ErrNotExist) {
		return f.health.failDamaged("file %s is missing", f.segmentPath(seg))
	}
	if err != nil {
		return err
	}

	f.readFiles[seg] = file
	f.openOrder = append(f.openOrder, seg)
	return nil
}

// closeReaderLocked closes a segment if it is open for reading. The caller must hold mu for writing.
func (f *segmentedFile) closeReaderLocked(seg segment) error {
	at := slices.Index(f.openOrder, seg)
	if at < 0 {
		return nil
	}

	file := f.readFiles[seg]
	delete(f.readFiles, seg)
	f.openOrder = slices.Delete(f.openOrder, at, at+1)
	return file.Close()
}

// removeBefore deletes the segments that end at or before offset. No reader may still need them.
func (f *segmentedFile) removeBefore(offset int64) error {
	f.mu.RLock()
	obsolete := f.segments[:f.searchSegment(offset)]
	f.mu.RUnlock()

	for _, seg := range obsolete {
		if err := removeIfExists(f.fs, f.segmentPath(seg)); err != nil {
			return err
		}

		// Also close the segment, because a deleted file occupies disk space while it is open.
		f.mu.Lock()
		f.segments = f.segments[1:]
		err := f.closeReaderLocked(seg)
		f.mu.Unlock()
		if err != nil {
			return err
		}
	}
	return nil
}

// nextToPack returns the oldest uncompressed segment, and reports whether to pack (compress) it now: it must be
// followed by at least as many durable bytes as it holds. The latest records thus stay uncompressed, because followers
// and active sessions read them.
func (f *segmentedFile) nextToPack(durableLength int64) (segment, bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()

	for _, seg := range f.segments[f.searchSegment(f.packedTo):] {
		if !seg.packed {
			return seg, seg.end+seg.size() <= durableLength
		}
		f.packedTo = seg.end
	}
	return segment{}, false
}

// markPacked switches readers from a plain segment file to its packed (compressed) replacement, and closes the plain
// one.
func (f *segmentedFile) markPacked(seg segment) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.segments[f.searchSegment(seg.start)].packed = true
	return f.closeReaderLocked(seg)
}

// checkpoint copies the file's segments into dir. flushedLength is a length up to which the copy's Pebble database
// counts all records. Segments that end within it never change, so they are hard-linked. The others are copied, because
// a store that opens the checkpoint may append to them.
func (f *segmentedFile) checkpoint(dir string, flushedLength int64) error {
	currentLength := f.length.Load()
	f.mu.RLock()
	list := slices.Clone(f.segments)
	f.mu.RUnlock()

	for _, seg := range list {
		from := f.segmentPath(seg)
		to := f.fs.PathJoin(dir, f.fs.PathBase(from))
		var err error
		switch {
		case seg.end <= flushedLength:
			err = vfs.LinkOrCopy(f.fs, from, to)
		case seg.start < currentLength:
			err = vfs.LimitedCopy(f.fs, from, to, min(seg.end, currentLength)-seg.start)
		}

		if err != nil {
			return err
		}
	}
	return nil
}

// close closes all open segments, without syncing them.
func (f *segmentedFile) close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	err := closeAll(f.writeFiles)
	for _, file := range f.readFiles {
		err = errors.Join(err, file.Close())
	}
	return err
}

func closeAll[C io.Closer](list []C) (err error) {
	for _, c := range list {
		err = errors.Join(err, c.Close())
	}
	return err
}

// readAhead reads a segmentedFile sequentially through a buffer, so that short records do not cost a system call each.
// The buffer doubles with each refill, up to readAheadBytesMax.
type readAhead struct {
	file     *segmentedFile
	start    int64  // offset of buffer in the file
	buffer   []byte // the bytes that were read last
	nextSize int64  // size of the next refill
}

// readAt fills b with the bytes at offset, and refills the buffer if it does not contain them all.
func (r *readAhead) readAt(b []byte, offset int64) error {
	end := r.start + int64(len(r.buffer))

	// A seek resets the read-ahead.
	if offset < r.start || offset > end {
		r.nextSize = 0
	}
	if last := offset + int64(len(b)); offset < r.start || last > end {
		size := max(len(b), int(min(r.nextSize, r.file.length.Load()-offset)))
		r.start = offset
		r.buffer = slices.Grow(r.buffer[:0], size)[:size]
		if err := r.file.readAt(r.buffer, offset); err != nil {
			return err
		}
		r.nextSize = min(max(2*r.nextSize, readAheadBytesMin), readAheadBytesMax)
	}

	copy(b, r.buffer[offset-r.start:])
	return nil
}
