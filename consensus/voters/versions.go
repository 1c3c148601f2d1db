package voters

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

const (
	// VersionsFirstPoll is the delay before the first [Versions.Poll]. It gives the other voters and regions time to
	// report their versions.
	VersionsFirstPoll    = time.Minute
	versionsPollInterval = 30 * time.Second
)

// VersionRaft is the part of region.Region that [Versions] uses.
type VersionRaft interface {
	IsLeader() bool
	Configuration() raft.Configuration
	RaiseVersion(version int64, program string) error
}

// Versions activates the next state version when all nodes in Raft and a quorum of regions support it. The leader
// learns the versions of the other nodes when it compares clocks, and the other voters when they compare checkpoints.
// Before an activation, the leader asks every node again. All exported fields are required.
type Versions struct {
	Self    peer.ID
	Region  string
	Known   int64  // the latest state version that this binary supports
	Release string // the version of this binary

	State    fsm.ViewOpener
	Raft     func() VersionRaft // nil while the node is a read replica
	Document func() *federation.Document
	// GetStatus requests a node's status with a time limit, see [StatusClient.Status].
	GetStatus func(ctx context.Context, p peer.ID, numbers ...int64) (*NodeStatus, error)
	// Regions returns the result of [Versions.RegionVersion] in each region, as far as gossip has recently reported it.
	Regions func() map[string]int64
	Name    func(peer.ID) string // of a voter
	Logger  *slog.Logger

	reportedVersions sync.Map         // peer.ID to int64
	waitLog          periodic.WaitLog // owned by the caller of Poll
}

// Observe records the latest state version, or version of the state machine's behavior, that another node supports; see
// [StatusClient.OnStatus].
func (v *Versions) Observe(from peer.ID, s *NodeStatus) {
	v.reportedVersions.Store(from, s.StateVersion)
}

// peerVersions returns the latest state version, or version of the state machine's behavior, that each other node in
// Raft's configuration supports. It is 0 for one that has not reported any.
func (v *Versions) peerVersions() map[peer.ID]int64 {
	versions := map[peer.ID]int64{}
	if r := v.Raft(); r != nil {
		for _, s := range r.Configuration().Servers {
			if id, err := peer.Decode(string(s.ID)); err == nil && id != v.Self {
				known, _ := v.reportedVersions.Load(id)
				versions[id], _ = known.(int64)
			}
		}
	}
	return versions
}

// refreshReports asks the other nodes in Raft's configuration for their versions. It forgets the version of a node that
// does not respond or whose Raft is not running, because a voter that fails on a new release must remain able to return
// to the previous one.
func (v *Versions) refreshReports(ctx context.Context) {
	var requests sync.WaitGroup
	for id := range v.peerVersions() {
		requests.Go(func() {
			if s, err := v.GetStatus(ctx, id); err == nil && s.runsRaft() {
				v.Observe(id, s)
			} else {
				v.reportedVersions.Delete(id)
			}
		})
	}
	requests.Wait()
}

// RegionVersion returns the latest state version, or version of the state machine's behavior, that this binary and
// every other node in the region's Raft configuration support.
func (v *Versions) RegionVersion() int64 {
	common := v.Known
	for _, known := range v.peerVersions() {
		common = min(common, known)
	}
	return common
}

// Status returns the active state version, which selects the state machine's behavior, and any newer one that other
// nodes of the region support but this binary does not. On a leader that could activate the next version, it also lists
// the nodes and regions that block it.
func (v *Versions) Status() (outcome.StateVersionStatus, error) {
	status := outcome.StateVersionStatus{Known: v.Known}
	err := fsm.WithView(v.State, func(view *fsm.View) error {
		status.Active = view.StateVersion()
		return nil
	})
	if err != nil && !errors.Is(err, fsm.ErrNoState) {
		return status, err
	}

	// Gossip reports a version for each region, including this one. A read replica has no Raft peers to learn it from.
	regions := v.Regions()
	latest := regions[v.Region]
	for _, known := range v.peerVersions() {
		latest = max(latest, known)
	}

	status.Regions = map[string]int64{}
	for _, name := range v.Document().RegionNames() {
		status.Regions[name] = regions[name]
	}
	delete(status.Regions, v.Region)

	if latest > status.Known {
		status.Newer = latest
	}
	if v.canLeadUpgrade(status) {
		status.WaitsFor = v.upgradeBlockers(status.Active+1, regions)
	}
	return status, nil
}

// canLeadUpgrade reports whether this node is the leader and supports a newer state version than the active one.
func (v *Versions) canLeadUpgrade(s outcome.StateVersionStatus) bool {
	r := v.Raft()
	return s.Active > 0 && s.Known > s.Active && r != nil && r.IsLeader()
}

// upgradeBlockers lists the nodes of the region that do not support a state version, a version of the state machine's
// behavior. Other regions replay this one's ledger before they cosign its checkpoints, so it also lists the regions
// that lack support, if the rest are too few for a quorum. regions has each region's latest supported version.
func (v *Versions) upgradeBlockers(version int64, regions map[string]int64) (blockers []string) {
	for id, known := range v.peerVersions() {
		if known < version {
			blockers = append(blockers, "node "+v.Name(id))
		}
	}

	var outdatedRegions []string
	document := v.Document()
	for i := range document.Regions {
		if name := document.Regions[i].Name; name != v.Region && regions[name] < version {
			outdatedRegions = append(outdatedRegions, "region "+name)
		}
	}

	othersUpToDate := len(document.Regions) - 1 - len(outdatedRegions)
	cosignersNeeded := federation.Quorum(len(document.Regions)) - 1
	if othersUpToDate < cosignersNeeded {
		blockers = append(blockers, outdatedRegions...)
	}

	slices.Sort(blockers)
	return blockers
}

// Poll activates the next state version, or version of the state machine's behavior, if this node is the leader and
// enough nodes and regions support it. Otherwise, it periodically logs what must be upgraded. It returns the delay
// before the next call.
func (v *Versions) Poll(ctx context.Context) time.Duration {
	status, err := v.Status()
	canActivate := err == nil && v.canLeadUpgrade(status)
	if canActivate {
		v.refreshReports(ctx)
		status, err = v.Status()
	}
	if err != nil {
		v.Logger.Warn("failed to read the active state version", "error", err)
		return versionsPollInterval
	}

	blockedBy := strings.Join(status.WaitsFor, ", ")
	if status.Newer > 0 {
		blockedBy = "this binary"
	}

	shouldLog, _ := v.waitLog.Update(time.Now(), blockedBy)
	if shouldLog && status.Newer > 0 {
		v.Logger.Warn("other nodes in this region support a newer state version; upgrade this node before it is "+
			"activated, or this node will stop",
			"known_here", status.Known, "known_there", status.Newer)
	} else if shouldLog {
		v.Logger.Warn("the next state version is blocked by nodes that are down or do not support it; "+
			"run this node's release on them",
			"state_version", status.Active+1, "release", v.Release, "waits_for", blockedBy)
	}

	if canActivate && v.canLeadUpgrade(status) && len(status.WaitsFor) == 0 {
		if err := v.Raft().RaiseVersion(status.Active+1, v.Release); err != nil {
			v.Logger.Warn("cannot activate the next state version", "state_version", status.Active+1, "error", err)
		} else {
			v.Logger.Info("activated a new state version", "state_version", status.Active+1)
		}
	}

	return versionsPollInterval
}
