package pebblestore

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
)

// healthMonitor records the store's first fatal error. It is also Pebble's logger and event listener.
type healthMonitor struct {
	log     *slog.Logger
	onFatal func(error)
	failure atomic.Pointer[error] // wraps ErrFailed
	failed  chan struct{}         // closed after the first failure
}

// err returns the error with which the store has failed, or nil.
func (h *healthMonitor) err() error {
	if e := h.failure.Load(); e != nil {
		return *e
	}
	return nil
}

// fail marks the store as failed, logs the cause and calls onFatal. Only the first call has an effect.
func (h *healthMonitor) fail(cause error) {
	err := fmt.Errorf("%w: %w", ErrFailed, cause)

	// Do not log later failures. They are consequences of the first, and Pebble retries a failed flush forever.
	if !h.failure.CompareAndSwap(nil, &err) {
		return
	}
	close(h.failed)
	h.log.Error("The store has failed and is rejecting all operations. Stop the node and check its disk.", "err", cause)
	h.onFatal(err)
}

// failDamaged fails the store because a file is damaged, and returns the error, which wraps [ErrDamaged].
func (h *healthMonitor) failDamaged(format string, args ...any) error {
	err := fmt.Errorf("%w: %w", ErrDamaged, fmt.Errorf(format, args...))
	h.fail(err)
	return err
}

// IsDamaged reports whether an error from a store means that its files are corrupt, rather than only that an operation
// failed.
func IsDamaged(err error) bool { return errors.Is(err, ErrDamaged) || pebble.IsCorruptionError(err) }

// markTableDamage wraps an error of pebble.Open in [ErrDamaged], unless a system call has failed on a file that exists.
// Pebble does not count a table of the wrong size, a missing file or a garbled options file as corruption.
func markTableDamage(err error) error {
	if _, isSystemError := errors.AsType[syscall.Errno](err); isSystemError && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrDamaged, err)
}

// eventListener returns a Pebble listener that fails the store on background errors and corruption, and logs warnings
// about a slow or full disk.
func (h *healthMonitor) eventListener() *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: func(err error) {
			if errors.Is(err, pebble.ErrClosed) {
				return
			}
			h.fail(fmt.Errorf("in the background: %w", err))
		},
		DataCorruption: func(c pebble.DataCorruptionInfo) {
			h.fail(fmt.Errorf("file %s is corrupt: %w", c.Path, c.Details))
		},
		DiskSlow: func(d pebble.DiskSlowInfo) {
			h.log.Warn("the store's disk is slow", "file", d.Path, "op", d.OpType.String(), "took", d.Duration)
		},
		LowDiskSpace: func(d pebble.LowDiskSpaceInfo) {
			h.log.Warn("the store's disk is at least 90% full", "free_bytes", d.AvailBytes, "total_bytes", d.TotalBytes)
		},
		WriteStallBegin: func(w pebble.WriteStallBeginInfo) {
			h.log.Warn("commits are waiting on the store's disk", "reason", w.Reason)
		},
	}
}

// Infof implements pebble.Logger.
func (h *healthMonitor) Infof(format string, args ...any) { h.log.Debug(fmt.Sprintf(format, args...)) }

// Errorf implements pebble.Logger.
func (h *healthMonitor) Errorf(format string, args ...any) { h.log.Error(fmt.Sprintf(format, args...)) }

// Fatalf implements pebble.Logger. Pebble's own logger would exit the process. This one fails the store, which freezes
// the disk (see freezingFS), and returns. Pebble then returns the error to its caller, and the node can report why it
// stops.
func (h *healthMonitor) Fatalf(format string, args ...any) { h.fail(fmt.Errorf(format, args...)) }

// waitForFlush blocks until flushed is closed or the store fails. After a failure, Pebble may retry the flush forever.
func (h *healthMonitor) waitForFlush(flushed <-chan struct{}) {
	select {
	case <-flushed:
	case <-h.failed:
	}
}
