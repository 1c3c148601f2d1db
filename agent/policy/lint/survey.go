package lint

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// Survey compares the names in a file's rules with recorded calls. Only the calls can tell that `has(args.amout)` is
// never true.
type Survey struct {
	file      *File
	tools     effect.Declarations
	agents    map[string]*wire.Agent
	rules     []surveyedRule // of all layers
	selectors []effect.Rule  // theirs, in audit mode, so that [effect.Decide] lists all that select a call

	calls    int
	readings map[reading]*tally
	warnings map[constitution.Problem]bool
}

type surveyedRule struct {
	effect.Rule
	index     int // in the file; negative for a rule of another layer
	condition recordedCondition
	arguments [][]string // paths of those that the condition or the sum reads
}

// reading is an argument that a rule reads in the calls of a tool, or in all that it selects if tool is "".
type reading struct {
	rule                  int
	field, tool, argument string
}

// tally describes the calls whose arguments a [reading] concerns.
type tally struct {
	calls   int
	found   bool
	similar string // an argument that they have instead
}

// NewSurvey returns a survey of a file. next is the policy that includes it.
func NewSurvey(file *File, next *settings.Policy, agents []wire.Agent) *Survey {
	survey := &Survey{
		file:     file,
		tools:    next.Tools,
		agents:   indexAgents(agents),
		readings: map[reading]*tally{},
		warnings: map[constitution.Problem]bool{},
	}

	for _, rule := range StackLayers(next).Rules {
		one := surveyedRule{
			Rule:      rule,
			index:     slices.IndexFunc(file.ownRules(), func(own effect.Rule) bool { return own.Name == rule.Name }),
			condition: newRecordedCondition(rule.When.Text),
		}
		isWhole := func(path []string) bool { return len(path) == 0 }
		one.arguments = slices.DeleteFunc(slices.Clone(one.condition.names.Arguments), isWhole)
		for _, name := range rule.Above.EachNames() {
			one.arguments = append(one.arguments, []string{name})
		}
		if rule.Above.Sum != "" {
			one.arguments = append(one.arguments, []string{rule.Above.Sum})
		}

		if len(one.arguments)+len(one.condition.names.Tools) > 0 {
			survey.rules = append(survey.rules, one)
			survey.selectors = append(survey.selectors, effect.Rule{Match: rule.Match, Audit: true})
		}
	}
	return survey
}

// ReadsArguments reports whether a rule of the file reads an argument by name.
func (s *Survey) ReadsArguments() bool {
	return slices.ContainsFunc(s.rules, func(r surveyedRule) bool { return r.index >= 0 && len(r.arguments) > 0 })
}

// Calls returns the number of calls that the survey has seen.
func (s *Survey) Calls() int { return s.calls }

// surveyTimeMax limits how long [Survey.ReadLatest] delays a change of the rules, which may be urgent.
const surveyTimeMax = 3 * time.Second

// ReadLatest reads one page of the latest calls for each tool whose arguments the file reads, so that a busy tool
// doesn't hide a rare one. It reports whether it has left calls out.
func (s *Survey) ReadLatest(ctx context.Context, calls Calls) (isPartial bool, err error) {
	limited, cancel := context.WithTimeout(ctx, surveyTimeMax)
	defer cancel()

	seen := map[int64]bool{}
	for _, query := range s.planQueries() {
		page, err := calls.List(limited, query)
		if err != nil {
			return true, err
		}

		isPartial = isPartial || page.Next != 0
		for _, call := range slices.DeleteFunc(page.Calls, isExcludedFromDryRun) {
			if !seen[call.Number] {
				seen[call.Number] = true
				s.addCall(newRecordedCall(&call, s.agents))
			}
		}
	}
	return isPartial, nil
}

