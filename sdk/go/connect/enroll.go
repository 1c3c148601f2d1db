// Package connect is the newcomer's side of an invitation, for every role.
//
// [Redeem] verifies the region's document and voters against the line, and only then uses the line at a voter. The
// secret never leaves the newcomer, and an interrupted attempt can be repeated with the same keys. [AwaitAccepted]
// waits for the operators, and a [Lease] keeps the place of a pod or a container. The package writes no file, and needs
// neither Raft nor a store. Package admit is the region's side.
package connect

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

const (
	patience   = time.Minute // for a region that has answered but cannot decide yet, for example during an election
	retryPause = time.Second
	acceptPoll = 2 * time.Second
)

// Errors of this package; test with errors.Is.
var (
	// ErrRefused matches a [*Refusal].
	ErrRefused = errors.New("the region refuses")
	// ErrUnreachable means that no node proved to be a voter of the line's region. The line was not used.
	ErrUnreachable = errors.New("no voter of the invitation's region answers")
	// ErrUndecided means that the ledger may name the newcomer's keys, so the caller must keep them.
	ErrUndecided = errors.New(
		"the region has not decided; `bizra status` on one of its nodes says why, and the same command tries again")
)

// RefusedError is a region's final answer.
type RefusedError struct {
	Reason  string // one of package grant, or another reason of a receipt
	Message string // says what happened and what to do
}

// Error implements error.
func (r *RefusedError) Error() string { return ErrRefused.Error() + ": " + r.Message }

// Unwrap returns [ErrRefused].
func (r *RefusedError) Unwrap() error { return ErrRefused }

// Enrollment is the result of [Redeem].
type Enrollment struct {
	p2p.AccessStatus // waiting or active

	Document *federation.Document // that the line names; later ones need the light client
	Region   string
	Finder   *discover.Finder // uses the host
	Voters   []byte           // its state
}

// Redeem uses a line. The same newcomer gets its present standing again, also after the line has expired. If the
// region is busy or cannot decide, Redeem tries for a minute.
//
// Errors match [ErrRefused], [ErrUnreachable] or [ErrUndecided], unless the line or a key is unusable.
func Redeem(ctx context.Context, h host.Host, line *Invitation, who grant.Invitee) (*Enrollment, error) {
	finder, err := Meet(ctx, h, line)
	if err != nil {
		return nil, err
	}

	who.Role = line.Role
	admission := &Enrollment{Document: finder.Pinned(), Region: line.Region, Finder: finder}
	for deadline := time.Now().Add(patience); ; {
		proof, err := joinProof(finder.Document(), line, who)
		if err != nil {
			return nil, err
		}

		admission.AccessStatus, err = applyAtVoter(ctx, h, finder, p2p.AccessRequest{Proof: proof})
		switch {
		case err == nil:
			admission.Voters = finder.State()
			return admission, nil
		case errors.Is(err, ErrRefused):
			return nil, err
		case time.Now().After(deadline) || periodic.Sleep(ctx, periodic.Vary(retryPause)) != nil:
			return nil, fmt.Errorf("%w: %w", ErrUndecided, err)
		}
	}
}

// Meet returns a finder that has reached a voter of the line's region, or [ErrUnreachable].
// It does not use the line.
func Meet(ctx context.Context, h host.Host, line *Invitation) (*discover.Finder, error) {
	named, err := p2p.ParseAddresses(h.ID(), line.Addresses)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalidInvitation, err)
	}

	pin := discover.Pin{Document: line.Document, History: line.History}
	finder := discover.NewPinnedFinder(h, pin, line.Region, named)
	for deadline := time.Now().Add(patience); ; {
		_, err := finder.Voter(ctx)
		if err == nil {
			break
		}

		// Many pods may start at once. After other errors a person should not have to wait.
		mayPass := errors.Is(err, p2p.ErrBusy) && time.Now().Before(deadline)
		if !mayPass || periodic.Sleep(ctx, periodic.Vary(retryPause)) != nil {
			return nil, fmt.Errorf("%w: check that %s/%s runs, and that this machine can reach its port: %w",
				ErrUnreachable, line.Federation, line.Region, err)
		}
	}

	if name := finder.Document().Name; name != line.Federation {
		return nil, fmt.Errorf("the invitation names federation %s, but leads to %s: ask an operator for a new line",
			line.Federation, name)
	}
	return finder, nil
}

// joinProof signs the proof of access.join.
func joinProof(doc *federation.Document, line *Invitation, who grant.Invitee) ([]byte, error) {
	secret := line.Key()
	draft, err := grant.JoinDraft(doc, line.Region, secret.Public(), who)
	if err != nil {
		return nil, err
	}
	return sign(draft, secret)
}

func sign(draft pci.Draft, key pci.Signer) ([]byte, error) {
	proof, err := pci.Sign(draft, key)
	if err != nil {
		return nil, err
	}
	return proof.Canonical(), nil
}

// Ask returns the standing of the host's key, also if its access has ended. It needs no secret and no quorum. For a key
// that the region does not know, it returns a [*Refusal].
func Ask(ctx context.Context, h host.Host, finder *discover.Finder) (p2p.AccessStatus, error) {
	return applyAtVoter(ctx, h, finder, p2p.AccessRequest{})
}

// AwaitAccepted waits until operators accept the host's key, however long the region is down. It returns a [*Refusal]
// if the request is revoked or expires, or else the context's error.
func AwaitAccepted(ctx context.Context, h host.Host, finder *discover.Finder) (p2p.AccessStatus, error) {
	for {
		standing, err := Ask(ctx, h, finder)
		switch {
		case errors.Is(err, ErrRefused):
			return standing, err
		case err != nil: // another voter may answer next time
		case standing.Accepted:
			return standing, nil
		case standing.State != grant.Pending:
			return standing, &RefusedError{Reason: standing.Reason, Message: grant.Explain(standing.Reason)}
		}

		if err := periodic.Sleep(ctx, periodic.Vary(acceptPoll)); err != nil {
			return standing, err
		}
	}
}

func applyAtVoter(ctx context.Context, h host.Host, finder *discover.Finder, asked p2p.AccessRequest) (p2p.AccessStatus, error) {
	voter, err := finder.Voter(ctx)
	if err != nil {
		return p2p.AccessStatus{}, err
	}
	defer finder.Use(voter, true)()

	answer, err := Apply(ctx, h, voter, asked)
	if err != nil && !errors.Is(err, ErrRefused) {
		finder.Failed(voter)
	}
	return answer.Status, err
}

// Apply sends one application to a node that the caller trusts. If that refuses, the error is a [*Refusal].
func Apply(ctx context.Context, h host.Host, node peer.ID, asked p2p.AccessRequest) (p2p.AccessResponse, error) {
	answer, err := p2p.RequestAccess(ctx, h, node, asked)
	if err == nil && answer.Refusal != "" {
		err = &RefusedError{Reason: answer.Status.Reason, Message: answer.Refusal}
	}
	return answer, err
}
