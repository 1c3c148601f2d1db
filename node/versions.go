package node

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/client"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/internal/periodic"
)

const (
	// versionFirst gives the other voters and regions time to report their versions.
	versionFirst = time.Minute
	versionEvery = 30 * time.Second
)

// versions has the newest state version that each other node of the region knows. The leader learns it when it
// compares clocks, and the other voters when they compare seals. Other regions get it from the leader's digests.
type versions struct {
	task  periodic.Task
	waits waitLog // owned by task

	known sync.Map // peer.ID to int64
}

func (n *Node) rules() []fsm.Rules {
	if n.cfg.Rules != nil {
		return n.cfg.Rules
	}
	return fsm.KnownRules()
}

func (n *Node) newestVersion() int64 {
	rules := n.rules()
	return rules[len(rules)-1].Version
}

// peerVersions returns the newest known state version of each other node in Raft, or 0 if it has not reported one.
func (n *Node) peerVersions() map[peer.ID]int64 {
	list := map[peer.ID]int64{}
	if r := n.region.Load(); r != nil {
		for _, s := range r.Configuration().Servers {
			if id, err := peer.Decode(string(s.ID)); err == nil && id != n.host.ID() {
				known, _ := n.versions.known.Load(id)
				list[id], _ = known.(int64)
			}
		}
	}
	return list
}

// regionVersion returns the newest state version that every voter of the region knows.
func (n *Node) regionVersion() int64 {
	newest := n.newestVersion()
	for _, known := range n.peerVersions() {
		newest = min(newest, known)
	}
	return newest
}

// versionStatus returns the state version in force, and which nodes prevent the next one.
func (n *Node) versionStatus() (client.StateVersionStatus, error) {
	s := client.StateVersionStatus{Known: n.newestVersion()}
	if err := n.readIfOpen(func(v *fsm.View) error { s.InForce = v.StateVersion(); return nil }); err != nil {
		return s, err
	}
	regions := map[string]int64{}
	for _, r := range n.gossip.members.Regions() {
		regions[r.Name] = r.StateVersion
	}
	newest := regions[n.home.Identity.Region]
	for _, known := range n.peerVersions() {
		newest = max(newest, known)
	}
	if newest > s.Known {
		s.Newer = newest
	}
	if s.InForce > 0 && s.Known > s.InForce && n.leads() {
		s.WaitsFor = n.outdated(s.InForce+1, regions)
	}
	return s, nil
}

// outdated lists the nodes of the region that do not know a state version. It adds other regions if so many of them
// do not know it that there would be no quorum for this region's seals.
func (n *Node) outdated(version int64, regions map[string]int64) (list []string) {
	names := n.names()
	for id, known := range n.peerVersions() {
		if known < version {
			_, name := names.of(id.String())
			list = append(list, "node "+name)
		}
	}
	var others []string
	document := n.Document()
	for i := range document.Regions {
		if name := document.Regions[i].Name; name != n.home.Identity.Region && regions[name] < version {
			others = append(others, "region "+name)
		}
	}
	if know := len(document.Regions) - 1 - len(others); know < federation.Quorum(len(document.Regions))-1 {
		list = append(list, others...)
	}
	slices.Sort(list)
	return list
}

// updateStateVersion activates the next state version if this node leads and all nodes know it, or logs who does not.
func (n *Node) updateStateVersion() time.Duration {
	s, err := n.versionStatus()
	if err != nil {
		n.log.Warn("cannot read the state version in force", "error", err)
		return versionEvery
	}
	about := strings.Join(s.WaitsFor, ", ")
	if s.Newer > 0 {
		about = "this program"
	}
	if due, _ := n.versions.waits.update(time.Now(), about); due && s.Newer > 0 {
		n.log.Warn("other nodes of this region know a newer state version: install their release here before it is activated, or this node will stop",
			"known_here", s.Known, "known_there", s.Newer)
	} else if due {
		n.log.Warn("the next state version waits for nodes that do not know it: install this node's release there",
			"state_version", s.InForce+1, "release", n.cfg.Version, "waits_for", about)
	}
	if r := n.region.Load(); r != nil && n.leads() && s.InForce > 0 && s.Known > s.InForce && len(s.WaitsFor) == 0 {
		if err := r.RaiseVersion(s.InForce+1, n.cfg.Version); err != nil {
			n.log.Warn("cannot activate the next state version", "state_version", s.InForce+1, "error", err)
		} else {
			n.log.Info("a new state version is in force", "state_version", s.InForce+1)
		}
	}
	return versionEvery
}
