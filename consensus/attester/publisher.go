package attester

import (
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/protocol/federation"
)

// gossipBurst is the number of messages that a topic takes at once, before [federation.GossipInterval] applies.
const gossipBurst = 4

// topicBudget is the rate limit of one gossip topic.
type topicBudget struct {
	limiter *rate.Limiter
	pending []byte // the latest message, if it is waiting for a token
}

// runPublisher passes the queued messages to gossip until the driver stops. While a topic is at its rate limit, only
// its latest message waits. That is the right one, because a region has one checkpoint in flight.
func (d *Driver) runPublisher() {
	budgets := map[attest.Topic]*topicBudget{}
	var nextToken <-chan time.Time
	for {
		select {
		case <-d.ctx.Done():
			return
		case <-nextToken:
		case message := <-d.publishQueue:
			if d.cfg.OnPublish != nil {
				d.cfg.OnPublish(message.Topic)
			}

			// Evidence bypasses the limit: it is rare, and a later message must not replace it.
			if message.Topic.Name == attest.TopicEvidence {
				d.publish(message.Topic, message.Data)
				continue
			}

			if budgets[message.Topic] == nil {
				limiter := rate.NewLimiter(rate.Every(federation.GossipInterval), gossipBurst)
				budgets[message.Topic] = &topicBudget{limiter: limiter}
			}
			budgets[message.Topic].pending = message.Data
		}

		nextToken = d.publishPending(budgets)
	}
}

// publishPending publishes the pending message of each topic that has a token. It returns a channel that fires when the
// first of the remaining messages is due, or nil if none remains.
func (d *Driver) publishPending(budgets map[attest.Topic]*topicBudget) <-chan time.Time {
	var waits []time.Duration
	for topic, budget := range budgets {
		switch {
		case budget.pending == nil:
		case budget.limiter.Allow():
			d.publish(topic, budget.pending)
			budget.pending = nil
		default:
			missingTokens := 1 - budget.limiter.Tokens()
			waits = append(waits, time.Duration(missingTokens*float64(federation.GossipInterval)))
		}
	}

	if len(waits) == 0 {
		return nil
	}
	return time.After(slices.Min(waits) + time.Millisecond) // rounds up
}

// publish passes a message to Config.Publish, unless the driver was muted while the message waited.
func (d *Driver) publish(topic attest.Topic, data []byte) {
	if d.isMuted() {
		return
	}

	if err := d.cfg.Publish(topic, data); err != nil {
		d.metrics.dropped.WithLabelValues("gossip").Inc()
		d.cfg.Logger.Debug("can't publish a message", "topic", topic.Name, "region", topic.Region, "error", err)
	}
}
