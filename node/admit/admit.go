package admit

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
)

// MembershipDefault is how long an invitation is valid, unless an operator chooses another time.
const MembershipDefault = 365 * 24 * time.Hour

// OpenMembersMax is the most nodes that a node with open membership invites while it runs.
const OpenMembersMax = 64

// Node is the part of a running node that an [Inviter] needs.
type Node interface {
	Document() *federation.Document
	Read(fn func(*fsm.View) error) error
	ReadCurrent(ctx context.Context, fn func(*fsm.View) error) error
	Submit(ctx context.Context, raw [][]byte) ([]submit.Decided, error)
}

// Inviter answers nodes that ask to become members of a region. It is safe for concurrent use.
type Inviter struct {
	Node   Node
	Region string

	// Open is an operator's key that invites nodes of this machine without a token; nil if membership is closed.
	Open pci.Signer
	Log  *slog.Logger

	mu      sync.Mutex
	invited map[peer.ID]bool // by Open
}

func refuse(format string, args ...any) error {
	return &p2p.Fault{Code: p2p.FaultInvitation, Detail: fmt.Sprintf(format, args...)}
}

const askOperator = "ask an operator to run `bizra federation invite`, and paste the line that it prints"

// Invite implements [p2p.Inviter].
func (in *Inviter) Invite(ctx context.Context, from p2p.Applicant) (inv p2p.Invitation, err error) {
	node, err := p2p.NodeKey(from.ID)
	switch {
	case err != nil:
		return inv, refuse("%v", err)
	case len(from.Proof) > 0:
		inv, err = in.useToken(ctx, node, from.Proof)
	case in.Open != nil && from.Loopback:
		inv, err = in.inviteOpenly(node)
	default:
		return inv, refuse("this node admits new members only with a token: %s. To join `bizra dev` without one, "+
			"use an address that it printed, on its own machine",
			askOperator)
	}

	if err == nil {
		in.Log.Info("invited a member", "peer", from.ID, "with_token", inv.HasToken())
	}
	return inv, err
}

func (in *Inviter) inviteOpenly(node federation.Key) (p2p.Invitation, error) {
	in.mu.Lock()
	defer in.mu.Unlock()

	id := p2p.PeerID(node)
	if !in.invited[id] && len(in.invited) >= OpenMembersMax {
		return p2p.Invitation{}, refuse(
			"this node has admitted %d members without a token, and admits no more until it is restarted: %s",
			OpenMembersMax, askOperator)
	}
	if in.invited == nil {
		in.invited = make(map[peer.ID]bool)
	}

	in.invited[id] = true
	return p2p.SignInvitation(p2p.Invitation{
		Federation:    in.Node.Document().Name,
		Region:        in.Region,
		Node:          node,
		ExpiresMillis: time.Now().Add(MembershipDefault).UnixMilli(),
	}, in.Open)
}

// useToken submits a proof of member.join, unless the node has used the token before. The ledger decides, not the
// receipt: an earlier request of the same node may be committed at any time.
func (in *Inviter) useToken(ctx context.Context, node federation.Key, proof []byte) (p2p.Invitation, error) {
	env, err := pci.Decode(proof)
	if err != nil || env.Payload.Action != action.MemberJoin || env.Verify() != nil {
		return p2p.Invitation{}, refuse("the request has no valid proof of %s", action.MemberJoin)
	}
	var inv p2p.Invitation
	read := func(v *fsm.View) (err error) {
		inv, err = in.invitation(v, env.Sender.PublicKey)
		return err
	}
	err = in.Node.ReadCurrent(ctx, read)
	if errors.Is(err, fsm.ErrNotFound) { // without a token, a stranger cannot write to Raft's log
		return p2p.Invitation{}, refuse("region %s does not know this token: copy the whole line, or %s",
			in.Region, askOperator)
	}
	if err != nil || inv.Node == node {
		return inv, err
	}
	if inv.Node != (federation.Key{}) {
		return p2p.Invitation{}, refuse("another node has used this token already; %s. If the token was stolen, "+
			"the operator must also shut that node out: `bizra federation propose --retire-node %v`",
			askOperator, p2p.PeerID(inv.Node))
	}

	// The token pays for a refusal. The sender chooses the id in the proof, and could name another's address there.
	source := "token " + federation.Key(env.Sender.PublicKey).String()
	decided, err := in.Node.Submit(submit.WithSource(ctx, source), [][]byte{proof})
	if err == nil {
		err = in.Node.ReadCurrent(ctx, read)
	}
	if err != nil || inv.Node == node {
		return inv, err
	}
	return p2p.Invitation{}, refusalOf(&decided[0])
}

// refusalOf explains why a proof did not make the caller a member.
func refusalOf(d *submit.Decided) error {
	switch r := &d.Receipt; {
	case d.Reject != nil:
		return refuse("%v", d.Reject)
	case r.Accepted():
		return refuse("the proof names another node")
	case r.Code == pci.RejectRoleViolation:
		return refuse("%s; %s", r.Reason, askOperator)
	default:
		return refuse("%s", r.Message())
	}
}

// invitation returns the invitation that a token has made. Node is zero if no node has used the token.
func (in *Inviter) invitation(v *fsm.View, token federation.Key) (p2p.Invitation, error) {
	t, err := v.Token(token)
	if err != nil {
		return p2p.Invitation{}, err
	}
	return p2p.Invitation{
		Federation:    in.Node.Document().Name,
		Region:        in.Region,
		Node:          t.Node,
		Role:          p2p.RoleMember,
		ExpiresMillis: t.UntilMillis,
		Operator:      t.Operator,
		Token:         token,
	}, nil
}

// InLedger implements [p2p.AccessConfig.InLedger].
func (in *Inviter) InLedger(claimed p2p.Invitation) bool {
	var inv p2p.Invitation
	err := in.Node.Read(func(v *fsm.View) (err error) {
		inv, err = in.invitation(v, claimed.Token)
		return err
	})
	return err == nil && inv == claimed && inv.Node != federation.Key{}
}
