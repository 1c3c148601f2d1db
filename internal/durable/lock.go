package durable

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/bizra/bizra/internal/periodic"
)

// LockPoll is the poll interval for a file lock that its holders release quickly.
const LockPoll = 2 * time.Millisecond

// ErrBusy indicates that another process held a file lock for too long.
var ErrBusy = errors.New("another hook process is running")

// LockMode says whether other processes may hold a file lock at the same time.
type LockMode int

// The modes of a file lock.
const (
	Exclusive LockMode = syscall.LOCK_EX
	Shared    LockMode = syscall.LOCK_SH
)

// Lock is [LockAs] with the mode [Exclusive], except that it creates the file's directory if that is missing.
func Lock(ctx context.Context, path string, poll time.Duration) (*os.File, error) {
	lock, err := LockAs(ctx, path, Exclusive, poll)
	if !errors.Is(err, fs.ErrNotExist) {
		return lock, err
	}

	dir := filepath.Dir(path)
	_ = os.Mkdir(dir, 0o700) // another process may be faster; the next steps report other faults

	// The holder may go on to write durable files there.
	if err := SyncDirs(filepath.Dir(dir)); err != nil {
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}
	return LockAs(ctx, path, Exclusive, poll)
}

// LockAs locks a file against other processes, until the caller closes the result or is killed. It creates a missing
// file, and follows no symbolic link.
//
// It tries once every poll until the context ends. If poll is 0, it tries only once. The error matches [ErrBusy] if
// the file stays locked.
func LockAs(ctx context.Context, path string, mode LockMode, poll time.Duration) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|syscall.O_NOFOLLOW, 0o600) //nolint:gosec // the caller names it
	if err != nil {
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}

	for {
		err := syscall.Flock(int(file.Fd()), int(mode)|syscall.LOCK_NB)
		if err == nil {
			return file, nil
		}
		if !errors.Is(err, syscall.EWOULDBLOCK) && !errors.Is(err, syscall.EINTR) {
			return nil, errors.Join(fmt.Errorf("lock %s: %w", path, err), file.Close())
		}

		if poll == 0 {
			return nil, errors.Join(fmt.Errorf("%w: %s is locked", ErrBusy, path), file.Close())
		}
		if err := periodic.Sleep(ctx, poll); err != nil {
			return nil, errors.Join(fmt.Errorf("%w: %s: %w", ErrBusy, path, err), file.Close())
		}
	}
}

// TryUpgrade gives up a [Shared] lock, and reports whether it could take an [Exclusive] one without waiting. If all
// holders call it, at least one succeeds.
func TryUpgrade(lock *os.File) bool {
	// Without this step, two holders that upgrade together could both fail.
	_ = syscall.Flock(int(lock.Fd()), syscall.LOCK_UN)

	return syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil
}
