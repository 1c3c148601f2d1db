package members

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

// Config configures a [Service]. Fields without a default are required.
type Config struct {
	Federation string // its name in the federation document
	Regions    int    // how many regions it has
	Alone      bool   // this node never has peers, so only it reads its heartbeats
	Host       host.Host
	Access     *p2p.Access
	Gossip     *gossip.Router

	Name    string        // of this node, shown to the voters of its region; truncated if too long
	Version string        // of this program, shown to other nodes
	Entries func() uint64 // the size of this node's ledger
	Leading func() bool   // whether this node leads its region
	// StateVersion returns the latest state version that every voter of this node's region supports; see digest. May be
	// nil.
	StateVersion func() int64

	Verify  Verify                // checks signatures; default: ed25519.Verify
	Logger  *slog.Logger          // default: slog.Default()
	Metrics prometheus.Registerer // nil: no metrics

	digestInterval time.Duration // default: follows from Regions; set by tests only
}

func (c Config) withDefaults() Config {
	c.digestInterval = cmp.Or(c.digestInterval, gossip.DigestInterval(c.Regions))
	c.Name = strings.ToValidUTF8(c.Name[:min(len(c.Name), nameBytesMax)], "")
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.StateVersion == nil {
		c.StateVersion = func() int64 { return 0 }
	}
	if c.Verify == nil {
		c.Verify = func(public [32]byte, message, signature []byte) bool {
			return ed25519.Verify(public[:], message, signature)
		}
	}

	return c
}

// Service sends this node's heartbeats and, while it is the leader, its region's digests and rosters. It stores what
// other nodes send. Its methods are safe for concurrent use.
type Service struct {
	cfg           Config
	key           crypto.PrivKey
	nodeKey       federation.Key // public half of key
	heartbeatTask periodic.Task
	digestTask    periodic.Task
	rosterTask    periodic.Task

	rosterLatency, digestLatency prometheus.Observer

	mu    sync.Mutex
	table *table
	seq   uint64 // of this node's last message
}

// New returns a service that tracks which nodes are alive. It registers handlers with the router for the nodes'
// heartbeats, and for the leaders' summaries of them (rosters and digests). Call it before the router starts.
func New(cfg Config) (*Service, error) {
	cfg = cfg.withDefaults()
	if len(cfg.Version) > versionBytesMax {
		return nil, fmt.Errorf("members: Version has %d bytes (limit %d)", len(cfg.Version), versionBytesMax)
	}

	key := cfg.Host.Peerstore().PrivKey(cfg.Host.ID())
	node, err := p2p.NodeKey(cfg.Host.ID())
	if err != nil {
		return nil, fmt.Errorf("members: %w", err)
	}

	s := &Service{cfg: cfg, key: key, nodeKey: node, table: newTable(cfg.digestInterval)}
	s.registerMetrics()
	cfg.Gossip.Handle(gossip.Members, gossip.Handler{Validate: s.validateHeartbeat, Deliver: s.deliverHeartbeat})
	cfg.Gossip.Handle(gossip.Roster, gossip.Handler{Validate: s.validateRoster, Deliver: s.deliverRoster})
	cfg.Gossip.Handle(gossip.Digests, gossip.Handler{Validate: s.validateDigest, Deliver: s.deliverDigest})
	return s, nil
}

// Start starts the periodic heartbeats, and the two liveness summaries that this node sends while it is the leader: a
// digest for the voters of other regions, and a roster for the nodes of its own. Start the router first.
func (s *Service) Start() {
	first := true
	started := time.Now()
	s.heartbeatTask.Start(periodic.Jitter(time.Second), func() time.Duration {
		// A new read replica waits a while for a voter to subscribe. Otherwise nobody would receive its first
		// heartbeat, and it would have no name until the next one.
		mayWait := first && !s.isVoter() && time.Since(started) < gossip.HeartbeatInterval
		if mayWait && !s.cfg.Gossip.HasSubscribers(gossip.Topic{Kind: gossip.Members, Region: s.cfg.Access.Region()}) {
			return time.Second
		}

		const leaving = false
		next := s.sendHeartbeat(leaving)

		// Spread the heartbeats of nodes that started together.
		if first {
			first = false
			next = periodic.Jitter(next)
		}

		s.mu.Lock()
		defer s.mu.Unlock()

		s.table.removeExpired(time.Now())
		return next
	})

	startWhileLeading := func(task *periodic.Task, interval time.Duration, send func()) {
		task.Start(periodic.Jitter(interval), func() time.Duration {
			if s.cfg.Leading() {
				send()
			}
			return interval
		})
	}

	startWhileLeading(&s.digestTask, s.cfg.digestInterval, func() {
		d, _ := s.buildDigest()
		s.signAndPublish(gossip.Topic{Kind: gossip.Digests}, &d)
	})
	startWhileLeading(&s.rosterTask, gossip.RosterInterval, func() {
		d, others := s.buildDigest()
		s.signAndPublish(gossip.Topic{Kind: gossip.Roster, Region: d.Region}, &roster{digest: d, OtherRegions: others})
	})
}

