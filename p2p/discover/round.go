package discover

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

const (
	// unverifiedGrace is how long a round waits for each unknown node once a voter has answered. It may know that this
	// voter was removed, but one that only stalls must not keep the client from its region.
	unverifiedGrace = 2 * time.Second

	// searchDelay is how long a known node may take before the round asks who has its addresses. A dial under the wrong
	// ID fails only when its last address has timed out.
	searchDelay = 200 * time.Millisecond
	// searchGrace is how long searches go on after the dials. The majority that ended those may be of removed voters.
	searchGrace = 500 * time.Millisecond
)

// provenance says how a round has learned of a node.
type provenance int

const (
	viaKnown    provenance = iota // the user has named it, or it is known to vote
	viaVoter                      // a verified voter has named it
	viaAddress                    // it has an address that the client knows
	viaNonVoter                   // a node that is no voter has named it
)

// round asks the known nodes who votes, whoever has their addresses now, and the voters that all these name. It asks
// each node as soon as it learns of it, so none can delay another. It sends only that question, and changes nothing:
// the finder decides what counts when all responses are in.
type round struct {
	finder *Finder       // whose history does not change during the round
	grace  time.Duration // for the remaining dials, once most voters have answered
	// searchGrace is 0 if the last search was recent, so that a silent voter does not delay every round.
	searchGrace time.Duration

	dialCtx              context.Context // of the dials to known nodes
	cancelDials          context.CancelFunc
	noVoterYet           context.Context // ends when a voter has answered
	signalVoterResponded context.CancelFunc
	workers              sync.WaitGroup
	unverifiedDownloads  atomic.Int64 // of histories from strangers, under way

	standingAddrs []ma.Multiaddr // addresses that belong to no particular voter; set before the first node is asked

	mu             sync.Mutex
	contacts       map[peer.ID]*contact
	searchedAddrs  []ma.Multiaddr
	voterResponses int // that have answered
}

// contact is a node that a round asks. Its fields are guarded by round.mu.
type contact struct {
	provenance   provenance
	knownAddrs   []ma.Multiaddr   // all addresses that the round has learned for it
	untriedAddrs [][]ma.Multiaddr // by source, so that the addresses from a liar do not crowd out those from others
	isQuerying   bool

	response *nodeResponse // nil until the node has answered
	err      error         // of the last attempt
}

// nodeResponse is a node's response.
type nodeResponse struct {
	*response
	evaluation

	id        peer.ID
	addresses []ma.Multiaddr // at which it was asked
}

// queryAll runs a round, and returns its contacts. If searches is set, it asks who has the standing addresses even if
// all nodes answer: a removed voter may still answer at its IP address, while the DNS name leads to its successors.
func (f *Finder) queryAll(
	ctx context.Context, nodes []peer.AddrInfo, grace time.Duration, shouldSearch bool,
) map[peer.ID]*contact {
	current := &round{finder: f, grace: grace, contacts: map[peer.ID]*contact{}}
	current.dialCtx, current.cancelDials = context.WithCancel(ctx)
	defer current.cancelDials()
	current.noVoterYet, current.signalVoterResponded = context.WithCancel(ctx)
	defer current.signalVoterResponded()

	if shouldSearch {
		current.searchGrace = searchGrace
	}

	var toQuery []peer.AddrInfo
	for _, node := range nodes {
		isRemoved := f.history.isRemoved(node.ID) && node.ID != f.vouchedPeer
		if !isRemoved {
			toQuery = append(toQuery, node)
		}
		for _, address := range node.Addrs {
			if isRemoved || p2p.IsName(address) {
				current.standingAddrs = append(current.standingAddrs, address)
			}
		}
	}

	for _, node := range toQuery {
		current.addNode(ctx, node, viaKnown)
	}
	if shouldSearch {
		current.searchAddresses(ctx, current.standingAddrs)
	}

	current.workers.Wait()
	return current.contacts
}

