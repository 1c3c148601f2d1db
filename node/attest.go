package node

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/attest/drive"
	"github.com/bizra/bizra/consensus/certificate"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
)

// singleVoterCheckEvery is how often attestation checks which node leads if the region has one voter. The leader
// rarely changes there, and fewer wake-ups save a laptop's battery.
const singleVoterCheckEvery = time.Second

// leaderCheckEvery returns how often attestation checks which node leads, or 0 for the default.
func (n *Node) leaderCheckEvery() time.Duration {
	if r, ok := n.access.Document().Region(n.home.Identity.Region); ok && len(r.Voters) == 1 {
		return singleVoterCheckEvery
	}
	return 0
}

// startAttest starts the attestation of all regions. A federation of one region needs it too, because its seals wait
// for certificates.
func (n *Node) startAttest(r *region.Region) error {
	own := n.home.Identity.Region
	doc := n.access.Document()
	name := func() string { return strings.TrimPrefix(n.Document().Origin(own), doc.Name+"/") }
	d, err := drive.New(drive.Config{
		Attest: attest.Config{Region: own, Document: doc, Views: attestViews{n}, Signer: &attest.Keys{Region: name, Open: n.signingKeys},
			Open: n.cfg.Memo.OpenStatement},
		SlowKeys: n.keysInAgent, Host: n.host, Access: n.access, Leading: r.IsLeader, LeaderCheckEvery: n.leaderCheckEvery(),
		Propose: func(ctx context.Context, command []byte) error {
			_, err := r.Attest(ctx, command)
			return err
		},
		Publish: n.publish, OnCertificate: n.certificateReceived, OnAlarm: n.onAlarm, OnFailure: n.failUnlessClosing, Wall: n.cfg.Env.Wall, Metrics: n.registry, Logger: n.log})
	if err != nil {
		return err
	}
	n.attest.Store(d)
	if s := n.seals.Load(); s != nil {
		if number, ok := s.Agreed(); ok {
			d.Agreed(number)
		}
	}
	return nil
}

// signingKeys returns the keys with which the region signs under a version of the federation document.
// It returns an error if the region may not sign now.
func (n *Node) signingKeys(version int64) (log, cosign pci.Signer, err error) {
	if version != n.Document().Version { // after a restart, the state may be older than the document for a while
		return nil, nil, attest.ErrUnsigned
	}
	// The log of a survivor can have seals and votes that the lost voters never committed. They may have signed different ones.
	if needs, err := fsm.Query(n.state, (*fsm.View).NeedsKeys); err != nil || needs {
		return nil, nil, errors.Join(attest.ErrUnsigned, err)
	}
	keys, err := n.regionKeys()
	return keys.Log, keys.Cosign, err
}

func (n *Node) onAlarm(a attest.Alarm) {
	n.alarms.raise(a)
	n.cfg.Hooks.Alarm(a)
}

// onSealAgreed is called when a majority of the voters has the same result for a seal.
func (n *Node) onSealAgreed(number int64) {
	if d := n.attest.Load(); d != nil {
		d.Agreed(number)
	}
}

// onCopySealed is called when the copy of a region's ledger has one more seal, or has been opened.
func (n *Node) onCopySealed(origin string, _ *fsm.Seal) {
	if d := n.attest.Load(); d != nil {
		d.Executed(origin)
	}
}

// onCopyRefused is called when a region sends entries that fail verification or re-execution.
func (n *Node) onCopyRefused(r *follow.Refused) {
	if d := n.attest.Load(); d != nil && r.Most() {
		d.Diverged(r.Origin, refusalReason(r.Code), r.Detail)
	}
}

