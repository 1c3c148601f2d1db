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
	// A question is counted against the peer that caused it. All strangers share these limits, and so do all members.
	sharedRequestsMax = 256 // peers that are being asked, or wait for that
	downloadsMax      = 2   // histories that are read at once

	// requestsPerVoterMax is the only limit on the questions that a voter causes. They wait for no other question, so
	// no region can keep this node from learning who votes in another one.
	requestsPerVoterMax = 8

	downloadTimeout = 10 * time.Minute

	triesMax   = 5 // for a peer that has shown another history
	retryFirst = 500 * time.Millisecond
	retryMax   = time.Minute
)

var (
	errUnsigned = errors.New("the history is not signed by the region's current log key")
	errDiverged = errors.New("the history is from a different recovery of this voter's region")
)

// KeeperConfig configures a [Keeper]. All fields but Named are required.
type KeeperConfig struct {
	Host     host.Host
	Access   *p2p.Access // gets the results; it must have a document
	Source   *Source     // of this node
	Path     string      // of the file with the results
	Votes    func() bool // whether this node runs Raft, so that its ledger is committed
	Named    []peer.ID   // by --join; a member believes them that its region has a new log key
	OnChange func()      // called after Access has changed; it must not block
	Log      *slog.Logger
}

// Keeper tells a node's access rules who votes in each region, and who was removed. It reads a history when a peer
// shows another one, or when a ledger lists other voters. It stores the results beside the ledgers, because a node
// needs them to get a ledger again. While no voters change, it sends, stores and starts nothing. It is safe for
// concurrent use.
type Keeper struct {
	cfg     KeeperConfig
	ctx     context.Context
	cancel  context.CancelFunc
	workers sync.WaitGroup
	mergeMu sync.Mutex // held from reading a roll until its successor is in force

	verifyMu sync.Mutex // held for one page, so that all histories together take one processor

	mu         sync.Mutex
	voterSets  map[string]voterSet           // by region; replaced, never changed
	expected   map[string][]federation.Voter // by a ledger that differs from the roll; each has a worker
	lastMerged map[string]string             // identifies the head that was last merged for a region
	probing    map[string]bool               // addresses whose listener is being asked; see Found

	unauthorizedClass, replicaClass, voterClass requestClass
}

// historyRequest asks a peer for the history of a region.
type historyRequest struct {
	peer   peer.ID
	region string

	atVotersAddress bool // see [Keeper.Found]
}

// requestClass are those that one class of peers has caused.
type requestClass struct {
	inFlight      map[historyRequest]peer.ID // with the peer that caused each; under Keeper.mu
	downloadSlots chan struct{}              // semaphore; nil for voters, who share no limit
}

func newSharedClass() requestClass {
	return requestClass{inFlight: map[historyRequest]peer.ID{}, downloadSlots: make(chan struct{}, downloadsMax)}
}

// hasRoom reports whether a peer may cause one more question.
func (c *requestClass) hasRoom(by peer.ID) bool {
	if c.downloadSlots != nil {
		return len(c.inFlight) < sharedRequestsMax
	}

	caused := 0
	for _, cause := range c.inFlight {
		if cause == by {
			caused++
		}
	}
	return caused < requestsPerVoterMax
}

