package attester

import (
	"log/slog"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
)

// The token bucket that limits this node's gossip on each topic. Gossip reaches every node, and its rate limits assume
// one checkpoint per region and second.
const (
	gossipInterval = 800 * time.Millisecond // below the interval of periodic checkpoints, so that those always fit
	gossipBurst    = 4
)

// DispatcherConfig configures a [Dispatcher]. All fields are required.
type DispatcherConfig struct {
	Host   host.Host
	Access *p2p.Access
	// Gossip passes a message to gossip, which may lose it. It is called concurrently.
	Gossip func(topic attest.Topic, data []byte) error
	// Deliver is called with each message that another region has sent directly. The message is not verified yet.
	// Deliver must not block.
	Deliver func(data []byte)
	// Muted is [Config.Muted]. It also drops the messages that are waiting for gossip.
	Muted  func() bool
	Logger *slog.Logger
}

// Dispatcher sends a voter's attestation messages by gossip, and directly to other regions' leaders. It is safe for
// concurrent use.
//
// Messages go to gossip while their topic has tokens. Beyond that, only the latest message of each topic waits for the
// next token. Checkpoints and votes that come faster than the periodic ones also go directly to the leaders that need
// them. The direct path only reduces latency, so it may lose messages (decision 0051).
type Dispatcher struct {
	cfg       DispatcherConfig
	direct    *directPath
	flushTask periodic.Task

	mu     sync.Mutex // guards topics, and their fields
	topics map[attest.Topic]*topicBudget
}

// topicBudget is the rate limit of one gossip topic.
type topicBudget struct {
	limiter *rate.Limiter
	pending []byte // the latest message, if it is waiting for a token
}

// NewDispatcher starts a dispatcher, which sends attestation messages by gossip and directly to other regions' leaders.
// It serves [p2p.ProtocolDirect] until Close.
func NewDispatcher(cfg DispatcherConfig) *Dispatcher {
	d := &Dispatcher{cfg: cfg, direct: newDirectPath(cfg), topics: map[attest.Topic]*topicBudget{}}
	d.flushTask.Start(flushIdleInterval, d.flushPending)
	return d
}

// Close stops the dispatcher and waits for its goroutines. Waiting messages are lost.
func (d *Dispatcher) Close() error {
	d.flushTask.Stop()
	return d.direct.close()
}

// Publish passes a message to gossip now, or holds it until its topic's rate limit has a token. Only the latest held
// message is kept. If the topic has more messages than periodic checkpoints explain, it also sends the message directly
// to the leaders that need it. It implements [Config.Publish].
func (d *Dispatcher) Publish(topic attest.Topic, data []byte) error {
	// Evidence of equivocation bypasses the limit: it is rare, and a later message must not replace it.
	if topic.Name == attest.TopicEvidence {
		return d.cfg.Gossip(topic, data)
	}

	granted, busy := d.takeToken(topic, data)
	if busy {
		d.sendDirectly(topic, data)
	}
	if !granted {
		return nil
	}
	return d.cfg.Gossip(topic, data)
}

// sendDirectly sends a message to other regions' leaders without gossip. A cosignature or refusal (the votes topic)
// goes to the region whose checkpoint it is about, and a checkpoint to all other regions. It ignores other messages.
func (d *Dispatcher) sendDirectly(topic attest.Topic, data []byte) {
	switch topic.Name {
	case attest.TopicVotes:
		d.direct.send(topic.Region, data)
	case attest.TopicCheckpoints:
		for _, region := range d.cfg.Access.ForeignRegions() {
			d.direct.send(region, data)
		}
	}
}

// takeToken takes a token from the topic's gossip rate limit, and reports whether one was available. If not, it stores
// the message until the next token. In both cases, the message supersedes any pending one. busy reports whether the
// topic has more messages than periodic checkpoints explain.
func (d *Dispatcher) takeToken(topic attest.Topic, data []byte) (granted, busy bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	budget := d.topics[topic]
	if budget == nil {
		budget = &topicBudget{limiter: rate.NewLimiter(rate.Every(gossipInterval), gossipBurst)}
		d.topics[topic] = budget
	}

	// With only periodic messages, the bucket is full again each time. Half a token allows for jitter.
	busy = budget.limiter.Tokens() < gossipBurst-0.5
	if budget.limiter.Allow() {
		budget.pending = nil
		return true, busy
	}

	budget.pending = data
	d.flushTask.RunWithin(budget.timeUntilToken())
	return false, busy
}

// timeUntilToken returns the time until the topic has its next token.
func (b *topicBudget) timeUntilToken() time.Duration {
	missing := 1 - b.limiter.Tokens()
	return time.Duration(missing*float64(gossipInterval)) + time.Millisecond // rounds up
}

const flushIdleInterval = time.Hour // or until a message is pending

// flushPending gossips the messages that the rate limit has held back and now allows. It drops them if the node is
// muted, because its region has lost entries and must send no signatures. It returns the time until the next call.
func (d *Dispatcher) flushPending() time.Duration {
	due, next := d.takeDueMessages()
	if d.cfg.Muted() {
		return next
	}

	for _, p := range due {
		if err := d.cfg.Gossip(p.Topic, p.Data); err != nil {
			d.cfg.Logger.Debug("can't publish a message", "topic", p.Topic.Name, "region", p.Topic.Region, "error", err)
		}
	}
	return next
}

// takeDueMessages removes and returns the messages that their topics' rate limits have held back and now allow, and
// takes a token for each. next is the time until the next of the remaining messages is due.
func (d *Dispatcher) takeDueMessages() (due []attest.Publish, next time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()

	next = flushIdleInterval
	for topic, budget := range d.topics {
		switch {
		case budget.pending == nil:
		case budget.limiter.Allow():
			due = append(due, attest.Publish{Topic: topic, Data: budget.pending})
			budget.pending = nil
		default:
			next = min(next, budget.timeUntilToken())
		}
	}
	return due, next
}
