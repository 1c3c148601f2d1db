package region

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/attachmentstore"
)

var (
	// ErrNotLeader is returned by operations that require leadership. [Region.LeaderID] returns the leader.
	ErrNotLeader = errors.New("this node is not the region's leader")
	// ErrNotCommitted is wrapped by every error after which the command is certainly not in the log. The command may be
	// proposed again.
	ErrNotCommitted = errors.New("nothing was committed")
	// ErrUnknownOutcome is returned if this node lost leadership, timed out or stopped while a proof was being
	// committed. The proof may still be committed. It is safe to resubmit the same envelope to find out.
	ErrUnknownOutcome = errors.New("the proof may have been committed: resubmit the same envelope to find out")
	// ErrOverloaded matches every [OverloadedError].
	ErrOverloaded = errors.New("the region has too many proofs in flight")
	// ErrDiskLow is the cause of an OverloadedError if the leader's disk is nearly full; see Config.DiskFreeMin.
	ErrDiskLow = errors.New("the leader's disk is nearly full")
	// ErrClockOff is returned if the leader's clock is too skewed to timestamp Raft entries.
	ErrClockOff = errors.New("the leader's clock differs too much from its voters' clocks")
	// ErrNotBootstrapped is returned before the ledger's first entry is committed.
	ErrNotBootstrapped = errors.New("the region is not bootstrapped yet: not all initial voters have started")
	// ErrNotCaughtUp means that a membership change must wait for a voter that the region would then need.
	ErrNotCaughtUp = errors.New("a voter has not caught up yet")
	// ErrClosed is returned after Close has begun.
	ErrClosed = errors.New("the region is closed")
	// ErrFailed is wrapped by every error of a replica that has stopped; [Region.Failed] returns the reason.
	ErrFailed = errors.New("this replica has stopped")

	// ErrOlderCopy is returned if a voter's log lacks Raft entries that it has acknowledged; see [NewOlderCopyError].
	ErrOlderCopy = errors.New("this disk was rolled back to an older copy")

	// ErrLeaderLacksEntries is returned if a leader's log lacks Raft entries that this voter has applied.
	ErrLeaderLacksEntries = errors.New("the region has lost entries that this voter has")

	errDamaged             = errors.New("the file is damaged")
	errNoStore             = errors.New("this data directory has no Raft store")
	errAlreadyBootstrapped = errors.New("the region is already bootstrapped")
	errStalled             = errors.New("the disk is not responding")
	errBehindSnapshot      = errors.New("the state is older than the snapshot at the start of the Raft log")
	errSnapshotStream      = errors.New("bad snapshot stream")
)

// NewOlderCopyError returns the [*ClaimError] for a voter that runs from an older copy of its disk: its log ends at
// index last, but a peer claims that it acknowledged a later entry. peerName describes that peer in the message.
func NewOlderCopyError(last, acknowledged uint64, peer raft.ServerID, peerName string) error {
	return &ClaimError{By: peer, Err: fmt.Errorf(
		"%w: its Raft log ends at entry %d, but this voter acknowledged entry %d to %s. It has lost its record of "+
			"past votes and must not vote again: replace it with `bizra invite voter --replace NAME`",
		ErrOlderCopy, last, acknowledged, peerName)}
}

// IsDamaged reports whether err means that a voter's files are damaged or missing. Such an error suggests no remedy,
// because that depends on the other voters.
func IsDamaged(err error) bool {
	damageErrors := []error{errDamaged, errNoStore, errBehindSnapshot, attachmentstore.ErrDamaged}
	return slices.ContainsFunc(damageErrors, func(target error) bool { return errors.Is(err, target) })
}

// ClaimError is a failure that is based only on the claim of one other voter, By. That voter may have been removed from
// the region while this one was down. The message includes the remedy.
type ClaimError struct {
	By  raft.ServerID
	Err error
}

func (e *ClaimError) Error() string { return e.Err.Error() }

func (e *ClaimError) Unwrap() error { return e.Err }

// OverloadedError tells a client when to retry. It matches ErrOverloaded, ErrNotCommitted and its cause.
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

// Is makes every OverloadedError match ErrOverloaded and ErrNotCommitted.
func (e *OverloadedError) Is(target error) bool {
	return target == ErrOverloaded || target == ErrNotCommitted
}

// NotCommitted wraps an error so that it also matches [ErrNotCommitted].
func NotCommitted(cause error) error { return fmt.Errorf("%w: %w", ErrNotCommitted, cause) }

// UnknownOutcome wraps an error so that it also matches [ErrUnknownOutcome].
func UnknownOutcome(cause error) error { return fmt.Errorf("%w (%w)", ErrUnknownOutcome, cause) }
