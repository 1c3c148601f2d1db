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
	// segmentsOpenMax is the most segments of one file that are open for reading.
	segmentsOpenMax = 32
	// aheadBytesMin and aheadBytesMax limit the read-ahead of a scan.
	aheadBytesMin, aheadBytesMax = 4 << 10, 64 << 10
	checksumBytes                = 4
)

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// appendRecord appends a value and its checksum, which is the form of a record in a file.
func appendRecord(b, value []byte) []byte {
	b = append(b, value...)

	// The checksum reads the copy, so that value can stay on the stack.
	copied := b[len(b)-len(value):]
	return binary.BigEndian.AppendUint32(b, checksum(copied))
}

// segments is an append-only file in segments. A full segment never changes, so a checkpoint can share it. Any number
// of goroutines may read. Only one at a time may append, one may sync, and one may tidy.
type segments struct {
	fs        vfs.FS
	health    *health
	frames    *frames
	path      string // of a segment, without its suffix
	fixedSize int64  // of a segment in tests; otherwise 0

	length   atomic.Int64 // of the whole file, with the bytes that were cut
	synced   atomic.Int64 // length that is durable
	packedTo int64        // all segments before this offset are packed; used only by the tidier

	mu      sync.RWMutex
	list    []segment            // guarded by mu; sorted, without gaps
	writing []vfs.File           // guarded by mu; segments with bytes that may not be synced, and the last segment
	reading map[segment]vfs.File // guarded by mu
	opened  []segment            // guarded by mu; the keys of reading, in the order in which they were opened
}

// append appends b to the file, with one write for each segment.
func (s *segments) append(b []byte) error {
	for len(b) > 0 {
		length := s.length.Load()
		file, last, err := s.writer(length)
		if err != nil {
			return err
		}

		part := b[:min(int64(len(b)), last.end-length)]
		if _, err := file.WriteAt(part, length-last.start); err != nil {
			return err
		}

		b = b[len(part):]
		s.length.Add(int64(len(part)))
	}
	return nil
}

// writer returns the segment for appending to a file of this length. If the last one is full, it makes the next.
func (s *segments) writer(length int64) (vfs.File, segment, error) {
	s.mu.RLock()
	var last segment
	var held int64
	if n := len(s.list); n > 0 {
		last = s.list[n-1]
		held = length - s.list[0].start
	}
	writing := s.writing
	s.mu.RUnlock()

	full := last.end <= length
	if !full && len(writing) > 0 {
		return writing[len(writing)-1], last, nil
	}
	if full {
		size := cmp.Or(s.fixedSize, segmentSize(held, length-s.synced.Load()))
		last = segment{start: length, end: length + size}
	}

	file, err := s.fs.OpenReadWrite(s.name(last), vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, last, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if full {
		s.list = append(s.list, last)
	}
	s.writing = append(s.writing, file)
	return file, last, nil
}

// sync makes the content durable that was written before the call, but not the names of new files. It reports whether
// there was anything to sync.
func (s *segments) sync() (bool, error) {
	length := s.length.Load()
	if length == s.synced.Load() {
		return false, nil
	}

	s.mu.RLock()
	files := s.writing
	s.mu.RUnlock()
	for _, file := range files {
		if err := file.SyncData(); err != nil {
			return true, err
		}
	}

	s.synced.Store(length)

	// All segments but the last are full and synced.
	full := files[:len(files)-1]
	s.mu.Lock()
	s.writing = s.writing[len(full):]
	s.mu.Unlock()
	return true, closeAll(full)
}

// reader reads a file of a series, directly or with read-ahead.
type reader interface {
	readAt(b []byte, offset int64) error
}

// record reads the record of n bytes at offset, checks its checksum, and appends its value to b.
func (s *segments) record(r reader, b []byte, offset, n int64) ([]byte, error) {
	from := len(b)
	b = append(b, make([]byte, n)...)
	if err := r.readAt(b[from:], offset); err != nil {
		return nil, err
	}

	end := len(b) - checksumBytes
	if binary.BigEndian.Uint32(b[end:]) != checksum(b[from:end]) {
		return nil, s.health.damaged("the record from %s to %s has changed", s.place(offset), s.place(offset+n-1))
	}
	return b[:end], nil
}

// place describes where an offset is on the disk.
func (s *segments) place(offset int64) string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	g, _ := s.find(offset) // the caller has just read it
	return fmt.Sprintf("byte %d of %s", offset-g.start, s.name(g))
}

func (s *segments) readAt(b []byte, offset int64) error {
	for len(b) > 0 {
		n, err := s.readSegment(b, offset)
		if err == nil && n == 0 {
			err = s.open(offset)
		}
		if err != nil {
			return err
		}

		b = b[n:]
		offset += int64(n)
	}
	return nil
}

