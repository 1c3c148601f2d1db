package submit

import (
	"context"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
)

// Sender is a read replica that has forwarded proofs. [Config.Permit] checks it.
type Sender struct {
	Key         [32]byte // with which it has connected. No peer can speak for another key.
	ReadReplica bool     // it passes on what others have sent
	Token       string   // of the peer, or of a read replica's client
}

type tokenKey struct{}

// WithToken adds the token of a submission's sender. It is forwarded with the submission, in a call of its own.
func WithToken(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return context.WithValue(ctx, tokenKey{}, token)
}

// submitPermitted refuses the proofs that [Config.Permit] refuses, and answers the others. Only voters are trusted to
// have asked it already: an invitation alone makes a read replica.
func (q *Queue) submitPermitted(
	ctx context.Context, from peer.ID, role p2p.Role, name sourceName, request *submitRequest,
) ([]Result, error) {
	if q.cfg.Permit == nil || role == p2p.Voter || len(request.Proofs) == 0 {
		return q.submitForwarded(ctx, name, request)
	}
	if err := checkSubmissionSize(request.Proofs); err != nil {
		return nil, err
	}

	// A peer without an Ed25519 key gets the zero key, which is nobody's.
	key, _ := p2p.NodeKey(from)
	sender := Sender{Key: key, ReadReplica: role == p2p.ReadReplica, Token: request.Token}

	ctx = WithDecoded(ctx) // for what Permit decodes
	outcomes := make([]Result, len(request.Proofs))
	permitted := *request
	permitted.Proofs = nil
	for i, raw := range request.Proofs {
		outcomes[i].Reject = q.cfg.Permit(ctx, sender, raw)
		if outcomes[i].Reject == nil {
			permitted.Proofs = append(permitted.Proofs, raw)
		}
	}
	if len(permitted.Proofs) == 0 {
		return outcomes, nil
	}

	if len(permitted.Proofs) < len(outcomes) {
		// Traces name proofs by their positions, which have changed.
		permitted.Traces = nil
	}

	ctx = WithToken(ctx, request.Token) // for a read replica that passes a client's proofs on
	results, err := q.submitForwarded(ctx, name, &permitted)
	if err != nil {
		return nil, err
	}

	// Put the decided outcomes into the places of the permitted proofs.
	for i := range outcomes {
		if outcomes[i].Reject == nil {
			outcomes[i] = results[0]
			results = results[1:]
		}
	}
	return outcomes, nil
}
