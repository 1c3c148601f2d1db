package programs

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/code"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// prompt is the output of an interactive shell.
var prompt = mark.New(mark.Unknown, "prompt")

// runShell handles sh, bash and similar shells.
func runShell(sh *shell.Shell, args []string, in string) string {
	sh = sh.Clone()
	sh.Trace = shell.EnablesTrace(args[1:], false)
	for i, arg := range args {
		// The option -c, also among others, is followed by the script, its name and its arguments.
		if i > 0 && isOptionOf(arg, lowercase) && strings.Contains(arg, "c") {
			rest := commandAfter(args[i+1:], 0, "-O", "-o")
			if len(rest) == 0 {
				return ""
			}
			sub := sh.Clone()
			if len(rest) > 1 {
				sub.Set("0", rest[1])
				sub.Args = rest[2:]
			}
			return runText(sub, rest[0], in)
		}
	}

	ops := operands(args[1:], "-O", "-o", "--rcfile", "--init-file")
	if len(ops) == 0 || ops[0] == "-" || has(args, "-s") {
		out := runText(sh.Clone(), sh.InlineFiles(in), "")
		if has(args, "-i") {
			out += prompt
		}
		return out
	}

	return runScript(sh, ops[0], ops[1:], in)
}

// runText follows a text as a shell script, or reports that the text is unknown.
func runText(sh *shell.Shell, text, in string) string {
	sh.NoteRunText(text)
	if m, ok := mark.First(text, mark.Download); ok {
		reportUnknownCode(sh, m)
		return unknown
	}
	if m, ok := mark.Only(text); ok {
		if m.Kind != mark.Unknown {
			reportUnknownCode(sh, m)
		}
		return unknown
	}

	return sh.Script(text, in)
}

// runScript follows a script file: one that the call has written, or else the one on the disk.
func runScript(sh *shell.Shell, name string, args []string, in string) string {
	if text, ok := sh.Written[sh.Real(name)]; ok {
		return runFile(sh, name, text, args, in)
	}

	guessFromScriptName(sh, append([]string{path.Base(name)}, args...))
	if isProjectFile(sh, name) {
		report(sh, effect.Run, effect.Code, effect.InProject, partOfIt, name)
	} else {
		sh.ReportAbout(effect.UnknownProgram(), name)
	}

	return followScript(sh, name, args, in)
}

func followScript(sh *shell.Shell, name string, args []string, in string) string {
	if text, ok := sh.Program(name); ok {
		return sh.Follow(name, args, func(sub *shell.Shell) string { return runFile(sub, name, text, args, in) })
	}
	return unknown
}

// followProjectScript follows a file that a command runs without naming an interpreter, as in ./tidy.sh. It ignores
// compiled programs and files outside the project.
func followProjectScript(sh *shell.Shell, name string, args []string, in string) string {
	if !isProjectFile(sh, name) || !isScript(sh, name) {
		return ""
	}
	return followScript(sh, name, args, in)
}

// isScript reports whether a file has the extension of a script, or begins with "#!".
func isScript(sh *shell.Shell, name string) bool {
	extension := strings.ToLower(path.Ext(name))
	if match.In(extension, shellExtensions...) || code.Language(extension) != "" {
		return true
	}

	text, _ := sh.Content(name)
	return strings.HasPrefix(text, "#!")
}

var shellExtensions = strings.Fields(".sh .bash .zsh .command .ksh")

