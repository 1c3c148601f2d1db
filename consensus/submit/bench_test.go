package submit

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/test/kit/testhosts"
)

// BenchmarkSubmit measures one submission on a leader, without Raft and the state machine.
func BenchmarkSubmit(b *testing.B) {
	for _, proofs := range []int{1, ProofsMax} {
		b.Run(fmt.Sprint(proofs), func(b *testing.B) {
			q := newLeaderQueue(discardingRegion{newSingleVoterRegion()}, Config{})
			raw := slices.Repeat(newProofsOfAgent("agent", 1), proofs)
			b.ReportAllocs()
			for b.Loop() {
				if _, err := q.Submit(b.Context(), raw); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*proofs), "ns/proof")
		})
	}
}

// BenchmarkSubmitSingles measures single proofs of many clients on a leader, without Raft and the state machine.
func BenchmarkSubmitSingles(b *testing.B) {
	q := newLeaderQueue(discardingRegion{newSingleVoterRegion()}, Config{})
	raw := newProofsOfAgent("agent", 1)
	b.ReportAllocs()
	b.SetParallelism(128)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if _, err := q.Submit(context.Background(), raw); err != nil {
				b.Error(err)
			}
		}
	})
}

// BenchmarkForwardSingles measures single proofs of many clients on a node that forwards them.
func BenchmarkForwardSingles(b *testing.B) {
	for _, from := range []int{0, 1} {
		b.Run(fmt.Sprintf("node %d", from), func(b *testing.B) {
			c := newTestClusterOn(b, testhosts.New(b, 3, 0), nil)
			c.setLeader(0)
			raw := c.newProofs(1)
			b.SetParallelism(64)
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					if _, err := c.queues[from].Submit(b.Context(), raw); err != nil {
						b.Error(err)
					}
				}
			})

			b.ReportMetric(float64(c.counters[from].callsStarted.Load())/float64(b.N), "calls/op")
		})
	}
}
