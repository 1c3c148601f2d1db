package lint

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/sdk/wire"
)

// CheckConditions returns an error for the first condition that does not compile. A region would adopt it, because
// voters never read a condition, and the rule would then apply to every call that it selects.
func CheckConditions(rules []effect.Rule) error {
	for i := range rules {
		if _, err := checkCondition(&rules[i]); err != nil {
			return fmt.Errorf("invalid condition in rule %s: %w", rules[i].Name, err)
		}
	}
	return nil
}

// CheckChange returns an error if the next constitution has an invalid condition, or adds a name that can never match.
// It is for a constitution that has no file. A name that was adopted earlier must not block other changes.
func CheckChange(was, next *constitution.Constitution) error {
	check := func(c *constitution.Constitution) constitution.Problems {
		problems, _ := (&File{Constitution: c, Layer: c.Layer(), Policy: settings.PolicyOf(c)}).checkNames(c.Rules)
		return problems
	}

	adopted := check(was)
	for _, problem := range check(next) {
		isSame := func(old constitution.Problem) bool { return old.Message == problem.Message }
		if !slices.ContainsFunc(adopted, isSame) {
			return errors.New(problem.String())
		}
	}
	return CheckConditions(next.Rules)
}

// checkCondition compiles a rule's condition and returns what it reads. A project's must not read context or earlier.
func checkCondition(rule *effect.Rule) (condition.Uses, error) {
	if rule.When.Text == "" {
		return condition.Uses{}, nil
	}

	uses, err := condition.Check(rule.When.Text)
	layer, _ := effect.SplitName(rule.Name)
	for _, hidden := range []string{"context", "earlier"} {
		if layer == effect.ProjectLayer && slices.Contains(uses.Variables, hidden) {
			return uses, fmt.Errorf("project rules can't read %s: move the rule to another layer", hidden)
		}
	}
	return uses, err
}

// ruleLint looks for warnings about one rule of a file.
type ruleLint struct {
	file  *File
	index int
	rule  *effect.Rule
}

func (l ruleLint) warn(field, format string, args ...any) {
	l.file.Warnings = append(l.file.Warnings, l.file.source.Problem(l.index, field, fmt.Sprintf(format, args...)))
}

// lint returns the faults of the file's names and conditions, and adds the warnings.
func (f *File) lint() (problems constitution.Problems) {
	problems, f.Warnings = f.checkNames(f.ownRules())

	all := StackLayers(f.Policy)
	forAll := slices.DeleteFunc(slices.Clone(all.Rules), func(rule effect.Rule) bool {
		return !alwaysApplies(&rule) || SelectsAgents(rule)
	})
	plain := policy.NewEvaluator(&settings.Policy{Rules: forAll, Labels: all.Labels, Tools: f.Policy.Tools})

	for i, rule := range f.ownRules() {
		uses, err := checkCondition(&rule)
		if err != nil {
			problems = append(problems, f.source.Problem(i, "when", err.Error()))
			continue
		}

		lint := ruleLint{file: f, index: i, rule: &rule}
		lint.lintSelectors(all.Labels)
		lint.lintCondition(uses)
		lint.lintOverlaps(all.Rules)
		lint.lintClaimedTeam(uses, all.Rules)
		lint.lintExemption(plain, forAll)
	}
	return problems
}

// SelectsAgents reports whether a rule depends on who makes a call.
func SelectsAgents(rule effect.Rule) bool { return len(rule.Match.Who)+len(rule.Match.UnlessWho) > 0 }

// alwaysApplies reports whether a rule is enforced for every call that it selects.
func alwaysApplies(rule *effect.Rule) bool {
	return rule.When.Text == "" && !rule.Above.IsSet() && !rule.Audit
}

