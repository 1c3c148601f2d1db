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
	joinTimeout        = time.Minute // for a region that cannot decide yet, as during an election
	retryPause         = time.Second
	acceptPollInterval = 2 * time.Second
)

// JoinOptions configures [Join].
type JoinOptions struct {
	// Key becomes the client's identity. Save it before joining; otherwise a crash may use up the invitation. If nil,
	// Join generates a key, so each call enrolls a new client.
	Key *pci.PrivateKey
	// Keys lists additional keys that the role requires, such as an operator key.
	Keys map[grant.Purpose]pci.Signer
	// OnPending is called if an operator must accept the client, with a fingerprint for the operator to compare. Join
	// then waits for acceptance. If OnPending is nil, Join does not wait, and the region rejects requests until the
	// client is accepted.
	OnPending func(name, fingerprint string)
	// Version is the program version reported to the voters.
	Version string
}

// Join redeems an invitation and returns the new client's profile. It does not write any files. It first verifies the
// region's federation document and voters against the invitation, whose secret never leaves this process.
//
// Join can be retried with the same keys, even after the invitation has expired. It returns the same errors as [Redeem]
// and [Enrollment.AwaitAccepted].
func Join(ctx context.Context, inv *Invitation, opts JoinOptions) (_ *Profile, err error) {
	if opts.Key == nil {
		if opts.Key, err = pci.GenerateKey(); err != nil {
			return nil, err
		}
	}

	h, closeHost, err := Options{Version: opts.Version}.openHost(opts.Key)
	if err != nil {
		return nil, err
	}
	defer closeHost() //nolint:errcheck // the region has decided by then

	enrollment, err := Redeem(ctx, h, inv, grant.Invitee{Key: opts.Key, Keys: opts.Keys})
	if err != nil {
		return nil, err
	}

	if !enrollment.Accepted && opts.OnPending != nil {
		opts.OnPending(enrollment.Name, opts.fingerprint())
		if err := enrollment.AwaitAccepted(ctx); err != nil {
			return nil, err
		}
		enrollment.Finder.Refresh(ctx)
	}

	return &Profile{
		Key:          opts.Key,
		Invitation:   inv,
		InvitationID: inv.ID(),
		Name:         enrollment.Name,
		Role:         inv.Role,
		Region:       inv.Region,
		Document:     enrollment.Finder.PinnedDocument(),
		Addresses:    inv.Addresses,
		Leased:       enrollment.Leased,
		CallKey:      enrollment.CallKey,
		voters:       enrollment.Finder.State(),
	}, nil
}

// fingerprint returns the [Fingerprint] of all keys that join.
func (o *JoinOptions) fingerprint() string {
	keys := [][32]byte{o.Key.Public()}
	for purpose, key := range o.Keys {
		keys = append(keys, WithPurpose(purpose, key.Public()))
	}
	return Fingerprint(keys...)
}

// FetchDocument returns the federation document that the invitation refers to, without redeeming the invitation. The
// error matches [ErrUnreachable] if no voter responds.
func (inv *Invitation) FetchDocument(ctx context.Context, opts Options) (*federation.Document, error) {
	h, closeHost, err := opts.openHost(nil)
	if err != nil {
		return nil, err
	}
	defer closeHost() //nolint:errcheck // it has only read

	finder, err := inv.findVoter(ctx, h)
	if err != nil {
		return nil, err
	}
	return finder.PinnedDocument(), nil
}

// findVoter returns a finder that has reached a voter of the invitation's region.
func (inv *Invitation) findVoter(ctx context.Context, h host.Host) (*discover.Finder, error) {
	seeds, err := p2p.ParseAddresses(h.ID(), inv.Addresses)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalidInvitation, err)
	}

	pin := discover.Pin{Document: inv.Document, History: inv.History}
	finder := discover.NewPinnedFinder(h, pin, inv.Region, seeds)
	if _, err := retryWhileCrowded(ctx, joinPatience(), finder.Voter); err != nil {
		return nil, fmt.Errorf("%w: check that %s/%s is running and that its port is reachable: %w",
			ErrUnreachable, inv.Federation, inv.Region, err)
	}

	if name := finder.Document().Name; name != inv.Federation {
		return nil, fmt.Errorf("the invitation is for federation %s but leads to %s: ask an operator for a new one",
			inv.Federation, name)
	}
	return finder, nil
}

