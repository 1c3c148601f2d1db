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

	cache      *attester.CertificateCache
	requester  *readindex.CertificateRequester // set by startServices
	saveTask   periodic.Task                   // see keepCertificates
	hasUnsaved atomic.Bool                     // the cache has certificates that saveTask has not saved
}

const (
	certificatePollDelay        = 5 * time.Second // after the start of the node
	certificatePollInterval     = 30 * time.Second
	certificateSaveDelay        = time.Second // after a new certificate of another region arrives
	certificateSaveIdleInterval = time.Hour   // while none arrives
)

// handleCertificate caches a verified certificate, unless the cache has a later one of its region. It then saves
// another region's certificate to disk, and checks one of this region against the local ledger.
func (c *certificateTracker) handleCertificate(cert attest.NewCertificate) {
	callHook(c.cfg.Hooks.Certificate, cert)
	if !c.cache.Add(cert) {
		return
	}

	// If that region is ever reverted to an old disk, this certificate proves that it has lost entries. It must
	// therefore survive a restart. See "Old disks" in docs/spec/safety.md.
	if cert.Origin != c.dataDir.Identity.Region {
		c.hasUnsaved.Store(true)
		c.saveTask.RunWithin(certificateSaveDelay)
		return
	}

	c.voter.observeCertificate(cert.Note)
	c.readReplica.Expect(cert.Size)
	c.recordOnReadReplica(cert)
}

// recordOnReadReplica records a verified certificate of this region in a read replica's state. It does nothing on a
// voter.
func (c *certificateTracker) recordOnReadReplica(cert attest.NewCertificate) {
	if c.voter.runsRaft() {
		return // a voter applies the certificate from the Raft log
	}

	if err := c.readReplica.RecordCertificate(cert); err != nil {
		c.failures.failUnlessClosing(err)
	}
	c.notifyCertified()
}

// notifyCertified wakes the clients and the read replicas that wait for a certificate.
func (c *certificateTracker) notifyCertified() {
	c.requester.Notify()
	c.feed.NotifyCertificate()
}

// handleStreamedCertificate verifies and records a certificate that a read replica has received in the ledger stream.
// An error blames the peer that sent it. It implements [follow.Config.OnCertificate].
func (c *certificateTracker) handleStreamedCertificate(note []byte) error {
	message := attest.Message{Kind: attest.KindCertificate, Document: c.document().Version, Payload: note}
	st, err := c.verifyStatement(message.Encode())

	// A certificate under another version of the federation document is not the peer's fault.
	if errors.Is(err, attest.ErrOtherDocument) {
		return nil
	}
	if err != nil {
		return err
	}
	if st.Origin != c.dataDir.Identity.Region {
		return fmt.Errorf("it is for region %q", st.Origin)
	}

	// Do not add it to the cache: gossip relays fewer certificates once the cache has a later one.
	c.recordOnReadReplica(attest.NewCertificate{Origin: st.Origin, Size: st.Checkpoint.Size, Note: st.Note})
	return nil
}

// tryStoreForeignCertificate stores a statement if it is another region's certificate and this node is a read replica,
// and reports whether it did. It is a fast path that runs during gossip validation, so it must not block. Most of a
// read replica's messages take it, and they change only its memory.
func (c *certificateTracker) tryStoreForeignCertificate(st *attest.Statement) bool {
	isForeign := st.Kind == attest.KindCertificate && st.Origin != c.dataDir.Identity.Region
	if !isForeign || c.voter.runsRaft() {
		return false
	}

	c.handleCertificate(attest.NewCertificate{Origin: st.Origin, Size: st.Checkpoint.Size, Note: st.Note})
	return true
}

