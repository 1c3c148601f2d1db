package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/bizra/bizra/internal/durable"
)

// ErrRejected is returned for a data directory that its node has found stale or damaged. The next start may not be able
// to find that out again, so no node starts with it any more.
var ErrRejected = errors.New("the data directory was rejected, so the node will not start")

// reasonUnrecorded is the reason in an empty [FileRejected].
const reasonUnrecorded = "the node found it stale or damaged but could not record why: see the node's log " +
	"and \"A node stops by itself\" in docs/guides/backup.md"

// Reject durably records why no node may start with the data directory again. It keeps an earlier reason. It returns
// the error with which the node must stop, which matches both [ErrRejected] and reason.
func (h *DataDir) Reject(reason error) error {
	rejected := fmt.Errorf("%w: %w", ErrRejected, reason)
	if errors.Is(Rejection(h.Dir), ErrRejected) {
		return rejected
	}

	writeErr := durable.Replace(h.Path(FileRejected), []byte(reason.Error()+"\n"))
	if writeErr == nil {
		return rejected
	}

	// The disk may be full. A second name for the empty lock file needs neither a block nor an inode.
	err := os.Link(h.Path(fileLock), h.Path(FileRejected))
	if err == nil || errors.Is(err, fs.ErrExist) {
		err = durable.SyncDirs(h.Dir)
	}
	if err != nil {
		return fmt.Errorf("%w. Do not start this node again, because the rejection could not be recorded: %w",
			rejected, writeErr)
	}
	return rejected
}

// Rejection returns why a data directory was rejected, or nil if it was not. The error matches [ErrRejected], unless
// the directory cannot be read.
func Rejection(dir string) error {
	path := filepath.Join(dir, FileRejected)
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("check whether the data directory was rejected: %w", err)
	}

	// An empty file may be the lock file, and closing that would release this process's lock.
	reason := reasonUnrecorded
	if info.Size() > 0 {
		if text, err := readFile(path); err == nil {
			reason = strings.TrimSpace(string(text))
		}
	}
	return fmt.Errorf("%w (see %s): %s", ErrRejected, path, reason)
}

// ClearRejection durably allows a node to start with a data directory again. It is for a recovery that has verified the
// directory and made it the start of a new generation. It may be repeated.
func ClearRejection(dir string) error {
	if err := durable.RemoveIfExists(filepath.Join(dir, FileRejected)); err != nil {
		return fmt.Errorf("clear the rejection of the data directory: %w", err)
	}
	return durable.SyncDirs(dir)
}
