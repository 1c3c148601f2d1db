package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	ma "github.com/multiformats/go-multiaddr"
	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/protocol/grant"
)

// This file asks the region's own nodes whether a recovery is needed. It copies no entries from them, because
// nothing proves that an uncertified entry comes from the region.

// ErrMajorityAlive is returned by [Open] if a majority of the voters still runs.
var ErrMajorityAlive = errors.New("the region still has a majority of its voters")

const (
	recoveryAskTimeout = 3 * time.Second // for one node
	recoveryAsksMax    = 16              // at the same time
)

// NodeReport is another node of the region.
type NodeReport struct {
	Name    string `json:"name"`  // its peer ID if the ledger does not know it
	Known   bool   `json:"known"` // the ledger lists it as a node of the region
	Votes   bool   `json:"votes"`
	Entries int64  `json:"entries"`         // 0 if it did not respond
	Error   string `json:"error,omitempty"` // why it did not respond

	id      peer.ID
	running bool           // it is a voter that runs
	hints   []ma.Multiaddr // addresses that only other nodes have named
}

// queryNodesIfVotersChanged asks the region's nodes, unless the working copy has the same voters as the last time. A
// voter that joined after the backup may still run. The error matches [ErrMajorityAlive] if enough do.
func (r *Recovery) queryNodesIfVotersChanged(ctx context.Context) error {
	standing, err := r.readSurvivorState()
	if err != nil {
		return err
	}

	isSame := func(a, b registry.Voter) bool { return a.NodeKey == b.NodeKey }
	if slices.EqualFunc(standing.voters, r.askedVoters, isSame) {
		return context.Cause(ctx)
	}
	r.askedVoters = standing.voters

	if err := r.findNodes(standing.voters); err != nil {
		return err
	}
	if err := r.queryNodes(ctx); err != nil {
		return err
	}
	return r.checkMajority(standing)
}

// queryNodes finds out which nodes of the region respond, and how many entries they have.
func (r *Recovery) queryNodes(ctx context.Context) error {
	var asking errgroup.Group
	asking.SetLimit(recoveryAsksMax)
	for i := range r.Report.Nodes {
		asking.Go(func() error {
			node := &r.Report.Nodes[i]
			switch status, err := r.queryStatus(ctx, node); {
			case errors.Is(err, p2p.ErrCallRefused):
				node.Error = "it is running but does not recognize this node"
				node.running = node.Votes
			case err != nil:
				node.Error = "it is not responding"
				r.cfg.Log.Debug("a node is not responding", "peer", node.id, "error", err)
			default:
				node.Entries = status.Entries
				node.running = node.Votes && status.Role != "" && status.Role != raft.Shutdown.String()
			}
			return context.Cause(ctx)
		})
	}
	return asking.Wait()
}

// queryStatus requests a node's status at its trusted addresses, and then at its hints.
func (r *Recovery) queryStatus(ctx context.Context, node *NodeReport) (*voters.NodeStatus, error) {
	client := voters.StatusClient{
		Host:     r.host,
		Region:   r.dataDir.Identity.Region,
		Timeout:  recoveryAskTimeout,
		OnStatus: func(peer.ID, *voters.NodeStatus) {},
	}

	status, err := client.Status(ctx, node.id)
	if err == nil || len(node.hints) == 0 || p2p.Connected(r.host, node.id) {
		return status, err
	}

	// A voter that has moved may be known only by a hint, and a recovery would lose the proofs that it accepts. Hints
	// never share a dial with trusted addresses, because a Byzantine region could choose them to use up the timeout.
	addresses := r.host.Peerstore()
	addresses.ClearAddrs(node.id)
	addresses.AddAddrs(node.id, node.hints, peerstore.TempAddrTTL)
	defer addresses.ClearAddrs(node.id)

	return client.Status(ctx, node.id)
}

