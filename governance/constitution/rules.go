package constitution

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/governance/effect"
)

// readLabels reads the optional "labels" section, which maps each label, such as "production", to the patterns of the
// paths, hosts and names that get it. It returns nil if there are no labels.
func (r *reader) readLabels(n *node) map[string][]string {
	fields := r.asMapping(n, "labels")
	if fields == nil || len(n.keys) == 0 {
		return nil
	}
	if len(n.keys) > LabelsMax {
		r.addProblem(n.keys[LabelsMax], "labels", "has %d fields, but the limit is %d", len(n.keys), LabelsMax)
		return nil
	}

	labels := make(map[string][]string, len(n.keys))
	for _, name := range n.keys {
		if match := (effect.Match{Label: []string{name.text}}); match.Validate() != nil {
			r.addProblem(name, fields.fieldPath(truncate(name.text)),
				"is not a valid label: must be 1 to %d lowercase letters, digits or '-'", effect.LabelBytesMax)
			continue
		}

		// The guard, which analyzes calls, sets this label on effects that it has no evidence for. A rule that would
		// deny such an effect only requires approval, so no pattern may assign it.
		if name.text == string(effect.Guessed) {
			r.addProblem(name, fields.fieldPath(name.text), "is reserved for effects that the guard has guessed: "+
				"choose a different name")
			continue
		}

		// An empty list is allowed. It declares a label that is not assigned by patterns, such as a model's tier.
		labels[name.text] = nil
		if list := fields.get(name.text); list != nil && (list.kind != listNode || len(list.values) > 0) {
			labels[name.text] = fields.readStringSet(name.text, PatternsMax, PatternBytesMax)
		}
	}

	return labels
}

// readRules reads the optional "rules" list. layer says whose rules they are: the federation's, or those of a region,
// person or project. labels holds the labels that the rules can refer to.
func (r *reader) readRules(list *node, layer effect.Layer, labels map[string][]string) []effect.Rule {
	elems := r.asSequence(list, "rules", RulesMax)
	rules := make([]effect.Rule, 0, len(elems))
	for i, e := range elems {
		m := r.asMapping(e, fmt.Sprintf("rules[%d]", i),
			"name", "deny", "ask", "when", "above", "by", "approvers", "within", "audit", "message")
		if m == nil {
			continue
		}

		rule := effect.Rule{Name: m.readRuleName(layer, rules), Version2: r.isVersion2}
		m.readDecisionAndMatch(&rule, labels)
		m.readCondition(&rule)
		m.readLimit(&rule.Above)
		if rule.Above.Scope() == effect.AcrossAll && len(rule.Match.Who) == 0 {
			r.addProblem(m.get("above"), m.fieldPath("above"), "is shared, so the rule must name its agents with who, "+
				"such as team:support: each of them can use up the limit, and learn how much is used")
		}
		m.readApprovers(&rule)
		m.readBool("audit", &rule.Audit)
		m.readString("message", &rule.Message, MessageBytesMax)
		rule.Message = trimASCIISpace(rule.Message)
		m.checkAllowedInLayer(&rule, layer)
		rules = append(rules, rule)
	}

	r.checkRuleTotals(list, rules)
	return rules
}

// checkRuleTotals enforces the limits on a list of rules as a whole: on the agent and tool names in them ([NamesMax]),
// on rules that cap calls or amounts per period ([LimitsMax]), and on rules in audit mode ([AuditRulesMax]).
func (r *reader) checkRuleTotals(n *node, rules []effect.Rule) {
	var names, limits, auditRules int
	for i := range rules {
		names += countNames(&rules[i].Match)
		if rules[i].Above.IsSet() {
			limits++
		}
		if rules[i].Audit {
			auditRules++
		}
	}

	if names > NamesMax {
		r.addProblem(n, "rules", "list %d agent and tool names, but the limit is %d; use teams, or end a name with *",
			names, NamesMax)
	}
	if limits > LimitsMax {
		r.addProblem(n, "rules", "%d rules have a limit, but the maximum is %d", limits, LimitsMax)
	}
	if auditRules > AuditRulesMax {
		r.addProblem(n, "rules", "%d rules are in audit mode, but the maximum is %d", auditRules, AuditRulesMax)
	}
}

// readRuleName reads a rule's name and returns it with the prefix of its layer, as in "region/refunds". The name must
// differ from those of the earlier rules.
func (m *mapping) readRuleName(layer effect.Layer, earlier []effect.Rule) string {
	at := m.requireFields("name")
	if at == nil {
		return ""
	}

	var name string
	m.readString("name", &name, NameBytesMax)
	qualified := layer.Qualify(name)
	if !isRuleName(name) {
		m.r.addProblem(at, m.fieldPath("name"),
			"invalid name %q: use lowercase letters, digits and -, and start with a letter", name)
	} else if slices.ContainsFunc(earlier, func(o effect.Rule) bool { return o.Name == qualified }) {
		m.r.addProblem(at, m.fieldPath("name"),
			"%q is already the name of another rule: names must be unique because they appear in receipts", name)
	}
	return qualified
}

