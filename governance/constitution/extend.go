package constitution

import (
	"fmt"
	"maps"
	"slices"

	"github.com/bizra/bizra/governance/effect"
)

// extended returns the constitution that a document adds to with "extends: default", or nil. Only documents that people
// write have this field: the canonical form has all rules.
func (r *reader) extended(root *node) *Constitution {
	at := (&mapping{r, root, ""}).get("extends")
	if at == nil {
		return nil
	}
	if at.text != "default" {
		r.fault(at, "extends", "must be default (the built-in labels and rules), not %s", at.what())
		return nil
	}

	c, problems := parse([]byte(defaultText))
	r.problems = append(r.problems, problems...)
	return c
}

// addLabels adds the patterns of other labels.
func addLabels(labels, others map[string][]string) map[string][]string {
	sum := map[string][]string{}
	maps.Copy(sum, others)
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		sum[name] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(labels[name], others[name]))))
	}
	return sum
}

// addRules adds the other rules whose names are not taken. They come last, because the first of equally strict rules
// decides.
func addRules(rules, others []effect.Rule) []effect.Rule {
	own := len(rules)
	for _, rule := range others {
		if !slices.ContainsFunc(rules[:own], func(o effect.Rule) bool { return o.Name == rule.Name }) {
			rules = append(rules, rule)
		}
	}
	return rules
}

// checkTrials reports a rule on trial that would replace a built-in one, because then neither would be enforced.
func (r *reader) checkTrials(list *node, rules, builtIn []effect.Rule) {
	if len(r.problems) > 0 {
		return // the rules may not line up with the list
	}

	for i, rule := range rules {
		if rule.Trial && slices.ContainsFunc(builtIn, func(o effect.Rule) bool { return o.Name == rule.Name }) {
			r.fault(list.values[i], fmt.Sprintf("rules[%d].trial", i),
				"would disable the built-in rule %s: use a different name while this rule is in audit mode", rule.Name)
		}
	}
}