// checkMajority returns [ErrMajorityAlive] if enough of the region's voters can run.
func (r *Recovery) checkMajority(standing survivorState) error {
	var running []string
	for _, node := range r.Report.Nodes {
		if node.running {
			running = append(running, node.Name)
		}
	}

	voters := len(standing.voters)
	othersSuffice := 2*len(running) > voters
	suffice := len(running) > 0 && 2*(len(running)+1) > voters
	switch {
	case othersSuffice && standing.needsKeys:
		return fmt.Errorf("%w: %v are running, and the recovery would lose the proofs that they accept. "+
			"Stop them first",
			ErrMajorityAlive, running)
	case othersSuffice && r.stale:
		return fmt.Errorf("%w: %v are running. If the region has lost entries, stop them first. "+
			"If only this voter's disk is old or damaged, replace it with `bizra invite voter --replace NAME`",
			ErrMajorityAlive, running)
	case othersSuffice:
		return fmt.Errorf("%w: %v are running, so nothing is lost. If a voter is broken, replace it with "+
			"`bizra invite voter --replace NAME`. If they were removed after this ledger's last entry, stop them",
			ErrMajorityAlive, running)
	case suffice && r.canStart(standing):
		return fmt.Errorf("%w: %v are running, which makes %d of %d including this node. Restart this node: "+
			"nothing is lost. If a voter is broken, replace it with `bizra invite voter --replace NAME`",
			ErrMajorityAlive, running, len(running)+1, voters)
	}
	return nil
}

// findNodes lists the other nodes of the region in the report, and gives the host their trusted addresses.
func (r *Recovery) findNodes(active []registry.Voter) error {
	r.Report.Nodes = nil
	at := r.host.Peerstore()
	book := p2p.OpenAddressBook(r.dataDir.Path(datadir.FilePeers), r.cfg.Log)
	add := func(id peer.ID, name string, votes bool) {
		if id != r.host.ID() && !slices.ContainsFunc(r.Report.Nodes, func(n NodeReport) bool { return n.id == id }) {
			node := NodeReport{Name: cmp.Or(name, id.String()), Known: name != "", Votes: votes, id: id}
			_, node.hints = book.SplitAddresses(id)
			r.Report.Nodes = append(r.Report.Nodes, node)
		}
	}

	// Either document can be the later one.
	saved, _ := r.dataDir.Document.Region(r.dataDir.Identity.Region)
	adopted, err := r.dataDir.Region(r.machine.ActiveDocument())
	if err != nil {
		return err
	}

	learn := p2p.AddressRecorder(r.host)
	for _, voter := range active {
		id := p2p.PeerID(voter.NodeKey)
		learn(id, voter.Addresses)
		for _, listed := range slices.Concat(saved.Voters, adopted.Voters) {
			if listed.NodeKey == voter.NodeKey {
				learn(id, listed.Addresses)
			}
		}

		add(id, voter.Name, true)
	}

	foreign := r.foreignVoters()
	for _, id := range book.Peers() {
		confirmed, _ := book.SplitAddresses(id)
		at.AddAddrs(id, confirmed, peerstore.TempAddrTTL)
		if !slices.Contains(foreign, id) {
			add(id, r.nameOf(id), false)
		}
	}

	for _, text := range r.cfg.Join {
		target, err := p2p.ParseAddress(text)
		if err != nil {
			return err
		}
		at.AddAddrs(target.ID, target.Addrs, peerstore.TempAddrTTL)
		if !slices.Contains(foreign, target.ID) {
			add(target.ID, r.nameOf(target.ID), false)
		}
	}

	return nil
}

// nameOf returns the name of a node's grant, or "" if it has none.
func (r *Recovery) nameOf(id peer.ID) string {
	key, err := p2p.NodeKey(id)
	if err != nil {
		return ""
	}

	held, err := fsm.Query(r.machine, func(v *fsm.View) (*grant.Grant, error) { return v.Registry().GrantByKey(key) })
	if err != nil {
		return ""
	}
	return held.Name
}

// foreignVoters returns the voters of the other regions, as far as the data directory or the ledger knows them.
func (r *Recovery) foreignVoters() (voters []peer.ID) {
	for _, region := range slices.Concat(r.dataDir.Document.Regions, r.machine.ActiveDocument().Regions) {
		for _, voter := range region.Voters {
			if region.Name != r.dataDir.Identity.Region {
				voters = append(voters, p2p.PeerID(voter.NodeKey))
			}
		}
	}

	// Without the file, the report only lists some of them as nodes that do not know this one.
	changes, _ := discover.ReadChanges(r.dataDir.Path(datadir.FileVoters))
	delete(changes, r.dataDir.Identity.Region)
	for _, region := range changes {
		voters = slices.AppendSeq(voters, maps.Keys(region.Voters))
		voters = append(voters, region.Retired...)
	}
	return voters
}
