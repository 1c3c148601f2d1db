package gossip

import (
	"context"
	"log/slog"
	"time"

	pubsub "github.com/libp2p/go-libp2p-pubsub"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/internal/instrument"
)

// metrics holds the router's counters. Gauges are computed when they are read.
type metrics struct {
	results       *prometheus.CounterVec // kind, verdict
	published     *prometheus.CounterVec // kind
	retransmitted *prometheus.CounterVec // kind
	noSubscribers *prometheus.CounterVec // kind
	dropped       *prometheus.CounterVec // reason
	offenses      *prometheus.CounterVec // offense
	duplicates    prometheus.Counter
	sent          prometheus.Counter
	received      prometheus.Counter
	grafts        prometheus.Counter
	prunes        prometheus.Counter
	mutes         prometheus.Counter
}

// newMetrics registers the router's counters and gauges, and returns the counters.
func newMetrics(r *Router) *metrics {
	s := instrument.New(r.cfg.Metrics, "bizra_gossip", nil)
	r.registerGauges(s)
	counters := &metrics{
		results: s.Counters("messages_total",
			"Distinct messages received, by topic kind and verdict. "+
				"The verdict \"known\" means that the payload was already validated.", "kind", "verdict"),
		published: s.Counters("published_total",
			"Messages published by this node, including reannouncements.", "kind"),
		retransmitted: s.Counters("reannounced_total", "Messages reannounced by this node.", "kind"),
		noSubscribers: s.Counters("published_without_peers_total",
			"Messages published while no connected peer was subscribed to the topic.", "kind"),
		dropped: s.Counters("dropped_total",
			"Messages and RPCs dropped, by reason: muted, unknown_peer, trespass, rate, signed, validate_queue, "+
				"deliver_queue, outbound_queue. The reason \"relay\" counts messages that were delivered but not "+
				"relayed.", "reason"),
		offenses:   s.Counters("offenses_total", "Peer offenses, by kind.", "offense"),
		duplicates: s.Counter("duplicates_total", "Duplicate messages received from other peers."),
		sent:       s.Counter("messages_sent_total", "Copies of messages sent to peers."),
		received:   s.Counter("messages_received_total", "Copies of messages received, including duplicates."),
		grafts:     s.Counter("grafts_total", "Peers added to a mesh."),
		prunes:     s.Counter("prunes_total", "Peers removed from a mesh."),
		mutes:      s.Counter("mutes_total", "Number of times a peer was muted."),
	}

	for _, reason := range []string{
		"muted", "unknown_peer", "trespass", "rate", "signed", "validate_queue", "deliver_queue", "outbound_queue",
		"relay",
	} {
		counters.dropped.WithLabelValues(reason) // shows 0 instead of nothing
	}

	return counters
}

// registerGauges registers the gauges, which are computed when they are read. The outbox holds the messages that this
// node retransmits when a peer may have missed them.
func (r *Router) registerGauges(s *instrument.Set) {
	s.GaugeFunc("outbox_entries", "Number of unexpired announcements in the outbox.", func() float64 {
		n, _, _ := r.outbox.size()
		return float64(n)
	})
	s.GaugeFunc("outbox_bytes", "Total payload size of the announcements in the outbox.", func() float64 {
		_, n, _ := r.outbox.size()
		return float64(n)
	})
	s.GaugeFunc("outbox_evicted", "Announcements evicted because the outbox was full.", func() float64 {
		_, _, n := r.outbox.size()
		return float64(n)
	})
	s.GaugeFunc("deliver_queue", "Number of accepted messages waiting for their handler.", func() float64 {
		return float64(r.deliveries.size())
	})
	s.Flag("local_only", "1 while no messages are arriving from other regions.",
		func() bool { return r.LocalOnly().Local })
	s.GaugeFuncs("peers_restricted", "Number of peers restricted by the circuit breaker, by state.", "state",
		[]string{"muted", "probation"},
		func(i int) float64 { return float64(r.countMutedAndOnProbation()[i]) })
	s.GaugeFuncs("peers_by_score", "Number of peers, by the lowest score threshold they fall below.", "level",
		[]string{"good", "low", "no_gossip", "no_publish", "graylisted"}, func(i int) float64 {
			return float64(r.countScores()[i])
		})
}

// tracer counts GossipSub's events, and protects the connections to mesh peers. GossipSub waits for it, so its methods
// must be quick.
type tracer struct{ r *Router }

var _ pubsub.RawTracer = tracer{}

// CertificateCounts counts the certificates that a node received from its peers.
type CertificateCounts struct {
	Received   uint64 // copies
	Duplicates uint64 // copies of a certificate that the node already had
}

