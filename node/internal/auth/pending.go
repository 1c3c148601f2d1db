package auth

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
)

// Limits of the pending requests on one voter.
const (
	PendingMax        = 64 // of one role
	PendingPerSiteMax = 16 // of these, from one address
	ReservedMax       = 64 // further places, for fingerprints that operators have named
	// PendingTTL is how long a request stays after it was last repeated, and a place after it was last reserved.
	PendingTTL = 30 * time.Second

	collectTimeout          = 2 * time.Second
	pendingRequestBytesMax  = 64
	pendingResponseBytesMax = 128 << 10
)

// PendingRequest is a key that waits for an operator, and of which the ledger knows nothing.
type PendingRequest struct {
	Key         federation.Key `cbor:"1,keyasint"`
	Role        grant.Role     `cbor:"2,keyasint"`
	Name        string         `cbor:"3,keyasint,omitempty"` // operators read it, so no stranger may choose it
	Owner       string         `cbor:"4,keyasint,omitempty"` // the same
	Address     netip.Addr     `cbor:"5,keyasint"`           // from which it came
	SinceMillis int64          `cbor:"6,keyasint"`           // Unix time; set by [PendingRequests.Add]
}

// Public returns the request as the HTTP API shows it.
func (r PendingRequest) Public() wire.AccessRequest {
	shown := wire.AccessRequest{
		Fingerprint: connect.Fingerprint(r.Key),
		Key:         r.Key.String(),
		Role:        string(r.Role),
		Name:        r.Name,
		Owner:       r.Owner,
		Since:       outcome.Time(r.SinceMillis).String(),
	}
	if r.Address.IsValid() {
		shown.Address = r.Address.String()
	}
	return shown
}

// PendingRequests holds a voter's pending requests in memory. Anybody can fill it, so it is only a convenience for
// listing them: a fingerprint that an operator names gets a place of its own. The zero value is ready for use, and safe
// for concurrent use.
type PendingRequests struct {
	mu       sync.Mutex
	requests map[string]pendingSlot // by fingerprint
	reserved map[string]time.Time   // by fingerprint: when the reservation ends
}

type pendingSlot struct {
	PendingRequest
	ends time.Time
	// extra is true if the request has found no room, and stays only as long as its reservation.
	extra bool
}

// Add lists a request or keeps it listed, if there is room. A full table evicts nobody, so a flood does not displace
// the nodes that were waiting before it.
func (p *PendingRequests) Add(request PendingRequest) {
	fingerprint := connect.Fingerprint(request.Key)
	now := time.Now()

	p.mu.Lock()
	defer p.mu.Unlock()
	p.expire(now)

	place, listed := p.requests[fingerprint]
	if !listed {
		request.SinceMillis = now.UnixMilli()
		place = pendingSlot{PendingRequest: request, extra: !p.hasRoom(request)}
	}
	if _, isReserved := p.reserved[fingerprint]; place.extra && !isReserved {
		return
	}

	place.ends = now.Add(PendingTTL)
	p.requests[fingerprint] = place
}

// hasRoom reports whether the limits allow a further request. The caller holds mu.
func (p *PendingRequests) hasRoom(request PendingRequest) bool {
	ofRole, ofSite := 0, 0
	for _, place := range p.requests {
		if place.extra || place.Role != request.Role {
			continue
		}

		ofRole++
		if p2p.Subnet(place.Address) == p2p.Subnet(request.Address) {
			ofSite++
		}
	}
	return ofRole < PendingMax && ofSite < PendingPerSiteMax
}

// expire removes what has ended. The caller holds mu.
func (p *PendingRequests) expire(now time.Time) {
	if p.requests == nil {
		p.requests = map[string]pendingSlot{}
		p.reserved = map[string]time.Time{}
	}

	maps.DeleteFunc(p.reserved, func(_ string, ends time.Time) bool { return !now.Before(ends) })
	maps.DeleteFunc(p.requests, func(fingerprint string, place pendingSlot) bool {
		_, isReserved := p.reserved[fingerprint]
		return !now.Before(place.ends) || (place.extra && !isReserved)
	})
}

// list returns all requests. With a fingerprint, it returns only that one, and reserves a place for it.
func (p *PendingRequests) list(fingerprint string) (requests []PendingRequest) {
	now := time.Now()

	p.mu.Lock()
	defer p.mu.Unlock()
	p.expire(now)

	_, isReserved := p.reserved[fingerprint]
	if fingerprint != "" && (isReserved || len(p.reserved) < ReservedMax) {
		p.reserved[fingerprint] = now.Add(PendingTTL)
	}

	for listed, place := range p.requests {
		if fingerprint == "" || listed == fingerprint {
			requests = append(requests, place.PendingRequest)
		}
	}
	return requests
}

// pendingQuery is the request of [p2p.ProtocolPending].
type pendingQuery struct {
	Fingerprint string `cbor:"1,keyasint,omitempty"`
}

type pendingList struct {
	Requests []PendingRequest `cbor:"1,keyasint,omitempty"`
}

// Serve responds to [PendingRequests.Collect] on the other voters. The caller must close the server.
func (p *PendingRequests) Serve(h host.Host, access *p2p.Access) *p2p.Server {
	limits := p2p.Limits{RequestBytesMax: pendingRequestBytesMax, ResponseBytesMax: pendingResponseBytesMax}
	handle := func(_ context.Context, _ peer.ID, query *pendingQuery) (*pendingList, error) {
		return &pendingList{Requests: p.list(query.Fingerprint)}, nil
	}
	return p2p.Serve(h, access, p2p.ProtocolPending, limits, handle)
}

// Collect returns the requests on this voter and on the others, oldest first, and the voters that did not respond.
// With a fingerprint, it returns only that request, and every voter reserves a place for it.
func (p *PendingRequests) Collect(
	ctx context.Context, h host.Host, others []peer.ID, fingerprint string,
) (requests []PendingRequest, silent []peer.ID) {
	ctx, cancel := context.WithTimeout(ctx, collectTimeout)
	defer cancel()

	query := &pendingQuery{Fingerprint: fingerprint}
	lists := make([]pendingList, len(others))
	errs := make([]error, len(others))
	var asking sync.WaitGroup
	for i, id := range others {
		asking.Go(func() {
			errs[i] = p2p.CallLimit(ctx, h, id, p2p.ProtocolPending, pendingResponseBytesMax, query, &lists[i])
		})
	}
	asking.Wait()

	all := p.list(fingerprint)
	for i, id := range others {
		if errs[i] != nil {
			silent = append(silent, id)
			continue
		}
		all = append(all, lists[i].Requests...)
	}

	slices.SortFunc(all, func(a, b PendingRequest) int {
		return cmp.Or(cmp.Compare(a.SinceMillis, b.SinceMillis), a.Key.Compare(b.Key))
	})

	// A node with several addresses asks several voters.
	seen := map[federation.Key]bool{}
	for _, request := range all {
		if !seen[request.Key] {
			seen[request.Key] = true
			requests = append(requests, request)
		}
	}
	return requests, silent
}
