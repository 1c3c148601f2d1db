package discover

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

const (
	// A history request counts against the peer that has triggered it. All unauthorized peers share these limits, and
	// separately, so do all read replicas.
	sharedRequestsMax = 256 // running or waiting
	downloadsMax      = 2   // concurrent downloads

	// requestsPerVoterMax limits the requests that each voter triggers. A request to a connected peer or a known voter
	// never waits for others, so no region can hide the changes that such a peer serves.
	requestsPerVoterMax = 8

	downloadTimeout = 10 * time.Minute

	triesMax   = 5 // for a peer that has presented a different history
	retryFirst = 500 * time.Millisecond
	retryMax   = time.Minute
)

var (
	errUnsigned = errors.New("the history is not signed by the region's current log key")
	errDiverged = errors.New("the history is from a different recovery of this voter's region")
)

// VoterTrackerConfig configures a [VoterTracker]. All fields but JoinPeers are required.
type VoterTrackerConfig struct {
	Host      host.Host
	Access    *p2p.Access // receives the results; it must have a document
	Source    *Source     // this node's own history
	Path      string      // of the file with the results
	IsVoter   func() bool // whether this node runs Raft, so that its ledger is authoritative
	JoinPeers []peer.ID   // from --join; a read replica accepts a new log key for its region from them
	OnChange  func()      // called after Access has changed; it must not block
	Log       *slog.Logger
}

// VoterTracker tracks the current and removed voters of each region for a node's access rules. It downloads a voter
// history when a peer presents a different one, or when a ledger lists different voters. It stores the results outside
// the ledgers, because a node needs them to download a ledger again. While no voters change, it sends, stores and
// starts nothing. It is safe for concurrent use.
type VoterTracker struct {
	cfg     VoterTrackerConfig
	ctx     context.Context
	cancel  context.CancelFunc
	workers sync.WaitGroup
	mergeMu sync.Mutex // held from reading a voter set until its successor is published

	verifyMu sync.Mutex // held while verifying a page, so that all downloads together use one CPU

	mu             sync.Mutex
	voterSets      map[string]voterSet           // by region; copy-on-write
	ledgerVoters   map[string][]federation.Voter // by region, from a ledger that disagrees; each has a worker
	lastMergedHead map[string]string             // identifies the head that was last merged for each region
	addrsInFlight  map[string]bool               // addresses with a request in flight; see OnNodeFound

	unauthorizedClass, replicaClass, voterClass requestClass
}

// historyRequest is a request to a peer for the voter history of a region.
type historyRequest struct {
	peer   peer.ID
	region string

	atVotersAddress bool // see [VoterTracker.OnNodeFound]
}

// requestClass limits the history requests that are triggered by one class of peers: unauthorized peers, read replicas
// or voters.
type requestClass struct {
	inFlight      map[historyRequest]peer.ID // with the peer that has triggered each; guarded by the tracker's mu
	downloadSlots chan struct{}              // semaphore; nil for voters, who share no limit
}

func newSharedClass() requestClass {
	return requestClass{inFlight: map[historyRequest]peer.ID{}, downloadSlots: make(chan struct{}, downloadsMax)}
}

// hasRoom reports whether a peer may trigger one more download of a region's voter history. Voters each have their own
// limit, while the peers of any other class share one. The caller must hold the tracker's mu.
func (c *requestClass) hasRoom(by peer.ID) bool {
	if c.downloadSlots != nil { // not the class of voters
		return len(c.inFlight) < sharedRequestsMax
	}

	triggered := 0
	for _, trigger := range c.inFlight {
		if trigger == by {
			triggered++
		}
	}
	return triggered < requestsPerVoterMax
}

// ErrDamaged is returned by [OpenVoterTracker] if it cannot decode its file.
var ErrDamaged = errors.New("is damaged")

