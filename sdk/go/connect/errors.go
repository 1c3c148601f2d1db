package connect

import (
	"errors"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/grant"
)

// Errors returned by [Join] and [Redeem]. Test for them with [errors.Is].
var (
	// ErrRefused matches a [*RefusedError].
	ErrRefused = errors.New("rejected by the region")
	// ErrUnreachable means that no node could be verified as a voter in the invitation's region. The invitation was not
	// used. When returned by a [Client], it means that no node decided the request. It is safe to retry later.
	ErrUnreachable = errors.New("the region is not responding")
	// ErrUndecided means that the invitee's keys may have been recorded in the ledger, so the caller must keep them.
	ErrUndecided = errors.New(
		"the region has not decided yet: check `bizra status` on one of its nodes, then rerun this command")
)

// RefusedError describes why a region rejected an invitation or key. It matches [ErrRefused].
type RefusedError struct {
	Reason  string // machine-readable reason from package grant, or another receipt reason
	Message string // human-readable explanation and next steps
}

// Error implements error.
func (e *RefusedError) Error() string { return ErrRefused.Error() + ": " + e.Message }

// Unwrap returns [ErrRefused].
func (e *RefusedError) Unwrap() error { return ErrRefused }

// Revoked reports whether access has been permanently revoked.
func (e *RefusedError) Revoked() bool {
	return e.Reason == grant.ReasonRevoked
}

func newRefusedError(reason string) *RefusedError {
	return &RefusedError{Reason: reason, Message: grant.Explain(reason)}
}

// asRefusedError returns the region's refusal of a lease or of a stream that err contains, or nil if there is none.
func asRefusedError(err error) *RefusedError {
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

// Error describes each node's failure.
func (e *NoVoterError) Error() string { return e.causes.Error() }

// Unwrap returns the errors of the nodes.
func (e *NoVoterError) Unwrap() error { return e.causes }
