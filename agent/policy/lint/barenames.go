package lint

import (
	"iter"
	"slices"

	"github.com/bizra/bizra/agent/internal/mcpname"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/condition"
)

// The guard also applies a rule under an MCP tool's bare name, so a dry run must too.

// selectByBareName yields each selector that selects a call under a bare name, with the call under that name.
func selectByBareName(
	selectors []effect.Rule, call recordedCall, effects []effect.Effect,
) iter.Seq2[int, recordedCall] {
	return func(yield func(int, recordedCall) bool) {
		for _, bare := range mcpname.Parse(call.Tool).Bare {
			// The proof has the results of conditions under the full name.
			renamed := call
			renamed.Call = new(*call.Call)
			renamed.Tool = bare
			renamed.Cleared, renamed.ClaimedCleared = nil, nil

			exempts := func(pattern string) bool { return effect.NameMatches(pattern, call.Tool) }
			selected := effect.Decide(selectors, effect.Call{Who: call.who, Tool: bare, Effects: effects})
			for _, i := range selected.AuditRules {
				if !slices.ContainsFunc(selectors[i].Match.UnlessTool, exempts) && !yield(i, renamed) {
					return
				}
			}
		}
	}
}

// evaluateByBareName returns the hit of a rule that has not applied under the call's full name, if it has one.
// others are the hits so far.
func (r *sideRule) evaluateByBareName(renamed recordedCall, others []hit, redeclared, selectsFullName bool) []hit {
	namesTool := slices.ContainsFunc(r.condition.names.Tools, func(literal condition.Literal) bool {
		compare := literalComparisons[literal.Function]
		return compare == nil || compare(literal.Text, renamed.Tool)
	})
	if selectsFullName && !namesTool {
		return nil
	}

	holds, isKnown := r.evaluateCondition(renamed)
	if !holds {
		return nil
	}

	own := r.Decision
	if r.Above.IsSet() {
		if amount, isKnown, err := findAmount(&r.Rule, renamed); err == nil && (!isKnown || amount <= r.Above.Most) {
			own = effect.Allow
		}
	}

	hasTeam := func(other hit) bool { return other.by == r.By }
	return []hit{{
		rule:    r.Name,
		terms:   r.terms,
		verdict: policy.VerdictByAlias(&r.Rule, own, slices.ContainsFunc(others, hasTeam)),
		unknown: r.uncertainty(renamed, redeclared, isKnown),
	}}
}
