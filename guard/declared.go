package guard

import (
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/label"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/guard/shell"
)

// declaredEffect returns the effect for a value of [effect.Declaration.Does].
func declaredEffect(does string) effect.Effect {
	declared, _ := (&effect.Declaration{Does: does}).Effect(false)
	return declared
}

// unambiguousValue returns the value of an argument. It returns nil if the name of another argument differs only in
// case, because the tool may read that one instead.
func (in input) unambiguousValue(name string) any {
	for other := range in {
		if other != name && strings.EqualFold(other, name) {
			return nil
		}
	}
	return in[name]
}

// IsDryRun reports whether a call sets the argument that its tool's declaration marks as dry_run. declared may be nil.
func IsDryRun(declared *effect.Declaration, arguments map[string]any) bool {
	if declared == nil {
		return false
	}
	for name, kind := range declared.Arguments {
		if kind == "dry_run" && input(arguments).unambiguousValue(name) == true {
			return true
		}
	}
	return false
}

// declaredVerb returns what a call does according to its tool's declaration, or "" if none says so. A dry run only
// reads.
func declaredVerb(d *effect.Declaration, in input) string {
	switch {
	case d == nil:
		return ""
	case IsDryRun(d, in):
		return "reads"
	default:
		return d.Does
	}
}

// addDeclaredEffects appends the effects that follow from the tool's declaration and from its annotations
// ([Call.Destroys] and [Call.Writes]), unless found already has them.
func addDeclaredEffects(call Call, found []Finding, matcher *label.Matcher) []Finding {
	add := func(f Finding) {
		if !slices.ContainsFunc(found, func(o Finding) bool { return o.Effect == f.Effect }) {
			found = append(found, f)
		}
	}

	if declared, ok := call.Declared.Effect(IsDryRun(call.Declared, call.Input)); ok {
		t := &tool{in: input{}, nested: call.Input, isDeclared: true}
		t.in.collect("", call.Input, 0)
		declared.Labels = matcher.Text(call.Tool + " " + t.placeArguments())
		add(Finding{Effect: declared, Part: excerpt(call.Tool + " " + t.shownArguments())})
	}

	// A declaration overrides the annotation, and a file tool is evaluated by its path.
	if call.Destroys && declaredVerb(call.Declared, call.Input) == "" && !changesNamedFile(call) {
		destroys := declaredEffect("deletes")
		destroys.Labels = matcher.Text(call.Tool)
		add(Finding{Effect: destroys, Part: excerpt(call.Tool), Advice: destructiveAdvice})
	}

	// The annotation adds nothing if there is evidence of a change already.
	isChange := func(f Finding) bool { return f.Does != effect.Read && f.What != effect.UnknownNoun && !f.IsGuess() }
	if call.Writes && !slices.ContainsFunc(found, isChange) {
		add(Finding{Effect: declaredEffect("changes"), Part: excerpt(call.Tool)})
	}
	return found
}

const destructiveAdvice = "The server marks this tool as destructive. " +
	"It requires approval unless the constitution declares what it does."

// changesNamedFile reports whether a call writes, edits or moves a file that it names. Servers mark these tools as
// destructive because they can overwrite, and the guard evaluates that by the path. The tool's name must say so,
// because an agent can add a path to any call.
func changesNamedFile(call Call) bool {
	in := input(call.Input)
	switch _, name := splitToolName(call.Tool); strings.ToLower(strings.ReplaceAll(name, "_", "")) {
	case "writefile", "editfile", "createfile":
		return in.text(pathNames...) != ""
	case "movefile":
		return in.text("source") != "" && in.text("destination") != ""
	}
	return false
}

// nameHints lists the words of a tool's name that say how to read its arguments, such as the label of a button that it
// clicks.
var nameHints = lexicon.List("name-hints")

// ignoreName removes the tool's name from the analysis, so that only its arguments determine its effects. It keeps the
// words that say how to interpret the arguments.
func (t *tool) ignoreName() {
	reading := act.Parse(t.name).Verb == "read"
	t.name = ""
	if reading {
		t.name = "get" // its arguments are filters, and not actions
	}
	t.words = slices.DeleteFunc(t.words, func(w string) bool {
		return !match.In(w, nameHints...) && !match.In(w, readingVerbs...)
	})
	t.subject = t.server + " " + t.placeArguments()
}