// OpenVoterTracker loads the stored current and removed voters of each region, and passes them to the access rules. It
// fails if their file is damaged.
func OpenVoterTracker(cfg VoterTrackerConfig) (*VoterTracker, error) {
	voterSets, err := readVoterSets(cfg.Path)
	if err != nil {
		return nil, err
	}

	t := &VoterTracker{
		cfg:               cfg,
		ledgerVoters:      map[string][]federation.Voter{},
		lastMergedHead:    map[string]string{},
		addrsInFlight:     map[string]bool{},
		unauthorizedClass: newSharedClass(),
		replicaClass:      newSharedClass(),
		voterClass:        requestClass{inFlight: map[historyRequest]peer.ID{}},
	}
	if err := t.publishVoterSets(voterSets); err != nil {
		return nil, err
	}

	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t, nil
}

// Close cancels all history requests, and waits for them.
func (t *VoterTracker) Close() error {
	t.mu.Lock()
	t.cancel() // under mu, so that no worker starts afterward
	t.mu.Unlock()
	t.workers.Wait()
	return nil
}

// Summary implements [p2p.Histories]. It returns a digest of this region's voters, which peers compare with their own
// to notice a change. It returns nil if the voters have never changed or this node is not a voter.
func (t *VoterTracker) Summary() []byte {
	t.mu.Lock()
	own, hasHistory := t.voterSets[t.cfg.Access.Region()]
	t.mu.Unlock()
	if !hasHistory || !t.cfg.IsVoter() {
		return nil
	}
	return own.summary()
}

// OnSummary implements [p2p.Histories]. summary is a peer's digest of its region's voters. If it differs from that of
// the voters that this node knows, the peer's voter history is requested in the background.
func (t *VoterTracker) OnSummary(by peer.ID, region string, summary []byte) {
	r, listed := t.cfg.Access.Document().Region(region)
	if !listed || bytes.Equal(summary, t.knownVoterSet(r).summary()) {
		return
	}

	t.startRequest(by, historyRequest{peer: by, region: region}, nil)
}

// OnUnknownVoter implements [p2p.Histories]. Peer by has named a voter that this node does not know. The tracker
// requests the region's voter history from that alleged voter in the background, and counts the request against the
// limits of by.
func (t *VoterTracker) OnUnknownVoter(by, voter peer.ID, region string, addresses []string) {
	if _, listed := t.cfg.Access.Document().Region(region); listed {
		t.startRequest(by, historyRequest{peer: voter, region: region}, addresses)
	}
}

// OnNodeFound implements [p2p.Histories]. On a read replica, it requests the region's voter history from a node that
// was found at a voter's address, in case that node has replaced the voter.
//
// Each address has one request at a time, which never waits for another. So a node that has taken over one address
// cannot keep this node from the voters at the others.
func (t *VoterTracker) OnNodeFound(id peer.ID, addresses []string) {
	if t.cfg.IsVoter() {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	address := addresses[0]
	if t.ctx.Err() != nil || t.addrsInFlight[address] {
		return
	}

	t.addrsInFlight[address] = true
	p2p.AddressRecorder(t.cfg.Host)(id, addresses)
	t.workers.Go(func() {
		// One try is enough, because the peer manager searches until it has a voter.
		if err := t.syncFromPeer(&t.voterClass, historyRequest{
			peer:            id,
			region:          t.cfg.Access.Region(),
			atVotersAddress: true,
		}); err != nil {
			t.cfg.Log.Info("a different node is using a voter's address and has not proved "+
				"that it is a voter in this region",
				"address", address, "peer", id, "error", err)
		}

		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.addrsInFlight, address)
	})
}

// classOf returns the class whose limits apply to the downloads of voter histories that a peer triggers. The nodes
// passed to --join count as voters.
func (t *VoterTracker) classOf(id peer.ID) *requestClass {
	switch role := t.cfg.Access.Role(id); {
	case role == p2p.Foreign, role == p2p.Voter, slices.Contains(t.cfg.JoinPeers, id):
		return &t.voterClass
	case role == p2p.ReadReplica:
		return &t.replicaClass
	default:
		return &t.unauthorizedClass
	}
}

