package gossip

import (
	"cmp"
	"context"
	"log/slog"
	"runtime"
	"time"

	pubsub "github.com/libp2p/go-libp2p-pubsub"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/protocol/federation"
)

// Limits. docs/spec/network.md lists them.
const (
	rpcBytesMax          = 256 << 10 // one RPC with all its messages
	controlBytesMax      = 64 << 10  // the control messages of one RPC
	subscriptionsMax     = 64        // subscription changes in one RPC
	topicsMax            = 512       // topics that a node joins: the votes of each region, and its own topics
	peersMax             = 4096      // peers with a record
	peerRecordTTL        = time.Hour // since the peer's last message
	streamsMax           = peersMax
	streamsPerPeerMax    = 4 // one is in use, the others are being replaced
	peerBytesPerSecond   = 2 << 20
	peerBytesBurst       = 8 << 20
	reasonBytesMax       = 200
	outboundQueueMax     = 4096 // messages to one peer
	deliverQueueMax      = 4096
	voterValidateQueue   = 1024
	replicaValidateQueue = 2 * federation.RegionsMax // two certificates per region; empty slots take memory too
	rateMargin           = 4                         // a peer may send this many times the expected rate
	ratePerSecondMin     = 16                        // messages on one topic from one peer
	burstSeconds         = 8                         // a burst may be this many seconds' worth
	ihaveIDsPerSecond    = 2048
	iwantIDsPerSecond    = 64
	graftsPerSecond      = 16 // includes prunes and subscription changes
	controlBurstSeconds  = 4
	resubscribeBurst     = 4
	resubscribeInterval  = time.Minute // between resets that make one peer repeat its subscriptions, after a burst
	ihaveLengthMax       = 1024
	ihaveMessagesMax     = 10
	knownPerSecondMax    = 2 * retransmitsPerSecond // messages from one peer whose payload was validated before
	sampleInterval       = 2 * time.Second          // between two samples of peer behavior
	scoreInterval        = 10 * time.Second         // between two copies of GossipSub's scores
	muteMin              = time.Minute              // the first mute; each further one lasts twice as long
	muteMax              = time.Hour
	probationDuration    = 2 * time.Minute
	outboxEntriesMax     = 1024
	outboxBytesMax       = 8 << 20
	voterHeartbeat       = time.Second
	replicaHeartbeat     = 5 * time.Second // saves traffic, but delays the recovery of what a voter did not relay
	aloneInterval        = time.Minute     // between heartbeats and between samples; see Config.Alone
	historyTime          = 5 * time.Second // how long messages can be requested after they were offered
	voterMeshDegree      = peersMax        // a voter relays to every peer that may be in its mesh
	replicaMeshDegree    = 2               // neighbors that a read replica adds to its mesh if that is empty
	silenceMin           = 90 * time.Second
	linkedSilenceFactor  = 3 // extends the silence limit while a node is connected to another region
)

// The expected load, from which rate limits and scores are derived.
const (
	// HeartbeatInterval is the interval between heartbeats of one node in a small region.
	HeartbeatInterval = 10 * time.Second
	// RosterInterval is the interval between a region's rosters.
	RosterInterval = 30 * time.Second

	digestIntervalMin   = 30 * time.Second
	fullRateRegions     = 25 // up to this many regions publish digests every digestIntervalMin
	checkpointInterval  = time.Second
	regionNodesExpected = 2000 // all send at the full rate until a roster tells them their region's size
	patternsPerSecond   = 4    // in the whole federation
)

// DigestInterval returns the interval between a region's digests, its liveness summaries for the other regions, in a
// federation of n regions. Above 25 regions it grows with n, so that a voter's incoming traffic stays constant.
func DigestInterval(n int) time.Duration {
	return digestIntervalMin * time.Duration((max(n, 1)+fullRateRegions-1)/fullRateRegions)
}

// Result is the outcome of validating a message.
type Result = pubsub.ValidationResult

