package region

import (
	"errors"
	"fmt"
	"time"
)

var (
	// ErrNotLeader is returned if only the leader can do something. [Region.LeaderID] returns the leader.
	ErrNotLeader = errors.New("this node is not the region's leader")
	// ErrNotCommitted is in the chain of each error after which the command is certainly not in the log. It may be
	// proposed again.
	ErrNotCommitted = errors.New("nothing was committed")
	// ErrUnknownOutcome is returned if this node lost leadership, ran out of time or stopped while a proof was being
	// committed. The proof may still be committed. It is safe to send the same envelope again to find out.
	ErrUnknownOutcome = errors.New("the proof may have been committed: send the same envelope again to find out")
	// ErrOverloaded is in the chain of an [OverloadedError].
	ErrOverloaded = errors.New("the region has too many unfinished proofs")
	// ErrDiskLow is the cause of an OverloadedError if the leader's disk is nearly full; see Config.DiskFreeMin.
	ErrDiskLow = errors.New("the leader's disk is nearly full")
	// ErrClockOff is returned if the leader's clock is so wrong that it may not add times to Raft entries.
	ErrClockOff = errors.New("the leader's clock differs too much from its voters' clocks")
	// ErrNotBootstrapped is returned before the ledger's first entry is committed.
	ErrNotBootstrapped = errors.New("the region is not bootstrapped yet: not all of its bootstrap voters have started")
	// ErrClosed is returned after Close has begun.
	ErrClosed = errors.New("the region is closed")
	// ErrFailed is in the chain of each error of a replica that has stopped; [Region.Failed] returns the reason.
	ErrFailed = errors.New("this replica has stopped")

	errNoStore        = errors.New("this home has no Raft store")
	errPastBootstrap  = errors.New("the region is already past its bootstrap")
	errStalled        = errors.New("the disk does not answer")
	errBehindSnapshot = errors.New("the state is older than the snapshot that the Raft log begins at")
	errSnapshotStream = errors.New("bad snapshot stream")
)

// OverloadedError says when to try again. It matches ErrOverloaded, ErrNotCommitted and its cause.
type OverloadedError struct {
	RetryAfter time.Duration
	Cause      error // nil: too many proofs are queued
}

func (e *OverloadedError) Error() string {
	return fmt.Sprintf("%v: try again in %v", e.Reason(), e.RetryAfter)
}

// Reason returns the cause as text.
func (e *OverloadedError) Reason() string {
	if e.Cause != nil {
		return e.Cause.Error()
	}
	return ErrOverloaded.Error()
}

func (e *OverloadedError) Unwrap() error { return e.Cause }

// Is reports whether the target is one of the two errors that every OverloadedError is.
func (e *OverloadedError) Is(target error) bool {
	return target == ErrOverloaded || target == ErrNotCommitted
}

// NotCommitted adds [ErrNotCommitted] to an error.
func NotCommitted(cause error) error { return fmt.Errorf("%w: %w", ErrNotCommitted, cause) }

// UnknownOutcome adds [ErrUnknownOutcome] to an error.
func UnknownOutcome(cause error) error { return fmt.Errorf("%w (%w)", ErrUnknownOutcome, cause) }
