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

// A node forwards the submissions of many clients in one request. The receiver treats each as a part of its own, so
// that it can be refused alone. A part that waits for analysis does not hold up the response: it gets a ticket, with
// which the node collects its result in a later request.
const (
	partWaitMax           = 5 * time.Millisecond // for the analysis of a part, before it gets a ticket
	ticketPollIntervalMax = 100 * time.Millisecond
)

// part is one submission of a forwarded request, on the node that has received it.
type part struct {
	cancel context.CancelFunc
	queued onceEvent // it has its place in the order
	slow   onceEvent

	done     chan struct{} // closed when the fields below are set
	outcomes []Result
	err      error
}

// onceEvent happens at most once.
type onceEvent struct {
	once  sync.Once
	fired chan struct{}
}

func (e *onceEvent) fire() { e.once.Do(func() { close(e.fired) }) }

// markQueued and markSlow do nothing for a nil part, which a local submission has.
func (p *part) markQueued() {
	if p != nil {
		p.queued.fire()
	}
}

func (p *part) markSlow() {
	if p != nil {
		p.slow.fire()
	}
}

type partKey struct{}

type ticket struct {
	holder peer.ID
	id     string
}

// submitFunc decides the proofs of a request.
type submitFunc func(context.Context, *submitRequest) ([]Result, error)

// handleParts decides the new parts of a request, and looks up its tickets.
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

// splitParts returns a request for each part, or nil for a part with a ticket.
func (r *submitRequest) splitParts() ([]*submitRequest, error) {
	if err := checkSubmissionSize(r.Proofs); err != nil {
		return nil, err
	}

	errMismatch := fmt.Errorf("%w: the parts of the request do not match its proofs", ErrTooLarge)
	tooMany := len(r.Parts) > ProofsMax || len(r.Traces) > ProofsMax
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

// sliceProofs returns the request with only the proofs from first up to end.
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

// startPart starts a part, which may outlive its request. It returns once the next part cannot overtake it.
func (q *Queue) startPart(ctx context.Context, request *submitRequest, submit submitFunc) *part {
	started := &part{done: make(chan struct{})}
	started.queued.fired = make(chan struct{})
	started.slow.fired = make(chan struct{})

	ctx = context.WithValue(context.WithoutCancel(ctx), partKey{}, started)
	ctx, started.cancel = context.WithCancel(ctx)
	q.wg.Go(func() {
		defer started.cancel()
		defer started.markQueued()
		defer close(started.done)

		// The server survives a panic only on the goroutine of the request.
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

// awaitDoneOrSlow waits until the part is decided or slow.
func (p *part) awaitDoneOrSlow(ctx context.Context) {
	select {
	case <-p.done:
	case <-p.slow.fired:
	case <-ctx.Done():
		p.cancel()
		<-p.done
	}
}

// resultOrTicket returns the result of a new part, or of that with a ticket if asked is nil.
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

// scheduleTicketPoll asks a node after a pause for the result of a submission that has got a ticket. The caller must
// hold mu.
func (q *Queue) scheduleTicketPoll(sub *submission, to peer.ID, id string) {
	if sub.ticketWait > handleTimeout {
		sub.err = region.UnknownOutcome(errResponseTimeout)
		close(sub.done)
		return
	}

	pause := min(max(sub.ticketWait/4, partWaitMax), ticketPollIntervalMax)
	sub.ticketWait += pause
	sub.ticket = id
	sub.waitQueue = nil
	sub.part.markSlow()

	q.wg.Go(func() {
		if q.sleep(q.ctx, pause) {
			q.queueForCall(sub, to)
		}
	})
}
