package connect

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

const (
	renewInterval       = grant.LeaseMillis * time.Millisecond / 4
	checkInterval       = 30 * time.Second // between two checks whether a renewal is due
	renewTimeout        = 5 * time.Second  // for the renewal before a request
	releaseTimeout      = 3 * time.Second  // a program that stops must not wait long for a region that is down
	unloggedFailuresMax = 2                // a node that has just started has no connection yet
)

// VoterSelector chooses the voter for each [Lease] request. It is implemented by discover.Finder.
type VoterSelector interface {
	Voter(ctx context.Context) (peer.ID, error)
	Use(voter peer.ID, active bool) (done func())
	Failed(voter peer.ID)
}

// Lease maintains the access that a reusable invitation granted to a node. A [Conn] manages its own lease.
type Lease struct {
	Host       host.Host
	Key        pci.Signer // the host's key
	Voters     VoterSelector
	Invitation *Invitation // used to rejoin after the lease expires; may be nil
	Log        *slog.Logger
}

// Hold renews the lease until ctx is done and then releases it. It returns early if the key has no lease or was
// revoked. The host must stay open until Hold returns.
func (l *Lease) Hold(ctx context.Context) {
	if held := newRenewer(l.renew, l.Log).run(ctx); !held {
		return
	}

	if err := l.release(context.WithoutCancel(ctx)); err != nil {
		l.Log.Warn("failed to release lease; it remains valid for up to an hour", "error", err)
	}
}

// renew extends the lease, or joins again if it has lapsed. For a key without a lease, it only returns the status. If
// the region refuses, the error is a [*RefusedError].
func (l *Lease) renew(ctx context.Context) (p2p.AccessStatus, error) {
	return l.submitLeaseProof(ctx, func(doc *federation.Document, current p2p.AccessResponse) ([]byte, error) {
		if current.Status.State == grant.Lapsed && l.Invitation != nil {
			return l.Invitation.signJoinProof(doc, grant.Invitee{Key: l.Key})
		}

		draft, err := grant.RenewDraft(doc, current.Region, l.Key.Public())
		if err != nil {
			return nil, err
		}
		return signDraft(draft, l.Key)
	})
}

// release ends the lease. It gives up after a few seconds.
func (l *Lease) release(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()

	_, err := l.submitLeaseProof(ctx, func(doc *federation.Document, current p2p.AccessResponse) ([]byte, error) {
		draft, err := grant.ReleaseDraft(doc, current.Region, l.Key.Public())
		if err != nil {
			return nil, err
		}
		return signDraft(draft, l.Key)
	})
	return err
}

// submitLeaseProof fetches the key's status from a voter. If the key has a lease, it submits the proof that signProof
// returns. The result is the new status or, on error, the previous one.
func (l *Lease) submitLeaseProof(
	ctx context.Context, signProof func(*federation.Document, p2p.AccessResponse) ([]byte, error),
) (_ p2p.AccessStatus, err error) {
	voter, err := l.Voters.Voter(ctx)
	if err != nil {
		return p2p.AccessStatus{}, err
	}
	defer l.Voters.Use(voter, false)()
	defer func() {
		if err != nil && !errors.Is(err, ErrRefused) {
			l.Voters.Failed(voter)
		}
	}()

	// Ask the voter for the federation document that the proof must name. A holder whose lease has lapsed has no
	// access, so it cannot have followed the document's changes.
	request := p2p.AccessRequest{Document: true}
	if l.Invitation != nil {
		request.Known = p2p.Known{l.Invitation.Document}
	}
	before, err := requestAccess(ctx, l.Host, voter, request)

	// Treat an unknown key as lapsed, because the ledger deletes a lapsed holder when another one joins.
	if before.Status.Reason == grant.ReasonUnknown {
		before.Status = p2p.AccessStatus{State: grant.Lapsed, Reason: grant.ReasonLapsed, Leased: true}
		err = nil
	}
	if err != nil || !before.Status.Leased {
		return before.Status, err
	}

	doc, err := federation.Parse(before.Document)
	if err != nil {
		return before.Status, err
	}
	proof, err := signProof(doc, before)
	if err != nil {
		return before.Status, err
	}

	after, err := requestAccess(ctx, l.Host, voter, p2p.AccessRequest{Proof: proof})
	if err != nil {
		return before.Status, err
	}
	return after.Status, nil
}

