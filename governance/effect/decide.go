package effect

import "fmt"

// Call is the input to rule evaluation. Missing information is interpreted in the most restrictive way.
type Call struct {
	Who     *Who // nil if the agent is unknown, in which case every who and unless_who selects it
	Tool    string
	Effects []Effect

	// Clears reports whether a matching rule's condition is false. If Clears is nil, all conditions are treated as
	// true.
	Clears func(*Rule) bool
	// Fits reports whether the call is within the limit of a matching rule that is not cleared. If Fits is nil, all
	// limits are treated as exceeded.
	Fits func(*Rule) bool
}

// Decision is the result of evaluating rules against a call. Except for Effect, its integers are indexes into the rule
// list, in rule order.
type Decision struct {
	Verdict Verdict
	Rule    int // deciding rule; -1 if there is none
	Effect  int // index of the effect that Rule matched; -1 if Rule specifies no effect, or for a conflict

	// Conflict is set if the call is denied because Rule and this later rule require approval by different teams.
	Conflict int

	// Forbidden reports whether a rule denies the call outright, rather than because of a limit or a conflict.
	Forbidden bool

	Applied    []int // all enforced rules that deny the call or require approval
	Asking     []int // rules requiring approval, including deny rules that matched a guess; all must be satisfied
	AuditRules []int // audit-mode rules that would have denied the call or required approval
	Guessed    []int // rules that match only a guess and name no tool, and therefore cannot deny the call
	Counted    []int // rules whose limits the call counts toward if it runs, even if it exceeds them
}

// Decide returns the strictest decision among the rules that apply to a call. Ties go to the first rule. If no rule
// applies, the call is allowed. Decide uses call.Clears to evaluate a rule's condition, and call.Fits to check its
// limit, each at most once per rule.
//
// A denial requires evidence: a rule that would deny a call because of a [Guessed] effect, one inferred from a name
// alone, requires approval instead, unless the rule names the tool.
func Decide(rules []Rule, call Call) Decision {
	tool := newToolName(call.Tool)
	labels := call.labelsByEffect()
	decision := Decision{Verdict: Allow, Rule: -1, Effect: -1}
	for i := range rules {
		rule := &rules[i]
		tool.mayBeBare = rule.Version2
		effectIndex, selected := rule.Match.selectsCall(&call, tool, labels)
		if !selected || call.isConditionCleared(rule) {
			continue
		}

		// A guess can be wrong, and nobody can approve a denied call, so require approval instead
		// (docs/design/reasons.md#a-guess-asks).
		verdict := rule.Decision
		if effectIndex >= 0 && call.Effects[effectIndex].IsGuess() && !rule.Match.namesTool(tool) {
			decision.Guessed = append(decision.Guessed, i)
			verdict = Ask
		}

		// Above caps the calls or amounts per period. The call always counts toward that limit, but the rule applies
		// only once it is exceeded.
		if rule.Above.IsSet() {
			decision.Counted = append(decision.Counted, i)
			if call.Fits != nil && call.Fits(rule) {
				continue
			}
		}
		decision.recordMatch(rule, verdict, i, effectIndex)
	}

	if decision.Verdict == Ask {
		decision.denyIfTeamsConflict(rules)
	}
	return decision
}

// NeedsInput reports whether an enforced rule that selects a call counts each value of one of its arguments.
func NeedsInput(rules []Rule, call Call) bool {
	for i := range rules {
		if rule := &rules[i]; rule.Above.Each != "" && !rule.Audit {
			tool := newToolName(call.Tool)
			tool.mayBeBare = true
			if _, selected := rule.Match.selectsCall(&call, tool, call.labelsByEffect()); selected {
				return true
			}
		}
	}
	return false
}

// denyIfTeamsConflict turns the decision into a denial if two of the rules that require approval (d.Asking) name
// different teams as the approver. That is so only in format version 1, where one person satisfies all rules.
func (d *Decision) denyIfTeamsConflict(rules []Rule) {
	first := -1
	for _, i := range d.Asking {
		switch {
		case rules[i].ApproverTeam() == "", rules[i].Version2:
		case first < 0:
			first = i
		case rules[i].By != rules[first].By:
			d.Verdict = Deny
			d.Rule = first
			d.Conflict = i
			d.Effect = -1
			return
		}
	}
}

// ExplainConflict returns the message for a call that is denied because no approver could satisfy two rules.
func ExplainConflict(rule, other string) string {
	return fmt.Sprintf("The rules %s and %s require different approvers, but a call can have only one. "+
		"A team replaces the approvers of a rule without one only if the region can confirm that the team's rule "+
		"applies. Ask an operator to give both rules the same `by`, or to change one of them. "+
		"In a policy with `version: 2`, two teams both sign.", rule, other)
}

// FindApproverRule returns the first enforced rule that selects the call and specifies its approver, or nil. It ignores
// conditions and limits, so it also finds the team of a payment that is too small to require approval.
func FindApproverRule(rules []Rule, call Call) *Rule {
	for _, i := range Decide(rules, Call{Who: call.Who, Tool: call.Tool, Effects: call.Effects}).Asking {
		if rules[i].By != "" {
			return &rules[i]
		}
	}
	return nil
}

// AnySelects reports whether any of the matches selects the call.
func AnySelects(matches []Match, call Call) bool {
	tool := newToolName(call.Tool)
	labels := call.labelsByEffect()
	for i := range matches {
		if _, selected := matches[i].selectsCall(&call, tool, labels); selected {
			return true
		}
	}
	return false
}

// HasOriginRule reports whether any federation rule selects calls by origin, that is, calls whose target came from
// untrusted input. If so, the rules decide about such calls, and can exempt some. Otherwise, the FATE gate, which
// scores calls, requires approval for all of them.
func HasOriginRule(rules []Rule) bool {
	for i := range rules {
		// Only federation rules count. The rules of a region, person or project can only tighten the policy, so they
		// must not introduce exemptions.
		if layer, _ := SplitName(rules[i].Name); layer == FederationLayer && rules[i].Match.TargetOrigin != "" {
			return true
		}
	}
	return false
}

// labelsByEffect returns the sorted labels of each of c's effects, so that they are split once instead of once per
// rule.
func (c *Call) labelsByEffect() [][]string {
	labels := make([][]string, 0, len(c.Effects))
	for i := range c.Effects {
		labels = append(labels, c.Effects[i].Labels.Names())
	}
	return labels
}

// isConditionCleared reports whether the rule has a condition that is known to be false for this call.
func (c *Call) isConditionCleared(rule *Rule) bool {
	return rule.When.Text != "" && c.Clears != nil && c.Clears(rule)
}

// recordMatch adds a rule that applies to the call. A rule in audit mode is only listed, not enforced. Any other
// becomes the deciding rule if its verdict is stricter than all earlier ones.
func (d *Decision) recordMatch(rule *Rule, verdict Verdict, ruleIndex, effectIndex int) {
	if rule.Audit {
		d.AuditRules = append(d.AuditRules, ruleIndex)
		return
	}

	d.Applied = append(d.Applied, ruleIndex)

	// A denial is outright (Forbidden) unless it is due to an exceeded limit (Above).
	if verdict == Ask {
		d.Asking = append(d.Asking, ruleIndex)
	} else if !rule.Above.IsSet() {
		d.Forbidden = true
	}
	if verdict.Stricter(d.Verdict) {
		d.Verdict = verdict
		d.Rule = ruleIndex
		d.Effect = effectIndex
	}
}
