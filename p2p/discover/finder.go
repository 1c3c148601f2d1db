package discover

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

const (
	connectTimeout      = 3 * time.Second
	roundIntervalActive = 15 * time.Second // between two rounds, while the client is active
	roundIntervalIdle   = 10 * time.Minute
	roundRetryDelay     = 500 * time.Millisecond // after a round in which no voter responded
	// votersStaleAfter is how long after the last response the voters may have changed, so that the next request starts
	// with a full round.
	votersStaleAfter = 150 * time.Second
	// dialGrace is how long a request waits for the dials to the remaining voters, once a majority has responded.
	dialGrace = 200 * time.Millisecond
	hintsMax  = 8 // accepted from one node
)

// ErrNotVoter means that a node responded, but did not prove that it is a voter of the client's region.
var ErrNotVoter = errors.New("is not a voter of the region")

// Finder tracks the voters of one region for a client. It never returns a node before it has verified that the node is
// a voter. Its methods are safe for concurrent use.
//
// It connects only when the client has a request, and disconnects afterward, because a region has far more clients than
// connections. Each new connection goes to the next voter, and starts with a query for the voter history.
//
// A round queries all known nodes, and any other nodes that now listen at their addresses. So the finder keeps working
// after all voters that it knew have been replaced, as long as one address or DNS name still leads to the region. See
// docs/design/reasons.md#clients-ask-whoever-has-the-address.
type Finder struct {
	host           host.Host
	seeds          []peer.AddrInfo // from the user or the invitation; they may be read replicas
	vouchedPeer    peer.ID         // the node passed to Meet, during that call
	book           *p2p.AddressBook
	initialSummary string        // the stateSummary at the start
	wake           chan struct{} // wakes Run

	// queryLock is a mutex that can be awaited with a context. It is held while nodes are queried, and guards the next
	// two fields.
	queryLock  chan struct{}
	liveVoters []peer.ID // those that responded to their last query; the next one to use is first
	lastSearch time.Time // when a round last searched DNS names and the addresses of removed voters

	mu           sync.Mutex
	history      *history // immutable; replaced while queryLock is held too
	currentVoter peer.ID  // the voter for requests; "" after it failed
	roundErr     error    // why the other nodes of the last round are not in liveVoters
	rounds       int
	lastRound    time.Time // end of the last round
	lastResponse time.Time // from a voter, by the wall clock, which also advances while a workstation sleeps
	roundDue     bool      // Run must start a round
	holds        map[peer.ID]*connHold
}

// savedState is what a client persists between runs. The operators' proofs are verified again when it is loaded.
type savedState struct {
	Changes []change      `json:"changes"`
	Voters  []addressHint `json:"voters"`
}

// NewFinder returns a finder of a region's voters, for a client that trusts a federation document. seeds are the nodes
// to query first. state is an earlier result of [Finder.State]. If it is empty or damaged, the finder starts from the
// seeds.
func NewFinder(h host.Host, trusted *federation.Document, region string, seeds []peer.AddrInfo, state []byte) *Finder {
	return newFinder(h, newHistory(trusted, region), seeds, state)
}

// NewPinnedFinder returns a finder for a client that has only an invitation, whose pin holds the digest of a federation
// document. It fetches that document from the seeds, the nodes to query first.
func NewPinnedFinder(h host.Host, pin Pin, region string, seeds []peer.AddrInfo) *Finder {
	return newFinder(h, newPinnedHistory(pin, region), seeds, nil)
}

// newFinder returns a finder that starts from trusted, a voter history with only what the client trusts from the
// outset. It restores the changes and addresses in state, an earlier result of [Finder.State], unless that is damaged.
func newFinder(h host.Host, trusted *history, seeds []peer.AddrInfo, state []byte) *Finder {
	var s savedState
	if json.Unmarshal(state, &s) != nil {
		s = savedState{}
	}

	f := &Finder{
		host:      h,
		seeds:     seeds,
		book:      p2p.OpenAddressBook("", nil),
		wake:      make(chan struct{}, 1),
		queryLock: make(chan struct{}, 1),
		holds:     map[peer.ID]*connHold{},
		history:   trusted,
	}

	// withChanges verifies the saved changes again. Use them only if they lead to the trusted federation document.
	if restored := f.history.withChanges(s.Changes); restored.reachesTrusted {
		f.history = restored
	}

	f.learnAddresses(s.Voters)
	f.initialSummary = f.stateSummary()
	return f
}

