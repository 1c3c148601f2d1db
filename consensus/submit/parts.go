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
	sharedWaitMax   = 5 * time.Millisecond // for the analysis of a part, before it gets a ticket
	collectPauseMax = 100 * time.Millisecond
)

// part is one submission of a forwarded request, on the node that has received it.
type part struct {
	cancel context.CancelFunc
	queued event // it has its place in the order
	slow   event

	done     chan struct{} // closed when the fields below are set
	outcomes []Result
	err      error
}

// event happens at most once.
type event struct {
	once     sync.Once
	happened chan struct{}
}

func (e *event) fire() { e.once.Do(func() { close(e.happened) }) }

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

// answerFunc decides the proofs of a request.
type answerFunc func(context.Context, *submitRequest) ([]Result, error)

// answerParts decides the new parts of a request, and looks up its tickets.
func (q *Queue) answerParts(
	ctx context.Context, from peer.ID, request *submitRequest, answer answerFunc,
) *submitResponse {
	requests, err := request.split()
	if err != nil {
		return &submitResponse{Failure: q.failureOf(err)}
	}

	parts := make([]*part, len(requests))
	for i, own := range requests {
		if own != nil {
			parts[i] = q.startPart(ctx, own, answer)
		}
	}

	for _, started := range parts {
		if started != nil {
			started.await(ctx)
		}
	}

	response := &submitResponse{Parts: make([]partResult, len(parts))}
	for i := range parts {
		var outcomes []Result
		outcomes, response.Parts[i] = q.resultOf(parts[i], ticket{from, request.Parts[i].Ticket})
		response.Outcomes = append(response.Outcomes, toWire(outcomes)...)
	}
	return response
}

// split returns a request for each part, or nil for a part with a ticket.
func (r *submitRequest) split() ([]*submitRequest, error) {
	if err := fits(r.Proofs); err != nil {
		return nil, err
	}

	misfit := fmt.Errorf("%w: the parts of the request do not match its proofs", ErrTooLarge)
	tooMany := len(r.Parts) > ProofsMax || len(r.Traces) > ProofsMax
	if tooMany || r.Hops == 0 || (r.Document != nil && len(r.Parts) > 1) {
		return nil, misfit
	}

	requests := make([]*submitRequest, len(r.Parts))
	first := 0
	for i, listed := range r.Parts {
		if listed.Ticket != "" {
			continue
		}

		end := first + int(listed.Proofs)
		if end > len(r.Proofs) {
			return nil, misfit
		}
		requests[i] = r.slice(first, end)
		first = end
	}

	if first != len(r.Proofs) {
		return nil, misfit
	}
	return requests, nil
}

// slice returns the request with only the proofs from first up to end.
func (r *submitRequest) slice(first, end int) *submitRequest {
	own := *r
	own.Proofs = r.Proofs[first:end]
	own.Parts = nil
	own.Traces = nil
	for _, traced := range r.Traces {
		if first <= traced.First && traced.First < end {
			own.Traces = append(own.Traces, tracedProofs{First: traced.First - first, Step: traced.Step})
		}
	}
	return &own
}

// startPart starts a part, which may outlive its request. It returns once the next part cannot overtake it.
func (q *Queue) startPart(ctx context.Context, request *submitRequest, answer answerFunc) *part {
	started := &part{done: make(chan struct{})}
	started.queued.happened = make(chan struct{})
	started.slow.happened = make(chan struct{})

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

		started.outcomes, started.err = answer(ctx, request)
	})

	<-started.queued.happened
	return started
}

// await waits until the part is decided or slow.
func (p *part) await(ctx context.Context) {
	select {
	case <-p.done:
	case <-p.slow.happened:
	case <-ctx.Done():
		p.cancel()
		<-p.done
	}
}

// resultOf returns the result of a new part, or of that with a ticket if asked is nil.
func (q *Queue) resultOf(asked *part, shown ticket) ([]Result, partResult) {
	if asked == nil {
		kept, _ := q.tickets.Load(shown)
		asked, _ = kept.(*part)
	}
	if asked == nil {
		return nil, partResult{Failure: q.failureOf(region.UnknownOutcome(errors.New("the ticket has expired")))}
	}

	select {
	case <-asked.done:
	default:
		if shown.id == "" {
			shown.id = rand.Text()
			q.tickets.Store(shown, asked)
			time.AfterFunc(handleTimeout, func() { q.tickets.Delete(shown) })
		}
		return nil, partResult{Ticket: shown.id}
	}

	q.tickets.Delete(shown)
	if asked.err != nil {
		return nil, partResult{Failure: q.failureOf(asked.err)}
	}
	return asked.outcomes, partResult{}
}

// collect asks a node after a pause for the result of a submission that has got a ticket. The caller must hold mu.
func (q *Queue) collect(sub *submission, to peer.ID, id string) {
	if sub.waited > handleTimeout {
		sub.err = region.UnknownOutcome(errSilent)
		close(sub.done)
		return
	}

	pause := min(max(sub.waited/4, sharedWaitMax), collectPauseMax)
	sub.waited += pause
	sub.ticket = id
	sub.queued = nil
	sub.part.markSlow()

	q.wg.Go(func() {
		if q.sleep(q.ctx, pause) {
			q.queueForCall(sub, to)
		}
	})
}