// OpenKeeper gives the stored results to the access rules. It fails if their file is damaged.
func OpenKeeper(cfg KeeperConfig) (*Keeper, error) {
	voterSets, err := readVoterSets(cfg.Path)
	if err != nil {
		return nil, err
	}

	t := &Keeper{
		cfg:               cfg,
		expected:          map[string][]federation.Voter{},
		lastMerged:        map[string]string{},
		probing:           map[string]bool{},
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

// Close ends all questions, and waits for them.
func (t *Keeper) Close() error {
	t.mu.Lock()
	t.cancel() // under mu, so that no worker starts afterward
	t.mu.Unlock()
	t.workers.Wait()
	return nil
}

// Summary implements [p2p.Histories].
func (t *Keeper) Summary() []byte {
	t.mu.Lock()
	own, hasHistory := t.voterSets[t.cfg.Access.Region()]
	t.mu.Unlock()
	if !hasHistory || !t.cfg.Votes() {
		return nil
	}
	return own.summary()
}

// Shown implements [p2p.Histories].
func (t *Keeper) Shown(by peer.ID, region string, summary []byte) {
	r, listed := t.cfg.Access.Document().Region(region)
	if !listed || bytes.Equal(summary, t.knownVoterSet(r).summary()) {
		return
	}

	t.startRequest(by, historyRequest{peer: by, region: region}, nil)
}

// Mentioned implements [p2p.Histories].
func (t *Keeper) Mentioned(by, voter peer.ID, region string, addresses []string) {
	if _, listed := t.cfg.Access.Document().Region(region); listed {
		t.startRequest(by, historyRequest{peer: voter, region: region}, addresses)
	}
}

// Found implements [p2p.Histories]. Each address has one question at a time, which waits for no other. So whoever has
// one address cannot keep this node from the voters at the others.
func (t *Keeper) Found(id peer.ID, addresses []string) {
	if t.cfg.Votes() {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	address := addresses[0]
	if t.ctx.Err() != nil || t.probing[address] {
		return
	}

	t.probing[address] = true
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
		delete(t.probing, address)
	})
}

// classOf returns the questions that a peer's own count against.
func (t *Keeper) classOf(id peer.ID) *requestClass {
	switch role := t.cfg.Access.Role(id); {
	case role == p2p.Foreign, role == p2p.Voter, slices.Contains(t.cfg.Named, id):
		return &t.voterClass
	case role == p2p.ReadReplica:
		return &t.replicaClass
	default:
		return &t.unauthorizedClass
	}
}

// startRequest asks a question in the background, unless the peer that caused it has reached its limit.
func (t *Keeper) startRequest(by peer.ID, request historyRequest, addresses []string) {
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

// syncWithRetries tries several times, because the peer may still be starting.
func (t *Keeper) syncWithRetries(class *requestClass, request historyRequest) {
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

// waitBackoff waits after some failures. It returns false if the keeper is closed.
func (t *Keeper) waitBackoff(failures int) bool {
	return periodic.Sleep(t.ctx, periodic.Vary(periodic.Backoff(retryFirst, retryMax, failures))) == nil
}

// Expect tells the keeper which voters this node's copy of a ledger lists. If it knows other ones, it asks these for
// their history until both agree. The copy itself retires nobody, because it may be forged.
func (t *Keeper) Expect(region string, voters []federation.Voter) {
	t.mu.Lock()
	defer t.mu.Unlock()

	_, running := t.expected[region]
	if t.ctx.Err() != nil || (!running && t.matchesKnownVoters(region, voters)) {
		return
	}

	t.expected[region] = voters
	if !running {
		t.workers.Go(func() { t.syncUntilMatching(region) })
	}
}

// matchesKnownVoters reports whether the voters in a ledger are no news. The caller holds mu.
func (t *Keeper) matchesKnownVoters(region string, voters []federation.Voter) bool {
	r, listed := t.cfg.Access.Document().Region(region)
	if !listed || len(voters) == 0 {
		return true
	}

	known, hasHistory := t.voterSets[region]
	if !hasHistory {
		same := func(v, bootstrap federation.Voter) bool { return v.NodeKey == bootstrap.NodeKey }
		return slices.EqualFunc(voters, r.Voters, same)
	}

	isNew := func(v federation.Voter) bool { return !known.hasVoter(v.NodeKey.String()) }
	return known.KeysSince == r.KeysSince() && len(known.Voters) == len(voters) && !slices.ContainsFunc(voters, isNew)
}

// pollExpectedVoters returns the voters that are expected for a region. If there are none, the caller's work has ended.
func (t *Keeper) pollExpectedVoters(region string) []federation.Voter {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.matchesKnownVoters(region, t.expected[region]) {
		delete(t.expected, region)
	}
	return t.expected[region]
}

func (t *Keeper) syncUntilMatching(region string) {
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

// syncFromAnyVoter asks voters in a random order, until one has a valid history. A voter reads its own ledger instead.
func (t *Keeper) syncFromAnyVoter(region string, voters []federation.Voter) (errs error) {
	if region == t.cfg.Access.Region() && t.cfg.Votes() {
		return t.mergeOwnHistory()
	}

	for _, i := range rand.Perm(len(voters)) { //nolint:gosec // spreads the load
		id := p2p.PeerID(voters[i].NodeKey)
		if id == t.cfg.Host.ID() {
			continue
		}

		p2p.AddressRecorder(t.cfg.Host)(id, slices.Concat(voters[i].Addresses, t.cfg.Access.Listed(id)))
		err := t.syncFromPeer(&t.voterClass, historyRequest{peer: id, region: region})
		if err == nil {
			return nil
		}
		errs = errors.Join(errs, err)
	}
	return errs
}

// mergeOwnHistory merges the history in this voter's ledger, which needs no signature.
func (t *Keeper) mergeOwnHistory() error {
	own, err := t.cfg.Source.currentHistory()
	if own == nil {
		return err
	}

	r, listed := own.document.Region(own.region)
	if !listed {
		return nil
	}
	return t.mergeVoterSet(r, voterSetOf(own.verified(), r, own.addressHints(t.cfg.Access.Listed)), nil)
}

// syncFromPeer reads, verifies and merges a peer's history.
func (t *Keeper) syncFromPeer(class *requestClass, request historyRequest) error {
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

	isVouchedFor := region == t.cfg.Access.Region() && !t.cfg.Votes() && slices.Contains(t.cfg.Named, id)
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

	headID := fmt.Sprintf("%d %x", document.Version, res.Head.Signature)
	t.mu.Lock()
	isMerged := t.lastMerged[region] == headID
	t.mu.Unlock()
	if isMerged {
		return nil
	}

	base := newHistory(document, region)
	verified, err := t.downloadHistory(id, base, &res.Head)
	if err != nil {
		return err
	}
	if !isKeyTrusted && !base.leadsToKey(res.Head.LogKey, verified) {
		return errUnsigned
	}
	if err := t.mergeVoterSet(trusted, voterSetOf(verified, trusted, res.Voters), &sender); err != nil {
		return err
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastMerged[region] = headID
	return nil
}

// downloadHistory returns the result of the changes that a head names. base has only the node's document.
func (t *Keeper) downloadHistory(id peer.ID, base *history, peerHead *head) (*history, error) {
	own, err := t.cfg.Source.currentHistory()
	if err != nil {
		return nil, err
	}

	base.earlierDigests = append(own.documentDigests(), base.signedDocument.Previous)

	// The result decides whose Raft entries a voter accepts. So a voter continues its own ledger, where the signatures
	// of former operators no longer count.
	continuesOwn := base.region == t.cfg.Access.Region() && t.cfg.Votes()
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
		next.changes = nil // only the result is needed, and many histories may be read at once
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

// knownVoterSet returns what is known about a region.
func (t *Keeper) knownVoterSet(r *federation.Region) *voterSet {
	t.mu.Lock()
	defer t.mu.Unlock()
	if known, hasHistory := t.voterSets[r.Name]; hasHistory {
		return &known
	}
	return bootstrapVoterSet(r)
}

// mergeVoterSet stores a verified result, and puts it in force. sender is nil for this node's own ledger.
func (t *Keeper) mergeVoterSet(r *federation.Region, result *voterSet, sender *federation.Key) error {
	t.mergeMu.Lock()
	defer t.mergeMu.Unlock()

	prev := t.knownVoterSet(r)
	next := prev.merge(result)
	switch {
	case sender != nil && !prev.hasVoter(sender.String()) && !next.hasVoter(sender.String()):
		// A removed voter still has the log key, and could send proofs that the region has refused.
		return fmt.Errorf("the sender %w", ErrNotVoter)
	case sender != nil && len(result.Voters) > federation.VotersMax:
		return fmt.Errorf("the history has %d voters (limit %d per region)",
			len(result.Voters), federation.VotersMax)
	case len(next.Voters)+len(next.Retired) > keysMax:
		return fmt.Errorf("the region has had more than %d voters", keysMax)
	case reflect.DeepEqual(prev, next):
		return nil
	}

	voterSets := map[string]voterSet{}
	maps.Copy(voterSets, t.voterSets)
	voterSets[r.Name] = *next

	// A full disk must not keep a removed voter in.
	data, _ := json.Marshal(voterSets) // it has only numbers and texts
	if err := durable.Replace(t.cfg.Path, data); err != nil {
		t.cfg.Log.Warn("failed to save the regions' voters", "error", err)
	}

	defer t.cfg.OnChange()
	return t.publishVoterSets(voterSets)
}

func (t *Keeper) publishVoterSets(voterSets map[string]voterSet) error {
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