// Certificates returns how many copies of certificates this node received.
func (r *Router) Certificates() CertificateCounts {
	return CertificateCounts{Received: r.certificates.received.Load(), Duplicates: r.certificates.duplicates.Load()}
}

// DuplicateMessage counts a message that was already seen, and charges it to its sender, to detect replays.
func (t tracer) DuplicateMessage(m *pubsub.Message) {
	t.r.metrics.duplicates.Inc()
	if m.GetTopic() == t.r.certificates.topic {
		t.r.certificates.duplicates.Add(1)
	}
	t.r.withRecord(m.ReceivedFrom, func(p *peerRecord) { p.duplicates++ })
}

// RejectMessage counts a message that GossipSub has dropped. Any reason other than a full queue or the validator's
// result counts as an invalid message from its sender.
func (t tracer) RejectMessage(m *pubsub.Message, reason string) {
	switch reason {
	case pubsub.RejectValidationQueueFull, pubsub.RejectValidationThrottled:
		t.r.metrics.dropped.WithLabelValues("validate_queue").Inc()
	case pubsub.RejectValidationFailed, pubsub.RejectValidationIgnored:
		// already counted by recordResult
	default:
		// For example, the message has a GossipSub signature or author. Ours have none, because payloads are signed.
		t.r.metrics.dropped.WithLabelValues("signed").Inc()
		t.r.recordInvalidMessage(m.ReceivedFrom, reason)
	}
}

// DropRPC is called when the queue to a peer was full. The dropped RPC may contain messages from [Router.Announce], so
// it counts a loss, which triggers their retransmission.
func (t tracer) DropRPC(*pubsub.RPC, peer.ID) {
	t.r.metrics.dropped.WithLabelValues("outbound_queue").Inc()
	t.r.lossEvents.Add(1)
}

func (t tracer) SendRPC(rpc *pubsub.RPC, _ peer.ID) {
	t.r.metrics.sent.Add(float64(len(rpc.Publish)))
}

// RecvRPC counts the messages in an incoming RPC, and separately those on the topic of certificates.
func (t tracer) RecvRPC(rpc *pubsub.RPC) {
	t.r.metrics.received.Add(float64(len(rpc.Publish)))
	for _, m := range rpc.Publish {
		if m.GetTopic() == t.r.certificates.topic {
			t.r.certificates.received.Add(1)
		}
	}
}

// Graft protects the connection to a new mesh peer, so that libp2p does not close it to make room for others.
func (t tracer) Graft(p peer.ID, topic string) {
	t.r.metrics.grafts.Inc()
	t.r.host.ConnManager().Protect(p, topic)
}

// Prune undoes [tracer.Graft]. It is also called for each mesh peer when this node leaves a topic.
func (t tracer) Prune(p peer.ID, topic string) {
	t.r.metrics.prunes.Inc()
	t.r.host.ConnManager().Unprotect(p, topic)
}

// OnClosedOutboundStream removes the protections of [tracer.Graft] for all topics. When a stream closes, GossipSub
// removes the peer from all meshes without calling Prune.
func (t tracer) OnClosedOutboundStream(p peer.ID) {
	for k := range numKinds {
		topic := Topic{Kind: k, Region: t.r.access.Region()}
		t.r.host.ConnManager().Unprotect(p, topic.fullName(t.r.cfg.Federation))
	}
}

func (t tracer) ValidateMessage(*pubsub.Message)                      {}
func (t tracer) DeliverMessage(*pubsub.Message)                       {}
func (t tracer) UndeliverableMessage(*pubsub.Message)                 {}
func (t tracer) ThrottlePeer(peer.ID)                                 {}
func (t tracer) Join(string)                                          {}
func (t tracer) Leave(string)                                         {}
func (t tracer) OnNewOutboundStream(peer.ID, protocol.ID)             {}
func (t tracer) SendRPCCompleted(*pubsub.RPC, peer.ID, time.Duration) {}

// closableLogHandler drops log records once ctx is done. GossipSub's goroutines may outlive [Router.Close], and the
// last line of a node's log should be the reason for its exit.
type closableLogHandler struct {
	slog.Handler
	ctx context.Context
}

func (h closableLogHandler) Enabled(ctx context.Context, l slog.Level) bool {
	return h.ctx.Err() == nil && h.Handler.Enabled(ctx, l)
}

func (h closableLogHandler) WithAttrs(a []slog.Attr) slog.Handler {
	return closableLogHandler{h.Handler.WithAttrs(a), h.ctx}
}

func (h closableLogHandler) WithGroup(name string) slog.Handler {
	return closableLogHandler{h.Handler.WithGroup(name), h.ctx}
}
