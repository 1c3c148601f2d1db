package constitution

import (
	"fmt"
	"maps"
	"slices"

	"github.com/bizra/bizra/governance/effect"
)

// readExtends returns the default constitution if the document has "extends: default", and nil otherwise. Only source
// documents have this field: the canonical form spells out the inherited rules. Any other value is recorded as a
// problem.
func (r *reader) readExtends(root *node) *Constitution {
	value := (&mapping{r, root, ""}).get("extends")
	if value == nil {
		return nil
	}
	if value.text != "default" {
		r.addProblem(value, "extends", "must be default (the built-in labels and rules), not %s", value.describe())
		return nil
	}

	c, problems := parseConstitution([]byte(defaultText))
	r.problems = append(r.problems, problems...)
	return c
}

// mergeLabels returns a new map with the labels of both arguments. A label, such as "production", names a set of
// patterns for paths, hosts and names. A label in both maps gets the sorted union of its patterns.
func mergeLabels(labels, others map[string][]string) map[string][]string {
	merged := map[string][]string{}
	maps.Copy(merged, others)
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		merged[name] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(labels[name], others[name]))))
	}
	return merged
}

// appendInheritedRules appends the rules that a constitution inherits through "extends", except those that its own
// rules override by name. They go last, because the first of several equally strict rules decides.
func appendInheritedRules(rules, inherited []effect.Rule) []effect.Rule {
	ownCount := len(rules)
	for _, rule := range inherited {
		if !slices.ContainsFunc(rules[:ownCount], func(o effect.Rule) bool { return o.Name == rule.Name }) {
			rules = append(rules, rule)
		}
	}
	return rules
}

// checkAuditModeOverrides reports each rule in audit mode, whose matches are recorded but not enforced, that has the
// name of a built-in rule. It would replace that rule, so neither would be enforced. list is the node that rules was
// read from.
func (r *reader) checkAuditModeOverrides(list *node, rules, builtIn []effect.Rule) {
	if len(r.problems) > 0 {
		return // readRules skips malformed elements, so the indexes may not match
	}

	for i, rule := range rules {
		if rule.Audit && slices.ContainsFunc(builtIn, func(o effect.Rule) bool { return o.Name == rule.Name }) {
			r.addProblem(list.values[i], fmt.Sprintf("rules[%d].audit", i),
				"would disable the built-in rule %s: use a different name while this rule is in audit mode", rule.Name)
		}
	}
}