// Document returns the latest federation document in the verified history, or else the trusted one. A finder that
// started from an invitation has none until it has found a voter.
func (f *Finder) Document() *federation.Document {
	f.mu.Lock()
	defer f.mu.Unlock()
	return cmp.Or(f.history.document, f.history.signedDocument)
}

// SignedDocument is like [Finder.Document], but skips the documents that the region's operators have not signed. A
// voter alone cannot forge it.
func (f *Finder) SignedDocument() *federation.Document {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.history.signedDocument
}

// PinnedDocument returns the federation document whose digest is in the client's invitation, or nil until the finder
// has found a voter. Unlike the later ones, it requires no trust in the region, so verification of certificates starts
// from it.
func (f *Finder) PinnedDocument() *federation.Document {
	f.mu.Lock()
	defer f.mu.Unlock()

	for _, c := range f.history.changes {
		if c.id() == f.history.trustedDigest {
			doc, _ := federation.Parse(c.Document) // the history has parsed it before
			return doc
		}
	}
	return nil
}

// State returns the verified changes of the region's voters and the voters' addresses, encoded for a later call of
// [NewFinder].
func (f *Finder) State() []byte {
	data, _ := json.Marshal(f.currentState()) // bytes and strings always encode
	return data
}

// currentState returns what a client saves between runs: the verified changes of the region's voters, and the addresses
// of the current ones.
func (f *Finder) currentState() savedState {
	f.mu.Lock()
	s := savedState{Changes: f.history.changes}
	f.mu.Unlock()
	for _, id := range f.book.Peers() {
		if key, err := p2p.NodeKey(id); err == nil && f.isVoter(id) {
			voter := addressHint{Node: key[:]}
			for _, a := range f.book.Addresses(id) {
				voter.Addresses = append(voter.Addresses, a.String())
			}
			s.Voters = append(s.Voters, voter)
		}
	}

	return s
}

// stateSummary returns a short string that changes whenever [Finder.State] does. The number of changes is enough to
// identify them, because they are only appended.
func (f *Finder) stateSummary() string {
	s := f.currentState()
	return fmt.Sprint(len(s.Changes), s.Voters)
}

// Run refreshes the list of voters with a round of queries whenever [Finder.Use] requests one, until ctx is done. It
// calls save whenever [Finder.State] has changed.
func (f *Finder) Run(ctx context.Context, save func([]byte) error, log *slog.Logger) {
	for savedSummary := f.initialSummary; ctx.Err() == nil; {
		select {
		case <-ctx.Done():
		case <-f.wake:
		}

		f.withQueryLock(ctx, func() {
			if f.isRoundDue() {
				f.runRound(ctx, f.knownNodes(), connectTimeout)
			}
		})

		if summary := f.stateSummary(); summary != savedSummary {
			if err := save(f.State()); err != nil {
				log.Warn("failed to save the region's voters", "error", err)
			} else {
				savedSummary = summary
			}
		}
	}
}

func (f *Finder) isRoundDue() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.roundDue
}

// Meet finds the region's voters from a single node that the user has named. It queries that node, any other node at
// its addresses, and the voters that they report, and fails unless one of them is a voter. Call it before any other
// method.
//
// The user vouches for the node with that ID, so it may present a new signing key for the region, or none, as it does
// after a disaster recovery.
func (f *Finder) Meet(ctx context.Context, node peer.AddrInfo) error {
	f.vouchedPeer = node.ID
	f.runRound(ctx, []peer.AddrInfo{node}, connectTimeout)
	f.vouchedPeer = ""

	_, err := f.selectedVoter()
	return err
}

