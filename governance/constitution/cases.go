package constitution

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"regexp"
	"slices"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
)

var yamlExtension = regexp.MustCompile(`\.[yY][aA]?[mM][lL]$`)

// CasesMax is the maximum number of test cases in a directory.
const CasesMax = 20_000

// Case is a policy test case: a call and its expected decision.
type Case struct {
	File   string // slash-separated path relative to the directory
	Line   int
	Name   string // optional
	Expect effect.Verdict
	Rule   string // expected deciding rule; "" matches any rule

	// A case specifies a command, a tool with its arguments, or a list of effects.
	Command string
	Tool    string
	Args    pci.Value // an object
	Effects []effect.Effect

	Who     effect.Who
	Context pci.Value // an object
	Session string
	At      time.Time

	Approved bool // if the call requires approval, it gets it and runs
}

var errNoCases = errors.New("no cases found: put them in files named *.yaml or *.yml")

// ReadCases parses the policy test cases in all *.yaml and *.yml files of fsys with [ParseCases], in name order. It
// returns an error if there are no cases.
func ReadCases(fsys fs.FS) ([]Case, error) {
	var cases []Case
	err := fs.WalkDir(fsys, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		if entry.IsDir() || !yamlExtension.MatchString(name) {
			return nil
		}

		text, err := fs.ReadFile(fsys, name)
		if err != nil {
			return fmt.Errorf("read %s: %w", name, err)
		}

		parsed, err := ParseCases(name, text)
		cases = append(cases, parsed...)
		if len(cases) > CasesMax {
			return fmt.Errorf("more than %d cases", CasesMax)
		}
		return err
	})
	if err == nil && len(cases) == 0 {
		err = errNoCases
	}
	return cases, err
}

// ParseCases parses a file that contains a non-empty list of policy test cases, each a tool call with its expected
// verdict. See docs/agents/constitution.md for the format. Any error wraps [Problems].
func ParseCases(file string, data []byte) ([]Case, error) {
	root, problems := parseYAML(data)
	parser := &reader{problems: problems}
	var cases []Case
	switch {
	case len(problems) > 0:
	case root.kind != listNode:
		parser.addProblem(root, "",
			"must be a sequence of cases, not %s: keep constitutions and other files out of this directory",
			root.describe())
	case len(root.values) == 0:
		parser.addProblem(root, "", "no cases found: the list is empty")
	default:
		for i, n := range parser.asSequence(root, "", CasesMax) {
			testCase := parser.readCase(n, fmt.Sprintf("[%d]", i))
			testCase.File = file
			cases = append(cases, testCase)
		}
	}

	if err := parser.problems.firstErr(); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return cases, nil
}

// readCase reads one policy test case. path names it in problem messages.
func (r *reader) readCase(n *node, path string) Case {
	testCase := Case{Line: n.pos.line}
	m := r.asMapping(n, path, "name", "expect", "rule", "tool", "args", "command", "effects",
		"agent", "owner", "teams", "context", "session", "at", "approved")
	if m == nil {
		return testCase
	}

	m.readString("name", &testCase.Name, MessageBytesMax)
	m.readExpectation(&testCase)
	m.readCall(&testCase)

	m.readString("agent", &testCase.Who.Agent, PatternBytesMax)
	m.readString("owner", &testCase.Who.Owner, PatternBytesMax)
	testCase.Who.Teams = m.readStringSet("teams", effect.TeamsMax, effect.TeamBytesMax)
	for _, team := range testCase.Who.Teams {
		if err := effect.CheckTeam(team); err != nil {
			r.addProblem(m.get("teams"), m.fieldPath("teams"), "%v", err)
		}
	}

	testCase.Context = m.readJSONObject("context")
	m.readString("session", &testCase.Session, PatternBytesMax)
	testCase.At = m.readCaseTime()
	m.readBool("approved", &testCase.Approved)
	return testCase
}

// readExpectation reads a case's expected verdict and, optionally, the rule that must decide it.
func (m *mapping) readExpectation(testCase *Case) {
	m.requireFields("expect")
	m.readString("expect", (*string)(&testCase.Expect), NameBytesMax)
	m.readString("rule", &testCase.Rule, RuleBytesMax)

	if !slices.Contains([]effect.Verdict{"", effect.Allow, effect.Ask, effect.Deny}, testCase.Expect) {
		m.r.addProblem(m.get("expect"), m.fieldPath("expect"),
			"invalid decision %q: must be allow, ask or deny", testCase.Expect)
	}

	// A call is allowed only if no rule applies, so there is no deciding rule to name.
	if testCase.Expect == effect.Allow && testCase.Rule != "" {
		m.r.addProblem(m.get("rule"), m.fieldPath("rule"), "rules never allow a call: omit this field")
	}
}