// addNode asks a node, unless it has answered, or has failed at these addresses.
func (r *round) addNode(ctx context.Context, node peer.AddrInfo, via provenance) {
	r.mu.Lock()
	defer r.mu.Unlock()

	c, exists := r.contacts[node.ID]
	if !exists {
		c = &contact{provenance: via}
		r.contacts[node.ID] = c
	}

	newAddrs := subtractAddrs(node.Addrs, c.knownAddrs)
	if c.response != nil || (exists && len(newAddrs) == 0) {
		return
	}

	c.knownAddrs = append(c.knownAddrs, newAddrs...)
	c.untriedAddrs = append(c.untriedAddrs, newAddrs)
	if !c.isQuerying {
		c.isQuerying = true
		r.workers.Go(func() { r.queryContact(ctx, node.ID, c) })
	}
}

// subtractAddrs returns the addresses that are not among some others, each once.
func subtractAddrs(addresses, others []ma.Multiaddr) (rest []ma.Multiaddr) {
	for _, address := range addresses {
		if !ma.Contains(others, address) && !ma.Contains(rest, address) {
			rest = append(rest, address)
		}
	}
	return rest
}

// searchAddresses asks whoever has some addresses now.
func (r *round) searchAddresses(ctx context.Context, addresses []ma.Multiaddr) {
	r.mu.Lock()
	defer r.mu.Unlock()

	newAddrs := subtractAddrs(addresses, r.searchedAddrs)
	r.searchedAddrs = append(r.searchedAddrs, newAddrs...)
	r.workers.Go(func() {
		searchCtx, cancel := withGrace(ctx, r.dialCtx, connectTimeout, r.searchGrace)
		defer cancel()
		p2p.Identify(searchCtx, r.finder.host, newAddrs, func(node peer.AddrInfo) { r.addNode(ctx, node, viaAddress) })
	})
}

// withGrace returns a context that ends after a timeout. It ends earlier if it has had the time grace since trigger
// ended.
func withGrace(
	parent, trigger context.Context, timeout, grace time.Duration,
) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(parent, timeout)
	stop := context.AfterFunc(trigger, func() { time.AfterFunc(grace, cancel) })
	return ctx, func() {
		stop()
		cancel()
	}
}

// queryContact tries the addresses of a node until it answers.
func (r *round) queryContact(ctx context.Context, id peer.ID, c *contact) {
	for first := true; ; first = false {
		addresses, ok := r.popAddresses(c)
		if !ok {
			return
		}

		// Later addresses are hints, and nobody vouches for those.
		reportResult := func(error) {}
		if first && c.provenance == viaKnown {
			reportResult = r.searchIfSlow(ctx, slices.Concat(addresses, r.standingAddrs))
		}

		got, err := r.queryNode(ctx, peer.AddrInfo{ID: id, Addrs: addresses}, c.provenance)
		r.recordAttempt(c, got, err)
		reportResult(err)
		if err == nil {
			r.followHints(ctx, got, c.provenance)
		}
	}
}

// searchIfSlow searches at addresses, unless attempted is called without an error within searchDelay.
func (r *round) searchIfSlow(ctx context.Context, addresses []ma.Multiaddr) (reportResult func(error)) {
	result := make(chan error, 1)
	r.workers.Go(func() {
		select {
		case err := <-result:
			if err == nil {
				return
			}
		case <-time.After(searchDelay):
		}
		r.searchAddresses(ctx, addresses)
	})
	return func(err error) { result <- err }
}

// popAddresses returns those for the next attempt. If there is none, the caller must end.
func (r *round) popAddresses(c *contact) (addresses []ma.Multiaddr, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	c.isQuerying = c.response == nil && len(c.untriedAddrs) > 0
	if !c.isQuerying {
		return nil, false
	}

	addresses = c.untriedAddrs[0]
	c.untriedAddrs = c.untriedAddrs[1:]
	return addresses, true
}

// recordAttempt stores the result of an attempt. The answers of voters limit how long the round waits for other nodes.
func (r *round) recordAttempt(c *contact, got *nodeResponse, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	c.response = got
	c.err = err
	if got == nil || got.next == nil {
		return
	}

	r.signalVoterResponded()

	// The voters that the client knows must get their time to contradict a new key.
	if got.hasNewKey {
		return
	}

	// Without a majority, a silent address would otherwise cost one timeout for each dial, search and hint.
	time.AfterFunc(connectTimeout, r.cancelDials)

	r.voterResponses++
	if 2*r.voterResponses > got.next.voterCount() {
		time.AfterFunc(r.grace, r.cancelDials)
	}
}

