package api

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/node/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
)

// What an operator or an approver signed also needs a login or a token with that role, however it reaches the node.

type (
	tokenKey   struct{} // token of a request whose proofs need a role
	peerKeyKey struct{} // public key of the libp2p peer of a connection
)

// TokenOf returns the token of a request whose proofs need a role, or "". A member must pass it on, because voters
// check it again. A login cannot be passed on.
func TokenOf(ctx context.Context) string {
	token, _ := ctx.Value(tokenKey{}).(string)
	return token
}

func withToken(r *http.Request) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), tokenKey{}, bearerToken(r)))
}

func overLibp2p(r *http.Request) bool { return r.Context().Value(peerKeyKey{}) != nil }

func withPeerKey(ctx context.Context, c net.Conn) context.Context {
	if peer, ok := netutil.UnwrapConn(c).(interface{ RemoteKey() []byte }); ok {
		return context.WithValue(ctx, peerKeyKey{}, peer.RemoteKey())
	}
	return ctx
}

// peerKey returns the 32 bytes of the key with which a libp2p peer has connected, or nil.
func peerKey(r *http.Request) []byte {
	if key, _ := r.Context().Value(peerKeyKey{}).([]byte); len(key) == 32 {
		return key
	}
	return nil
}

// roleForProof returns the role that the sender of a proof needs. The state machine accepts an operator's key only with
// an operator's id.
func roleForProof(e *pci.Envelope) auth.Role {
	// An agent may withdraw its own call. To reject that of another one is a decision like an approval.
	rejects := e.Payload.Action == action.ApprovalEnd && e.Payload.Data.At("agent_id").String() != e.Sender.AgentID

	switch {
	case e.Payload.Action == action.ApprovalGrant, e.Payload.Action == action.PatternReport, rejects:
		return auth.Approver
	case action.NeedsOperator(e.Payload.Action), strings.HasPrefix(e.Sender.AgentID, outcome.OperatorPrefix):
		return auth.Operator
	}
	return auth.Anybody
}

// checkSender returns an error if the sender's role does not allow the proof. The signature is checked later.
func (s *Server) checkSender(r *http.Request, submission []byte) (*http.Request, error) {
	if bearerToken(r) == "" && s.needsNoCredential(r, auth.Operator) { // nothing to check, and nothing to pass on
		return r, nil
	}

	// The queue gets the very envelope that is checked here.
	if submit.DecodedFrom(r.Context()) == nil {
		r = r.WithContext(submit.WithDecoded(r.Context()))
	}
	e, err := submit.DecodedFrom(r.Context()).Add(submission)
	if err != nil {
		return r, err
	}
	return s.checkRole(r, e)
}

func (s *Server) checkRole(r *http.Request, e *pci.Envelope) (*http.Request, error) {
	role := roleForProof(e)
	if role == auth.Anybody {
		return r, nil
	}

	r = withToken(r)
	about := []any{"action", e.Payload.Action, "signer_key", hexOf(e.Sender.PublicKey)}
	if role == auth.Approver && peerKey(r) != nil {
		name, err := s.laptopOf(r.Context(), [32]byte(peerKey(r)), e.Sender.PublicKey)
		if err == nil {
			s.logAccess(r, auth.Identity{Name: "agent " + name, Role: role}, role, about...)
		}
		if !errors.Is(err, fsm.ErrNotFound) {
			return r, err
		}
	}
	return s.authorize(r, role, about...)
}

// laptopOf returns the id of a peer that may send an approver's proofs without a token, or [fsm.ErrNotFound]. An
// operator must have registered both for the same owner. The peer's key then replaces the token,
// so it must not be an approver's itself.
func (s *Server) laptopOf(ctx context.Context, peer, signer [32]byte) (id string, err error) {
	err = s.withView(ctx, Stale, func(v view) error {
		laptop, err := v.activeAgent(peer)
		if err != nil {
			return err
		}
		approver, err := v.activeAgent(signer)
		id = laptop.ID
		if err != nil {
			return err
		}

		isPlainAgent := !laptop.Approver && !laptop.SelfRegistered
		isOwnersApprover := approver.Approver && approver.Owner == laptop.Owner
		if !isPlainAgent || !isOwnersApprover {
			return fsm.ErrNotFound
		}
		return nil
	})
	return id, err
}

// StreamSender is a peer that uses libp2p's protocol for submissions.
type StreamSender struct {
	Key         [32]byte
	ReadReplica bool   // it passes on what others have sent
	Token       string // of the peer, or of a member's client
}

// StreamCheck returns the same check for proofs that come by libp2p's protocol for submissions. It works without a
// [Server]. The context must come from [submit.WithDecoded].
func StreamCheck(backend Backend, cfg Config) func(context.Context, StreamSender, []byte) *pci.Reject {
	s := &Server{cfg: cfg.withDefaults(), backend: backend}
	return func(ctx context.Context, from StreamSender, submission []byte) *pci.Reject {
		err := s.checkStream(ctx, from, submission)
		if reject, ok := errors.AsType[*pci.Reject](err); ok || err == nil {
			return reject
		}

		if from.ReadReplica && from.Token == "" {
			return pci.Rejectf(pci.RejectRoleViolation,
				"A member cannot vouch for an operator or an approver. Send this to a voter, or with a token.")
		}
		return &pci.Reject{Code: pci.RejectRoleViolation, Detail: failed(err).Detail}
	}
}

func (s *Server) checkStream(ctx context.Context, from StreamSender, submission []byte) error {
	if from.ReadReplica && s.cfg.Open {
		return nil
	}

	envelope, err := submit.DecodedFrom(ctx).Add(submission)
	if err != nil || roleForProof(envelope) == auth.Anybody {
		return err
	}

	r := &http.Request{
		Method:     http.MethodPost,
		URL:        &url.URL{Path: "/v1/proofs"},
		RemoteAddr: "libp2p",
		Header:     http.Header{"Authorization": {"Bearer " + from.Token}},
	}
	r, err = s.admitLogin(r.WithContext(context.WithValue(ctx, peerKeyKey{}, from.Key[:])))
	if err != nil {
		return err
	}

	_, err = s.checkRole(r, envelope)
	return err
}

type addressKey struct{}

func withAddress(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, addressKey{}, netutil.RemoteName(c.RemoteAddr()))
}

// ClientAddress returns the [netutil.RemoteName] of the address that a request came from. Behind a proxy, it is the proxy's.
func ClientAddress(ctx context.Context) string {
	address, _ := ctx.Value(addressKey{}).(string)
	return address
}
