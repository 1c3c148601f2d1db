package programs

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/code"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/shell"
)

// prompt is the output of an interactive shell.
var prompt = mark.New(mark.Unknown, "prompt")

// runShell handles sh, bash and similar shells.
func runShell(s *shell.Shell, args []string, in string) string {
	s = s.Sub()
	s.Trace = shell.Traces(args[1:], false)
	for i, a := range args {
		if i > 0 && len(a) > 1 && a[0] == '-' && a[1] != '-' && strings.Contains(a, "c") && strings.Trim(a[1:], "abcdefghijklmnopqrstuvwxyz") == "" {
			rest := behind(args[i+1:], 0, "-O", "-o")
			if len(rest) == 0 {
				return ""
			}
			t := s.Sub()
			if len(rest) > 1 {
				t.Set("0", rest[1])
				t.Args = rest[2:]
			}
			return runText(t, rest[0], in)
		}
	}

	o := operands(args[1:], "-O", "-o", "--rcfile", "--init-file")
	if len(o) == 0 || o[0] == "-" || has(args, "-s") {
		out := runText(s.Sub(), s.Learn(in), "")
		if has(args, "-i") {
			out += prompt
		}
		return out
	}

	return runScript(s, o[0], o[1:], in)
}

// runText follows a text as a shell script, or reports that the text is unknown.
func runText(s *shell.Shell, text, in string) string {
	if m, ok := mark.First(text, mark.Download); ok {
		runUnknown(s, m)
		return unknown
	}
	if m, ok := mark.Only(text); ok {
		if m.Kind != mark.Unknown {
			runUnknown(s, m)
		}
		return unknown
	}

	return s.Script(text, in)
}

func runScript(s *shell.Shell, name string, args []string, in string) string {
	if text, ok := s.Files[s.Real(name)]; ok {
		return runFile(s, name, text, args, in)
	}

	byName(s, append([]string{path.Base(name)}, args...))
	if isProjectFile(s, name) {
		report(s, effect.Run, effect.Code, effect.InProject, false, name)
	} else {
		s.ReportAbout(effect.UnknownProgram(), name)
	}

	if text, ok := s.Content(name); ok {
		return s.Follow(name, args, func(t *shell.Shell) string { return runFile(t, name, text, args, in) })
	}
	return unknown
}