// Voter returns a verified voter, and connects to one if necessary. It returns the same one until that fails, or its
// connection is closed. Call [Finder.Use] for each request to it.
func (f *Finder) Voter(ctx context.Context) (peer.ID, error) {
	id, rounds := f.connectedVoter()
	if id != "" {
		return id, nil
	}

	var err error
	if !f.withQueryLock(ctx, func() {
		id, _ = f.connectedVoter()
		if id != "" {
			return // another call has connected meanwhile
		}

		// If a round (a query of all known nodes) has just found no voter, possibly while this call waited for the
		// lock, return its error instead of starting another.
		hasJustFailed := len(f.liveVoters) == 0 && (f.rounds != rounds || time.Since(f.lastRound) < roundRetryDelay)

		// Connecting to one known voter is enough, unless none responds or the list of voters may be stale.
		if !hasJustFailed && (time.Since(f.lastResponse).Abs() >= votersStaleAfter || !f.connectToNextVoter(ctx)) {
			f.runRound(ctx, f.knownNodes(), dialGrace)
		}
		periodic.Wake(f.wake) // so that Run saves the new state
		id, err = f.selectedVoter()
	}) || ctx.Err() != nil {
		return "", ctx.Err()
	}

	return id, err
}

// connectedVoter returns the current voter, or "" if it is not connected. It also returns the number of completed
// rounds of queries, by which a caller can tell later whether another has run.
func (f *Finder) connectedVoter() (id peer.ID, rounds int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p2p.Connected(f.host, f.currentVoter) {
		id = f.currentVoter
	}
	return id, f.rounds
}

// connectToNextVoter rotates through liveVoters until one responds, and makes it the current voter. It drops those that
// fail. It returns false if all known nodes must be queried instead, because none has responded or a response showed
// that the voters or the federation document have changed. The caller must hold queryLock.
func (f *Finder) connectToNextVoter(ctx context.Context) bool {
	changes := len(f.history.changes)
	for range len(f.liveVoters) {
		id := f.liveVoters[0]
		var err error
		if !p2p.Connected(f.host, id) {
			err = f.queryVoter(ctx, id)
		}
		if ctx.Err() != nil || len(f.history.changes) != changes {
			return false
		}

		f.liveVoters = f.liveVoters[1:]
		if err == nil {
			f.mu.Lock()
			f.liveVoters = append(f.liveVoters, id)
			f.currentVoter = id
			f.mu.Unlock()
			return true
		}
	}

	return false
}

// queryVoter connects to one known voter, fetches the changes of the region's voters that the client lacks, and applies
// them. The caller must hold queryLock.
func (f *Finder) queryVoter(ctx context.Context, id peer.ID) error {
	single := &round{finder: f, dialCtx: ctx}
	got, err := single.queryNode(ctx, peer.AddrInfo{ID: id, Addrs: f.book.Addresses(id)}, viaKnown)
	if err == nil {
		f.applyResponses([]*nodeResponse{got})
	}
	return err
}

// selectedVoter returns the voter that connectToNextVoter or a round of queries has selected, which both put last in
// liveVoters, or else the errors of the last round. The caller must hold queryLock.
func (f *Finder) selectedVoter() (peer.ID, error) {
	if len(f.liveVoters) > 0 {
		return f.liveVoters[len(f.liveVoters)-1], nil
	}
	if f.roundErr == nil {
		return "", errors.New("not connected to any voter")
	}
	return "", f.roundErr
}

// Failed reports that a request to a voter has failed, so that the next call of [Finder.Voter] prefers another one.
func (f *Finder) Failed(id peer.ID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.currentVoter == id {
		f.currentVoter = ""
	}
}

func (f *Finder) isVoter(id peer.ID) bool {
	key, err := p2p.NodeKey(id)
	f.mu.Lock()
	defer f.mu.Unlock()
	return err == nil && f.history.isVoter(key)
}

// withQueryLock calls query with queryLock held. It returns false if ctx is done before it gets the lock.
func (f *Finder) withQueryLock(ctx context.Context, query func()) bool {
	select {
	case f.queryLock <- struct{}{}:
		defer func() { <-f.queryLock }()
		query()
		return true
	case <-ctx.Done():
		return false
	}
}

