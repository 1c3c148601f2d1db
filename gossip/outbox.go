package gossip

import (
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/internal/periodic"
)

// Retransmission starts retransmitDelayMin to retransmitDelayMax after the reason for it was noticed, at random, so
// that the neighbors of a new node do not all send at once.
const (
	retransmitDelayMin   = 1500 * time.Millisecond
	retransmitDelayMax   = 2500 * time.Millisecond
	retransmitsPerSecond = 16
	retransmitIdle       = time.Hour // until woken
)

// outbox holds this node's announcements for retransmission, until they expire.
type outbox struct {
	mu      sync.Mutex
	entries []*announcement // oldest first
	bytes   int
	evicted uint64
}

type announcement struct {
	topic      Topic
	payload    []byte
	expiry     time.Time
	attempt    uint8
	lossEvents uint64 // Router.lossEvents when this was last published
}

// Announce publishes a payload, and retransmits it whenever a peer may have missed it: when a peer subscribes, or after
// a full queue has dropped messages. It stops at the given time, or earlier if the outbox is full and this is the
// oldest entry. The caller must not modify the payload. Its errors are those of [Router.Publish].
func (r *Router) Announce(t Topic, payload []byte, until time.Time) error {
	// Read the counter first, so that a loss during this publication triggers a retransmission.
	lossEvents := r.lossEvents.Load()
	if err := r.publish(t, 0, payload); err != nil {
		return err
	}
	r.outbox.add(&announcement{topic: t, payload: payload, expiry: until, lossEvents: lossEvents})
	return nil
}

// add appends an announcement, a published message that is kept for retransmission, and evicts the oldest ones while
// the outbox exceeds its limits.
func (o *outbox) add(a *announcement) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.entries = append(o.entries, a)
	o.bytes += len(a.payload)
	for len(o.entries) > outboxEntriesMax || o.bytes > outboxBytesMax {
		o.bytes -= len(o.entries[0].payload)
		o.entries[0] = nil
		o.entries = o.entries[1:]
		o.evicted++
	}
}

func (o *outbox) size() (entries, bytes int, evicted uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.entries), o.bytes, o.evicted
}

// removeExpired drops the messages that need no further retransmission, because their time has passed.
func (o *outbox) removeExpired(now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.entries = slices.DeleteFunc(o.entries, func(a *announcement) bool {
		if now.Before(a.expiry) {
			return false
		}
		o.bytes -= len(a.payload)
		return true
	})
}

// nextRetransmit returns the oldest message that a peer may have missed, and that has attempts left. lossEvents is the
// router's count of occasions for that, such as a new subscriber or a full queue. A message is due if it was last
// published at a lower count. nextRetransmit marks it as published, and increments its attempt number, so that
// GossipSub treats it as a new message.
func (o *outbox) nextRetransmit(lossEvents uint64) (a announcement, ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, a := range o.entries {
		if a.lossEvents < lossEvents && a.attempt < attemptMax {
			a.lossEvents = lossEvents
			a.attempt++
			return *a, true
		}
	}
	return announcement{}, false
}

// scheduleRetransmits schedules the retransmission of this node's announced messages if a peer may have missed them
// since the last call, which lossEvents counts. The delay is random, so that the neighbors of a new node do not all
// send at once.
func (r *Router) scheduleRetransmits() {
	if lossEvents := r.lossEvents.Load(); lossEvents != r.retransmitUpTo.Load() {
		r.retransmitUpTo.Store(lossEvents)
		r.retransmitTask.RunWithin(retransmitDelayMin + periodic.Jitter(retransmitDelayMax-retransmitDelayMin))
	}
}

// retransmitNext retransmits one of this node's announced messages that a peer may have missed, and returns the delay
// until its next run.
func (r *Router) retransmitNext() time.Duration {
	a, ok := r.outbox.nextRetransmit(r.retransmitUpTo.Load())
	if !ok {
		return retransmitIdle
	}
	if err := r.publish(a.topic, a.attempt, a.payload); err != nil && r.ctx.Err() == nil {
		r.cfg.Logger.Debug("failed to repeat an announcement", "topic", a.topic.String(), "error", err)
	}
	r.metrics.retransmitted.WithLabelValues(a.topic.Kind.String()).Inc()
	return time.Second / retransmitsPerSecond
}
