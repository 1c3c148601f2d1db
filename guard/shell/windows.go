package shell

import (
	"cmp"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
)

func firstWord(text string) (first, rest string, ok bool) {
	return strings.Cut(strings.TrimLeft(text, " \t\r\n(&@"), " ")
}

// startsWindows reports whether a script begins as only PowerShell scripts do: with a cmdlet or with $x = …
func startsWindows(text string) bool {
	first, rest, _ := firstWord(text)
	verb, noun, ok := strings.Cut(first, "-")
	hasNoun := ok && noun != "" && noun[0] >= 'A' && noun[0] <= 'Z'

	isCmdlet := hasNoun && cmdletVerbs[strings.ToLower(verb)]
	isCondition := first == "if" && strings.HasPrefix(rest, "(Test-Path ")
	isAssignment := strings.HasPrefix(first, "$") && strings.HasPrefix(strings.TrimSpace(rest), "=")
	isStaticCall := strings.HasPrefix(first, "[") && strings.Contains(first, "]::")
	return isCmdlet || isCondition || isAssignment || isStaticCall
}

// isWindows reports whether a script seems to be for PowerShell or cmd.
func (s *Shell) isWindows(text string) bool {
	if startsWindows(text) {
		return true
	}
	if strings.Contains(text, "<<") {
		return false
	}

	lower := strings.ToLower(text)
	hasVariable := match.Contains(lower, "$env:", "%userprofile%", "%appdata%", "%localappdata%", "%homepath%")
	if hasVariable || match.Contains(lower, "| remove-item", "; remove-item") {
		return true
	}

	switch first, _, _ := firstWord(text); strings.ToLower(first) {
	case "iex", "iwr", "irm":
		return true
	case "rd", "rmdir", "del", "erase":
		return strings.Contains(lower, " /s") || strings.Contains(lower, " /q") || strings.Contains(lower, " /f")
	}

	return false
}

var cmdletVerbs = map[string]bool{
	"remove": true, "get": true, "set": true, "clear": true, "invoke": true, "start": true, "stop": true,
	"restart": true, "new": true, "copy": true, "move": true, "rename": true, "format": true, "initialize": true,
	"disable": true, "write": true, "out": true, "add": true, "foreach": true, "where": true, "select": true,
	"test": true, "import": true, "export": true, "convertto": true, "expand": true,
}

// PowerShell follows a script for PowerShell or cmd. It splits it into commands and runs them in order, also those in
// blocks and sub-expressions.
func (s *Shell) PowerShell(text, in string) string {
	s.Isolate(func() { s.reportWindowsIdioms(text) })

	script := windowsScript{forCmd: strings.Contains(text, " /")}
	script.piped.WriteString(in)
	commands := splitWindows(joinSplitStrings(text))
	for i := range commands {
		if !s.step() {
			break
		}
		s.followWindowsStatement(&script, commands[i:])
	}
	return s.clip(script.out.String())
}

// windowsScript is the state that passes from one command of a script to the next.
type windowsScript struct {
	out, piped strings.Builder
	items      string // what the last pipeline passes on
	holder     string // the variable that gets the items
	forCmd     bool
}

// followWindowsStatement follows the first of a script's remaining commands.
func (s *Shell) followWindowsStatement(script *windowsScript, commands []windowsCommand) {
	defer s.recoverPanic()

	s.Spend(len(script.items) + script.piped.Len())

	command := commands[0]
	if command.resumes {
		script.piped.WriteString(script.items)
	}

	script.items = s.iterate(commands, &script.piped, script.items, script.holder)
	words := s.expandWindowsWords(command, script.forCmd)
	switch {
	case len(words) == 0:
	case command.assigns(words):
		name := strings.TrimPrefix(command.words[0].text, "$")
		script.items = s.assignWindows(name, command, words[2:])
		script.holder = ""
		if command.pipe {
			script.holder = strings.ToLower(name)
			script.piped.WriteString(script.items)
		}
	case command.callsDelete(words):
		s.deleteByLibrary(command.words[1].text)
	default:
		result := s.windowsResult(command, words, script.piped.String())
		if command.closed {
			script.items = result
		}

		script.piped.Reset()
		switch {
		case onlyCounts(commands):
		case command.pipe:
			script.piped.WriteString(result)
		default:
			script.out.WriteString(result)
		}
	}
}

// innerValue follows the commands in brackets, and returns what they print.
func (s *Shell) innerValue(text string) string {
	s.depth++
	defer func() { s.depth-- }()

	if s.depth <= depthMax {
		return strings.TrimSpace(s.Clone().PowerShell(text, ""))
	}

	s.ReportUnfollowed("its brackets are too deeply nested")
	return ""
}