// refusalReason returns the reason for a signed refusal.
func refusalReason(code string) string {
	switch code {
	case follow.RefusedTime:
		return certificate.RefusedTime
	case follow.RefusedSignature, follow.RefusedForm:
		return certificate.RefusedEntry
	default:
		return certificate.RefusedDiverged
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

func (s attestViews) Copy(origin string, fn func(*fsm.View) error) error {
	if c := s.n.copyOf(origin); c != nil {
		if err := c.Read(fn); err != nil && !errors.Is(err, follow.ErrNoCopy) {
			s.n.log.Error("the copy of another region's ledger cannot be read", "region", origin, "error", err)
			c.Suspect(err)
		}
	}
	return nil
}

// certificateReceived stores a verified certificate if it is the region's newest.
func (n *Node) certificateReceived(l attest.NewCertificate) {
	n.cfg.Hooks.Certificate(l)
	if !n.certificates.add(l) || l.Origin != n.home.Identity.Region {
		return
	}
	if m := n.member.Load(); m != nil {
		m.follower.Expect(l.Size)
		if err := m.recordCertificate(); err != nil {
			n.failUnlessClosing(err)
		}
	}
	n.feed.Notify() // wakes requests that wait for finality
}

// restoreCertificate loads the newest certificate from the state. After a restart of a whole idle region, no other
// node may have it.
func (n *Node) restoreCertificate() {
	err := n.Read(func(v *fsm.View) error {
		seal, note, err := v.NewestCertificate()
		if err == nil && seal != nil {
			n.certificates.add(attest.NewCertificate{Origin: n.home.Identity.Region, Size: seal.Size, Note: note})
		}
		return err
	})
	if err != nil {
		n.log.Warn("the newest certificate in the state cannot be read", "error", err)
	}
}

// of returns the newest known certificate of a region. Its size is 0 if there is none.
func (a *certificateTable) of(region string) attest.NewCertificate {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.newest[region]
}

// certificateTable has the newest certificate of each region, and the regions with evidence against them. It is only
// in memory: the state has the region's own certificates, and other nodes send the rest again.
type certificateTable struct {
	mu       sync.Mutex
	newest   map[string]attest.NewCertificate // by region
	evidence map[string]bool
}

func newCertificateTable() *certificateTable {
	return &certificateTable{newest: map[string]attest.NewCertificate{}, evidence: map[string]bool{}}
}

// add stores a certificate, and reports whether it covers more entries than the previous one.
func (a *certificateTable) add(l attest.NewCertificate) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if was, ok := a.newest[l.Origin]; ok && was.Size >= l.Size {
		return false
	}
	a.newest[l.Origin] = l
	return true
}

// size returns the number of entries that the newest known certificate of a region covers.
func (a *certificateTable) size(region string) int64 { return a.of(region).Size }

// checkpoint returns the checkpoint in the newest known certificate of a region, or nil.
func (a *certificateTable) checkpoint(region string) *checkpoint.Checkpoint {
	c, _ := fsm.UnverifiedCheckpoint(a.of(region).Note) // it was verified when it was received
	return c
}

// forget removes the certificate and the evidence of a region whose ledger has ended.
func (a *certificateTable) forget(origin string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.newest, origin)
	delete(a.evidence, origin)
}

func (a *certificateTable) addEvidence(origin string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.evidence[origin] = true
}

// olderCertificates is the group in which gossip counts certificates that cover no more than a known one. Any holder
// of a cosign key can create new variants of them.
const olderCertificates = "older certificates"

// validate accepts a valid statement unless it is an old certificate.
func (a *certificateTable) validate(st *attest.Statement) gossip.Validation {
	v := gossip.Validation{Result: gossip.Accept, Origin: st.Region}
	switch st.Kind {
	case attest.KindEvidence:
		v.Of = st.Origin
	case attest.KindCertificate:
		switch known := a.of(st.Origin); {
		case known.Size < st.Checkpoint.Size:
		case bytes.HasPrefix(known.Note, append(st.Checkpoint.Body(), '\n')):
			v.Result = gossip.Ignore
		default:
			v.Of = olderCertificates
		}
	}
	return v
}

// Gossip may lose certificates, for example while a node is down. Regions therefore exchange missing certificates,
// and a node requests them from other nodes of its region.

const (
	certificatesVersion  = 1
	certificatesMax      = 8 // in one response
	certificatesInterval = 30 * time.Second
	certificatesDelay    = 5 * time.Second // after the start of the node
	certificatesTimeout  = 10 * time.Second

	certificatesRequestBytesMax  = 16 << 10
	certificatesResponseBytesMax = certificatesMax*(attest.MessageBytesMax+8) + 64
)

// certificatesRequest requests certificates that are newer than those of the caller.
type certificatesRequest struct {
	Version uint8        `cbor:"1,keyasint"`
	Have    []regionSize `cbor:"2,keyasint,omitempty"` // at most [federation.RegionsMax]
}

// regionSize is the number of entries of a region that the caller's newest certificate covers.
type regionSize struct {
	_      struct{} `cbor:",toarray"`
	Region string
	Size   int64
}

// certificatesResponse has at most [certificatesMax] messages of attestation. If it is full, there may be more.
type certificatesResponse struct {
	Certificates [][]byte `cbor:"1,keyasint,omitempty"`
}

