package gossip

import (
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
)

// Kind is the kind of a topic. Votes, Members and Roster have one topic for each region.
type Kind uint8

// The kinds of topics.
const (
	Checkpoints  Kind = iota // signed checkpoints, between voters
	Votes                    // cosignatures for one region, to its voters
	Certificates             // checkpoints with a quorum of cosignatures, to every node
	Patterns                 // elevated patterns, to every node
	Members                  // heartbeats inside a region, to its voters
	Roster                   // the liveness of all nodes, from a region's leader to its other nodes
	Digests                  // the liveness of a region's nodes, to the voters of other regions
	Evidence                 // contradicting statements of one region, to every node
	numKinds
)

// PatternBytesMax limits a payload of [Patterns].
const PatternBytesMax = 48 << 10

// topicRule describes a kind of topic.
type topicRule struct {
	name      string
	perRegion bool
	bytesMax  int // limit for a payload, well above the longest valid one
	// regionalMesh keeps relaying within a region. Only the author of a message sends it to other regions, so it
	// crosses each link between regions once.
	regionalMesh bool

	subscribers, content string // for docs/spec/network.md
}

//nolint:gochecknoglobals // constant
var topicRules = [numKinds]topicRule{
	// A note of six lines with a signature.
	Checkpoints: {
		name:         "checkpoints",
		bytesMax:     4 << 10,
		regionalMesh: true,
		subscribers:  "voters of all regions",
		content:      "checkpoints to be cosigned",
	},
	// One cosignature and its subject.
	Votes: {
		name:        "votes",
		perRegion:   true,
		bytesMax:    4 << 10,
		subscribers: "voters of that region; voters of all regions may publish",
		content:     "cosignatures for that region",
	},
	// A note with 149 signature lines of at most 200 bytes.
	Certificates: {
		name:         "certificates",
		bytesMax:     32 << 10,
		regionalMesh: true,
		subscribers:  "every node",
		content:      "checkpoints with a quorum of cosignatures",
	},
	// An envelope.
	Patterns: {
		name:         "patterns",
		bytesMax:     PatternBytesMax,
		regionalMesh: true,
		subscribers:  "every node",
		content:      "committed patterns, and summaries of them",
	},
	Members: {
		name:        "members",
		perRegion:   true,
		bytesMax:    1 << 10,
		subscribers: "voters of that region; its nodes may publish",
		content:     "heartbeats",
	},
	Roster: {
		name:        "roster",
		perRegion:   true,
		bytesMax:    48 << 10,
		subscribers: "nodes of that region",
		content:     "liveness of the region's nodes, and a summary of the other regions",
	},
	Digests: {
		name:         "digests",
		bytesMax:     32 << 10,
		regionalMesh: true,
		subscribers:  "voters of all regions",
		content:      "liveness of a region's nodes",
	},
	// Two notes and a consistency proof.
	Evidence: {
		name:        "evidence",
		bytesMax:    16 << 10,
		subscribers: "every node",
		content:     "conflicting statements from one region",
	},
}

func (k Kind) rule() topicRule {
	if k >= numKinds {
		return topicRule{name: "unknown"}
	}
	return topicRules[k]
}

// String returns the kind's name in topics, metrics and docs/spec/network.md.
func (k Kind) String() string { return k.rule().name }

// Topic identifies a topic of a federation.
type Topic struct {
	Kind   Kind
	Region string // of Votes, Members and Roster; empty otherwise
}

// String returns the topic's name without the federation's.
func (t Topic) String() string {
	if t.Kind.rule().perRegion {
		return t.Kind.String() + "/" + t.Region
	}
	return t.Kind.String()
}

const (
	topicPrefix    = "/bizra/"
	regionBytesMax = 63
)

func (t Topic) fullName(federation string) string { return topicPrefix + federation + "/" + t.String() }

// parseTopic parses a topic's full name. It does not check whether the region exists.
func parseTopic(federation, name string) (Topic, bool) {
	rest, ok := strings.CutPrefix(name, topicPrefix+federation+"/")
	if !ok {
		return Topic{}, false
	}

	kind, region, hasRegion := strings.Cut(rest, "/")
	for k := range numKinds {
		if r := k.rule(); r.name == kind && r.perRegion == hasRegion {
			validRegion := region != "" && len(region) <= regionBytesMax
			return Topic{Kind: k, Region: region}, validRegion || !r.perRegion
		}
	}

	return Topic{}, false
}

// affiliation is a node's role and regions, which determine its permissions on topics.
type affiliation struct {
	p2p.Place
	isVoter bool // of any region
}

// affiliationOf returns the role and the regions of a peer, or of this node itself, which determine its permissions on
// topics.
func (r *Router) affiliationOf(p peer.ID) affiliation {
	place := r.access.Place(p)
	if p == r.host.ID() {
		place.Regions = []string{r.access.Region()} // a new read replica's own ledger does not list it yet
	}
	// The only nodes of other regions that this node knows are their voters.
	return affiliation{place, place.Role == p2p.Voter || place.Role == p2p.Foreign}
}

// maySubscribe reports whether the node may receive a topic. Clients and unauthorized peers, which have no region, may
// receive none.
func (a affiliation) maySubscribe(t Topic) bool {
	switch {
	case len(a.Regions) == 0:
		return false
	case t.Kind == Checkpoints || t.Kind == Digests: // what regions send each other: ledger roots and liveness
		return a.isVoter
	case t.Kind == Votes || t.Kind == Members: // cosignatures and heartbeats for one region
		return a.isVoter && a.IsInRegion(t.Region)
	case t.Kind == Roster: // a leader's liveness summary for its own region
		return a.IsInRegion(t.Region)
	default:
		return true
	}
}

// maySend reports whether the node may publish and relay messages on a topic. Two kinds have more senders than
// subscribers: any voter may send cosignatures (Votes) to a region, and any node of a region may send it heartbeats
// (Members).
func (a affiliation) maySend(t Topic) bool {
	switch t.Kind {
	case Votes:
		return a.isVoter
	case Members:
		return a.IsInRegion(t.Region)
	default:
		return a.maySubscribe(t)
	}
}

// expectedRate returns how many distinct messages per second a kind of topic carries in a federation under full load.
// Rate limits and scores are derived from it.
func (c *Config) expectedRate(k Kind) float64 {
	perSecond := func(senders int, interval time.Duration) float64 { return float64(senders) / interval.Seconds() }
	switch k {
	case Checkpoints, Certificates: // one of each per region and interval
		return perSecond(c.Regions, checkpointInterval)
	case Votes: // every other region cosigns a region's checkpoint
		return perSecond(c.Regions-1, checkpointInterval)
	case Patterns:
		return patternsPerSecond
	case Members: // heartbeats of one region's nodes
		return perSecond(regionNodesExpected, HeartbeatInterval)
	case Digests: // each leader's liveness summary for the other regions
		return perSecond(c.Regions, DigestInterval(c.Regions))
	case Roster: // one leader's liveness summary for its own region
		return perSecond(1, RosterInterval)
	default:
		return 0
	}
}
