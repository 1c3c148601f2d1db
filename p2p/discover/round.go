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
	// strangerGrace is how long a round waits for each unknown node once a voter has answered. It may know that this
	// voter was removed, but one that only stalls must not keep the client from its region.
	strangerGrace = 2 * time.Second

	// searchDelay is how long a known node may take before the round asks who has its addresses. A dial under the wrong
	// ID fails only when its last address has timed out.
	searchDelay = 200 * time.Millisecond
	// searchGrace is how long searches go on after the dials. The majority that ended those may be of removed voters.
	searchGrace = 500 * time.Millisecond
)

// lead says how a round has learned of a node.
type lead int

const (
	leadKnown    lead = iota // the user has named it, or it is known to vote
	leadVoter                // a verified voter has named it
	leadAddress              // it has an address that the client knows
	leadStranger             // a node that is no voter has named it
)

// round asks the known nodes who votes, whoever has their addresses now, and the voters that all these name. It asks
// each node as soon as it learns of it, so none can delay another. It sends only that question, and changes nothing:
// the finder decides what counts when all responses are in.
type round struct {
	finder *Finder       // whose history does not change during the round
	grace  time.Duration // for the remaining dials, once most voters have answered
	// searchGrace is 0 if the last search was recent, so that a silent voter does not delay every round.
	searchGrace time.Duration

	known     context.Context // of the dials to known nodes
	stopKnown context.CancelFunc
	unheard   context.Context // ends when a voter has answered
	heard     context.CancelFunc
	working   sync.WaitGroup
	downloads atomic.Int64 // of histories from strangers, under way

	standing []ma.Multiaddr // addresses that belong to no particular voter; set before the first node is asked

	mu       sync.Mutex
	contacts map[peer.ID]*contact
	searched []ma.Multiaddr
	voters   int // that have answered
}

// contact is a node that a round asks. Its fields are guarded by round.mu.
type contact struct {
	lead    lead
	offered []ma.Multiaddr   // all addresses that the round has learned for it
	untried [][]ma.Multiaddr // by source, so that the addresses from a liar do not crowd out those from others
	asking  bool

	answer *answer // nil until the node has answered
	err    error   // of the last attempt
}

// answer is a node's response.
type answer struct {
	*response
	verdict

	id        peer.ID
	addresses []ma.Multiaddr // at which it was asked
}

// askAll runs a round, and returns its contacts. If searches is set, it asks who has the standing addresses even if all
// nodes answer: a removed voter may still answer at its IP address, while the DNS name leads to its successors.
func (f *Finder) askAll(
	ctx context.Context, nodes []peer.AddrInfo, grace time.Duration, searches bool,
) map[peer.ID]*contact {
	current := &round{finder: f, grace: grace, contacts: map[peer.ID]*contact{}}
	current.known, current.stopKnown = context.WithCancel(ctx)
	defer current.stopKnown()
	current.unheard, current.heard = context.WithCancel(ctx)
	defer current.heard()

	if searches {
		current.searchGrace = searchGrace
	}

	var asked []peer.AddrInfo
	for _, node := range nodes {
		isRemoved := f.history.isRemoved(node.ID) && node.ID != f.met
		if !isRemoved {
			asked = append(asked, node)
		}
		for _, address := range node.Addrs {
			if isRemoved || p2p.IsName(address) {
				current.standing = append(current.standing, address)
			}
		}
	}

	for _, node := range asked {
		current.add(ctx, node, leadKnown)
	}
	if searches {
		current.search(ctx, current.standing)
	}

	current.working.Wait()
	return current.contacts
}

// add asks a node, unless it has answered, or has failed at these addresses.
func (r *round) add(ctx context.Context, node peer.AddrInfo, from lead) {
	r.mu.Lock()
	defer r.mu.Unlock()

	c, isOld := r.contacts[node.ID]
	if !isOld {
		c = &contact{lead: from}
		r.contacts[node.ID] = c
	}

	news := without(node.Addrs, c.offered)
	if c.answer != nil || (isOld && len(news) == 0) {
		return
	}

	c.offered = append(c.offered, news...)
	c.untried = append(c.untried, news)
	if !c.asking {
		c.asking = true
		r.working.Go(func() { r.pursue(ctx, node.ID, c) })
	}
}

// without returns the addresses that are not among some others, each once.
func without(addresses, others []ma.Multiaddr) (rest []ma.Multiaddr) {
	for _, address := range addresses {
		if !ma.Contains(others, address) && !ma.Contains(rest, address) {
			rest = append(rest, address)
		}
	}
	return rest
}