// readSegment reads the beginning of b from one segment. It returns 0 if that segment is not open.
func (s *segments) readSegment(b []byte, offset int64) (n int, err error) {
	s.mu.RLock()
	defer s.mu.RUnlock()

	g, err := s.find(offset)
	file := s.reading[g]
	if err != nil || file == nil {
		return 0, err
	}

	if g.packed {
		n, err = s.frames.read(file, g, b, offset)
	} else {
		n, err = file.ReadAt(b[:min(int64(len(b)), g.end-offset)], offset-g.start)
	}

	switch {
	case errors.Is(err, errBadFrame):
		return 0, s.health.damaged("file %s has changed: %w", s.name(g), err)
	case errors.Is(err, io.EOF):
		return 0, s.health.damaged("file %s is too short", s.name(g))
	}
	return n, err
}

// open opens the segment that has offset for reading. If too many are open, it closes the one that was opened first.
func (s *segments) open(offset int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	g, err := s.find(offset)
	if err != nil || s.reading[g] != nil {
		return err
	}
	if len(s.opened) >= filelimit.Share(segmentsOpenMax, 64) {
		if err := s.closeReader(s.opened[0]); err != nil {
			return err
		}
	}

	file, err := s.fs.Open(s.name(g))
	if errors.Is(err, os.ErrNotExist) {
		return s.health.damaged("file %s is missing", s.name(g))
	}
	if err != nil {
		return err
	}

	s.reading[g] = file
	s.opened = append(s.opened, g)
	return nil
}

// closeReader closes a segment if it is open for reading. The caller holds mu.
func (s *segments) closeReader(g segment) error {
	at := slices.Index(s.opened, g)
	if at < 0 {
		return nil
	}

	file := s.reading[g]
	delete(s.reading, g)
	s.opened = slices.Delete(s.opened, at, at+1)
	return file.Close()
}

// removeBefore deletes the segments that end at offset or before. Nobody may read them.
func (s *segments) removeBefore(offset int64) error {
	s.mu.RLock()
	cut := s.list[:s.search(offset)]
	s.mu.RUnlock()

	for _, g := range cut {
		if err := remove(s.fs, s.name(g)); err != nil {
			return err
		}

		// An open file would keep its space.
		s.mu.Lock()
		s.list = s.list[1:]
		err := s.closeReader(g)
		s.mu.Unlock()
		if err != nil {
			return err
		}
	}
	return nil
}

// nextToPack returns the oldest plain segment, if as many durable bytes follow it as it has. The latest records stay
// plain, because followers and active sessions read them.
func (s *segments) nextToPack(durable int64) (segment, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()

	for _, g := range s.list[s.search(s.packedTo):] {
		if !g.packed {
			return g, g.end+g.size() <= durable
		}
		s.packedTo = g.end
	}
	return segment{}, false
}

// markPacked sends the readers of a plain segment to its packed file.
func (s *segments) markPacked(g segment) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list[s.search(g.start)].packed = true
	return s.closeReader(g)
}

// checkpoint copies the file into dir. It shares segments that were full at length, and copies the others.
func (s *segments) checkpoint(dir string, length int64) error {
	now := s.length.Load()
	s.mu.RLock()
	list := slices.Clone(s.list)
	s.mu.RUnlock()

	for _, g := range list {
		from := s.name(g)
		to := s.fs.PathJoin(dir, s.fs.PathBase(from))
		var err error
		switch {
		case g.end <= length:
			err = vfs.LinkOrCopy(s.fs, from, to)
		case g.start < now:
			err = vfs.LimitedCopy(s.fs, from, to, min(g.end, now)-g.start)
		}

		if err != nil {
			return err
		}
	}
	return nil
}

func (s *segments) close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := closeAll(s.writing)
	for _, file := range s.reading {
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

// ahead reads a file sequentially, in pieces that grow, so that short records do not cost a system call each.
type ahead struct {
	file  *segments
	start int64  // offset of piece in the file
	piece []byte // the piece that was read last
	next  int64  // size of the next piece
}

func (a *ahead) readAt(b []byte, offset int64) error {
	end := a.start + int64(len(a.piece))
	// After a jump, the read-ahead starts from nothing again.
	if offset < a.start || offset > end {
		a.next = 0
	}
	if last := offset + int64(len(b)); offset < a.start || last > end {
		size := max(len(b), int(min(a.next, a.file.length.Load()-offset)))
		a.start = offset
		a.piece = slices.Grow(a.piece[:0], size)[:size]
		if err := a.file.readAt(a.piece, offset); err != nil {
			return err
		}
		a.next = min(max(2*a.next, aheadBytesMin), aheadBytesMax)
	}

	copy(b, a.piece[offset-a.start:])
	return nil
}
