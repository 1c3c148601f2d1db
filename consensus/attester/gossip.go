package attester

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/gossip"
)

const (
	// announceTTL is how long an attestation message is resent to peers that connect later. After that, they get it
	// through exchanges.
	announceTTL = 30 * time.Second
	// evidenceTTL is longer, because a region that misses evidence continues to vote for the Byzantine region.
	evidenceTTL = 10 * time.Minute
)

// Handle registers the attestation topics with a gossip router. It verifies each message with open, and passes the
// valid ones to deliver.
//
// consume gets each valid statement first, during its validation, so it must not block. It returns true if it has fully
// processed the statement. deliver is then not called, which saves a goroutine and a second verification.
func (c *CertificateCache) Handle(
	r *gossip.Router, open func([]byte) (*attest.Statement, error),
	consume func(*attest.Statement) bool, deliver func([]byte),
) {
	handle := func(topic gossip.Kind, kinds ...attest.Kind) {
		validate := func(_ context.Context, t gossip.Topic, payload []byte) gossip.Validation {
			st, err := open(payload)
			switch {
			case errors.Is(err, attest.ErrOtherDocument):
				// The message may be valid under another federation document or a newer message version, so do not
				// lower the sender's score.
				return gossip.Validation{Result: gossip.Ignore}
			case err != nil:
				return gossip.Validation{Result: gossip.Reject, Why: err.Error()}
			case !slices.Contains(kinds, st.Kind), t.Kind == gossip.Votes && st.Origin != t.Region:
				return gossip.Validation{Result: gossip.Reject, Why: "message sent on the wrong topic"}
			}

			validation := c.decideRelay(st)
			if validation.Result == gossip.Accept {
				validation.Delivered = consume(st)
			}
			return validation
		}
		r.Handle(topic, gossip.Handler{Validate: validate, Deliver: func(m gossip.Message) { deliver(m.Payload) }})
	}

	handle(gossip.Checkpoints, attest.KindCheckpoint)
	handle(gossip.Votes, attest.KindCosignature, attest.KindRefusal)
	handle(gossip.Certificates, attest.KindCertificate)
	handle(gossip.Evidence, attest.KindEvidence)
}

// olderCertificatesLimit names gossip's relay limit for certificates that are not newer than a known one. They need a
// limit of their own, because any holder of a cosign key can create variants of them and so use up the region's limit.
const olderCertificatesLimit = "older certificates"

// decideRelay tells gossip whether to accept a verified statement, and which rate limit on relaying it counts against:
// by default, that of the region that signed it. It ignores a certificate for the latest known checkpoint if gossip has
// already brought one.
func (c *CertificateCache) decideRelay(st *attest.Statement) gossip.Validation {
	v := gossip.Validation{Result: gossip.Accept, Origin: st.Region}
	switch st.Kind {
	case attest.KindEvidence:
		// Evidence of equivocation counts against the accused region's limit, so that a region cannot use up another's
		// with evidence against itself.
		v.RelayLimit = st.Origin
	case attest.KindCertificate:
		switch known := c.Latest(st.Origin); {
		case known.Size < st.Checkpoint.Size:
			// It is newer, so it counts against the region's own limit.
			c.markGossiped(st)
		case bytes.HasPrefix(known.Note, append(st.Checkpoint.Body(), '\n')):
			// It certifies the same checkpoint as the cached one. A voter may have got that from Raft before gossip,
			// and must still relay it once.
			if repeated := c.markGossiped(st); repeated {
				v.Result = gossip.Ignore
			}
		default:
			// Any cosigner can create variants of an old certificate, which must not use up the region's limit.
			v.RelayLimit = olderCertificatesLimit
		}
	}

	return v
}

// markGossiped records that gossip has brought a region's latest certificate, and reports whether it had already done
// so. That lets a node relay each certified checkpoint only once.
func (c *CertificateCache) markGossiped(st *attest.Statement) (repeated bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	repeated = c.gossipedSize[st.Origin] == st.Checkpoint.Size
	c.gossipedSize[st.Origin] = st.Checkpoint.Size
	return repeated
}

// Publish announces an attestation message on its gossip topic. Peers that connect within [announceTTL], or
// [evidenceTTL] for evidence, get it too.
func Publish(r *gossip.Router, t attest.Topic, data []byte) error {
	kinds := map[string]gossip.Kind{
		attest.TopicCheckpoints: gossip.Checkpoints, attest.TopicVotes: gossip.Votes,
		attest.TopicCertificates: gossip.Certificates, attest.TopicEvidence: gossip.Evidence,
	}
	until := time.Now().Add(announceTTL)
	if t.Name == attest.TopicEvidence {
		until = time.Now().Add(evidenceTTL)
	}
	return r.Announce(gossip.Topic{Kind: kinds[t.Name], Region: t.Region}, data, until)
}