// runFile follows the text of a file according to its kind.
func runFile(sh *shell.Shell, name, text string, args []string, in string) string {
	if m, ok := mark.First(text, mark.Download); ok {
		reportUnknownCode(sh, m)
		return unknown
	}

	sub := sh.Clone()
	sub.Args = args
	sub.Set("0", sh.Abs(name, sh.Dir))
	sub.Set("BASH_SOURCE", sh.Abs(name, sh.Dir))
	first, _, _ := strings.Cut(text, "\n")
	interpreter := ""
	if rest, ok := strings.CutPrefix(first, "#!"); ok {
		interpreter = path.Base(last(strings.Fields(rest)))
	}

	base := strings.ToLower(path.Base(name))
	switch lang := code.Language(path.Ext(base)); {
	case lang != "":
		return runCode(sub, text, lang)
	case code.Language(interpreter) != "":
		return runCode(sub, text, code.Language(interpreter))
	case match.In(base, "makefile", "gnumakefile", "justfile") || strings.HasSuffix(base, ".mk"):
		return followRecipes(sub, text, nil)
	case base == "package.json":
		for _, script := range packageScripts(text) {
			sub.Clone().Script(script, "")
		}
		return unknown
	case match.HasSuffix(base, ".ps1", ".bat", ".cmd"):
		return sub.PowerShell(text, in)
	case interpreter != "" || path.Ext(base) == "" || match.In(path.Ext(base), shellExtensions...):
		return sub.Script(text, in)
	}

	return unknown
}

// host runs the actions of a program in another language in the shell that starts it.
type host struct {
	*shell.Shell
	lang string
	data effect.Place // the place of the program's database, unless variables name one
	out  strings.Builder
}

func runCode(sh *shell.Shell, text, lang string) string {
	if mark.Has(text, mark.Cut) {
		sh.ReportUnfollowed("a program is too long or too deeply nested")
	}
	h := &host{Shell: sh.Clone(), lang: lang, data: connectsTo(text)}
	h.Unplaced = h.Visit != nil // code has too many ways to choose a directory
	sh.ChargeScan(text)
	code.Follow(text, lang, h, sh.Meter)
	examineLibraryCalls(sh, text)
	return h.out.String()
}

// Code follows a program in a language of [code.Language], and returns what it prints.
func Code(sh *shell.Shell, text, lang string) string { return runCode(sh, text, lang) }

// connectsTo returns the place of a program's database if its text leaves no doubt: it reads no settings and names no
// other machine.
func connectsTo(text string) effect.Place {
	addresses := strings.Split(text, "://")[1:]
	switch {
	case match.Contains(strings.ToLower(text), "env", "host=", "host:'", `host:"`, "host: ", "config", "settings"),
		slices.ContainsFunc(addresses, func(a string) bool { return !isLocal(a) }):
		return effect.UnknownPlace
	case len(addresses) > 0:
		return effect.Local
	case strings.Contains(text, ":memory:") && strings.Count(text, "connect(")+strings.Count(text, "Database(") == 1:
		return effect.InTemp
	}
	return effect.UnknownPlace
}

func (h *host) Env(name string) string {
	if name == "HOME" || name == "USERPROFILE" {
		return h.Home()
	}
	if value := h.Get(name); value != "" {
		return value
	}
	return mark.New(mark.Unset, name)
}

func (h *host) Delete(name string, tree bool) { reportRemoval(h.Shell, name, tree) }

func (h *host) Script(script string) string { return runText(h.Clone(), script, "") }

func (h *host) Command(words []string) string {
	sub := h.Clone()
	if !sub.Many && words[0] == "mv" {
		sub.Many = strings.Contains(strings.Join(words, " "), "*")
	}
	return sub.Command(words, "")
}

func (h *host) Print(text string) { h.out.WriteString(text) }

func (h *host) SQL(statement string) {
	examineSQL(h.Shell, statement, placeByNames(h.Shell, h.data, ""))
}

func (h *host) Empty(what string) {
	report(h.Shell, effect.Delete, effect.Data, placeByNames(h.Shell, effect.UnknownPlace, what), false, what)
}

func (h *host) Send(address, body string) {
	h.TouchHost(address)
	if isLocal(address) {
		return
	}
	if body != "" {
		h.NoteDestinations(address)
	}
	h.ReportSent(address, address)
	h.ReportSent(body, address)
}

var passiveFunctions = lexicon.List("passive-functions")

var deletingFunctions = lexicon.List("deleting-functions")

