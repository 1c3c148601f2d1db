package submit

import (
	"context"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/internal/trace"
	"github.com/bizra/bizra/p2p"
)

const (
	leaderWatchInterval = 100 * time.Millisecond
	connectTimeout      = time.Second // a dial to a voter without power gets no response
)

// forwardQueue holds the submissions to be forwarded to one node. Up to Config.callsMax calls run at the same time.
// Submissions that arrive meanwhile share the next call, because a call costs more than a proof in it. Each node has
// its own queue, so one that hangs does not delay the others. Queue.mu guards the fields.
type forwardQueue struct {
	waiting     []*submission
	activeCalls int
	wasLeader   bool // this node's Raft considered that node the leader when the last submission was queued
}

// forward sends a submission to another node and waits for its results.
func (q *Queue) forward(ctx context.Context, s *submission, to peer.ID, timeout time.Duration) error {
	q.queueForCall(s, to)

	// Extend the timeouts by the size. With a fixed limit, a large submission would never arrive on a slow link.
	// The receipts return over the same link, so allow as many bytes for them as for the proofs.
	size := 2*totalBytes(s.raw) + len(s.document)
	progress.Sending(ctx, size)
	return q.awaitResult(ctx, s, timeout+progress.Allowance(size))
}

// queueForCall adds a submission to a node's forward queue, and starts a sending goroutine unless Config.callsMax are
// already running.
func (q *Queue) queueForCall(s *submission, to peer.ID) {
	isLeader := q.RaftLeader() == to

	q.mu.Lock()
	defer q.mu.Unlock()

	fq := q.forwardQueues[to]
	if fq == nil {
		fq = &forwardQueue{}
		q.forwardQueues[to] = fq
	}

	fq.waiting = append(fq.waiting, s)
	fq.wasLeader = isLeader

	// waitQueue lets a caller that stops waiting remove the submission. One with a ticket was already delivered, and
	// only polls for its results. It stays queued, because those results count against its sender's rate limit.
	if s.ticket == "" {
		s.waitQueue = &fq.waiting
	}
	if fq.activeCalls < q.cfg.callsMax {
		fq.activeCalls++
		q.wg.Go(func() { q.drainForwardQueue(to, fq) })
	}
}

// drainForwardQueue sends the submissions in a node's forward queue, one batch per call, until the queue is empty. The
// last goroutine to finish removes the queue.
func (q *Queue) drainForwardQueue(to peer.ID, fq *forwardQueue) {
	for {
		q.mu.Lock()
		batch := fq.takeBatch()
		if len(batch) == 0 {
			fq.activeCalls--
			if fq.activeCalls == 0 {
				delete(q.forwardQueues, to)
			}
			q.mu.Unlock()
			return
		}
		wasLeader := fq.wasLeader
		q.mu.Unlock()

		// The leader was lost while the batch waited. If it is silent, nothing but the timeout would end a call to it.
		if wasLeader && q.RaftLeader() != to {
			q.handleForwardResponse(to, batch, nil, nil, region.NotCommitted(region.ErrNotLeader))
			continue
		}

		spans, traces := q.traceForward(batch, to.String())
		response, err := q.sendRequest(to, newForwardRequest(batch, traces))
		var outcomes []Result
		if err == nil {
			outcomes, err = response.decodePartOutcomes(batch)
		}

		for _, span := range spans {
			trace.End(span, err)
		}
		q.handleForwardResponse(to, batch, response, outcomes, err)
	}
}

// newForwardRequest returns a request with one part for each submission in batch. A part has the submission's proofs
// or, if an earlier request has delivered them, the ticket with which to poll for their results.
func newForwardRequest(batch []*submission, traces []tracedProofs) *submitRequest {
	request := &submitRequest{Traces: traces}
	for _, s := range batch {
		listed := requestPart{Ticket: s.ticket}
		if s.ticket == "" {
			listed.Proofs = uint16(len(s.raw)) //nolint:gosec // at most ProofsMax

			// These apply to the whole request, so a submission that has either is alone in its batch.
			request.Document = s.document
			request.Token = s.token
			request.Proofs = append(request.Proofs, s.raw...)
		}
		request.Parts = append(request.Parts, listed)
	}
	return request
}

