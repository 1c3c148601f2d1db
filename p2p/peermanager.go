package p2p

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/internal/periodic"
)

const (
	dialsMax        = 8 // concurrent dials
	exchangesMax    = 8 // concurrent handshakes, exchanges and pings
	pingFailuresMax = 2 // in a row, before the connection is closed
	protectTag      = "bizra/region"
	reasonBytesMax  = 256

	// wakeDelay passes between an event and the work that it makes due. When many nodes join at once, many events
	// arrive together.
	wakeDelay = 50 * time.Millisecond
	// exchangeDoublingsMax limits how often the exchange interval doubles while exchanges bring nothing new.
	exchangeDoublingsMax = 3
	// missingConnSpeedup is how much more often a node exchanges peers while connections are missing. The peers that it
	// asked before may have learned the addresses since.
	missingConnSpeedup = 6
)

// PeerManagerConfig configures a [PeerManager].
type PeerManagerConfig struct {
	// Alone says that this node never has peers, so the manager looks for none.
	Alone bool

	BookPath  string   // file of the address book; "" keeps it in memory
	Bootstrap []string // addresses with /p2p/ID to stay connected to, as of --join; a read replica leaves spare voters
	// AccessRequests answers peers that ask about their own access. It may be nil.
	AccessRequests func(context.Context, AccessRequester) (AccessResponse, error)
	// Voters tells clients who votes. It may be nil.
	Voters VoterSource
	// Documents returns the digests of the federation documents in this node's ledger; see [Known]. It may be nil.
	Documents func() Known
	// Histories learns of voters that the document does not list. It may be nil.
	Histories Histories

	// Standby reports whether another voter of this region connects to all other regions, so that this one needs few
	// connections. It is called often. Nil means never.
	Standby func() bool
	Logger  *slog.Logger

	timing *timing // set by tests
}

type timing struct {
	tick        time.Duration // least delay before looking for due work again, unless something happens
	exchange    time.Duration // between two peer exchanges, each with one random connected peer
	ping        time.Duration
	pingTimeout time.Duration
	save        time.Duration // least time between two writes of the address book
	redialMin   time.Duration // after the first failed dial; doubled each time
	redialMax   time.Duration
	dialTimeout time.Duration
}

func defaultTiming() *timing {
	return &timing{
		tick:        time.Second,
		exchange:    30 * time.Second,
		ping:        30 * time.Second,
		pingTimeout: 5 * time.Second,
		save:        time.Second,
		redialMin:   500 * time.Millisecond,
		redialMax:   30 * time.Second,
		dialTimeout: 10 * time.Second,
	}
}

// redial returns the wait after this many failures in a row.
func (t *timing) redial(failures int) time.Duration {
	return periodic.Vary(periodic.Backoff(t.redialMin, t.redialMax, failures))
}

// PeerManager keeps a node connected: to its region's voters, to a few read replicas, and on a voter to a few voters of
// each other region. It exchanges addresses with connected peers, stores them in an address book, closes dead
// connections, and serves the join protocol.
//
// Its first exchange on a connection is the handshake. It is repeated while a peer of this region refuses this node,
// because that peer's ledger may be behind.
type PeerManager struct {
	host    host.Host
	access  *Access
	cfg     PeerManagerConfig
	timing  *timing
	book    *AddressBook
	server  *Server
	notify  *network.NotifyBundle
	network peerNetwork

	ctx        context.Context
	cancel     context.CancelFunc
	wg         sync.WaitGroup // every dial, exchange and ping
	upkeep     periodic.Task  // startDue
	exchanging periodic.Task
	dials      chan struct{} // semaphore
	exchanges  chan struct{} // semaphore
	cutOff     sync.Map      // the peers that DisconnectRetired has disconnected
	stale      atomic.Bool   // new addresses arrived since targets was computed
	news       atomic.Bool   // new addresses arrived since the last exchange was scheduled
	searching  atomic.Bool   // searchVoters is at work

	grantsVersion atomic.Int64 // at the last call of RecheckReadReplicas

	mu        sync.Mutex
	refusal   error // see Refusal
	bootstrap map[peer.ID][]ma.Multiaddr
	targets   *dialTargets           // nil before the first run of startDue
	peers     map[peer.ID]*peerState // wanted peers, and candidates whose failed dials must be remembered
}

