package constitution

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path"
	"slices"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
)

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
}

var errNoCases = errors.New("no cases found: put them in files named *.yaml or *.yml")

// ReadCases parses all *.yaml and *.yml files in fsys with [ParseCases], in name order. It returns an error if there
// are no cases.
func ReadCases(fsys fs.FS) ([]Case, error) {
	var cases []Case
	err := fs.WalkDir(fsys, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		ext := path.Ext(name)
		isYAML := ext == ".yaml" || ext == ".yml"
		if entry.IsDir() || !isYAML {
			return nil
		}

		text, err := fs.ReadFile(fsys, name)
		if err != nil {
			return fmt.Errorf("read %s: %w", name, err)
		}

		found, err := ParseCases(name, text)
		cases = append(cases, found...)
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

// ParseCases parses a file that contains a non-empty list of cases. See docs/guides/constitution.md for the format. Any
// error wraps [Problems].
func ParseCases(file string, data []byte) ([]Case, error) {
	root, problems := parseYAML(data)
	parser := &reader{problems: problems}
	var cases []Case
	switch {
	case len(problems) > 0:
	case root.kind != listNode:
		parser.fault(root, "",
			"must be a sequence of cases, not %s: keep constitutions and other files out of this directory",
			root.what())
	case len(root.values) == 0:
		parser.fault(root, "", "no cases found: the list is empty")
	default:
		for i, n := range parser.sequence(root, "", CasesMax) {
			one := parser.readCase(n, fmt.Sprintf("[%d]", i))
			one.File = file
			cases = append(cases, one)
		}
	}

	if err := parser.problems.orNil(); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return cases, nil
}

func (r *reader) readCase(n *node, path string) Case {
	one := Case{Line: n.at.line}
	m := r.mapping(n, path, "name", "expect", "rule", "tool", "args", "command", "effects",
		"agent", "owner", "teams", "context", "session", "at")
	if m == nil {
		return one
	}

	m.text("name", &one.Name, MessageBytesMax)
	m.readExpectation(&one)
	m.readCall(&one)

	m.text("agent", &one.Who.Agent, PatternBytesMax)
	m.text("owner", &one.Who.Owner, PatternBytesMax)
	one.Who.Teams = m.texts("teams", effect.TeamsMax, effect.TeamBytesMax)
	for _, team := range one.Who.Teams {
		if err := effect.CheckTeam(team); err != nil {
			r.fault(m.get("teams"), m.field("teams"), "%v", err)
		}
	}

	one.Context = m.object("context")
	m.text("session", &one.Session, PatternBytesMax)
	one.At = m.timeOfCase()
	return one
}

func (m *mapping) readExpectation(one *Case) {
	m.required("expect")
	m.text("expect", (*string)(&one.Expect), NameBytesMax)
	m.text("rule", &one.Rule, RuleBytesMax)

	if !slices.Contains([]effect.Verdict{"", effect.Allow, effect.Ask, effect.Deny}, one.Expect) {
		m.r.fault(m.get("expect"), m.field("expect"), "invalid decision %q: must be allow, ask or deny", one.Expect)
	}
	if one.Expect == effect.Allow && one.Rule != "" {
		m.r.fault(m.get("rule"), m.field("rule"), "rules never allow a call: omit this field")
	}
}

func (m *mapping) readCall(one *Case) {
	m.text("command", &one.Command, DocumentBytesMax)
	m.text("tool", &one.Tool, PatternBytesMax)
	one.Args = m.object("args")
	one.Effects = m.effects()

	given := slices.DeleteFunc([]string{"tool", "command", "effects"}, func(name string) bool {
		return m.get(name) == nil
	})
	if len(given) != 1 {
		m.r.fault(m.n, m.path, "must have exactly one of tool, command and effects")
	} else if args := m.get("args"); args != nil && given[0] != "tool" {
		m.r.fault(args, m.field("args"), "is only valid for a case with a tool")
	}
}

// caseDay is a Monday. It is fixed, so that a case has the same result on every day.
const caseDay = "2027-01-04"

func (m *mapping) timeOfCase() time.Time {
	text := "10:00"
	m.text("at", &text, NameBytesMax)
	for _, whole := range []string{text, caseDay + "T" + text + ":00Z"} {
		if at, err := time.Parse(time.RFC3339, whole); err == nil {
			return at.UTC()
		}
	}

	m.r.fault(m.get("at"), m.field("at"), "invalid time %q: use a UTC time such as 16:30, "+
		"or a timestamp such as 2027-07-03T16:30:00+02:00", text)
	return time.Time{}
}

// object reads a mapping as the JSON object that an agent would send. Without the field, the object is empty.
func (m *mapping) object(name string) pci.Value {
	n := &node{kind: mapNode}
	if given := m.r.mapping(m.get(name), m.field(name)); given != nil {
		n = given.n
	}

	text, _ := json.Marshal(n.jsonValue()) // it has only valid parts

	// The limit also applies to the canonical form, which escapes make longer than the text.
	value, err := pci.Parse(text, pci.Limits{BytesMax: math.MaxInt})
	if err != nil {
		m.r.fault(n, m.field(name), "%v", err)
	}
	return value
}

// jsonValue keeps the difference between 20 and "20", because a condition sees it too.
func (n *node) jsonValue() any {
	switch {
	case n.kind == mapNode:
		fields := map[string]any{}
		for i, name := range n.names {
			fields[name.text] = n.values[i].jsonValue()
		}
		return fields
	case n.kind == listNode:
		elems := []any{}
		for _, value := range n.values {
			elems = append(elems, value.jsonValue())
		}
		return elems
	case n.kind == scalarNode && (n.text == "" || n.text == "~"):
		return nil
	case n.kind == scalarNode && json.Valid([]byte(n.text)):
		return json.RawMessage(n.text)
	default:
		return n.text
	}
}

func (m *mapping) effects() []effect.Effect {
	var effects []effect.Effect
	for i, n := range m.r.sequence(m.get("effects"), m.field("effects"), effect.Max) {
		at := fmt.Sprintf("%s[%d]", m.field("effects"), i)
		e := m.r.mapping(n, at, "does", "what", "where", "labels", "whole", "lost", "origin")
		if e == nil {
			continue
		}

		var one effect.Effect
		e.text("does", (*string)(&one.Does), NameBytesMax)
		e.text("what", (*string)(&one.What), NameBytesMax)
		e.text("where", (*string)(&one.Where), NameBytesMax)
		for _, label := range e.texts("labels", effect.LabelsMax, NameBytesMax) {
			one.Labels = one.Labels.Union(effect.Labels(label))
		}

		e.bool("whole", &one.Whole)
		e.bool("lost", &one.Lost)
		e.text("origin", (*string)(&one.Origin), NameBytesMax)
		if err := one.Validate(); err != nil {
			m.r.fault(n, e.path, "%v", err)
		}
		effects = append(effects, one)
	}

	return effect.Normalize(effects)
}