// leaveDelay gives the last heartbeat time to be sent, because GossipSub does not report when that has happened.
const leaveDelay = 200 * time.Millisecond

// Close stops the periodic messages, and announces that this node is leaving. Close the router afterward.
func (s *Service) Close() error {
	s.heartbeatTask.Stop()
	s.digestTask.Stop()
	s.rosterTask.Stop()

	const leaving = true
	s.sendHeartbeat(leaving)

	// GossipSub does not report when it has sent a message, so give it some time.
	_ = periodic.Sleep(context.Background(), leaveDelay)
	return nil
}

// nextSeq returns the next sequence number: the current time in Unix milliseconds, or the last number plus one if that
// is greater. The caller must hold mu.
func (s *Service) nextSeq() uint64 {
	now := uint64(max(0, time.Now().UnixMilli()))

	// If the clock was set far back, restart from it. Other nodes ignore numbers that are too far ahead of their
	// clocks.
	if s.seq > now+uint64(clockDifferenceMax/time.Millisecond) {
		s.seq = 0
	}
	s.seq = max(s.seq+1, now)
	return s.seq
}

// sendHeartbeat publishes a heartbeat to the region's voters, and records it in this node's own table. leaving
// announces that this node is shutting down. It returns the delay until the next one, which grows with the size of the
// region.
func (s *Service) sendHeartbeat(leaving bool) time.Duration {
	now := time.Now()
	s.mu.Lock()
	interval := heartbeatInterval(s.table.regionSize(now))
	if s.cfg.Alone {
		interval = heartbeatIntervalMax
	}

	h := heartbeat{
		EveryMillis: uint32(interval / time.Millisecond), // at most heartbeatIntervalMax
		Federation:  s.cfg.Federation,
		Region:      s.cfg.Access.Region(),
		Node:        s.nodeKey,
		Seq:         s.nextSeq(),
		Leaving:     leaving,
		Name:        s.cfg.Name,
		Version:     s.cfg.Version,
		Entries:     s.cfg.Entries(),
	}
	s.table.addHeartbeat(s.cfg.Host.ID(), &h, now)
	s.mu.Unlock()
	s.signAndPublish(gossip.Topic{Kind: gossip.Members, Region: h.Region}, &h)
	return interval
}

// buildDigest returns a new digest, the summary of which of this region's nodes are alive. It also returns the node
// counts of the other regions, which the leader adds when it sends the summary to its own region as a roster.
func (s *Service) buildDigest() (digest, []regionCounts) {
	now := time.Now()
	version := s.cfg.StateVersion()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropFormerMembers()
	d := s.table.buildDigest(now, func(id peer.ID) bool { return s.cfg.Access.Role(id) == p2p.Voter })
	d.Federation = s.cfg.Federation
	d.Region = s.cfg.Access.Region()
	d.Node = s.nodeKey
	d.Seq = s.nextSeq()
	d.StateVersion = version
	return d, s.table.otherRegions(now)
}

// dropFormerMembers drops the heartbeats of nodes that were removed from the voters or whose access has ended, so that
// they no longer count as alive. The caller must hold mu.
func (s *Service) dropFormerMembers() {
	maps.DeleteFunc(s.table.members, func(id peer.ID, _ *member) bool {
		return id != s.cfg.Host.ID() && s.cfg.Access.Role(id) < p2p.ReadReplica
	})
}

// signAndPublish signs a message with this node's key, and publishes it once. It only logs a failure.
func (s *Service) signAndPublish(t gossip.Topic, m message) {
	payload, err := encodeAndSign(m, s.key)
	if err == nil {
		err = s.cfg.Gossip.Publish(t, payload)
	}
	if err != nil && !errors.Is(err, gossip.ErrClosed) {
		s.cfg.Logger.Debug("members: message not sent", "topic", t.String(), "error", err)
	}
}