// peerState is guarded by PeerManager.mu.
type peerState struct {
	busy      bool // a dial, handshake, exchange or ping is running
	protected bool // wanted, so libp2p must not close its connection to make room
	dialed    bool // this node opened the current connection

	surplusSince time.Time // zero while the connection is needed; see closeSurplus

	dialFailures          int // in a row
	nextDial              time.Time
	dialError             string // why the peer is not connected
	dialErrorHasAddresses bool

	handshakeAt       time.Time // zero before the handshake of the current connection
	handshakeFailures int
	nextHandshake     time.Time
	lastPing          time.Time
	pingFailures      int
	connError         string // why the last handshake or ping failed
}

func (s *peerState) ready() bool { return !s.handshakeAt.IsZero() }

// NewPeerManager starts a peer manager. It serves [ProtocolJoin] on the host.
func NewPeerManager(h host.Host, a *Access, cfg PeerManagerConfig) (*PeerManager, error) {
	k := newPeerManager(a, cfg, hostNetwork{h})
	k.host = h
	if err := k.setBootstrap(cfg.Bootstrap); err != nil {
		k.cancel()
		return nil, fmt.Errorf("bootstrap addresses: %w", err)
	}

	join := &joinServer{
		host: h, access: a, book: k.book, onNewAddress: k.onNewAddress, histories: k.cfg.Histories,
		voters: cfg.Voters, applications: cfg.AccessRequests, documents: documentCache{read: cfg.Documents},
	}
	k.server = Serve(h, a, ProtocolJoin, join.limits(), join.handle)
	k.notify = &network.NotifyBundle{
		ConnectedF:    func(network.Network, network.Conn) { k.wake() },
		DisconnectedF: func(_ network.Network, c network.Conn) { k.onDisconnect(c.RemotePeer()) },
	}
	h.Network().Notify(k.notify)
	k.begin()
	return k, nil
}

func newPeerManager(a *Access, cfg PeerManagerConfig, net peerNetwork) *PeerManager {
	if cfg.Standby == nil {
		cfg.Standby = func() bool { return false }
	}

	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	cfg.Histories = cmp.Or[Histories](cfg.Histories, noHistories{})
	cfg.timing = cmp.Or(cfg.timing, defaultTiming())

	ctx, cancel := context.WithCancel(context.Background())
	return &PeerManager{
		access:    a,
		cfg:       cfg,
		timing:    cfg.timing,
		network:   net,
		ctx:       ctx,
		cancel:    cancel,
		dials:     make(chan struct{}, dialsMax),
		exchanges: make(chan struct{}, exchangesMax),
		bootstrap: make(map[peer.ID][]ma.Multiaddr),
		peers:     make(map[peer.ID]*peerState),
		book:      OpenAddressBook(cfg.BookPath, cfg.Logger),
	}
}

func (k *PeerManager) setBootstrap(addresses []string) error {
	targets, err := ParseAddresses(k.network.self(), addresses)
	for _, t := range targets {
		k.bootstrap[t.ID] = t.Addrs
	}
	return err
}

// Learn stores addresses that another node sent. It ignores peers that are not nodes of the region that the record
// names: by the document, by Raft's configuration, or by a ledger.
func (k *PeerManager) Learn(from peer.ID, records []PeerRecord) {
	for _, r := range records[:min(len(records), JoinPeersMax)] {
		id, err := peer.IDFromBytes(r.ID)
		if err != nil || id == k.network.self() {
			continue
		}
		if r.Role == ReadReplica.String() && r.Region == k.access.Region() {
			if k.wouldForget(id) {
				continue
			}

			// If the ledger does not show the peer, Place would only ask it again.
			if err := k.access.meet(id); err != nil && !k.access.isKnownNode(id) {
				continue
			}
		}

		if place := k.access.Place(id); place.Role < Foreign || !place.Of(r.Region) {
			k.checkMentioned(from, id, &r)
			continue
		}
		if k.book.Learn(id, r.Addresses) {
			k.onNewAddress(id)
		}
	}
}

