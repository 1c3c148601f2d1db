package sim

import (
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/memnet"
)

func linkFaults() map[string]kind {
	return map[string]kind{
		"loss": {
			what:       "packet loss",
			rate:       0.05,
			everywhere: true,
			begin:      beginLoss,
		},
		"delay": {
			what:       "network delay",
			delay:      100 * time.Millisecond,
			everywhere: true,
			begin:      impairLinks(delayWrite),
		},
		"duplication": {
			what:       "duplicate gossip messages",
			rate:       0.2,
			everywhere: true,
			begin:      impairLinks(duplicateWrite),
		},
		"reordering": {
			what:       "out-of-order delivery",
			rate:       0.2,
			delay:      50 * time.Millisecond,
			everywhere: true,
			begin:      impairLinks(reorderWrites),
		},
		"cut-one-way": {
			what:   "the loss of all outgoing traffic",
			target: Leaders,
			outage: true,
			begin:  cutOneWay,
		},
		"cut-region": {what: "the isolation of whole regions", outage: true, begin: cutRegion},
		"halves": {
			what:   "a network partition into two halves",
			outage: true, noRegions: true, begin: partitionInHalves,
		},
	}
}

// impairLinks impairs all links of some regions, also those inside.
func impairLinks(
	draw func(f *Fault, proto protocol.ID, latency time.Duration) (i memnet.Impairment, effect bool),
) func(*Fault, *testbed) error {
	return func(f *Fault, w *testbed) error {
		f.chooseRegions(w)
		affected := f.inRegion()
		w.Impair(f.key(), func(from, to *world.Node, proto protocol.ID, latency time.Duration) memnet.Impairment {
			if !affected(from) && !affected(to) {
				return memnet.Impairment{}
			}
			i, effect := draw(f, proto, latency)
			if effect {
				f.effects.Add(1)
			}
			return i
		})

		return nil
	}
}

// beginLoss loses packets. A write draws the delay of all its retransmissions at once, which can be longer than the
// fault. So the end of the fault delivers what is still delayed.
func beginLoss(f *Fault, w *testbed) error {
	f.end = func() error {
		w.Impair(f.key(), nil) // first, so that no further write is delayed

		isAffected := func(id peer.ID) bool {
			n := w.Node(id)
			return n != nil && slices.Contains(f.regions, n.Region)
		}
		w.Net.Retransmit(func(from, to peer.ID) bool { return isAffected(from) || isAffected(to) })
		return nil
	}
	return impairLinks(losePackets)(f, w)
}

// retransmitMin is the shortest time after which TCP and QUIC retransmit a packet without hints from later packets.
const retransmitMin = 200 * time.Millisecond

// losePackets delays a write by its retransmissions, which may be lost as well.
func losePackets(f *Fault, _ protocol.ID, latency time.Duration) (i memnet.Impairment, lost bool) {
	for timeout := max(retransmitMin, 3*latency); f.shouldAffectWrite() && i.Delay < time.Minute; timeout *= 2 {
		i.Delay += timeout
		lost = true
	}
	return i, lost
}

func delayWrite(f *Fault, _ protocol.ID, _ time.Duration) (memnet.Impairment, bool) {
	return memnet.Impairment{Delay: f.cfg.Delay/2 + f.randomDelay()}, true
}

// Only gossip messages can be duplicated and swapped, because each is a single write. In other protocols, the transport
// removes duplicates and restores the order.
func duplicateWrite(f *Fault, proto protocol.ID, _ time.Duration) (memnet.Impairment, bool) {
	i := memnet.Impairment{Duplicate: proto == p2p.ProtocolGossip && f.shouldAffectWrite()}
	return i, i.Duplicate
}

func reorderWrites(f *Fault, proto protocol.ID, _ time.Duration) (memnet.Impairment, bool) {
	if !f.shouldAffectWrite() {
		return memnet.Impairment{}, false
	}
	return memnet.Impairment{Delay: f.randomDelay(), Swap: proto == p2p.ProtocolGossip}, true
}

// cutLinks cuts every link for which the rule returns true, and counts how often that made a difference.
func (f *Fault) cutLinks(w *testbed, rule func(from, to *world.Node) bool) {
	w.Partition(f.key(), func(from, to *world.Node) bool {
		cut := rule(from, to)
		if cut {
			f.effects.Add(1)
		}
		return cut
	})
}

// cutOneWay drops everything that some nodes send. They still receive.
func cutOneWay(f *Fault, w *testbed) error {
	f.cutLinks(w, func(from, _ *world.Node) bool { return f.affects(from) })
	return nil
}

// cutRegion cuts regions off from all others.
func cutRegion(f *Fault, w *testbed) error {
	f.chooseRegions(w)
	alone := f.inRegion()
	f.cutLinks(w, func(from, to *world.Node) bool { return from.Region != to.Region && (alone(from) || alone(to)) })
	return nil
}

func partitionInHalves(f *Fault, w *testbed) error {
	all := w.Regions()
	f.regions = nil
	for _, i := range f.random.Perm(len(all))[:len(all)/2] {
		f.regions = append(f.regions, all[i])
	}

	left := f.inRegion()
	f.cutLinks(w, func(from, to *world.Node) bool { return left(from) != left(to) })
	return nil
}
