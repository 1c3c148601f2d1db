package pebblestore

import (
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
	// segmentBytesDefault is the size of every segment but the last.
	segmentBytesDefault = 64 << 20
	// segmentsOpenMax is the most segments of one file that are open for reading.
	segmentsOpenMax = 256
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

// segments is an append-only file in segments of a fixed size. A full segment never changes, so a checkpoint can share
// it. Any number of goroutines may read. Only one at a time may append, and one at a time may sync.
type segments struct {
	fs     vfs.FS
	health *health
	path   string // of a segment, without its number
	size   int64  // of a segment

	length atomic.Int64 // of the whole file
	synced int64        // length that is durable; used only by sync

	mu      sync.RWMutex
	writing []vfs.File         // guarded by mu; segments with bytes that may not be synced, and the last segment
	reading map[int64]vfs.File // guarded by mu; by number
	opened  []int64            // guarded by mu; the numbers in reading, in the order in which they were opened
}

func (s *segments) name(number int64) string { return fmt.Sprintf("%s.%06d", s.path, number) }

// append appends b to the file, with one write for each segment.
func (s *segments) append(b []byte) error {
	for len(b) > 0 {
		length := s.length.Load()
		number := length / s.size
		at := length % s.size
		file, err := s.writer(number, at == 0)
		if err != nil {
			return err
		}

		part := b[:min(int64(len(b)), s.size-at)]
		if _, err := file.WriteAt(part, at); err != nil {
			return err
		}

		b = b[len(part):]
		s.length.Add(int64(len(part)))
	}
	return nil
}

// writer returns the last segment for writing. If next is true, it first makes the segment with this number.
func (s *segments) writer(number int64, next bool) (vfs.File, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if n := len(s.writing); n > 0 && !next {
		return s.writing[n-1], nil
	}

	file, err := s.fs.OpenReadWrite(s.name(number), vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}

	s.writing = append(s.writing, file)
	return file, nil
}

// sync makes the content durable that was written before the call, but not the names of new files. It reports whether
// there was anything to sync.
func (s *segments) sync() (bool, error) {
	length := s.length.Load()
	if length == s.synced {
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

	s.synced = length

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
		last := offset + n - 1
		return nil, s.health.damaged("what %s has from byte %d on, up to byte %d of %s, has changed",
			s.name(offset/s.size), offset%s.size, last%s.size, s.name(last/s.size))
	}
	return b[:end], nil
}

func (s *segments) readAt(b []byte, offset int64) error {
	for len(b) > 0 {
		number := offset / s.size
		at := offset % s.size
		part := b[:min(int64(len(b)), s.size-at)]
		if err := s.readSegment(part, number, at); err != nil {
			return err
		}
		b = b[len(part):]
		offset += int64(len(part))
	}
	return nil
}

func (s *segments) readSegment(b []byte, number, at int64) error {
	s.mu.RLock()
	file := s.reading[number]
	if file == nil {
		s.mu.RUnlock()
		if err := s.open(number); err != nil {
			return err
		}

		// Look the file up again, because another reader may have closed it while the mutex was free.
		return s.readSegment(b, number, at)
	}

	_, err := file.ReadAt(b, at)
	s.mu.RUnlock()
	if errors.Is(err, io.EOF) {
		return s.health.damaged("file %s is too short", s.name(number))
	}
	return err
}

// open opens a segment for reading. If too many are open, it closes the one that was opened first.
func (s *segments) open(number int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.reading[number] != nil {
		return nil
	}
	if len(s.opened) >= filelimit.Share(segmentsOpenMax, 64) {
		oldest := s.opened[0]
		err := s.reading[oldest].Close()
		delete(s.reading, oldest)
		s.opened = s.opened[1:]
		if err != nil {
			return err
		}
	}

	file, err := s.fs.Open(s.name(number))
	if errors.Is(err, os.ErrNotExist) {
		return s.health.damaged("file %s is missing", s.name(number))
	}
	if err != nil {
		return err
	}

	s.reading[number] = file
	s.opened = append(s.opened, number)
	return nil
}

// start sets the length after checking that the files are long enough. They may be longer after a crash. The rest is
// then overwritten.
func (s *segments) start(length int64) error {
	for number := int64(0); number*s.size < length; number++ {
		info, err := s.fs.Stat(s.name(number))
		if errors.Is(err, os.ErrNotExist) {
			return s.health.damaged("file %s is missing", s.name(number))
		}
		if err != nil {
			return err
		}
		if want := min(s.size, length-number*s.size); info.Size() < want {
			return s.health.damaged("file %s has %d bytes of %d", s.name(number), info.Size(), want)
		}
	}

	s.length.Store(length)
	s.synced = length
	return nil
}

// checkpoint copies the file into dir. It shares segments that were full at length, and copies the others.
func (s *segments) checkpoint(dir string, length int64) error {
	now := s.length.Load()
	for number := int64(0); number*s.size < now; number++ {
		from := s.name(number)
		to := s.fs.PathJoin(dir, s.fs.PathBase(from))
		var err error
		if (number+1)*s.size <= length {
			err = vfs.LinkOrCopy(s.fs, from, to)
		} else {
			err = vfs.LimitedCopy(s.fs, from, to, min(s.size, now-number*s.size))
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
