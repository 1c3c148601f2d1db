package gossip

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	pubsub "github.com/libp2p/go-libp2p-pubsub"
	"github.com/libp2p/go-libp2p/core/peer"
)

// Parameters of a peer's score. docs/spec/network.md derives each number.
const (
	gossipThreshold   = -10 // below it, no message IDs are exchanged with the peer
	publishThreshold  = -20 // below it, this node's own messages are not sent to the peer
	graylistThreshold = -40 // below it, everything from the peer is ignored

	topicScoreCap = 10 // the most that a peer can earn; four invalid messages still put it on the graylist

	timeInMeshWeight  = 0.1
	timeInMeshQuantum = time.Minute
	timeInMeshCap     = 10

	firstDeliveriesWorth     = 1.0 // score of a peer that delivers its share of new messages
	firstDeliveriesSharesMax = 3
	voterDeliveryShares      = 128 // about one for each region of a large federation
	firstDeliveriesTTL       = 100 * time.Second
	decayInterval            = 10 * time.Second

	invalidWeight     = -4
	invalidTTL        = 30 * time.Minute
	behaviorWeight    = -10
	behaviorThreshold = 6 // violations of GossipSub's protocol that are not penalized
	behaviorTTL       = 10 * time.Minute
	retainScore       = time.Hour
	lazyPeersPerBeat  = 2 // peers outside a voter's mesh that are offered message IDs at each heartbeat
)

// scoreParams returns the parameters of GossipSub's peer scoring. See "Peer scores" in docs/spec/network.md.
func (r *Router) scoreParams() *pubsub.PeerScoreParams {
	topics := make(map[string]*pubsub.TopicScoreParams)
	for k := range numKinds {
		topics[Topic{Kind: k, Region: r.access.Region()}.fullName(r.cfg.Federation)] = r.cfg.topicScoreParams(k)
	}

	return &pubsub.PeerScoreParams{
		Topics:        topics,
		TopicScoreCap: topicScoreCap,
		AppSpecificScore: func(id peer.ID) (score float64) {
			r.withRecord(id, func(p *peerRecord) { score = p.score(time.Now()) })
			return score
		},
		AppSpecificWeight: 1,
		// A whole region may share one IP address, and access is controlled by key anyway.
		IPColocationFactorWeight:    0,
		IPColocationFactorThreshold: 1,
		BehaviourPenaltyWeight:      behaviorWeight,
		BehaviourPenaltyThreshold:   behaviorThreshold,
		BehaviourPenaltyDecay:       decayFactor(behaviorTTL),
		DecayInterval:               decayInterval,
		DecayToZero:                 0.01,
		RetainScore:                 retainScore,
	}
}

// scoreThresholds returns the scores below which GossipSub exchanges less and less with a peer. The threshold for peer
// exchange (PX) is unreachable, because package p2p chooses the connections.
func scoreThresholds() *pubsub.PeerScoreThresholds {
	return &pubsub.PeerScoreThresholds{
		GossipThreshold: gossipThreshold, PublishThreshold: publishThreshold, GraylistThreshold: graylistThreshold,
		AcceptPXThreshold: 1e9, OpportunisticGraftThreshold: 0.5,
	}
}

// decayFactor returns the factor per decayInterval with which a counter decays to zero within d.
func decayFactor(d time.Duration) float64 {
	return pubsub.ScoreParameterDecayWithBase(d, decayInterval, pubsub.DefaultDecayToZero)
}

// topicScoreParams returns the scoring parameters for a kind of topic. They reward time in the mesh and first
// deliveries, and penalize invalid messages. Missing deliveries (P3, P3b) are not penalized, because in an idle or
// partitioned federation nobody delivers anything.
func (c *Config) topicScoreParams(k Kind) *pubsub.TopicScoreParams {
	decay := decayFactor(firstDeliveriesTTL)

	// share is the steady-state counter of a peer that delivers its share of the expected messages first: a counter
	// that grows by n before each decay converges to n/(1−decay).
	share := max(1, c.expectedRate(k)*decayInterval.Seconds()/float64(c.deliveryShares())/(1-decay))
	return &pubsub.TopicScoreParams{
		TopicWeight:                    1,
		TimeInMeshWeight:               timeInMeshWeight,
		TimeInMeshQuantum:              timeInMeshQuantum,
		TimeInMeshCap:                  timeInMeshCap,
		FirstMessageDeliveriesWeight:   firstDeliveriesWorth / share,
		FirstMessageDeliveriesDecay:    decay,
		FirstMessageDeliveriesCap:      firstDeliveriesSharesMax * share,
		InvalidMessageDeliveriesWeight: invalidWeight,
		InvalidMessageDeliveriesDecay:  decayFactor(invalidTTL),
	}
}