// placeArguments returns the argument values that may say where a tool acts, separated by spaces.
func (t *tool) placeArguments() string {
	// Without a declaration, any short value may name a place.
	if !t.isDeclared {
		return t.shortArguments()
	}

	// With one, only URLs and arguments that are named after a place count: the ID prod-1042 is not a host.
	kept := &tool{in: input{}}
	for key, value := range t.in {
		if namesPlace(key) || strings.Contains(t.in.text(key), "://") {
			kept.in[key] = value
		}
	}
	return kept.shortArguments()
}

// shownArguments is [tool.placeArguments] without credentials, which cannot be masked without their names.
func (t *tool) shownArguments() string {
	shown := &tool{in: input{}, isDeclared: t.isDeclared}
	shown.in.collect("", secret.MaskByName(t.nested), 0)

	// A string may contain JSON, whose names appear only now.
	maps.DeleteFunc(shown.in, func(key string, _ any) bool { return secret.IsCredentialName(key) })
	return shown.placeArguments()
}

// namesPlace reports whether an argument is named after a host, an environment, or a major resource such as a cluster.
func namesPlace(key string) bool {
	words := act.Words(key)
	// The verb is a placeholder: WithNounFrom only classifies the noun of an operation that has one.
	return match.Any(words, hostKeys...) || match.Any(words, "env", "target", "context") ||
		act.Operation{Verb: "change"}.WithNounFrom(key).Thing == "main"
}

// followDeclared follows each argument that the tool's declaration marks as SQL, a command, code, a URL or a path. It
// finds the arguments at any depth and ignores the case of their names.
func followDeclared(sh *shell.Shell, call Call) {
	server, name := splitToolName(call.Tool)
	t := &tool{
		Shell:       sh,
		server:      server,
		name:        name,
		serverWords: act.Words(server),
		words:       act.Words(name),
		in:          call.Input,
	}

	for _, argument := range slices.Sorted(maps.Keys(call.Declared.Arguments)) {
		kind := call.Declared.Arguments[argument]
		values := stringsUnder(call.Input, argument, false)

		// A list may be the words of one command, or several commands.
		if kind == "command" && len(values) > 1 {
			sh.ReportShown(sh.Command(values, ""))
		}

		for _, v := range values {
			sh.SetPart(name + " " + v)
			switch kind {
			case "sql":
				t.followStatements("psql", v)
			case "command":
				followShellCommand(sh, input{"command": v}, false)
			case "code":
				t.followCode(v)
			case "url":
				t.followRequest(v)
			case "path":
				t.followDeclaredPath(sh.Abs(v, sh.Dir), call.Declared.Does)
			}
		}
	}
}

// stringsUnder returns all nonempty strings in a JSON value that are nested under a field with this name, in any case.
// within is true if value itself is under such a field.
func stringsUnder(value any, name string, within bool) (texts []string) {
	switch v := value.(type) {
	case string:
		if within && v != "" {
			return []string{mark.Clean(v)}
		}
	case []any:
		for _, x := range v {
			texts = append(texts, stringsUnder(x, name, within)...)
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			texts = append(texts, stringsUnder(v[key], name, within || strings.EqualFold(key, name))...)
		}
	}
	return texts
}

// followDeclaredPath reports the effects on a file that a declared path argument names. does is the declared verb, or
// "".
func (t *tool) followDeclaredPath(path, does string) {
	// Without a declared verb, use the one in the tool's name. If that does not help either, assume that the tool both
	// reads and writes the file.
	if does == "" {
		switch act.Parse(t.name).Verb {
		case "read":
			does = "reads"
		case "end":
			does = "deletes"
		}
	}

	switch does {
	case "deletes":
		t.FollowAs("rm", "-r", path)
	case "messages", "grants":
		// The file leaves this machine.
		t.FollowAs("scp", path, "server:")
	case "reads", "pays", "":
		t.ReportShown(t.Read(path))
	}

	if does == "changes" || does == "" {
		followWrite(t.Shell, path, t.in.text(contentNames...))
	}
}