func (s *Survey) planQueries() (queries []wire.CallQuery) {
	const mcpPrefix = "mcp__"
	add := func(query wire.CallQuery) {
		query.Limit = wire.PageItemsMax
		if !slices.Contains(queries, query) {
			queries = append(queries, query)
		}
	}

	for _, rule := range s.rules {
		if rule.index < 0 {
			continue
		}
		for _, tool := range rule.namedTools() {
			add(wire.CallQuery{Tool: tool})
			if !strings.HasPrefix(tool, mcpPrefix) { // it may be a bare name
				add(wire.CallQuery{Tool: mcpPrefix + "*"})
			}
		}

		switch {
		case len(rule.Match.Tool) > 0:
		case slices.Equal(expandWord(&rule.Match).What, []effect.Noun{effect.Money}):
			add(wire.CallQuery{Effect: string(effect.Money)})
		default:
			add(wire.CallQuery{})
		}
	}
	return queries
}

// namedTools returns the tools in the rule's selector, and those that its condition compares with.
func (r *surveyedRule) namedTools() []string {
	tools := slices.Clone(r.Match.Tool)
	for _, literal := range r.condition.names.Tools {
		if literal.Function == "" {
			tools = append(tools, literal.Text)
		}
	}
	return tools
}

func (s *Survey) addCall(call recordedCall) {
	s.calls++

	// The file may declare the tool for the first time.
	effects := call.Effects
	declared, isDeclared := s.tools.Find(call.Tool).Effect(false)
	if isDeclared {
		effects = effect.Union(effects, []effect.Effect{declared})
	}

	var readers []*surveyedRule
	selected := effect.Decide(s.selectors, effect.Call{Who: call.who, Tool: call.Tool, Effects: effects})
	for i, renamed := range selectByBareName(s.selectors, call, effects) {
		if rule := &s.rules[i]; rule.index >= 0 && !slices.Contains(selected.AuditRules, i) {
			s.countArguments(rule, renamed)
		}
	}
	for _, i := range selected.AuditRules {
		rule := &s.rules[i]
		if rule.index >= 0 {
			s.checkCase(rule, call.Tool)
		}
		if len(rule.arguments) > 0 && rule.readsArgumentsOf(call.Tool) {
			readers = append(readers, rule)
		}
	}

	for _, rule := range readers {
		if rule.index >= 0 {
			s.countArguments(rule, call)
			s.checkDeclared(rule, call)
		}
	}
	if effect.MovesMoney(effects) {
		s.checkCurrency(readers, call)
	}
}

// readsArgumentsOf reports whether the rule depends on a tool's arguments. In `tool != "refund" || args.amount > 100`,
// it does only for a refund.
func (r *surveyedRule) readsArgumentsOf(tool string) bool {
	if !slices.Contains(r.condition.variables, "tool") {
		return true
	}

	others := []string{"args", "texts", "programs", "context", "earlier", "now"}
	holds, isKnown := r.condition.evaluateWithout(&condition.Facts{Tool: tool}, others...)
	return !isKnown || (holds && (r.Above.Sum != "" || r.Above.Each != ""))
}

// countArguments notes which of a rule's arguments a call has.
func (s *Survey) countArguments(rule *surveyedRule, call recordedCall) {
	// A condition for many tools may be about an argument that only some have, but a sum needs it in each.
	isTool := func(name string) bool { return strings.EqualFold(name, call.Tool) }
	isNamed := slices.ContainsFunc(rule.Match.Tool, isTool)

	for i, path := range rule.arguments {
		key := reading{rule: rule.index, field: "when", argument: strings.Join(path, ".")}
		if rule.Above.Sum != "" && i == len(rule.arguments)-1 {
			key.field = "above"
		}
		if key.field == "above" || (isNamed && !slices.Contains(rule.condition.variables, "tool")) {
			key.tool = call.Tool
		}

		if s.readings[key] == nil && len(s.readings) < changesMax {
			s.readings[key] = &tally{}
		}
		if counted := s.readings[key]; counted != nil {
			counted.addCall(call, path)
		}
	}
}

func (t *tally) addCall(call recordedCall, path []string) {
	value := call.args
	if value.Kind() != pci.ObjectKind && value.Kind() != pci.NullKind && path[0] == "input" {
		path = path[1:]
	}

	for _, name := range path {
		inner, has := value.Get(name)
		if has {
			value = inner
			continue
		}

		for _, field := range value.Fields() {
			if format.IsTypo(strings.ToLower(field.Name), strings.ToLower(name)) {
				t.similar = field.Name
			}
		}
		if call.showsArgument(path[0]) {
			t.calls++
		}
		return
	}
	t.found = true
}

