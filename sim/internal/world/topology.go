package world

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
)

// Regions returns the names of the active regions, in the order of the document.
func (w *World) Regions() []string { return slices.Clone(w.names) }

// AllRegions is [World.Regions] with those that were dropped.
func (w *World) AllRegions() []string { return slices.Sorted(maps.Keys(w.regions)) }

// Nodes returns the nodes of a region, voters first.
func (w *World) Nodes(region string) []*Node { return w.regions[region] }

// Voters returns the voters of a region.
func (w *World) Voters(region string) []*Node { return w.regions[region][:w.Config.Voters] }

// ReadReplicas returns the nodes of a region that do not vote.
func (w *World) ReadReplicas(region string) []*Node { return w.regions[region][w.Config.Voters:] }

// All returns the nodes of all active regions.
func (w *World) All() (all []*Node) {
	for _, r := range w.names {
		all = append(all, w.regions[r]...)
	}
	return all
}

// RunningIn returns the running nodes of a region.
func (w *World) RunningIn(region string) []*Node {
	return slices.DeleteFunc(slices.Clone(w.regions[region]), func(n *Node) bool { return n.Running() == nil })
}

// Node returns the node with a peer ID, or nil. Any goroutine may call it.
func (w *World) Node(id peer.ID) *Node {
	n, _ := w.byID.Load(id)
	found, _ := n.(*Node)
	return found
}

// Leader returns the running voter that leads a region, or nil.
func (w *World) Leader(region string) *Node {
	for _, n := range w.Voters(region) {
		if x := n.Running(); x != nil && x.RaftStatus().Role == "Leader" {
			return n
		}
	}
	return nil
}

// IsByzantine reports whether a region lies or has ever lied.
func (w *World) IsByzantine(region string) bool { return w.regions[region][0].byzantine.Load() != nil }

// AddRegion adds an active region without nodes. It forgets the nodes of a dropped region with the same name.
func (w *World) AddRegion(name string) {
	delete(w.regions, name)
	w.names = append(w.names, name)
	slices.Sort(w.names)
}

// DropRegion removes a region from the active ones. The caller must stop its nodes.
func (w *World) DropRegion(name string) {
	w.names = slices.DeleteFunc(w.names, func(other string) bool { return other == name })
}

// AddVoters gives a new region a stopped bootstrap voter for each key.
func (w *World) AddVoters(region string, keys []*pci.PrivateKey) error {
	for i, key := range keys {
		if err := w.addNode(region, i, true, key); err != nil {
			return err
		}
	}
	return nil
}

// AddReadReplicas gives a region that has only its voters a number of stopped read replicas.
func (w *World) AddReadReplicas(region string, count int) error {
	for i := range count {
		key := w.Config.Key(fmt.Sprintf("%s-replica-%d", region, i))
		if err := w.addNode(region, w.Config.Voters+i, false, key); err != nil {
			return err
		}
	}
	return nil
}

func (w *World) addNode(region string, index int, votes bool, key *pci.PrivateKey) error {
	n := &Node{
		Region: region, Index: index, Votes: votes, world: w, Key: key, disk: newDisk(), document: w.Fed.Document,
		Dir: filepath.Join(w.Config.Dir, fmt.Sprintf("%s-%d", region, index+1)),
	}
	if err := os.MkdirAll(n.Dir, 0o700); err != nil {
		return err
	}

	n.Machine.ClockSkew.Store(w.Leaped.Load()) // the other clocks may have leaped
	n.ID = p2p.PeerID(key.Public())
	w.byID.Store(n.ID, n)
	w.regions[region] = append(w.regions[region], n)
	return n.MarkBootstrap()
}

// JoinByAddress makes the nodes of a region start with the addresses of its voters from now on. They need those once
// the bootstrap voters are being replaced.
func (w *World) JoinByAddress(region string) { w.joinsByAddress[region] = true }
