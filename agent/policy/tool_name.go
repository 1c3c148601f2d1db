package policy

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/internal/mcpname"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
)

// A proof has one name of its tool, and the region compares that with the constitution's names as they are. So where an
// agent CLI's spelling leaves a choice, the call takes the name that the constitution uses.

// regionalWeight makes a limit or a team outweigh all other mentions of a tool, because only the region can apply it.
const regionalWeight = 1 << 16

// mention is one place where a policy names tools: a selector, a condition or a declaration.
type mention struct {
	patterns []string
	weight   int
}

func (m *mention) names(tool string) bool {
	return slices.ContainsFunc(m.patterns, func(pattern string) bool { return effect.ToolMatches(pattern, tool) })
}

// listMentions returns the policy's mentions. A project's rules have no say in a tool's name, because a stranger may
// have written them.
func (e *Evaluator) listMentions() (mentions []mention) {
	for _, rule := range slices.Concat(e.policy.Rules, constitution.Stack(e.policy.Person).Rules) {
		weight := 1
		if rule.Above.IsSet() || rule.ApproverTeam() != "" {
			weight = regionalWeight
		}
		for _, patterns := range [][]string{rule.Match.Tool, rule.Match.UnlessTool, listComparedTools(&rule)} {
			mentions = append(mentions, mention{patterns, weight})
		}
	}
	for _, match := range e.policy.Disclose {
		mentions = append(mentions, mention{match.Tool, 1}, mention{match.UnlessTool, 1})
	}
	for _, pattern := range slices.Sorted(maps.Keys(e.policy.Tools)) {
		m := mention{patterns: []string{pattern}, weight: 1}
		if e.policy.Tools[pattern].Resource.Quantity > 0 {
			m.weight = regionalWeight
		}
		mentions = append(mentions, m)
	}
	return mentions
}

// chooseToolName returns the name under which an MCP tool is evaluated and recorded. That is the standard name, unless
// the policy says at least as much about the CLI's spelling, or about a name that the CLI spells in the same way.
func (e *Evaluator) chooseToolName(name *mcpname.Name) string {
	mentions := e.listMentions()
	var candidates []string
	for _, m := range mentions {
		for _, pattern := range m.patterns {
			if equivalent, found := name.FindEquivalent(pattern); found {
				candidates = append(candidates, equivalent)
			}
		}
	}

	chosen := name.Tool()
	for _, candidate := range append(candidates, name.Spelling) {
		gained := weighMentions(mentions, candidate, chosen)
		if gained > 0 && gained >= weighMentions(mentions, chosen, candidate) {
			chosen = candidate
		}
	}
	return chosen
}

// weighMentions returns the weight of the mentions that name one tool, but not the other.
func weighMentions(mentions []mention, tool, other string) (weight int) {
	for _, m := range mentions {
		if m.names(tool) && !m.names(other) {
			weight += m.weight
		}
	}
	return weight
}

// These match the strings in a condition that may be the name of a tool, or its beginning.
var (
	quotedName   = regexp.MustCompile(`["'](\w[^"'*]*)["']`)
	quotedPrefix = regexp.MustCompile(`tool\.(?:startsWith|matches)\(r?["']\^?([\w-]+)`)
)

// listComparedTools returns the names that a rule's condition may compare a tool with, as patterns.
func listComparedTools(rule *effect.Rule) (patterns []string) {
	if !mayCompareTool(rule) {
		return nil
	}

	for _, match := range quotedName.FindAllStringSubmatch(rule.When.Text, -1) {
		patterns = append(patterns, match[1])
	}
	for _, match := range quotedPrefix.FindAllStringSubmatch(rule.When.Text, -1) {
		patterns = append(patterns, match[1]+"*")
	}
	return patterns
}

func mayCompareTool(rule *effect.Rule) bool { return strings.Contains(rule.When.Text, "tool") }
