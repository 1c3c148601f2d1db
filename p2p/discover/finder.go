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
	roundRetryDelay     = 500 * time.Millisecond // after a round in which no voter answered
	// After this long without an answer, the voters may have changed, so the client begins with a round.
	votersStaleAfter = 150 * time.Second
	// A request waits this long for a connection to the other voters, once most have answered.
	dialGrace = 200 * time.Millisecond
	hintsMax  = 8 // from one node
)

// ErrNotVoter means that a node answered, but did not prove that it votes in the client's region.
var ErrNotVoter = errors.New("is not a voter of the region")

// Finder keeps track of the voters of one region. It connects only when the client has a request, and closes its
// connections afterward, because a region has far more clients than connections. Each new connection goes to the next
// voter and begins with the question who votes. A round asks all known nodes, and whoever has their addresses now. So
// the finder outlives all voters that it knew, as long as one address or DNS name leads to the region. It returns no
// node before it has verified that the node votes. Its methods are safe for concurrent use.
type Finder struct {
	host           host.Host
	seeds          []peer.AddrInfo // nodes that the user named; they may be members
	vouchedPeer    peer.ID         // the node that the user names in a call of Meet
	book           *p2p.AddressBook
	initialSummary string        // the summary at the start
	wake           chan struct{} // of Run
	queryLock      chan struct{} // held during a round
	liveVoters     []peer.ID     // voters that answered when they were last asked, the next one to use first; under turn

	lastSearch time.Time // when a round last asked who has the DNS names and the addresses of removed voters; under turn

	mu           sync.Mutex
	history      *history // replaced under turn, never changed
	currentVoter peer.ID  // the voter for requests; "" after it failed
	roundErr     error    // why the other nodes of the last round are not in up
	rounds       int
	lastRound    time.Time // end of the last round
	lastResponse time.Time // last answer of a voter, by the wall clock, which also runs while a workstation sleeps
	roundDue     bool      // Run must begin a round
	holds        map[peer.ID]*connHold
}

// savedState is what a client keeps between its runs. The operators' proofs are verified again.
type savedState struct {
	Changes []change      `json:"changes"`
	Voters  []addressHint `json:"voters"`
}

// NewFinder returns a finder for a region of the trusted document. state is an earlier result of [Finder.State]. If it
// is empty or damaged, the finder begins with the named nodes.
func NewFinder(h host.Host, trusted *federation.Document, region string, seeds []peer.AddrInfo, state []byte) *Finder {
	return newFinder(h, newHistory(trusted, region), seeds, state)
}

// NewPinnedFinder returns a finder for a client that has only an invitation. It gets the document from the named nodes.
func NewPinnedFinder(h host.Host, pin Pin, region string, seeds []peer.AddrInfo) *Finder {
	return newFinder(h, newPinnedHistory(pin, region), seeds, nil)
}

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
	if restored := f.history.withChanges(s.Changes); restored.reachesTrusted {
		f.history = restored
	}

	f.learnAddresses(s.Voters)
	f.initialSummary = f.stateSummary()
	return f
}

// Document returns the newest federation document that the region's voters have shown, or else the trusted one. A
// pinned finder has none until it has found a voter.
func (f *Finder) Document() *federation.Document {
	f.mu.Lock()
	defer f.mu.Unlock()
	return cmp.Or(f.history.document, f.history.signedDocument)
}

// SignedDocument is [Finder.Document] without the documents that the region's operators have not signed. A voter alone
// cannot forge it.
func (f *Finder) SignedDocument() *federation.Document {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.history.signedDocument
}

// PinnedDocument returns the document that a pinned finder's invitation names, once the finder has found a voter.
// Unlike the later ones, it does not rest on the word of the region, so a light client begins with it.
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

// State returns what the finder has learned.
func (f *Finder) State() []byte {
	data, _ := json.Marshal(f.currentState()) // it has only bytes and texts
	return data
}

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

// stateSummary changes whenever the state does. It is much shorter, because changes are only appended.
func (f *Finder) stateSummary() string {
	s := f.currentState()
	return fmt.Sprint(len(s.Changes), s.Voters)
}

// Run does the rounds that [Finder.Use] asks for, until the context ends. It calls save with each new [Finder.State].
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

