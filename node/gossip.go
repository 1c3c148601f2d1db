package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/gossip/members"
	"github.com/bizra/bizra/gossip/patterns"
)

const (
	// announceFor is how long a message of attestation is sent to peers that connect later. Others get it through exchanges.
	announceFor = 30 * time.Second
	// evidenceFor is longer, because a region that misses evidence continues to vote for the liar.
	evidenceFor = 10 * time.Minute
)

type gossipState struct {
	router   *gossip.Router
	members  *members.Service
	patterns *patterns.Store
}

func (n *Node) startGossip() (err error) {
	doc := n.Document()
	n.gossip.router, err = gossip.New(n.host, n.access, gossip.Config{Federation: doc.Name, Regions: len(doc.Regions), Voter: n.home.Votes(),
		Share: n.cfg.Memo.Share, Metrics: n.registry, Logger: n.log})
	if err != nil {
		return err
	}
	n.closers.Add(n.gossip.router.Close)
	r := n.gossip.router
	r.Handle(gossip.Checkpoints, n.attestHandler(attest.KindCheckpoint))
	r.Handle(gossip.Votes, n.attestHandler(attest.KindCosignature, attest.KindRefusal))
	r.Handle(gossip.Certificates, n.attestHandler(attest.KindCertificate))
	r.Handle(gossip.Evidence, n.attestHandler(attest.KindEvidence))
	n.gossip.patterns = patterns.New(patterns.Config{Gossip: r, Validate: patterns.Registered(n.Document, n.readLedger),
		State: n.state, Leading: n.leads, Go: n.workers.Go, Metrics: n.registry, Logger: n.log})
	n.gossip.members, err = members.New(members.Config{Federation: doc.Name, Regions: len(doc.Regions), Host: n.host, Access: n.access, Gossip: r, Version: n.cfg.Version,
		Entries: func() uint64 { return uint64(n.feed.Size()) }, Leading: n.leads, StateVersion: n.versions.OfRegion, Verify: n.cfg.Memo.Verify, Metrics: n.registry, Logger: n.log}) //nolint:gosec // a size is never negative
	if err != nil {
		return err
	}
	n.closers.Add(n.gossip.members.Close)
	r.Start()
	n.gossip.members.Start()
	return nil
}

// CertificateCopies counts the copies of certificates that this node received by gossip.
func (n *Node) CertificateCopies() gossip.Copies { return n.gossip.router.Certificates() }

// regionVersions implements link.Versions.Regions.
func (n *Node) regionVersions() map[string]int64 {
	versions := map[string]int64{}
	for _, r := range n.gossip.members.Regions() {
		versions[r.Name] = r.StateVersion
	}
	return versions
}

func (n *Node) leads() bool {
	r := n.region.Load()
	return r != nil && r.IsLeader()
}

// attestHandler verifies messages of these kinds and passes them on to attestation. It ignores messages under another
// document or from a newer program without blaming the sender.
func (n *Node) attestHandler(kinds ...attest.Kind) gossip.Handler {
	validate := func(_ context.Context, t gossip.Topic, payload []byte) gossip.Validation {
		st, err := n.cfg.Memo.OpenStatement(payload, n.access.Document())
		switch {
		case errors.Is(err, attest.ErrOtherDocument):
			return gossip.Validation{Result: gossip.Ignore}
		case err != nil:
			return gossip.Validation{Result: gossip.Reject, Why: err.Error()}
		case !slices.Contains(kinds, st.Kind), t.Kind == gossip.Votes && st.Origin != t.Region:
			return gossip.Validation{Result: gossip.Reject, Why: "a message that belongs to another topic"}
		}
		return n.certificates.Validate(st)
	}
	return gossip.Handler{Validate: validate, Deliver: func(m gossip.Message) { n.attestationReceived(m.Payload) }}
}

func (n *Node) attestationReceived(payload []byte) {
	if d := n.attest.Load(); d != nil {
		d.Received(payload)
		return
	}
	st, err := n.cfg.Memo.OpenStatement(payload, n.access.Document())
	if err != nil {
		return // the document has changed since the message was verified
	}
	switch st.Kind {
	case attest.KindCertificate:
		n.certificateReceived(attest.NewCertificate{Origin: st.Origin, Size: st.Checkpoint.Size, Note: st.Note})
	case attest.KindEvidence:
		n.certificates.AddEvidence(st.Origin)
	}
}

func (n *Node) publish(t attest.Topic, data []byte) error {
	kinds := map[string]gossip.Kind{attest.TopicCheckpoints: gossip.Checkpoints, attest.TopicVotes: gossip.Votes,
		attest.TopicCertificates: gossip.Certificates, attest.TopicEvidence: gossip.Evidence}
	n.cfg.Hooks.Publish(t)
	until := time.Now().Add(announceFor)
	if t.Name == attest.TopicEvidence {
		until = time.Now().Add(evidenceFor)
	}
	return n.gossip.router.Announce(gossip.Topic{Kind: kinds[t.Name], Region: t.Region}, data, until)
}