// Unfamiliar looks for severe effects of an unknown function. One of its arguments may be a command that deletes a home
// or the system, or the function's name may say that it deletes the given path. It ignores programs that are only
// written, because they may contain both.
func (h *host) Unfamiliar(function string, args []string) {
	if h.Draft {
		return
	}
	if !match.Contains(strings.ToLower(function), passiveFunctions...) {
		reportOwnFiles(h.Shell, args)
	}
	if function == "chdir" && !mark.Has(first(args)) {
		h.Dir = h.Abs(first(args), h.Dir)
	}
	if len(args) > 0 && match.HasPrefix(function, "mkdir", "makedirs", "touch", "chmod", "chown", "symlink") {
		h.TouchFile(effect.Write, first(args), false)
		h.TouchFile(effect.Write, last(args), false) // path.touch()
	}

	h.touchArgument(function, first(args))
	deletes := match.Contains(strings.ToLower(function), deletingFunctions...)
	for _, text := range args {
		words := strings.Fields(text)
		isPath := len(words) == 1 && strings.HasPrefix(text, "/")
		lost := deletes && isPath && h.At(text).Whole && h.At(text).Where != effect.InProject
		if len(words) > 1 && match.In(path.Base(words[0]), commandNames...) {
			lost = len(h.SevereFindings(text)) > 0
		}
		if lost {
			report(h.Shell, effect.Run, effect.Code, effect.UnknownPlace, true, text)
		}
	}
}

// touchArgument records the first argument of an unknown function, where libraries take a file or a host.
func (h *host) touchArgument(function, text string) {
	if text == "" || mark.Has(text) || strings.Contains(text, "\n") {
		return
	}

	function = strings.ToLower(function)
	switch {
	case strings.Contains(text, "://"), strings.Contains(function, "connect"):
		h.TouchHost(text)
		h.TouchOperand(effect.Read, text) // sqlite3.connect
	case match.HasPrefix(function, "to_", "save"): // table.to_csv
		h.TouchFile(effect.Write, text, false)
	default:
		h.TouchOperand(effect.Read, text)
	}
}

func (h *host) Code(text string) {
	if m, ok := mark.First(text, mark.Download, mark.Decoded); ok {
		reportUnknownCode(h.Shell, m)
		return
	}
	h.out.WriteString(runCode(h.Shell, text, h.lang))
}

// textOptions lists the options that are followed by program text.
var textOptions = map[string][]string{
	"python": {"-c"},
	"js":     {"-e", "--eval", "-p", "--print", "-pe", "eval"},
	"ruby":   {"-e", "-ne", "-pe"},
	"perl":   {"-e", "-E", "-pe", "-ne", "-le", "-lne", "-nle", "-ane", "-0pe"},
	"php":    {"-r"},
}

// runLanguage handles interpreters of other languages.
func runLanguage(sh *shell.Shell, args []string, in string) string {
	lang := code.Language(args[0])
	rest := args[1:]
	if lang == "perl" || lang == "ruby" {
		followInPlaceEdits(sh, rest)
	}

	for i := 0; i < len(rest); i++ {
		arg := rest[i]
		switch {
		case args[0] == "node" && match.In(arg, "-c", "--check"): // checks only the syntax
			return ""
		case match.In(arg, textOptions[lang]...):
			return runInline(sh, args[0], rest[i:], in)
		case lang == "python" && arg == "-m": // python -m tool
			return sh.Command(append([]string{wordAt(rest, i+1)}, rest[min(i+2, len(rest)):]...), in)
		case lang == "python" && strings.HasPrefix(arg, "-m"): // python -mtool
			return sh.Command(append([]string{arg[2:]}, rest[i+1:]...), in)
		case lang == "php" && arg == "-S":
			return handleWebServer(sh, append([]string{"http-server"}, rest[i+1:]...), in)
		case match.In(arg, "-r", "--require", "--import", "--loader", "-W", "-X", "-I", "-l", "--env-file", "-d", "-S"):
			i++
		case arg == "-" || arg == "":
			return runProgramText(sh, sh.InlineFiles(in), lang)
		case arg[0] != '-':
			return runProgram(sh, args[0], rest[i:], in)
		}
	}

	if has(rest, "--version|-v|-V|--help") {
		return unknown
	}
	return runProgramText(sh, sh.InlineFiles(in), lang)
}