// Close stops serving and dialing, waits for running work and saves the address book. Connections stay open; they
// belong to the host.
func (k *PeerManager) Close() error {
	var err error
	if k.server != nil {
		err = k.server.Close()
		k.host.Network().StopNotify(k.notify)
	}

	k.cancel()
	k.upkeep.Stop()
	k.exchanging.Stop()
	k.wg.Wait()
	_, saveErr := k.book.Save()
	return errors.Join(err, saveErr)
}

// wake makes startDue run soon.
func (k *PeerManager) wake() { k.upkeep.RunWithin(wakeDelay) }

// onNewAddress makes the peer due for a dial now.
func (k *PeerManager) onNewAddress(p peer.ID) {
	k.stale.Store(true)
	k.news.Store(true)
	k.mu.Lock()
	if s, ok := k.peers[p]; ok {
		s.dialFailures = 0
		s.nextDial = time.Time{}
	}
	k.mu.Unlock()
	k.wake()
}

// onDisconnect schedules the next dial. After a handshake that is now, because most lost connections are restarts or
// address changes. Without one it counts as a failed dial: a peer that closes each new connection must not be dialed in
// a loop.
func (k *PeerManager) onDisconnect(p peer.ID) {
	if k.network.connected(p) {
		return
	}

	k.mu.Lock()
	if s, ok := k.peers[p]; ok {
		next := peerState{
			busy:         s.busy,
			protected:    s.protected,
			dialFailures: s.dialFailures,
			lastPing:     s.lastPing,
			dialError:    "connection lost",
		}
		if !s.ready() {
			next.dialFailures++
			next.nextDial = time.Now().Add(k.timing.redial(next.dialFailures))
		}
		if s.connError != "" {
			next.dialError += ": " + s.connError
		}
		*s = next
	}
	k.mu.Unlock()
	k.wake()
}

// begin starts the periodic work.
func (k *PeerManager) begin() {
	if k.cfg.Alone {
		return
	}

	var saved time.Time
	k.upkeep.Start(0, func() time.Duration {
		wait := k.startDue()
		// Save new addresses soon: if all nodes of a new region are killed, they find each other again only with their
		// address books.
		if time.Since(saved) >= k.timing.save && k.save() {
			saved = time.Now()
		}
		return wait
	})

	checkInterval := k.timing.exchange / missingConnSpeedup

	// The times are random, so that nodes that start together do not stay in step.
	next := time.Now().Add(periodic.Vary(k.timing.exchange))
	unproductive := 0 // exchanges in a row without new addresses
	k.exchanging.Start(periodic.Jitter(checkInterval), func() time.Duration {
		now := time.Now()
		due := !now.Before(next)
		if !due && !k.missingConns(now) {
			return checkInterval
		}

		// An extra exchange for a missing connection leaves the schedule as it is.
		started := k.exchangeWithRandomPeer()
		if started && due {
			unproductive = min(unproductive+1, exchangeDoublingsMax)
			if k.news.Swap(false) {
				unproductive = 0
			}
			next = now.Add(periodic.Vary(k.timing.exchange << unproductive))
		}
		return checkInterval
	})
}

func (k *PeerManager) save() (wrote bool) {
	wrote, err := k.book.Save()
	if err != nil {
		k.cfg.Logger.Warn("failed to save the address book", "error", err)
	}
	return wrote
}

