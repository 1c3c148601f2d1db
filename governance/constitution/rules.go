package constitution

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/governance/effect"
)

// readLabels reads the patterns of each label.
func (r *reader) readLabels(n *node) map[string][]string {
	fields := r.mapping(n, "labels")
	if fields == nil || len(n.names) == 0 {
		return nil
	}
	if len(n.names) > LabelsMax {
		r.fault(n.names[LabelsMax], "labels", "has %d fields, but the limit is %d", len(n.names), LabelsMax)
		return nil
	}

	labels := make(map[string][]string, len(n.names))
	for _, name := range n.names {
		if match := (effect.Match{Label: []string{name.text}}); match.Validate() != nil {
			r.fault(name, fields.field(shortened(name.text)),
				"is not a valid label: must be 1 to %d lowercase letters, digits or '-'", effect.LabelBytesMax)
			continue
		}

		if name.text == string(effect.Guessed) {
			r.fault(name, fields.field(name.text), "is reserved for effects that the guard has guessed: "+
				"choose a different name")
			continue
		}

		// An empty list is allowed. It defines a label that comes from elsewhere, such as the tier of a model.
		labels[name.text] = nil
		if list := fields.get(name.text); list != nil && (list.kind != listNode || len(list.values) > 0) {
			labels[name.text] = fields.texts(name.text, PatternsMax, PatternBytesMax)
		}
	}

	return labels
}

// readRules reads the rules of a layer. labels has those that they may name.
func (r *reader) readRules(n *node, layer effect.Layer, labels map[string][]string) []effect.Rule {
	elems := r.sequence(n, "rules", RulesMax)
	rules := make([]effect.Rule, 0, len(elems))
	for i, e := range elems {
		m := r.mapping(e, fmt.Sprintf("rules[%d]", i),
			"name", "deny", "ask", "when", "above", "by", "within", "trial", "message")
		if m == nil {
			continue
		}

		rule := effect.Rule{Name: m.ruleName(layer, rules)}
		m.readMatch(&rule, labels)
		m.readCondition(&rule)
		m.readAbove(&rule.Above)
		m.readApprovers(&rule)
		m.bool("trial", &rule.Trial)
		m.text("message", &rule.Message, MessageBytesMax)
		rule.Message = trimmed(rule.Message)
		m.checkLayer(&rule, layer)
		rules = append(rules, rule)
	}

	r.checkTotals(n, rules)
	return rules
}

// checkTotals bounds what the rules of a layer cost together.
func (r *reader) checkTotals(n *node, rules []effect.Rule) {
	var names, limits, trials int
	for i := range rules {
		names += countNames(&rules[i].Match)
		if rules[i].Above.IsSet() {
			limits++
		}
		if rules[i].Trial {
			trials++
		}
	}

	if names > NamesMax {
		r.fault(n, "rules", "list %d agent and tool names, but the limit is %d; use teams, or end a name with *",
			names, NamesMax)
	}
	if limits > LimitsMax {
		r.fault(n, "rules", "%d rules have a limit, but the maximum is %d", limits, LimitsMax)
	}
	if trials > TrialsMax {
		r.fault(n, "rules", "%d rules are in audit mode, but the maximum is %d", trials, TrialsMax)
	}
}

// ruleName returns the name of a rule with its layer. It must differ from those of the earlier rules.
func (m *mapping) ruleName(layer effect.Layer, earlier []effect.Rule) string {
	at := m.required("name")
	if at == nil {
		return ""
	}

	var name string
	m.text("name", &name, NameBytesMax)
	qualified := layer.Qualify(name)
	if !isRuleName(name) {
		m.r.fault(at, m.field("name"),
			"invalid name %q: use lowercase letters, digits and -, and start with a letter", name)
	} else if slices.ContainsFunc(earlier, func(o effect.Rule) bool { return o.Name == qualified }) {
		m.r.fault(at, m.field("name"),
			"%q is already the name of another rule: names must be unique because they appear in receipts", name)
	}
	return qualified
}

// readMatch reads the rule's decision and the calls that it selects.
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

	rule.Match = m.r.match(n, m.field(string(rule.Decision)), labels)
}

// readDisclose reads the matches of the calls whose input is demanded.
func (r *reader) readDisclose(n *node, labels map[string][]string) (matches []effect.Match) {
	names := 0
	for i, element := range r.sequence(n, "disclose", DiscloseMax) {
		match := r.match(element, fmt.Sprintf("disclose[%d]", i), labels)
		matches = append(matches, match)
		names += countNames(&match)
	}

	if names > NamesMax {
		r.fault(n, "disclose", "lists %d agent and tool names, but the limit is %d", names, NamesMax)
	}
	return matches
}

func countNames(match *effect.Match) int {
	return len(match.Who) + len(match.UnlessWho) + len(match.Tool) + len(match.UnlessTool)
}

// match reads a selection of calls. labels has those that it may name.
func (r *reader) match(n *node, path string, labels map[string][]string) effect.Match {
	m := r.mapping(n, path,
		"who", "unless_who", "tool", "unless_tool", "does", "what", "where", "label", "whole", "lost", "origin")
	if m == nil {
		return effect.Match{}
	}
	if len(n.names) == 0 {
		r.fault(n, path, `is empty: specify who, a tool or an effect, or use tool: "*" to match every call`)
	}

	match := m.selectors()
	for _, label := range match.Label {
		if _, defined := labels[label]; !defined {
			r.fault(m.get("label"), m.field("label"), "%q is not defined: define its patterns under labels", label)
		}
	}
	return match
}

