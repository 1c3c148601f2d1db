package pebblestore

import (
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// healthMonitor is Pebble's logger and event listener. It records the first fatal error.
type healthMonitor struct {
	log     *slog.Logger
	onFatal func(error)
	failure atomic.Pointer[error] // wraps ErrFailed
	failed  chan struct{}         // closed after the first failure
}

func (h *healthMonitor) err() error {
	if e := h.failure.Load(); e != nil {
		return *e
	}
	return nil
}

// fail records the first failure and reports it to the store's owner. It does not log later ones. They are
// consequences, and Pebble repeats a failed flush forever.
func (h *healthMonitor) fail(cause error) {
	err := fmt.Errorf("%w: %w", ErrFailed, cause)
	if !h.failure.CompareAndSwap(nil, &err) {
		return
	}
	close(h.failed)
	h.log.Error("The store has failed and is rejecting all operations. Stop the node and check its disk.", "err", cause)
	h.onFatal(err)
}

// failDamaged makes the store fail because a file is damaged. It returns the error.
func (h *healthMonitor) failDamaged(format string, args ...any) error {
	err := fmt.Errorf("%w: %w", ErrDamaged, fmt.Errorf(format, args...))
	h.fail(err)
	return err
}

// IsDamaged reports whether an error of a store shows that its files have changed, and not only that a call has failed.
func IsDamaged(err error) bool { return errors.Is(err, ErrDamaged) || pebble.IsCorruptionError(err) }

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
			h.log.Warn("The store's disk is slow.", "file", d.Path, "op", d.OpType.String(), "took", d.Duration)
		},
		LowDiskSpace: func(d pebble.LowDiskSpaceInfo) {
			h.log.Warn("The store's disk is nearly full.", "free_bytes", d.AvailBytes, "total_bytes", d.TotalBytes)
		},
		WriteStallBegin: func(w pebble.WriteStallBeginInfo) {
			h.log.Warn("Commits are waiting on the store's disk.", "reason", w.Reason)
		},
	}
}

// Infof implements pebble.Logger.
func (h *healthMonitor) Infof(format string, args ...any) { h.log.Debug(fmt.Sprintf(format, args...)) }

// Errorf implements pebble.Logger.
func (h *healthMonitor) Errorf(format string, args ...any) { h.log.Error(fmt.Sprintf(format, args...)) }

// Fatalf implements pebble.Logger. Pebble's own logger would end the process. This one freezes the disk, see
// freezingFS, and returns. Pebble then returns the error to its caller, and the node can say why it stops.
func (h *healthMonitor) Fatalf(format string, args ...any) { h.fail(fmt.Errorf(format, args...)) }

// waitForFlush waits for the end of a flush, or for a failure of the store. After a failure, Pebble may repeat the
// flush forever.
func (h *healthMonitor) waitForFlush(flushed <-chan struct{}) {
	select {
	case <-flushed:
	case <-h.failed:
	}
}
