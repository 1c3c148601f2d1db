package constitution

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
)

// CasesMax is the most cases in a folder.
const CasesMax = 20_000

// Case has the effects of a call, and the decision that the rules should make.
type Case struct {
	File    string // slash-separated, within the folder
	Line    int
	Name    string
	Command string // a shell command in place of Effects, which the caller must then find and set
	Effects []effect.Effect
	Expect  effect.Verdict
	Rule    string // the rule that should decide; "" means any
}

// Result is a case and the decision that the rules made.
type Result struct {
	Case     Case
	Decision effect.Decision
	Rule     string // that decided; "" if none did
	OK       bool
}

// String names the case, the decision and the decision expected.
func (r Result) String() string {
	by := func(rule string) string {
		if rule == "" {
			return ""
		}
		return " by rule " + rule
	}
	return fmt.Sprintf("%s:%d: %s: %s%s, want %s%s",
		r.Case.File, r.Case.Line, r.Case.Name, r.Decision.Verdict, by(r.Rule), r.Case.Expect, by(r.Case.Rule))
}

// Run applies the rules to each case. The results are in the same order.
func (c *Constitution) Run(cases []Case) []Result {
	results := make([]Result, len(cases))
	for i, one := range cases {
		r := Result{Case: one, Decision: effect.Decide(c.Rules, effect.Call{Effects: one.Effects})}
		if r.Decision.Rule >= 0 {
			r.Rule = c.Rules[r.Decision.Rule].Name
		}
		r.OK = r.Decision.Verdict == one.Expect && (one.Rule == "" || one.Rule == r.Rule)
		results[i] = r
	}
	return results
}

// Unused returns the rules that decided no case, in the order of the document. No case would fail without them.
func (c *Constitution) Unused(results []Result) []string {
	var unused []string
	for i := range c.Rules {
		name := c.Rules[i].Name
		if !slices.ContainsFunc(results, func(r Result) bool { return r.Rule == name }) {
			unused = append(unused, name)
		}
	}
	return unused
}

var errNoCases = errors.New("no cases found: put them into files named *.yaml or *.yml")

// ReadCases reads all files *.yaml and *.yml of a file system, sorted by name. Each file has a list of cases with the
// fields name, expect (allow, ask or deny), effects or command and, optionally, rule. It is an error if there are no
// cases. The error is [Problems] if a file has faults.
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

		found, problems := parseCases(text)
		if err := problems.orNil(); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}

		for i := range found {
			found[i].File = name
		}

		cases = append(cases, found...)
		if len(cases) > CasesMax {
			return fmt.Errorf("more than %d cases", CasesMax)
		}
		return nil
	})
	if err == nil && len(cases) == 0 {
		err = errNoCases
	}
	return cases, err
}

func parseCases(data []byte) ([]Case, Problems) {
	root, problems := parseYAML(data)
	if len(problems) > 0 {
		return nil, problems
	}
	if root.kind != listNode {
		message := fmt.Sprintf(
			"must be a sequence of cases, not %s: keep constitutions and other files out of this folder", root.what())
		return nil, Problems{{Line: 1, Column: 1, Message: message}}
	}

	parser := &reader{}
	elems := parser.sequence(root, "", CasesMax)
	cases := make([]Case, 0, len(elems))
	for i, e := range elems {
		m := parser.mapping(e, fmt.Sprintf("[%d]", i), "name", "expect", "rule", "effects", "command")
		if m == nil {
			continue
		}

		c := Case{Line: e.at.line}
		m.required("name", "expect")
		m.text("name", &c.Name, MessageBytesMax)
		m.text("rule", &c.Rule, NameBytesMax)
		var expect string
		m.text("expect", &expect, NameBytesMax)
		if expect != "" {
			c.Expect = effect.Verdict(expect)
			if c.Expect != effect.Allow && c.Expect != effect.Ask && c.Expect != effect.Deny {
				parser.fault(m.get("expect"), m.field("expect"), "%q is not a decision: it must be allow, ask or deny",
					shortened(expect))
			}
		}

		if c.Expect == effect.Allow && c.Rule != "" {
			parser.fault(m.get("rule"), m.field("rule"), "no rule allows a call: leave the field out")
		}

		c.Command, c.Effects = m.call()
		cases = append(cases, c)
	}

	return cases, parser.problems
}

// call returns what a case is about: a command, or else effects.
func (m *mapping) call() (command string, effects []effect.Effect) {
	m.text("command", &command, DocumentBytesMax)
	effects = m.effects()
	if command == "" {
		m.required("effects")
	} else if len(effects) > 0 {
		m.r.fault(m.get("effects"), m.field("effects"), "a case has a command or effects, not both")
	}
	return command, effects
}

func (m *mapping) effects() []effect.Effect {
	var effects []effect.Effect
	for i, n := range m.r.sequence(m.get("effects"), m.field("effects"), effect.Max) {
		at := fmt.Sprintf("%s[%d]", m.field("effects"), i)
		e := m.r.mapping(n, at, "does", "what", "where", "labels", "whole", "lost")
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
		if err := one.Validate(); err != nil {
			m.r.fault(n, e.path, "%v", err)
		}
		effects = append(effects, one)
	}

	return effect.Normalize(effects)
}

// Report lists the failed results, one in each line, and counts the others. ok is true if none failed.
func Report(results []Result) (text string, ok bool) {
	var b strings.Builder
	failed := 0
	for _, r := range results {
		if !r.OK {
			failed++
			fmt.Fprintln(&b, r)
		}
	}
	fmt.Fprintf(&b, "%d of %d cases are decided as expected", len(results)-failed, len(results))
	return b.String(), failed == 0
}
