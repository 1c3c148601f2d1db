package lint

import (
	"cmp"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// recordedCall is a call in the ledger, with the arguments that the region shows.
type recordedCall struct {
	*wire.Call
	who     *effect.Who // nil if the registry no longer has its agent
	isAdded bool        // see [wire.Agent.Added]
	current bool        // the region evaluated it under the active rules

	args        pci.Value
	isCommand   bool // args has only the command of a shell call
	showsNames  bool // args has the name of every argument
	showsValues bool // and none is masked or cut
}

func indexAgents(agents []wire.Agent) map[string]*wire.Agent {
	byID := map[string]*wire.Agent{}
	for i := range agents {
		byID[agents[i].AgentID] = &agents[i]
	}
	return byID
}

func newRecordedCall(call *wire.Call, agents map[string]*wire.Agent) recordedCall {
	past := recordedCall{Call: call}
	if agent := agents[call.AgentID]; agent != nil {
		past.who, past.isAdded = agent.Who(), agent.Added
	}

	switch {
	case call.ArgumentsState != "" || call.ArgumentsInvalid:
	case call.Command != "" && !call.IsInLocalLog():
		// Its row omits a few other arguments, such as the timeout.
		past.isCommand = true
		past.args, _ = pci.FromGo(map[string]any{"command": call.Command}) // without it, nothing is shown
	case call.Arguments == "": // they are empty, unless the call had no input
		past.showsNames = call.InputDigest != ""
	default:
		var err error
		past.args, err = pci.Parse([]byte(call.Arguments), pci.Limits{})
		_, omitsNames := past.args.Get(ellipsis)
		past.showsNames = err == nil && !omitsNames
	}

	past.showsValues = past.showsNames && !call.ArgumentsTruncated && !isAltered(past.args)
	return past
}

// ellipsis replaces each secret, memory and cut end in what a region shows.
const ellipsis = "…"

// isAltered reports whether a value may differ from the one that the agent gave.
func isAltered(value pci.Value) bool {
	text := value.Canonical()
	for _, mark := range []string{ellipsis, secret.HiddenText} {
		if strings.Contains(text, strings.Trim(string(pci.AppendString(nil, mark)), `"`)) {
			return true
		}
	}
	return false
}

// showsArgument reports whether the value of an argument is known, or that the call lacks it.
func (c *recordedCall) showsArgument(name string) bool {
	value, has := c.args.Get(name)
	switch {
	case c.showsValues:
		return true
	case has:
		return !isAltered(value)
	case c.isCommand:
		// The row would not have a command if the call had this argument, unless rows omit it.
		probe, _ := pci.FromGo(map[string]any{"command": c.Command, name: true})
		return format.CommandOf(c.Tool, probe) == ""
	default:
		return c.showsNames && c.args.Kind() == pci.ObjectKind
	}
}

// recordedCondition evaluates a condition on recorded calls.
type recordedCondition struct {
	text      string
	variables []string
	names     condition.Names
	cache     *condition.Cache
}

func newRecordedCondition(text string) recordedCondition {
	if text == "" {
		return recordedCondition{}
	}

	uses, _ := condition.Check(text) // a faulty condition reads nothing, and always holds
	return recordedCondition{text, uses.Variables, condition.FindNames(text), condition.NewCache()}
}

// evaluate reports whether the condition may hold for a call, and whether that is certain.
func (r *recordedCondition) evaluate(call recordedCall) (holds, isKnown bool) {
	facts := &condition.Facts{Tool: call.Tool, Args: call.args, Now: parseTime(cmp.Or(call.Claimed, call.At))}
	unknown := []string{"earlier", "programs"}

	var err error
	if facts.Context, err = pci.Parse([]byte(call.Context), pci.Limits{}); err != nil || isAltered(facts.Context) {
		unknown = append(unknown, "context")
	}
	if !call.showsValues {
		unknown = append(unknown, "texts")
		isHidden := func(path []string) bool { return len(path) == 0 || !call.showsArgument(path[0]) }
		if slices.ContainsFunc(r.names.Arguments, isHidden) {
			unknown = append(unknown, "args")
		}
	}
	return r.evaluateWithout(facts, unknown...)
}

// evaluateWithout is like [recordedCondition.evaluate] for facts of which some variables are unknown.
func (r *recordedCondition) evaluateWithout(facts *condition.Facts, unknown ...string) (holds, isKnown bool) {
	evaluation := r.cache.Begin(facts)
	evaluation.Hide(unknown...)
	holds, err := evaluation.Evaluate(r.text)

	// An error about known facts, such as a missing argument, makes the rule apply.
	readsUnknown := slices.ContainsFunc(r.variables, func(name string) bool { return slices.Contains(unknown, name) })
	return holds, err == nil || !readsUnknown
}
