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
	// unverifiedGrace is how long a round waits for each unverified node once a voter has responded. Such a node may
	// know that this voter was removed, but one that only stalls must not keep the client from its region.
	unverifiedGrace = 2 * time.Second

	// searchDelay is how long a known node may take before the round searches its addresses for other nodes. Waiting
	// for the dial to fail is too slow: with the wrong ID, it fails only when its last address has timed out.
	searchDelay = 200 * time.Millisecond
	// searchGrace is how long searches continue after the dials are canceled. The majority whose responses canceled
	// them may consist of removed voters.
	searchGrace = 500 * time.Millisecond
)

// provenance is how a round has learned of a node.
type provenance int

const (
	viaKnown    provenance = iota // it is a seed or a known voter
	viaVoter                      // a verified voter has reported it
	viaAddress                    // it listens at an address that the client knows
	viaNonVoter                   // a node that is not a voter has reported it
)

// round requests the voter history from the known nodes, from any other nodes at their addresses, and from the voters
// that all of these report. It queries each node as soon as it learns of it, so none can delay another. It sends no
// other request, and changes no state: the finder applies the responses at the end, so that their order of arrival does
// not matter.
type round struct {
	finder *Finder       // whose history does not change during the round
	grace  time.Duration // for the remaining dials, once a majority of the voters has responded
	// searchGrace is 0 if the last search was recent, so that a silent voter does not delay every round.
	searchGrace time.Duration

	dialCtx              context.Context // of the dials to known nodes
	cancelDials          context.CancelFunc
	untilVoterResponds   context.Context // canceled when the first voter has responded
	signalVoterResponded context.CancelFunc
	workers              sync.WaitGroup
	unverifiedDownloads  atomic.Int64 // in flight

	// unownedAddrs belong to no particular voter: DNS names, and the addresses of removed voters. They are set before
	// the first query.
	unownedAddrs []ma.Multiaddr

	mu             sync.Mutex
	contacts       map[peer.ID]*contact
	searchedAddrs  []ma.Multiaddr
	voterResponses int
}

// contact is the state of one node in a round. Its fields are guarded by round.mu.
type contact struct {
	provenance   provenance
	knownAddrs   []ma.Multiaddr   // all addresses that the round has learned for it
	untriedAddrs [][]ma.Multiaddr // grouped by source, so that false addresses do not crowd out the others
	isQuerying   bool             // queryContact is running

	response *nodeResponse // nil until the node has responded
	err      error         // of the last attempt
}

// nodeResponse is a node's response, together with what it proves.
type nodeResponse struct {
	*response
	evaluation

	id        peer.ID
	addresses []ma.Multiaddr // at which it was queried
}

// queryAll runs a [round]: it requests the voter history from nodes, and from the voters that they report. It returns
// the result for each node that it has queried. grace is the time left for dials once a majority has responded. The
// caller must hold queryLock.
//
// If shouldSearch is set, it also looks for unknown nodes behind DNS names and at the addresses of removed voters, even
// if all nodes respond. A removed voter may still respond at its IP address, while the DNS name leads to its
// successors.
func (f *Finder) queryAll(
	ctx context.Context, nodes []peer.AddrInfo, grace time.Duration, shouldSearch bool,
) map[peer.ID]*contact {
	current := &round{finder: f, grace: grace, contacts: map[peer.ID]*contact{}}
	current.dialCtx, current.cancelDials = context.WithCancel(ctx)
	defer current.cancelDials()
	current.untilVoterResponds, current.signalVoterResponded = context.WithCancel(ctx)
	defer current.signalVoterResponded()

	if shouldSearch {
		current.searchGrace = searchGrace
	}

	var toQuery []peer.AddrInfo
	for _, node := range nodes {
		// Don't query a removed voter, unless the user vouches for it. But its successor may have its addresses.
		isRemoved := f.history.isRemoved(node.ID) && node.ID != f.vouchedPeer
		if !isRemoved {
			toQuery = append(toQuery, node)
		}
		for _, address := range node.Addrs {
			if isRemoved || p2p.IsName(address) {
				current.unownedAddrs = append(current.unownedAddrs, address)
			}
		}
	}

	for _, node := range toQuery {
		current.addNode(ctx, node, viaKnown)
	}
	if shouldSearch {
		current.searchAddresses(ctx, current.unownedAddrs)
	}

	current.workers.Wait()
	return current.contacts
}

// addNode adds a node's new addresses to this round of queries, and starts to query it unless that is already under
// way. via is how the round has learned of the node. It does nothing if the node has responded, or if all these
// addresses are already known.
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

// subtractAddrs returns the addresses that are not in others, without duplicates.
func subtractAddrs(addresses, others []ma.Multiaddr) (rest []ma.Multiaddr) {
	for _, address := range addresses {
		if !ma.Contains(others, address) && !ma.Contains(rest, address) {
			rest = append(rest, address)
		}
	}
	return rest
}

// searchAddresses identifies the nodes that listen at addresses, in the background, and adds them to this round of
// queries, because they may have replaced the known voters. It searches each address at most once per round.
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

// withGrace returns a context that is canceled after timeout, or grace after trigger is done, whichever comes first.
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

