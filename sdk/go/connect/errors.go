package connect

import (
	"errors"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/grant"
)

// Errors of [Join] and [Redeem]; test with errors.Is.
var (
	// ErrRefused matches a [*RefusedError].
	ErrRefused = errors.New("the region refuses")
	// ErrUnreachable means that no node proved to be a voter of the invitation's region. The invitation was not used.
	// From a [Client], it means that no node has decided a request. It is safe to try again later.
	ErrUnreachable = errors.New("the region is not responding")
	// ErrUndecided means that the ledger may name the invitee's keys, so the caller must keep them.
	ErrUndecided = errors.New(
		"the region has not decided; `bizra status` on one of its nodes says why, and the same command tries again")
)

// RefusedError says why a region refuses an invitation or a key. It matches [ErrRefused].
type RefusedError struct {
	Reason  string // for programs: one of package grant, or another reason of a receipt
	Message string // for people: what happened, and what to do
}

// Error implements error.
func (e *RefusedError) Error() string { return ErrRefused.Error() + ": " + e.Message }

// Unwrap returns [ErrRefused].
func (e *RefusedError) Unwrap() error { return ErrRefused }

// Revoked reports whether access has ended permanently.
func (e *RefusedError) Revoked() bool {
	return e.Reason == grant.ReasonRevoked
}

func refusedFor(reason string) *RefusedError {
	return &RefusedError{Reason: reason, Message: grant.Explain(reason)}
}

// refusalIn returns the refusal of a lease or of a stream that err contains, or nil.
func refusalIn(err error) *RefusedError {
	if refusal, ok := errors.AsType[*RefusedError](err); ok {
		return refusal
	}

	switch {
	case errors.Is(err, p2p.ErrAccessRevoked):
		return &RefusedError{Reason: grant.ReasonRevoked, Message: p2p.ErrAccessRevoked.Error()}
	case errors.Is(err, p2p.ErrAccessExpired):
		return &RefusedError{Reason: grant.ReasonExpired, Message: p2p.ErrAccessExpired.Error()}
	case errors.Is(err, p2p.ErrCallRefused):
		return &RefusedError{Reason: grant.ReasonUnknown, Message: err.Error()}
	default:
		return nil
	}
}

// NoVoterError means that no known node responded as a voter of the region.
type NoVoterError struct{ causes error }

// Error says why each node failed.
func (e *NoVoterError) Error() string { return e.causes.Error() }

// Unwrap returns the errors of the nodes.
func (e *NoVoterError) Unwrap() error { return e.causes }
