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

	mu        sync.Mutex
	pending   []Message
	hasWorker bool
	closed    bool
}

func (q *deliveryQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
}

func (q *deliveryQueue) size() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.pending)
}

// enqueueDelivery reports whether the message will be delivered or has no handler that wants it.
func (r *Router) enqueueDelivery(m Message) bool {
	if r.handlers[m.Topic.Kind].Deliver == nil {
		return true
	}

	q := &r.deliveries
	q.mu.Lock()
	defer q.mu.Unlock()

	if len(q.pending) >= q.max {
		r.metrics.dropped.WithLabelValues("deliver_queue").Inc()
		return false
	}

	q.pending = append(q.pending, m)
	if !q.hasWorker && !q.closed {
		q.hasWorker = true
		r.wg.Go(r.deliverMessages)
	}
	return true
}

// deliverMessages is the worker: it calls the handlers until no message waits.
func (r *Router) deliverMessages() {
	periodic.GrowStack()

	q := &r.deliveries
	for r.ctx.Err() == nil {
		q.mu.Lock()
		if len(q.pending) == 0 {
			q.pending = nil
			q.hasWorker = false
			q.mu.Unlock()
			return
		}

		m := q.pending[0]
		q.pending[0] = Message{}
		q.pending = q.pending[1:]
		q.mu.Unlock()
		r.handlers[m.Topic.Kind].Deliver(m)
	}
}
