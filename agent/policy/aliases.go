package policy

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/internal/mcpname"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/condition"
)

// An alias is another name that an MCP tool has or may have: its bare name, a CLI's spelling, or another reading of
// that. The region knows no aliases. So this machine applies the rules that name one, which can only tighten a ruling.

// unnamedTool is a name that no rule has.
const unnamedTool = "?"

// addEffectsOfAliases adds the changes that the constitution declares under other spellings of an MCP tool.
func (e *Evaluator) addEffectsOfAliases(about *subject, findings []guard.Finding) []guard.Finding {
	if len(about.mcp.Readings) == 0 {
		return findings
	}

	for _, pattern := range slices.Sorted(maps.Keys(e.policy.Tools)) {
		if effect.ToolMatches(pattern, about.Tool) {
			continue
		}
		for _, alias := range about.mcp.FindReadings(pattern) {
			declared, isDeclared := e.policy.Tools.Find(alias).Effect(false)
			if isDeclared && declared.Changes() && !slices.Contains(guard.Effects(findings), declared) {
				findings = append(slices.Clip(findings), guard.Finding{Effect: declared})
			}
		}
	}
	return findings
}

// findAliases returns the aliases of a tool that the patterns name, unless they name the tool itself.
func findAliases(tool string, name *mcpname.Name, patterns []string) (aliases []string) {
	for _, pattern := range patterns {
		if effect.ToolMatches(pattern, tool) {
			continue
		}

		aliases = append(aliases, name.FindReadings(pattern)...)
		// These two are the names of operations.
		if pattern != effect.ModelTool && pattern != effect.MemoryTool {
			aliases = append(aliases, name.FindBare(pattern)...)
		}
	}
	return aliases
}

// listAliasesFor returns the names under which a rule must be tried again.
func (s *subject) listAliasesFor(rule *effect.Rule) (aliases []string) {
	if len(s.mcp.Readings) > 0 {
		aliases = findAliases(s.Tool, &s.mcp, slices.Concat(rule.Match.Tool, listComparedTools(rule)))
	}
	if mayCompareTool(rule) {
		aliases = append(aliases, s.mcp.Bare...)
	}

	// The earlier calls may have aliases, even if this one has none.
	if mayCompareTool(rule) && condition.MayReadEarlier(rule.When.Text) {
		aliases = append(aliases, s.Tool)
	}
	slices.Sort(aliases)
	return slices.Compact(aliases)
}

// dropExemptingRules returns the rules without those whose unless_tool has a name that is certainly the MCP tool's.
// That cannot loosen a shared rule, because the ruling also has what the region decides.
func (s *subject) dropExemptingRules(rules []effect.Rule) []effect.Rule {
	if len(s.mcp.Readings) == 0 {
		return rules
	}

	names := []string{s.Tool}
	if s.mcp.CLI != "" {
		names = append(names, s.mcp.Spelling, s.mcp.Tool())
	}
	exempts := func(pattern string) bool {
		matches := func(name string) bool { return effect.NameMatches(pattern, name) }
		missesOne := slices.ContainsFunc(s.mcp.Readings, func(name string) bool { return !matches(name) })
		if s.mcp.MayHaveOtherServer() && missesOne { // a pattern for one server must not exempt another's tools
			return slices.Contains(names, pattern) || matches(s.mcp.Spelling)
		}
		return slices.ContainsFunc(names, matches)
	}
	return slices.DeleteFunc(slices.Clone(rules), func(rule effect.Rule) bool {
		return slices.ContainsFunc(rule.Match.UnlessTool, exempts)
	})
}

// applyUnderAliases applies a rule that selects the call only under an alias. It ignores a verdict below mildest.
func (ev *evaluation) applyUnderAliases(rule *effect.Rule, effects []effect.Effect, mildest effect.Verdict) {
	aliases := ev.about.listAliasesFor(rule)
	mayBeExempt := ev.about.mcp.MayHaveOtherServer() && len(rule.Match.UnlessTool) > 0
	if (len(aliases) == 0 && !mayBeExempt) || rule.Audit {
		return
	}

	rules := []effect.Rule{*rule}
	selects := func(d effect.Decision) bool { return len(d.Applied)+len(d.Counted) > 0 }
	if selects(ev.matchRules(rules, effects)) {
		return
	}

	// [subject.dropExemptingRules] has kept the rule, so its exemptions are not certain.
	if mayBeExempt {
		rules[0].Match.UnlessTool = nil
		if decision := ev.matchRules(rules, effects); selects(decision) {
			ev.tightenByAlias(*rule, decision.Verdict, mildest)
			return
		}
	}

	for _, alias := range aliases {
		renamed := ev.renameTool(alias, rule)
		renamed.about.Earlier = ev.about.renameEarlierCalls(rule, alias)
		decision := renamed.matchRules(rules, effects)
		if !selects(decision) {
			continue
		}

		// A rule that selects any other name too, as `tool != "mcp__shop__search"` does, has exempted this tool.
		if !selects(ev.renameTool(unnamedTool, rule).matchRules(rules, effects)) {
			ev.problems[rule.Name] = renamed.problems[rule.Name]
			ev.tightenByAlias(*rule, decision.Verdict, mildest)
		}
		return
	}
}

