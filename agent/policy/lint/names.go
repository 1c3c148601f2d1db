package lint

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/internal/nameflaw"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/internal/format"
)

// A name that matches nothing is a rule that does nothing. The parser can't refuse such names, because adopted
// constitutions must still load.

// nameCheck checks every name and pattern of one layer.
type nameCheck struct {
	source   constitution.Source
	declared []string // keys of the constitution's tools
	selected []string // tools that the layer's rules select or exempt, and bizra's own
	read     []string // arguments of earlier calls that the layer's conditions read

	at                 func(message string) constitution.Problem // places a message at the field being checked
	problems, warnings constitution.Problems
}

// checkNames returns an error for each name in a file that can never match, and warnings about doubtful ones.
func (f *File) checkNames(rules []effect.Rule) (problems, warnings constitution.Problems) {
	names := &nameCheck{
		source:   f.source,
		declared: slices.Sorted(maps.Keys(f.Policy.Tools)),
		selected: []string{effect.ModelTool, effect.MemoryTool},
	}
	for _, rule := range rules {
		names.selected = slices.Concat(names.selected, rule.Match.Tool, rule.Match.UnlessTool)
		names.read = append(names.read, condition.FindNames(rule.When.Text).Kept...)
	}

	for _, label := range slices.Sorted(maps.Keys(f.Layer.Labels)) {
		names.moveTo("labels", label)
		for _, pattern := range f.Layer.Labels[label] {
			names.checkLabelPattern(pattern)
		}
	}
	if f.Constitution != nil {
		names.checkDeclarations(f.Policy.Tools)
		names.moveTo("disclose")
		for i := range f.Constitution.Disclose {
			names.checkSelectors(&f.Constitution.Disclose[i])
		}
	}
	for i := range rules {
		names.checkRule(i, &rules[i])
	}
	return names.problems, names.warnings
}

func (c *nameCheck) moveTo(fields ...string) {
	c.at = func(message string) constitution.Problem { return c.source.ProblemAt(message, fields...) }
}

func (c *nameCheck) moveToRule(index int, field string) {
	c.at = func(message string) constitution.Problem { return c.source.Problem(index, field, message) }
}

// refuse adds an error unless reason is "", and reports whether it did.
func (c *nameCheck) refuse(kind, name, reason string) bool {
	if reason != "" {
		c.problems = append(c.problems, c.at(fmt.Sprintf("%s %q can never match: %s", kind, name, reason)))
	}
	return reason != ""
}

func (c *nameCheck) warn(format string, args ...any) {
	c.warnings = append(c.warnings, c.at(fmt.Sprintf(format, args...)))
}

func (c *nameCheck) checkDeclarations(tools effect.Declarations) {
	for _, tool := range c.declared {
		c.moveTo("tools", tool)
		c.refuse("tool", tool, c.findToolFlaw(tool))
		for _, argument := range slices.Sorted(maps.Keys(tools[tool].Arguments)) {
			c.checkArgumentField(argument)
		}

		for _, argument := range tools[tool].Keep {
			flaw := nameflaw.Find(argument, nameflaw.Argument, nameflaw.ArgumentField)
			if flaw == "" && strings.Contains(argument, " ") && !slices.Contains(c.read, argument) {
				flaw = "no condition reads an argument of this name; " + nameflaw.AdviceList
			}
			c.refuse("argument", argument, flaw)
		}
	}
}

func (c *nameCheck) checkRule(index int, rule *effect.Rule) {
	c.moveToRule(index, string(rule.Decision))
	c.checkSelectors(&rule.Match)

	c.moveToRule(index, "above")
	c.checkArgumentField(rule.Above.Sum)
	for _, name := range rule.Above.EachNames() {
		c.checkArgumentField(name)
	}

	c.moveToRule(index, "when")
	names := condition.FindNames(rule.When.Text)
	for _, argument := range slices.Concat(slices.Concat(names.Arguments...), names.Kept) {
		c.refuse("argument", argument, nameflaw.Find(argument, nameflaw.Argument))
	}
	for _, program := range names.Programs {
		if program.Function == "" {
			c.refuse("program", program.Text, nameflaw.Find(program.Text, nameflaw.Literal, nameflaw.Program))
		}
	}
	for _, tool := range names.Tools {
		c.checkToolLiteral(tool, names.Tools)
	}
}

func (c *nameCheck) checkSelectors(match *effect.Match) {
	for _, name := range slices.Concat(match.Who, match.UnlessWho) {
		c.refuse("name", name, nameflaw.Find(name, nameflaw.Who))
	}
	for _, tool := range slices.Concat(match.Tool, match.UnlessTool) {
		if !c.refuse("tool", tool, c.findToolFlaw(tool)) {
			c.warnOfTypo(tool)
		}
	}

	for _, tool := range match.UnlessTool {
		right := c.findOtherCase(tool, effect.NameMatches)
		if right != "" && !slices.Contains(match.UnlessTool, right) {
			c.refuse("tool", tool, "unless_tool is case-sensitive, and the policy has "+right)
		}
	}
}

