package autostart

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
)

// ErrRuns is returned by [Lock] if the service runs already.
var ErrRuns = errors.New("the service is already running")

const envNotify = "NOTIFY_SOCKET"

// Lock makes sure that a service runs only once. It locks a file until release is called or the process ends.
func Lock(path string) (release func() error, err error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600) //nolint:gosec // the service names its own file
	if err != nil {
		return nil, fmt.Errorf("lock the service: %w", err)
	}

	// With a POSIX lock, other processes can find out who holds it without locking the file.
	if err := syscall.FcntlFlock(f.Fd(), syscall.F_SETLK, wholeFile()); err != nil {
		err = fmt.Errorf("lock the service: %w", err)
		if pid := Running(path); pid != 0 {
			err = fmt.Errorf("%w as process %d", ErrRuns, pid)
		}
		return nil, errors.Join(err, f.Close())
	}

	return f.Close, nil
}

func wholeFile() *syscall.Flock_t {
	return &syscall.Flock_t{Type: syscall.F_WRLCK, Whence: io.SeekStart}
}

// Running returns the process that holds the lock, or 0 if there is none.
func Running(path string) (pid int) {
	f, err := os.OpenFile(path, os.O_RDWR, 0) //nolint:gosec // the service's own file
	if err != nil {
		return 0
	}
	defer f.Close()
	lock := wholeFile()
	if err := syscall.FcntlFlock(f.Fd(), syscall.F_GETLK, lock); err != nil || lock.Type == syscall.F_UNLCK {
		return 0
	}
	return int(lock.Pid)
}

// Ready tells systemd that the service can serve, if systemd started this process.
func Ready() error {
	socket := os.Getenv(envNotify)
	if socket == "" {
		return nil
	}
	c, err := net.Dial("unixgram", socket) //nolint:gosec // systemd names it; a name that begins with '@' is an abstract one
	if err != nil {
		return fmt.Errorf("notify systemd that the service is ready: %w", err)
	}
	_, err = c.Write([]byte("READY=1"))
	return errors.Join(err, c.Close())
}