// search asks whoever has some addresses now.
func (r *round) search(ctx context.Context, addresses []ma.Multiaddr) {
	r.mu.Lock()
	defer r.mu.Unlock()

	news := without(addresses, r.searched)
	r.searched = append(r.searched, news...)
	r.working.Go(func() {
		dial, cancel := withGrace(ctx, r.known, connectTimeout, r.searchGrace)
		defer cancel()
		p2p.Identify(dial, r.finder.host, news, func(node peer.AddrInfo) { r.add(ctx, node, leadAddress) })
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

// pursue tries the addresses of a node until it answers.
func (r *round) pursue(ctx context.Context, id peer.ID, c *contact) {
	for first := true; ; first = false {
		addresses, ok := r.nextAddresses(c)
		if !ok {
			return
		}

		// Later addresses are hints, and nobody vouches for those.
		attempted := func(error) {}
		if first && c.lead == leadKnown {
			attempted = r.searchUnlessQuick(ctx, slices.Concat(addresses, r.standing))
		}

		got, err := r.ask(ctx, peer.AddrInfo{ID: id, Addrs: addresses}, c.lead)
		r.record(c, got, err)
		attempted(err)
		if err == nil {
			r.followHints(ctx, got, c.lead)
		}
	}
}

// searchUnlessQuick searches at addresses, unless attempted is called without an error within searchDelay.
func (r *round) searchUnlessQuick(ctx context.Context, addresses []ma.Multiaddr) (attempted func(error)) {
	result := make(chan error, 1)
	r.working.Go(func() {
		select {
		case err := <-result:
			if err == nil {
				return
			}
		case <-time.After(searchDelay):
		}
		r.search(ctx, addresses)
	})
	return func(err error) { result <- err }
}

// nextAddresses returns those for the next attempt. If there is none, the caller must end.
func (r *round) nextAddresses(c *contact) (addresses []ma.Multiaddr, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	c.asking = c.answer == nil && len(c.untried) > 0
	if !c.asking {
		return nil, false
	}

	addresses = c.untried[0]
	c.untried = c.untried[1:]
	return addresses, true
}

// record stores the result of an attempt. The answers of voters limit how long the round waits for other nodes.
func (r *round) record(c *contact, got *answer, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	c.answer = got
	c.err = err
	if got == nil || got.next == nil {
		return
	}

	r.heard()

	// The voters that the client knows must get their time to contradict a new key.
	if got.hasNewKey {
		return
	}

	// Without a majority, a silent address would otherwise cost one timeout for each dial, search and hint.
	time.AfterFunc(connectTimeout, r.stopKnown)

	r.voters++
	if 2*r.voters > got.next.voterCount() {
		time.AfterFunc(r.grace, r.stopKnown)
	}
}

// followHints asks the voters that a response names. A read replica leads to its voters in this way. One stranger
// cannot lead to another's hints, or a round might never end.
func (r *round) followHints(ctx context.Context, got *answer, sender lead) {
	from := leadStranger
	if got.next != nil {
		from = leadVoter
	} else if sender == leadStranger {
		return
	}

	for _, h := range got.Voters {
		if len(h.Node) == len(federation.Key{}) {
			r.add(ctx, peer.AddrInfo{ID: p2p.PeerID(federation.Key(h.Node)), Addrs: p2p.Dialable(h.Addresses)}, from)
		}
	}
}

// ask connects to a node, and reads the changes that the client lacks.
func (r *round) ask(ctx context.Context, node peer.AddrInfo, from lead) (*answer, error) {
	finder := r.finder
	defer finder.hold(node.ID, lingerIdle)()

	isStranger := from == leadAddress || from == leadStranger
	if isStranger {
		var cancel context.CancelFunc
		ctx, cancel = withGrace(ctx, r.unheard, downloadTimeout, strangerGrace)
		defer cancel()
	}

	dial := ctx
	if from == leadKnown {
		dial = r.known
	}
	if err := finder.dial(dial, node); err != nil {
		return nil, err
	}

	res, err := askHead(ctx, finder.host, node.ID, finder.history.known())
	if err != nil {
		return nil, err
	}
	if res.Head.isSigned(finder.history.region) || finder.isExemptFromKey(finder.history, node.ID, &res.Head) {
		if res.Changes, err = r.download(ctx, node.ID, &res.Head, isStranger); err != nil {
			return nil, err
		}
	}

	verdict := finder.evaluate(finder.history, node.ID, res)
	got := &answer{response: res, verdict: verdict, id: node.ID, addresses: node.Addrs}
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

// download returns the changes of a head, from the first one that the client lacks.
func (r *round) download(ctx context.Context, id peer.ID, named *head, isStranger bool) (changes []change, err error) {
	// A round waits for all nodes, so one that only trickles must not hold it for long.
	moving, cancel := progress.WithTimeout(ctx, pageTimeout)
	defer cancel()

	if isStranger {
		r.downloads.Add(1)
		defer r.downloads.Add(-1)
	}

	size := 0
	err = askPages(moving, r.finder.host, id, named, r.finder.history.firstUnseen(named), func(page []change) error {
		changes = append(changes, page...)
		for _, c := range page {
			size += c.size()
		}

		// Anybody can sign a head, so strangers share the memory for one history, in equal parts.
		if isStranger && int64(size) > historyBytesMax/r.downloads.Load() {
			return fmt.Errorf("%v exceeded its share of %d MiB", id, historyBytesMax>>20)
		}
		return nil
	})
	return changes, err
}

// answersOf returns the answers of a round, in a fixed order.
func answersOf(contacts map[peer.ID]*contact) (answers []*answer) {
	for _, id := range slices.Sorted(maps.Keys(contacts)) {
		if got := contacts[id].answer; got != nil {
			answers = append(answers, got)
		}
	}
	return answers
}