// Meet asks only one node, whoever has its address, and the voters that these name. It fails unless one of them is a
// voter. Call it before any other method. The user vouches for the node with that ID, so it may show a new log key or
// none, as after a recovery.
func (f *Finder) Meet(ctx context.Context, node peer.AddrInfo) error {
	f.vouchedPeer = node.ID
	f.runRound(ctx, []peer.AddrInfo{node}, connectTimeout)
	f.vouchedPeer = ""

	_, err := f.selectedVoter()
	return err
}

// Voter returns a voter that has just answered. It returns the same one until that fails, or the connection is closed.
// Call [Finder.Use] for each request to it.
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
		hasJustFailed := len(f.liveVoters) == 0 && (f.rounds != rounds || time.Since(f.lastRound) < roundRetryDelay)
		if !hasJustFailed && (time.Since(f.lastResponse).Abs() >= votersStaleAfter || !f.connectToNextVoter(ctx)) {
			f.runRound(ctx, f.knownNodes(), dialGrace)
		}
		periodic.Wake(f.wake) // to save what is new
		id, err = f.selectedVoter()
	}) || ctx.Err() != nil {
		return "", ctx.Err()
	}

	return id, err
}

// connectedVoter returns the voter in use, or "" if there is no connection to it, and the number of rounds so far.
func (f *Finder) connectedVoter() (id peer.ID, rounds int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p2p.Connected(f.host, f.currentVoter) {
		id = f.currentVoter
	}
	return id, f.rounds
}

// connectToNextVoter connects to the next voter that answers. It returns false if there is none, or if the voters have
// changed.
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

// queryVoter connects to a known voter, and takes its answer.
func (f *Finder) queryVoter(ctx context.Context, id peer.ID) error {
	single := &round{finder: f, dialCtx: ctx}
	got, err := single.queryNode(ctx, peer.AddrInfo{ID: id, Addrs: f.book.Addresses(id)}, viaKnown)
	if err == nil {
		f.applyResponses([]*nodeResponse{got})
	}
	return err
}

// selectedVoter returns the voter that connectToNextVoter or a round has chosen. The caller has the turn.
func (f *Finder) selectedVoter() (peer.ID, error) {
	if len(f.liveVoters) > 0 {
		return f.liveVoters[len(f.liveVoters)-1], nil
	}
	if f.roundErr == nil {
		return "", errors.New("not connected to any voter")
	}
	return "", f.roundErr
}

// Failed makes the finder prefer the other voters to this one.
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

// withQueryLock calls ask while no other call asks nodes. It returns false if the context ends first.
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

// knownNodes returns the nodes that the user has named, and those that the finder has learned of, each once.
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

// runRound asks nodes, takes their answers, and chooses a voter. It waits for all answers, because one may say that
// another's sender was removed. But it stops dialing when the time grace has passed since most voters answered.
func (f *Finder) runRound(ctx context.Context, nodes []peer.AddrInfo, grace time.Duration) {
	// A search costs a handshake for each address, so it is rare while the voters answer.
	shouldSearch := len(f.liveVoters) == 0 || time.Since(f.lastSearch).Abs() >= roundIntervalIdle
	contacts := f.queryAll(ctx, nodes, grace, shouldSearch)

	// The answers count even if the caller has given up, so that the next round need not download them again.
	f.applyResponses(responsesOf(contacts))
	if ctx.Err() != nil {
		return
	}
	if shouldSearch {
		f.lastSearch = time.Now().Round(0)
	}

	for _, id := range f.book.Peers() {
		if !f.isVoter(id) {
			f.book.Forget(id)
			_ = f.host.Network().ClosePeer(id) // which ends the requests to it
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

	rand.Shuffle(len(live), func(i, j int) { live[i], live[j] = live[j], live[i] }) //nolint:gosec // spreads the clients over the voters

	// The last of the list is used, so the voter in use goes there if it still answers.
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

// learnAddresses stores the addresses of those nodes that are known to vote.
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

// nodeErrors are the errors of several nodes, in one line.
type nodeErrors []error

func (r nodeErrors) Error() string   { return strings.ReplaceAll(errors.Join(r...).Error(), "\n", "; ") }
func (r nodeErrors) Unwrap() []error { return r }

// DocumentOf returns a version of the document that the region's voters have shown, or nil.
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
