package toolcall

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/protocol/outcome"
)

// The constitution's rules evaluate transitions into computing, because an agent's tool calls are such transitions. The
// cost is bounded: a few comparisons for each signed or added effect and each of constitution.RulesMax rules.

// CountFunc counts a call toward the limit of a rule, and returns nil if it fits.
type CountFunc func(*effect.Rule) *outcome.Excess

func (c *Call) toEffectCall(who *effect.Who) effect.Call {
	return effect.Call{Who: who, Tool: c.Tool, Effects: c.Effects}
}

// ApplyRules applies the rules to a tool call or a memory.store, counts it toward their limits, and returns the
// strictest verdict. It sets c.ApprovalRules and c.Forbidden. It writes the deciding rule to out.Ruling, and the
// matching rules in audit mode, which are not enforced, to out.AuditRules. It does not check approvals.
func (c *Call) ApplyRules(rules []effect.Rule, who *effect.Who, out *outcome.Details, count CountFunc) effect.Verdict {
	exceeded := map[string]*outcome.Excess{}
	call := c.toEffectCall(who)

	// A rule does not apply if its condition is false. Record which conditions kept an enforced rule from applying.
	call.Clears = func(rule *effect.Rule) bool {
		_, found := slices.BinarySearch(c.falseConditions, rule.When.ID)
		if found && !rule.Audit {
			c.decisiveConditions = append(c.decisiveConditions, rule.When.ID)
		}
		return found
	}

	// A rule with a limit does not apply while the call is within it.
	call.Fits = func(rule *effect.Rule) bool {
		exceeded[rule.Name] = count(rule)
		return exceeded[rule.Name] == nil
	}

	decision := effect.Decide(rules, call)
	c.Forbidden = decision.Forbidden
	for _, i := range decision.Asking {
		c.ApprovalRules = append(c.ApprovalRules, &rules[i])
	}
	for _, i := range decision.AuditRules {
		out.AuditRules = append(out.AuditRules, rules[i].Name)
	}
	if decision.Verdict == effect.Allow {
		return effect.Allow
	}

	out.Ruling = &outcome.RuleDecision{Rule: rules[decision.Rule].Name, Verdict: decision.Verdict}
	for _, i := range decision.Applied {
		out.Ruling.AddRule(rules[i].Name)
	}

	// Two rules require approvers from different teams, which denies the call.
	if decision.Conflict > 0 {
		out.Ruling.Conflict = rules[decision.Conflict].Name
		return effect.Deny
	}

	out.Ruling.Above = exceeded[out.Ruling.Rule]
	if decision.Effect >= 0 {
		out.Ruling.Effect = c.Effects[decision.Effect]
	}
	return decision.Verdict
}

// Hold makes the call require approval under a built-in rule, such as that for an open circuit breaker. The rule
// becomes the recorded decision, out.Ruling, unless another rule has already matched.
func (c *Call) Hold(rule effect.Rule, out *outcome.Details) {
	c.ApprovalRules = append(c.ApprovalRules, &rule)
	if out.Ruling == nil {
		out.Ruling = &outcome.RuleDecision{Rule: rule.Name, Verdict: effect.Ask}
	}
	out.Ruling.AddRule(rule.Name)
}

// ApprovalRuleNames returns the names of the rules that require approval for the call.
func (c *Call) ApprovalRuleNames() (names []string) {
	for _, rule := range c.ApprovalRules {
		names = append(names, rule.Name)
	}
	return names
}

// AmountFor returns what the call counts toward a rule's limit, in millionths: the argument that limit.Sum names, or
// one unit if the limit counts calls. valid is false if the argument is missing, negative or too large.
func (c *Call) AmountFor(limit *effect.Limit) (millionths int64, valid bool) {
	if limit.Sum == "" {
		return effect.AmountUnit, true
	}
	for _, given := range c.Amounts {
		if given.Argument == limit.Sum && given.Valid() {
			return given.Millionths, true
		}
	}
	return 0, false
}

// Excess returns how the call exceeds a limit, given the millionths already used, or nil if it fits. A missing or
// invalid amount exceeds every limit.
func (c *Call) Excess(limit *effect.Limit, used int64) *outcome.Excess {
	amount, valid := c.AmountFor(limit)
	if valid && used+amount <= limit.Most {
		return nil
	}

	excess := Uncountable(limit)
	excess.Used = used
	if valid {
		excess.Asked = &amount
	}
	return excess
}

// Uncountable returns how a call exceeds a limit if it lacks an argument that the limit needs.
func Uncountable(limit *effect.Limit) *outcome.Excess {
	excess := &outcome.Excess{Sum: limit.Sum, Limit: limit.Most, Each: limit.Each}
	if scope := limit.Scope(); scope != effect.AcrossAgent {
		excess.Across = scope
	}
	return excess
}

// Messages joins the messages of the named rules, including the built-in ones.
func Messages(rules []effect.Rule, names []string) string {
	var messages []string
	for _, list := range [][]effect.Rule{rules, {fate.BreakerRule(), fate.SNRRule(), fate.RepeatRule()}} {
		for i := range list {
			if list[i].Message != "" && slices.Contains(names, list[i].Name) {
				messages = append(messages, list[i].Message)
			}
		}
	}
	return strings.Join(messages, " ")
}
