package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
)

// A node without an invitation repeats one request until the ledger has a grant for its key. The voters keep nothing
// that it depends on, so either side can restart, and a request that found no room is simply sent again.
//
// The peer ID in an address authenticates the region: the node takes the federation document from that peer.

const (
	requestInterval = 2 * time.Second
	connectTimeout  = 5 * time.Second
	// firstRounds is how often a new node tries its addresses before it concludes that they are wrong.
	firstRounds = 3
	// crowdedTimeout is how long a new node keeps trying if a voter's peer port seems to be full.
	crowdedTimeout = time.Minute
	// silenceLogInterval is the time between two warnings of a waiting node whose request reaches no voter.
	silenceLogInterval = time.Minute
)

// errPending means that a voter has the request, and that no operator has accepted it yet.
var errPending = errors.New("the request is pending")

// requestUninvited asks the region for a place as a read replica, waits until it has one, and completes the data
// directory.
func (a *applicant) requestUninvited(ctx context.Context) error {
	targets, err := p2p.ParseAddresses(a.host.ID(), a.Addresses)
	if err != nil {
		return err
	}
	if len(targets) == 0 {
		return errors.New("--join lists only this node's own address: use a voter's multiaddr from `bizra status`")
	}

	resumes := a.keepKey
	announced := false
	began := time.Now()
	lastWarning, patientUntil := began, began
	for round := 1; ; round++ {
		accepted, err := a.requestFromAll(ctx, targets)
		isPending := errors.Is(err, errPending)
		if p2p.IsCrowded(err) {
			patientUntil = began.Add(crowdedTimeout)
		}

		switch {
		case err == nil:
			return a.saveAccepted(accepted)
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, connect.ErrRefused):
			// Nothing is lost with a key that was never shown to anybody.
			a.keepKey = resumes || announced
			return a.explainRefusal(err)
		case !a.keepKey && round >= firstRounds && time.Now().After(patientUntil):
			return fmt.Errorf("%w: check that the node is running and its port is reachable from this machine, "+
				"and copy its multiaddr from `bizra status`; the nodes of `bizra dev` accept only their own machine",
				err)
		}

		// The fingerprint is shown also while the voters are too busy to respond, because an operator can name it.
		if !announced && a.keepKey && (isPending || round >= firstRounds) {
			announced = true
			a.OnWait(connect.Fingerprint(a.dataDir.NodeKey.Public()))
		}
		if !isPending && (round == firstRounds || time.Since(lastWarning) >= silenceLogInterval) {
			lastWarning = time.Now()
			a.Log.Warn("no voter has received the join request; retrying", "error", err)
		}

		if err := periodic.Sleep(ctx, periodic.Vary(requestInterval)); err != nil {
			return err
		}
	}
}

// requestFromAll returns the first response that accepts this node. Otherwise it returns [errPending] if a voter has
// the request, or else a failure that may pass. It returns a refusal only if every node refuses.
func (a *applicant) requestFromAll(ctx context.Context, targets []peer.AddrInfo) (*p2p.AccessResponse, error) {
	var pending, failure, refusal error
	for _, target := range targets {
		accepted, err := a.requestFrom(ctx, target)
		switch {
		case err == nil:
			return accepted, nil
		case errors.Is(err, errPending):
			pending = err
		case errors.Is(err, connect.ErrRefused):
			refusal = err
		default:
			failure = errors.Join(failure, err)
		}
	}
	return nil, cmp.Or(pending, failure, refusal)
}

func (a *applicant) requestFrom(parent context.Context, target peer.AddrInfo) (*p2p.AccessResponse, error) {
	ctx, cancel := context.WithTimeout(network.WithForceDirectDial(parent, "no backoff"), connectTimeout)
	defer cancel()

	if err := p2p.Connect(ctx, a.host, target); err != nil {
		return nil, err
	}

	// With open membership, the first request may already give the key a role.
	a.keepKey = true

	request := p2p.AccessRequest{Uninvited: true, Document: true}
	if a.Pin != nil {
		request.Pin = new(p2p.TagOf(a.host.ID(), *a.Pin))
	}

	// The call has a longer timeout of its own, because open membership waits for a commit.
	response, err := p2p.RequestAccess(parent, a.host, target.ID, request)
	status := response.Status
	switch {
	case err != nil:
		return nil, err
	case response.Refusal != "":
		return nil, &connect.RefusedError{Reason: status.Reason, Message: response.Refusal}
	case status.Role != grant.ReadReplica && status.Role != grant.Voter:
		return nil, &connect.RefusedError{Message: "this node's key does not have a node role"}
	case status.Accepted:
		return &response, nil
	case status.State == grant.Pending:
		return nil, errPending
	default:
		message := cmp.Or(grant.Explain(status.Reason), "this node's key has no access")
		return nil, &connect.RefusedError{Reason: status.Reason, Message: message}
	}
}

// explainRefusal adds how to start again, if the ledger has ended the key's access.
func (a *applicant) explainRefusal(err error) error {
	if refusal, ok := errors.AsType[*connect.RefusedError](err); ok && refusal.Reason != "" {
		return fmt.Errorf("%w To try again with a new key, delete %s", err, a.dataDir.Dir)
	}
	return err
}

// saveAccepted checks the document in a response, and completes the data directory with it.
func (a *applicant) saveAccepted(response *p2p.AccessResponse) error {
	doc, err := federation.Parse(response.Document)
	if err != nil {
		return fmt.Errorf("%w: %w", p2p.ErrDocument, err)
	}

	// The voter has compared the pin too, but only to tell an honest mistake early.
	if a.Pin != nil && doc.Digest() != *a.Pin {
		return fmt.Errorf("%w: the node at that address sent %x: do not use it, and check where the address came from",
			p2p.ErrPin, doc.Digest())
	}
	if _, listed := doc.Region(response.Region); !listed {
		return fmt.Errorf("%w: federation %s has no region %.80q", p2p.ErrDocument, doc.Name, response.Region)
	}

	who := newIdentity(response.Status, response.Region)
	a.Log.Info("joined "+doc.Name+"/"+response.Region,
		"name", who.Name, "document", fmt.Sprintf("%x", doc.Digest()), "data_dir", a.dataDir.Dir)
	return a.dataDir.SaveReadReplica(who, doc)
}

// HasOpenAdmission reports whether the voter that an accepted read replica joins through would accept any other node of
// this machine too, as those of `bizra dev` do. It returns false if no voter of the replica's region says so.
func HasOpenAdmission(ctx context.Context, replica *datadir.DataDir, cfg JoinConfig) bool {
	h, err := cfg.NewHost(p2p.Config{Key: replica.NodeKey})
	if err != nil {
		return false
	}
	defer h.Close()

	targets, err := p2p.ParseAddresses(h.ID(), cfg.Addresses)
	if err != nil || len(targets) == 0 {
		return false
	}

	a := &applicant{JoinConfig: cfg, host: h}
	response, err := a.requestFromAll(ctx, targets)
	return err == nil && response.Open && isFromOwnRegion(response, replica)
}

// isFromOwnRegion reports whether a response comes from the region of a read replica. A replica also starts with the
// address of another federation, such as that of `bizra dev`, which must not decide who reads its ledger.
func isFromOwnRegion(response *p2p.AccessResponse, replica *datadir.DataDir) bool {
	shown, err := federation.Parse(response.Document)
	return err == nil && isOwnRegion(replica, shown, response.Region)
}
