package region

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
)

// A snapshot is sent as a stream of files:
//
//	magic    "bizra-snapshot-1\n", then 8 bytes: the minimum applied index of the state (big endian)
//	a file   1 byte length of its name (1 to 128), the name, 8 bytes size (big endian), its bytes
//	the end  1 byte 0, SHA-256 of everything before it
//
// Files are sorted by name. There are no directories.
const (
	streamMagic        = "bizra-snapshot-1\n"
	streamFilesMax     = 1 << 16
	streamHeaderBytes  = len(streamMagic) + streamNumberBytes
	streamNumberBytes  = 8 // of the applied index and of a size
	streamTrailerBytes = 1 + sha256.Size
	diskReserveBytes   = 64 << 20 // disk space that a received snapshot must leave free
)

// streamFileName matches the allowed file names. It excludes paths and "..", so a stream cannot write outside of its
// directory.
var streamFileName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9._-]{0,127}$`)

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// packer reads the files of a directory as a snapshot stream.
type packer struct {
	io.Reader
	size int64 // exact size of the stream
	open func(path string) (io.ReadCloser, error)
	file io.ReadCloser // the file that is being read, or nil
}

// newPacker returns the snapshot stream for the files of a directory, to be sent to another voter. Its header has
// applied, the minimum applied index of the state in those files. It calls open for each file only when the stream
// reaches it.
func newPacker(dir string, applied uint64, open func(path string) (io.ReadCloser, error)) (*packer, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("list snapshot files: %w", err)
	}
	if len(entries) == 0 || len(entries) > streamFilesMax {
		return nil, fmt.Errorf("snapshot has %d files, must have 1 to %d", len(entries), streamFilesMax)
	}

	stream := &packer{size: int64(streamHeaderBytes + streamTrailerBytes), open: open}
	parts := []io.Reader{bytes.NewReader(binary.BigEndian.AppendUint64([]byte(streamMagic), applied))}
	for _, e := range entries {
		info, err := e.Info()
		if err != nil {
			return nil, fmt.Errorf("list snapshot files: %w", err)
		}
		if !info.Mode().IsRegular() || !streamFileName.MatchString(e.Name()) {
			return nil, fmt.Errorf("snapshot cannot include %q: only files with plain names are allowed", e.Name())
		}

		header := append([]byte{byte(len(e.Name()))}, e.Name()...)          //nolint:gosec // names are at most 128 bytes
		header = binary.BigEndian.AppendUint64(header, uint64(info.Size())) //nolint:gosec // sizes are not negative
		parts = append(parts, bytes.NewReader(header), &packedFile{stream, filepath.Join(dir, e.Name()), info.Size()})
		stream.size += int64(len(header)) + info.Size()
	}

	endMark := bytes.NewReader([]byte{0})
	parts = append(parts, endMark)

	// The checksum follows the content, and can be computed only after all of that has been read.
	hash := sha256.New()
	content := io.TeeReader(io.MultiReader(parts...), hash)
	var sum *bytes.Reader
	stream.Reader = io.MultiReader(content, readerFunc(func(b []byte) (int, error) {
		if sum == nil {
			sum = bytes.NewReader(hash.Sum(nil))
		}
		return sum.Read(b)
	}))

	return stream, nil
}

// packedFile reads one file of a snapshot. The file is open only while it is read, because there may be thousands.
type packedFile struct {
	packer    *packer
	path      string
	remaining int64 // bytes
}

// Read returns exactly as many bytes as the stream has announced for the file. It fails if the file has shrunk since.
// It opens the file at the first call, and closes it after the last byte.
func (f *packedFile) Read(b []byte) (n int, err error) {
	if f.remaining == 0 {
		return 0, io.EOF
	}
	if f.packer.file == nil {
		file, err := f.packer.open(f.path)
		if err != nil {
			return 0, fmt.Errorf("%w: %w", errSnapshotUnreadable, err)
		}
		f.packer.file = file
	}

	n, err = f.packer.file.Read(b[:min(int64(len(b)), f.remaining)])
	f.remaining -= int64(n)
	switch {
	case errors.Is(err, io.EOF):
		return n, fmt.Errorf("snapshot file %s shrank by %d bytes", f.path, f.remaining)
	case err != nil:
		return n, fmt.Errorf("%w: %w", errSnapshotUnreadable, err)
	case f.remaining == 0:
		return n, f.packer.Close()
	default:
		return n, nil
	}
}

// Close closes the file that is being read, if there is one.
func (p *packer) Close() error {
	if p.file == nil {
		return nil
	}
	err := p.file.Close()
	p.file = nil
	return err
}

// unpacker writes the files of a stream into a directory. It trusts nothing in the stream, and limits names, sizes and
// the number of files.
type unpacker struct {
	stream    io.Reader // also hashes what is read
	dir       string
	disk      *disk
	bytesLeft int64 // limit for the remaining files together
	files     int
	lastName  string // name of the last file
}

// unpack writes the files of a snapshot stream into a directory, and returns the applied index in the stream's header.
// The files may have bytesMax bytes in total. The snapshot is complete and durable only if there is no error.
func unpack(stream io.Reader, dir string, target *disk, bytesMax int64) (applied uint64, err error) {
	hash := sha256.New()
	unpacking := &unpacker{stream: io.TeeReader(stream, hash), dir: dir, disk: target, bytesLeft: bytesMax}
	header, err := unpacking.readFull(streamHeaderBytes)
	if err != nil {
		return 0, err
	}
	if !bytes.HasPrefix(header, []byte(streamMagic)) {
		return 0, fmt.Errorf("%w: wrong magic bytes", errSnapshotStream)
	}

	for {
		more, err := unpacking.unpackFile()
		if err != nil {
			return 0, err
		}
		if !more {
			break
		}
	}

	// Take the sum first, because reading the trailer adds it to the hash.
	want := hash.Sum(nil)
	switch sum, err := unpacking.readFull(sha256.Size); {
	case err != nil:
		return 0, err
	case !bytes.Equal(sum, want):
		return 0, fmt.Errorf("%w: checksum mismatch", errSnapshotStream)
	case unpacking.files == 0:
		return 0, fmt.Errorf("%w: no files", errSnapshotStream)
	}

	if _, err := io.ReadFull(stream, make([]byte, 1)); !errors.Is(err, io.EOF) {
		return 0, fmt.Errorf("%w: trailing data", errSnapshotStream)
	}
	return binary.BigEndian.Uint64(header[len(streamMagic):]), target.syncDir(dir)
}

func (u *unpacker) readFull(n int) ([]byte, error) {
	b := make([]byte, n)
	if _, err := io.ReadFull(u.stream, b); err != nil {
		return nil, fmt.Errorf("%w: %w", errSnapshotStream, err)
	}
	return b, nil
}

// unpackFile validates the header of the next file in a snapshot stream, and writes that file durably. It returns false
// at the end mark.
func (u *unpacker) unpackFile() (more bool, err error) {
	length, err := u.readFull(1)
	if err != nil || length[0] == 0 {
		return false, err
	}

	header, err := u.readFull(int(length[0]) + streamNumberBytes)
	if err != nil {
		return false, err
	}

	name := string(header[:length[0]])
	size := binary.BigEndian.Uint64(header[length[0]:])
	switch {
	case !streamFileName.MatchString(name):
		return false, fmt.Errorf("%w: invalid file name %q", errSnapshotStream, name)
	case name <= u.lastName:
		// Files are sorted by name, which also excludes duplicates.
		return false, fmt.Errorf("%w: the file %q follows %q", errSnapshotStream, name, u.lastName)
	case u.files >= streamFilesMax:
		return false, fmt.Errorf("%w: more than %d files", errSnapshotStream, streamFilesMax)
	case u.bytesLeft < 0 || size > uint64(u.bytesLeft):
		return false, fmt.Errorf("%w: the file %q of %d bytes is larger than the free space (%d)",
			errSnapshotStream, name, size, u.bytesLeft)
	}

	u.files++
	u.lastName = name
	u.bytesLeft -= int64(size) //nolint:gosec // compared above
	if err := u.disk.crashPoint("receive %s", name); err != nil {
		return false, err
	}

	f, err := os.OpenFile(filepath.Join(u.dir, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode) //nolint:gosec // the name is checked above
	if err != nil {
		return false, fmt.Errorf("create received snapshot file: %w", err)
	}

	_, err = io.CopyN(f, u.stream, int64(size)) //nolint:gosec // compared above
	if err == nil {
		err = u.disk.crashPoint("sync received %s", name)
	}
	if err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return false, fmt.Errorf("write received snapshot file: %w", err)
	}
	return true, nil
}
