package submit

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
)

// A node forwards the submissions of many clients in one request. The receiver handles each as a separate part, so that
// it can be rejected alone. A part that waits for analysis does not hold up the response: it gets a ticket, with which
// the node polls for its result in later requests. Otherwise, one hostile client could delay all clients of that node
// (docs/design/reasons.md#the-leader-analyzes-the-input).
const (
	partWaitMax           = 5 * time.Millisecond // for the analysis of a part, before it gets a ticket
	ticketPollIntervalMax = 100 * time.Millisecond
)

// part is one submission of a forwarded request, on the node that has received it.
type part struct {
	cancel context.CancelFunc
	queued onceEvent // its position in the queue is fixed, so later parts cannot overtake it
	slow   onceEvent // it takes too long, so the response should carry a ticket

	done     chan struct{} // closed when the fields below are set
	outcomes []Result
	err      error
}

// onceEvent is a one-time signal. fire closes the channel fired, and may be called more than once.
type onceEvent struct {
	once  sync.Once
	fired chan struct{}
}

func (e *onceEvent) fire() { e.once.Do(func() { close(e.fired) }) }

// markQueued signals that this part, one of the submissions in a forwarded request, has its place in the queue, so that
// the next one can start without overtaking it. It does nothing for a nil part, which a local submission has.
func (p *part) markQueued() {
	if p != nil {
		p.queued.fire()
	}
}

// markSlow lets the response to a forwarded request be sent without the result of this part, one of its submissions.
// The sender gets a ticket to poll with instead. It does nothing for a nil part.
func (p *part) markSlow() {
	if p != nil {
		p.slow.fire()
	}
}

type partKey struct{}

// ticket identifies an unfinished part. It includes the node that got it, so that no other node can redeem it.
type ticket struct {
	holder peer.ID
	id     string
}

// submitFunc submits the proofs of a request and returns their results.
type submitFunc func(context.Context, *submitRequest) ([]Result, error)

// handleParts serves a request in which a node has forwarded the submissions, or parts, of several clients. It starts
// them in order, and waits until each is done or slow. So that one client cannot delay the others, a slow part gets a
// ticket instead of results, with which the node polls in a later request. For every part, including such polls, the
// response has its results, a failure, or a ticket.
func (q *Queue) handleParts(
	ctx context.Context, from peer.ID, request *submitRequest, submit submitFunc,
) *submitResponse {
	requests, err := request.splitParts()
	if err != nil {
		return &submitResponse{Failure: q.toWireFailure(err)}
	}

	parts := make([]*part, len(requests))
	for i, partRequest := range requests {
		if partRequest != nil {
			parts[i] = q.startPart(ctx, partRequest, submit)
		}
	}

	for _, started := range parts {
		if started != nil {
			started.awaitDoneOrSlow(ctx)
		}
	}

	response := &submitResponse{Parts: make([]partResult, len(parts))}
	for i := range parts {
		var outcomes []Result
		outcomes, response.Parts[i] = q.resultOrTicket(parts[i], ticket{from, request.Parts[i].Ticket})
		response.Outcomes = append(response.Outcomes, toWire(outcomes)...)
	}
	return response
}

// splitParts returns a separate request for each part, or submission, that a node has forwarded in r. It is nil for a
// part with a ticket, which only polls for the result of an earlier request. It returns [ErrTooLarge] if r exceeds a
// limit, or its parts do not add up to its proofs.
func (r *submitRequest) splitParts() ([]*submitRequest, error) {
	if err := checkSubmissionSize(r.Proofs); err != nil {
		return nil, err
	}

	errMismatch := fmt.Errorf("%w: the parts of the request do not match its proofs", ErrTooLarge)
	tooMany := len(r.Parts) > ProofsMax || len(r.Traces) > ProofsMax

	// A forwarded request has made at least one hop, and a federation document belongs to a single submission.
	if tooMany || r.Hops == 0 || (r.Document != nil && len(r.Parts) > 1) {
		return nil, errMismatch
	}

	requests := make([]*submitRequest, len(r.Parts))
	first := 0
	for i, listed := range r.Parts {
		if listed.Ticket != "" {
			continue
		}

		end := first + int(listed.Proofs)
		if end > len(r.Proofs) {
			return nil, errMismatch
		}
		requests[i] = r.sliceProofs(first, end)
		first = end
	}

	if first != len(r.Proofs) {
		return nil, errMismatch
	}
	return requests, nil
}