// meshParams returns GossipSub's default parameters with other mesh sizes, limits against floods, and no peer exchange.
func (c *Config) meshParams() pubsub.GossipSubParams {
	params := pubsub.DefaultGossipSubParams()

	// Never prune a mesh for its size; package p2p limits the connections. GossipSub would prune at random, and so
	// could separate a read replica from its voter for a minute.
	params.Dhi = peersMax + 1
	params.Dout = 0
	params.GossipFactor = 0
	if c.Voter {
		params.D = voterMeshDegree
		// Nearly all peers outside a voter's mesh are voters of other regions, which ignore IHAVE (see
		// isMeshCandidate).
		params.Dlazy = lazyPeersPerBeat
	} else {
		params.D = replicaMeshDegree
		// Send IHAVE to all neighbors: a message is offered only once, and any of them may have lost its voter.
		params.Dlazy = peersMax
	}
	params.Dlo = params.D - 1

	// Don't send IDONTWANT for certificates. A node receives few copies of each, and telling every peer not to send
	// more takes as many messages.
	params.IDontWantMessageThreshold = Certificates.rule().bytesMax
	params.HeartbeatInterval = c.heartbeat
	params.HistoryLength = max(2, int((historyTime+c.heartbeat-1)/c.heartbeat))
	params.HistoryGossip = 1 // streams are reliable, so one offer is enough
	params.MaxIHaveLength = ihaveLengthMax
	params.MaxIHaveMessages = ihaveMessagesMax
	params.Connectors = 0
	params.MaxPendingConnections = 1
	return params
}

// PeerStatus is this node's assessment of a peer.
type PeerStatus struct {
	// Score is GossipSub's score, at most 10 seconds old. Useful peers are above 0. Below −10, −20 and −40, this node
	// exchanges less and less with the peer.
	Score float64
	// Muted is true while the circuit breaker blocks all messages from the peer.
	Muted bool
	// Probation is true after a mute, until the peer has behaved for a while.
	Probation bool
	// Why lists the reasons for a low score, worst first.
	Why []string
}

// PeerStatus returns this node's assessment of a peer, or the zero value for an unknown one.
func (r *Router) PeerStatus(id peer.ID) PeerStatus {
	now := time.Now()
	var st PeerStatus
	r.withRecord(id, func(p *peerRecord) {
		st = PeerStatus{
			Score:     p.score(now),
			Muted:     p.isMuted(now),
			Probation: p.isOnProbation(),
			Why:       p.lowScoreReasons(now),
		}
	})
	if all := r.scores.Load(); all != nil {
		if s, ok := (*all)[id]; ok {
			// GossipSub's copy includes an older application score, which the current one above replaces.
			st.Score += s.total - s.application
			st.Why = append(st.Why, s.reasons...)
		}
	}

	return st
}

// peerScore is a copy of GossipSub's score of a peer.
type peerScore struct {
	total       float64
	application float64 // the part that peerRecord.score contributed
	reasons     []string
}

// copyScores stores a snapshot of GossipSub's scores for [Router.PeerStatus] and the metrics. GossipSub calls it every
// scoreInterval.
func (r *Router) copyScores(all map[peer.ID]*pubsub.PeerScoreSnapshot) {
	scores := make(map[peer.ID]peerScore, len(all))
	for p, s := range all {
		scores[p] = peerScore{total: s.Score, application: s.AppSpecificScore, reasons: r.penaltyReasons(s)}
	}
	r.scores.Store(&scores)
}

// penaltyReasons explains GossipSub's own penalties for display: invalid messages (P4) and protocol violations (P7).
func (r *Router) penaltyReasons(s *pubsub.PeerScoreSnapshot) []string {
	var reasons []string
	for name, t := range s.Topics {
		if n := t.InvalidMessageDeliveries; n >= 0.1 { // a smaller count has all but decayed
			topic := strings.TrimPrefix(name, topicPrefix+r.cfg.Federation+"/")
			reasons = append(reasons, fmt.Sprintf("invalid messages on %s: %.1f after decay, score −%.0f",
				topic, n, -invalidWeight*n*n))
		}
	}

	slices.Sort(reasons)
	if over := s.BehaviourPenalty - behaviorThreshold; over > 0 {
		reasons = append(reasons, fmt.Sprintf(
			"offered messages that it did not send, or rejoined meshes too soon: %.1f after decay, score −%.0f",
			s.BehaviourPenalty, math.Abs(behaviorWeight)*over*over))
	}
	return reasons
}

// countMutedAndOnProbation returns how many peers are muted and how many are on probation.
func (r *Router) countMutedAndOnProbation() (counts [2]int) {
	now := time.Now()
	r.peers.mu.Lock()
	defer r.peers.mu.Unlock()

	for _, p := range r.peers.records {
		switch {
		case p.isMuted(now):
			counts[0]++
		case p.isOnProbation():
			counts[1]++
		}
	}

	return counts
}

// countScores returns a histogram of the peers' scores. Its buckets are: at least 0, at least gossipThreshold, at least
// publishThreshold, at least graylistThreshold, and below that.
func (r *Router) countScores() (counts [5]int) {
	all := r.scores.Load()
	if all == nil {
		return counts
	}

	for _, s := range *all {
		level := 0
		for _, threshold := range [...]float64{0, gossipThreshold, publishThreshold, graylistThreshold} {
			if s.total >= threshold {
				break
			}
			level++
		}
		counts[level]++
	}

	return counts
}