// reportWindowsIdioms reports harmful calls of libraries, which it knows by their words anywhere in a script.
func (s *Shell) reportWindowsIdioms(text string) {
	s.ChargeScan(text)

	lower := strings.ToLower(text)
	if strings.Contains(lower, "shadowcopy") && strings.Contains(lower, "delete") {
		s.Command([]string{"vssadmin", "delete", "shadows"}, "")
	}
	if strings.Contains(lower, "getnetworkcredential") && strings.Contains(lower, "password") {
		s.ReportShown(mark.New(mark.Token, mark.Source(effect.InHome, "password")))
	}

	compact := strings.Join(strings.Fields(lower), "")
	if match.Contains(compact, "setenvironmentvariable('path'", `setenvironmentvariable("path"`) {
		_, value, _ := strings.Cut(compact, "setenvironmentvariable(")
		keepsOldPath := match.Contains(value, "$", "getenvironmentvariable")
		change := effect.Effect{Does: effect.Write, What: effect.System, Where: effect.InHome, Whole: !keepsOldPath}
		s.Report(change, "PATH")
	}
}

// assigns reports whether a command with these expanded words is $name = value.
func (c windowsCommand) assigns(words []string) bool {
	return strings.HasPrefix(c.words[0].text, "$") && len(words) > 2 && words[1] == "="
}

// callsDelete reports whether a command with these expanded words deletes through the library of .NET.
func (c windowsCommand) callsDelete(words []string) bool {
	return len(c.words) > 1 && match.HasSuffix(strings.ToLower(words[0]), "io.directory]::delete", "io.file]::delete")
}

// deleteByLibrary follows such a call. Its arguments are the path, and whether it is deleted recursively.
func (s *Shell) deleteByLibrary(arguments string) {
	given := splitWindows(arguments)
	if len(given) == 0 {
		return
	}

	remove := []string{"Remove-Item", s.expandWindowsWord(given[0].words[0])}
	if strings.Contains(strings.ToLower(arguments), "$true") {
		remove = append(remove, "-Recurse")
	}
	s.Command(remove, "")
}

// windowsResult follows a command or an expression, and returns its output or value.
func (s *Shell) windowsResult(c windowsCommand, words []string, in string) string {
	first := c.words[0]
	isExpression := first.text == "" || match.HasPrefix(first.text, "$", "[")

	result := words[0]
	if c.call || words[0] == "Remove-Item" || !isExpression {
		result = s.Command(words, in)
	}
	if len(c.words) > 1 && strings.HasSuffix(strings.ToLower(result), "::getenvironmentvariable") {
		name, _, _ := strings.Cut(c.words[1].text, ",")
		result = s.windowsVariable(strings.Trim(name, `'" `))
	}

	isListOfTexts := first.quoted && !c.call
	if isListOfTexts {
		return strings.Join(words, "\n") + "\n"
	}
	return result
}

// onlyCounts reports whether a script shows only that the first command has a result, or how large it is.
func onlyCounts(commands []windowsCommand) bool {
	if strings.HasPrefix(commands[0].words[0].text, "[bool]") {
		return true
	}
	return len(commands) > 1 && match.In(commands[1].words[0].text, ".Length", ".Count")
}

// expandWindowsWords expands the words of a command, without the options that all cmdlets have. It resolves aliases,
// unless the script is for cmd.
func (s *Shell) expandWindowsWords(c windowsCommand, cmd bool) (words []string) {
	for i := 0; i < len(c.words); i++ {
		text := c.words[i].text
		inLoopHead := i > 0 && strings.EqualFold(c.words[0].text, "foreach") // [Shell.iterate] has followed it
		if match.In(strings.ToLower(text), "-erroraction", "-ea", "-warningaction", "-errorvariable", "-encoding") {
			i++ // the option has a value
		} else if !match.In(text, "@", ".Path", ".FullName") && !inLoopHead {
			words = append(words, s.expandWindowsWord(c.words[i]))
		}
	}

	switch first := strings.ToLower(c.words[0].text); {
	case len(words) == 0:
	case match.In(strings.ToLower(words[0]), "rm", "del", "erase", "rd", "rmdir", "ri") && !cmd:
		words[0] = "Remove-Item"
	case match.In(first, "ls", "dir") && !cmd:
		words[0] = "Get-ChildItem"
	case first == "$_.delete":
		return []string{"Remove-Item", "-Recurse", s.windowsVariable("_")}
	}

	return words
}