// startRequest downloads and merges a region's voter history in the background. It does nothing if by, the peer that
// has triggered it, is at its limit, or if the same request is already in flight. addresses are hints for dialing
// request.peer.
func (t *VoterTracker) startRequest(by peer.ID, request historyRequest, addresses []string) {
	class := t.classOf(by)

	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ctx.Err() != nil || !class.hasRoom(by) {
		return
	}

	if len(addresses) > 0 {
		p2p.AddressRecorder(t.cfg.Host)(request.peer, addresses)
	}
	if _, running := class.inFlight[request]; running {
		return
	}

	class.inFlight[request] = by
	t.workers.Go(func() {
		t.syncWithRetries(class, request)

		t.mu.Lock()
		defer t.mu.Unlock()
		delete(class.inFlight, request)
	})
}

// syncWithRetries tries to download and merge a peer's voter history up to triesMax times, because the peer may still
// be starting. It gives up early if the peer is not connected.
func (t *VoterTracker) syncWithRetries(class *requestClass, request historyRequest) {
	for tries := 1; ; tries++ {
		err := t.syncFromPeer(class, request)
		if err == nil {
			return
		}

		t.cfg.Log.Debug("ignoring a peer's voter history",
			"peer", request.peer, "region", request.region, "error", err)
		if tries == triesMax || !t.waitBackoff(tries) || !p2p.Connected(t.cfg.Host, request.peer) {
			return
		}
	}
}

// waitBackoff sleeps for the backoff after this many failures. It returns false if the tracker is closed meanwhile.
func (t *VoterTracker) waitBackoff(failures int) bool {
	return periodic.Sleep(t.ctx, periodic.Vary(periodic.Backoff(retryFirst, retryMax, failures))) == nil
}

// Expect reports which voters this node's copy of a region's ledger lists. If they differ from the verified ones, a
// background worker requests the region's signed voter history from them until both match. The ledger copy alone
// removes no voter, because it may be forged.
func (t *VoterTracker) Expect(region string, voters []federation.Voter) {
	t.mu.Lock()
	defer t.mu.Unlock()

	_, running := t.ledgerVoters[region]
	if t.ctx.Err() != nil || (!running && t.matchesKnownVoters(region, voters)) {
		return
	}

	t.ledgerVoters[region] = voters
	if !running {
		t.workers.Go(func() { t.syncUntilMatching(region) })
	}
}

// matchesKnownVoters reports whether a ledger lists the voters that this node has already verified for the region,
// under the region's current keys. It also returns true if there is nothing to compare. The caller must hold mu.
func (t *VoterTracker) matchesKnownVoters(region string, voters []federation.Voter) bool {
	r, listed := t.cfg.Access.Document().Region(region)
	if !listed || len(voters) == 0 {
		return true
	}

	known, hasHistory := t.voterSets[region]
	if !hasHistory {
		// No membership change is known, so compare with the bootstrap voters.
		same := func(v, bootstrap federation.Voter) bool { return v.NodeKey == bootstrap.NodeKey }
		return slices.EqualFunc(voters, r.Voters, same)
	}

	// KeysSince is the version of the federation document that introduced the region's signing keys.
	isNew := func(v federation.Voter) bool { return !known.hasVoter(v.NodeKey.String()) }
	return known.KeysSince == r.KeysSince() && len(known.Voters) == len(voters) && !slices.ContainsFunc(voters, isNew)
}

// pollExpectedVoters returns the voters that a ledger lists for a region, as long as they differ from the verified
// ones. Once they match, it clears the expectation and returns nil. The region's worker must then exit, because
// [VoterTracker.Expect] starts a new one for the next difference.
func (t *VoterTracker) pollExpectedVoters(region string) []federation.Voter {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.matchesKnownVoters(region, t.ledgerVoters[region]) {
		delete(t.ledgerVoters, region)
	}
	return t.ledgerVoters[region]
}

// syncUntilMatching is the worker that [VoterTracker.Expect] starts. It requests a region's voter history, with
// backoff, until the verified voters match those in this node's copy of its ledger, or the tracker is closed.
func (t *VoterTracker) syncUntilMatching(region string) {
	for failures := 0; failures == 0 || t.waitBackoff(failures); failures++ {
		voters := t.pollExpectedVoters(region)
		if len(voters) == 0 {
			return
		}

		if err := t.syncFromAnyVoter(region, voters); err != nil {
			t.cfg.Log.Debug("no voter history received", "region", region, "error", err)
		}
		if len(t.pollExpectedVoters(region)) == 0 {
			return
		}
	}
}