// renewer decides when a lease is renewed. Its methods are safe for concurrent use.
type renewer struct {
	renew func(context.Context) (p2p.AccessStatus, error)
	log   *slog.Logger

	lock   chan struct{}    // held during a renewal; a channel, so that waiting can be canceled
	status p2p.AccessStatus // from the last successful one; guarded by lock

	// In Unix milliseconds, because only the wall clock runs while a machine is suspended or a container is frozen.
	renewedAtMillis atomic.Int64
	failedAtMillis  atomic.Int64 // when renewBeforeRequest last got no decision
}

func newRenewer(renew func(context.Context) (p2p.AccessStatus, error), log *slog.Logger) *renewer {
	return &renewer{renew: renew, log: log, lock: make(chan struct{}, 1)}
}

// isWithinPeriodOfNow reports whether a time is less than period before or after the wall clock's time.
func isWithinPeriodOfNow(period time.Duration, unixMillis int64) bool {
	return time.Since(time.UnixMilli(unixMillis)).Abs() < period
}

// run renews the lease until the context ends. It returns false before that if the key has no lease or was revoked.
func (r *renewer) run(ctx context.Context) (held bool) {
	for failures := 0; ctx.Err() == nil; {
		status, err := r.renewIfDue(ctx)
		if status.State == grant.Revoked {
			r.log.Error("lease ended and cannot be renewed", "error", err)
			return false
		}
		if err == nil && !status.Leased {
			return false
		}

		pause := checkInterval
		if err == nil {
			failures = 0
		} else {
			failures++
			pause = periodic.Backoff(retryPause, checkInterval, failures)
		}
		if failures > unloggedFailuresMax && ctx.Err() == nil {
			r.log.Warn("failed to renew lease; retrying", "error", err)
		}

		_ = periodic.Sleep(ctx, periodic.Vary(pause)) // the loop checks the context
	}
	return true
}

// renewBeforeRequest renews the lease if that is due and has not just failed. It fails only if the region refuses.
func (r *renewer) renewBeforeRequest(ctx context.Context) error {
	if isWithinPeriodOfNow(renewInterval, r.renewedAtMillis.Load()) ||
		isWithinPeriodOfNow(checkInterval, r.failedAtMillis.Load()) {
		return nil
	}

	attempt, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()

	_, err := r.renewIfDue(attempt)
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err() // that says nothing about the region, so the next request tries again
	}

	// A renewal needs a quorum, but a request for the status must work without one. The voter that gets the request
	// checks the access itself.
	if err != nil && !errors.Is(err, ErrRefused) {
		r.failedAtMillis.Store(time.Now().UnixMilli())
		return nil
	}
	return err
}

// renewNow renews the lease even if that is not due. Call it after a voter has refused the key.
func (r *renewer) renewNow(ctx context.Context) error {
	r.renewedAtMillis.Store(0)
	_, err := r.renewIfDue(ctx)
	return err
}

// renewIfDue renews the lease unless that was done within renewInterval, and returns the key's status. It returns a
// [*RefusedError] if the key has no access.
func (r *renewer) renewIfDue(ctx context.Context) (p2p.AccessStatus, error) {
	select {
	case r.lock <- struct{}{}:
		defer func() { <-r.lock }()
	case <-ctx.Done():
		return p2p.AccessStatus{}, ctx.Err()
	}

	if isWithinPeriodOfNow(renewInterval, r.renewedAtMillis.Load()) {
		return r.status, nil
	}

	status, err := r.renew(ctx)
	if err != nil {
		return status, err
	}
	if status.State != grant.Active {
		return status, newRefusedError(status.Reason)
	}

	r.status = status
	r.renewedAtMillis.Store(time.Now().UnixMilli())
	return status, nil
}