// startDue starts the dials, handshakes and pings that are due, and returns the time until more may be due.
func (k *PeerManager) startDue() time.Duration {
	now := time.Now()
	k.mu.Lock()
	defer k.mu.Unlock()

	wanted := k.wanted(now)
	for id := range wanted {
		if k.peers[id] == nil {
			k.peers[id] = &peerState{}
		}
	}

	k.closeSurplus(now)
	due := now.Add(targetsTTL)
	for id, state := range k.peers {
		want := wanted[id]
		if want != state.protected {
			state.protected = want
			k.network.protect(id, want)
		}

		switch {
		case !want && !state.busy && !k.targets.candidate(id):
			delete(k.peers, id)
			// Another node is now the neighbor of this read replica and holds the connection.
			if state.dialed && k.access.Role(id) == ReadReplica && k.network.connected(id) {
				k.wg.Go(func() { k.network.disconnect(id) })
			}
		case !want: // a candidate: keep its dial failures
		case state.busy:
		case !k.network.connected(id):
			due = earlier(due, state.nextDial)
			if !now.Before(state.nextDial) {
				k.start(id, state, k.dials, k.dial)
			}
		case !state.ready() && !now.Before(state.nextHandshake):
			due = now
			k.start(id, state, k.exchanges, k.handshake)
		case now.Sub(state.lastPing) >= k.timing.ping:
			state.lastPing = now
			k.start(id, state, k.exchanges, k.ping)
		case !state.ready():
			due = earlier(due, state.nextHandshake)
		default:
			due = earlier(due, state.lastPing.Add(k.timing.ping))
		}
	}

	return max(due.Sub(now), k.timing.tick)
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// start runs work in a goroutine, if the semaphore has room, and reports whether it does. Work returns a function that
// stores its result. The caller holds mu.
func (k *PeerManager) start(
	id peer.ID, s *peerState, semaphore chan struct{}, work func(peer.ID) func(*peerState),
) (started bool) {
	select {
	case semaphore <- struct{}{}:
	default:
		return false
	}

	s.busy = true
	k.wg.Go(func() {
		store := work(id)
		<-semaphore
		k.mu.Lock()
		s.busy = false
		wasReady := s.ready()
		store(s)
		settled := wasReady && s.ready() // then no new work is due
		k.mu.Unlock()
		if !settled {
			k.wake()
		}
	})

	return true
}

// addresses returns all known addresses of a peer, best first.
func (k *PeerManager) addresses(p peer.ID) []ma.Multiaddr {
	addrs := k.book.Addresses(p)
	for _, a := range slices.Concat(k.bootstrap[p], dialable(k.access.Listed(p))) {
		addrs = appendDialable(addrs, a)
	}
	return addrs
}

// dial connects to a peer, and returns the function that stores the result. See [PeerManager.start].
func (k *PeerManager) dial(p peer.ID) func(*peerState) {
	ctx, cancel := context.WithTimeout(k.ctx, k.timing.dialTimeout)
	defer cancel()

	err := k.network.connect(ctx, peer.AddrInfo{ID: p, Addrs: k.addresses(p)})
	if err != nil {
		k.searchVoters()
	}

	return func(s *peerState) {
		if err == nil {
			s.dialed = true
			// The peer may close the connection before the handshake, and the notification may come late.
			s.nextDial = time.Now().Add(k.timing.redial(s.dialFailures + 1))
			s.dialError = ""
			s.dialErrorHasAddresses = false
			return
		}
		s.dialFailures++
		s.nextDial = time.Now().Add(k.timing.redial(s.dialFailures))
		why, namesAddresses := describeDialError(err)
		s.dialError = truncate(why, reasonBytesMax)
		s.dialErrorHasAddresses = namesAddresses
	}
}

// handshake runs the first exchange on a connection, and returns the function that stores the result.
func (k *PeerManager) handshake(p peer.ID) func(*peerState) {
	err := k.exchange(p)
	return func(s *peerState) {
		now := time.Now()
		if err == nil {
			s.handshakeAt = now
			s.handshakeFailures = 0
			s.dialFailures = 0
			s.nextDial = time.Time{}
			s.connError = ""
			s.lastPing = now.Add(-periodic.Jitter(k.timing.ping / 2))
			return
		}

		s.handshakeFailures++
		s.nextHandshake = now.Add(k.timing.redial(s.handshakeFailures))
		s.connError = truncate(err.Error(), reasonBytesMax)
	}
}

// exchange sends this node's addresses to a peer and stores the addresses that the peer knows.
func (k *PeerManager) exchange(id peer.ID) error {
	ctx, cancel := context.WithTimeout(k.ctx, k.timing.dialTimeout)
	defer cancel()

	request := &joinRequest{
		Region:     k.access.Region(),
		Addresses:  k.network.addresses(),
		NoDocument: true,
		History:    k.cfg.Histories.Summary(),
		Known:      KnownFrom(k.access.Document(), k.access.Region()).tags(k.network.self()),
	}

	response, err := k.network.exchange(ctx, id, request)
	if err != nil {
		return err
	}

	if len(response.History) > 0 {
		k.cfg.Histories.Shown(id, response.Region, response.History)
	}

	var own []string // the peer's own addresses
	others := response.Peers[:0]
	for _, r := range response.Peers {
		if string(r.ID) == string(id) {
			own = r.Addresses
		} else {
			others = append(others, r)
		}
	}

	k.Learn(id, others)
	refusal := response.refusal()
	role := k.access.Role(id)
	if role == Voter {
		k.keepForLater(others)
		k.setRefusal(refusal)
	}

	// A read replica that is still catching up knows no other read replica. A peer that has just been shown a history
	// needs a moment to verify it.
	if response.Role == Unauthorized.String() && role != ReadReplica && request.History == nil {
		reason := cmp.Or(refusal, errors.New("peer is in another federation or has a different federation document"))
		k.cfg.Logger.Warn("a peer does not recognize this node", "peer", id, "reason", reason)
	}
	if refusal != nil {
		return fmt.Errorf("peer rejected this node: %w", refusal)
	}

	_ = k.access.meet(id) // a voter needs no grant
	if k.access.Role(id) >= Foreign && k.book.Confirm(id, k.network.observedFirst(id, own)) {
		k.wake()
	}
	return nil
}

// exchangeWithRandomPeer starts an exchange with a random idle peer, and reports whether there was one.
func (k *PeerManager) exchangeWithRandomPeer() (started bool) {
	k.mu.Lock()
	defer k.mu.Unlock()

	var idle []peer.ID
	for id, s := range k.peers {
		if !s.busy && s.ready() && k.network.connected(id) {
			idle = append(idle, id)
		}
	}

	if len(idle) == 0 {
		return false
	}

	slices.Sort(idle)
	id := idle[rand.IntN(len(idle))] //nolint:gosec // spreads load; nothing secret
	return k.start(id, k.peers[id], k.exchanges, func(p peer.ID) func(*peerState) {
		if err := k.exchange(p); err != nil {
			k.cfg.Logger.Debug("peer exchange failed", "peer", p, "error", err)
		}
		return func(*peerState) {}
	})
}

// ping pings a peer, and returns the function that stores the result. See [PeerManager.start].
func (k *PeerManager) ping(p peer.ID) func(*peerState) {
	ctx, cancel := context.WithTimeout(k.ctx, k.timing.pingTimeout)
	defer cancel()

	err := k.network.ping(ctx, p)
	return func(s *peerState) {
		if !errors.Is(err, context.DeadlineExceeded) {
			s.pingFailures = 0 // any response shows that the peer is alive, even "protocol not supported"
			return
		}
		s.pingFailures++
		if s.pingFailures >= pingFailuresMax {
			s.pingFailures = 0
			s.connError = fmt.Sprintf("no response to %d pings within %v each", pingFailuresMax, k.timing.pingTimeout)
			k.wg.Go(func() { k.network.disconnect(p) })
		}
	}
}