// renameTool returns an evaluation of one rule for the same call under another name. It shares only the deadline.
func (ev *evaluation) renameTool(tool string, rule *effect.Rule) *evaluation {
	about := *ev.about
	about.Tool = tool
	about.fits = nil

	renamed := &evaluation{
		evaluator:        ev.evaluator,
		about:            &about,
		conditionRuns:    map[condition.Share]*condition.Evaluation{},
		conditionResults: map[effect.Condition]bool{},
		problems:         map[string]string{},
	}
	renamed.conditionRunFor(rule).Deadline = ev.conditionRunFor(rule).Deadline
	return renamed
}

// toolVariable matches the variable tool in a condition, but not the field of an earlier call.
var toolVariable = regexp.MustCompile(`(^|[^.\w"'])tool\b`)

// renameEarlierCalls gives earlier calls the aliases that a rule's condition names, unless it names their own tools.
// If it may compare them with the present call, which has alias, the calls of that tool get alias too.
func (s *subject) renameEarlierCalls(rule *effect.Rule, alias string) func() ([]condition.EarlierCall, error) {
	if s.Earlier == nil {
		return nil
	}

	patterns := listComparedTools(rule)
	sharesAlias := alias != s.Tool && toolVariable.MatchString(rule.When.Text)
	return func() ([]condition.EarlierCall, error) {
		calls, err := s.Earlier()
		calls = slices.Clone(calls)
		for i, call := range calls {
			aliases := findAliases(call.Tool, new(mcpname.ParseRecorded(s.cli, call.Tool)), patterns)
			if call.Tool == s.Tool && sharesAlias {
				aliases = append(aliases, alias)
			}
			if len(aliases) > 0 && !slices.Contains(patterns, call.Tool) {
				calls[i].Tool = aliases[0]
			}
		}
		return calls, err
	}
}

// VerdictByAlias returns the verdict of a rule that applies only under an alias, so that the region can neither count
// the call nor send it to the rule's team. verdict is the rule's own, if none of its limit is used. reachesTeam says
// whether one of the region's rules names that team for this call: otherwise it would accept the owner's approval.
func VerdictByAlias(rule *effect.Rule, verdict effect.Verdict, reachesTeam bool) effect.Verdict {
	switch {
	case verdict == effect.Deny, rule.ApproverTeam() != "" && !reachesTeam:
		return effect.Deny
	case rule.Above.IsSet():
		return effect.Ask
	default:
		return verdict
	}
}

// tightenByAlias applies a rule that the region will not apply. own is its verdict, if none of its limit is used.
func (ev *evaluation) tightenByAlias(rule effect.Rule, own, mildest effect.Verdict) {
	hasTeam := func(other *effect.Rule) bool { return other.By == rule.By }
	verdict := VerdictByAlias(&rule, own, slices.ContainsFunc(ev.ruled.ApprovalRules, hasTeam))
	if mildest.Stricter(verdict) {
		return
	}

	const remedy = "the rule names this tool differently. An operator can write `%s` in the rule."
	advice := ""
	switch {
	case own == effect.Deny:
	case verdict == effect.Deny:
		advice = fmt.Sprintf("Team %s can't be asked to approve this call, because "+remedy,
			rule.ApproverTeam(), ev.about.Tool)
	case rule.Above.IsSet():
		advice = fmt.Sprintf("The limit of %s can't count this call, because "+remedy, rule.Name, ev.about.Tool)
		// Nobody may exceed a limit that denies, so a prompt is not enough.
		if rule.Decision == effect.Deny {
			rule.By = effect.ByOwner
		}
	}

	rule.Decision = verdict
	rule.Above = effect.Limit{}
	ev.applyBuiltInRule(rule)
	ev.ruled.ByAlias = true

	// Another rule may have decided first, but the advice is needed all the same.
	if verdict == ev.ruled.Verdict && !slices.Contains(ev.aliasAdvice, advice) {
		ev.aliasAdvice = append(ev.aliasAdvice, advice)
		ev.ruled.Message = strings.TrimSpace(ev.ruled.Message + " " + advice)
	}
}
