package accounting

import (
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
)

// Limits returns what an agent has used of each limit that can apply to it, in the period of a clock's reading.
func (v View) Limits(agent *registry.Agent, rules []effect.Rule, nowMillis int64) ([]outcome.LimitUsage, error) {
	who, now := agent.Who(), v.timeAt(nowMillis)
	limits := []outcome.LimitUsage{}
	for rule := range slices.Values(rules) {
		limit := &rule.Above
		if !limit.IsSet() || !rule.Match.SelectsAgent(&who) {
			continue
		}

		start, end := limit.Per.Bounds(now.LogMillis)
		sharer, scope := sharerOf(agent, &rule)
		shown := outcome.LimitUsage{
			Rule: rule.Name, Sum: limit.Sum, Each: limit.Each, Across: scope, Per: limit.Per, Limit: limit.Most,
			Resets: outcome.Time(now.ClockAt(end)),
		}

		if limit.Each == "" {
			var usage limitUsage
			if _, err := kv.Load(v.state, usageKey(sharer, &rule), &usage); err != nil {
				return nil, err
			}
			shown.Used = new(usage.inPeriod(limit, start).Used)
		}
		limits = append(limits, shown)
	}
	return limits, nil
}