// assignWindows follows $name = words, and returns the value. An assignment to $HOME fails, and the script goes on with
// the real home.
func (s *Shell) assignWindows(name string, c windowsCommand, words []string) string {
	v := strings.Join(words, " ")
	first := c.words[2]
	isCmdlet := strings.Contains(first.text, "-") && !first.quoted && !first.inner
	switch {
	case first.quoted && c.words[len(c.words)-1].quoted:
		v = strings.Join(words, ",")
	case len(words) > 1 || isCmdlet:
		v = s.Clone().Command(words, "")
	}

	name = strings.TrimPrefix(strings.ToLower(name), "env:")
	if !match.In(name, "home", "pshome", "psscriptroot") {
		s.Set(name, v)
	}
	return v
}

// iterate follows the first command if it is a loop or a condition on a pipeline. It sets the loop's variable, and
// returns the items that pass. A condition that selects by name replaces the * in "all files of a directory" with the
// names.
func (s *Shell) iterate(commands []windowsCommand, piped *strings.Builder, items, holder string) string {
	words := commands[0].words
	switch first := strings.ToLower(words[0].text); {
	case first == "foreach" && len(words) > 1 && words[1].inner:
		name, list, _ := strings.Cut(words[1].text, " in ")
		s.Set(strings.ToLower(strings.Trim(name, "$ ")), s.expandWindowsWord(windowsWord{text: list, inner: true}))
	case match.In(first, "foreach-object", "foreach", "%"):
		items = piped.String()
		if !mark.Has(items, mark.Secrets, mark.Token) {
			s.Set("_", strings.TrimSpace(items))
		}
	case match.In(first, "where-object", "where", "?"):
		items = piped.String()
		if len(words) == 1 && len(commands) > 1 { // the condition is a block
			words = commands[1].words
		}

		dir, all := strings.CutSuffix(items, "/*\n")
		if all {
			items = cmp.Or(s.selectedFiles(dir, words), items)
		}

		piped.Reset()
		piped.WriteString(items)
		if holder != "" && s.Get(holder) == dir+"/*\n" {
			s.Set(holder, items)
		}
	}

	return items
}

// selectedFiles returns the files of a directory that a condition names, one on each line.
func (s *Shell) selectedFiles(dir string, condition []windowsWord) string {
	operator := slices.IndexFunc(condition, func(w windowsWord) bool {
		return match.In(strings.ToLower(w.text), "-eq", "-in", "-like", "-match")
	})
	if operator < 0 {
		return ""
	}

	var files strings.Builder
	for _, w := range condition[operator:] {
		for _, name := range strings.FieldsFunc(w.text, anyOf(`,|()^@\'" `)) {
			if name[0] != '-' && name[0] != '$' {
				s.SpendOn(dir, name)
				files.WriteString(dir + "/" + strings.TrimSuffix(name, "$") + "\n")
			}
		}
	}
	return files.String()
}

// joinSplitStrings joins strings that a script splits to hide a word, as in ('Remove' + '-Item').
func joinSplitStrings(text string) string {
	if !strings.Contains(text, "& (") && !strings.Contains(text, "&(") && !strings.Contains(text, "iex") {
		return text
	}
	text = strings.NewReplacer("' + '", "", "'+'", "", `" + "`, "", `"+"`, "", "&(", "& (").Replace(text)
	if before, rest, ok := strings.Cut(text, "& ("); ok && rest != "" && (rest[0] == '\'' || rest[0] == '"') {
		if name, after, ok := strings.Cut(rest, rest[:1]+")"); ok { // & ('name') is & 'name'
			return before + "& " + name + rest[:1] + after
		}
	}
	return text
}

type windowsWord struct {
	text   string
	quoted bool
	inner  bool // a command whose output becomes the word
}

type windowsCommand struct {
	words []windowsWord
	pipe  bool // its output is the input of the next command
	call  bool // & before it: runs a value as a command

	closed  bool // ) after it
	resumes bool // its input comes from the block or the brackets before it
}

// windowsSplitter is the state of [splitWindows].
type windowsSplitter struct {
	done    []windowsCommand
	command windowsCommand
	word    strings.Builder
	quoted  bool // a part of the word was in quotes
	depth   int  // of brackets around an inner command
}

// splitWindows splits a script at ; | & { } and line ends outside quotes.
func splitWindows(text string) []windowsCommand {
	var split windowsSplitter
	var quote rune // the one that is open
	escaped := false
	for _, char := range text {
		switch {
		case split.depth > 0:
			split.addInner(char)
		case escaped:
			if char != '\n' {
				split.word.WriteRune(char)
			}
			escaped = false
		case char == '`' || char == '^':
			escaped = true
		case quote != 0 && char == quote:
			quote = 0
		case quote != 0:
			split.word.WriteRune(char)
		case char == '"' || char == '\'':
			quote = char
			split.quoted = true
		default:
			split.add(char)
		}
	}

	split.endCommand(';')
	return split.done
}

