package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/gossip/patterns"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/report"
)

const patternTimeMax = 5 * time.Minute

// timePatterns times patterns from up to four honest regions to all honest nodes. The workload must have ended.
func (r *run) timePatterns(ctx context.Context) (report.Timing, error) {
	r.world.Auditor.Listen(nil) // the certificates that follow are not the workload's

	from := r.work.agentGroupsOf(false)
	to := slices.DeleteFunc(r.world.All(), func(n *world.Node) bool { return !n.IsHonest() })
	return timePatterns(ctx, "a node", from[:min(4, len(from))], to)
}

// timePatterns times a pattern from one leaf under each middle federation, if the whole tree is alive.
func (t *tree) timePatterns(ctx context.Context) (report.Timing, error) {
	if len(t.live) < len(t.all) {
		return report.Timing{}, nil
	}

	from := map[*branch]*agentGroup{}
	to := []*world.Node{}
	for _, b := range t.all {
		to = append(to, b.world.All()...)
		if b.depth == leafDepth {
			from[b.parent] = b.work.agentGroups[0]
		}
	}

	return timePatterns(ctx, "a node of a leaf", slices.Collect(maps.Values(from)), to)
}

// timePatterns elevates a pattern in the region of each agent group, and measures when each node of to lists it.
func timePatterns(ctx context.Context, where string, from []*agentGroup, to []*world.Node) (report.Timing, error) {
	var wg sync.WaitGroup
	took := make([][]time.Duration, len(from))
	errs := make([]error, len(from))
	for i, c := range from {
		wg.Go(func() { took[i], errs[i] = c.timePattern(ctx, fmt.Sprint("timed-", i), to) })
	}

	wg.Wait()
	all := slices.Concat(took...)
	return report.Timing{
		Name:  "pattern",
		What:  "pattern handed to " + where + " → each honest node lists it",
		Count: len(all),
		Took:  report.QuantilesOf(all),
	}, errors.Join(errs...)
}

func (c *agentGroup) timePattern(ctx context.Context, name string, to []*world.Node) (took []time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, patternTimeMax)
	defer cancel()

	// A new agent would not do: other regions ignore it until their mirrors have its registration.
	agent := c.agents[0]
	nodes := c.world.Nodes(c.region)
	n := nodes[len(nodes)-1]
	agent.NowMillis = c.world.wallMillis()
	p := pattern.Pattern{Region: n.Region, Name: name, Statement: "This pattern is timed.", Observations: 1}
	began := time.Now()
	err = world.Refusal(n.Submit(ctx, agent.Sign(action.PatternElevate, p.Data(), "").Canonical()))

	waiting := make([]*patternWatch, len(to))
	for i, n := range to {
		waiting[i] = &patternWatch{node: n, remote: n.World() != c.world.World}
	}
	for err == nil {
		waiting = slices.DeleteFunc(waiting, func(w *patternWatch) bool { return w.lists(name) })
		for len(took) < len(to)-len(waiting) {
			took = append(took, time.Since(began))
		}
		if len(waiting) == 0 {
			return took, nil
		}

		// The times are exact to a millisecond or to one percent.
		pause := time.Millisecond + time.Since(began)/100
		err = periodic.Sleep(ctx, pause.Truncate(time.Millisecond))
	}
	return took, fmt.Errorf("sim: pattern %s reached only %d of %d nodes: %w", name, len(took), len(to), err)
}

// patternWatch waits until a node lists a pattern.
type patternWatch struct {
	node   *world.Node
	remote bool  // the node is in another federation, and learns the pattern from a summary
	added  int32 // the node's count of patterns when it was last asked
}

// lists reports whether the node lists the pattern now. Asking thousands of nodes each millisecond is slow, so it asks
// only if the node may have news.
func (w *patternWatch) lists(name string) bool {
	added := w.node.Patterns.Load()
	if added == w.added && !w.remote {
		return false
	}

	w.added = added
	return len(w.node.Running().Patterns(patterns.Filter{Name: name}, 0, 1)) > 0
}
