package node

import (
	"time"

	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/gossip/members"
	"github.com/bizra/bizra/gossip/patterns"
	"github.com/bizra/bizra/protocol/outcome"
)

// startGossip starts the gossip router and what depends on it: certificates, patterns, and the liveness of nodes.
func (n *Node) startGossip() (err error) {
	doc := n.Document()
	n.router, err = gossip.New(n.host, n.access, gossip.Config{
		Federation: doc.Name, Regions: len(doc.Regions), Voter: n.dataDir.Votes(), Alone: n.cfg.Alone,
		Share: n.cfg.Memo.Share, Metrics: n.registry, Logger: n.log,
	})
	if err != nil {
		return err
	}

	n.closers.Add(n.router.Close)

	router := n.router
	certs := &n.certificates
	certs.cache.Handle(router, certs.verifyStatement, certs.tryStoreForeignCertificate, certs.handleAttestationMessage)
	n.patterns = patterns.New(patterns.Config{
		Gossip:    router,
		Validate:  patterns.Registered(n.Document, n.ledgers.readLedger),
		State:     n.state,
		Leading:   n.voter.isLeader,
		Go:        n.workers.Go,
		Metrics:   n.registry,
		Logger:    n.log,
		Open:      n.cfg.Memo.OpenPattern,
		OnAdded:   n.cfg.Hooks.Pattern,
		Region:    n.dataDir.Identity.Region,
		Document:  n.Document,
		Wall:      n.cfg.Env.Wall,
		CosignKey: n.keys.cosignKey,
		HasParent: len(n.cfg.Parent.URLs) > 0,
	})

	n.liveness, err = members.New(members.Config{
		Federation:   doc.Name,
		Regions:      len(doc.Regions),
		Alone:        n.cfg.Alone,
		Host:         n.host,
		Access:       n.access,
		Gossip:       router,
		Name:         n.Name(),
		Version:      n.cfg.Version,
		Entries:      func() uint64 { return uint64(n.feed.Size()) }, //nolint:gosec // a size is never negative
		Leading:      n.voter.isLeader,
		StateVersion: n.checks.versions.RegionVersion,
		Verify:       n.cfg.Memo.Verify,
		Metrics:      n.registry,
		Logger:       n.log,
	})
	if err != nil {
		return err
	}

	n.closers.Add(n.liveness.Close)

	router.Start()
	n.liveness.Start()
	n.patterns.Start()
	n.closers.Add(n.patterns.Close)
	n.closers.Add(n.patterns.Serve(n.host, n.access).Close)
	return nil
}

// regionStateVersions returns the state version of each region, as reported by gossip. It omits the regions that have
// gone silent. It implements [voters.Versions.Regions].
func (n *Node) regionStateVersions() map[string]int64 {
	versions := map[string]int64{}
	ageMax := 2 * gossip.DigestInterval(len(n.Document().Regions))
	for _, r := range n.liveness.Regions() {
		if r.Name == n.dataDir.Identity.Region || time.Since(time.UnixMilli(r.SeenMillis)) <= ageMax {
			versions[r.Name] = r.StateVersion
		}
	}
	return versions
}

// Patterns returns a page of the patterns that this node stores.
func (n *Node) Patterns(f patterns.Filter, offset, limit int) []outcome.Pattern {
	return n.patterns.List(f, offset, limit)
}

// CertificateCopies counts the copies of certificates that this node received by gossip.
func (n *Node) CertificateCopies() gossip.CertificateCounts { return n.router.Certificates() }

// LocalStatus reports whether the node can reach other regions.
func (n *Node) LocalStatus() gossip.LocalStatus { return n.router.LocalOnly() }
