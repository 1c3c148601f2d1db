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
	suggestsChange := slices.ContainsFunc(found, func(f Finding) bool { return f.IsGuess() && f.Changes() })
	if !hasLabel || suggestsChange || !isUndeclared(call) {
		return found
	}

	marked := Finding{Effect: effect.UnknownTool(), Part: excerpt(call.Tool)}
	marked.Labels = effect.Undeclared
	marked.Advice = "Nobody has declared what this tool does. " + explainDeclaration(call, "changes")
	return append(slices.DeleteFunc(found, isUnknownTool), marked)
}

func isUnknownTool(f Finding) bool { return f.Effect == effect.UnknownTool() }

// explainDeclaration shows the line that declares a tool.
func explainDeclaration(call Call, does string) string {
	line := fmt.Sprintf("add `tools: {%q: {does: %s}}` to the constitution", excerpt(call.Tool), does)
	if call.FromSDK {
		line = fmt.Sprintf("write `@bizra.tool(%q)` in Python or `{ does: %[1]q }` in TypeScript, or %s", does, line)
	}
	return "To declare it, its developer can " + line + ". The choices are reads, changes, deletes, pays, messages " +
		"and grants."
}

// isUndeclared reports whether a tool may change something, and is neither declared nor one that the guard lists.
func isUndeclared(call Call) bool {
	d := call.Declared
	// A destructive tool already requires approval, and a second rule would end its standing approvals.
	if call.Described || call.Destroys || (d != nil && (d.Does != "" || len(d.Arguments) > 0)) {
		return false
	}
	kind := kindOf(call.Tool, call.Input)
	lacksCommand := kind == "shell" && len(call.Input) > 0 && input(call.Input).list(commandNames...) == nil
	if (kind != "" && !lacksCommand) || IsMemoryTool(call.Tool) {
		return false
	}

	server, name := splitToolName(call.Tool)
	isListed := !call.FromSDK && match.In(strings.ToLower(strings.ReplaceAll(name, "_", "")), ownTools...)
	isHandoff := strings.HasPrefix(name, "transfer_to_") && len(call.Input) == 0 // to another agent
	if server == "" && (call.NamesServers || isListed || isHandoff) {
		return false
	}
	if strings.HasPrefix(name, "browser_") { // what a step does depends on its page, so no declaration could say it
		return false
	}
	return call.Writes || !(call.Reads || namesOnlyReading(server, name))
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
