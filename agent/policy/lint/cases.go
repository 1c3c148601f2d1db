package lint

import (
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/condition"
)

// Simulation decides about example calls, one after the other. An allowed call counts toward limits, and later calls of
// its session see it in `earlier`. A held call runs only if its case approves it.
type Simulation struct {
	evaluator *policy.Evaluator
	rules     []effect.Rule
	dir       string
	own       string

	used    map[window]int64 // in millionths
	earlier map[conversation][]condition.EarlierCall
}

type conversation struct{ agent, session string }

// amountOf returns what a call counts toward a rule's limit, in millionths.
func amountOf(rule *effect.Rule, amounts map[string]int64) (millionths int64, known bool) {
	if rule.Above.Sum == "" {
		return effect.AmountUnit, true
	}
	millionths, known = amounts[rule.Above.Sum]
	return millionths, known && millionths >= 0 && millionths <= effect.AmountMax
}

// NewSimulation returns a simulation of calls in a directory. For own, see [policy.Environment].
func NewSimulation(active *settings.Policy, dir, own string) *Simulation {
	return &Simulation{
		evaluator: policy.NewEvaluator(active),
		rules:     StackLayers(active).Rules,
		dir:       dir,
		own:       own,
		used:      map[window]int64{},
		earlier:   map[conversation][]condition.EarlierCall{},
	}
}

// Evaluate decides about the next call. It fails only for a command that is too long.
func (r *Simulation) Evaluate(one *constitution.Case) (ruled policy.Ruling, err error) {
	call := &policy.Call{Tool: one.Tool, Input: one.Args, Context: one.Context, Dir: r.dir}
	if one.Command != "" {
		call.Tool = "Bash"
		arguments, _ := json.Marshal(map[string]string{"command": one.Command}) // texts always have a JSON form
		if call.Input, err = policy.ParseInput(arguments); err != nil {
			return ruled, fmt.Errorf("failed to read the command: %w", err)
		}
	}

	session := conversation{agent: one.Who.Agent, session: one.Session}
	env := policy.Environment{BizraHome: r.own, Who: &one.Who, Now: one.At, Earlier: r.earlier[session]}
	env.Fits = func(rule *effect.Rule, millionths int64) bool {
		return r.used[windowOfCase(one.Who, rule, one.At, call.Input)]+millionths <= rule.Above.Most
	}
	if call.Tool == "" {
		ruled = r.evaluateEffects(one.Effects, &env)
	} else {
		ruled = r.evaluator.Simulate(call, env)
	}
	if !runs(one, &ruled) {
		return ruled, nil
	}

	for _, rule := range ruled.Counted {
		amount, _ := amountOf(rule, ruled.Amounts)
		r.used[windowOfCase(one.Who, rule, one.At, call.Input)] += amount
	}
	r.earlier[session] = append(r.earlier[session], r.evaluator.ToEarlierCall(call, one.At))
	return ruled, nil
}

// runs reports whether the call of a case is allowed, or is held and approved.
func runs(one *constitution.Case, ruled *policy.Ruling) bool {
	return ruled.Verdict == effect.Allow || (ruled.Verdict == effect.Ask && one.Approved)
}

// evaluateEffects decides as a region does about a proof that has nothing but effects. No condition clears that.
func (r *Simulation) evaluateEffects(effects []effect.Effect, env *policy.Environment) policy.Ruling {
	fits := func(rule *effect.Rule) bool {
		return rule.Above.Sum == "" && rule.Above.Each == "" && env.Fits(rule, effect.AmountUnit)
	}
	decision := effect.Decide(r.rules, effect.Call{Who: env.Who, Effects: effects, Fits: fits})

	ruled := policy.Ruling{Verdict: decision.Verdict, Effects: effects}
	if decision.Rule >= 0 {
		ruled.Rule = r.rules[decision.Rule].Name
	}
	for _, i := range decision.Counted {
		ruled.Counted = append(ruled.Counted, &r.rules[i])
	}
	return ruled
}

// CaseReport is the result of [File.Test].
type CaseReport struct {
	OK     bool         `json:"ok"`
	Cases  int          `json:"cases"`
	Failed []FailedCase `json:"failed"`
	// UnusedRules are those of the file's layer that decided no case. No case would fail without them.
	UnusedRules []string `json:"unused_rules"`
}

// FailedCase is a case with an unexpected decision.
type FailedCase struct {
	File    string         `json:"file"`
	Line    int            `json:"line"`
	Name    string         `json:"name"`
	Expect  effect.Verdict `json:"expect"`
	Decided effect.Verdict `json:"decided"`
	Rule    string         `json:"rule,omitempty"` // that decided
	Message string         `json:"message"`        // all of this in one line
}

// Test decides about cases. Those of one file are one [Simulation].
func (f *File) Test(cases []constitution.Case, dir, own string) (*CaseReport, error) {
	report := &CaseReport{Cases: len(cases), Failed: []FailedCase{}, UnusedRules: []string{}}
	decided := map[string]bool{}
	simulation := NewSimulation(f.Policy, dir, own)
	for i := range cases {
		one := &cases[i]
		if i > 0 && cases[i-1].File != one.File {
			clear(simulation.used)
			clear(simulation.earlier)
		}

		ruled, err := simulation.Evaluate(one)
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %w", one.File, one.Line, err)
		}

		// Each rule that holds a call needs its approver, so each has decided.
		deciding := []string{ruled.Rule}
		for _, rule := range ruled.ApprovalRules {
			if ruled.Verdict == effect.Ask && rule.Version2 {
				deciding = append(deciding, rule.Name)
			}
		}

		hasRule := one.Rule == ""
		for _, name := range deciding {
			_, withoutLayer := effect.SplitName(name)
			hasRule = hasRule || one.Rule == name || one.Rule == withoutLayer
			decided[name] = true
		}

		isExpected := ruled.Verdict == one.Expect || (one.Expect == effect.Allow && runs(one, &ruled))
		if !isExpected || !hasRule {
			report.Failed = append(report.Failed, newFailedCase(one, &ruled))
		}
	}

	for _, rule := range f.Layer.Rules {
		if !decided[rule.Name] && !rule.Audit {
			report.UnusedRules = append(report.UnusedRules, rule.Name)
		}
	}
	report.OK = len(report.Failed) == 0
	return report, nil
}

func newFailedCase(one *constitution.Case, ruled *policy.Ruling) FailedCase {
	by := func(rule string) string {
		if rule == "" {
			return ""
		}
		return " by rule " + rule
	}

	name := cmp.Or(one.Name, one.Tool, one.Command, "effects")
	message := fmt.Sprintf("%s:%d: %s: expected %s%s, got %s%s",
		one.File, one.Line, name, one.Expect, by(one.Rule), ruled.Verdict, by(ruled.Rule))
	if ruled.Problem != "" {
		message += " (" + ruled.Problem + ")"
	}

	return FailedCase{
		File:    one.File,
		Line:    one.Line,
		Name:    name,
		Expect:  one.Expect,
		Decided: ruled.Verdict,
		Rule:    ruled.Rule,
		Message: message,
	}
}
