package node

import (
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/readindex"
	"github.com/bizra/bizra/consensus/readreplica"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/gossip/patterns"
	"github.com/bizra/bizra/internal/closers"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/federation"
)

// certificateTracker receives the certificates of all regions, and keeps the latest one of each. On a read replica, it
// also records those of the node's own region in the state.
type certificateTracker struct {
	cfg         *Config
	dataDir     *datadir.DataDir
	log         *slog.Logger
	document    func() *federation.Document
	state       *state
	voter       *voter
	readReplica *readreplica.Replica
	feed        *follow.Feed
	failures    *failureHandler

	cache    *attester.CertificateCache
	requests *readindex.CertificateRequester // set by startServices
	saveTask periodic.Task                   // see keepCertificates
	unsaved  atomic.Bool                     // saveTask has work
}

const (
	certificatesDelay     = 5 * time.Second // after the start of the node
	certificatesInterval  = 30 * time.Second
	certificatesSaveDelay = time.Second // after another region's new certificate
	certificatesSaveIdle  = time.Hour   // or until the next one
)

// certificateReceived stores a verified certificate if it is the region's newest.
func (c *certificateTracker) certificateReceived(l attest.NewCertificate) {
	callHook(c.cfg.Hooks.Certificate, l)
	if !c.cache.Add(l) {
		return
	}
	if l.Origin != c.dataDir.Identity.Region {
		c.unsaved.Store(true)
		c.saveTask.RunWithin(certificatesSaveDelay)
		return
	}

	c.voter.observeCertificate(l.Note)
	c.readReplica.Expect(l.Size)
	c.recordCertificate(l)
}

// recordCertificate records a verified certificate of this region in a read replica's state.
func (c *certificateTracker) recordCertificate(cert attest.NewCertificate) {
	if c.voter.runsRaft() {
		return // Raft brings it
	}

	if err := c.readReplica.RecordCertificate(cert); err != nil {
		c.failures.failUnlessClosing(err)
	}
	c.notifyCertified()
}

// notifyCertified wakes the clients and the read replicas that wait for a certificate.
func (c *certificateTracker) notifyCertified() {
	c.requests.Notify()
	c.feed.Certified()
}

// onFollowedCertificate implements [follow.Config.OnCertificate]. It leaves the cache to gossip, which relays fewer
// certificates once it knows a later one.
func (c *certificateTracker) onFollowedCertificate(note []byte) error {
	message := attest.Message{Kind: attest.KindCertificate, Document: c.document().Version, Payload: note}
	st, err := c.openStatement(message.Encode())
	if errors.Is(err, attest.ErrOtherDocument) {
		return nil
	}
	if err != nil {
		return err
	}
	if st.Origin != c.dataDir.Identity.Region {
		return fmt.Errorf("it is for region %q", st.Origin)
	}

	c.recordCertificate(attest.NewCertificate{Origin: st.Origin, Size: st.Checkpoint.Size, Note: st.Note})
	return nil
}

// keepForeignCertificate stores a statement if it is another region's certificate and this node is a read replica, and
// reports whether it did. These are most of a read replica's messages, and they change only its memory.
func (c *certificateTracker) keepForeignCertificate(st *attest.Statement) bool {
	isForeign := st.Kind == attest.KindCertificate && st.Origin != c.dataDir.Identity.Region
	if !isForeign || c.voter.runsRaft() {
		return false
	}

	c.certificateReceived(attest.NewCertificate{Origin: st.Origin, Size: st.Checkpoint.Size, Note: st.Note})
	return true
}

func (c *certificateTracker) attestationReceived(payload []byte) {
	if d := c.voter.attester.Load(); d != nil {
		d.Received(payload)
		return
	}

	st, err := c.openStatement(payload)
	if err != nil {
		return // the document has changed since the message was verified
	}

	switch st.Kind {
	case attest.KindCertificate:
		c.certificateReceived(attest.NewCertificate{Origin: st.Origin, Size: st.Checkpoint.Size, Note: st.Note})
	case attest.KindEvidence:
		c.cache.AddEvidence(st.Origin)
	}
}

func (c *certificateTracker) openStatement(payload []byte) (*attest.Statement, error) {
	return c.cfg.Memo.OpenStatement(payload, c.document())
}

func (c *certificateTracker) newestCertificate(region string) (size int64, note []byte) {
	newest := c.cache.Latest(region)
	return newest.Size, newest.Note
}

// restoreCertificate loads the newest certificate from the state. After a restart of a whole idle region, no other
// node may have it.
func (c *certificateTracker) restoreCertificate() {
	err := fsm.WithView(c.state, func(v *fsm.View) error {
		seal, note, err := v.LatestCertificate()
		if err == nil && seal != nil {
			c.cache.Add(attest.NewCertificate{Origin: c.dataDir.Identity.Region, Size: seal.Size, Note: note})
		}
		return err
	})
	if err != nil {
		c.log.Warn("failed to read the latest certificate from the state", "error", err)
	}
}

// keepCertificates lets the latest certificates of the other regions outlast a restart of this voter.
func (c *certificateTracker) keepCertificates(onClose *closers.List) error {
	path := c.cfg.Env.CachePath(c.dataDir, datadir.FileCertificates)
	if path == "" {
		return nil
	}
	if err := c.cache.Load(path, c.document()); err != nil {
		c.log.Warn("failed to read the saved certificates of other regions", "error", err)
	}

	save := func() error {
		if !c.unsaved.Swap(false) || !c.dataDir.Votes() {
			return nil
		}
		return c.cache.Save(path, c.dataDir.Identity.Region)
	}

	c.saveTask.Start(certificatesSaveIdle, func() time.Duration {
		if err := save(); err != nil {
			c.log.Warn("failed to save the certificates of other regions; retrying", "error", err)
			c.unsaved.Store(true)
			return certificatesInterval
		}
		return certificatesSaveIdle
	})
	onClose.Add(func() error {
		c.saveTask.Stop()
		return save()
	})
	return nil
}

// startCertificatePoll regularly fetches certificates and patterns that gossip has lost, and compares a member's
// ledger with the region's.
func (n *Node) startCertificatePoll() {
	fetcher := &attester.CertificateFetcher{
		Cache: n.certificates.cache, Host: n.host, Document: n.Document, Open: n.cfg.Memo.OpenStatement,
		OnCertificate: func(cert attest.NewCertificate, message []byte) {
			if d := n.voter.attester.Load(); d != nil {
				d.Received(message)
			}
			n.certificates.certificateReceived(cert)
		},
	}

	patternFetcher := &patterns.Fetcher{Store: n.patterns, Host: n.host, Access: n.access}

	// The delay varies, because a voter cannot answer all its read replicas at once.
	n.certificatesTask.Start(periodic.Vary(certificatesDelay), func() time.Duration {
		if err := fetcher.Fetch(n.ctx, n.peers.manager.Sources()); err != nil {
			n.log.Debug("no certificates received", "error", err)
		}
		if err := n.compareWithRegion(n.ctx); err != nil {
			n.log.Debug("failed to confirm this read replica's ledger", "error", err)
		}
		if err := patternFetcher.Fetch(n.ctx, n.peers.manager.Sources()); err != nil {
			n.log.Debug("no patterns received", "error", err)
		}
		return periodic.Vary(certificatesInterval)
	})
}
