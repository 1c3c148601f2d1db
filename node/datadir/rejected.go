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
	"and \"A node stops by itself\" in docs/cluster/backup.md"

// claimantPrefix begins the first line of a [FileRejected] that rests on another voter's word.
const claimantPrefix = "reported by voter "

// RejectionError is the recorded reason for [ErrRejected], which it matches.
type RejectionError struct {
	Claimant string // see [DataDir.Reject]

	path, reason string
}

func (e *RejectionError) Error() string {
	return fmt.Sprintf("%v (see %s): %s", ErrRejected, e.path, e.reason)
}

func (e *RejectionError) Unwrap() error { return ErrRejected }

// Reject durably records why no node may start with the data directory again. It keeps an earlier reason. It returns
// the error with which the node must stop, which matches both [ErrRejected] and reason.
//
// claimant is the peer ID of the voter on whose word the reason rests, or "" if the node has found it out by itself.
func (d *DataDir) Reject(reason error, claimant string) error {
	rejected := fmt.Errorf("%w: %w", ErrRejected, reason)
	if errors.Is(Rejection(d.Dir), ErrRejected) {
		return rejected
	}

	text := reason.Error() + "\n"
	if claimant != "" {
		text = claimantPrefix + claimant + "\n" + text
	}

	writeErr := durable.Replace(d.Path(FileRejected), []byte(text))
	if writeErr == nil {
		return rejected
	}

	// The disk may be full. A second name for the empty lock file needs neither a block nor an inode.
	err := os.Link(d.Path(fileLock), d.Path(FileRejected))
	if err == nil || errors.Is(err, fs.ErrExist) {
		err = durable.SyncDirs(d.Dir)
	}
	if err != nil {
		return fmt.Errorf("%w. Do not start this node again, because the rejection could not be recorded: %w",
			rejected, writeErr)
	}
	return rejected
}

// Rejection returns why a data directory was rejected, or nil if it was not. The error is a [*RejectionError],
// unless the directory cannot be read.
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
	content := reasonUnrecorded
	if info.Size() > 0 {
		if data, err := readFile(path); err == nil {
			content = strings.TrimSpace(string(data))
		}
	}

	rejection := &RejectionError{path: path, reason: content}
	if rest, isClaim := strings.CutPrefix(content, claimantPrefix); isClaim {
		rejection.Claimant, rejection.reason, _ = strings.Cut(rest, "\n")
	}
	return rejection
}

// ClearRejection durably allows a node to start with a data directory again. It is for a recovery that has verified the
// directory and made it the start of a new generation, and for a node whose claimant was removed. It may be repeated.
func ClearRejection(dir string) error {
	if err := durable.RemoveIfExists(filepath.Join(dir, FileRejected)); err != nil {
		return fmt.Errorf("clear the rejection of the data directory: %w", err)
	}
	return durable.SyncDirs(dir)
}