// sliceProofs extracts one submission from a request that combines several, which Parts lists. It returns a copy with
// only Proofs[first:end], and with the trace spans whose first proof is among them.
func (r *submitRequest) sliceProofs(first, end int) *submitRequest {
	sliced := *r
	sliced.Proofs = r.Proofs[first:end]
	sliced.Parts = nil
	sliced.Traces = nil
	for _, traced := range r.Traces {
		if first <= traced.First && traced.First < end {
			sliced.Traces = append(sliced.Traces, tracedProofs{First: traced.First - first, Step: traced.Step})
		}
	}
	return &sliced
}

// startPart submits one part, a client's submission within a forwarded request, on a new goroutine. It returns once the
// part is queued or done, so that the next part cannot overtake it.
func (q *Queue) startPart(ctx context.Context, request *submitRequest, submit submitFunc) *part {
	started := &part{done: make(chan struct{})}
	started.queued.fired = make(chan struct{})
	started.slow.fired = make(chan struct{})

	// A slow part outlives its request: the sender polls for its result later.
	ctx = context.WithValue(context.WithoutCancel(ctx), partKey{}, started)
	ctx, started.cancel = context.WithCancel(ctx)
	q.wg.Go(func() {
		defer started.cancel()
		defer started.markQueued()
		defer close(started.done)

		// The p2p server recovers from a panic only on the goroutine of the request.
		defer func() {
			if cause := recover(); cause != nil {
				started.err = region.UnknownOutcome(fmt.Errorf("the handler panicked: %v", cause))
			}
		}()

		started.outcomes, started.err = submit(ctx, request)
	})

	<-started.queued.fired
	return started
}

// awaitDoneOrSlow waits until the part, one submission of a forwarded request, is done, or is so slow that the response
// should not wait for it. If ctx ends first, it cancels the part and waits until it is done.
func (p *part) awaitDoneOrSlow(ctx context.Context) {
	select {
	case <-p.done:
	case <-p.slow.fired:
	case <-ctx.Done():
		p.cancel()
		<-p.done
	}
}

// resultOrTicket returns the results or the failure of a part, one submission of a forwarded request, if it is done.
// Otherwise it returns a ticket, a random ID with which the sender polls for them. started is a new part, or nil for a
// poll, whose ticket is key. A new ticket expires after [handleTimeout].
func (q *Queue) resultOrTicket(started *part, key ticket) ([]Result, partResult) {
	if started == nil {
		stored, _ := q.tickets.Load(key)
		started, _ = stored.(*part)
	}
	if started == nil {
		return nil, partResult{Failure: q.toWireFailure(region.UnknownOutcome(errors.New("the ticket has expired")))}
	}

	select {
	case <-started.done:
	default:
		if key.id == "" {
			key.id = rand.Text()
			q.tickets.Store(key, started)
			time.AfterFunc(handleTimeout, func() { q.tickets.Delete(key) })
		}
		return nil, partResult{Ticket: key.id}
	}

	q.tickets.Delete(key)
	if started.err != nil {
		return nil, partResult{Failure: q.toWireFailure(started.err)}
	}
	return started.outcomes, partResult{}
}

// scheduleTicketPoll is called when a node has not finished a forwarded submission, and has returned a ticket, id, with
// which to poll for the result. It queues that poll after a growing delay. Once the ticket must have expired, it
// finishes the submission with an unknown outcome instead. The caller must hold mu.
func (q *Queue) scheduleTicketPoll(sub *submission, to peer.ID, id string) {
	if sub.totalPollDelay > handleTimeout {
		sub.err = region.UnknownOutcome(errResponseTimeout)
		close(sub.done)
		return
	}

	pause := min(max(sub.totalPollDelay/4, partWaitMax), ticketPollIntervalMax)
	sub.totalPollDelay += pause
	sub.ticket = id
	sub.waitQueue = nil          // keep polling even if the caller leaves, because the results count against its limits
	sub.forwardedPart.markSlow() // if this node is relaying, its own response gets a ticket too

	q.wg.Go(func() {
		if q.sleep(q.ctx, pause) {
			q.queueForCall(sub, to)
		}
	})
}
