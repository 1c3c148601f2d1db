package policy

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
)

// ScopeLookupsMax limits the parts of paths that [Evaluator.Covers] looks up. No scope covers a call with more.
const ScopeLookupsMax = 20_000

// Scope is what a standing approval is for: one rule in one project.
type Scope struct {
	Rule    string
	Match   effect.Match // of the rule
	Project string       // without links
}

// Covers reports whether a tool call is within a scope: no other rule matches it, and it stays in the project. The call
// may name files of other projects only if the rule is about such files.
func (e *Evaluator) Covers(scope Scope, call *Call, facts *Facts) bool {
	guardCall := localGuardCall(call, facts.BizraHome)
	guardCall.FalseAlarm = facts.IsFalseAlarm

	staysInProject := true
	lookups := 0
	unplaced := e.guard.Visit(guardCall, func(path string, runsThere bool) {
		lookups += strings.Count(path, "/")
		staysInProject = staysInProject && lookups <= ScopeLookupsMax && scope.coversPath(path, runsThere)
	})

	// An effect in the home or the system is outside by its nature, and the person has approved a rule that says so.
	unplaced = slices.DeleteFunc(unplaced, func(found effect.Effect) bool {
		isOutside := found.Where == effect.InHome || found.Where == effect.InSystem || found.Where == effect.InCache
		return isOutside && slices.Contains(scope.Match.Where, found.Where)
	})

	// If the rule matches any other effect whose place is unknown, that effect may be outside the project.
	approvedRule := effect.Rule{Name: scope.Rule, Decision: effect.Ask, Match: scope.Match}
	elsewhere := effect.Call{Tool: call.Tool, Effects: unplaced}
	if len(unplaced) > 0 && effect.Decide([]effect.Rule{approvedRule}, elsewhere).Verdict != effect.Allow {
		return false
	}

	ruled := e.evaluateToolCall(facts.newSubject(call), guardCall)
	isOtherRule := func(rule *effect.Rule) bool {
		return rule.Name != scope.Rule || !settings.SameMatch(rule.Match, scope.Match)
	}
	return staysInProject && ruled.Verdict != effect.Deny && !slices.ContainsFunc(ruled.ApprovalRules, isOtherRule)
}

// coversPath reports whether a call within the scope may name a path, or run a program in it.
func (s *Scope) coversPath(path string, runsThere bool) bool {
	if runsThere {
		return settings.RealProject(path) == s.Project
	}
	// The rule is about files outside the project, so the call may name those of other projects.
	if slices.Contains(s.Match.Where, effect.InHome) {
		return true
	}

	// A file that does not exist yet belongs to the project of the nearest directory that does.
	for homefile.IsMissing(path) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}
	// Only a path in another git repository is out of scope.
	project := settings.RealProject(path)
	return project == s.Project || project == settings.UserHomeDir() || homefile.IsMissing(project+"/.git")
}