// addInner takes a character in brackets. All of them become one word.
func (s *windowsSplitter) addInner(char rune) {
	switch char {
	case '(':
		s.depth++
	case ')':
		s.depth--
	}
	if s.depth > 0 {
		s.word.WriteRune(char)
		return
	}

	s.command.words = append(s.command.words, windowsWord{text: s.word.String(), inner: true})
	s.word.Reset()
}

// add takes a character outside quotes and brackets.
func (s *windowsSplitter) add(char rune) {
	word := s.word.String()
	inFirstWord := len(s.command.words) == 0
	switch {
	case char == '=' && inFirstWord && !s.quoted && strings.HasPrefix(word, "$"): // $a=1
		s.endWord()
		s.command.words = append(s.command.words, windowsWord{text: "="})
	case char == '$' && inFirstWord && match.In(word, "[string]", "[string[]]"): // the type does not matter
		s.word.Reset()
		s.word.WriteRune(char)
	case strings.ContainsRune(" \t\r", char):
		s.endWord()
	case char == '(' && inFirstWord && word == "@": // a list begins
		s.word.Reset()
	case char == '(' && (!inFirstWord || word != ""):
		s.endWord()
		s.depth = 1
	case strings.ContainsRune("\n;&{}()|", char):
		s.endCommand(char)
	default:
		s.word.WriteRune(char)
	}
}

func (s *windowsSplitter) endWord() {
	if text := strings.Trim(s.word.String(), ","); text != "" || s.quoted {
		s.command.words = append(s.command.words, windowsWord{text: text, quoted: s.quoted})
	}
	s.word.Reset()
	s.quoted = false
}

func (s *windowsSplitter) endCommand(separator rune) {
	s.endWord()
	next := windowsCommand{call: separator == '&'}
	if len(s.command.words) > 0 {
		s.command.closed = separator == ')'
		s.command.pipe = separator == '|'
		s.done = append(s.done, s.command)
	} else {
		// A pipe without a command before it follows a block or brackets. It may go on in the next line.
		next.resumes = separator == '|' || (separator == '\n' && s.command.resumes)
	}
	s.command = next
}

// expandWindowsWord replaces $name, $env:name and %name% in a word.
func (s *Shell) expandWindowsWord(w windowsWord) string {
	s.Spend(len(w.text))

	if w.inner {
		return s.innerValue(w.text)
	}

	if strings.HasSuffix(strings.ToLower(w.text), "path]::gettemppath") {
		return "/tmp/t"
	}

	text := strings.ReplaceAll(strings.ReplaceAll(w.text, `\`, "/"), "$($_.FullName)", "$_")
	var expanded strings.Builder
	for text != "" {
		i := strings.IndexAny(text, "$%")
		if i < 0 {
			break
		}

		expanded.WriteString(text[:i])
		sign := text[i]
		var name string
		name, text = cutVariable(sign, text[i+1:])
		if name == "" {
			expanded.WriteByte(sign)
			continue
		}

		// A file's path is all that the guard knows of it, so any other property is unknown.
		property, _, _ := strings.Cut(text, "/")
		s.Spend(len(property) / 4)
		if match.In(strings.ToLower(property), ".fullname", ".path", ".pspath") {
			text = text[len(property):]
		} else if name == "_" && strings.HasPrefix(text, ".") {
			return expanded.String() + mark.New(mark.Some, "")
		}

		expanded.WriteString(s.windowsVariable(name))
	}

	expanded.WriteString(text)
	return s.clip(expanded.String())
}

// cutVariable reads the name of a variable from the text after its sign, which is $ or %.
func cutVariable(sign byte, text string) (name, rest string) {
	const (
		scope     = "env:"
		nameBytes = "_0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	)
	if sign == '$' {
		text = strings.TrimPrefix(text, "{")
		if len(text) > len(scope) && strings.EqualFold(text[:len(scope)], scope) {
			text = text[len(scope):]
		}
	}

	rest = strings.TrimLeft(text, nameBytes)
	name = text[:len(text)-len(rest)]

	rest = strings.TrimPrefix(rest, "}")
	if sign == '%' {
		rest = strings.TrimPrefix(rest, "%")
	}
	return name, rest
}

// windowsVariable returns the value of a variable, whose name may be in any case.
func (s *Shell) windowsVariable(name string) string {
	if name == "_" || strings.EqualFold(name, "PSItem") {
		return cmp.Or(s.Get("_"), mark.New(mark.Some, ""))
	}
	if strings.EqualFold(name, "PSScriptRoot") {
		return s.Project()
	}
	if strings.EqualFold(name, "profile") {
		return s.Home() + "/Documents/PowerShell/profile.ps1"
	}

	for _, n := range []string{strings.ToLower(name), name, strings.ToUpper(name)} {
		if v, set := s.lookup(n); set {
			return s.Join(v, " ")
		}
	}

	return mark.New(mark.Unset, name)
}
