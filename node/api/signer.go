package api

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
)

// A stolen signing key must not be enough. A proof that an operator or an approver has signed therefore also needs a
// login or a token with that role, however it reaches the node.

// roleForProof returns the role that the sender of a proof needs. Checking the agent ID is enough to recognize an
// operator, because the state machine accepts an operator's key only with an operator's ID.
func roleForProof(e *pci.Envelope) auth.Role {
	// An agent may withdraw its own call. Rejecting another agent's call is a decision, like an approval.
	rejects := e.Payload.Action == action.ApprovalEnd && e.Payload.Data.At("agent_id").String() != e.Sender.AgentID

	switch {
	case e.Payload.Action == action.ApprovalGrant, e.Payload.Action == action.PatternReport, rejects:
		return auth.Approver
	case action.NeedsOperator(e.Payload.Action), strings.HasPrefix(e.Sender.AgentID, outcome.OperatorPrefix):
		return auth.Operator
	}
	return auth.Anonymous
}

// checkNotRestart denies a proof that restarts the federation. Otherwise the thief of a recovery key could detach a
// running region with one request, and then change its rules alone. Only a voter's private socket skips this check. A
// read replica cannot forward such a proof, because voters apply [StreamCheck] to it.
func checkNotRestart(e *pci.Envelope) *pci.Reject {
	if _, restarts := e.Payload.Data.Get(entry.FieldRestart); !restarts || e.Payload.Action != action.FederationAdopt {
		return nil
	}
	return pci.Rejectf(pci.RejectRoleViolation,
		"A restart is accepted only on a voter's local socket. Run the command on a voter, with "+
			"--node unix://DIR/api.sock, where DIR is its data directory.")
}

// checkSender returns an error if the sender's role does not allow a proof. It does not check the signature, which the
// leader does later. The caller must continue with the returned request, whose context has the decoded envelope.
func (s *Server) checkSender(r *http.Request, submission []byte) (*http.Request, error) {
	sender := principalOf(r)
	if !sender.HasToken() && sender.NeedsNoCredential(auth.Operator) { // nothing to check, and no token to forward
		return r, nil
	}

	// Cache the decoded envelope in the context, so that the queue gets exactly the one that is checked here.
	if submit.DecodedFrom(r.Context()) == nil {
		r = r.WithContext(submit.WithDecoded(r.Context()))
	}
	e, err := submit.DecodedFrom(r.Context()).Add(submission)
	if err != nil {
		return r, err
	}
	return r, authorizeProof(r.Context(), s.backend, sender, e)
}

// authorizeProof returns an error unless the sender has the role that a proof needs.
func authorizeProof(ctx context.Context, backend Backend, sender *auth.Principal, e *pci.Envelope) error {
	role := roleForProof(e)
	if role == auth.Anonymous {
		return nil
	}

	// If this node is a read replica, the voters check the role again, and need the token for that.
	sender.ForwardToken()
	attrs := []any{"action", e.Payload.Action, "signer_key", hexOf(e.Sender.PublicKey)}

	// The connection of the approver's own workstation counts as the approver's login.
	if peer := sender.PeerKey(); role == auth.Approver && peer != nil {
		name, err := findWorkstation(ctx, backend, *peer, e.Sender.PublicKey)
		if err == nil {
			sender.LogAccess(ctx, auth.Identity{Name: "agent " + name, Role: role}, role, attrs...)
		}
		if !errors.Is(err, fsm.ErrNotFound) {
			return err
		}
	}
	return sender.Authorize(ctx, role, attrs...)
}

// findWorkstation is [view.workstationOf] on the node's own state.
func findWorkstation(ctx context.Context, backend Backend, peer, approver [32]byte) (id string, err error) {
	err = withView(ctx, backend, Stale, func(v view) (err error) {
		id, err = v.workstationOf(peer, approver)
		return err
	})
	return id, err
}

// workstationOf returns the agent ID of a peer if it is an approver's workstation, whose connection replaces the
// approver's login or token. Otherwise it returns [fsm.ErrNotFound].
func (v view) workstationOf(peer, approverKey [32]byte) (id string, err error) {
	workstation, err := v.activeAgent(peer)
	if err != nil {
		return "", err
	}
	approver, err := v.activeApprover(approverKey)
	if err != nil {
		return "", err
	}

	// Operators must have registered both for the same owner. A self-registered agent could claim any owner's name.
	if workstation.SelfRegistered || workstation.Owner != approver.Owner {
		return "", fsm.ErrNotFound
	}
	return workstation.ID, nil
}

// StreamSender is a peer that uses libp2p's protocol for submissions.
type StreamSender struct {
	Key         [32]byte
	ReadReplica bool   // it forwards the proofs of its clients
	Token       string // of the peer, or of a read replica's client
}

// StreamCheck returns the role check for proofs that arrive over libp2p's submission protocol, which is the counterpart
// of the check for HTTP. It needs no [Server]. The context must come from [submit.WithDecoded].
func StreamCheck(backend Backend, cfg Config) func(context.Context, StreamSender, []byte) *pci.Reject {
	cfg = cfg.withDefaults()
	resolver := newResolver(backend, &cfg)

	return func(ctx context.Context, from StreamSender, submission []byte) *pci.Reject {
		envelope, err := submit.DecodedFrom(ctx).Add(submission)
		if err == nil {
			if reject := checkNotRestart(envelope); reject != nil {
				return reject
			}
		}

		// An open node gives the operator role to read replicas; see [Config.Open].
		if from.ReadReplica && cfg.Open {
			return nil
		}

		if err == nil {
			err = authorizeStreamSender(ctx, backend, resolver, from, envelope)
		}
		if reject, ok := errors.AsType[*pci.Reject](err); ok || err == nil {
			return reject
		}

		if from.ReadReplica && from.Token == "" {
			return pci.Rejectf(pci.RejectRoleViolation,
				"A read replica cannot authenticate an operator or approver. Send this request to a voter, or "+
					"include a token.")
		}
		return &pci.Reject{Code: pci.RejectRoleViolation, Detail: toFailure(err).Detail}
	}
}

// authorizeStreamSender returns an error unless a libp2p peer has the role that a proof needs. It treats the peer as if
// it had posted the proof to /v1/proofs.
func authorizeStreamSender(
	ctx context.Context, backend Backend, resolver *auth.Resolver, from StreamSender, envelope *pci.Envelope,
) error {
	if roleForProof(envelope) == auth.Anonymous {
		return nil
	}

	sender, err := resolver.Resolve(auth.Request{
		Conn:       auth.Conn{Libp2p: true, PeerKey: new(from.Key)},
		Token:      strings.TrimSpace(from.Token),
		Method:     http.MethodPost,
		Path:       "/v1/proofs",
		RemoteAddr: "libp2p",
	})
	if err != nil {
		return err
	}
	return authorizeProof(ctx, backend, sender, envelope)
}
