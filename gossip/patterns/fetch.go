package patterns

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/internal/lru"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/p2p"
)

const (
	wantedMax        = 16 // patterns in one request
	requestBytesMax  = 1 << 10
	responseBytesMax = wantedMax*(gossip.PatternBytesMax+8) + 64
	fetchTimeout     = 10 * time.Second // for one peer; the next fetch continues with what is still missing

	// After a whole store, a peer may fetch one pattern of the maximum size per second.
	servedBytesPerSecond = gossip.PatternBytesMax
	servedBytesBurst     = Max * gossip.PatternBytesMax
	servedPeersMax       = 4096 // whose rates are remembered

	// A peer may keep offering a pattern that this node does not store, for example that of a revoked agent.
	attemptsMax        = 3       // downloads of one pattern from one peer
	attemptEntriesMax  = 4 * Max // size of Fetcher.attempts above which it is reset
	resetAttemptsEvery = 20      // fetches, after which it retries everything
)

var errResponse = errors.New("invalid response")

// request requests patterns by their digests. Without any, it requests the list of the peer's digests.
type request struct {
	Fingerprint [32]byte   `cbor:"1,keyasint"`           // of the caller's store
	Wanted      [][32]byte `cbor:"2,keyasint,omitempty"` // at most wantedMax
}

// response is empty in the usual case, in which both stores are equal.
type response struct {
	Digests   [][32]byte `cbor:"1,keyasint,omitempty"` // at most Max, greatest impact first
	Envelopes [][]byte   `cbor:"2,keyasint,omitempty"` // the wanted ones that the peer still has
}

// Serve lets other nodes fetch the stored patterns (statements that agents share with all nodes) that gossip has not
// delivered to them; see [Fetcher]. The same roles may fetch patterns that receive them by gossip.
func (s *Store) Serve(local host.Host, access *p2p.Access) *p2p.Server {
	limits := p2p.Limits{
		RequestBytesMax:  requestBytesMax,
		ResponseBytesMax: responseBytesMax,
		ConcurrentMax:    64,
		PerPeerMax:       2,
		PerPeerPerSecond: 1,
		PerPeerBurst:     1 + Max/wantedMax, // a whole store
	}

	limiters := lru.New[peer.ID, *rate.Limiter](servedPeersMax)
	handle := func(ctx context.Context, from peer.ID, req *request) (*response, error) {
		res, err := s.handleRequest(ctx, from, req)
		if err != nil || len(res.Envelopes) == 0 {
			return res, err
		}

		limiter, isKnown := limiters.Get(from)
		if !isKnown {
			limiter = rate.NewLimiter(servedBytesPerSecond, servedBytesBurst)
			limiters.Add(from, limiter)
		}

		size := 0
		for _, envelope := range res.Envelopes {
			size += len(envelope)
		}
		if !limiter.AllowN(time.Now(), size) {
			return nil, p2p.ErrBusy
		}
		return res, nil
	}
	return p2p.Serve(local, access, p2p.ProtocolPatterns, limits, handle)
}

// handleRequest serves a node that fetches missing patterns, the statements that agents share with all nodes. It
// returns the signed envelopes of the wanted ones. If none are wanted, it returns the digests of all stored patterns,
// unless the caller's fingerprint, a hash of its own digests, shows that it has the same ones.
func (s *Store) handleRequest(_ context.Context, _ peer.ID, req *request) (*response, error) {
	if len(req.Wanted) > wantedMax {
		detail := fmt.Sprintf("request at most %d patterns at a time", wantedMax)
		return nil, &p2p.RemoteError{Code: "malformed", Detail: detail}
	}

	res := &response{}
	if len(req.Wanted) == 0 {
		digests := s.digests()
		if fingerprint(digests) != req.Fingerprint {
			res.Digests = digests
		}
		return res, nil
	}

	for i, digest := range req.Wanted {
		if slices.Contains(req.Wanted[:i], digest) {
			continue
		}

		_, env, found := s.Get(digest)
		if found && len(env.Canonical()) <= gossip.PatternBytesMax {
			res.Envelopes = append(res.Envelopes, env.Canonical())
		}
	}
	return res, nil
}

// digests returns the digests of all patterns, in an order that is the same on every node.
func (s *Store) digests() [][32]byte {
	s.mu.RLock()
	defer s.mu.RUnlock()

	digests := make([][32]byte, len(s.byImpact))
	for i, stored := range s.byImpact {
		digests[i] = stored.env.Digest()
	}
	return digests
}

// fingerprint returns a hash of a store's digests, with which two nodes can tell whether their stores are equal.
func fingerprint(digests [][32]byte) [32]byte {
	hash := sha256.New()
	for i := range digests {
		hash.Write(digests[i][:])
	}
	return [32]byte(hash.Sum(nil))
}