// Enrollment is the result of [Redeem].
type Enrollment struct {
	p2p.AccessStatus // waiting or active

	Finder *discover.Finder // holds the verified voters and documents; uses the host

	host host.Host
}

// Redeem is a lower-level form of [Join] for nodes, which have their own host. invitee.Key must be the host's key.
// Its Role is set from the invitation. If the region is busy or cannot decide, Redeem retries for one minute.
//
// Errors match [ErrRefused], [ErrUnreachable] or [ErrUndecided], unless the invitation or a key is unusable.
func Redeem(ctx context.Context, h host.Host, inv *Invitation, invitee grant.Invitee) (*Enrollment, error) {
	finder, err := inv.findVoter(ctx, h)
	if err != nil {
		return nil, err
	}

	for deadline := time.Now().Add(joinTimeout); ; {
		proof, err := inv.signJoinProof(finder.Document(), invitee)
		if err != nil {
			return nil, err
		}

		request := p2p.AccessRequest{Proof: proof, CallKey: inv.Role == grant.Agent}
		status, err := requestAccessFromAnyVoter(ctx, h, finder, request)
		switch {
		case err == nil:
			return &Enrollment{AccessStatus: status, Finder: finder, host: h}, nil
		case errors.Is(err, ErrRefused):
			return nil, err
		case time.Now().After(deadline) || periodic.Sleep(ctx, periodic.Vary(retryPause)) != nil:
			return nil, fmt.Errorf("%w: %w", ErrUndecided, err)
		}
	}
}

// AwaitAccepted blocks until operators accept the invitee, even through region outages, and updates the status. It
// returns a [*RefusedError] if the request is revoked or expires, or the context's error if ctx is done.
func (e *Enrollment) AwaitAccepted(ctx context.Context) error {
	for {
		status, err := fetchAccessStatus(ctx, e.host, e.Finder)
		switch {
		case errors.Is(err, ErrRefused):
			return err
		case err != nil: // another voter may respond next time
		case status.Accepted:
			e.AccessStatus = status
			return nil
		case status.State != grant.Pending:
			return newRefusedError(status.Reason)
		}

		if err := periodic.Sleep(ctx, periodic.Vary(acceptPollInterval)); err != nil {
			return err
		}
	}
}

// signJoinProof returns the access.join proof for an invitee, signed with the invitation's key.
func (inv *Invitation) signJoinProof(doc *federation.Document, invitee grant.Invitee) ([]byte, error) {
	invitee.Role = inv.Role
	secret := inv.Key()
	draft, err := grant.JoinDraft(doc, inv.Region, secret.Public(), invitee)
	if err != nil {
		return nil, err
	}
	return signDraft(draft, secret)
}

func signDraft(draft pci.Draft, key pci.Signer) ([]byte, error) {
	proof, err := pci.Sign(draft, key)
	if err != nil {
		return nil, err
	}
	return proof.Canonical(), nil
}

// fetchAccessStatus returns the status of the host's key, even if its access has ended. It needs no secret and no
// quorum. For a key that the region does not know, it returns a [*RefusedError].
func fetchAccessStatus(ctx context.Context, h host.Host, finder *discover.Finder) (p2p.AccessStatus, error) {
	return requestAccessFromAnyVoter(ctx, h, finder, p2p.AccessRequest{})
}

// requestAccessFromAnyVoter sends a request to the voter that the finder selects. After any error but a refusal, the
// finder prefers another voter.
func requestAccessFromAnyVoter(
	ctx context.Context, h host.Host, finder *discover.Finder, request p2p.AccessRequest,
) (p2p.AccessStatus, error) {
	voter, err := finder.Voter(ctx)
	if err != nil {
		return p2p.AccessStatus{}, err
	}
	defer finder.Use(voter, true)()

	response, err := requestAccess(ctx, h, voter, request)
	if err != nil && !errors.Is(err, ErrRefused) {
		finder.Failed(voter)
	}
	return response.Status, err
}

// requestAccess sends one request to a voter. If that refuses, the error is a [*RefusedError].
func requestAccess(
	ctx context.Context, h host.Host, voter peer.ID, request p2p.AccessRequest,
) (p2p.AccessResponse, error) {
	response, err := p2p.RequestAccess(ctx, h, voter, request)
	if err == nil && response.Refusal != "" {
		err = &RefusedError{Reason: response.Status.Reason, Message: response.Refusal}
	}
	return response, err
}