func (l ruleLint) lintSelectors(labels map[string][]string) {
	match := &l.rule.Match
	field := string(l.rule.Decision)
	if slices.Contains(match.UnlessWho, effect.AgentPrefix+"*") || matchesAll(match.UnlessWho, match.Who) {
		l.warn(field, "can never match: unless_who exempts every agent that the rule selects")
	}
	if slices.Contains(match.UnlessTool, "*") || matchesAll(match.UnlessTool, match.Tool) {
		l.warn(field, "can never match: unless_tool exempts every tool that the rule selects")
	}

	isPositive := func(pattern string) bool { return !strings.HasPrefix(pattern, "!") }
	for _, label := range match.Label {
		isTier := slices.Contains([]string{"model-edge", "model-local", "model-pool"}, label)
		if !isTier && label != string(effect.Undeclared) && !slices.ContainsFunc(labels[label], isPositive) {
			l.warn(field, "label %s can never match: define patterns for it under labels", label)
		}
	}
}

func (l ruleLint) lintCondition(uses condition.Uses) {
	if uses.Never {
		l.warn("when", "can never match: the condition is always false")
	}
	if uses.MixesClaim {
		l.warn("when", "the region can't enforce the check of args, because the condition also reads context or "+
			"earlier, which only the agent knows: move that check to a rule of its own")
	}

	for _, argument := range uses.Kept {
		kept := false
		for _, tool := range l.file.Policy.Tools {
			kept = kept || slices.Contains(tool.Keep, argument)
		}
		if !kept {
			l.warn("when", "argument %s is not stored for earlier calls: add keep: "+
				"[%[1]s] to the tool's declaration in the constitution",
				argument)
		}
	}
}

// lintOverlaps warns if nobody can ever approve a call that the rule asks about.
func (l ruleLint) lintOverlaps(others []effect.Rule) {
	if l.rule.Decision != effect.Ask {
		return
	}

	for i := range others {
		other := &others[i]
		hides := covers(&other.Match, &l.rule.Match)
		if hides && other.Decision == effect.Deny && alwaysApplies(other) {
			l.warn("ask", "never requests approval: rule %s denies all of these calls, and the strictest rule wins",
				other.Name)
			return
		}

		conflict := l.rule.By != "" && other.By != "" && l.rule.By != other.By && !l.rule.Version2 && !other.Version2
		meet := (hides && alwaysApplies(other)) || (covers(&l.rule.Match, &other.Match) && alwaysApplies(l.rule))
		if conflict && meet {
			l.warn("by", "calls that also require approval under rule %s can never be approved: "+
				"it requires a different approver, and a call can have only one", other.Name)
			return
		}
	}
}

// lintClaimedTeam warns of a team's rule that only the agent can evaluate, and that therefore replaces no approver.
func (l ruleLint) lintClaimedTeam(uses condition.Uses, others []effect.Rule) {
	readsClaim := slices.Contains(uses.Variables, "context") || slices.Contains(uses.Variables, "earlier")
	if l.rule.ApproverTeam() == "" || (!readsClaim && l.rule.Match.TargetOrigin == "") {
		return
	}

	selected := l.rule.Match
	selected.TargetOrigin = ""
	for _, other := range others {
		meet := covers(&other.Match, &selected) || covers(&selected, &other.Match)
		if meet && other.Decision == effect.Ask && other.ApproverTeam() == "" {
			l.warn("by", "calls that rule %s also holds are denied, because the region can't confirm an origin, "+
				"context or earlier calls: give both rules the same `by`", other.Name)
			return
		}
	}
}

// lintExemption warns of the commonest surprise: "ask above 100" does not let 20 pass while another rule asks about
// every payment. forAll has the rules that apply to everybody and always, and plain evaluates by these.
func (l ruleLint) lintExemption(plain *policy.Evaluator, forAll []effect.Rule) {
	exempts := l.rule.When.Text != "" || l.rule.Above.IsSet()
	if l.rule.Decision != effect.Ask || !exempts {
		return
	}

	for _, tool := range l.rule.Match.Tool {
		if l.file.Policy.Tools.Find(tool) == nil {
			continue // its effects depend on its arguments
		}
		if ruled := plain.Simulate(&policy.Call{Tool: tool}, policy.Environment{}); ruled.Verdict == effect.Ask {
			layer, _ := effect.SplitName(ruled.Rule)
			l.warn("ask", "other calls to %s also require approval under rule %s: to allow them, "+
				"replace that rule in the %s layer", tool, ruled.Rule, layer)
			return
		}
	}

	// A rule that names no verb also selects reads, but its author is surprised about the other calls.
	for _, other := range forAll {
		if len(l.rule.Match.Does) == 0 && len(other.Match.What) > 0 {
			other.Match.Does = nil
		}
		if other.Decision == effect.Ask && covers(&other.Match, &l.rule.Match) {
			layer, _ := effect.SplitName(other.Name)
			l.warn("ask", "calls that this rule exempts may still require approval under rule %s: to allow them, "+
				"replace that rule in the %s layer", other.Name, layer)
			return
		}
	}
}

