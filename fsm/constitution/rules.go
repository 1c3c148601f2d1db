package constitution

import (
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
)

// readLabels reads the patterns of each label.
func (r *reader) readLabels(n *node) map[string][]string {
	m := r.mapping(n, "labels")
	if m == nil || len(n.names) == 0 {
		return nil
	}
	if len(n.names) > LabelsMax {
		r.fault(n.names[LabelsMax], "labels", "has %d fields: at most %d", len(n.names), LabelsMax)
		return nil
	}

	labels := make(map[string][]string, len(n.names))
	for _, name := range n.names {
		if match := (effect.Match{Label: []string{name.text}}); match.Validate() != nil {
			r.fault(name, m.field(shortened(name.text)),
				"is not a label: a label has 1 to %d lower-case letters, digits and '-'", effect.LabelBytesMax)
			continue
		}

		// An empty list is allowed. It defines a label that only the declarations of tools give.
		labels[name.text] = nil
		if list := m.get(name.text); list != nil && (list.kind != listNode || len(list.values) > 0) {
			labels[name.text] = m.texts(name.text, PatternsMax, PatternBytesMax)
		}
	}

	return labels
}

func (r *reader) readRules(n *node, labels map[string][]string) []effect.Rule {
	elems := r.sequence(n, "rules", RulesMax)
	rules := make([]effect.Rule, 0, len(elems))
	for i, e := range elems {
		path := fmt.Sprintf("rules[%d]", i)
		m := r.mapping(e, path, "name", "deny", "ask", "message")
		if m == nil {
			continue
		}

		var rule effect.Rule
		if at := m.required("name", "message"); at != nil {
			m.text("name", &rule.Name, NameBytesMax)
			if !isRuleName(rule.Name) {
				r.fault(at, path+".name",
					"%q is not a name: use lower-case letters, digits and -, and begin with a letter", rule.Name)
			} else if slices.ContainsFunc(rules, func(o effect.Rule) bool { return o.Name == rule.Name }) {
				r.fault(at, path+".name",
					"%q is already the name of another rule: receipts contain the name, so it must be unique",
					rule.Name)
			}
		}

		m.readMatch(&rule, labels)
		m.text("message", &rule.Message, MessageBytesMax)
		rule.Message = trimmed(rule.Message)
		rules = append(rules, rule)
	}

	return rules
}

// readMatch reads the rule's decision and the effects that it selects.
func (m *mapping) readMatch(rule *effect.Rule, labels map[string][]string) {
	deny := m.get(string(effect.Deny))
	ask := m.get(string(effect.Ask))
	if (deny == nil) == (ask == nil) {
		m.r.fault(m.n, m.path, "must have either deny or ask")
		return
	}

	n := deny
	rule.Decision = effect.Deny
	if deny == nil {
		n = ask
		rule.Decision = effect.Ask
	}

	match := m.r.mapping(n, m.field(string(rule.Decision)), "does", "what", "where", "label", "whole", "lost",
		"unless_label")
	if match == nil {
		return
	}
	if len(n.names) == 0 {
		m.r.fault(n, match.path, "selects every effect: name at least one of does, what, where, label, whole, lost")
	}

	does := typed[effect.Verb](match.texts("does", LabelsMax, NameBytesMax))
	what := typed[effect.Thing](match.texts("what", LabelsMax, NameBytesMax))
	where := typed[effect.Place](match.texts("where", LabelsMax, NameBytesMax))
	label := match.texts("label", LabelsMax, NameBytesMax)
	unless := match.texts("unless_label", LabelsMax, NameBytesMax)
	rule.Match = effect.Match{Does: does, What: what, Where: where, Label: label, UnlessLabel: unless}

	// Each list is validated alone, so that a problem points to its own line.
	for _, list := range []struct {
		name  string
		alone effect.Match
	}{
		{"does", effect.Match{Does: does}},
		{"what", effect.Match{What: what}},
		{"where", effect.Match{Where: where}},
		{"label", effect.Match{Label: label}},
		{"unless_label", effect.Match{Label: unless}},
	} {
		if err := list.alone.Validate(); err != nil {
			m.r.fault(match.get(list.name), match.path, "%v", err)
		}
	}

	match.set("whole", &rule.Match.Whole)
	match.set("lost", &rule.Match.Lost)
	for _, label := range rule.Match.Label {
		if _, defined := labels[label]; !defined {
			m.r.fault(match.get("label"), match.field("label"), "%q is not defined: give its patterns under labels",
				label)
		}
	}
}

// checkExceptions refuses patterns for a label that exempts from a rule. An agent chooses the text that patterns match.
func (r *reader) checkExceptions(root *node, c *Constitution) {
	for _, rule := range c.Rules {
		for _, label := range rule.Match.UnlessLabel {
			if len(c.Labels[label]) > 0 {
				r.fault(root, "labels."+label, "must have no patterns: the rule %s has it in unless_label, "+
					"so an agent could avoid the rule by writing a word", rule.Name)
			}
		}
	}
}

func isRuleName(s string) bool {
	if s == "" || len(s) > NameBytesMax {
		return false
	}
	startsWithLetter := 'a' <= s[0] && s[0] <= 'z'
	return startsWithLetter && strings.Trim(s, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}

// typed converts words to verbs, things or places, without validating them.
func typed[T ~string](words []string) []T {
	if words == nil {
		return nil
	}
	values := make([]T, len(words))
	for i, word := range words {
		values[i] = T(word)
	}
	return values
}
