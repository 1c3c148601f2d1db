package p2p

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

// Limits of applications, for all callers together. With open registration every key is a client, so the limits for
// strangers do not apply.
const (
	applicationsPerSec = 4
	applicationsBurst  = 16
)

const faultBusy = "busy"

// Applicant is a node that asks for an invitation.
type Applicant struct {
	ID       peer.ID
	Proof    []byte // its proof of member.join; empty if it has no token
	Loopback bool   // it is connected only through this machine's loopback interface
}

// Inviter returns an invitation for a node, or a [*Fault] with [FaultInvitation] if it refuses. After other errors, the
// node may ask again.
type Inviter func(ctx context.Context, from Applicant) (Invitation, error)

// Apply asks the peer that answered [Join] for an invitation to its region, and checks the answer. proof is that of a
// join token, or nil. If the peer refuses, the error wraps [ErrInvitation].
func ApplyForInvitation(ctx context.Context, h host.Host, joined *Joined, proof []byte) (Invitation, error) {
	var response joinResponse
	request := &joinRequest{Region: joined.Region, Apply: true, Proof: proof}
	err := Call(ctx, h, joined.From, ProtocolJoin, request, &response)
	if fault, ok := errors.AsType[*Fault](err); ok && fault.Code == FaultInvitation {
		return Invitation{}, fmt.Errorf("%w: %s", ErrInvitation, fault.Detail)
	}
	if err != nil {
		return Invitation{}, err
	}

	c, err := NewCredential(response.Invitation, joined.Document)
	if err != nil {
		return Invitation{}, err
	}
	if c.peer != h.ID() || c.Invitation.Region != joined.Region {
		return Invitation{}, fmt.Errorf("%w: %v sent one for another node or region", ErrInvitation, joined.From)
	}
	return c.Invitation, nil
}

// invite answers an application.
func (j *joinServer) invite(ctx context.Context, caller peer.ID, request *joinRequest) (*joinResponse, error) {
	if j.inviter == nil || request.Region != j.access.Region() {
		return nil, &Fault{Code: FaultInvitation, Detail: "this node invites nobody to that region"}
	}
	if !j.applications.Allow() {
		return nil, &Fault{Code: faultBusy, Detail: "too many nodes ask to join"}
	}

	// A peer can also use a connection that this node has dialed, so listening on loopback is not enough.
	conns := j.host.Network().ConnsToPeer(caller)
	remote := slices.ContainsFunc(conns, func(c network.Conn) bool { return !manet.IsIPLoopback(c.RemoteMultiaddr()) })
	inv, err := j.inviter(ctx, Applicant{ID: caller, Proof: request.Proof, Loopback: len(conns) > 0 && !remote})
	if err != nil {
		return nil, err
	}
	return &joinResponse{Region: j.access.Region(), Invitation: inv.Canonical()}, nil
}

// OnLoopback reports whether all multiaddrs are addresses of the loopback interface.
func OnLoopback(addresses []string) bool {
	return !slices.ContainsFunc(addresses, func(text string) bool {
		m, err := ma.NewMultiaddr(text)
		return err != nil || !manet.IsIPLoopback(m)
	})
}