// syncFromAnyVoter updates the verified voters of a region. It tries voters in random order, until one serves a valid
// voter history. For its own region, a voter reads its own ledger instead.
func (t *VoterTracker) syncFromAnyVoter(region string, voters []federation.Voter) (errs error) {
	if region == t.cfg.Access.Region() && t.cfg.IsVoter() {
		return t.mergeOwnHistory()
	}

	for _, i := range rand.Perm(len(voters)) { //nolint:gosec // spreads the load
		id := p2p.PeerID(voters[i].NodeKey)
		if id == t.cfg.Host.ID() {
			continue
		}

		p2p.AddressRecorder(t.cfg.Host)(id, slices.Concat(voters[i].Addresses, t.cfg.Access.ListedAddresses(id)))
		err := t.syncFromPeer(&t.voterClass, historyRequest{peer: id, region: region})
		if err == nil {
			return nil
		}
		errs = errors.Join(errs, err)
	}
	return errs
}

// mergeOwnHistory updates the verified voters of this node's region from the changes in this voter's own ledger. That
// is authoritative, so it needs no signature of the region. It does nothing if there is no ledger.
func (t *VoterTracker) mergeOwnHistory() error {
	own, err := t.cfg.Source.currentHistory()
	if own == nil {
		return err
	}

	r, listed := own.document.Region(own.region)
	if !listed {
		return nil
	}
	return t.mergeVoterSet(r, voterSetOf(own.verified(), r, own.addressHints(t.cfg.Access.ListedAddresses)), nil)
}