func (n *Node) serveCertificates() *p2p.Server {
	limits := p2p.Limits{RequestBytesMax: certificatesRequestBytesMax, ResponseBytesMax: certificatesResponseBytesMax, ConcurrentMax: 16, PerPeerMax: 1,
		PerPeerPerSecond: 1, PerPeerBurst: federation.RegionsMax/certificatesMax + 2}
	return p2p.Serve(n.host, n.access, p2p.ProtocolCertificates, limits, n.newerCertificates)
}

func (n *Node) newerCertificates(_ context.Context, _ peer.ID, req *certificatesRequest) (*certificatesResponse, error) {
	if req.Version != certificatesVersion {
		return nil, &p2p.Fault{Code: "version", Detail: fmt.Sprintf("version %d of the certificates request is not supported: this node supports version %d", req.Version, certificatesVersion)}
	}
	if len(req.Have) > federation.RegionsMax {
		return nil, &p2p.Fault{Code: "malformed", Detail: fmt.Sprintf("%d regions, a federation has at most %d", len(req.Have), federation.RegionsMax)}
	}
	have := make(map[string]int64, len(req.Have))
	for _, h := range req.Have {
		have[h.Region] = h.Size
	}
	doc, res := n.Document(), &certificatesResponse{}
	for _, r := range doc.Regions {
		newest := n.certificates.of(r.Name)
		if newest.Size <= have[r.Name] || len(res.Certificates) == certificatesMax {
			continue
		}
		if c, err := fsm.UnverifiedCheckpoint(newest.Note); err == nil && c.Document == doc.Version {
			m := attest.Message{Kind: attest.KindCertificate, Document: doc.Version, Payload: newest.Note}
			res.Certificates = append(res.Certificates, m.Encode())
		}
	}
	return res, nil
}

// pollCertificates requests certificates, and compares a member's ledger with the region's. It returns the delay
// until the next time.
func (n *Node) pollCertificates() time.Duration {
	if err := n.fetchCertificates(); err != nil {
		n.log.Debug("no certificates received", "error", err)
	}
	if err := n.compareWithRegion(n.ctx); err != nil {
		n.log.Debug("this member's ledger was not confirmed", "error", err)
	}
	return periodic.Vary(certificatesInterval)
}

// fetchCertificates gets newer certificates from a connected node of the region. It asks a different node each time,
// because one may have none.
func (n *Node) fetchCertificates() error {
	peers := slices.DeleteFunc(n.peers.Region(), func(p peer.ID) bool { return !n.connected(p) })
	if len(peers) == 0 {
		return nil // certificates do not justify a new connection
	}
	ctx, cancel := context.WithTimeout(n.ctx, certificatesTimeout)
	defer cancel()
	slices.Sort(peers)
	at, there := slices.BinarySearch(peers, cmp.Or(n.lastAsked, n.host.ID()))
	if there {
		at++
	}
	from := peers[at%len(peers)]
	n.lastAsked = from
	for range federation.RegionsMax/certificatesMax + 1 {
		var res certificatesResponse
		if err := p2p.CallLimit(ctx, n.host, from, p2p.ProtocolCertificates, certificatesResponseBytesMax, n.newCertificatesRequest(), &res); err != nil {
			return fmt.Errorf("ask %v for certificates: %w", from, err)
		}
		for _, payload := range res.Certificates[:min(len(res.Certificates), certificatesMax)] {
			if err := n.receiveCertificate(payload); err != nil {
				return fmt.Errorf("a certificate from %v: %w", from, err)
			}
		}
		if len(res.Certificates) < certificatesMax {
			return nil
		}
	}
	return nil
}

func (n *Node) newCertificatesRequest() *certificatesRequest {
	req := &certificatesRequest{Version: certificatesVersion}
	for _, r := range n.Document().Regions {
		if size := n.certificates.size(r.Name); size > 0 {
			req.Have = append(req.Have, regionSize{Region: r.Name, Size: size})
		}
	}
	return req
}

func (n *Node) receiveCertificate(payload []byte) error {
	st, err := n.cfg.Memo.OpenStatement(payload, n.access.Document())
	if err != nil {
		return err
	}
	if st.Kind != attest.KindCertificate {
		return fmt.Errorf("%w: a statement of kind %d, expected a certificate", attest.ErrMessage, st.Kind)
	}
	if d := n.attest.Load(); d != nil {
		d.Received(payload)
	}
	n.certificateReceived(attest.NewCertificate{Origin: st.Origin, Size: st.Checkpoint.Size, Note: st.Note}) // updates the sizes in the next request
	return nil
}
