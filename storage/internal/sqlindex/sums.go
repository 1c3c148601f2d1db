package sqlindex

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// The sizes in SQLite's files; see https://sqlite.org/fileformat.html.
const (
	pageBytes        = 4096
	headerBytes      = 100 // of the database, at the start of its first page
	logHeaderBytes   = 32
	frameHeaderBytes = 24
	frameBytes       = frameHeaderBytes + pageBytes // of one page in the write-ahead log
)

// What the names of an index's other files add to its path.
const (
	suffixLog    = "-wal"
	suffixShared = "-shm"
	suffixSums   = "-sums"
)

var errChecksum = errors.New("a page does not match its checksum")

// Checksum returns the CRC-32C of some bytes.
func Checksum(data []byte) uint32 { return crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)) }

// sumsFile has a [Checksum] for each page of a database or of a write-ahead log. The checksums are kept apart from the
// pages, so that they also show a write that was lost or misdirected. Its methods take offsets in the checked file.
//
// It has no Go pointers, because it is stored in SQLite's memory.
type sumsFile struct {
	descriptor int
	isLog      bool
}

// openSums opens or creates the checksums of the file at path.
func openSums(path string, isLog bool) (sumsFile, error) {
	descriptor, err := unix.Open(path+suffixSums, unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0o600)
	return sumsFile{descriptor: descriptor, isLog: isLog}, err
}

// slotOf returns the offset of a page's checksum.
func (f sumsFile) slotOf(offset int64) int64 {
	if f.isLog {
		return (offset - logHeaderBytes) / frameBytes * crc32.Size
	}
	return offset / pageBytes * crc32.Size
}

func (f sumsFile) record(offset int64, page []byte) error {
	var sum [crc32.Size]byte
	binary.BigEndian.PutUint32(sum[:], Checksum(page))
	_, err := unix.Pwrite(f.descriptor, sum[:], f.slotOf(offset))
	return err
}

func (f sumsFile) has(offset int64) bool {
	size, err := unix.Pread(f.descriptor, make([]byte, 1), f.slotOf(offset))
	return size > 0 || err != nil
}

// verify returns errChecksum unless the page has the recorded checksum. A checksum that cannot be read is damage too.
func (f sumsFile) verify(offset int64, page []byte) error {
	var sum [crc32.Size]byte
	size, _ := unix.Pread(f.descriptor, sum[:], f.slotOf(offset))
	if size != len(sum) || binary.BigEndian.Uint32(sum[:]) != Checksum(page) {
		return errChecksum
	}
	return nil
}

func (f sumsFile) truncate(offset int64) error { return unix.Ftruncate(f.descriptor, f.slotOf(offset)) }

func (f sumsFile) sync() error { return unix.Fsync(f.descriptor) }

func (f sumsFile) close() { _ = unix.Close(f.descriptor) } // what must last is synced before

// HasForeignCheckpoint reports whether another program has moved the write-ahead log into the database, as bizra 0.1.0
// does when it reads the file after a crash. Only such a program deletes the log and leaves its checksums.
func HasForeignCheckpoint(path string) bool {
	_, databaseErr := os.Stat(path)
	_, logErr := os.Stat(path + suffixLog)
	sums, err := os.Stat(path + suffixLog + suffixSums)
	return errors.Join(databaseErr, err) == nil && sums.Size() > 0 && errors.Is(logErr, fs.ErrNotExist)
}

// AddChecksums computes the checksums of a database that was written without them, so it hides any damage. The process
// must have no connection to the file.
func AddChecksums(path string) error {
	file, err := os.Open(path) //nolint:gosec // the caller names the file
	if err != nil {
		return err
	}
	defer file.Close()

	sums, err := openSums(path, false)
	if err != nil {
		return err
	}
	defer sums.close()

	pages := bufio.NewReaderSize(file, 256*pageBytes)
	page := make([]byte, pageBytes)
	for offset := int64(0); ; offset += pageBytes {
		// A page that cannot be read gets no checksum, and then counts as damaged like all after it.
		if _, unreadable := io.ReadFull(pages, page); unreadable != nil {
			return errors.Join(sums.truncate(offset), sums.sync())
		}
		if err := sums.record(offset, page); err != nil {
			return err
		}
	}
}