// syncFromPeer downloads a region's voter history from a peer, verifies it, and merges the result into the known
// voters. The history's head, which lists the digests of its changes, must be signed by the region's log key (its
// signing key) in this node's federation document, or by a later key under the conditions below. class limits
// concurrent downloads.
func (t *VoterTracker) syncFromPeer(class *requestClass, request historyRequest) error {
	id, region := request.peer, request.region
	document := t.cfg.Access.Document()
	trusted, listed := document.Region(region)
	sender, err := p2p.NodeKey(id)
	if err != nil || !listed {
		return err
	}

	res, err := fetchHead(t.ctx, t.cfg.Host, id, p2p.KnownFrom(document, region))
	if err != nil {
		return err
	}

	// A read replica accepts a newer log key for its own region from a node passed to --join. It also accepts one from
	// a node at a voter's address, but only if the downloaded documents validly lead to that key. See "Voter history"
	// in docs/spec/network.md.
	isVouchedFor := region == t.cfg.Access.Region() && !t.cfg.IsVoter() && slices.Contains(t.cfg.JoinPeers, id)
	isKeyTrusted := isVouchedFor || res.Head.LogKey == trusted.LogKey
	if mayTrustKey := isKeyTrusted || request.atVotersAddress; !mayTrustKey || !res.Head.isSigned(region) {
		return errUnsigned
	}

	if class.downloadSlots != nil {
		select {
		case class.downloadSlots <- struct{}{}:
			defer func() { <-class.downloadSlots }()
		case <-t.ctx.Done():
			return t.ctx.Err()
		}
	}

	// Skip a head that was already merged under this version of the document, for example from another peer.
	headID := fmt.Sprintf("%d %x", document.Version, res.Head.Signature)
	t.mu.Lock()
	isMerged := t.lastMergedHead[region] == headID
	t.mu.Unlock()
	if isMerged {
		return nil
	}

	base := newHistory(document, region)
	verified, err := t.downloadHistory(id, base, &res.Head)
	if err != nil {
		return err
	}
	if !isKeyTrusted && !base.leadsToLogKey(res.Head.LogKey, verified) {
		return errUnsigned
	}
	if err := t.mergeVoterSet(trusted, voterSetOf(verified, trusted, res.Voters), &sender); err != nil {
		return err
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastMergedHead[region] = headID
	return nil
}

// downloadHistory downloads the changes of a region's voters whose digests peerHead lists, and returns the history that
// results from applying them to base, which has only this node's federation document. It fails unless the result
// reaches a known document, and peerHead names the region's signing key from this node's document or a later one.
func (t *VoterTracker) downloadHistory(id peer.ID, base *history, peerHead *head) (*history, error) {
	own, err := t.cfg.Source.currentHistory()
	if err != nil {
		return nil, err
	}

	// The region may not have adopted this node's document yet, so accept its known predecessors too.
	base.earlierDigests = append(own.documentDigests(), base.signedDocument.Previous)

	// The result decides whose Raft entries a voter accepts. So for its own region, a voter extends the history in its
	// own ledger, where the signatures of former operators no longer count.
	continuesOwn := base.region == t.cfg.Access.Region() && t.cfg.IsVoter()
	if continuesOwn {
		if own == nil {
			return nil, ErrNoLedger
		}
		base = own.verified()
	}

	ctx, cancel := progress.WithTimeout(t.ctx, downloadTimeout)
	defer cancel()

	next := base.withChanges(nil)
	err = fetchPages(ctx, t.cfg.Host, id, peerHead, base.firstUnseen(peerHead), func(page []change) error {
		t.verifyMu.Lock()
		defer t.verifyMu.Unlock()

		for _, c := range page {
			next.applyChange(c)
		}
		next.changes = nil // only the result is needed, and many downloads may run at once
		return nil
	})
	if err != nil {
		return nil, err
	}

	switch {
	case !next.reachesTrusted:
		return nil, errors.New("the history contains no federation document known to this node")
	case !slices.Contains(next.logKeys, peerHead.LogKey):
		return nil, errUnsigned
	case continuesOwn && !next.recoveredAt.Equal(base.recoveredAt):
		return nil, errDiverged
	}
	return next, nil
}

// knownVoterSet returns the verified voter set of a region, or its initial voters in the federation document if no
// change is known.
func (t *VoterTracker) knownVoterSet(r *federation.Region) *voterSet {
	t.mu.Lock()
	defer t.mu.Unlock()
	if known, hasHistory := t.voterSets[r.Name]; hasHistory {
		return &known
	}
	return bootstrapVoterSet(r)
}

// mergeVoterSet merges the current and removed voters from a verified voter history into those known for a region,
// saves them, and passes them to the access rules. sender is the node that has served the history, or nil for this
// node's own ledger.
func (t *VoterTracker) mergeVoterSet(r *federation.Region, result *voterSet, sender *federation.Key) error {
	t.mergeMu.Lock()
	defer t.mergeMu.Unlock()

	prev := t.knownVoterSet(r)
	next := prev.merge(result)
	switch {
	case sender != nil && !prev.hasVoter(sender.String()) && !next.hasVoter(sender.String()):
		// The sender must be a voter before or after the changes. A removed voter still has the region's signing key,
		// and could send operator commands that the region has rejected.
		return fmt.Errorf("the sender %w", ErrNotVoter)
	case sender != nil && len(result.Voters) > federation.VotersMax:
		return fmt.Errorf("the history has %d voters (limit %d per region)",
			len(result.Voters), federation.VotersMax)
	case len(next.Voters)+len(next.Retired) > voterKeysMax:
		return fmt.Errorf("the region has had more than %d voters", voterKeysMax)
	case reflect.DeepEqual(prev, next):
		return nil
	}

	voterSets := map[string]voterSet{}
	maps.Copy(voterSets, t.voterSets)
	voterSets[r.Name] = *next

	// Publish even if saving fails: a full disk must not preserve a removed voter's access.
	data, _ := json.Marshal(voterSets) // numbers and strings always encode
	if err := durable.Replace(t.cfg.Path, data); err != nil {
		t.cfg.Log.Warn("failed to save the regions' voters", "error", err)
	}

	defer t.cfg.OnChange()
	return t.publishVoterSets(voterSets)
}

// publishVoterSets stores the verified current and removed voters of each region in the tracker, and passes them to the
// access rules. It does nothing if there are none.
func (t *VoterTracker) publishVoterSets(voterSets map[string]voterSet) error {
	changes, err := voterChangesByRegion(voterSets)
	if err != nil || len(voterSets) == 0 {
		return err
	}

	t.mu.Lock()
	t.voterSets = voterSets
	t.mu.Unlock()
	t.cfg.Access.SetVoterChanges(changes)
	return nil
}
