package guard

import (
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
)

var (
	runnerVerbs     = lexicon.List("runner-verbs")
	runnerObjects   = lexicon.List("runner-objects")
	runnerSettings  = lexicon.List("runner-settings")
	databaseServers = lexicon.Text("database-servers")
)

// Role is what an argument means to a runner: a tool whose only job is to run the code in its call.
type Role int

// The roles of arguments.
const (
	Operand   Role = iota // may say on what or whom the tool acts
	ShellCode             // the guard follows it as it follows a shell's command
	OtherCode             // code in another language, or a setting such as the language or the directory
)

// Roles returns the role of each argument of a runner, and nil for any other tool. An agent can add code to any call,
// so the tool's name or its declaration must say that it runs code, and an unknown argument remains an [Operand].
func (c Call) Roles() map[string]Role {
	if !match.In(declaredVerb(c.Declared, c.Input), "", "reads", "changes") {
		return nil
	}

	server, name := splitToolName(c.Tool)
	t := &tool{server: server, name: name, serverWords: act.Words(server), words: act.Words(name), in: c.Input}

	roles := map[string]Role{}
	for key := range c.Input {
		if role := t.roleOfCode(key, c.declaredKind(key)); role != Operand {
			roles[key] = role
		}
	}
	if len(roles) == 0 {
		return nil
	}

	for key := range c.Input {
		if roles[key] == Operand && match.In(flatName(key), runnerSettings...) {
			roles[key] = OtherCode
		}
	}
	return roles
}

// declaredKind returns the kind that the tool's declaration gives an argument, or "".
func (c Call) declaredKind(key string) string {
	if c.Declared == nil {
		return ""
	}
	for _, name := range slices.Sorted(maps.Keys(c.Declared.Arguments)) {
		if strings.EqualFold(name, key) {
			return c.Declared.Arguments[name]
		}
	}
	return ""
}

// roleOfCode returns the role of an argument that the tool runs, and [Operand] for any other.
func (t *tool) roleOfCode(key, declaredKind string) Role {
	name := flatName(key)
	isCode := declaredKind == "code" || (t.isNamedRunner() && name == "code")
	// Many tools have an "input", but only that of a process is a command.
	isCommand := t.isNamedRunner() && t.takesCommand(name) && (name != "input" || t.nameHas("process", "terminal"))

	switch {
	case declaredKind == "command":
		return ShellCode
	case isCode && slices.Equal(t.languages(), []string{shellLanguage}):
		return ShellCode
	case isCommand && !t.statesCode() && t.wrappedCLI() == "" && !t.serverIn(databaseServers):
		return ShellCode
	case isCode, isCommand:
		return OtherCode
	}
	return Operand
}

// isNamedRunner reports whether the tool's name says that it runs code: execute_command, but not run_payroll.
func (t *tool) isNamedRunner() bool {
	if !t.nameHas(runnerVerbs...) {
		return false
	}
	last := t.words[len(t.words)-1]
	return match.In(last, runnerVerbs...) || match.In(last, runnerObjects...)
}

// flatName returns a name in lower case and without "_" and "-", as the guard's lists spell it.
func flatName(name string) string {
	return strings.ToLower(strings.ReplaceAll(strings.ReplaceAll(name, "_", ""), "-", ""))
}
