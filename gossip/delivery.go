package gossip

import (
	"sync"

	"github.com/bizra/bizra/internal/periodic"
)

// deliveryQueue holds accepted messages until their handler has time. It is a slice because a channel of this capacity
// takes its memory even while it is empty. Its worker runs only while messages wait: the simulator runs ten thousand
// routers.
type deliveryQueue struct {
	max int

	mu      sync.Mutex
	waiting []Message
	working bool
	closed  bool
}

func (q *deliveryQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
}

func (q *deliveryQueue) size() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting)
}

// enqueue reports whether the message will be delivered or has no handler that wants it.
func (r *Router) enqueue(m Message) bool {
	if r.handlers[m.Topic.Kind].Deliver == nil {
		return true
	}

	q := &r.deliveries
	q.mu.Lock()
	defer q.mu.Unlock()

	if len(q.waiting) >= q.max {
		r.metrics.dropped.WithLabelValues("deliver_queue").Inc()
		return false
	}

	q.waiting = append(q.waiting, m)
	if !q.working && !q.closed {
		q.working = true
		r.wg.Go(r.deliver)
	}
	return true
}

// deliver is the worker: it calls the handlers until no message waits.
func (r *Router) deliver() {
	periodic.GrowStack()

	q := &r.deliveries
	for r.ctx.Err() == nil {
		q.mu.Lock()
		if len(q.waiting) == 0 {
			q.waiting = nil
			q.working = false
			q.mu.Unlock()
			return
		}

		m := q.waiting[0]
		q.waiting[0] = Message{}
		q.waiting = q.waiting[1:]
		q.mu.Unlock()
		r.handlers[m.Topic.Kind].Deliver(m)
	}
}