// checkToolLiteral checks a string that a condition compares with a tool's name. all has those of the condition.
func (c *nameCheck) checkToolLiteral(literal condition.Literal, all []condition.Literal) {
	text := literal.Text
	compare := literalComparisons[literal.Function]
	flaw := nameflaw.Find(text)
	switch {
	case flaw != "" || compare == nil: // a regular expression has its own punctuation
	case literal.Folding == "lowerAscii" && strings.ContainsFunc(text, isBetween('A', 'Z')),
		literal.Folding == "upperAscii" && strings.ContainsFunc(text, isBetween('a', 'z')):
		flaw = "it has letters that " + literal.Folding + "() never returns"
	case literal.Function != "":
		flaw = nameflaw.Find(text, nameflaw.Part)
	default:
		flaw = cmp.Or(nameflaw.Find(text, nameflaw.Literal), c.findToolFlaw(text))
	}
	if c.refuse("tool", text, flaw) || compare == nil || literal.Folding != "" {
		return
	}

	// A condition may list several spellings on purpose.
	right := c.findOtherCase(text, compare)
	isListed := slices.ContainsFunc(all, func(other condition.Literal) bool { return compare(other.Text, right) })
	switch {
	case right != "" && isListed:
	case right != "" && literal.Function == "":
		c.refuse("tool", text, "conditions are case-sensitive, and the policy has "+right)
	case right != "":
		c.warn("%s(%q) does not match the tool %s: conditions are case-sensitive", literal.Function, text, right)
	case literal.Function == "":
		c.warnOfTypo(text)
	}
}

// literalComparisons has, for each [condition.Literal.Function], whether a literal matches a tool.
//
//nolint:gochecknoglobals // constant
var literalComparisons = map[string]func(literal, tool string) bool{
	"":           func(literal, tool string) bool { return literal == tool },
	"startsWith": func(literal, tool string) bool { return strings.HasPrefix(tool, literal) },
	"endsWith":   func(literal, tool string) bool { return strings.HasSuffix(tool, literal) },
	"contains":   func(literal, tool string) bool { return strings.Contains(tool, literal) },
}

func isBetween(first, last rune) func(rune) bool {
	return func(r rune) bool { return first <= r && r <= last }
}

// findOtherCase returns a tool of the policy that a name matches only if case is ignored, or "" if there is none or
// the name matches another tool as it is. Declarations come first, because a selector may have any case.
func (c *nameCheck) findOtherCase(name string, matches func(name, tool string) bool) string {
	fits := func(name, tool string) bool { return matches(name, tool) || effect.NameMatches(tool, name) }
	for _, known := range [][]string{c.declared, c.selected} {
		found := ""
		for _, tool := range known {
			isWider := strings.HasSuffix(tool, "*") && effect.NameMatches(tool, name)
			switch {
			case isWider: // it says nothing about the rest of the name
			case fits(name, tool):
				return ""
			case fits(strings.ToLower(name), strings.ToLower(tool)):
				found = tool
			}
		}
		if found != "" {
			return found
		}
	}
	return ""
}

// findToolFlaw returns why no tool has a name, or "". Some frameworks allow spaces, so only a declaration tells
// "Web Search" from a list that lacks its comma.
func (c *nameCheck) findToolFlaw(tool string) string {
	isDeclared := slices.ContainsFunc(c.declared, func(name string) bool {
		return effect.ToolMatches(tool, name) || (strings.Contains(name, " ") && effect.ToolMatches(name, tool))
	})

	flaw := nameflaw.Find(tool, nameflaw.Tool)
	if flaw == "" && strings.Contains(tool, " ") && !isDeclared {
		return "it has a space; " + nameflaw.AdviceList + ", or declare a tool of this name under tools"
	}
	return flaw
}

// typoBytesMin is the length from which two tools with nearly the same name are rarely meant to be different ones.
const typoBytesMin = 5

// warnOfTypo warns of an undeclared tool whose name is nearly that of a declared one.
func (c *nameCheck) warnOfTypo(tool string) {
	isDeclared := slices.ContainsFunc(c.declared, func(name string) bool { return effect.ToolMatches(name, tool) })
	if isDeclared || len(tool) < typoBytesMin || strings.HasSuffix(tool, "*") {
		return
	}

	for _, name := range c.declared {
		if format.IsTypo(name, tool) {
			c.warn("tool %s is not declared in the constitution: did you mean %s?", tool, name)
		}
	}
}

// checkArgumentField checks the value of a field that takes one argument's name.
func (c *nameCheck) checkArgumentField(name string) {
	flaw := nameflaw.Find(name, nameflaw.Argument, nameflaw.ArgumentField)
	if !c.refuse("argument", name, flaw) && strings.Contains(name, " ") {
		c.warn("%q is the name of one argument, although it has a space", name)
	}
}

// barePatterns matches a list of hosts or words that lacks its commas or its brackets.
var barePatterns = regexp.MustCompile(`^[!a-z0-9*._-]+(,? [!a-z0-9*._-]+|,[!a-z0-9*._-]+)+$`)

func (c *nameCheck) checkLabelPattern(pattern string) {
	if !c.refuse("pattern", pattern, nameflaw.FindInPattern(pattern)) && barePatterns.MatchString(pattern) {
		c.warn("%q is one pattern: %s", pattern, nameflaw.AdviceList)
	}
}
