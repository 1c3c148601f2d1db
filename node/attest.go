package node

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/gossip/members"
	"github.com/bizra/bizra/gossip/patterns"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

// startAttest starts the attestation of all regions. A federation of one region needs it too, because its seals wait
// for certificates.
func (n *Node) startAttest(replica *region.Region) error {
	muted := func() bool { return n.entriesLost() != nil }
	dispatcher := attester.NewDispatcher(attester.DispatcherConfig{
		Host:   n.host,
		Access: n.access,
		Gossip: func(t attest.Topic, data []byte) error { return attester.Publish(n.router, t, data) },
		Deliver: func(data []byte) {
			if d := n.voter.attester.Load(); d != nil {
				d.Received(data)
			}
		},
		Muted:  muted,
		Logger: n.log,
	})
	n.voter.dispatcher.Store(dispatcher)

	own := n.dataDir.Identity.Region
	driver, err := attester.New(attester.Config{
		Attest: attest.Config{
			Region:           own,
			Document:         n.Document(),
			Views:            attestViews{n},
			Signer:           attester.NewSigner(own, n.Document, n.state, n.attestationKeys),
			Open:             n.cfg.Memo.OpenStatement,
			OnCheckpoint:     n.onCheckpoint,
			OnOwnCertificate: n.observeCertificate,
		},
		SlowKeys: func() bool { return n.dataDir.KeysInAgent(n.Document()) },
		Host:     n.host,
		Access:   n.access,
		Leading:  replica.IsLeader,
		Alone:    n.cfg.Alone,
		Muted:    muted,
		Propose: func(ctx context.Context, command []byte) error {
			_, err := replica.Attest(ctx, command)
			return err
		},
		Publish:       n.publish,
		OnCertificate: n.certificateReceived,
		OnAlarm:       n.onAlarm,
		OnFailure:     n.failUnlessClosing,
		Wall:          n.cfg.Env.Wall,
		Metrics:       n.registry,
		Logger:        n.log,
	})
	if err != nil {
		return err
	}

	n.voter.attester.Store(driver)
	if s := n.voter.seals.Load(); s != nil {
		if number, ok := s.Agreed(); ok {
			driver.Agreed(number)
		}
	}

	return nil
}

func (n *Node) onAlarm(a attest.Alarm) {
	n.status.Alarms.Raise(a)
	callHook(n.cfg.Hooks.Alarm, a)
}

// onSealAgreed is called when a majority of the voters has the same result for a seal.
func (n *Node) onSealAgreed(number int64) {
	if d := n.voter.attester.Load(); d != nil {
		d.Agreed(number)
	}
}

// onMirrorSealed is called when the mirror of a region's ledger has one more seal, or has been opened.
func (n *Node) onMirrorSealed(origin string, _ *entry.Seal) {
	if d := n.voter.attester.Load(); d != nil {
		d.Executed(origin)
	}
}

// onCheckpoint is called with each new checkpoint that another region has signed.
func (n *Node) onCheckpoint(origin string, signed checkpoint.Checkpoint) {
	if c := n.mirrorOf(origin); c != nil {
		c.ExpectCheckpoint(signed)
	}
}

// onMirrorRefused is called when a region sends entries that fail verification or re-execution.
func (n *Node) onMirrorRefused(r *follow.Refusal) {
	if d := n.voter.attester.Load(); d != nil {
		d.Diverged(r)
	}
}

// stateRetry is how often attestation tries to open the state while a snapshot is installed.
const stateRetry = 50 * time.Millisecond

type attestViews struct{ n *Node }

func (s attestViews) Own(fn func(*fsm.View) error) error {
	for {
		v, err := s.n.state.View()
		if err == nil {
			return errors.Join(fn(v), v.Close())
		}
		if !errors.Is(err, fsm.ErrNoState) {
			return err
		}
		if err := periodic.Sleep(s.n.ctx, stateRetry); err != nil { // until the new snapshot is installed
			return err
		}
	}
}

func (s attestViews) Mirror(origin string, fn func(*fsm.View) error) error {
	if c := s.n.mirrorOf(origin); c != nil {
		if err := c.Read(fn); err != nil && !errors.Is(err, follow.ErrNoMirror) {
			s.n.log.Error("failed to read the mirror of another region's ledger", "region", origin, "error", err)
			c.Suspect(err)
		}
	}
	return nil
}

