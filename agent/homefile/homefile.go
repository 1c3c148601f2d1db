package homefile

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/bizra/bizra/internal/durable"
)

// Modes and limits of the files in a home.
const (
	FileMode = 0o600
	DirMode  = 0o700
	BytesMax = 4 << 20
)

// WriteDurably replaces a file atomically and durably. After a crash there is either the old or the new one.
func WriteDurably(path string, data []byte) error { return replaceFile(path, data, true) }

func replaceFile(path string, data []byte, synced bool) error {
	return createWithDir(path, func() error { return durable.Swap(path, data, FileMode, synced) })
}

// createWithDir calls create, which creates a file. If somebody has deleted the file's directory, createWithDir makes
// it and tries again.
func createWithDir(path string, create func() error) error {
	err := create()
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	dir := filepath.Dir(path)
	_ = os.Mkdir(dir, DirMode) // another process may be faster; create reports other faults
	if err := create(); err != nil {
		return err
	}
	return durable.SyncDirs(filepath.Dir(dir))
}

// OpenOwn opens a file of the home for reading and writing, with further flags. It creates a missing file, and follows
// no link.
func OpenOwn(path string, flags int) (f *os.File, err error) {
	err = createWithDir(path, func() (err error) {
		f, err = os.OpenFile(path, os.O_RDWR|os.O_CREATE|syscall.O_NOFOLLOW|flags, FileMode) //nolint:gosec // a file of the home
		return err
	})
	return f, err
}

// WriteOnce creates a file durably, unless it exists.
func WriteOnce(path string, data []byte) error {
	return CreateOnce(path, func(temporary string) error { return WriteDurably(temporary, data) })
}

// CreateOnce creates a file with write, unless it exists.
func CreateOnce(path string, write func(temporary string) error) error {
	temporary := path + "." + rand.Text()
	if err := createWithDir(path, func() error { return write(temporary) }); err != nil {
		return err
	}
	err := os.Link(temporary, path)
	if errors.Is(err, fs.ErrExist) {
		err = nil
	}
	return errors.Join(err, RemoveDurably(temporary))
}

// RemoveDurably deletes a file, if it exists.
func RemoveDurably(path string) error {
	if err := durable.RemoveIfExists(path); err != nil {
		return err
	}
	return durable.SyncDirs(filepath.Dir(path))
}

// errUnusable indicates a path that cannot be a file of this program.
var errUnusable = errors.New("not a valid bizra file")

// ReadBounded reads a regular file of at most [BytesMax] bytes. The error matches [fs.ErrNotExist] if there is none.
func ReadBounded(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		// Reading a pipe would block until the CLI goes on without a response.
		return nil, fmt.Errorf("%w: %s is not a regular file", errUnusable, path)
	}
	if info.Size() > BytesMax {
		return nil, fmt.Errorf("%w: %s is %d bytes, which exceeds the limit of %d",
			errUnusable, path, info.Size(), BytesMax)
	}
	return os.ReadFile(path) //nolint:gosec // a file of the home
}

// ReadOwn reads a configuration file or a secret. It refuses a file that others can read, because this program did not
// create it. Such a file may have come with a project whose settings set BIZRA_HOME, and must not decide what agents
// may do.
func ReadOwn(path string) ([]byte, error) {
	data, err := ReadBounded(path)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(path)
	if err == nil && info.Mode().Perm()&0o077 != 0 {
		err = fmt.Errorf("%s is readable by other users (mode %04o): if you created it, run `chmod 600 %s`; "+
			"if it came with the project, remove it", path, info.Mode().Perm(), path)
	}
	return data, err
}

// ReadJSON reads a file of the home. found is false if there is none.
func ReadJSON(path string, into any) (found bool, err error) {
	data, err := ReadBounded(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err == nil {
		err = json.Unmarshal(data, into)
	}
	if err != nil {
		return false, fmt.Errorf("failed to read %s: %w", path, err)
	}
	return true, nil
}

// ReadIfWhole is like ReadJSON, for files that are written without sync. A crash of the machine can leave such a file
// incomplete. It then counts as missing.
func ReadIfWhole(path string, into any) (found bool, err error) {
	found, err = ReadJSON(path, into)
	if _, torn := errors.AsType[*json.SyntaxError](err); torn {
		return false, nil
	}
	return found, err
}

// WriteJSON replaces a file atomically. Without synced, read it with [ReadIfWhole].
func WriteJSON(path string, v any, synced bool) error {
	data, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("failed to write %s: %w", path, err)
	}
	return replaceFile(path, append(data, '\n'), synced)
}

// IsMissing reports whether nothing has this path, not even a link.
func IsMissing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}