// The values of Result. Reject lowers the sender's score. It is only for messages that no version of the software, no
// version of the federation document and no clock could make valid; everything else that is unwanted is ignored.
const (
	Accept = pubsub.ValidationAccept // deliver and relay
	Ignore = pubsub.ValidationIgnore // drop
	Reject = pubsub.ValidationReject // drop and penalize the sender
)

// Validation is what a [Handler] returns for a message.
type Validation struct {
	Result Result
	// Origin is the region that signed the message, or empty. An accepted message from another region shows that this
	// node is not isolated.
	Origin string
	// RelayLimit names the relay limit that the message counts against. If it is empty, Origin is used. Messages that
	// others can produce in any number in a region's name need a separate limit, or they could exhaust the region's.
	RelayLimit string
	// Why says what is wrong with a rejected message.
	Why string
	// Delivered says that Validate has already processed an accepted message, so it is only relayed.
	Delivered bool
}

// Message is an accepted message.
type Message struct {
	Topic    Topic
	Payload  []byte // read-only
	Received time.Time
}

// Handler interprets the messages of one kind.
type Handler struct {
	// Validate validates a payload. The result is cached and reused for every sender, so it must not depend on the
	// sender. Validate is called concurrently, and must return within a few milliseconds.
	Validate func(ctx context.Context, t Topic, payload []byte) Validation
	// Deliver receives accepted messages. A single goroutine calls the Deliver functions of all kinds, so it must not
	// block for long. If it is nil, accepted messages are only relayed.
	Deliver func(m Message)
}

// Config configures a [Router].
type Config struct {
	Federation string // its name in the federation document
	Regions    int    // the number of its regions, from which rate limits and scores are derived
	Voter      bool   // a voter relays to many peers, while other nodes save memory and traffic
	Alone      bool   // this node never has peers, so it keeps no mesh and no scores

	// Share interns data, the message with this ID, so that nodes in one process can share its memory. It returns equal
	// bytes, which are read-only. It may be nil.
	Share func(id string, data []byte) []byte

	Logger  *slog.Logger          // default: slog.Default()
	Metrics prometheus.Registerer // nil: no metrics

	// Set by tests only.
	disabled  defenses
	heartbeat time.Duration
}

// defenses names the defenses that a test can switch off, to show that an attack then succeeds.
type defenses struct{ scoring, breaker, rates, peerFilter, resultCache, relayLimits bool }

// withDefaults fills in unset fields. GossipSub's heartbeat is fastest on a voter, slower on a read replica to save
// traffic, and slowest on a node that never has peers.
func (c Config) withDefaults() Config {
	if c.Share == nil {
		c.Share = func(_ string, data []byte) []byte { return data }
	}

	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.Alone {
		c.heartbeat = aloneInterval
	}
	if c.heartbeat == 0 {
		c.heartbeat = replicaHeartbeat
		if c.Voter {
			c.heartbeat = voterHeartbeat
		}
	}

	return c
}

// deliveryShares returns among how many peers the first deliveries of messages to this node are expected to be split. A
// peer's score rewards it relative to that share.
func (c *Config) deliveryShares() int {
	if c.Voter {
		return voterDeliveryShares
	}
	return replicaMeshDegree
}

// validationLimits returns the number of validation workers, and the size of their queue.
func (c *Config) validationLimits() (workers, queue int) {
	if c.Voter {
		return runtime.GOMAXPROCS(0), voterValidateQueue
	}
	return 1, replicaValidateQueue
}

// silenceLimit returns how long a node may receive nothing from other regions before it counts as isolated. The limit
// is at least one and a half times the interval between the liveness digests that each region sends even when idle, and
// longer while the node is still connected to another region.
func (c *Config) silenceLimit(hasForeignConn bool) time.Duration {
	limit := max(silenceMin, 3*DigestInterval(c.Regions)/2)
	if hasForeignConn {
		limit *= linkedSilenceFactor
	}
	return limit
}