// checkCase warns if a condition spells a recorded tool only in another case. The file alone shows that only for a tool
// that it declares.
func (s *Survey) checkCase(rule *surveyedRule, tool string) {
	literals := rule.condition.names.Tools
	if slices.Contains(literals, condition.Literal{Text: tool}) {
		return
	}

	for _, literal := range literals {
		if literal.Function == "" && literal.Folding == "" && strings.EqualFold(literal.Text, tool) {
			s.warn(rule, "when", "%q does not match the recorded tool %s: conditions are case-sensitive",
				literal.Text, tool)
		}
	}
}

// checkDeclared warns if a rule lets some calls of a tool pass, but all are held because nobody has declared it. Only a
// recorded call can show that, because a program may declare its tools in code.
func (s *Survey) checkDeclared(rule *surveyedRule, call recordedCall) {
	wasUndeclared := effect.LabelsOf(call.Effects).Has(string(effect.Undeclared))
	declared := cmp.Or(s.tools.Find(call.Tool), &effect.Declaration{})
	isDeclared := declared.Does != "" || len(declared.Arguments) > 0
	if wasUndeclared && !isDeclared && slices.Contains(rule.namedTools(), call.Tool) {
		s.warn(rule, string(rule.Decision), "tool %s is not declared, so calls that this rule exempts may still "+
			"require approval: declare it under tools", call.Tool)
	}
}

// checkCurrency warns if rules read a payment's arguments, but none reads its currency.
func (s *Survey) checkCurrency(readers []*surveyedRule, call recordedCall) {
	own := slices.IndexFunc(readers, func(rule *surveyedRule) bool { return rule.index >= 0 })
	currencies := findCurrencies(call.args, nil)
	if own < 0 || len(currencies) == 0 {
		return
	}

	for _, rule := range readers {
		for _, path := range rule.arguments {
			isPrefix := func(of []string) bool { return len(path) <= len(of) && slices.Equal(path, of[:len(path)]) }
			if len(path) > 0 && slices.ContainsFunc(currencies, isPrefix) {
				return
			}
		}
	}

	field := "when"
	if readers[own].When.Text == "" {
		field = "above"
	}
	s.warn(readers[own], field, "no rule reads the currency of %s, so 100 in any currency counts as 100: "+
		"add a condition on args.%s", call.Tool, strings.Join(currencies[0], "."))
}

// findCurrencies returns the paths of the fields in a value that name a currency.
func findCurrencies(value pci.Value, path []string) (paths [][]string) {
	for _, field := range value.Fields() {
		inner := slices.Concat(path, []string{field.Name})
		if name := strings.ToLower(field.Name); strings.Contains(name, "currency") || name == "ccy" {
			paths = append(paths, inner)
		} else {
			paths = append(paths, findCurrencies(field.Value, inner)...)
		}
	}
	return paths
}

func (s *Survey) warn(rule *surveyedRule, field, format string, args ...any) {
	if len(s.warnings) < changesMax {
		s.warnings[s.file.source.Problem(rule.index, field, fmt.Sprintf(format, args...))] = true
	}
}

// Warnings returns what the calls so far say about the file, in the order of its lines.
func (s *Survey) Warnings() constitution.Problems {
	warnings := slices.Collect(maps.Keys(s.warnings))
	for key, counted := range s.readings {
		if counted.found || counted.calls == 0 {
			continue
		}

		message := fmt.Sprintf("no recorded call of %s has the argument %s (%s checked)",
			cmp.Or(key.tool, "this rule's tools"), key.argument, format.Count(counted.calls, "call", "calls"))
		if counted.similar != "" {
			message += ": did you mean " + counted.similar + "?"
		}
		warnings = append(warnings, s.file.source.Problem(key.rule, key.field, message))
	}

	slices.SortFunc(warnings, func(a, b constitution.Problem) int {
		return cmp.Or(a.Line-b.Line, a.Column-b.Column, strings.Compare(a.Message, b.Message))
	})
	return warnings
}
