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
	var c Credentials
	if request.Credentials != nil {
		c = *request.Credentials
	}
	if key, _ := p2p.NodeKey(from); name.client || c.PeerKey == nil { // without an Ed25519 key, the zero key belongs to nobody
		c.PeerKey = key[:]
	}

	ctx = decoded.NewContext(ctx) // for what Permit decodes
	outcomes := make([]Decided, len(request.Proofs))
	permitted := *request
	permitted.Proofs = nil
	for i, raw := range request.Proofs {
		outcomes[i].Reject = q.cfg.Permit(ctx, from, c, raw)
		if outcomes[i].Reject == nil {
			permitted.Proofs = append(permitted.Proofs, raw)
		}
	}
	if len(permitted.Proofs) == 0 {
		return outcomes, nil
	}
	if len(permitted.Proofs) < len(outcomes) {
		permitted.Traces = nil // they count the proofs
	}
	if request.Credentials != nil {
		ctx = WithCredentials(ctx, c) // for a member that passes a client's proofs on
	}
	decided, err := q.answer(ctx, name, &permitted)
	if err != nil {
		return nil, err
	}
	for i := range outcomes {
		if outcomes[i].Reject == nil {
			outcomes[i], decided = decided[0], decided[1:]
		}
	}
	return outcomes, nil
}
