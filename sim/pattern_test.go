package sim

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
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