// covers reports whether wide certainly selects every call that narrow selects.
func covers(wide, narrow *effect.Match) bool {
	wide = expandWord(wide)
	narrow = expandWord(narrow)

	agents := subsumes(wide.Who, narrow.Who) &&
		(len(wide.UnlessWho) == 0 || matchesAll(narrow.UnlessWho, wide.UnlessWho))
	exemptsNoTool := len(wide.UnlessTool) == 0 || matchesNone(wide.UnlessTool, narrow.Tool)
	tools := subsumes(wide.Tool, narrow.Tool) && (exemptsNoTool || matchesAll(narrow.UnlessTool, wide.UnlessTool))
	effects := subsumes(wide.Does, narrow.Does) && subsumes(wide.What, narrow.What) &&
		subsumes(wide.Where, narrow.Where)
	flags := (!wide.Whole || narrow.Whole) && (!wide.Lost || narrow.Lost)
	origin := wide.TargetOrigin == "" || wide.TargetOrigin == narrow.TargetOrigin
	sameCalls := agents && tools && origin
	return sameCalls && effects && flags && subsumes(wide.Label, narrow.Label)
}

// expandWord replaces a lone declaration word by its meaning, so that `does: pays` can be compared with `what: money`.
func expandWord(match *effect.Match) *effect.Match {
	if len(match.Does) != 1 || len(match.What)+len(match.Where) > 0 || match.Does[0].Meaning() == nil {
		return match
	}

	meaning := match.Does[0].Meaning()
	expanded := *match
	expanded.Does = meaning.Does
	expanded.What = meaning.What
	expanded.Where = meaning.Where
	expanded.Whole = match.Whole || meaning.Whole
	return &expanded
}

// subsumes compares two lists of which an empty one selects everything.
func subsumes[T ~string](wide, narrow []T) bool {
	return len(wide) == 0 || slices.Contains(wide, "*") || matchesAll(wide, narrow)
}

// matchesAll reports whether there are names, and the patterns match all that these stand for.
func matchesAll[T ~string](patterns, names []T) bool {
	for _, name := range names {
		if !slices.ContainsFunc(patterns, func(p T) bool { return effect.NameMatches(string(p), string(name)) }) {
			return false
		}
	}
	return len(names) > 0
}

// matchesNone reports whether there are names, and the patterns match nothing that these stand for.
func matchesNone(patterns, names []string) bool {
	for _, name := range names {
		meets := func(p string) bool { return effect.NameMatches(p, name) || effect.NameMatches(name, p) }
		if slices.ContainsFunc(patterns, meets) {
			return false
		}
	}
	return len(names) > 0
}

// CheckNames adds a warning for each name in the file that fits nobody among the agents of a region.
func (f *File) CheckNames(agents []wire.Agent) {
	exists := func(name string, approver bool) bool {
		return slices.ContainsFunc(agents, func(agent wire.Agent) bool {
			return (!approver || (agent.Approver && !agent.Inactive)) && agent.Who().Is(name)
		})
	}

	for i, rule := range f.ownRules() {
		lint := ruleLint{file: f, index: i, rule: &rule}
		for _, name := range slices.Concat(rule.Match.Who, rule.Match.UnlessWho) {
			// A copy of the default rules names a team that is usually empty.
			if !exists(name, false) && name != settings.WebForms {
				lint.warn(string(rule.Decision), "%s does not match any agent in this region yet: "+
					"see `bizra agent list`", name)
			}
		}
		if team := rule.ApproverTeam(); team != "" && !exists(rule.By, true) {
			lint.warn("by", "%s has no approvers yet: run `bizra invite approver --name NAME --teams %s`",
				rule.By, team)
		}
	}
}
