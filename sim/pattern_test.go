package sim

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/gossip/patterns"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

func (l *linkedFederation) elevatePattern(name string) {
	l.t.Helper()
	agent := l.Agent("a")
	agent.NowMillis = l.WallMillis()
	p := pattern.Pattern{Region: "a", Name: name, Statement: "It is so.", Observations: 1}
	l.must(l.submitToFirstVoter(l.t.Context(), "a", agent.Sign(action.PatternElevate, p.Data(), "")))
}

// awaitPatterns waits until every node lists exactly these patterns through its HTTP API, in any order.
func (l *linkedFederation) awaitPatterns(want ...string) {
	l.t.Helper()
	slices.Sort(want)
	for _, n := range l.All() {
		for began, c := time.Now(), l.newReaderClient(n); ; <-time.After(time.Second) {
			page, err := c.Patterns(l.t.Context(), wire.PatternFilter{}, 0, 100)
			l.must(err)
			var got []string
			for _, p := range page.Patterns {
				got = append(got, fmt.Sprint(p.Name, " ", p.Children, " ", p.From))
			}

			slices.Sort(got)
			if slices.Equal(got, want) {
				break
			}
			if time.Since(began) > 4*time.Minute {
				l.t.Fatalf("node %s of %s lists %q, want %q", n.Name(), l.name, got, want)
			}
		}
	}
}

func TestPatterns_PropagateThroughTree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := startLinked(t, "world", nil, 0, oneVoter())
		middle := startLinked(t, "acme", root, 0, oneVoter()).registerWithParent()
		shop := startLinked(t, "shop", middle, 0, world.Config{Regions: 2, Voters: 1, ReadReplicas: 1}).registerWithParent()
		mill := startLinked(t, "mill", middle, 0, world.Config{Regions: 1, Voters: 1, Seed: 10}).registerWithParent()
		root.elevatePattern("rule")
		shop.elevatePattern("common")
		mill.elevatePattern("common")
		everywhere := func() {
			t.Helper()
			shop.awaitPatterns("common 0 agent", "common 2 parent", "rule 0 parent")
			middle.awaitPatterns("common 2 children", "common 1 parent", "rule 0 parent")
			root.awaitPatterns("common 1 children", "rule 0 agent")
		}
		everywhere()

		for _, l := range []*linkedFederation{root, middle, shop} {
			for _, n := range l.All() {
				l.must(n.Crash())
			}
			l.must(world.StartStopped(l.All()))
		}
		everywhere()

		middle.submitAsOperator(action.ChildRemove, map[string]any{"region": "a", "child": "mill"})
		shop.awaitPatterns("common 0 agent", "common 1 parent", "rule 0 parent")
		if accepted, refused := middle.countEntries(action.ChildReport); accepted != 2 || refused != 0 {
			t.Errorf("%d reports were accepted and %d refused, want one of each child: nothing has changed below",
				accepted, refused)
		}

		// The root still sends the pattern down for a while, which must not keep it alive.
		middle.submitAsOperator(action.ChildRemove, map[string]any{"region": "a", "child": "shop"})
		root.awaitPatterns("rule 0 agent")
		middle.awaitPatterns("rule 0 parent")
	})
}

func TestPatterns_ReportsToParentAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, child := startAnchoredPair(t, oneVoter(), oneVoter())
		var want []string
		for i := range 36 {
			child.elevatePattern(fmt.Sprint(i))
			want = append(want, fmt.Sprint(i, " 1 children"))
			<-time.After(5 * time.Second)
		}

		if accepted, refused := parent.countEntries(action.ChildReport); accepted < 2 || accepted > 3 || refused != 0 {
			t.Errorf("%d reports were accepted and %d refused in three minutes, want one a minute", accepted, refused)
		}
		parent.awaitPatterns(want[len(want)-pattern.ListMax:]...)
	})
}

// Nobody announces the pattern any more when the nodes return, and their own ledger does not have it.
func TestPatterns_NodesFetchMissedOnes(t *testing.T) {
	check.E2E(t)

	for name, c := range map[string]struct {
		first   int // the nodes of region b from this one on are away
		restart bool
	}{
		"a read replica restarts":    {first: 1, restart: true},
		"a read replica was cut off": {first: 1},
		"a region restarts":          {restart: true},
		"a region was cut off":       {},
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
