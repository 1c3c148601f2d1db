package submit

import (
	"context"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
)

// Sender is the peer, usually a read replica, that has forwarded proofs. [Config.Permit] checks it.
type Sender struct {
	Key         [32]byte // the key that authenticated its connection
	ReadReplica bool     // it forwards the proofs of its clients
	Token       string   // of the peer, or of a read replica's client
}

type tokenKey struct{}

// WithToken returns a context with the access token of a submission's sender. The token is forwarded with the
// submission. It applies to a whole request, so that submission is forwarded in a call of its own.
func WithToken(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return context.WithValue(ctx, tokenKey{}, token)
}

// submitPermitted checks with [Config.Permit] that the sender of each forwarded proof has the role that it requires,
// and submits those that pass. It returns the results of all proofs in their original order.
func (q *Queue) submitPermitted(
	ctx context.Context, from peer.ID, role p2p.Role, name sourceName, request *submitRequest,
) ([]Result, error) {
	// Only a voter is trusted to have checked its clients. Anybody with an invitation can run a read replica.
	if q.cfg.Permit == nil || role == p2p.Voter || len(request.Proofs) == 0 {
		return q.submitForwarded(ctx, name, request)
	}
	if err := checkSubmissionSize(request.Proofs); err != nil {
		return nil, err
	}

	// A peer without an Ed25519 key gets the zero key, which has no role.
	key, _ := p2p.NodeKey(from)
	sender := Sender{Key: key, ReadReplica: role == p2p.ReadReplica, Token: request.Token}

	ctx = WithDecoded(ctx) // so that the queue reuses what Permit decodes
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
		// Traces refer to proofs by index, and the indexes have changed.
		permitted.Traces = nil
	}

	ctx = WithToken(ctx, request.Token) // for a read replica that forwards a client's proofs
	results, err := q.submitForwarded(ctx, name, &permitted)
	if err != nil {
		return nil, err
	}

	// Merge the results back into the positions of the permitted proofs.
	for i := range outcomes {
		if outcomes[i].Reject == nil {
			outcomes[i] = results[0]
			results = results[1:]
		}
	}
	return outcomes, nil
}
