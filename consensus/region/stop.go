package region

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"
)

// Each step of a shutdown has a time limit.
const (
	drainTimeout    = 5 * time.Second
	shutdownTimeout = 15 * time.Second
)

// Failed returns the error that stopped this replica, or nil.
func (r *Region) Failed() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failure
}

// Abort stops the replica at once, for a reason that was found elsewhere. Unlike Close, it finishes nothing and
// transfers no leadership. It does not block, and Close must still be called.
func (r *Region) Abort(cause error) { r.fail(cause) }

// fail stops the replica. It may be called from any goroutine and does not block.
func (r *Region) fail(cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failure != nil || r.closed {
		return
	}
	r.failure = fmt.Errorf("%w: %w", ErrFailed, cause)
	r.cfg.Logger.Error("stopping this replica", "error", cause)
	failure := r.failure
	r.workers.Go(func() { r.shutDownAfterFailure(failure) })
}

// shutDownAfterFailure disconnects from the other voters first, so that they elect another leader, and then stops Raft.
// It waits a limited time for pending requests, because Raft cannot answer them if its disk hangs.
func (r *Region) shutDownAfterFailure(failure error) {
	r.gate.reject(failure)
	r.closeTransport()
	r.cancel()
	r.cfg.OnFailure(failure)
	finishesWithin(drainTimeout, r.inFlight.Wait)
	if rf := r.raft.Load(); rf != nil {
		rf.Shutdown()
	}
}

func (r *Region) closeTransport() {
	r.mu.Lock()
	t := r.transport
	r.mu.Unlock()

	if t != nil {
		_ = t.Close() // never fails
	}
}

// Close stops the replica. It refuses new proofs, finishes pending ones, transfers leadership, and then closes Raft,
// the state machine and the stores. Each step has a time limit. An error says which step did not finish.
func (r *Region) Close() error {
	r.mu.Lock()
	if r.closed {
		r.mu.Unlock()
		return nil
	}
	r.closed = true
	failed := r.failure != nil
	r.mu.Unlock()

	r.gate.reject(ErrClosed)
	if r.IsLeader() && !failed && len(r.Configuration().Servers) > 1 {
		r.inFlight.Add(1)
		if err := r.transferLeadership(context.Background(), ""); err != nil {
			r.cfg.Logger.Warn("failed to transfer leadership", "error", err)
		}
	}

	r.cancel()
	drained := finishesWithin(drainTimeout, r.inFlight.Wait) && finishesWithin(drainTimeout, r.workers.Wait)
	if !drained {
		r.cfg.Logger.Warn("closing with Raft requests still outstanding")
	}

	if rf := r.raft.Load(); rf != nil {
		future := rf.Shutdown()
		r.closeTransport()
		if !finishesWithin(shutdownTimeout, func() { _ = future.Error() }) {
			// Raft is blocked in a call of the log store. Closing the store would block too.
			return fmt.Errorf("close the region: Raft did not shut down within %v: %w", shutdownTimeout, errStalled)
		}
	}

	r.closeTransport()
	return r.closeStores()
}

func (r *Region) undoStart() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()

	r.cancel()
	r.closeTransport()
	r.workers.Wait()
	if err := r.closeStores(); err != nil {
		r.cfg.Logger.Warn("failed to clean up after a failed start", "error", err)
	}
}

func (r *Region) closeStores() error {
	err := r.replica.close()
	if r.logs != nil {
		err = errors.Join(err, r.logs.close(shutdownTimeout))
	}
	return err
}

func closeNamed(name string, c io.Closer) error {
	if err := c.Close(); err != nil {
		return fmt.Errorf("close %s: %w", name, err)
	}
	return nil
}

// finishesWithin reports whether fn returned in time. Otherwise fn continues in the background.
func finishesWithin(timeout time.Duration, fn func()) bool {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return callWithContext(ctx, func() error { fn(); return nil }) == nil
}

// callWithContext returns fn's error. If ctx ends first, it returns the cause, and fn continues in the background.
func callWithContext(ctx context.Context, fn func() error) error {
	done := make(chan error, 1)
	go func() { done <- fn() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