// queryContact queries a node for the voter history, at each group of its addresses (one per source) in turn, until it
// responds or none are left. After a response, it adds the voters that the node reports to the round.
func (r *round) queryContact(ctx context.Context, id peer.ID, c *contact) {
	for first := true; ; first = false {
		addresses, ok := r.popAddresses(c)
		if !ok {
			return
		}

		// If a known node is slow or fails, another node may have taken over its addresses. Search only those of the
		// first attempt: later ones are hints from other nodes, and nobody vouches for them.
		reportResult := func(error) {}
		if first && c.provenance == viaKnown {
			reportResult = r.searchIfSlow(ctx, slices.Concat(addresses, r.unownedAddrs))
		}

		got, err := r.queryNode(ctx, peer.AddrInfo{ID: id, Addrs: addresses}, c.provenance)
		r.recordAttempt(c, got, err)
		reportResult(err)
		if err == nil {
			r.followHints(ctx, got, c.provenance)
		}
	}
}

// searchIfSlow looks for other nodes that have taken over a known node's addresses, if the caller's query of that node
// fails, or takes longer than searchDelay. The caller passes the query's result to the returned function.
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

// popAddresses removes and returns the contact's next group of untried addresses. If none is left, or the node has
// responded, it clears isQuerying and returns false. The caller must then exit, because [round.addNode] starts a new
// goroutine for any further addresses.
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

// recordAttempt stores the result of querying a node for the voter history. A response from a verified voter also
// starts the timers that limit how long the round waits for the other nodes.
func (r *round) recordAttempt(c *contact, got *nodeResponse, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	c.response = got
	c.err = err

	// next is nil unless the response proves that its sender is a voter.
	if got == nil || got.next == nil {
		return
	}

	r.signalVoterResponded()

	// Don't shorten the round for a response that is signed with a new key of the region. It may be forged, and the
	// known voters need their time to contradict it.
	if got.hasNewLogKey {
		return
	}

	// Limit the wait even if no majority responds. Otherwise an unresponsive address would cost three timeouts: to dial
	// it, to search it for other nodes, and to dial it again when a voter reports it.
	time.AfterFunc(connectTimeout, r.cancelDials)

	r.voterResponses++
	if 2*r.voterResponses > got.next.voterCount() {
		time.AfterFunc(r.grace, r.cancelDials)
	}
}

// followHints adds the voters that a response lists to this round of queries. This is how a read replica leads a client
// to its voters. sender is how the round has learned of the responding node.
func (r *round) followHints(ctx context.Context, got *nodeResponse, sender provenance) {
	via := viaNonVoter
	if got.next != nil { // the sender has proved that it is a voter
		via = viaVoter
	} else if sender == viaNonVoter {
		// Non-voters could keep referring to each other, and the round would never end.
		return
	}

	for _, h := range got.Voters {
		if len(h.Node) == len(federation.Key{}) {
			r.addNode(ctx, peer.AddrInfo{ID: p2p.PeerID(federation.Key(h.Node)), Addrs: p2p.Dialable(h.Addresses)}, via)
		}
	}
}

// queryNode connects to a node, and fetches the head of its voter history (the signed list of all changes) and the
// changes that the client lacks. It evaluates them against the finder's history, but does not modify that. via is how
// the round has learned of the node.
func (r *round) queryNode(ctx context.Context, node peer.AddrInfo, via provenance) (*nodeResponse, error) {
	finder := r.finder
	defer finder.holdConn(node.ID, lingerIdle)()

	// Neither the user nor a voter vouches for such a node, so it must not stall the round after a voter has responded.
	isUnverified := via == viaAddress || via == viaNonVoter
	if isUnverified {
		var cancel context.CancelFunc
		ctx, cancel = withGrace(ctx, r.untilVoterResponds, downloadTimeout, unverifiedGrace)
		defer cancel()
	}

	// Dials to known nodes are canceled soon after a majority of the voters has responded.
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

	// The changes of an unsigned head would be ignored, so don't download them. Its address hints are still useful.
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

// dial connects to a node at the given addresses. The handshake proves its ID.
func (f *Finder) dial(ctx context.Context, node peer.AddrInfo) error {
	// Bypass libp2p's backoff, which would not dial a failed address again for minutes.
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

// downloadChanges downloads the changes of the voters whose digests a node has listed in peerHead, starting at the
// first one that the client lacks. isUnverified means that neither the user nor a voter vouches for the node.
func (r *round) downloadChanges(
	ctx context.Context, id peer.ID, peerHead *head, isUnverified bool,
) (changes []change, err error) {
	// A round waits for all nodes, so one that sends very slowly must not hold it up for long.
	downloadCtx, cancel := progress.WithTimeout(ctx, pageTimeout)
	defer cancel()

	if isUnverified {
		r.unverifiedDownloads.Add(1)
		defer r.unverifiedDownloads.Add(-1)
	}

	size := 0
	err = fetchPages(downloadCtx, r.finder.host, id, peerHead, r.finder.history.firstUnseen(peerHead),
		func(page []change) error {
			changes = append(changes, page...)
			for _, c := range page {
				size += c.size()
			}

			// Anybody can sign such a list with a key of their own, so unverified nodes share the memory limit of one
			// history equally.
			if isUnverified && int64(size) > historyBytesMax/r.unverifiedDownloads.Load() {
				return fmt.Errorf("%v exceeded its share of %d MiB", id, historyBytesMax>>20)
			}
			return nil
		})
	return changes, err
}

// responsesOf returns the responses of a round, sorted by peer ID.
func responsesOf(contacts map[peer.ID]*contact) (responses []*nodeResponse) {
	for _, id := range slices.Sorted(maps.Keys(contacts)) {
		if got := contacts[id].response; got != nil {
			responses = append(responses, got)
		}
	}
	return responses
}
