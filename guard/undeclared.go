package guard

import (
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
)

var (
	onlyReading  = lexicon.List("only-reading")
	alsoChanging = lexicon.List("also-changing")
	ownTools     = lexicon.List("own-tools")
)

// markUndeclared adds the label [effect.Undeclared], if the constitution has it and nothing says what a tool changes.
func (g *Guard) markUndeclared(call Call, found []Finding) []Finding {
	_, hasLabel := g.labels[string(effect.Undeclared)]
	if !hasLabel || !isUndeclared(call) {
		return found
	}

	// The name suggests an effect, and the rules for that effect decide.
	if slices.ContainsFunc(found, func(f Finding) bool { return f.IsGuess() && f.Changes() }) {
		return found
	}

	marked := Finding{Effect: effect.UnknownTool(), Part: excerpt(call.Tool), Advice: explainDeclaration(call)}
	marked.Labels = effect.Undeclared
	found = slices.DeleteFunc(found, func(f Finding) bool { return f.Effect == effect.UnknownTool() })
	return append(found, marked)
}

// explainDeclaration tells the user how to declare a tool.
func explainDeclaration(call Call) string {
	// People paste the example, and "changes" would let a payment run unasked.
	does := "changes"
	for name := range call.Input {
		if match.Any(act.Words(name), "amount", "cents", "currency") {
			does = "pays"
		}
	}

	how := fmt.Sprintf("add `tools: {%q: {does: %s}}` to the constitution", excerpt(call.Tool), does)
	if call.FromSDK {
		how = fmt.Sprintf("write `@bizra.tool(%q)` in Python or `{ does: %[1]q }` in TypeScript, or %s", does, how)
	}
	return "Nobody has declared what this tool does. To declare it, its developer can " + how +
		". The choices are reads, changes, deletes, pays, messages and grants."
}

// isUndeclared reports whether a tool may change something, and is neither declared nor one that the guard knows.
func isUndeclared(call Call) bool {
	server, name := splitToolName(call.Tool)
	declared := call.Declared
	_, isMemoryStore := parseMemoryStore(call.Tool, call.Input)

	switch {
	case call.Described, declared != nil && (declared.Does != "" || len(declared.Arguments) > 0):
		return false
	case call.Destroys: // it already requires approval, and a second rule would end its standing approvals
		return false
	case isKnownByArguments(call), IsMemoryTool(call.Tool), isMemoryStore:
		return false
	case server == "" && isOwnTool(call, name):
		return false
	case strings.HasPrefix(name, "browser_"): // what a step does depends on its page, so no declaration could say it
		return false
	case call.Writes:
		return true
	}
	return !call.Reads && !namesOnlyReading(server, name)
}

// isKnownByArguments reports whether a tool has both the name and the arguments of a shell, a file tool or a web tool.
func isKnownByArguments(call Call) bool {
	in := input(call.Input)
	switch kindOf(call.Tool, in) {
	case "", "talk":
		return false
	case "shell":
		return len(in) == 0 || in.list(commandNames...) != nil
	case "patch": // it may be an API's PATCH request
		return patchedFiles(in.text(patchNames...)) != ""
	}
	return true
}

// isOwnTool reports whether a tool without a server belongs to an agent CLI or a framework.
func isOwnTool(call Call, name string) bool {
	switch {
	case strings.HasPrefix(name, "transfer_to_") && len(call.Input) == 0: // hands over to another agent
		return true
	case call.NamesServers:
		// Gemini CLI names a project's tools like this.
		return !strings.HasPrefix(name, "discovered_tool_")
	case call.FromSDK: // an application's update_plan may change a subscription
		return false
	}
	return match.In(kindOf(call.Tool, call.Input), "talk", "patch") || match.In(flatName(name), ownTools...)
}

// namesOnlyReading reports whether a name begins with a reading word, after the name of its server, or is that of a
// search. In any other place, such a word is often the object, as in deposit_check. No word may contradict it.
func namesOnlyReading(server, name string) bool {
	words := act.Words(name)
	for len(words) > 1 && match.In(words[0], act.Words(server)...) {
		words = words[1:]
	}

	reads := len(words) > 0 && (match.In(words[0], onlyReading...) || match.Any(words, "search", "lookup"))
	return reads && !match.Any(words, alsoChanging...)
}
