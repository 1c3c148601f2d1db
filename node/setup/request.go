package setup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
)

const (
	retryMax      = 15 * time.Second
	refusalLinger = 3 * pollInterval // a refused server still responds, so that its login learns why
)

// faultWithdrawn means that the federation has ended a request that it had recorded.
const faultWithdrawn = "withdrawn"

var errOtherKeys = errors.New("the federation adopted this server with different keys than the server sent")

// checkInvitation ends a server's first start if the inviting region does not respond. A login would otherwise bind its
// keys to an invitation that leads nowhere.
func (s *server) checkInvitation(ctx context.Context) error {
	isFirstStart := s.record.Expires.IsZero()
	if s.Invitation == nil || !isFirstStart {
		return nil
	}

	if _, err := s.Invitation.FetchDocument(ctx, connect.Options{Host: s.host}); err != nil {
		return errors.Join(err, s.removeRecord(), s.dataDir.Discard())
	}
	return nil
}

// awaitAdoption asks the federation for the region, and returns the document that adopts it.
func (s *server) awaitAdoption(ctx context.Context, first *claim) (*federation.Document, error) {
	var refused error
	for attempt := 1; ; attempt++ {
		// The document decides. The regions may adopt it even after an operator has revoked the request.
		doc, err := s.fetchAdoption(ctx, s.region(first))
		switch {
		case doc != nil:
			return doc, nil
		case errors.Is(err, errOtherKeys):
			return nil, s.reportRefusal(ctx,
				&connect.RefusedError{Message: err.Error() + "; it must remove the region."})
		case refused != nil:
			return nil, s.reportRefusal(ctx, refused)
		case err == nil:
			attempt = 1
			err = s.requestRegion(ctx, first)
		}

		if errors.Is(err, connect.ErrRefused) {
			refused = err
		} else if err != nil && ctx.Err() == nil {
			s.Log.Warn("failed to query the federation; retrying", "error", err)
		}
		if err := periodic.Sleep(ctx, periodic.Backoff(pollInterval, retryMax, attempt)); err != nil {
			return nil, err
		}
	}
}

// fetchAdoption returns the verified document with which the region's ledger begins, or nil if there is none yet.
func (s *server) fetchAdoption(ctx context.Context, own *federation.Region) (doc *federation.Document, err error) {
	line := s.Invitation
	named, err := p2p.ParseAddresses(s.host.ID(), line.Addresses)
	if err != nil {
		return nil, err
	}

	pin := discover.Pin{Document: line.Document, History: line.History}
	finder := discover.NewPinnedFinder(s.host, pin, line.Region, named)
	if _, err := finder.Voter(ctx); err != nil {
		return nil, err
	}

	listed := findListedRegion(finder.Document(), own)
	if listed == nil {
		return doc, nil
	}

	// The proposer could have added an operator of its own.
	if !sameKeys(listed, own) {
		return nil, errOtherKeys
	}

	// A server that was down for a while adopts later versions as every region does.
	return finder.DocumentOf(listed.Generation), nil
}

// requestRegion sends the request, which may be there already, and waits until the inviting region has accepted it.
func (s *server) requestRegion(ctx context.Context, first *claim) error {
	admission, err := connect.Redeem(ctx, s.host, s.Invitation, grant.Invitee{
		Key:       s.dataDir.NodeKey,
		Keys:      map[grant.Purpose]pci.Signer{grant.LogKey: first.logKey(), grant.CosignKey: first.cosignKey()},
		Consents:  first.Consents,
		Label:     s.Name.Region,
		Addresses: first.Addresses,
	})
	if err != nil || admission.State != grant.Pending {
		return err
	}

	s.mu.Lock()
	next := s.record
	next.Requested = true
	err = s.saveRecord(next)
	s.mu.Unlock()
	if err != nil {
		return err
	}

	s.Notify(BootstrapNotice{Name: s.Name, Fingerprint: Fingerprint(s.region(first))})
	return admission.AwaitAccepted(ctx)
}

// reportRefusal tells the login that the federation refuses, and returns the error for the server.
func (s *server) reportRefusal(ctx context.Context, refusal error) error {
	err := fmt.Errorf("%s cannot join %s: %w", s.Name.Region, s.Name.Federation, refusal)

	s.mu.Lock()
	if s.record.Requested {
		// A document with these keys may be proposed already, so only a person may delete them.
		s.refusal = &p2p.RemoteError{Code: faultWithdrawn, Detail: err.Error()}
		err = fmt.Errorf("%w To try again with a new invitation, first delete %s", err, s.Dir)
	} else {
		s.refusal = refuse("%v Then restart the server", err)
		err = errors.Join(err, s.removeRecord(), s.dataDir.Discard())
	}
	s.mu.Unlock()

	_ = periodic.Sleep(ctx, refusalLinger) // the refusal matters more than an interruption
	return err
}