// readDecisionAndMatch reads a rule's "deny" or "ask" field. The field's name is the decision, and its value selects
// the calls.
func (m *mapping) readDecisionAndMatch(rule *effect.Rule, labels map[string][]string) {
	deny := m.get(string(effect.Deny))
	ask := m.get(string(effect.Ask))
	if (deny == nil) == (ask == nil) {
		m.r.addProblem(m.n, m.path, "must have either deny or ask")
		return
	}

	n := deny
	rule.Decision = effect.Deny
	if deny == nil {
		n = ask
		rule.Decision = effect.Ask
	}

	rule.Match = m.r.readMatch(n, m.fieldPath(string(rule.Decision)), labels)
}

// readDisclose reads the "disclose" list, which selects the calls whose input must be sent to the region.
func (r *reader) readDisclose(n *node, labels map[string][]string) (matches []effect.Match) {
	names := 0
	for i, element := range r.asSequence(n, "disclose", DiscloseMax) {
		match := r.readMatch(element, fmt.Sprintf("disclose[%d]", i), labels)
		matches = append(matches, match)
		names += countNames(&match)
	}

	if names > NamesMax {
		r.addProblem(n, "disclose", "lists %d agent and tool names, but the limit is %d", names, NamesMax)
	}
	return matches
}

// countNames returns the number of agent and tool patterns in match, which count toward [NamesMax].
func countNames(match *effect.Match) int {
	return len(match.Who) + len(match.UnlessWho) + len(match.Tool) + len(match.UnlessTool)
}

// readMatch reads a non-empty mapping of selectors, which pick calls by their agent, their tool or what they do. Every
// label that it refers to must be defined in labels.
func (r *reader) readMatch(n *node, path string, labels map[string][]string) effect.Match {
	m := r.asMapping(n, path,
		"who", "unless_who", "tool", "unless_tool", "does", "what", "where", "label", "whole", "lost", "origin")
	if m == nil {
		return effect.Match{}
	}
	if len(n.keys) == 0 {
		r.addProblem(n, path, `is empty: specify who, a tool or an effect, or use tool: "*" to match every call`)
	}

	match := m.readSelectors()
	for _, label := range match.Label {
		if _, defined := labels[label]; !defined {
			r.addProblem(m.get("label"), m.fieldPath("label"),
				"%q is not defined: define its patterns under labels", label)
		}
	}
	return match
}

// readSelectors reads and validates the fields of an [effect.Match], which pick calls by their agent, their tool or
// what they do.
func (m *mapping) readSelectors() effect.Match {
	match := effect.Match{
		Who:        m.readStringSet("who", NamesMax, PatternBytesMax),
		UnlessWho:  m.readStringSet("unless_who", NamesMax, PatternBytesMax),
		Tool:       m.readStringSet("tool", NamesMax, PatternBytesMax),
		UnlessTool: m.readStringSet("unless_tool", NamesMax, PatternBytesMax),
		Does:       convertStrings[effect.Verb](m.readStringSet("does", LabelsMax, NameBytesMax)),
		What:       convertStrings[effect.Noun](m.readStringSet("what", LabelsMax, NameBytesMax)),
		Where:      convertStrings[effect.Place](m.readStringSet("where", LabelsMax, NameBytesMax)),
		Label:      m.readStringSet("label", LabelsMax, NameBytesMax),
	}
	m.readString("origin", (*string)(&match.TargetOrigin), NameBytesMax)

	// Validate each selector separately, so that a problem points to that selector's line.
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
		{"origin", effect.Match{TargetOrigin: match.TargetOrigin}},
	} {
		if err := list.alone.Validate(); err != nil {
			m.r.addProblem(m.get(list.name), m.path, "%v", err)
		}
	}

	m.readTrueOnlyFlag("whole", &match.Whole)
	m.readTrueOnlyFlag("lost", &match.Lost)
	return match
}

// readCondition reads a rule's "when" field, an expression in the Common Expression Language (CEL). It does not compile
// the text, so that a constitution's validity does not depend on the CEL library.
func (m *mapping) readCondition(rule *effect.Rule) {
	var text string
	m.readString("when", &text, ConditionBytesMax)
	if text != "" {
		rule.When = effect.NewCondition(rule.Name, trimASCIISpace(text))
	}
}