// certificateReceived stores a verified certificate if it is the region's newest.
func (n *Node) certificateReceived(l attest.NewCertificate) {
	callHook(n.cfg.Hooks.Certificate, l)
	if !n.certificates.Add(l) {
		return
	}
	if l.Origin != n.dataDir.Identity.Region {
		n.unsaved.Store(true)
		n.saveTask.RunWithin(certificatesSaveDelay)
		return
	}

	n.observeCertificate(l.Note)
	n.readReplica.Expect(l.Size)
	n.recordCertificate(l)
}

// recordCertificate records a verified certificate of this region in a read replica's state.
func (n *Node) recordCertificate(cert attest.NewCertificate) {
	if n.runsRaft() {
		return // Raft brings it
	}

	if err := n.readReplica.RecordCertificate(cert); err != nil {
		n.failUnlessClosing(err)
	}
	n.notifyCertified()
}

// notifyCertified wakes the clients and the read replicas that wait for a certificate.
func (n *Node) notifyCertified() {
	n.certificateRequests.Notify()
	n.feed.Certified()
}

// onFollowedCertificate implements [follow.Config.OnCertificate]. It leaves the cache to gossip, which relays fewer
// certificates once it knows a later one.
func (n *Node) onFollowedCertificate(note []byte) error {
	message := attest.Message{Kind: attest.KindCertificate, Document: n.Document().Version, Payload: note}
	st, err := n.openStatement(message.Encode())
	if errors.Is(err, attest.ErrOtherDocument) {
		return nil
	}
	if err != nil {
		return err
	}
	if st.Origin != n.dataDir.Identity.Region {
		return fmt.Errorf("it is for region %q", st.Origin)
	}

	n.recordCertificate(attest.NewCertificate{Origin: st.Origin, Size: st.Checkpoint.Size, Note: st.Note})
	return nil
}

// restoreCertificate loads the newest certificate from the state. After a restart of a whole idle region, no other
// node may have it.
func (n *Node) restoreCertificate() {
	err := n.Read(func(v *fsm.View) error {
		seal, note, err := v.LatestCertificate()
		if err == nil && seal != nil {
			n.certificates.Add(attest.NewCertificate{Origin: n.dataDir.Identity.Region, Size: seal.Size, Note: note})
		}
		return err
	})
	if err != nil {
		n.log.Warn("failed to read the latest certificate from the state", "error", err)
	}
}

const (
	certificatesDelay     = 5 * time.Second // after the start of the node
	certificatesInterval  = 30 * time.Second
	certificatesSaveDelay = time.Second // after another region's new certificate
	certificatesSaveIdle  = time.Hour   // or until the next one
)

// keepCertificates lets the latest certificates of the other regions outlast a restart of this voter.
func (n *Node) keepCertificates() error {
	path := n.cfg.Env.CachePath(n.dataDir, datadir.FileCertificates)
	if path == "" {
		return nil
	}
	if err := n.certificates.Load(path, n.Document()); err != nil {
		n.log.Warn("failed to read the saved certificates of other regions", "error", err)
	}

	save := func() error {
		if !n.unsaved.Swap(false) || !n.dataDir.Votes() {
			return nil
		}
		return n.certificates.Save(path, n.dataDir.Identity.Region)
	}

	n.saveTask.Start(certificatesSaveIdle, func() time.Duration {
		if err := save(); err != nil {
			n.log.Warn("failed to save the certificates of other regions; retrying", "error", err)
			n.unsaved.Store(true)
			return certificatesInterval
		}
		return certificatesSaveIdle
	})
	n.closers.Add(func() error {
		n.saveTask.Stop()
		return save()
	})
	return nil
}

// startCertificatePoll regularly fetches certificates and patterns that gossip has lost, and compares a member's
// ledger with the region's.
func (n *Node) startCertificatePoll() {
	fetcher := &attester.CertificateFetcher{
		Cache: n.certificates, Host: n.host, Document: n.Document, Open: n.cfg.Memo.OpenStatement,
		OnCertificate: func(cert attest.NewCertificate, message []byte) {
			if d := n.voter.attester.Load(); d != nil {
				d.Received(message)
			}
			n.certificateReceived(cert)
		},
	}

	patternFetcher := &patterns.Fetcher{Store: n.patterns, Host: n.host, Access: n.access}

	// The delay varies, because a voter cannot answer all its read replicas at once.
	n.certificatesTask.Start(periodic.Vary(certificatesDelay), func() time.Duration {
		if err := fetcher.Fetch(n.ctx, n.peers.Sources()); err != nil {
			n.log.Debug("no certificates received", "error", err)
		}
		if err := n.compareWithRegion(n.ctx); err != nil {
			n.log.Debug("failed to confirm this read replica's ledger", "error", err)
		}
		if err := patternFetcher.Fetch(n.ctx, n.peers.Sources()); err != nil {
			n.log.Debug("no patterns received", "error", err)
		}
		return periodic.Vary(certificatesInterval)
	})
}

