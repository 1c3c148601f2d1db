package submit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/p2p"
)

const (
	handleTimeout = 12 * time.Second
	relayedMax    = 64 // proofs that a voter relays for one node at the same time
)

// startServer serves [p2p.ProtocolSubmit], on which other nodes forward proofs.
func (q *Queue) startServer() {
	limits := p2p.Limits{
		RequestBytesMax:  submitRequestBytesMax,
		ResponseBytesMax: submitResponseBytesMax,
		ConcurrentMax:    256,
		PerPeerMax:       64,
		Timeout:          handleTimeout,
	}
	q.server = p2p.Serve(q.cfg.Host, q.cfg.Access, p2p.ProtocolSubmit, limits, q.handleRequest)
}

// handleRequest submits the proofs that another node has forwarded, and returns their results. It reports failures in
// the response, and never returns an error.
func (q *Queue) handleRequest(ctx context.Context, from peer.ID, request *submitRequest) (*submitResponse, error) {
	if t := request.TimeoutMillis; t > 0 && t < q.cfg.attemptTimeout.Milliseconds() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(t)*time.Millisecond)
		defer cancel()
	}

	// Only nodes may use this protocol. They forward what their clients have sent, so the name is not marked as a
	// client's, and bad proofs do not get them rejected.
	name := sourceName{name: "peer " + from.String()}
	role := q.cfg.Access.Role(from)

	submit := func(ctx context.Context, request *submitRequest) ([]Result, error) {
		return q.submitPermitted(ctx, from, role, name, request)
	}

	// The request combines the submissions of several clients, which succeed or fail separately.
	if len(request.Parts) > 0 {
		return q.handleParts(ctx, from, request, submit), nil
	}

	outcomes, err := submit(ctx, request)
	if err != nil {
		return &submitResponse{Failure: q.toWireFailure(err)}, nil
	}
	return &submitResponse{Outcomes: toWire(outcomes)}, nil
}

// submitForwarded makes one attempt to commit the proofs that another node has forwarded; that node retries. The leader
// commits them itself. Another voter relays them to the leader if the sender does not know the leader and has at most
// [relayedMax] proofs in flight, or has set Relay. Otherwise it returns [region.ErrNotLeader].
func (q *Queue) submitForwarded(ctx context.Context, name sourceName, request *submitRequest) ([]Result, error) {
	leading := q.isLeader()

	// A sender that knows the leader uses up the hops. One that cannot reach the leader sets Relay, and only then is a
	// large federation document relayed.
	mayRelay := request.Hops < hopsMax && (request.Document == nil || request.Relay)
	switch {
	case request.Hops == 0 || request.Hops > hopsMax:
		return nil, fmt.Errorf("%w: a submission after %d hops, want 1 to %d", ErrTooLarge, request.Hops, hopsMax)
	case len(request.Proofs) == 0:
		return nil, fmt.Errorf("%w: no proofs, expected 1 to %d", ErrTooLarge, ProofsMax)
	case !leading && (!mayRelay || !q.isInRaftConfiguration()):
		return nil, region.NotCommitted(region.ErrNotLeader)
	}

	s, err := q.admit(name, request.Proofs, request.Document)
	if err != nil {
		return nil, err
	}
	defer q.release(s)

	s.decodeCache = DecodedFrom(ctx)
	s.forwardedPart, _ = ctx.Value(partKey{}).(*part)
	s.traces = q.tracesFromRequest(request)
	switch {
	case leading:
		err = q.commitAsLeader(ctx, s)
	case !request.Relay && q.admittedProofsOf(s.source) > relayedMax:
		// Relaying saves the sender a connection for an occasional proof. With this many, it should get a leader hint
		// and connect to the leader.
		err = region.NotCommitted(region.ErrNotLeader)
	default:
		err = q.trySubmit(ctx, s, new(retryState))
	}

	if err != nil {
		return nil, err
	}
	return s.outcomes, nil
}

// admittedProofsOf returns how many proofs of a source are in flight on this node.
func (q *Queue) admittedProofsOf(s *source) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return s.proofs
}

// toWireFailure converts an error for the response to the forwarding node; [wireFailure.toError] converts it back. An
// unrecognized error becomes an unknown outcome.
func (q *Queue) toWireFailure(err error) *wireFailure {
	f := &wireFailure{Code: failUnknown, Detail: truncateDetail(err.Error())}
	var overloaded *region.OverloadedError
	switch {
	case errors.Is(err, region.ErrUnknownOutcome):
		// The code stays failUnknown, whatever else the error wraps.
	case errors.As(err, &overloaded):
		f.Code = failOverloaded
		f.Detail = truncateDetail(overloaded.Reason())
		f.RetryAfterMillis = overloaded.RetryAfter.Milliseconds()
		if errors.Is(err, region.ErrDiskLow) {
			f.Code = failDiskLow
		}
	case errors.Is(err, region.ErrNotLeader):
		f.Code = failNotLeader
		if id := q.RaftLeader(); id != "" && id != q.cfg.Host.ID() {
			f.Leader = id.String()
		}
	case errors.Is(err, ErrTooLarge):
		f.Code = failTooLarge
	case errors.Is(err, region.ErrNotCommitted):
		f.Code = failUnavailable
	}

	return f
}