// validateMessage decodes a payload into m, and verifies it. It rejects an invalid message, and ignores one of another
// wire version. It accepts a valid message if its sequence number is close to this node's clock, and isAcceptable
// returns true. isAcceptable runs with mu held, and checks that the number is new and that the sender may send the
// message.
func (s *Service) validateMessage(
	t gossip.Topic, payload []byte, m message, isAcceptable func(sender peer.ID, now time.Time) bool,
) gossip.Validation {
	id, err := s.cfg.Verify.decodeAndVerify(payload, m, s.cfg.Federation, t.Region)
	if errors.Is(err, errInvalid) {
		return gossip.Validation{Result: gossip.Reject, Why: err.Error()}
	}
	if err != nil {
		return gossip.Validation{Result: gossip.Ignore}
	}

	region, seq := m.origin()
	s.mu.Lock()
	defer s.mu.Unlock()

	if now := time.Now(); isAcceptable(id, now) && isFresh(seq, now) {
		return gossip.Validation{Result: gossip.Accept, Origin: region}
	}
	return gossip.Validation{Result: gossip.Ignore, Origin: region}
}

// validateHeartbeat accepts a heartbeat if it is from a node of this region, and newer than that node's last one.
func (s *Service) validateHeartbeat(_ context.Context, t gossip.Topic, payload []byte) gossip.Validation {
	var h heartbeat
	return s.validateMessage(t, payload, &h, func(sender peer.ID, now time.Time) bool {
		if !s.table.isNewerHeartbeat(sender, h.Seq, now) {
			return false
		}
		return s.cfg.Access.Role(sender) >= p2p.ReadReplica && h.Region == s.cfg.Access.Region()
	})
}

// validateDigest accepts a digest, a region's summary of which of its nodes are alive, if it is from a voter of the
// region that it describes, and newer than that region's last one.
func (s *Service) validateDigest(_ context.Context, t gossip.Topic, payload []byte) gossip.Validation {
	var d digest
	return s.validateMessage(t, payload, &d, func(sender peer.ID, now time.Time) bool {
		from := s.cfg.Access.Place(sender)
		isVoterOfRegion := (from.Role == p2p.Voter || from.Role == p2p.Foreign) && from.IsInRegion(d.Region)
		return isVoterOfRegion && s.table.isNewerDigest(d.Region, d.Seq, now)
	})
}

// validateRoster accepts a roster, the leader's liveness summary for its own region, if it is from a voter of this
// region, and newer than the last one.
func (s *Service) validateRoster(_ context.Context, t gossip.Topic, payload []byte) gossip.Validation {
	var r roster
	return s.validateMessage(t, payload, &r, func(sender peer.ID, now time.Time) bool {
		return s.table.isNewerRoster(r.Seq, now) && s.cfg.Access.Role(sender) == p2p.Voter
	})
}

// deliverMessage decodes an accepted message, and then calls store with its sender while it holds mu.
func (s *Service) deliverMessage(m gossip.Message, into message, store func(sender peer.ID)) {
	// The router delivers only messages that were validated, so the signature needs no second check.
	if _, err := decodeMessage(m.Payload, into); err != nil {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	store(p2p.PeerID(into.sender()))
}

func (s *Service) deliverHeartbeat(m gossip.Message) {
	var h heartbeat
	s.deliverMessage(m, &h, func(sender peer.ID) { s.table.addHeartbeat(sender, &h, m.Received) })
}

// deliverDigest stores another region's digest, its summary of which of its nodes are alive.
func (s *Service) deliverDigest(m gossip.Message) {
	var d digest
	s.deliverMessage(m, &d, func(peer.ID) {
		if d.Region != s.cfg.Access.Region() { // heartbeats say more about this node's own region
			s.table.addDigest(&d, m.Received)
			s.observeLatency(s.digestLatency, &d, m.Received)
		}
	})
}

// deliverRoster stores a roster, the leader's liveness summary for its own region. On a read replica, it also reports
// the leader's contact with other regions to the router, which needs that to detect isolation.
func (s *Service) deliverRoster(m gossip.Message) {
	var r roster
	s.deliverMessage(m, &r, func(peer.ID) {
		s.table.addRoster(&r, m.Received)
		s.observeLatency(s.rosterLatency, &r.digest, m.Received)
	})
	if s.isVoter() { // a voter receives the other regions' summaries itself
		return
	}

	for _, other := range r.OtherRegions {
		s.cfg.Gossip.SeenRegion(other.Name, m.Received.Add(-time.Duration(other.AgeSeconds)*time.Second))
	}
}

// isVoter reports whether this node is a voter. Only voters receive heartbeats and the liveness summaries of other
// regions.
func (s *Service) isVoter() bool { return s.cfg.Access.Role(s.cfg.Host.ID()) == p2p.Voter }
