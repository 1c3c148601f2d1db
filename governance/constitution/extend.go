package constitution

import (
	"fmt"
	"maps"
	"slices"

	"github.com/bizra/bizra/governance/effect"
)

// readExtends returns the constitution that a document adds to with "extends: default", or nil. Only documents that
// people write have this field: the canonical form has all rules.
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

// mergeLabels adds the patterns of other labels.
func mergeLabels(labels, others map[string][]string) map[string][]string {
	merged := map[string][]string{}
	maps.Copy(merged, others)
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		merged[name] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(labels[name], others[name]))))
	}
	return merged
}

// appendInheritedRules adds the other rules whose names are not taken. They come last, because the first of equally
// strict rules decides.
func appendInheritedRules(rules, inherited []effect.Rule) []effect.Rule {
	ownCount := len(rules)
	for _, rule := range inherited {
		if !slices.ContainsFunc(rules[:ownCount], func(o effect.Rule) bool { return o.Name == rule.Name }) {
			rules = append(rules, rule)
		}
	}
	return rules
}

// checkAuditModeOverrides reports a rule on trial that would replace a built-in one, because then neither would be
// enforced.
func (r *reader) checkAuditModeOverrides(list *node, rules, builtIn []effect.Rule) {
	if len(r.problems) > 0 {
		return // the rules may not line up with the list
	}

	for i, rule := range rules {
		if rule.Trial && slices.ContainsFunc(builtIn, func(o effect.Rule) bool { return o.Name == rule.Name }) {
			r.addProblem(list.values[i], fmt.Sprintf("rules[%d].trial", i),
				"would disable the built-in rule %s: use a different name while this rule is in audit mode", rule.Name)
		}
	}
}
