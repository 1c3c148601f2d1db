package amend

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

// A recovered region cannot propose its own readmission in its ledger, because the other regions may no longer accept
// its voter. So that voter periodically sends its operators' request to the voters of the other regions. They keep it
// in memory, and show it as a proposed document. Only an approval by their own operators creates a ledger entry.

const (
	// RequestInterval is the time between two calls of [Requester.Send].
	RequestInterval = 5 * time.Second
	// requestTTL is how long a request is kept unless it is resent. It is longer than a round of [Requester.Send] in
	// the largest federation, even if no voter responds.
	requestTTL = 5 * time.Minute

	requestTimeout  = 5 * time.Second // for one voter
	requestCallsMax = 16              // at the same time
	codeRefused     = "refused"
)

type readmissionRequest struct {
	Canonical []byte `cbor:"1,keyasint"` // of a [federation.Readmission]
}

type readmissionResponse struct{}

// Requests holds the readmission requests that this node has received. Set all exported fields. It is safe for
// concurrent use.
type Requests struct {
	Region   string                      // the node's own
	Document func() *federation.Document // the latest that the node knows
	Wall     func() time.Time
	Log      *slog.Logger

	mu     sync.Mutex
	bySlot map[requestSlot]*storedRequest
}

// requestSlot is the key under which one request is stored. A region has one slot for its operators and one for its
// recovery key, so that whoever steals one key cannot displace the other's request.
type requestSlot struct {
	region        string
	byRecoveryKey bool
}

// storedRequest is a verified request, with the next federation document that it asks for.
type storedRequest struct {
	request    *federation.Readmission
	next       *federation.Document
	receivedAt time.Time
}

// Serve receives readmission requests, with which recovered regions ask to rejoin the federation with new keys, until
// the server is closed.
func (q *Requests) Serve(h host.Host, access *p2p.Access) *p2p.Server {
	limits := p2p.Limits{
		RequestBytesMax:       federation.ReadmissionBytesMax + 16, // with its CBOR header
		PerPeerMax:            2,
		PerPeerPerSecond:      1,
		UnauthorizedPerSecond: 1,
		UnauthorizedBurst:     10,

		UnauthorizedRatePerKey: true, // the voter of a recovered region is unknown
	}

	handle := func(_ context.Context, from peer.ID, message *readmissionRequest) (*readmissionResponse, error) {
		if err := q.receiveRequest(from, message.Canonical); err != nil {
			return nil, &p2p.RemoteError{Code: codeRefused, Detail: err.Error()}
		}
		return &readmissionResponse{}, nil
	}
	return p2p.Serve(h, access, p2p.ProtocolReadmission, limits, handle)
}

// receiveRequest parses and verifies a readmission request, with which a recovered region asks to rejoin the federation
// with new keys. It stores the request for this region's operators to approve, unless the same signers have made a
// later one. The error is sent to the peer.
func (q *Requests) receiveRequest(from peer.ID, canonical []byte) error {
	request, err := federation.ParseReadmission(canonical)
	if err != nil {
		return err
	}

	// Accept a request only from the voter that it names. Every region gets a copy, and could otherwise replay it to
	// keep it alive after its region has abandoned it.
	if p2p.PeerID(request.Voter.NodeKey) != from {
		return errors.New("the request must be sent by the voter that it specifies")
	}
	if request.Region == q.Region {
		return errors.New("the request is from this node's own region")
	}

	doc := q.Document()
	region, listed := doc.Region(request.Region)
	if listed && region.LogKey == request.LogKey {
		return nil // it has its new key already, so it was readmitted, and will soon learn that
	}

	next, err := doc.Readmit(request, q.Wall().UnixMilli())
	if err != nil {
		return err
	}

	// Requests signed by operators and by the recovery key have separate slots, so that the thief of one key cannot
	// displace the other's request.
	slot := requestSlot{request.Region, slices.ContainsFunc(request.Signers(), region.IsRecoveryKey)}
	return q.storeRequest(slot, &storedRequest{request: request, next: next, receivedAt: time.Now()})
}

// storeRequest puts a recovered region's verified request to rejoin the federation into its slot, unless that holds one
// with a later signing time. It logs a warning for a new request, but not for a resent one.
func (q *Requests) storeRequest(slot requestSlot, received *storedRequest) error {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.refreshLocked()
	existing := q.bySlot[slot]
	if existing != nil && existing.request.Signed.AtMillis > received.request.Signed.AtMillis {
		return errors.New("another voter has sent a more recently signed request")
	}

	// A request is identified by the new key that it asks for.
	if existing == nil || existing.request.LogKey != received.request.LogKey {
		q.Log.Warn("another region is requesting readmission; run `bizra federation show` for next steps",
			"region", slot.region)
	}

	if q.bySlot == nil {
		q.bySlot = map[requestSlot]*storedRequest{}
	}
	q.bySlot[slot] = received
	return nil
}

