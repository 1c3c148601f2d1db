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
	pingFailuresMax = 2 // consecutive timeouts before the connection is closed
	protectTag      = "bizra/region"
	reasonBytesMax  = 256

	// wakeDelay is the delay between an event and the work that it triggers. It coalesces the bursts of events that
	// occur when many nodes join at once.
	wakeDelay = 50 * time.Millisecond
	// exchangeDoublingsMax limits how often the exchange interval doubles while exchanges bring nothing new.
	exchangeDoublingsMax = 3
	// missingConnSpeedup is how much more often a node exchanges addresses while it is missing connections. Its peers
	// may have learned the missing addresses since the last exchange.
	missingConnSpeedup = 6
)

// PeerManagerConfig configures a [PeerManager].
type PeerManagerConfig struct {
	// Alone means that this node never has peers, so the manager does not dial or exchange addresses.
	Alone bool

	BookPath  string   // file of the address book; "" keeps it in memory
	Bootstrap []string // addresses with /p2p/ID to stay connected to (--join), except a replica's spare voters
	// AccessRequests handles a peer's request about its own access. It may be nil.
	AccessRequests func(context.Context, AccessRequester) (AccessResponse, error)
	// Voters serves this region's voter history. It may be nil.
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

// timing holds the intervals and timeouts of a [PeerManager]. Only tests change the defaults.
type timing struct {
	tick             time.Duration // minimum time between two runs of connTask, unless an event wakes it
	exchangeInterval time.Duration // between two peer exchanges, each with one random connected peer
	pingInterval     time.Duration
	pingTimeout      time.Duration
	saveInterval     time.Duration // minimum time between two periodic writes of the address book
	redialMin        time.Duration // after the first failed dial; doubled each time
	redialMax        time.Duration
	dialTimeout      time.Duration
}

func defaultTiming() *timing {
	return &timing{
		tick:             time.Second,
		exchangeInterval: 30 * time.Second,
		pingInterval:     30 * time.Second,
		pingTimeout:      5 * time.Second,
		saveInterval:     time.Second,
		redialMin:        500 * time.Millisecond,
		redialMax:        30 * time.Second,
		dialTimeout:      10 * time.Second,
	}
}

// redialBackoff returns the delay after this many consecutive failures, with jitter.
func (t *timing) redialBackoff(failures int) time.Duration {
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

	ctx                 context.Context
	cancel              context.CancelFunc
	wg                  sync.WaitGroup // every dial, exchange and ping
	connTask            periodic.Task  // runs startDueOperations
	exchangeTask        periodic.Task  // starts the periodic exchanges
	probeTask           periodic.Task  // runs probeQuietVoters
	dialSlots           chan struct{}  // semaphore for dials and disconnects
	exchangeSlots       chan struct{}  // semaphore for handshakes, exchanges and pings
	disconnectedRetired sync.Map       // the peers that DisconnectRetired has disconnected
	targetsStale        atomic.Bool    // new addresses arrived since targets was computed
	learnedAddresses    atomic.Bool    // new addresses arrived since the last exchange was scheduled
	isSearching         atomic.Bool    // a search of startVoterSearch is running

	grantsVersion atomic.Int64 // at the last call of RecheckReadReplicas

	mu        sync.Mutex
	refusal   error // see Refusal
	bootstrap map[peer.ID][]ma.Multiaddr
	targets   *dialTargets           // nil before the first run of startDueOperations
	peers     map[peer.ID]*peerState // wanted peers, and candidates whose failed dials must be remembered

	lostVoterAt time.Time // when this read replica last closed the connection to a silent voter
}

// peerState is the state of the connection to one peer. It is guarded by PeerManager.mu.
type peerState struct {
	busy      bool // a dial, handshake, exchange or ping is running
	protected bool // wanted, so libp2p must not close its connection to make room
	dialed    bool // this node opened the current connection

	surplusSince time.Time // zero while the connection is needed; see closeSurplusConns

	dialFailures          int // consecutive
	nextDial              time.Time
	dialError             string // why the peer is not connected
	dialErrorHasAddresses bool

	handshakeAt       time.Time // zero before the handshake of the current connection
	handshakeFailures int
	nextHandshake     time.Time
	lastPing          time.Time
	pingFailures      int
	connError         string // why the last handshake or ping failed

	// How a read replica watches a voter; see silence.go.
	heardAt  time.Time // when the voter last showed that it is alive; zero on a new connection
	probing  bool      // probeVoter is running
	silences int       // connections that were closed for silence, since the last failed dial
	silentAt time.Time // when the last of them was closed
}

func (s *peerState) hasHandshake() bool { return !s.handshakeAt.IsZero() }

// NewPeerManager starts a peer manager. It serves [ProtocolJoin] on the host, and lets the host dial any voter of the
// federation by its peer ID.
func NewPeerManager(h host.Host, a *Access, cfg PeerManagerConfig) (*PeerManager, error) {
	pm := newPeerManager(a, cfg, hostNetwork{h})
	pm.host = h
	if err := pm.setBootstrap(cfg.Bootstrap); err != nil {
		pm.cancel()
		return nil, fmt.Errorf("bootstrap addresses: %w", err)
	}

	// A simulated host needs no dialer, because it dials by peer ID.
	if assembled, ok := h.(*assembledHost); ok {
		assembled.dialer.Store(newDialer(assembled, pm))
	}

	join := &joinServer{
		host: h, access: a, book: pm.book, onNewAddress: pm.onNewAddress, histories: pm.cfg.Histories,
		voters: cfg.Voters, accessRequests: cfg.AccessRequests, documents: documentCache{read: cfg.Documents},
	}
	pm.server = Serve(h, a, ProtocolJoin, join.limits(), join.handle)
	pm.notify = &network.NotifyBundle{
		ConnectedF:    func(network.Network, network.Conn) { pm.wake() },
		DisconnectedF: func(_ network.Network, c network.Conn) { pm.onDisconnect(c.RemotePeer()) },
	}
	h.Network().Notify(pm.notify)
	pm.startTasks()
	return pm, nil
}

// newPeerManager returns a peer manager with defaults applied and its address book loaded. It does not serve or dial
// yet.
func newPeerManager(a *Access, cfg PeerManagerConfig, net peerNetwork) *PeerManager {
	if cfg.Standby == nil {
		cfg.Standby = func() bool { return false }
	}

	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	cfg.Histories = cmp.Or[Histories](cfg.Histories, noHistories{})
	cfg.timing = cmp.Or(cfg.timing, defaultTiming())

	ctx, cancel := context.WithCancel(context.Background())
	return &PeerManager{
		access:        a,
		cfg:           cfg,
		timing:        cfg.timing,
		network:       net,
		ctx:           ctx,
		cancel:        cancel,
		dialSlots:     make(chan struct{}, dialsMax),
		exchangeSlots: make(chan struct{}, exchangesMax),
		bootstrap:     make(map[peer.ID][]ma.Multiaddr),
		peers:         make(map[peer.ID]*peerState),
		book:          OpenAddressBook(cfg.BookPath, cfg.Logger),
	}
}

// setBootstrap stores the addresses from --join, of the peers that this node stays connected to.
func (pm *PeerManager) setBootstrap(addresses []string) error {
	targets, err := ParseAddresses(pm.network.self(), addresses)
	for _, t := range targets {
		pm.bootstrap[t.ID] = t.Addrs
	}
	return err
}

// Learn stores the addresses in records, which the node from has sent. The records are only hints, so it stores one
// only if the federation document, the Raft configuration or a ledger confirms that the peer is a node of the region
// that the record names, and if [PeerManager.mayNameAddresses] allows it.
func (pm *PeerManager) Learn(from peer.ID, records []PeerRecord) {
	for _, record := range records[:min(len(records), JoinPeersMax)] {
		id, err := peer.IDFromBytes(record.ID)
		if err != nil || id == pm.network.self() {
			continue
		}
		if record.Role == ReadReplica.String() && record.Region == pm.access.Region() {
			// Skip the ledger lookup for a read replica that this node would not keep anyway.
			if pm.wouldPruneReplica(id) {
				continue
			}

			// If the ledger does not list the peer as a read replica, skip it, because Place would only repeat the
			// lookup. But a node that is known otherwise, such as a voter, needs no such listing, whatever the record
			// calls it.
			if err := pm.access.cacheReplica(id); err != nil && !pm.access.isKnownNode(id) {
				continue
			}
		}

		// Look up the peer's region instead of trusting the record. Otherwise a Byzantine region could claim any peer
		// as its own, and then replace that peer's addresses.
		place := pm.access.Place(id)
		if place.Role >= Foreign && !pm.mayNameAddresses(from, id, place.Region()) {
			record.Addresses = nil
		}

		// The peer is not a node (a role below Foreign), or not of that region. It may be a new voter.
		if place.Role < Foreign || !place.IsInRegion(record.Region) {
			pm.reportUnknownVoter(from, id, &record)
			continue
		}
		if pm.book.Learn(id, record.Addresses) {
			pm.onNewAddress(id)
		}
	}
}

// mayNameAddresses reports whether this node accepts from a peer the addresses of id, a node of a region. A third
// region could displace the true addresses with false ones, so it may name them only while there are none.
func (pm *PeerManager) mayNameAddresses(from, id peer.ID, region string) bool {
	// If the federation document has no addresses, nodes find each other only through the one that --join names.
	if _, isChosenByOperator := pm.bootstrap[from]; isChosenByOperator {
		return true
	}

	sender := pm.access.Place(from)
	if sender.IsInRegion(region) || sender.IsInRegion(pm.access.Region()) {
		return true
	}
	return sender.Role >= Foreign && !pm.hasAddress(id)
}

// Close stops serving and dialing, waits for running work and saves the address book. Connections stay open; they
// belong to the host.
func (pm *PeerManager) Close() error {
	var err error
	if pm.server != nil {
		err = pm.server.Close()
		pm.host.Network().StopNotify(pm.notify)
	}

	pm.cancel()
	if d := dialerOf(pm.host); d != nil {
		d.host.dialer.Store(nil)
		d.wait()
	}

	pm.connTask.Stop()
	pm.exchangeTask.Stop()
	pm.probeTask.Stop()
	pm.wg.Wait()
	_, saveErr := pm.book.Save()
	return errors.Join(err, saveErr)
}

// wake schedules a run of startDueOperations within wakeDelay.
func (pm *PeerManager) wake() { pm.connTask.RunWithin(wakeDelay) }

// onNewAddress clears the dial backoff of a peer for which a new address is known, so that it is dialed soon if it is
// wanted. It also makes the manager recompute its dial targets, and return to its normal rate of address exchanges.
func (pm *PeerManager) onNewAddress(p peer.ID) {
	if dialerOf(pm.host) != nil {
		clearDialBackoff(pm.host, p)
	}

	pm.targetsStale.Store(true)
	pm.learnedAddresses.Store(true)
	pm.mu.Lock()
	if s, ok := pm.peers[p]; ok {
		s.dialFailures = 0
		s.nextDial = time.Time{}
	}
	pm.mu.Unlock()
	pm.wake()
}

// onDisconnect resets a peer's state after its last connection has closed, and schedules the next dial. The handshake
// is the first address exchange on a connection.
func (pm *PeerManager) onDisconnect(p peer.ID) {
	if pm.network.isConnected(p) {
		return
	}

	pm.mu.Lock()
	if s, ok := pm.peers[p]; ok {
		next := peerState{
			busy:         s.busy,
			protected:    s.protected,
			dialFailures: s.dialFailures,
			lastPing:     s.lastPing,
			dialError:    "connection lost",
			probing:      s.probing,
			silences:     s.silences,
			silentAt:     s.silentAt,
		}

		// A connection that ends before its handshake counts as a failed dial. Otherwise a peer that closes each new
		// connection would be dialed in a loop. After a handshake, redial immediately, because most lost connections
		// are due to restarts or address changes.
		if !s.hasHandshake() {
			next.dialFailures++
			next.nextDial = time.Now().Add(pm.timing.redialBackoff(next.dialFailures))
		}
		if s.connError != "" {
			next.dialError += ": " + s.connError
		}
		*s = next
	}
	pm.mu.Unlock()
	pm.wake()
}

// startTasks starts the periodic tasks. probeTask detects silent voters. connTask maintains the connections and saves
// the address book. exchangeTask exchanges addresses with a random peer: less often while that yields nothing new, and
// more often while connections are missing.
func (pm *PeerManager) startTasks() {
	if pm.cfg.Alone {
		return
	}

	pm.probeTask.Start(QuietMax, pm.probeQuietVoters)

	var lastSave time.Time
	pm.connTask.Start(0, func() time.Duration {
		wait := pm.startDueOperations()
		// Save new addresses soon: if all nodes of a new region are killed, they find each other again only with their
		// address books.
		if time.Since(lastSave) >= pm.timing.saveInterval && pm.saveAddressBook() {
			lastSave = time.Now()
		}
		return wait
	})

	checkInterval := pm.timing.exchangeInterval / missingConnSpeedup

	// Add jitter, so that nodes that start together do not stay synchronized.
	nextExchange := time.Now().Add(periodic.Vary(pm.timing.exchangeInterval))
	unproductive := 0 // exchanges in a row without new addresses
	pm.exchangeTask.Start(periodic.Jitter(checkInterval), func() time.Duration {
		now := time.Now()
		isDue := !now.Before(nextExchange)
		if !isDue && !pm.hasMissingConns(now) {
			return checkInterval
		}

		// An extra exchange for a missing connection leaves the schedule as it is.
		started := pm.exchangeWithRandomPeer()
		if started && isDue {
			unproductive = min(unproductive+1, exchangeDoublingsMax)
			if pm.learnedAddresses.Swap(false) {
				unproductive = 0
			}
			nextExchange = now.Add(periodic.Vary(pm.timing.exchangeInterval << unproductive))
		}
		return checkInterval
	})
}

// saveAddressBook saves the address book if it has changed, and logs a failure. It reports whether it attempted a
// write.
func (pm *PeerManager) saveAddressBook() (wrote bool) {
	wrote, err := pm.book.Save()
	if err != nil {
		pm.cfg.Logger.Warn("failed to save the address book", "error", err)
	}
	return wrote
}

// startDueOperations reconciles the connections with the wanted peers. It starts the dials, handshakes (the first
// address exchange on a connection) and pings that are due, at most one per peer, and drops the state of peers that are
// no longer needed. It returns the delay until its next run.
func (pm *PeerManager) startDueOperations() time.Duration {
	now := time.Now()
	pm.mu.Lock()
	defer pm.mu.Unlock()

	wanted := pm.wantedPeers(now)
	for id := range wanted {
		if pm.peers[id] == nil {
			pm.peers[id] = &peerState{}
		}
	}

	pm.closeSurplusConns(now)
	nextDue := now.Add(targetsTTL)
	for id, state := range pm.peers {
		isWanted := wanted[id]
		if isWanted != state.protected {
			state.protected = isWanted
			pm.network.setProtected(id, isWanted)
		}

		switch {
		case !isWanted && !state.busy && !pm.targets.isCandidate(id):
			delete(pm.peers, id)
			// This node dialed that read replica as its successor in the ring of read replicas, and now has another.
			// Close the connection, unless the replica opened it.
			if state.dialed && pm.access.Role(id) == ReadReplica && pm.network.isConnected(id) {
				pm.wg.Go(func() { pm.network.disconnect(id) })
			}
		case !isWanted: // it may be wanted later, so keep its dial backoff
		case state.busy: // wait for the running operation
		case !pm.network.isConnected(id):
			nextDue = earlier(nextDue, state.nextDial)
			if !now.Before(state.nextDial) {
				pm.startOperation(id, state, pm.dialSlots, pm.dial)
			}
		case !state.hasHandshake() && !now.Before(state.nextHandshake):
			nextDue = now
			pm.startOperation(id, state, pm.exchangeSlots, pm.handshake)
		case now.Sub(state.lastPing) >= pm.timing.pingInterval:
			state.lastPing = now
			pm.startOperation(id, state, pm.exchangeSlots, pm.ping)
		case !state.hasHandshake():
			nextDue = earlier(nextDue, state.nextHandshake)
		default:
			nextDue = earlier(nextDue, state.lastPing.Add(pm.timing.pingInterval))
		}
	}

	if pm.extraVoterDials(now) > 0 {
		return extraDialInterval / 2 // the next dial cannot wait for a tick
	}
	return max(nextDue.Sub(now), pm.timing.tick)
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// startOperation runs work for a peer in a new goroutine, and marks the peer as busy until it finishes. It does nothing
// and returns false if the semaphore is full. work runs without the lock, and returns a function that stores its result
// with mu held. The caller must hold mu.
func (pm *PeerManager) startOperation(
	id peer.ID, s *peerState, semaphore chan struct{}, work func(peer.ID) func(*peerState),
) (started bool) {
	select {
	case semaphore <- struct{}{}:
	default:
		return false
	}

	s.busy = true
	pm.wg.Go(func() {
		storeResult := work(id)
		<-semaphore

		pm.mu.Lock()
		s.busy = false
		hadHandshake := s.hasHandshake()
		storeResult(s)
		settled := hadHandshake && s.hasHandshake() // for example after a ping; no new work is due
		pm.mu.Unlock()
		if !settled {
			pm.wake()
		}
	})

	return true
}

// knownAddresses returns all known addresses of a peer, best first.
func (pm *PeerManager) knownAddresses(p peer.ID) []ma.Multiaddr {
	addrs := pm.book.Addresses(p)
	for _, a := range slices.Concat(pm.bootstrap[p], parseDialable(pm.access.ListedAddresses(p))) {
		addrs = appendDialable(addrs, a)
	}
	return addrs
}

// trustedAddresses returns the addresses of a peer that no third node has chosen: the confirmed ones in the address
// book, and those from the federation document and --join.
func (pm *PeerManager) trustedAddresses(p peer.ID) []ma.Multiaddr {
	joined := addrStrings(pm.bootstrap[p])
	return parseDialable(slices.Concat(pm.book.confirmedAddresses(p), joined, pm.access.documentAddresses(p)))
}

// reportedAddresses returns a peer's trusted addresses, or its hints if it has none. Invitations copy the result, and
// an invited node trusts it. So even a hint that is in use is only a last resort.
func (pm *PeerManager) reportedAddresses(p peer.ID) []string {
	if trusted := pm.trustedAddresses(p); len(trusted) > 0 {
		return addrStrings(trusted)
	}
	return addrStrings(pm.knownAddresses(p))
}

// ProbeAddresses returns the addresses at which to [Probe] a peer. They are those that [PeerManager.Peer] reports,
// preceded by the ones at which this node has dialed its current connections.
func (pm *PeerManager) ProbeAddresses(p peer.ID) []string {
	return pm.network.sortObservedFirst(p, pm.reportedAddresses(p))
}

// dial connects to a peer. It returns the function that records the result and the next dial time; see
// [PeerManager.startOperation].
func (pm *PeerManager) dial(p peer.ID) func(*peerState) {
	ctx, cancel := context.WithTimeout(pm.ctx, pm.timing.dialTimeout)
	defer cancel()

	err := pm.network.connect(ctx, peer.AddrInfo{ID: p, Addrs: pm.knownAddresses(p)})
	if err != nil {
		// The voters may all have been replaced by nodes with other keys.
		pm.startVoterSearch()
	}

	return func(s *peerState) {
		if err == nil {
			s.dialed = true
			// Back off until the handshake succeeds: the peer may close the connection before that, and the
			// notification of the disconnect may arrive late.
			s.nextDial = time.Now().Add(pm.timing.redialBackoff(s.dialFailures + 1))
			s.dialError = ""
			s.dialErrorHasAddresses = false
			return
		}
		s.silences = 0 // it is down, and not merely slow
		s.dialFailures++
		s.nextDial = time.Now().Add(pm.timing.redialBackoff(s.dialFailures))
		reason, namesAddresses := describeDialError(err)
		s.dialError = truncate(reason, reasonBytesMax)
		s.dialErrorHasAddresses = namesAddresses
	}
}

// handshake runs the first address exchange on a connection. It returns the function that records the result: success
// clears the peer's backoff, and failure schedules a retry. See [PeerManager.startOperation].
func (pm *PeerManager) handshake(p peer.ID) func(*peerState) {
	err := pm.exchangePeers(p)

	// A voter names the region's other voters. Don't wait for saveInterval: after a crash, this one may be gone.
	if pm.access.Role(p) == Voter {
		pm.saveAddressBook()
	}

	return func(s *peerState) {
		now := time.Now()
		if err == nil {
			s.handshakeAt = now
			s.handshakeFailures = 0
			s.dialFailures = 0
			s.nextDial = time.Time{}
			s.connError = ""

			// Backdate the last ping at random, to spread the pings of connections that opened together.
			s.lastPing = now.Add(-periodic.Jitter(pm.timing.pingInterval / 2))
			return
		}

		s.handshakeFailures++
		s.nextHandshake = now.Add(pm.timing.redialBackoff(s.handshakeFailures))
		s.connError = truncate(err.Error(), reasonBytesMax)
	}
}

// exchangePeers sends this node's addresses to a peer, and stores the addresses in the response. Both sides also send a
// summary, a digest of their region's voters, so that the other notices a change. It returns an error if the call
// fails, or if the peer rejects this node.
func (pm *PeerManager) exchangePeers(id peer.ID) error {
	ctx, cancel := context.WithTimeout(pm.ctx, pm.timing.dialTimeout)
	defer cancel()

	request := &joinRequest{
		Region:     pm.access.Region(),
		Addresses:  pm.network.ownAddresses(),
		NoDocument: true,
		History:    pm.cfg.Histories.Summary(),
		Known:      KnownFrom(pm.access.Document(), pm.access.Region()).tags(pm.network.self()),
	}

	response, err := pm.network.callJoin(ctx, id, request)
	if err != nil {
		return err
	}

	if len(response.History) > 0 {
		pm.cfg.Histories.OnSummary(id, response.Region, response.History)
	}

	// Separate the peer's own record, which ranks higher in the address book than what it reports about others.
	var peerAddresses []string
	others := response.Peers[:0]
	for _, r := range response.Peers {
		if string(r.ID) == string(id) {
			peerAddresses = r.Addresses
		} else {
			others = append(others, r)
		}
	}

	pm.Learn(id, others)
	refusal := response.refusalError()
	role := pm.access.Role(id)

	// Only a voter is trusted to name read replicas that this node's ledger lacks, and to say why this node is refused.
	if role == Voter {
		pm.storePendingReplicas(others)
		pm.setRefusal(refusal)
	}

	// Don't warn in two expected cases: a read replica that is still catching up knows no other read replica, and a
	// peer that has just received a summary needs a moment to verify the changed voters.
	if response.Role == Unauthorized.String() && role != ReadReplica && request.History == nil {
		reason := cmp.Or(refusal, errors.New("peer is in another federation or has a different federation document"))
		pm.cfg.Logger.Warn("a peer does not recognize this node", "peer", id, "reason", reason)
	}
	if refusal != nil {
		return fmt.Errorf("peer rejected this node: %w", refusal)
	}

	_ = pm.access.cacheReplica(id) // fails harmlessly if the peer is a voter
	ranked := pm.network.sortObservedFirst(id, peerAddresses)
	if pm.access.Role(id) >= Foreign && pm.book.confirmSent(id, peerAddresses, ranked) {
		pm.wake()
	}
	return nil
}

// exchangeWithRandomPeer starts an address exchange with a random peer that is connected and idle. It reports whether
// it has started one.
func (pm *PeerManager) exchangeWithRandomPeer() (started bool) {
	pm.mu.Lock()
	defer pm.mu.Unlock()

	var idle []peer.ID
	for id, s := range pm.peers {
		if !s.busy && s.hasHandshake() && pm.network.isConnected(id) {
			idle = append(idle, id)
		}
	}

	if len(idle) == 0 {
		return false
	}

	slices.Sort(idle)
	id := idle[rand.IntN(len(idle))] //nolint:gosec // spreads load; nothing secret
	return pm.startOperation(id, pm.peers[id], pm.exchangeSlots, func(p peer.ID) func(*peerState) {
		if err := pm.exchangePeers(p); err != nil {
			pm.cfg.Logger.Debug("peer exchange failed", "peer", p, "error", err)
		}
		return func(*peerState) {}
	})
}

// ping pings a peer. It returns the function that records the result, and that closes the connection after
// pingFailuresMax consecutive timeouts. See [PeerManager.startOperation].
func (pm *PeerManager) ping(p peer.ID) func(*peerState) {
	ctx, cancel := context.WithTimeout(pm.ctx, pm.timing.pingTimeout)
	defer cancel()

	err := pm.network.ping(ctx, p)
	return func(s *peerState) {
		if !errors.Is(err, context.DeadlineExceeded) {
			s.pingFailures = 0 // any response shows that the peer is alive, even "protocol not supported"
			return
		}
		s.pingFailures++
		if s.pingFailures >= pingFailuresMax {
			s.pingFailures = 0
			s.connError = fmt.Sprintf("no response to %d pings within %v each", pingFailuresMax, pm.timing.pingTimeout)
			pm.wg.Go(func() { pm.network.disconnect(p) })
		}
	}
}
