package node

import (
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
)

const waitCheckEvery = 2 * time.Second

// logWaiting logs why this node cannot serve if that lasts, when the reason changes, and as a reminder.
func (n *Node) logWaiting() {
	now, w := time.Now(), &n.waits
	if now.Sub(n.waitsChecked) < waitCheckEvery {
		return
	}
	n.waitsChecked = now
	reason := n.NotReady()
	about, _, _ := strings.Cut(reason, missingVotersPrefix) // the text about missing voters changes with every attempt
	if reason != "" {
		for _, id := range n.unreached() {
			about += string(id)
		}
	}
	switch due, over := w.Update(now, about); {
	case due:
		n.log.Warn("this node cannot serve yet", "reason", reason)
	case over:
		n.log.Info("this node can serve", "after", now.Sub(w.Began).Round(time.Second))
	}
}

// unreached returns the voters of this region without a connection to this node, sorted.
func (n *Node) unreached() (ids []peer.ID) {
	ids = slices.DeleteFunc(n.roster.OtherVoters(), n.connected)
	slices.Sort(ids)
	return ids
}

const missingVotersPrefix = "; waiting for "

// missingVoters names the unreached voters with their addresses, or returns "" if there are none.
func (n *Node) missingVoters() string {
	ids := n.unreached()
	if len(ids) == 0 {
		return ""
	}
	var list []string
	for _, id := range ids {
		list = append(list, n.peerText(raft.ServerID(id.String())))
	}
	slices.Sort(list)
	return missingVotersPrefix + strings.Join(list, ", ")
}

// replacedHint suggests why a voter that is connected to all others may have no leader.
func (n *Node) replacedHint() string {
	if len(n.roster.OtherVoters()) == 0 {
		return ""
	}
	return ". If this lasts, this voter may have been replaced while it was down: `bizra status` on another voter lists the current voters"
}

// peerText returns the name of a voter, and its address or why it cannot be reached.
func (n *Node) peerText(server raft.ServerID) string {
	_, name := nodeNames(n.roster.ByID()).of(string(server))
	if name == "" {
		name = string(server)
	}
	id, err := peer.Decode(string(server))
	if err != nil {
		return name
	}
	return name + " (" + addressText(n.peers.Peer(id)) + ")"
}

func addressText(p p2p.PeerStatus) string {
	switch {
	case len(p.Addresses) == 0:
		return "its address is not known here: start it with --join"
	case p.Connected || p.Reason == "":
		return "at " + p.Addresses[0]
	case strings.HasPrefix(p.Reason, "/"): // the reason includes the addresses
		return p.Reason
	default:
		return "at " + p.Addresses[0] + ": " + p.Reason
	}
}