// refreshLocked drops the readmission requests (of recovered regions to rejoin the federation) that have expired or are
// no longer valid. If the federation document has changed, it recomputes the next version that each request asks for.
// The caller must hold mu.
func (q *Requests) refreshLocked() {
	doc := q.Document()
	for slot, stored := range q.bySlot {
		var err error
		if stored.next.Previous != doc.Digest() {
			stored.next, err = doc.Readmit(stored.request, q.Wall().UnixMilli())
		}
		if err != nil || time.Since(stored.receivedAt) > requestTTL {
			delete(q.bySlot, slot)
		}
	}
}

// Pending returns the federation documents with which recovered regions have asked to rejoin, sorted by region. The
// caller must not change them.
func (q *Requests) Pending() (documents []*federation.Document) {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.refreshLocked()
	byRegionAndAge := func(a, b *storedRequest) int {
		return cmp.Or(cmp.Compare(a.request.Region, b.request.Region),
			cmp.Compare(a.request.Signed.AtMillis, b.request.Signed.AtMillis))
	}
	for _, stored := range slices.SortedFunc(maps.Values(q.bySlot), byRegionAndAge) {
		documents = append(documents, stored.next)
	}
	return documents
}

// Text returns the canonical form of the federation document with this digest if a pending readmission request asks for
// it, and otherwise nil.
func (q *Requests) Text(digest [32]byte) []byte {
	for _, next := range q.Pending() {
		if next.Digest() == digest {
			return next.Canonical()
		}
	}
	return nil
}

// SendRequest sends a recovered region's request to rejoin the federation to a voter of another region. The host must
// be that of the voter that the request names, or the receiver rejects it.
func SendRequest(ctx context.Context, h host.Host, voter peer.ID, request *federation.Readmission) error {
	// Bypass libp2p's dial backoff, which would not retry a failed address for minutes.
	ctx, cancel := context.WithTimeout(network.WithForceDirectDial(ctx, "no backoff"), requestTimeout)
	defer cancel()

	message := &readmissionRequest{Canonical: request.Canonical()}
	return p2p.Call(ctx, h, voter, p2p.ProtocolReadmission, message, &readmissionResponse{})
}

// Requester sends the readmission request of this node's region. Set all exported fields. It is safe for concurrent
// use.
type Requester struct {
	Request *federation.Readmission
	Host    host.Host
	Access  *p2p.Access
	Log     *slog.Logger

	mu      sync.Mutex
	results map[string]error // of the last round, by region
	reached []string         // the regions that were last logged
}

var errNoVoter = errors.New("no known voters in that region")

// Send sends this recovered region's request to rejoin the federation to every voter of every other region, because
// their operators may query any of them. It waits for all responses; see [Requester.Results].
func (r *Requester) Send(ctx context.Context) {
	var mu sync.Mutex
	results := map[string]error{}
	regions := r.Access.ForeignRegions()
	for _, region := range regions {
		results[region] = errNoVoter
	}

	var calls errgroup.Group
	calls.SetLimit(requestCallsMax)
	for _, region := range regions {
		for _, voter := range r.Access.ForeignVoters(region) {
			calls.Go(func() error {
				err := SendRequest(ctx, r.Host, voter, r.Request)

				mu.Lock()
				defer mu.Unlock()
				results[region] = preferredResult(results[region], err)
				return nil
			})
		}
	}

	_ = calls.Wait() // the errors are in results
	r.recordResults(results)
}

// preferredResult merges the results of two voters of one region. It prefers a success, then a refusal, which has a
// reason, and then the later of two other errors.
func preferredResult(earlier, later error) error {
	_, refused := errors.AsType[*p2p.RemoteError](earlier)
	if earlier == nil || (refused && later != nil) {
		return earlier
	}
	return later
}

// recordResults stores the results of one round of sending the readmission request, for [Requester.Results]. It logs
// the regions that have the request whenever that set changes.
func (r *Requester) recordResults(results map[string]error) {
	reached := slices.DeleteFunc(slices.Sorted(maps.Keys(results)), func(region string) bool {
		return results[region] != nil
	})

	r.mu.Lock()
	defer r.mu.Unlock()

	if !slices.Equal(reached, r.reached) {
		r.Log.Info("readmission request delivered to other regions", "regions", reached)
	}
	r.results = results
	r.reached = reached
}

// Results returns the result of the last round for each other region: nil if one of its voters has the request. The
// caller must not change the map.
func (r *Requester) Results() map[string]error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.results
}
