package sim

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/gossip/patterns"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// Nobody announces the pattern any more when the nodes return, and their own ledger does not have it.
func TestPatterns_NodesFetchMissedOnes(t *testing.T) {
	check.E2E(t)

	for name, c := range map[string]struct {
		first   int // the nodes of region b from this one on are away
		restart bool
	}{
		"a member restarts":    {first: 1, restart: true},
		"a member was cut off": {first: 1},
		"a region restarts":    {restart: true},
		"a region was cut off": {},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := startLinked(t, "world", nil, 0, world.Config{Regions: 2, Voters: 1, ReadReplicas: 1})
				away := l.Nodes("b")[c.first:]
				lacks := func(n *world.Node) bool {
					// A summary names no agent, so this finds only the signed pattern.
					listed := n.Running().Patterns(patterns.Filter{Name: "missed"}, 0, 1)
					return len(listed) == 0 || listed[0].Agent == ""
				}

				if !c.restart {
					l.Partition("away", func(from, to *world.Node) bool {
						return slices.Contains(away, from) != slices.Contains(away, to)
					})
				}
				l.elevatePattern("missed")
				<-time.After(11 * time.Minute)

				if c.restart {
					for _, n := range away {
						l.must(n.Crash())
					}
					l.must(world.StartStopped(away))
				}
				if !lacks(away[0]) {
					t.Fatal("the node has not missed the pattern: the test shows nothing")
				}

				l.Partition("away", nil)
				l.waitFor(t, 3*time.Minute, "every node to have the pattern", func() bool {
					return !slices.ContainsFunc(l.All(), lacks)
				})
			})
		})
	}
}