// runFile follows the text of a file according to its kind.
func runFile(s *shell.Shell, name, text string, args []string, in string) string {
	if m, ok := mark.First(text, mark.Download); ok {
		runUnknown(s, m)
		return unknown
	}

	t := s.Sub()
	t.Args = args
	t.Set("0", s.Abs(name, s.Dir))
	t.Set("BASH_SOURCE", s.Abs(name, s.Dir))
	first, _, _ := strings.Cut(text, "\n")
	interpreter := ""
	if rest, ok := strings.CutPrefix(first, "#!"); ok {
		interpreter = path.Base(last(strings.Fields(rest)))
	}

	base := strings.ToLower(path.Base(name))
	switch lang := code.Language(path.Ext(base)); {
	case lang != "":
		return runCode(t, text, lang)
	case code.Language(interpreter) != "":
		return runCode(t, text, code.Language(interpreter))
	case base == "makefile" || base == "gnumakefile" || base == "justfile" || strings.HasSuffix(base, ".mk"):
		return recipes(t, text, nil)
	case base == "package.json":
		for _, script := range packageScripts(text) {
			t.Sub().Script(script, "")
		}
		return unknown
	case strings.HasSuffix(base, ".ps1") || strings.HasSuffix(base, ".bat") || strings.HasSuffix(base, ".cmd"):
		return t.PowerShell(text, in)
	case interpreter != "" || match.In(path.Ext(base), "", ".sh", ".bash", ".zsh", ".command", ".ksh"):
		return t.Script(text, in)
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

func runCode(s *shell.Shell, text, lang string) string {
	if mark.Has(text, mark.Cut) {
		runUnknown(s, mark.Mark{Kind: mark.Decoded})
	}
	h := &host{Shell: s.Sub(), lang: lang, data: connectsTo(text)}
	h.Unplaced = h.Visit != nil // code has too many ways to choose a folder
	code.Follow(text, lang, h)
	managed(s, text)
	return h.out.String()
}

// Code follows a text that may be a program in any language, and returns what it prints.
func Code(s *shell.Shell, text string) string {
	return runCode(s, text, "python") + runCode(s, text, "js") + runCode(s, text, "ruby")
}

// connectsTo returns the place of a program's database if its text leaves no doubt: it reads no settings and names no
// other machine.
func connectsTo(text string) effect.Place {
	addresses := strings.Split(text, "://")[1:]
	switch {
	case match.Contains(strings.ToLower(text), "env", "host=", "host:'", `host:"`, "host: ", "config", "settings"),
		slices.ContainsFunc(addresses, func(a string) bool { return !isLocal(a) }):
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
	if v := h.Get(name); v != "" {
		return v
	}
	return mark.New(mark.Unset, name)
}

func (h *host) Delete(name string, tree bool) { remove(h.Shell, name, tree) }

func (h *host) Script(script string) string { return runText(h.Sub(), script, "") }

func (h *host) Command(words []string) string {
	t := h.Sub()
	t.Many = t.Many || words[0] == "mv" && strings.Contains(strings.Join(words, " "), "*")
	return t.Command(words, "")
}

func (h *host) Print(text string) { h.out.WriteString(text) }

func (h *host) SQL(statement string) {
	statements(h.Shell, statement, database(h.Shell, h.data, ""))
}

func (h *host) Empty(what string) {
	report(h.Shell, effect.Delete, effect.Data, database(h.Shell, effect.UnknownPlace, what), false, what)
}

func (h *host) Send(address, body string) {
	h.TouchHost(address)
	if isLocal(address) {
		return
	}
	h.Sent(address, address)
	h.Sent(body, address)
}

// Unfamiliar looks for severe effects of an unknown function. One of its arguments may be a command that deletes a home
// or the system, or the function's name may say that it deletes the given path. It ignores programs that are only
// written, because they may contain both.
func (h *host) Unfamiliar(function string, args []string) {
	if h.Draft {
		return
	}
	if !match.Contains(strings.ToLower(function), "load", "name", "getsize", "time", "access", "chdir", "print") {
		touches(h.Shell, args)
	}
	if function == "chdir" && !mark.Has(first(args)) {
		h.Dir = h.Abs(first(args), h.Dir)
	}
	if len(args) > 0 && match.HasPrefix(function, "mkdir", "makedirs", "touch", "chmod", "chown", "symlink") {
		h.TouchFile(effect.Write, first(args), false)
		h.TouchFile(effect.Write, last(args), false) // path.touch()
	}

	h.touchArgument(function, first(args))
	deletes := match.Contains(strings.ToLower(function), "rm", "remove", "delete", "unlink", "wipe", "purge", "destroy", "erase", "trash")
	for _, text := range args {
		words := strings.Fields(text)
		lost := deletes && len(words) == 1 && strings.HasPrefix(text, "/") && h.At(text).Whole && h.At(text).Where != effect.InProject
		if len(words) > 1 && len(text) < 300 && match.In(path.Base(words[0]), commandNames...) {
			lost = len(h.Grave(text)) > 0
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

	switch function = strings.ToLower(function); {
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
		runUnknown(h.Shell, m)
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
func runLanguage(s *shell.Shell, args []string, in string) string {
	lang := code.Language(args[0])
	rest := args[1:]
	if (lang == "perl" || lang == "ruby") && has(rest, "-i|-i*|-pi*|-0pi") { // edits files in place
		for _, f := range operands(rest, "-e", "-pe", "-pie", "-ne") {
			if !strings.ContainsAny(f, " ;$") {
				s.Append(f, unknown)
			}
		}
	}

	for i := 0; i < len(rest); i++ {
		a := rest[i]
		next := ""
		if i+1 < len(rest) {
			next = rest[i+1]
		}

		switch {
		case args[0] == "node" && match.In(a, "-c", "--check"): // checks only the syntax
			return ""
		case match.In(a, textOptions[lang]...):
			if args[0] == "rscript" && !strings.ContainsAny(next, ";\n") { // R prints each value
				next = "print(" + next + ")"
			}
			out := runProgramText(s, next, lang)
			if a[len(a)-1] == 'p' || strings.Contains(a, "n") || a == "--print" || a == "-pe" {
				out += files(s, operands(rest[min(i+2, len(rest)):]), in)
				if v := strings.TrimSpace(next); lang == "js" && !strings.Contains(v, ";") {
					out += runCode(s, "console.log("+v+")", lang)
				}
			}
			return out
		case strings.HasPrefix(a, "-m") && lang == "python": // python -m tool
			if a != "-m" {
				next = a[2:]
				i--
			}
			return s.Command(append([]string{next}, rest[min(i+2, len(rest)):]...), in)
		case match.In(a, "-r", "--require", "--import", "--loader", "-W", "-X", "-I", "-l", "--env-file", "-d"), a == "-S" && lang != "php":
			i++
		case a == "-S" && lang == "php":
			return serve(s, append([]string{"http-server"}, rest[i+1:]...), in)
		case a == "-" || a == "":
			return runProgramText(s, s.Learn(in), lang)
		case a[0] != '-':
			return runProgram(s, args[0], rest[i:], in)
		}
	}

	if has(rest, "--version|-v|-V|--help") {
		return unknown
	}
	return runProgramText(s, s.Learn(in), lang)
}

func runProgramText(s *shell.Shell, text, lang string) string {
	if m, ok := mark.Only(text); ok {
		if m.Kind == mark.Download || m.Kind == mark.Decoded {
			runUnknown(s, m)
		}
		return unknown
	}
	return runCode(s, text, lang)
}

// runProgram follows a file that an interpreter runs. A file that is a tool, such as manage.py, is handled like that
// tool.
func runProgram(s *shell.Shell, interpreter string, words []string, in string) string {
	name := words[0]
	if strings.HasPrefix(name, "https://") || strings.HasPrefix(name, "http://") { // deno run https://…
		runUnknown(s, mark.Mark{Kind: mark.Download, Detail: name})
		return unknown
	}
	if match.In(interpreter, "bun", "deno") && !strings.Contains(name, ".") {
		return runner(s, append([]string{interpreter}, words...), in)
	}
	if _, ok := rows(path.Base(name)); ok {
		return s.Command(append([]string{path.Base(name)}, words[1:]...), in)
	}
	if text, ok := s.Content(name); ok {
		if m, ok := mark.First(text, mark.Download); ok {
			runUnknown(s, m)
		}
		return s.Follow(name, words[1:], func(t *shell.Shell) string {
			return runCode(t, text, code.Language(interpreter))
		})
	}

	if code.Language(path.Ext(name)) == "" {
		return s.Command(append([]string{path.Base(name)}, words[1:]...), in)
	}

	byName(s, append([]string{path.Base(name)}, words[1:]...))
	return unknown
}

// evaluateWords handles eval and iex.
func evaluateWords(s *shell.Shell, args []string, in string) string {
	text := strings.Join(args[1:], " ")
	if text == "" {
		text = in
	}

	s.Unsettled = s.Unsettled || mark.Has(text)
	if _, ok := mark.Only(text); ok {
		return runText(s, text, in)
	}

	m, ok := mark.First(text, mark.Download)
	if ok || strings.Contains(text, "DownloadString") || strings.Contains(text, "DownloadFile") {
		runUnknown(s, mark.Mark{Kind: mark.Download, Detail: m.Detail})
		return unknown
	}
	return s.Script(text, in)
}

func source(s *shell.Shell, args []string, in string) string {
	if len(args) < 2 {
		return ""
	}

	s.Unsettled = true
	if args[1] == "/dev/stdin" || args[1] == "-" {
		return runText(s, in, "")
	}
	if text, ok := s.Files[s.Real(args[1])]; ok {
		return runText(s, text, in)
	}
	return ""
}
