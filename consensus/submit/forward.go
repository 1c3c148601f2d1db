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
	connectTimeout      = 2 * time.Second
)

// calls has the submissions for one node. Up to callsMax calls run at the same time. Submissions that arrive meanwhile
// share the next call, because a call costs more than a proof in it. Each node has its own calls, so one that hangs
// does not delay the others. Queue.mu guards the fields.
type calls struct {
	waiting []*submission
	open    int
}

func (q *Queue) forward(ctx context.Context, s *submission, to peer.ID, limit time.Duration) error {
	q.queueForCall(s, to)

	size := sizeOf(s.raw) + len(s.document)
	progress.Sending(ctx, size)
	return q.wait(ctx, s, limit+progress.Allowance(size))
}

func (q *Queue) queueForCall(s *submission, to peer.ID) {
	q.mu.Lock()
	defer q.mu.Unlock()

	c := q.calls[to]
	if c == nil {
		c = &calls{}
		q.calls[to] = c
	}

	c.waiting = append(c.waiting, s)

	// A result is collected even if the caller leaves, because its source pays for it.
	if s.ticket == "" {
		s.queued = &c.waiting
	}
	if c.open < q.cfg.callsMax {
		c.open++
		q.wg.Go(func() { q.forwardAll(to, c) })
	}
}

// forwardAll calls a node until no submission waits for it.
func (q *Queue) forwardAll(to peer.ID, c *calls) {
	for {
		q.mu.Lock()
		load := c.next()
		if len(load) == 0 {
			c.open--
			if c.open == 0 {
				delete(q.calls, to)
			}
			q.mu.Unlock()
			return
		}
		q.mu.Unlock()

		steps, traces := q.traceForward(load, to.String())
		response, err := q.call(to, requestFor(load, traces))
		var outcomes []Result
		if err == nil {
			outcomes, err = response.readParts(load)
		}

		for _, step := range steps {
			trace.End(step, err)
		}
		q.answered(to, load, response, outcomes, err)
	}
}

func requestFor(load []*submission, traces []tracedProofs) *submitRequest {
	request := &submitRequest{Traces: traces}
	for _, s := range load {
		listed := requestPart{Ticket: s.ticket}
		if s.ticket == "" {
			listed.Proofs = uint16(len(s.raw)) //nolint:gosec // at most ProofsMax
			request.Document = s.document
			request.Token = s.token
			request.Proofs = append(request.Proofs, s.raw...)
		}
		request.Parts = append(request.Parts, listed)
	}
	return request
}

// next removes the submissions of the next call: as many as fit, in order. One with a document or a token gets a
// call of its own. The caller must hold mu.
func (c *calls) next() (load []*submission) {
	proofs := 0
	size := 0
	fitsCall := func(s *submission) bool {
		if len(load) == 0 {
			return true
		}
		if s.goesAlone() || load[0].goesAlone() {
			return false
		}
		return proofs+len(s.raw) <= ProofsMax && size+sizeOf(s.raw) <= BytesMax
	}

	left := c.waiting[:0]
	for _, s := range c.waiting {
		if !fitsCall(s) {
			left = append(left, s)
			continue
		}

		s.sent = true
		load = append(load, s)
		proofs += len(s.raw)
		size += sizeOf(s.raw)
	}

	clear(c.waiting[len(left):])
	c.waiting = left
	return load
}

func (s *submission) goesAlone() bool { return s.ticket == "" && (s.document != nil || s.token != "") }

// answered divides the outcomes of a call among its submissions, and ends them.
func (q *Queue) answered(to peer.ID, load []*submission, response *submitResponse, outcomes []Result, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	for i, sub := range load {
		switch {
		case err != nil && sub.ticket != "":
			//nolint:errorlint // not to be taken for region.ErrNotCommitted, because an earlier call had the proofs
			sub.err = fmt.Errorf("%w: collect the result: %v", region.ErrUnknownOutcome, err)
		case err != nil:
			sub.err = err
		case response.Parts[i].Failure != nil:
			sub.err = response.Parts[i].Failure.err()
		case response.Parts[i].Ticket != "":
			q.collect(sub, to, response.Parts[i].Ticket)
			continue
		default:
			n := len(sub.raw)
			sub.outcomes = outcomes[:n:n]
			outcomes = outcomes[n:]
			for at := range sub.outcomes {
				q.chargeOutcome(proof{sub, at}, &sub.outcomes[at])
			}
		}
		close(sub.done)
	}
}

type callFunc func(to peer.ID, request *submitRequest) (*submitResponse, error)

// callNode sends proofs to another node. The call ends with the queue, after attemptTimeout, or when this node's Raft
// no longer considers that node the leader.
func (q *Queue) callNode(to peer.ID, request *submitRequest) (*submitResponse, error) {
	limited, cancel := progress.WithTimeout(q.ctx, q.cfg.attemptTimeout)
	defer cancel()

	ctx, stop := WhileLeader(limited, to, q.RaftLeader)
	defer stop()

	if err := q.connect(ctx, to); err != nil {
		return nil, region.NotCommitted(fmt.Errorf("connect to %v: %w", to, err))
	}

	request.TimeoutMillis = max(1, q.cfg.attemptTimeout.Milliseconds())
	request.Hops = 1
	request.Relay = q.silentVoter() != ""

	// A node that is thought to lead must not forward the proofs again; see [submitRequest].
	named := q.leads.Load()
	isNamedLeader := named != nil && *named == to
	if isNamedLeader || q.RaftLeader() == to {
		request.Hops = hopsMax
	}
	return exchange(ctx, q.cfg.Host, to, request)
}

// connect connects to a voter. It leaves time to ask another one, and remembers a voter that is out of reach.
func (q *Queue) connect(ctx context.Context, to peer.ID) error {
	if p2p.Connected(q.cfg.Host, to) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()

	err := q.cfg.Host.Connect(ctx, peer.AddrInfo{ID: to})
	if err != nil {
		q.silent.Store(&silence{id: to, until: time.Now().Add(silentFor)})
	}
	return err
}

// WhileLeader returns a context for a call to the leader. It ends when this node's Raft knows another leader or none,
// because the caller should then ask another node: a machine that is down does not even refuse a connection. If Raft
// does not consider the node the leader at first, WhileLeader returns ctx itself.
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