// followHints asks the voters that a response names. A read replica leads to its voters in this way. One stranger
// cannot lead to another's hints, or a round might never end.
func (r *round) followHints(ctx context.Context, got *nodeResponse, sender provenance) {
	via := viaNonVoter
	if got.next != nil {
		via = viaVoter
	} else if sender == viaNonVoter {
		return
	}

	for _, h := range got.Voters {
		if len(h.Node) == len(federation.Key{}) {
			r.addNode(ctx, peer.AddrInfo{ID: p2p.PeerID(federation.Key(h.Node)), Addrs: p2p.Dialable(h.Addresses)}, via)
		}
	}
}

// queryNode connects to a node, and reads the changes that the client lacks.
func (r *round) queryNode(ctx context.Context, node peer.AddrInfo, via provenance) (*nodeResponse, error) {
	finder := r.finder
	defer finder.holdConn(node.ID, lingerIdle)()

	isUnverified := via == viaAddress || via == viaNonVoter
	if isUnverified {
		var cancel context.CancelFunc
		ctx, cancel = withGrace(ctx, r.noVoterYet, downloadTimeout, unverifiedGrace)
		defer cancel()
	}

	dialCtx := ctx
	if via == viaKnown {
		dialCtx = r.dialCtx
	}
	if err := finder.dial(dialCtx, node); err != nil {
		return nil, err
	}

	res, err := fetchHead(ctx, finder.host, node.ID, finder.history.introduction())
	if err != nil {
		return nil, err
	}
	if res.Head.isSigned(finder.history.region) || finder.allowsUnsignedHead(finder.history, node.ID, &res.Head) {
		if res.Changes, err = r.downloadChanges(ctx, node.ID, &res.Head, isUnverified); err != nil {
			return nil, err
		}
	}

	result := finder.evaluateResponse(finder.history, node.ID, res)
	got := &nodeResponse{response: res, evaluation: result, id: node.ID, addresses: node.Addrs}
	if got.next == nil {
		res.Changes = nil // they prove nothing, and may be large
	}
	return got, nil
}

// dial connects to a node, which proves its ID.
func (f *Finder) dial(ctx context.Context, node peer.AddrInfo) error {
	// libp2p would not dial an address again for minutes after it failed.
	ctx, cancel := context.WithTimeout(network.WithForceDirectDial(ctx, "no backoff"), connectTimeout)
	defer cancel()

	f.host.Peerstore().AddAddrs(node.ID, node.Addrs, time.Minute)
	err := p2p.Connect(ctx, f.host, peer.AddrInfo{ID: node.ID})
	if err != nil {
		// libp2p dials only a few addresses at a time, so those that have failed would delay the next ones.
		f.host.Peerstore().ClearAddrs(node.ID)
	}
	return err
}

// downloadChanges returns the changes of a head, from the first one that the client lacks.
func (r *round) downloadChanges(
	ctx context.Context, id peer.ID, peerHead *head, isUnverified bool,
) (changes []change, err error) {
	// A round waits for all nodes, so one that only trickles must not hold it for long.
	downloadCtx, cancel := progress.WithTimeout(ctx, pageTimeout)
	defer cancel()

	if isUnverified {
		r.unverifiedDownloads.Add(1)
		defer r.unverifiedDownloads.Add(-1)
	}

	size := 0
	err = fetchPages(downloadCtx, r.finder.host, id, peerHead, r.finder.history.firstUnseen(peerHead), func(page []change) error {
		changes = append(changes, page...)
		for _, c := range page {
			size += c.size()
		}

		// Anybody can sign a head, so strangers share the memory for one history, in equal parts.
		if isUnverified && int64(size) > historyBytesMax/r.unverifiedDownloads.Load() {
			return fmt.Errorf("%v exceeded its share of %d MiB", id, historyBytesMax>>20)
		}
		return nil
	})
	return changes, err
}

// responsesOf returns the answers of a round, in a fixed order.
func responsesOf(contacts map[peer.ID]*contact) (responses []*nodeResponse) {
	for _, id := range slices.Sorted(maps.Keys(contacts)) {
		if got := contacts[id].response; got != nil {
			responses = append(responses, got)
		}
	}
	return responses
}
