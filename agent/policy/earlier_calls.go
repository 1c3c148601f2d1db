package policy

import (
	"slices"
	"time"

	"github.com/bizra/bizra/agent/internal/mcpname"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/guard/secret"
)

// ToEarlierCall returns a call that has succeeded, as the conditions of later calls see it. It has only the arguments
// that the tool's declaration keeps, and none if they contain a secret.
func (e *Evaluator) ToEarlierCall(c *Call, at time.Time) condition.EarlierCall {
	c = e.Declare(c)
	var names []string
	if c.Declared != nil {
		names = c.Declared.Keep
	}

	// A rule under a bare name reads the arguments that are kept under that name. A pattern keeps them even if
	// [Evaluator.Declare] has not applied it.
	for _, tool := range append(mcpname.ParseRecorded(c.MCP.CLI, c.Tool).Bare, c.Tool) {
		if declared := e.policy.Tools.Find(tool); declared != nil {
			names = slices.Compact(slices.Sorted(slices.Values(slices.Concat(names, declared.Keep))))
		}
	}

	call := condition.EarlierCall{Tool: c.Tool, At: at, Done: true}
	if kept := condition.Keep(c.Input, names); !secret.Contains(kept.Canonical()) {
		call.Args = kept
	}
	return call
}

// ReadsEarlier reports whether a rule about a tool may read the earlier calls of a conversation.
func (e *Evaluator) ReadsEarlier(tool string) bool {
	return slices.ContainsFunc(append(mcpname.Parse(tool).Bare, tool), func(name string) bool {
		return effect.Decide(e.historyRules, effect.Call{Tool: name}).Verdict != effect.Allow
	})
}

// findHistoryRules returns the rules whose conditions may read earlier calls, reduced to their tool selectors. p may be
// nil.
func findHistoryRules(p *settings.Policy) []effect.Rule {
	if p == nil {
		return nil
	}

	readers := findHistoryRules(p.Floor)
	for _, rule := range slices.Concat(p.Rules, constitution.Stack(p.Person).Rules) {
		if condition.MayReadEarlier(rule.When.Text) {
			tools := effect.Match{Tool: rule.Match.Tool, UnlessTool: rule.Match.UnlessTool}
			readers = append(readers, effect.Rule{Decision: rule.Decision, Match: tools})
		}
	}
	return readers
}