// knownNodes returns the seeds, which come from the user or the invitation, and the nodes in the address book, each
// once, with all their addresses.
func (f *Finder) knownNodes() (nodes []peer.AddrInfo) {
	addresses := map[peer.ID][]ma.Multiaddr{}
	for _, id := range f.book.Peers() {
		addresses[id] = f.book.Addresses(id)
	}
	for _, node := range f.seeds {
		addresses[node.ID] = append(addresses[node.ID], node.Addrs...)
	}

	for _, id := range slices.Sorted(maps.Keys(addresses)) {
		nodes = append(nodes, peer.AddrInfo{ID: id, Addrs: addresses[id]})
	}
	return nodes
}

// runRound queries nodes for the voter history (the signed changes of the region's voters), applies their responses,
// disconnects from those that are not voters, and selects the current voter. The caller must hold queryLock.
//
// It waits for all pending responses, because one may prove that the sender of another was removed. But once a majority
// of the voters has responded, it gives the remaining dials only the time grace.
func (f *Finder) runRound(ctx context.Context, nodes []peer.AddrInfo, grace time.Duration) {
	// A search for new nodes at the known addresses costs a handshake for each address, so do it rarely while the
	// voters respond.
	shouldSearch := len(f.liveVoters) == 0 || time.Since(f.lastSearch).Abs() >= roundIntervalIdle
	contacts := f.queryAll(ctx, nodes, grace, shouldSearch)

	// Apply the responses even if the caller has given up, so that the next round need not download them again.
	f.applyResponses(responsesOf(contacts))
	if ctx.Err() != nil {
		return
	}
	if shouldSearch {
		f.lastSearch = time.Now().Round(0) // wall clock only
	}

	for _, id := range f.book.Peers() {
		if !f.isVoter(id) {
			f.book.Forget(id)
			_ = f.host.Network().ClosePeer(id) // this aborts pending requests to it
		}
	}

	var live []peer.ID
	var errs nodeErrors
	for _, id := range slices.Sorted(maps.Keys(contacts)) {
		err := contacts[id].err
		if !f.isVoter(id) {
			_ = f.host.Network().ClosePeer(id)
			if err == nil {
				err = fmt.Errorf("%v %w", id, ErrNotVoter)
			}
		}

		if err == nil {
			live = append(live, id)
		} else {
			errs = append(errs, err)
		}
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	rand.Shuffle(len(live), func(i, j int) { live[i], live[j] = live[j], live[i] }) // spreads clients over the voters

	// The last one in the list is selected, so move the current voter there if it still responds.
	if i := slices.Index(live, f.currentVoter); i >= 0 {
		live = append(slices.Delete(live, i, i+1), f.currentVoter)
	}

	f.liveVoters = live
	f.currentVoter = ""
	if len(live) > 0 {
		f.currentVoter = live[len(live)-1]
	}

	f.roundErr = nil
	if len(errs) > 0 {
		f.roundErr = errs
	}

	f.rounds++
	f.lastRound = time.Now()
	f.roundDue = false
}

// learnAddresses stores the addresses in hints, which another node has reported, but only those of verified voters.
func (f *Finder) learnAddresses(hints []addressHint) {
	for _, h := range hints[:min(len(hints), hintsMax)] {
		if len(h.Node) != len(federation.Key{}) {
			continue
		}
		if id := p2p.PeerID(federation.Key(h.Node)); f.isVoter(id) {
			f.book.Learn(id, h.Addresses)
		}
	}
}

// nodeErrors combines the errors of several nodes into one line.
type nodeErrors []error

func (r nodeErrors) Error() string   { return strings.ReplaceAll(errors.Join(r...).Error(), "\n", "; ") }
func (r nodeErrors) Unwrap() []error { return r }

// DocumentOf returns the given version of the federation document from the verified history, or nil.
func (f *Finder) DocumentOf(version int64) *federation.Document {
	f.mu.Lock()
	changes := f.history.changes
	f.mu.Unlock()

	for _, c := range slices.Backward(changes) {
		if doc, err := federation.Parse(c.Document); err == nil && doc.Version == version {
			return doc
		}
	}
	return nil
}
