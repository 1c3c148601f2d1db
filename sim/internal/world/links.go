package world

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/sim/memnet"
)

func (w *World) latency(from, to peer.ID) time.Duration {
	if w.Config.Workstations > 0 && (w.Node(from) == nil || w.Node(to) == nil) {
		return workstationLatency
	}
	region := func(id peer.ID) string {
		if n := w.Node(id); n != nil {
			return n.Region
		}
		return "" // a stranger
	}
	return w.Config.Latency(region(from), region(to))
}

// Partition cuts every one-way link for which the rule returns true, until it is called again with the same key. A nil
// rule restores the links.
func (w *World) Partition(key string, rule func(from, to *Node) bool) {
	w.partitions[key] = rule
	if rule == nil {
		delete(w.partitions, key)
	}

	rules := slices.Collect(maps.Values(w.partitions))
	if len(rules) == 0 {
		w.Net.Partition(nil)
		return
	}
	w.Net.Partition(func(from, to peer.ID) bool {
		a := w.Node(from)
		b := w.Node(to)
		if a == nil || b == nil {
			return false
		}
		return slices.ContainsFunc(rules, func(cuts func(from, to *Node) bool) bool { return cuts(a, b) })
	})
}

// impairmentRule decides what happens to a write. It is called from many goroutines.
type impairmentRule func(from, to *Node, proto protocol.ID, latency time.Duration) memnet.Impairment

// Impair applies a rule to every write, until it is called again with the same key. Several rules add up.
func (w *World) Impair(key string, rule impairmentRule) {
	w.impairments[key] = rule
	if rule == nil {
		delete(w.impairments, key)
	}

	rules := slices.Collect(maps.Values(w.impairments))
	if len(rules) == 0 {
		w.Net.Impair(nil)
		return
	}
	w.Net.Impair(func(from, to peer.ID, proto protocol.ID, latency time.Duration) (sum memnet.Impairment) {
		a := w.Node(from)
		b := w.Node(to)
		if a == nil || b == nil {
			return sum
		}

		for _, r := range rules {
			i := r(a, b, proto, latency)
			sum.Delay += i.Delay
			sum.BytesPerSecond = cmp.Or(sum.BytesPerSecond, i.BytesPerSecond)
			sum.Duplicate = sum.Duplicate || i.Duplicate
			sum.Swap = sum.Swap || i.Swap
		}

		return sum
	})
}