func (n *Node) regionKeys() (voters.RegionKeys, error) { return n.dataDir.RegionKeys(n.Document()) }

// logKey implements [discover.Source.LogKey].
func (n *Node) logKey() (pci.Signer, error) {
	if !n.runsRaft() {
		return nil, errors.New("a read replica cannot sign for its region")
	}
	keys, err := n.regionKeys()
	return keys.Log, err
}

func (n *Node) runsRaft() bool { return n.voter.raft.Load() != nil }

func (n *Node) cosignKey() (pci.Signer, error) { return n.cosignKeyIn(n.Document()) }

func (n *Node) cosignKeyIn(d *federation.Document) (pci.Signer, error) {
	if err := n.maySign(); err != nil {
		return nil, err
	}

	keys, err := n.dataDir.RegionKeys(d)
	return keys.Cosign, err
}

// startRelay anchors the region's certificates in its parent. A node without a parent only answers other nodes.
func (n *Node) startRelay() (err error) {
	n.relay, err = anchor.Start(anchor.Config{
		Parent: n.cfg.Parent, Federation: n.Document().Name, Region: n.dataDir.Identity.Region, State: n.state,
		CosignKey: n.cosignKeyIn, Leading: n.leads, Upstream: n.upstream, Exchange: anchor.ExchangePatterns(n.patterns),
		Host: n.host, Access: n.access, Metrics: n.registry, Log: n.log,
	})
	if err == nil {
		n.closers.Add(n.relay.Close)
	}
	return err
}

// upstream implements [anchor.Config.Upstream].
func (n *Node) upstream() (from peer.ID, voter bool) {
	if n.voter.raft.Load() != nil {
		return n.queue.RaftLeader(), true
	}
	if all := n.roster.OtherVoters(); n.nearestVoter() == "" && len(all) > 0 {
		return all[rand.IntN(len(all))], false //nolint:gosec // spreads load
	}
	return n.nearestVoter(), false
}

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
	n.certificates.Handle(router, n.openStatement, n.keepForeignCertificate, n.attestationReceived)
	n.patterns = patterns.New(patterns.Config{
		Gossip:    router,
		Validate:  patterns.Registered(n.Document, n.readLedger),
		State:     n.state,
		Leading:   n.leads,
		Go:        n.workers.Go,
		Metrics:   n.registry,
		Logger:    n.log,
		Open:      n.cfg.Memo.OpenPattern,
		OnAdded:   n.cfg.Hooks.Pattern,
		Region:    n.dataDir.Identity.Region,
		Document:  n.Document,
		Wall:      n.cfg.Env.Wall,
		CosignKey: n.cosignKey,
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
		Leading:      n.leads,
		StateVersion: n.versions.OfRegion,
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

// Patterns returns a page of the patterns that this node keeps.
func (n *Node) Patterns(f patterns.Filter, offset, limit int) []outcome.Pattern {
	return n.patterns.List(f, offset, limit)
}

// CertificateCopies counts the copies of certificates that this node received by gossip.
func (n *Node) CertificateCopies() gossip.CertificateCounts { return n.router.Certificates() }

// regionVersions implements voters.Versions.Regions.
func (n *Node) regionVersions() map[string]int64 {
	versions := map[string]int64{}
	for _, r := range n.liveness.Regions() {
		versions[r.Name] = r.StateVersion
	}
	return versions
}

func (n *Node) leads() bool {
	r := n.voter.raft.Load()
	return r != nil && r.IsLeader()
}

// keepForeignCertificate stores a statement if it is another region's certificate and this node is a read replica, and
// reports whether it did. These are most of a read replica's messages, and they change only its memory.
func (n *Node) keepForeignCertificate(st *attest.Statement) bool {
	isForeign := st.Kind == attest.KindCertificate && st.Origin != n.dataDir.Identity.Region
	if !isForeign || n.runsRaft() {
		return false
	}

	n.certificateReceived(attest.NewCertificate{Origin: st.Origin, Size: st.Checkpoint.Size, Note: st.Note})
	return true
}

func (n *Node) attestationReceived(payload []byte) {
	if d := n.voter.attester.Load(); d != nil {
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
	callHook(n.cfg.Hooks.Publish, t)
	return n.voter.dispatcher.Load().Publish(t, data)
}
