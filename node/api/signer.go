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

// What an operator or an approver signed also needs a login or a token with that role, however it reaches the node.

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
	return auth.Anonymous
}

// checkNotRestart denies a proof that restarts the federation. Otherwise the thief of a recovery key could detach a
// running region with one request, and then change its rules alone. Only a voter's private socket skips this check. A
// read replica cannot pass such a proof on, because voters apply [StreamCheck] to it.
func checkNotRestart(e *pci.Envelope) *pci.Reject {
	if _, restarts := e.Payload.Data.Get(entry.FieldRestart); !restarts || e.Payload.Action != action.FederationAdopt {
		return nil
	}
	return pci.Rejectf(pci.RejectRoleViolation,
		"A restart is accepted only on a voter's local socket. Run the command on a voter, with "+
			"--node unix://DIR/api.sock, where DIR is its data directory.")
}

// checkSender returns an error if the sender's role does not allow the proof. The signature is checked later.
func (s *Server) checkSender(r *http.Request, submission []byte) (*http.Request, error) {
	sender := principalOf(r)
	if !sender.HasToken() && sender.NeedsNoCredential(auth.Operator) { // nothing to check, and nothing to pass on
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
	return r, authorizeProof(r.Context(), s.backend, sender, e)
}

// authorizeProof returns an error unless the sender has the role that a proof needs.
func authorizeProof(ctx context.Context, backend Backend, sender *auth.Principal, e *pci.Envelope) error {
	role := roleForProof(e)
	if role == auth.Anonymous {
		return nil
	}

	sender.ForwardToken()
	attrs := []any{"action", e.Payload.Action, "signer_key", hexOf(e.Sender.PublicKey)}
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

// workstationOf returns the id of a peer whose connection replaces an approver's login or token, or [fsm.ErrNotFound].
// Operators must have admitted both for the same owner.
func (v view) workstationOf(peer, approverKey [32]byte) (id string, err error) {
	workstation, err := v.activeAgent(peer)
	if err != nil {
		return "", err
	}
	approver, err := v.activeApprover(approverKey)
	if err != nil {
		return "", err
	}

	if workstation.SelfRegistered || workstation.Owner != approver.Owner {
		return "", fsm.ErrNotFound
	}
	return workstation.ID, nil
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
	cfg = cfg.withDefaults()
	resolver := newResolver(backend, &cfg)

	return func(ctx context.Context, from StreamSender, submission []byte) *pci.Reject {
		envelope, err := submit.DecodedFrom(ctx).Add(submission)
		if err == nil {
			if reject := checkNotRestart(envelope); reject != nil {
				return reject
			}
		}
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