// followInPlaceEdits records the files that perl -i or ruby -i changes.
func followInPlaceEdits(sh *shell.Shell, args []string) {
	if !has(args, "-i|-i*|-pi*|-0pi") {
		return
	}
	for _, file := range operands(args, "-e", "-pe", "-pie", "-ne") {
		isCode := strings.ContainsAny(file, " ;$")
		if !isCode {
			sh.Append(file, unknown)
		}
	}
}

// runInline follows a program on the command line. args has an option such as -e, the program and its arguments.
func runInline(sh *shell.Shell, interpreter string, args []string, in string) string {
	lang := code.Language(interpreter)
	text := wordAt(args, 1)
	if interpreter == "rscript" && !strings.ContainsAny(text, ";\n") { // R prints each value
		text = "print(" + text + ")"
	}
	out := runProgramText(sh, text, lang)

	// With -p or -n, perl and ruby may print their input. With -p, node prints the value of the expression.
	flag := args[0]
	if match.In(flag, "-p", "-pe", "--print") || strings.Contains(flag, "n") {
		out += readFiles(sh, operands(args[min(2, len(args)):]), in)
		if lang == "js" && !strings.Contains(text, ";") {
			out += runCode(sh, "console.log("+strings.TrimSpace(text)+")", lang)
		}
	}
	return out
}

func runProgramText(sh *shell.Shell, text, lang string) string {
	if m, ok := mark.Only(text); ok {
		if m.Kind == mark.Download || m.Kind == mark.Decoded || m.Kind == mark.Cut {
			reportUnknownCode(sh, m)
		}
		return unknown
	}
	return runCode(sh, text, lang)
}

// runProgram follows a file that an interpreter runs. A file that is a tool, such as manage.py, is handled like that
// tool.
func runProgram(sh *shell.Shell, interpreter string, words []string, in string) string {
	name := words[0]
	if strings.HasPrefix(name, "https://") || strings.HasPrefix(name, "http://") { // deno run https://…
		reportUnknownCode(sh, mark.Mark{Kind: mark.Download, Detail: name})
		return unknown
	}
	if match.In(interpreter, "bun", "deno") && !strings.Contains(name, ".") {
		return handleRunner(sh, append([]string{interpreter}, words...), in)
	}
	if _, ok := rowsFor(path.Base(name)); ok {
		return sh.Command(append([]string{path.Base(name)}, words[1:]...), in)
	}
	if text, ok := sh.Program(name); ok {
		if m, ok := mark.First(text, mark.Download); ok {
			reportUnknownCode(sh, m)
		}
		return sh.Follow(name, words[1:], func(sub *shell.Shell) string {
			return runCode(sub, text, code.Language(interpreter))
		})
	}

	if code.Language(path.Ext(name)) == "" {
		return sh.Command(append([]string{path.Base(name)}, words[1:]...), in)
	}

	guessFromScriptName(sh, append([]string{path.Base(name)}, words[1:]...))
	return unknown
}

// handleEval handles eval and iex.
func handleEval(sh *shell.Shell, args []string, in string) string {
	text := strings.Join(args[1:], " ")
	if text == "" {
		text = in
	}

	sh.Unsettled = sh.Unsettled || mark.Has(text)
	if _, ok := mark.Only(text); ok {
		return runText(sh, text, in)
	}

	m, ok := mark.First(text, mark.Download)
	if ok || strings.Contains(text, "DownloadString") || strings.Contains(text, "DownloadFile") {
		reportUnknownCode(sh, mark.Mark{Kind: mark.Download, Detail: m.Detail})
		return unknown
	}
	return sh.Script(text, in)
}

func handleSource(sh *shell.Shell, args []string, in string) string {
	if len(args) < 2 {
		return ""
	}

	sh.Unsettled = true
	sh.LoadSettings(args[1])
	if args[1] == "/dev/stdin" || args[1] == "-" {
		return runText(sh, in, "")
	}
	if text, ok := sh.Written[sh.Real(args[1])]; ok {
		return runText(sh, text, in)
	}
	return followProjectScript(sh, args[1], args[2:], in)
}
