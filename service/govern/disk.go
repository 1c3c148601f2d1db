package govern

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/periodic"
)

const (
	fileMode     = 0o600
	dirMode      = 0o700
	fileBytesMax = 4 << 20
	lockPoll     = 2 * time.Millisecond
)

// writeDurably replaces a file atomically and durably. After a crash there is either the old or the new one.
func writeDurably(path string, text []byte) error { return replace(path, text, true) }

func replace(path string, text []byte, synced bool) error {
	return inFolder(path, func() error { return durable.Swap(path, text, fileMode, synced) })
}

// inFolder calls create, which creates a file. If somebody has deleted the file's folder, inFolder makes it and tries
// again.
func inFolder(path string, create func() error) error {
	err := create()
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	dir := filepath.Dir(path)
	_ = os.Mkdir(dir, dirMode) // another process may be faster; create reports other faults
	if err := create(); err != nil {
		return err
	}
	return durable.SyncDirs(filepath.Dir(dir))
}

// openOwn opens a file of the home for reading and writing, with further flags. It creates a missing file, and follows
// no link.
func openOwn(path string, flags int) (f *os.File, err error) {
	err = inFolder(path, func() (err error) {
		f, err = os.OpenFile(path, os.O_RDWR|os.O_CREATE|syscall.O_NOFOLLOW|flags, fileMode) //nolint:gosec // a file of the home
		return err
	})
	return f, err
}

// writeOnce creates a file durably, unless it exists.
func writeOnce(path string, text []byte) error {
	return once(path, func(temporary string) error { return writeDurably(temporary, text) })
}

// glob returns the paths of the files in the home that match a pattern.
func (g *Governor) glob(pattern ...string) []string {
	files, _ := fs.Glob(os.DirFS(g.Dir), filepath.Join(pattern...)) // the patterns are valid
	for i := range files {
		files[i] = g.path(files[i])
	}
	return files
}

// once creates a file with write, unless it exists.
func once(path string, write func(temporary string) error) error {
	temporary := path + "." + rand.Text()
	if err := inFolder(path, func() error { return write(temporary) }); err != nil {
		return err
	}
	err := os.Link(temporary, path)
	if errors.Is(err, fs.ErrExist) {
		err = nil
	}
	return errors.Join(err, removeDurably(temporary))
}

// sweep deletes unfinished files of killed processes.
func (g *Governor) sweep() {
	_ = g.forgetOld(slices.DeleteFunc(g.WaitingCalls(), func(w *ApprovalRequest) bool { return !w.over() })) // they may have the text of a memory
	for _, dir := range []string{"", "*", filepath.Join(dirPending, "*")} {
		for _, f := range g.glob(dir, durable.TemporaryPrefix+"*") {
			if info, err := os.Lstat(f); err == nil && time.Since(info.ModTime()) > time.Hour {
				_ = os.Remove(f) // the next sweep tries again
			}
		}
	}
}

// removeDurably deletes a file, if it exists.
func removeDurably(path string) error {
	if err := durable.RemoveIfExists(path); err != nil {
		return err
	}
	return durable.SyncDirs(filepath.Dir(path))
}

// errUnusable indicates a path that cannot be a file of this program.
var errUnusable = errors.New("not a file of bizra")

func readBounded(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%w: %s is not a regular file", errUnusable, path) // reading a pipe would block until the CLI goes on without an answer
	}
	if info.Size() > fileBytesMax {
		return nil, fmt.Errorf("%w: %s has %d bytes, at most %d", errUnusable, path, info.Size(), fileBytesMax)
	}
	return os.ReadFile(path) //nolint:gosec // a file of the home
}

// readOwn reads a configuration file or a secret. It refuses a file that others can read, because this program did not
// create it. Such a file may have come with a project whose settings set BIZRA_HOME, and must not decide what agents
// may do.
func readOwn(path string) ([]byte, error) {
	text, err := readBounded(path)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(path)
	if err == nil && info.Mode().Perm()&0o077 != 0 {
		err = fmt.Errorf("%s can be read by others (mode %04o): if you created it, run `chmod 600 %s`; if it came with the project, remove it", path, info.Mode().Perm(), path)
	}
	return text, err
}

// readJSON reads a file of the home. found is false if there is none.
func readJSON(path string, into any) (found bool, err error) {
	text, err := readBounded(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		return false, fmt.Errorf("read %s: %w", path, err)
	}
	return true, nil
}

// readIfWhole is like readJSON, for files that are written without sync. A crash of the machine can leave such a file
// incomplete. It then counts as missing.
func readIfWhole(path string, into any) (found bool, err error) {
	found, err = readJSON(path, into)
	if _, torn := errors.AsType[*json.SyntaxError](err); torn {
		return false, nil
	}
	return found, err
}

func writeJSON(path string, v any, synced bool) error {
	text, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return replace(path, append(text, '\n'), synced)
}

// acquire locks a file against other processes until the caller closes it or is killed. It tries once every poll until
// the context ends. If poll is 0, it tries only once.
func acquire(ctx context.Context, path string, poll time.Duration) (*os.File, error) {
	f, err := openOwn(path, 0)
	if err != nil {
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}

	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			return f, nil
		}
		if !errors.Is(err, syscall.EWOULDBLOCK) && !errors.Is(err, syscall.EINTR) {
			return nil, errors.Join(fmt.Errorf("lock %s: %w", path, err), f.Close())
		}
		if poll == 0 {
			return nil, errors.Join(fmt.Errorf("%w: it holds %s", errBusy, path), f.Close())
		}
		if err := periodic.Sleep(ctx, poll); err != nil {
			return nil, errors.Join(fmt.Errorf("%w: %s: %w", errBusy, path, err), f.Close())
		}
	}
}

// errBusy indicates that another process held a file lock for too long.
var errBusy = errors.New("another hook process is running")

// ReadLine returns the next line with its line feed. Of a longer line than bytesMax, it keeps only enough to show that
// it is too long.
func ReadLine(in *bufio.Reader, bytesMax int) (line []byte, err error) {
	for {
		part, err := in.ReadSlice('\n')
		if len(line) <= bytesMax {
			line = append(line, part...)
		}
		if !errors.Is(err, bufio.ErrBufferFull) {
			return line, err
		}
	}
}
