package node

import (
	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/certcache"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/gossip/members"
	"github.com/bizra/bizra/gossip/patterns"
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
	n.certificates.Handle(r, n.openStatement, n.attestationReceived)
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

func (n *Node) attestationReceived(payload []byte) {
	if d := n.attest.Load(); d != nil {
		d.Received(payload)
		return
	}
	st, err := n.openStatement(payload)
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

func (n *Node) openStatement(payload []byte) (*attest.Statement, error) {
	return n.cfg.Memo.OpenStatement(payload, n.Document())
}

func (n *Node) publish(t attest.Topic, data []byte) error {
	n.cfg.Hooks.Publish(t)
	return certcache.Publish(n.gossip.router, t, data)
}