// handleAttestationMessage handles an attestation message from gossip. A voter passes it to its driver. A node without
// a driver keeps only certificates and evidence.
func (c *certificateTracker) handleAttestationMessage(payload []byte) {
	if d := c.voter.attester.Load(); d != nil {
		d.Received(payload)
		return
	}

	st, err := c.verifyStatement(payload)
	if err != nil {
		return // the document has changed since the message was verified
	}

	switch st.Kind {
	case attest.KindCertificate:
		c.handleCertificate(attest.NewCertificate{Origin: st.Origin, Size: st.Checkpoint.Size, Note: st.Note})
	case attest.KindEvidence:
		c.cache.AddEvidence(st.Origin)
	}
}

// verifyStatement decodes an attestation message, and verifies its signatures under the current federation document.
func (c *certificateTracker) verifyStatement(payload []byte) (*attest.Statement, error) {
	return c.cfg.Memo.OpenStatement(payload, c.document())
}

// latestCertificate returns the size and the signed note of a region's cached certificate.
func (c *certificateTracker) latestCertificate(region string) (size int64, note []byte) {
	latest := c.cache.Latest(region)
	return latest.Size, latest.Note
}

// loadFromState adds this region's latest certificate from the state to the cache. After all nodes of an idle region
// have restarted, no peer may have it cached.
func (c *certificateTracker) loadFromState() {
	err := fsm.WithView(c.state, func(v *fsm.View) error {
		unsigned, note, err := v.LatestCertificate()
		if err == nil && unsigned != nil {
			c.cache.Add(attest.NewCertificate{Origin: c.dataDir.Identity.Region, Size: unsigned.Size, Note: note})
		}
		return err
	})
	if err != nil {
		c.log.Warn("failed to read the latest certificate from the state", "error", err)
	}
}

// startPersisting loads the saved certificates of the other regions into the cache, and starts the task that saves new
// ones on a voter. It adds a final save to onClose.
func (c *certificateTracker) startPersisting(onClose *closers.List) error {
	path := c.cfg.Env.CachePath(c.dataDir, datadir.FileCertificates)
	if path == "" {
		return nil // the environment keeps caches only in memory
	}
	if err := c.cache.Load(path, c.document()); err != nil {
		c.log.Warn("failed to read the saved certificates of other regions", "error", err)
	}

	save := func() error {
		if !c.hasUnsaved.Swap(false) || !c.dataDir.Votes() {
			return nil
		}
		return c.cache.Save(path, c.dataDir.Identity.Region)
	}

	c.saveTask.Start(certificateSaveIdleInterval, func() time.Duration {
		if err := save(); err != nil {
			c.log.Warn("failed to save the certificates of other regions; retrying", "error", err)
			c.hasUnsaved.Store(true)
			return certificatePollInterval
		}
		return certificateSaveIdleInterval
	})
	onClose.Add(func() error {
		c.saveTask.Stop()
		return save()
	})
	return nil
}

// startCertificatePoll starts a task that pulls the certificates and patterns that gossip has dropped. On a read
// replica, the task also compares the ledger with the region's.
func (n *Node) startCertificatePoll() {
	certificateFetcher := &attester.CertificateFetcher{
		Cache: n.certificates.cache, Host: n.host, Document: n.Document, Open: n.cfg.Memo.OpenStatement,
		OnCertificate: func(cert attest.NewCertificate, message []byte) {
			if d := n.voter.attester.Load(); d != nil {
				d.Received(message)
			}
			n.certificates.handleCertificate(cert)
		},
	}

	patternFetcher := &patterns.Fetcher{Store: n.patterns, Host: n.host, Access: n.access}

	// The delay varies, because a voter cannot respond to all its read replicas at once.
	n.certificatePollTask.Start(periodic.Vary(certificatePollDelay), func() time.Duration {
		if err := certificateFetcher.Fetch(n.ctx, n.peers.manager.Sources()); err != nil {
			n.log.Debug("no certificates received", "error", err)
		}
		if err := n.compareWithRegion(n.ctx); err != nil {
			n.log.Debug("failed to confirm this read replica's ledger", "error", err)
		}
		if err := patternFetcher.Fetch(n.ctx, n.peers.manager.Sources()); err != nil {
			n.log.Debug("no patterns received", "error", err)
		}
		return periodic.Vary(certificatePollInterval)
	})
}
