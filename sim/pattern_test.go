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

func (l *linked) elevate(name string) {
	l.t.Helper()
	agent := l.Agent("a")
	agent.NowMillis = l.WallMillis()
	p := pattern.Pattern{Region: "a", Name: name, Statement: "It is so.", Observations: 1}
	l.must(l.submitOwn(l.t.Context(), "a", agent.Sign(action.PatternElevate, p.Data(), "")))
}

// lists waits until every node lists exactly these patterns through its HTTP API, in any order.
func (l *linked) lists(want ...string) {
	l.t.Helper()
	slices.Sort(want)
	for _, n := range l.All() {
		for began, c := time.Now(), l.reader(n); ; <-time.After(time.Second) {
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

func TestPatternsTravelThroughATree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := startLinked(t, "world", nil, 0, oneVoter())
		middle := startLinked(t, "acme", root, 0, oneVoter()).registered()
		shop := startLinked(t, "shop", middle, 0, world.Config{Regions: 2, Voters: 1, ReadReplicas: 1}).registered()
		mill := startLinked(t, "mill", middle, 0, world.Config{Regions: 1, Voters: 1, Seed: 10}).registered()
		root.elevate("rule")
		shop.elevate("common")
		mill.elevate("common")
		everywhere := func() {
			t.Helper()
			shop.lists("common 0 agent", "common 2 parent", "rule 0 parent")
			middle.lists("common 2 children", "common 1 parent", "rule 0 parent")
			root.lists("common 1 children", "rule 0 agent")
		}
		everywhere()

		for _, l := range []*linked{root, middle, shop} {
			for _, n := range l.All() {
				l.must(n.Crash())
			}
			l.must(world.StartStopped(l.All()))
		}
		everywhere()

		middle.operate(action.ChildRemove, map[string]any{"region": "a", "child": "mill"})
		shop.lists("common 0 agent", "common 1 parent", "rule 0 parent")
		if accepted, refused := middle.fromChildren(action.ChildReport); accepted != 2 || refused != 0 {
			t.Errorf("%d reports were accepted and %d refused, want one of each child: nothing has changed below",
				accepted, refused)
		}

		// The root still sends the pattern down for a while, which must not keep it alive.
		middle.operate(action.ChildRemove, map[string]any{"region": "a", "child": "shop"})
		root.lists("rule 0 agent")
		middle.lists("rule 0 parent")
	})
}

func TestPatternsDoNotFloodALink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, child := anchoredPair(t, oneVoter(), oneVoter())
		var want []string
		for i := range 36 {
			child.elevate(fmt.Sprint(i))
			want = append(want, fmt.Sprint(i, " 1 children"))
			<-time.After(5 * time.Second)
		}

		if accepted, refused := parent.fromChildren(action.ChildReport); accepted < 2 || accepted > 3 || refused != 0 {
			t.Errorf("%d reports were accepted and %d refused in three minutes, want one a minute", accepted, refused)
		}
		parent.lists(want[len(want)-pattern.ListMax:]...)
	})
}