// Fetcher fetches the patterns that a store lacks, and validates them like those from gossip. Summaries need no
// fetching, because leaders rebroadcast them. It is not safe for concurrent use.
type Fetcher struct {
	Store  *Store
	Host   host.Host
	Access *p2p.Access

	fetchCount int
	attempts   map[offerKey]int // downloads so far
}

// offerKey identifies a pattern that a peer has offered.
type offerKey struct {
	source peer.ID
	digest [32]byte
}

// Fetch fetches the patterns (statements that agents share with all nodes) that gossip has not delivered. It queries
// one of the voters among region, a list of this region's nodes, and rotates to the next one with each call. It also
// queries a random connected voter of another region, because this whole region may have been partitioned. It opens no
// connection.
func (f *Fetcher) Fetch(ctx context.Context, region []peer.ID) error {
	// attempts limits the downloads of each pattern from each peer. Reset it from time to time, to retry them and to
	// bound its size.
	if f.fetchCount%resetAttemptsEvery == 0 || len(f.attempts) > attemptEntriesMax {
		f.attempts = map[offerKey]int{}
	}

	// Fetch only from voters. A read replica cannot check the agents of other regions, so another read replica could
	// replace its whole store with invented patterns.
	voters := slices.DeleteFunc(slices.Clone(region), func(id peer.ID) bool { return f.Access.Role(id) != p2p.Voter })

	var sources []peer.ID
	if len(voters) > 0 {
		sources = append(sources, voters[f.fetchCount%len(voters)])
	}
	f.fetchCount++

	foreign := slices.DeleteFunc(f.Host.Network().Peers(), func(id peer.ID) bool {
		return f.Access.Role(id) != p2p.Foreign
	})
	if len(foreign) > 0 {
		sources = append(sources, foreign[rand.IntN(len(foreign))]) //nolint:gosec // spreads load
	}

	var failures []error
	for _, source := range sources {
		if err := f.fetchFrom(ctx, source); err != nil {
			failures = append(failures, fmt.Errorf("request patterns from %v: %w", source, err))
		}
	}
	return errors.Join(failures...)
}

// fetchFrom requests the digests of a peer's patterns (statements that agents share), and downloads those that the
// store lacks, in batches of wantedMax.
func (f *Fetcher) fetchFrom(parent context.Context, source peer.ID) error {
	ctx, cancel := progress.WithTimeout(network.WithNoDial(parent, "patterns justify no connection"), fetchTimeout)
	defer cancel()

	have := f.Store.digests()
	offer, err := f.sendRequest(ctx, source, &request{Fingerprint: fingerprint(have)})
	if err != nil {
		return err
	}

	// Limit the attempts, because the peer may keep offering a pattern that this node never stores.
	missing := slices.DeleteFunc(offer.Digests, func(digest [32]byte) bool {
		return slices.Contains(have, digest) || f.attempts[offerKey{source, digest}] >= attemptsMax
	})
	for wanted := range slices.Chunk(missing, wantedMax) {
		res, err := f.sendRequest(ctx, source, &request{Wanted: wanted})
		if err != nil {
			return err
		}

		for _, digest := range wanted {
			f.attempts[offerKey{source, digest}]++
		}
		for _, payload := range res.Envelopes {
			if err := f.Store.applyFetched(ctx, payload); err != nil {
				return err
			}
		}
	}
	return nil
}

// sendRequest sends one request, and checks that the response is within its limits.
func (f *Fetcher) sendRequest(ctx context.Context, source peer.ID, req *request) (*response, error) {
	var res response
	if err := p2p.CallLimit(ctx, f.Host, source, p2p.ProtocolPatterns, responseBytesMax, req, &res); err != nil {
		return nil, err
	}

	if len(res.Digests) > Max || len(res.Envelopes) > len(req.Wanted) {
		return nil, fmt.Errorf("%w: %d digests and %d patterns", errResponse, len(res.Digests), len(res.Envelopes))
	}
	return &res, nil
}

// applyFetched validates and stores a fetched payload, as if it had arrived by gossip. It returns an error only for a
// payload that gossip would reject.
func (s *Store) applyFetched(ctx context.Context, payload []byte) error {
	if len(payload) > gossip.PatternBytesMax {
		return fmt.Errorf("%w: %w", errResponse, gossip.ErrTooLong)
	}

	topic := gossip.Topic{Kind: gossip.Patterns}
	validation := s.validateMessage(ctx, topic, payload)
	switch validation.Result {
	case gossip.Reject:
		return fmt.Errorf("%w: %s", errResponse, validation.Why)
	case gossip.Accept:
		s.deliverMessage(gossip.Message{Topic: topic, Payload: payload, Received: time.Now()})
	}
	return nil
}
