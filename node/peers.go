package node

import (
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
)

// peering keeps the node's connections and access rules in step with the voters and grants in the ledger.
type peering struct {
	alone        bool // see [Config.Alone]
	access       *p2p.Access
	roster       *voters.Roster
	state        *state
	voter        *voter
	logReadiness func()

	source        *discover.Source
	keeper        *discover.VoterTracker
	manager       *p2p.PeerManager
	refreshTask   periodic.Task // runs refresh
	votersChanged atomic.Bool   // the keeper has learned of a voter change since the last refresh
	lastRefresh   atomic.Int64  // when the last refresh began, in Unix nanoseconds
}

// startVoterTracking sets up [peering], and loads the voter history: the voters that were added and removed since the
// federation document.
func (n *Node) startVoterTracking() error {
	bootstrapPeers, err := p2p.ParseAddresses(n.host.ID(), n.cfg.Join)
	if err != nil {
		return fmt.Errorf("bootstrap addresses: %w", err)
	}

	n.peers = peering{
		alone: n.cfg.Alone, access: n.access, roster: n.roster, state: n.state, voter: &n.voter,
		logReadiness: func() { n.status.LogReadiness() },
		source:       &discover.Source{Read: n.state.readVoterHistory, LogKey: n.keys.logKey},
	}

	// This node's own ledger has the whole history.
	path := n.dataDir.Path(datadir.FileVoters)
	if _, err := discover.ReadChanges(path); n.cfg.Alone && errors.Is(err, discover.ErrDamaged) {
		if err := os.Remove(path); err != nil {
			return err
		}
	}

	startsAsVoter := n.dataDir.Votes()
	n.peers.keeper, err = discover.OpenVoterTracker(discover.VoterTrackerConfig{
		Host:      n.host,
		Access:    n.access,
		Source:    n.peers.source,
		Path:      path,
		IsVoter:   func() bool { return startsAsVoter || n.voter.runsRaft() },
		JoinPeers: peer.AddrInfosToIDs(bootstrapPeers),
		OnChange: func() {
			n.peers.votersChanged.Store(true)
			n.peers.refreshTask.RunWithin(0)
		},
		Log: n.log,
	})
	if err != nil {
		return err
	}

	n.closers.Add(n.peers.keeper.Close)
	n.roster.Refresh()
	return nil
}

// startPeerManager starts connecting to peers, and responding to their queries about access, voters and documents.
func (n *Node) startPeerManager() (err error) {
	n.peers.manager, err = p2p.NewPeerManager(n.host, n.access, p2p.PeerManagerConfig{
		Alone:          n.cfg.Alone,
		BookPath:       n.cfg.Env.CachePath(n.dataDir, datadir.FilePeers),
		Bootstrap:      n.cfg.Join,
		AccessRequests: n.handleAccessRequest,
		Voters:         n.peers.source.Respond,
		Documents:      n.peers.source.Documents,
		Histories:      n.peers.keeper,
		Standby:        n.mirrorsAreStandbys,
		Logger:         n.log,
	})
	if err != nil {
		return err
	}
	n.closers.Add(n.peers.manager.Close)
	return nil
}

// Intervals of [peering.refresh].
const (
	peerRefreshInterval      = 500 * time.Millisecond
	peerRefreshIdleInterval  = 10 * time.Second
	peerRefreshAloneInterval = time.Minute
)

// scheduleRefresh schedules a refresh after a change of the voters or the grants. It runs immediately, but at most once
// per peerRefreshInterval, because a read replica that is catching up may apply thousands of changes.
func (p *peering) scheduleRefresh() {
	sinceLast := time.Since(time.Unix(0, p.lastRefresh.Load()))
	wait := max(0, peerRefreshInterval-sinceLast)
	p.refreshTask.RunWithin(min(wait, peerRefreshInterval)) // the clock may have been set back
}

// refresh rereads the region's voters and grants, and disconnects the peers that have lost their access. It also logs
// changes of the node's readiness. It returns the delay until the next refresh.
func (p *peering) refresh() time.Duration {
	p.lastRefresh.Store(time.Now().UnixNano())
	p.logReadiness()

	changed := p.votersChanged.Swap(false)
	p.expectVoters(p.roster.Region, p.roster.Refresh())
	p.manager.DisconnectRetired()
	p.recheckReadReplicas()
	if changed {
		p.manager.VotersChanged()
	}

	// A read replica's state reports its changes, so the replica polls only to notice expired grants.
	if p.voter.raft.Load() == nil {
		return peerRefreshIdleInterval
	}
	if p.alone && p.voter.caughtUp.Load() {
		return peerRefreshAloneInterval
	}

	// A voter polls often, because the voters in the access rules include Raft's configuration. Raft's own RPCs are
	// checked against that configuration directly.
	return peerRefreshInterval
}

// recheckReadReplicas applies the ledger's current grants to the connected read replicas. If the state cannot be read,
// it passes version 0, which means that there is no ledger.
func (p *peering) recheckReadReplicas() {
	version := p.accessVersion()
	p.manager.RecheckReadReplicas(version)

	// When this node becomes a voter, its store is replaced, and concurrent lookups fail. The next refresh repeats them
	// only if the version has changed, but the new store may have caught up by then. So report the change now.
	if latest := p.accessVersion(); latest != version {
		p.manager.RecheckReadReplicas(latest)
	}
}

func (p *peering) accessVersion() int64 {
	version, _ := fsm.Query(p.state, func(v *fsm.View) (int64, error) { return v.AccessVersion(), nil })
	return version
}

// expectVoters tells the keeper which voters a region's ledger lists.
func (p *peering) expectVoters(region string, voters []registry.Voter) {
	p.keeper.Expect(region, toFederationVoters(voters))
}

// nearestVoter returns a voter of the region, preferably a connected one, or "" if it knows none.
func (p *peering) nearestVoter() peer.ID {
	if near := p.manager.RegionPeers(); len(near) > 0 && p.access.Role(near[0]) == p2p.Voter {
		return near[0]
	}
	return ""
}

// federationVoters returns the other voters of the federation, each with the regions that list it.
func (p *peering) federationVoters() map[peer.ID][]string {
	voters := map[peer.ID][]string{}
	for _, id := range p.roster.OtherVoters() {
		voters[id] = []string{p.roster.Region}
	}

	// A peer can have several regions, because a Byzantine region can list another region's voter as its own.
	for _, region := range p.access.ForeignRegions() {
		for _, id := range p.access.ForeignVoters(region) {
			voters[id] = append(voters[id], region)
		}
	}
	return voters
}

// otherVoterAddresses returns the multiaddrs of the region's other voters, with /p2p/ID.
func (p *peering) otherVoterAddresses() (addresses []string) {
	for _, id := range p.roster.OtherVoters() {
		for _, address := range p.manager.Peer(id).Addresses {
			addresses = append(addresses, fmt.Sprintf("%s/p2p/%v", address, id))
		}
	}
	return addresses
}