// readCall reads the call that a case tests: exactly one of a shell command, a tool with arguments, or a list of
// effects.
func (m *mapping) readCall(testCase *Case) {
	m.readString("command", &testCase.Command, DocumentBytesMax)
	m.readString("tool", &testCase.Tool, PatternBytesMax)
	testCase.Args = m.readJSONObject("args")
	testCase.Effects = m.readEffects()

	present := slices.DeleteFunc([]string{"tool", "command", "effects"}, func(name string) bool {
		return m.get(name) == nil
	})
	if len(present) != 1 {
		m.r.addProblem(m.n, m.path, "must have exactly one of tool, command and effects")
	} else if args := m.get("args"); args != nil && present[0] != "tool" {
		m.r.addProblem(args, m.fieldPath("args"), "is only valid for a case with a tool")
	}
}

// defaultCaseDate, a Monday, is the date of a case that specifies none. It is fixed so that the result does not depend
// on the day the test runs.
const defaultCaseDate = "2027-01-04"

// readCaseTime reads the "at" field of a case: an RFC 3339 timestamp, or a UTC time of day on [defaultCaseDate]. The
// default is 10:00.
func (m *mapping) readCaseTime() time.Time {
	text := "10:00"
	m.readString("at", &text, NameBytesMax)
	for _, timestamp := range []string{text, defaultCaseDate + "T" + text + ":00Z"} {
		if at, err := time.Parse(time.RFC3339, timestamp); err == nil {
			return at.UTC()
		}
	}

	m.r.addProblem(m.get("at"), m.fieldPath("at"), "invalid time %q: use a UTC time such as 16:30, "+
		"or a timestamp such as 2027-07-03T16:30:00+02:00", text)
	return time.Time{}
}

// readJSONObject converts the named mapping to the JSON object that an agent would send with the call of a test case.
// It returns an empty object if the field is missing.
func (m *mapping) readJSONObject(name string) pci.Value {
	n := &node{kind: mapNode}
	if given := m.r.asMapping(m.get(name), m.fieldPath(name)); given != nil {
		n = given.n
	}

	text, _ := json.Marshal(n.jsonValue()) // cannot fail: jsonValue returns only valid JSON

	// Set no size limit. It would also apply to the canonical form, which escaping can make longer than the source.
	value, err := pci.Parse(text, pci.Limits{BytesMax: math.MaxInt})
	if err != nil {
		m.r.addProblem(n, m.fieldPath(name), "%v", err)
	}
	return value
}

// jsonValue converts n to a value for [json.Marshal]. It preserves the difference between 20 and "20", because a rule's
// condition, a CEL expression over the call, can observe it.
func (n *node) jsonValue() any {
	switch {
	case n.kind == mapNode:
		fields := map[string]any{}
		for i, name := range n.keys {
			fields[name.text] = n.values[i].jsonValue()
		}
		return fields
	case n.kind == listNode:
		elems := []any{}
		for _, value := range n.values {
			elems = append(elems, value.jsonValue())
		}
		return elems
	case n.kind == scalarNode && (n.text == "" || n.text == "~"): // YAML's null
		return nil
	case n.kind == scalarNode && json.Valid([]byte(n.text)): // a number, a boolean or null
		return json.RawMessage(n.text)
	default:
		return n.text
	}
}

// readEffects reads the optional "effects" list of a policy test case, which describes what the tested call does. It
// returns the list sorted and deduplicated.
func (m *mapping) readEffects() []effect.Effect {
	var effects []effect.Effect
	for i, n := range m.r.asSequence(m.get("effects"), m.fieldPath("effects"), effect.Max) {
		path := fmt.Sprintf("%s[%d]", m.fieldPath("effects"), i)
		fields := m.r.asMapping(n, path, "does", "what", "where", "labels", "whole", "lost", "origin")
		if fields == nil {
			continue
		}

		var parsed effect.Effect
		fields.readString("does", (*string)(&parsed.Does), NameBytesMax)
		fields.readString("what", (*string)(&parsed.What), NameBytesMax)
		fields.readString("where", (*string)(&parsed.Where), NameBytesMax)
		for _, label := range fields.readStringSet("labels", effect.LabelsMax, NameBytesMax) {
			parsed.Labels = parsed.Labels.Union(effect.Labels(label))
		}

		fields.readBool("whole", &parsed.Whole)
		fields.readBool("lost", &parsed.Lost)
		fields.readString("origin", (*string)(&parsed.TargetOrigin), NameBytesMax)
		if err := parsed.Validate(); err != nil {
			m.r.addProblem(n, fields.path, "%v", err)
		}
		effects = append(effects, parsed)
	}

	return effect.Normalize(effects)
}
