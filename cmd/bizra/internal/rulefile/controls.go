package rulefile

import (
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// NoteRestarts names the limits whose counters a change of the rules sets back to zero.
func NoteRestarts(cmd *cobra.Command, was, next []effect.Rule) {
	limitsOf := func(rules []effect.Rule) map[string]effect.Rule {
		limits := map[string]effect.Rule{}
		for _, rule := range rules {
			if rule.Above.IsSet() {
				limits[rule.Name] = rule
			}
		}
		return limits
	}
	before, after := limitsOf(was), limitsOf(next)
	mayBeRenamed := slices.ContainsFunc(was, func(r effect.Rule) bool {
		return r.Above.IsSet() && after[r.Name].Name == ""
	})

	for _, name := range slices.Sorted(maps.Keys(after)) {
		old, existed := before[name]
		from, to := old.Above, after[name].Above
		isSame := from.Sum == to.Sum && from.Per == to.Per && from.Each == to.Each && from.Scope() == to.Scope()

		switch {
		case existed && !isSame, !existed && mayBeRenamed:
			cli.Note(cmd, "The counter of %s restarts: calls under the previous terms do not count toward it.", name)
		case existed && old.Version2 != after[name].Version2 && to.Scope() == effect.AcrossAgent:
			cli.Note(cmd, "The counter of %s restarts for workstations and for attended or self-registered agents, "+
				"which count as their owner in version 2.", name)
		}
	}
}

// NoteApprovers lists the people in each team that may share a call's seats, and warns if they are too few. The region
// tells people apart only by the owners of their keys.
func NoteApprovers(cmd *cobra.Command, rules []effect.Rule, agents []wire.Agent) {
	needed := map[string]int64{}
	for _, rule := range rules {
		if team := rule.ApproverTeam(); team != "" && rule.Version2 {
			needed[team] = max(needed[team], rule.Approvers, 1)
		}
	}

	everybody := map[string]bool{}
	for _, team := range slices.Sorted(maps.Keys(needed)) {
		if len(needed) == 1 && needed[team] == 1 {
			return
		}

		people := map[string]bool{}
		for _, agent := range agents {
			if agent.Approver && !agent.Inactive && slices.Contains(agent.Teams, team) {
				people[effect.PersonOf(agent.Owner)] = true
			}
		}
		maps.Copy(everybody, people)

		names := terminal.Escape(strings.Join(slices.Sorted(maps.Keys(people)), ", "))
		if len(people) > 0 {
			cli.Note(cmd, "Team %s signs with these people, so check that nobody is listed twice: %s.", team, names)
		}
		if int64(len(people)) < needed[team] {
			cli.Note(cmd, "warning: a call can need %s of team %s, which has %d.",
				format.Count(needed[team], "person", "people"), team, len(people))
		}
	}

	if len(needed) > 1 && len(everybody) == 1 {
		cli.Note(cmd, "warning: the teams have only one person, who cannot sign for two of them.")
	}
}
