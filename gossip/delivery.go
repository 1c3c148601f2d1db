package gossip

import (
	"sync"

	"github.com/bizra/bizra/internal/periodic"
)

// deliveryQueue buffers accepted messages for their handlers. It is a slice, because a channel of this capacity would
// take its memory even while empty. Its worker runs only while messages are pending, because the simulator runs ten
// thousand routers in one process.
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

// enqueueDelivery queues a message for its handler, and starts the worker if necessary. It returns false if the message
// is dropped because the queue is full. A kind without a Deliver function counts as delivered.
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

// deliverMessages is the delivery worker. It passes the queued messages to their handlers in order, and exits when the
// queue is empty or the router is closed.
func (r *Router) deliverMessages() {
	periodic.GrowStack() // one step is cheaper than growing repeatedly inside the handlers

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
		q.pending[0] = Message{} // so that the payload can be garbage collected
		q.pending = q.pending[1:]
		q.mu.Unlock()
		r.handlers[m.Topic.Kind].Deliver(m)
	}
}