func (m *mapping) selectors() effect.Match {
	match := effect.Match{
		Who:        m.texts("who", NamesMax, PatternBytesMax),
		UnlessWho:  m.texts("unless_who", NamesMax, PatternBytesMax),
		Tool:       m.texts("tool", NamesMax, PatternBytesMax),
		UnlessTool: m.texts("unless_tool", NamesMax, PatternBytesMax),
		Does:       typed[effect.Verb](m.texts("does", LabelsMax, NameBytesMax)),
		What:       typed[effect.Noun](m.texts("what", LabelsMax, NameBytesMax)),
		Where:      typed[effect.Place](m.texts("where", LabelsMax, NameBytesMax)),
		Label:      m.texts("label", LabelsMax, NameBytesMax),
	}
	m.text("origin", (*string)(&match.Origin), NameBytesMax)

	// Each list is validated alone, so that a problem points to its own line.
	for _, list := range []struct {
		name  string
		alone effect.Match
	}{
		{"who", effect.Match{Who: match.Who}},
		{"unless_who", effect.Match{Who: match.UnlessWho}},
		{"tool", effect.Match{Tool: match.Tool}},
		{"unless_tool", effect.Match{Tool: match.UnlessTool}},
		{"does", effect.Match{Does: match.Does}},
		{"what", effect.Match{What: match.What}},
		{"where", effect.Match{Where: match.Where}},
		{"label", effect.Match{Label: match.Label}},
		{"origin", effect.Match{Origin: match.Origin}},
	} {
		if err := list.alone.Validate(); err != nil {
			m.r.fault(m.get(list.name), m.path, "%v", err)
		}
	}

	m.set("whole", &match.Whole)
	m.set("lost", &match.Lost)
	return match
}

// readCondition reads a condition as opaque text, so that the validity of a document does not depend on CEL.
func (m *mapping) readCondition(rule *effect.Rule) {
	var text string
	m.text("when", &text, ConditionBytesMax)
	if text != "" {
		rule.When = effect.NewCondition(rule.Name, trimmed(text))
	}
}

func (m *mapping) readAbove(limit *effect.Limit) {
	above := m.r.mapping(m.get("above"), m.field("above"), "sum", "limit", "per")
	if above == nil {
		return
	}

	above.required("limit", "per")
	above.text("sum", &limit.Sum, effect.ArgumentBytesMax)
	above.text("per", (*string)(&limit.Per), NameBytesMax)
	if limit.Per != "" && !limit.Per.IsValid() {
		m.r.fault(above.get("per"), above.field("per"), "is %q, but must be minute, hour, day or month", limit.Per)
	}

	var most float64
	above.float("limit", &most, effect.AmountMax/effect.AmountUnit)
	limit.Most = int64(math.Round(float64(most * effect.AmountUnit))) //detlint:allow it is from 0 to AmountMax
	if limit.Sum == "" && limit.Most%effect.AmountUnit != 0 {
		m.r.fault(above.get("limit"), above.field("limit"),
			"counts calls, so it must be an integer: to total an argument instead, set sum to its name")
	}
}

// readApprovers reads who may approve a call, and how long it waits.
func (m *mapping) readApprovers(rule *effect.Rule) {
	for _, field := range []string{"by", "within"} {
		if at := m.get(field); at != nil && rule.Decision == effect.Deny {
			m.r.fault(at, m.field(field), "is only valid for ask rules: a denied call cannot be approved")
		}
	}

	m.text("by", &rule.By, NameBytesMax)
	if rule.By != "" && rule.By != effect.ByOwner && effect.CheckTeam(rule.ApproverTeam()) != nil {
		m.r.fault(m.get("by"), m.field("by"), "is %q, but must be owner, or one team such as team:finance", rule.By)
	}

	if at := m.get("within"); at != nil {
		rule.WithinMillis = parseWithin(at.text)
		if rule.WithinMillis == 0 {
			m.r.fault(at, m.field("within"), "must be a duration such as 90s, 5m, 4h or 2d, and at most %s, not %s",
				FormatWithin(withinMillisMax), at.what())
		}
	}
}

const withinMillisMax = 30 * 86_400_000

type timeUnit struct {
	suffix string
	millis int64
}

func timeUnits() []timeUnit {
	return []timeUnit{
		{"d", effect.Day.Millis()},
		{"h", effect.Hour.Millis()},
		{"m", effect.Minute.Millis()},
		{"s", 1000},
	}
}

// parseWithin returns a time such as "5m" in milliseconds, or 0 if it is not valid.
func parseWithin(text string) int64 {
	for _, unit := range timeUnits() {
		digits, hasUnit := strings.CutSuffix(text, unit.suffix)
		count, err := strconv.ParseInt(digits, 10, 64)
		if hasUnit && err == nil && count > 0 && count <= withinMillisMax/unit.millis {
			return count * unit.millis
		}
	}
	return 0
}

// FormatWithin formats [effect.Rule.WithinMillis] using the largest unit that divides it evenly. It returns "" for 0.
func FormatWithin(millis int64) string {
	for _, unit := range timeUnits() {
		if millis > 0 && millis%unit.millis == 0 {
			return strconv.FormatInt(millis/unit.millis, 10) + unit.suffix
		}
	}
	return ""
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