// readLimit reads a rule's optional "above" field: a cap per period on the number of calls or on the sum of an
// argument.
func (m *mapping) readLimit(limit *effect.Limit) {
	above := m.r.asMapping(m.get("above"), m.fieldPath("above"), "sum", "limit", "per", "each", "across")
	if above == nil {
		return
	}

	above.requireFields("limit", "per")
	above.readString("sum", &limit.Sum, effect.ArgumentBytesMax)
	above.readString("per", (*string)(&limit.Per), NameBytesMax)
	if limit.Per != "" && !limit.Per.IsValid() {
		m.r.addProblem(above.get("per"), above.fieldPath("per"),
			"is %q, but must be minute, hour, day or month", limit.Per)
	}

	above.requireVersion2("each", "across")
	each := slices.Sorted(slices.Values(above.readStringSet("each", effect.EachMax, effect.ArgumentBytesMax)))
	limit.Each = strings.Join(each, ",")
	if !slices.Equal(limit.EachNames(), each) || strings.Contains(limit.Each, ".") {
		m.r.addProblem(above.get("each"), above.fieldPath("each"),
			"must be names of top-level arguments, as in [customer, currency]")
	}
	above.readString("across", (*string)(&limit.Across), NameBytesMax)
	if !slices.Contains([]effect.Scope{effect.AcrossAgent, effect.AcrossOwner, effect.AcrossAll}, limit.Scope()) {
		m.r.addProblem(above.get("across"), above.fieldPath("across"),
			"is %q, but must be agent, owner or all: to limit a team, select it with who, and use all", limit.Across)
	}

	// The limit is stored as an integer, in millionths (AmountUnit), so that all replicas compute the same sums.
	var amount float64
	above.readFloat("limit", &amount, effect.AmountMax/effect.AmountUnit)
	limit.Most = int64(math.Round(float64(amount * effect.AmountUnit))) //detlint:allow it is from 0 to AmountMax
	if limit.Sum == "" && limit.Most%effect.AmountUnit != 0 {
		m.r.addProblem(above.get("limit"), above.fieldPath("limit"),
			"counts calls, so it must be an integer: to total an argument instead, set sum to its name")
	}
}

// readApprovers reads the "by" and "within" fields of an ask rule, which requires approval: who can approve a call, and
// when the request expires.
func (m *mapping) readApprovers(rule *effect.Rule) {
	for _, field := range []string{"by", "within"} {
		if at := m.get(field); at != nil && rule.Decision == effect.Deny {
			m.r.addProblem(at, m.fieldPath(field), "is only valid for ask rules: a denied call cannot be approved")
		}
	}

	m.readString("by", &rule.By, NameBytesMax)
	if rule.By != "" && rule.By != effect.ByOwner && effect.CheckTeam(rule.ApproverTeam()) != nil {
		m.r.addProblem(m.get("by"), m.fieldPath("by"),
			"is %q, but must be owner, or one team such as team:finance", rule.By)
	}

	m.requireVersion2("approvers")
	if at := m.get("approvers"); at != nil {
		m.readInt("approvers", &rule.Approvers, 1, effect.ApproversMax)
		if rule.ApproverTeam() == "" {
			m.r.addProblem(at, m.fieldPath("approvers"), "needs a team in by, such as team:finance")
		}
	}

	if at := m.get("within"); at != nil {
		rule.WithinMillis = parseWithin(at.text)
		if rule.WithinMillis == 0 {
			m.r.addProblem(at, m.fieldPath("within"),
				"must be a duration such as 90s, 5m, 4h or 2d, and at most %s, not %s",
				FormatWithin(withinMillisMax), at.describe())
		}
	}
}

const withinMillisMax = 30 * 86_400_000

type timeUnit struct {
	suffix string
	millis int64
}

// timeUnits returns the units of a "within" duration, largest first.
func timeUnits() []timeUnit {
	return []timeUnit{
		{"d", effect.Day.Millis()},
		{"h", effect.Hour.Millis()},
		{"m", effect.Minute.Millis()},
		{"s", 1000},
	}
}

// parseWithin converts a duration such as "5m" to milliseconds. It returns 0 if the duration is malformed or out of
// range.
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

// isRuleName reports whether s is a valid unqualified rule name: a lowercase letter followed by lowercase letters,
// digits and hyphens.
func isRuleName(s string) bool {
	if s == "" || len(s) > NameBytesMax {
		return false
	}
	startsWithLetter := 'a' <= s[0] && s[0] <= 'z'
	return startsWithLetter && strings.Trim(s, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}

// convertStrings converts words to a string type such as [effect.Verb], without validating them. It preserves nil.
func convertStrings[T ~string](words []string) []T {
	if words == nil {
		return nil
	}
	values := make([]T, len(words))
	for i, word := range words {
		values[i] = T(word)
	}
	return values
}

// requireVersion2 reports those of the fields that a mapping has although the document's version is 1.
func (m *mapping) requireVersion2(fields ...string) {
	for _, field := range fields {
		if at := m.get(field); at != nil && !m.r.isVersion2 {
			m.r.addProblem(at, m.fieldPath(field), "needs version: 2 at the top of the file")
		}
	}
}
