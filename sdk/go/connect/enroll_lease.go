package connect

import (
	"context"
	"errors"
	"log/slog"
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
	renewInterval  = grant.LeaseMillis * time.Millisecond / 4
	leaseCheck     = 30 * time.Second // the longest sleep, because timers stand still while a machine is suspended
	releaseTimeout = 3 * time.Second  // a program that stops must not wait long for a region that is down
	quietFailures  = 2                // that are not logged: at its start, a node has no connection yet
)

// VoterSelector chooses the voter for each request. A discover.Finder is one.
type VoterSelector interface {
	Voter(ctx context.Context) (peer.ID, error)
	Use(voter peer.ID, active bool) (done func())
	Failed(voter peer.ID)
}

// Lease keeps the place that a reusable invitation has given to the key of a host.
type Lease struct {
	Host       host.Host
	Key        pci.Signer // the host's
	Voters     VoterSelector
	Invitation *Invitation // to join again after a lapse; may be nil
	Log        *slog.Logger
}

// Hold renews the lease until the context ends, and then releases it. It returns early if the key has no lease or was
// revoked. The host must stay open until it returns.
func (l *Lease) Hold(ctx context.Context) {
	for failures := 0; ctx.Err() == nil; {
		standing, err := l.Renew(ctx)
		if err == nil && !standing.Leased {
			return
		}
		if standing.State == grant.Revoked {
			l.Log.Error("the lease has ended for good", "error", err)
			return
		}

		pause := renewInterval
		if err == nil {
			failures = 0
		} else {
			failures++
			pause = periodic.Backoff(retryPause, leaseCheck, failures)
		}
		if failures > quietFailures && ctx.Err() == nil {
			l.Log.Warn("cannot renew the lease; trying again", "error", err)
		}

		sleepByWall(ctx, periodic.Vary(pause))
	}

	if err := l.Release(context.WithoutCancel(ctx)); err != nil {
		l.Log.Warn("cannot release the lease, so its place stays taken for up to an hour", "error", err)
	}
}

// sleepByWall waits until the wall clock or the timers say that the pause is over, or until the context ends.
func sleepByWall(ctx context.Context, pause time.Duration) {
	end := time.Now().Add(pause)
	for left := pause; left > 0; left = min(time.Until(end), time.Until(end.Round(0))) {
		if periodic.Sleep(ctx, min(left, leaseCheck)) != nil {
			return
		}
	}
}

// Renew extends the lease, or joins again if it has lapsed. It does nothing for a key without a lease. If the region
// refuses, the error is a [*Refusal].
func (l *Lease) Renew(ctx context.Context) (p2p.AccessStatus, error) {
	return l.change(ctx, func(doc *federation.Document, now p2p.AccessResponse) ([]byte, error) {
		if now.Status.State == grant.Lapsed && l.Invitation != nil {
			return joinProof(doc, l.Invitation, grant.Invitee{Role: l.Invitation.Role, Key: l.Key})
		}

		draft, err := grant.RenewDraft(doc, now.Region, l.Key.Public())
		if err != nil {
			return nil, err
		}
		return sign(draft, l.Key)
	})
}

// Release frees the place for another holder. It gives up after a few seconds.
func (l *Lease) Release(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()

	_, err := l.change(ctx, func(doc *federation.Document, now p2p.AccessResponse) ([]byte, error) {
		draft, err := grant.ReleaseDraft(doc, now.Region, l.Key.Public())
		if err != nil {
			return nil, err
		}
		return sign(draft, l.Key)
	})
	return err
}

// change sends a voter the proof that prove signs. The voter gives the document for it, because a holder whose lease
// has lapsed could not follow the changes.
func (l *Lease) change(
	ctx context.Context, prove func(*federation.Document, p2p.AccessResponse) ([]byte, error),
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

	before, err := Apply(ctx, l.Host, voter, p2p.AccessRequest{Document: true})

	// The ledger forgets a lapsed holder when another one joins.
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
	proof, err := prove(doc, before)
	if err != nil {
		return before.Status, err
	}

	after, err := Apply(ctx, l.Host, voter, p2p.AccessRequest{Proof: proof})
	if err != nil {
		return before.Status, err
	}
	return after.Status, nil
}
