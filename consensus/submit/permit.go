package submit

import (
	"context"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/submit/decoded"
	"github.com/bizra/bizra/p2p"
)

// Credentials are what the sender of a proof has besides the signature. [Config.Permit] checks them.
type Credentials struct {
	Token   string `cbor:"1,keyasint,omitempty"`
	PeerKey []byte `cbor:"2,keyasint,omitempty"` // public key of the libp2p peer that sent the proof to the first node
}

type credentialsKey struct{}

// WithCredentials adds the credentials of a submission's sender. They are forwarded with it, in a call of its own.
func WithCredentials(ctx context.Context, c Credentials) context.Context {
	return context.WithValue(ctx, credentialsKey{}, &c)
}

// answerPermitted refuses the proofs that [Config.Permit] refuses, and answers the others. Only voters are trusted to
// have asked it already: an operator's key alone can make a member.
func (q *Queue) answerPermitted(
	ctx context.Context, from peer.ID, role p2p.Role, name sourceName, request *submitRequest,
) ([]Decided, error) {
	if q.cfg.Permit == nil || role == p2p.Voter || len(request.Proofs) == 0 {
		return q.answer(ctx, name, request)
	}
	if err := fits(request.Proofs); err != nil {
		return nil, err
	}

	var credentials Credentials
	if request.Credentials != nil {
		credentials = *request.Credentials
	}

	// Only a node may name another peer's key. A peer without an Ed25519 key gets the zero key, which is nobody's.
	key, _ := p2p.NodeKey(from)
	if name.client || credentials.PeerKey == nil {
		credentials.PeerKey = key[:]
	}

	ctx = decoded.NewContext(ctx) // for what Permit decodes
	outcomes := make([]Decided, len(request.Proofs))
	permitted := *request
	permitted.Proofs = nil
	for i, raw := range request.Proofs {
		outcomes[i].Reject = q.cfg.Permit(ctx, from, credentials, raw)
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
	if request.Credentials != nil {
		ctx = WithCredentials(ctx, credentials) // for a member that passes a client's proofs on
	}
	decided, err := q.answer(ctx, name, &permitted)
	if err != nil {
		return nil, err
	}

	// Put the decided outcomes into the places of the permitted proofs.
	for i := range outcomes {
		if outcomes[i].Reject == nil {
			outcomes[i] = decided[0]
			decided = decided[1:]
		}
	}
	return outcomes, nil
}
