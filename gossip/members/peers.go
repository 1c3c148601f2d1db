package members

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/p2p"
)

// PeersMax is the number of peers at which [Service.Peers] stops adding the nodes that digests list.
const PeersMax = 8192

// Peer is what this node knows about another one.
type Peer struct {
	ID            string
	Region        string
	Role          string // relative to this node; a [p2p.Role]'s name
	State         string // a [State]'s name
	SeenMillis    int64  // Unix time of its last heartbeat, or of its region's last summary
	Name, Version string // reported by the peer
	ClockMillis   *int64 // how far its clock was ahead when its last heartbeat arrived; nil without one
	Entries       uint64 // the size of its ledger, as reported by the peer
	Connected     bool
	LatencyMillis float64
	gossip.PeerStatus
}

// Region counts the nodes of a region by state.
type Region struct {
	Name       string `json:"region"`
	Alive      int    `json:"alive"`
	Suspect    int    `json:"suspect"`
	Left       int    `json:"left"`
	SeenMillis int64  `json:"seen_ms,omitempty"` // when the counts arrived; 0 for this node's region
	// StateVersion is the latest state version that all voters of the region support, as their leader reports it; 0 if
	// unknown.
	StateVersion int64 `json:"state_version,omitempty"`
}

// Regions returns how many nodes are alive, suspect and gone in each region, sorted by name. The counts of another
// region come from its digest, the liveness summary that its leader sends to the voters of all regions.
func (s *Service) Regions() []Region {
	now := time.Now()
	isVoter := s.isVoter()
	s.mu.Lock()
	defer s.mu.Unlock()

	s.dropFormerMembers()
	counts := s.table.countByState(now, isVoter)
	own := Region{Name: s.cfg.Access.Region(), Alive: counts[Alive], Suspect: counts[Suspect], Left: counts[Left]}
	if r := s.table.currentRoster(now); r != nil {
		own.StateVersion = r.roster.StateVersion
	}

	list := []Region{own}
	for _, d := range s.table.digests {
		list = append(list, Region{
			Name:         d.digest.Region,
			Alive:        int(d.digest.Alive),
			Suspect:      int(d.digest.Suspect),
			Left:         int(d.digest.Left),
			SeenMillis:   d.received.UnixMilli(),
			StateVersion: d.digest.StateVersion,
		})
	}

	// A read replica receives no digests. It learns of the other regions from the roster, the summary that its own
	// leader sends to its region.
	if r := s.table.currentRoster(now); r != nil && !isVoter {
		for _, other := range r.roster.OtherRegions {
			list = append(list, Region{
				Name: other.Name, Alive: int(other.Alive), Suspect: int(other.Suspect), Left: int(other.Left),
				SeenMillis: r.received.Add(-time.Duration(other.AgeSeconds) * time.Second).UnixMilli(),
			})
		}
	}

	slices.SortFunc(list, func(a, b Region) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// Summary is what the latest digest of a region says about its voters.
type Summary struct {
	Leader              peer.ID // the sender of the digest
	Voters, VotersAlive int
}

// Summaries returns each region's leader and how many of its voters are alive, according to that leader's latest
// liveness summary. Stale ones are omitted. The summaries of other regions are digests, which only voters receive. That
// of this node's region is the roster.
func (s *Service) Summaries() map[string]Summary {
	s.mu.Lock()
	defer s.mu.Unlock()

	all := map[string]Summary{}
	add := func(d *digest) {
		sum := Summary{Leader: p2p.PeerID(d.Node)}
		for _, m := range d.Members {
			if m.Voter {
				sum.Voters++
			}
			if m.Voter && m.State == Alive {
				sum.VotersAlive++
			}
		}
		all[d.Region] = sum
	}
	if r := s.table.currentRoster(time.Now()); r != nil {
		add(&r.roster.digest)
	}

	for _, d := range s.table.digests {
		if time.Since(d.received) < staleAfter*s.table.digestInterval {
			add(&d.digest)
		}
	}

	return all
}

// Neighbors returns the other nodes of this region that this node has admitted. Its cost does not grow with the
// federation.
func (s *Service) Neighbors() (list []Peer) {
	for _, id := range s.cfg.Access.OwnRegion() {
		if id != s.cfg.Host.ID() {
			list = append(list, s.describePeer(id, ""))
		}
	}
	return list
}

// Neighbor describes a node of this region, which need not be connected to this one.
func (s *Service) Neighbor(id peer.ID) Peer { return s.describePeer(id, s.cfg.Access.Region()) }

// Peers returns the other nodes of this region, all connected peers, and the nodes that the leaders' liveness summaries
// (digests and the roster) list, sorted by ID.
func (s *Service) Peers() []Peer {
	listedIn := make(map[peer.ID]string) // the region whose digest lists the node, or ""
	for _, id := range slices.Concat(s.cfg.Access.OwnRegion(), s.cfg.Host.Network().Peers()) {
		listedIn[id] = ""
	}

	addListed := func(d *digest) {
		_, isKnownRegion := s.cfg.Access.Document().Region(d.Region)
		room := max(0, PeersMax-len(listedIn))
		for _, m := range d.Members[:min(len(d.Members), room)] {
			// The digest may be older than a voter's removal.
			if id := p2p.PeerID(m.Node); isKnownRegion && !s.cfg.Access.IsRemoved(id) {
				listedIn[id] = d.Region
			}
		}
	}

	s.mu.Lock()
	s.dropFormerMembers()
	for id := range s.table.members {
		listedIn[id] = ""
	}

	if r := s.table.currentRoster(time.Now()); r != nil {
		addListed(&r.roster.digest)
	}

	for _, d := range s.table.digests {
		addListed(&d.digest)
	}
	s.mu.Unlock()

	delete(listedIn, s.cfg.Host.ID())
	var list []Peer
	for _, id := range slices.Sorted(maps.Keys(listedIn)) {
		list = append(list, s.describePeer(id, listedIn[id]))
	}
	return list
}

// describePeer combines what the access rules, the host, the router and the liveness table know about a node. listedIn
// is the region whose liveness summary (digest) lists it, or empty.
func (s *Service) describePeer(id peer.ID, listedIn string) Peer {
	info := Peer{
		ID:            id.String(),
		Region:        s.cfg.Access.RegionOf(id),
		Role:          s.cfg.Access.Role(id).String(),
		Connected:     p2p.Connected(s.cfg.Host, id),
		LatencyMillis: float64(s.cfg.Host.Peerstore().LatencyEWMA(id)) / float64(time.Millisecond),
		PeerStatus:    s.cfg.Gossip.PeerStatus(id),
	}

	// The access rules know the voters of every region, so a node that only a digest lists counts as a read replica.
	if info.Region == "" && listedIn != "" {
		info.Region = listedIn
		info.Role = p2p.ReadReplica.String()
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	state, at := s.table.lookupState(id, info.Region, info.Region == s.cfg.Access.Region(), time.Now())
	info.State = state.String()
	if !at.IsZero() {
		info.SeenMillis = at.UnixMilli()
	}
	if m := s.table.members[id]; m != nil {
		info.Name = m.heartbeat.Name
		info.Version = m.heartbeat.Version
		info.Entries = m.heartbeat.Entries

		// Estimate the peer's clock offset. Seq is its clock at the time of sending, half a round trip before the
		// arrival.
		sentMillis := int64(m.heartbeat.Seq) //nolint:gosec // close to this node's clock
		info.ClockMillis = new(sentMillis - m.received.UnixMilli() + int64(info.LatencyMillis/2))
	}

	return info
}

// registerMetrics registers the number of this region's nodes by state, and the delivery latency of the leaders'
// liveness summaries: rosters from this region, and digests from others.
func (s *Service) registerMetrics() {
	m := instrument.New(s.cfg.Metrics, "bizra_gossip", nil)
	states := []string{Alive.String(), Suspect.String(), Left.String()}
	m.GaugeFuncs("members", "Number of nodes in this region, by state.", "state", states, func(state int) float64 {
		isVoter := s.isVoter()
		s.mu.Lock()
		defer s.mu.Unlock()
		return float64(s.table.countByState(time.Now(), isVoter)[state])
	})

	latency := instrument.Register(m, prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "bizra_gossip_latency_seconds",
		Help: "Time from when a leader signs its roster or digest until it arrives at this node, measured across " +
			"both nodes' clocks. Negative values are recorded as 0.",
		Buckets: []float64{0, .002, .005, .01, .025, .05, .075, .1, .15, .2, .3, .5, 1, 2.5, 10},
	}, []string{"from"}))

	s.rosterLatency = latency.WithLabelValues("own_region")
	s.digestLatency = latency.WithLabelValues("other_regions")
}

// observeLatency records how long a leader's liveness summary took to arrive, using its sequence number as the time of
// sending. Heartbeats are not measured, because any read replica could falsify them. Neither are this node's own
// summaries.
func (s *Service) observeLatency(latency prometheus.Observer, d *digest, received time.Time) {
	if d.Node != s.nodeKey {
		latency.Observe(max(0, received.Sub(time.UnixMilli(int64(d.Seq)))).Seconds()) //nolint:gosec // close to this node's clock
	}
}