// takeBatch removes the submissions for the next call from the queue: all that fit, in order. One with a federation
// document or an access token gets a call of its own, because those apply to a whole request. The caller must hold
// Queue.mu.
func (fq *forwardQueue) takeBatch() (batch []*submission) {
	proofs := 0
	size := 0
	fitsCall := func(s *submission) bool {
		if len(batch) == 0 {
			return true
		}
		if s.needsOwnCall() || batch[0].needsOwnCall() {
			return false
		}
		return proofs+len(s.raw) <= ProofsMax && size+totalBytes(s.raw) <= BytesMax
	}

	remaining := fq.waiting[:0]
	for _, s := range fq.waiting {
		if !fitsCall(s) {
			remaining = append(remaining, s)
			continue
		}

		s.mayBeCommitted = true
		batch = append(batch, s)
		proofs += len(s.raw)
		size += totalBytes(s.raw)
	}

	clear(fq.waiting[len(remaining):])
	fq.waiting = remaining
	return batch
}

// needsOwnCall reports whether the submission cannot share a request, because a request's federation document and
// access token apply to all its proofs. One with a ticket only polls for its results, and sends neither.
func (s *submission) needsOwnCall() bool {
	return s.ticket == "" && (s.document != nil || s.token != "")
}

// handleForwardResponse finishes the submissions of a call with their results, or with the call's error. The response
// has one part for each submission, and outcomes has the results of the completed ones, in order. A submission that is
// not finished yet gets a ticket instead, stays open, and polls with that ticket later.
func (q *Queue) handleForwardResponse(
	to peer.ID, batch []*submission, response *submitResponse, outcomes []Result, err error,
) {
	q.mu.Lock()
	defer q.mu.Unlock()

	for i, sub := range batch {
		switch {
		case err != nil && sub.ticket != "":
			//nolint:errorlint // must not match region.ErrNotCommitted: an earlier call delivered the proofs
			sub.err = fmt.Errorf("%w: collect the result: %v", region.ErrUnknownOutcome, err)
		case err != nil:
			sub.err = err
		case response.Parts[i].Failure != nil:
			sub.err = response.Parts[i].Failure.toError()
		case response.Parts[i].Ticket != "":
			q.scheduleTicketPoll(sub, to, response.Parts[i].Ticket)
			continue
		default:
			n := len(sub.raw)
			sub.outcomes = outcomes[:n:n]
			outcomes = outcomes[n:]
			for index := range sub.outcomes {
				q.chargeOutcome(proofRef{sub, index}, &sub.outcomes[index]) // for the sender's limit on bad proofs
			}
		}
		close(sub.done)
	}
}

type sendFunc func(to peer.ID, request *submitRequest) (*submitResponse, error)

// callNode forwards a request with proofs to another node and returns its response. The call is canceled when the queue
// closes, after Config.attemptTimeout, or when this node's Raft no longer considers that node the leader.
func (q *Queue) callNode(to peer.ID, request *submitRequest) (*submitResponse, error) {
	timeoutCtx, cancel := progress.WithTimeout(q.ctx, q.cfg.attemptTimeout)
	defer cancel()

	ctx, stop := WhileLeader(timeoutCtx, to, q.RaftLeader)
	defer stop()

	if err := q.connectToVoter(ctx, to); err != nil {
		return nil, region.NotCommitted(fmt.Errorf("connect to %v: %w", to, err))
	}

	request.TimeoutMillis = max(1, q.cfg.attemptTimeout.Milliseconds())
	request.Hops = 1

	// If a voter has recently not responded, it may be the leader, which this node could then reach only through
	// another voter. Ask the receiver to relay the proofs, however many there are.
	request.Relay = q.unresponsiveVoter() != ""

	// Use up the hops, so that the supposed leader does not forward the proofs again. Otherwise, two nodes that each
	// consider the other the leader would pass them back and forth.
	cached := q.cachedLeader.Load()
	isCachedLeader := cached != nil && *cached == to
	if isCachedLeader || q.RaftLeader() == to {
		request.Hops = hopsMax
	}
	return roundTrip(ctx, q.cfg.Host, to, request)
}

// connectToVoter dials a voter unless it is already connected. Its short timeout leaves time to try another voter.
func (q *Queue) connectToVoter(ctx context.Context, to peer.ID) error {
	if p2p.Connected(q.cfg.Host, to) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()

	return q.cfg.Host.Connect(ctx, peer.AddrInfo{ID: to})
}

// WhileLeader returns a context for a call to the leader, which is canceled as soon as leader no longer returns to. The
// caller can then try another node instead of waiting for a timeout: a machine that is down does not even refuse a
// connection. If to is not the leader at the start, WhileLeader returns ctx itself. The caller must call stop.
func WhileLeader(ctx context.Context, to peer.ID, leader func() peer.ID) (_ context.Context, stop func()) {
	if leader() != to {
		return ctx, func() {}
	}

	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)

		tick := time.NewTicker(leaderWatchInterval)
		defer tick.Stop()

		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
				if leader() != to {
					cancel()
				}
			}
		}
	}()

	return ctx, func() {
		cancel()
		<-done
	}
}
