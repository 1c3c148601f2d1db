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
	// announceTTL is how long a message of attestation is sent to peers that connect later. Others get it through
	// exchanges.
	announceTTL = 30 * time.Second
	// evidenceTTL is longer, because a region that misses evidence continues to vote for the Byzantine region.
	evidenceTTL = 10 * time.Minute
)

// Handle verifies the gossip messages of attestation with open, and passes the valid ones to deliver. It ignores
// messages under another document or from a newer program without blaming the sender.
//
// keep gets each valid statement first, during its validation, so it must not block. If it returns true, deliver is not
// called, which saves a goroutine and a second verification.
func (c *CertificateCache) Handle(
	r *gossip.Router, open func([]byte) (*attest.Statement, error),
	consume func(*attest.Statement) bool, deliver func([]byte),
) {
	handle := func(topic gossip.Kind, kinds ...attest.Kind) {
		validate := func(_ context.Context, t gossip.Topic, payload []byte) gossip.Validation {
			st, err := open(payload)
			switch {
			case errors.Is(err, attest.ErrOtherDocument):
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

// decideRelay tells gossip what to do with a verified statement. It ignores a second certificate for the latest known
// checkpoint.
func (c *CertificateCache) decideRelay(st *attest.Statement) gossip.Validation {
	v := gossip.Validation{Result: gossip.Accept, Origin: st.Region}
	switch st.Kind {
	case attest.KindEvidence:
		v.RelayLimit = st.Origin
	case attest.KindCertificate:
		switch known := c.Latest(st.Origin); {
		case known.Size < st.Checkpoint.Size:
			// It is newer, so it counts against the region's own limit.
			c.markGossiped(st)
		case bytes.HasPrefix(known.Note, append(st.Checkpoint.Body(), '\n')):
			// A voter may have it from Raft before its turn in gossip comes, and must still relay it.
			if repeated := c.markGossiped(st); repeated {
				v.Result = gossip.Ignore
			}
		default:
			v.RelayLimit = olderCertificatesLimit
		}
	}

	return v
}

// markGossiped records that gossip has brought a region's latest certificate, and reports whether it had before.
func (c *CertificateCache) markGossiped(st *attest.Statement) (repeated bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	repeated = c.gossipedSize[st.Origin] == st.Checkpoint.Size
	c.gossipedSize[st.Origin] = st.Checkpoint.Size
	return repeated
}

// Publish sends a message of attestation to its gossip topic.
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
