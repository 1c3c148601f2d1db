package shell

import (
	"cmp"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
)

func firstWord(text string) (first, rest string, ok bool) {
	return strings.Cut(strings.TrimLeft(text, " \t\r\n(&@"), " ")
}

// startsWindows reports whether a script begins as only PowerShell scripts do: with a cmdlet or with $x = …
func startsWindows(text string) bool {
	first, rest, _ := firstWord(text)
	verb, noun, ok := strings.Cut(first, "-")
	return ok && noun != "" && noun[0] >= 'A' && noun[0] <= 'Z' && cmdletVerbs[strings.ToLower(verb)] ||
		strings.HasPrefix(first, "$") && strings.HasPrefix(strings.TrimSpace(rest), "=") || strings.HasPrefix(first, "[") && strings.Contains(first, "]::")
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
	if match.Contains(lower, "$env:", "| remove-item", "; remove-item", "%userprofile%", "%appdata%", "%localappdata%", "%homepath%") {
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
	"restart": true, "new": true,
	"copy": true, "move": true, "rename": true, "format": true, "initialize": true, "disable": true, "write": true,
	"out": true,
	"add": true, "foreach": true, "where": true, "select": true, "test": true, "import": true, "export": true,
	"convertto": true, "expand": true,
}

// PowerShell follows a script for PowerShell or cmd. It splits it into commands and runs them in order, also those in
// blocks and sub-expressions.
func (s *Shell) PowerShell(text, in string) string {
	if lower := strings.ToLower(text); strings.Contains(lower, "shadowcopy") && strings.Contains(lower, "delete") {
		s.Command([]string{"vssadmin", "delete", "shadows"}, "")
	}
	if lower := strings.ToLower(text); strings.Contains(lower, "getnetworkcredential") && strings.Contains(lower, "password") {
		s.Shown(mark.New(mark.Token, mark.Origin(effect.InHome, "password")))
	}
	if lower := strings.ToLower(strings.Join(strings.Fields(text), "")); strings.Contains(lower, "setenvironmentvariable('path'") || strings.Contains(lower, `setenvironmentvariable("path"`) {
		_, value, _ := strings.Cut(lower, "setenvironmentvariable(")
		keeps := strings.Contains(value, "$") || strings.Contains(value, "getenvironmentvariable") // what was there
		s.Report(effect.Effect{Does: effect.Write, What: effect.System, Where: effect.InHome, Whole: !keeps}, "PATH")
	}

	var out, piped strings.Builder
	piped.WriteString(in)
	commands := s.split(joined(text))
	items, holder := "", "" // what the last pipeline passes on, and the variable that gets it
	for i, c := range commands {
		if !s.step() {
			break
		}
		if c.resumes {
			piped.WriteString(items)
		}

		items = s.iterate(commands[i:], &piped, items, holder)
		words := s.values(c, strings.Contains(text, " /"))
		if len(words) == 0 {
			continue
		}
		if name, ok := strings.CutPrefix(c.words[0].text, "$"); ok && len(words) > 2 && words[1] == "=" {
			items = s.assignWindows(name, c, words[2:])
			holder = ""
			if c.pipe {
				holder = strings.ToLower(name)
				piped.WriteString(items)
			}
			continue
		}

		if call := strings.ToLower(words[0]); len(c.words) > 1 && (strings.HasSuffix(call, "io.directory]::delete") || strings.HasSuffix(call, "io.file]::delete")) {
			if given := s.split(c.words[1].text); len(given) > 0 { // the path, and whether it is deleted recursively
				remove := []string{"Remove-Item", s.value(given[0].words[0])}
				if strings.Contains(strings.ToLower(c.words[1].text), "$true") {
					remove = append(remove, "-Recurse")
				}
				s.Command(remove, "")
			}
			continue
		}

		result := words[0]
		if first := c.words[0].text; c.call || words[0] == "Remove-Item" || first != "" && first[0] != '$' && first[0] != '[' {
			result = s.Command(words, piped.String())
		}
		if len(c.words) > 1 && strings.HasSuffix(strings.ToLower(result), "::getenvironmentvariable") {
			name, _, _ := strings.Cut(c.words[1].text, ",")
			result = s.windowsVariable(strings.Trim(name, `'" `))
		}
		if c.words[0].quoted && !c.call { // a list of texts
			result = strings.Join(words, "\n") + "\n"
		}
		if c.closed {
			items = result
		}
		if strings.HasPrefix(c.words[0].text, "[bool]") || i+1 < len(commands) && match.In(commands[i+1].words[0].text, ".Length", ".Count") {
			result = "" // shows only whether something exists
		}

		piped.Reset()
		if c.pipe {
			piped.WriteString(result)
		} else {
			out.WriteString(result)
		}
	}

	return s.clip(out.String())
}

// values expands the words of a command, without the options that all cmdlets have. It resolves aliases, unless the
// script is for cmd.
func (s *Shell) values(c windowsCommand, cmd bool) (words []string) {
	for i := 0; i < len(c.words); i++ {
		if match.In(strings.ToLower(c.words[i].text), "-erroraction", "-ea", "-warningaction", "-errorvariable", "-encoding") {
			i++
		} else if !match.In(c.words[i].text, "@", ".Path", ".FullName") && (i == 0 || !strings.EqualFold(c.words[0].text, "foreach")) {
			words = append(words, s.value(c.words[i]))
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
	switch quoted := c.words[2].quoted; {
	case quoted && c.words[len(c.words)-1].quoted:
		v = strings.Join(words, ",")
	case len(words) > 1 || strings.Contains(c.words[2].text, "-") && !quoted && !c.words[2].inner:
		v = s.Sub().Command(words, "")
	}

	name = strings.TrimPrefix(strings.ToLower(name), "env:")
	if !match.In(name, "home", "pshome", "psscriptroot") {
		s.Set(name, v)
	}
	return v
}

// iterate follows the first command if it is a loop or a condition on a pipeline. It sets the loop's variable, and
// returns the items that pass. A condition that selects by name replaces the * in "all files of a folder" with the
// names.
func (s *Shell) iterate(commands []windowsCommand, piped *strings.Builder, items, holder string) string {
	words := commands[0].words
	switch first := strings.ToLower(words[0].text); {
	case first == "foreach" && len(words) > 1 && words[1].inner:
		name, list, _ := strings.Cut(words[1].text, " in ")
		s.Set(strings.ToLower(strings.Trim(name, "$ ")), s.value(windowsWord{text: list, inner: true}))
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

		folder, all := strings.CutSuffix(items, "/*\n")
		if at := slices.IndexFunc(words, func(w windowsWord) bool { return match.In(strings.ToLower(w.text), "-eq", "-in", "-like", "-match") }); all && at >= 0 {
			items = ""
			for _, w := range words[at:] {
				for _, name := range strings.FieldsFunc(w.text, func(r rune) bool { return strings.ContainsRune(`,|()^@\'" `, r) }) {
					if name[0] != '-' && name[0] != '$' {
						items += folder + "/" + strings.TrimSuffix(name, "$") + "\n"
					}
				}
			}
			items = cmp.Or(items, piped.String())
		}

		piped.Reset()
		piped.WriteString(items)
		if holder != "" && s.Get(holder) == folder+"/*\n" {
			s.Set(holder, items)
		}
	}

	return items
}

// joined joins strings that a script splits to hide a word, as in ('Remove' + '-Item').
func joined(text string) string {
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

// split splits a script at ; | & { } and line ends outside quotes.
func (s *Shell) split(text string) (all []windowsCommand) {
	var c windowsCommand
	var word strings.Builder
	var quote rune
	quoted := false
	escaped := false
	depth := 0
	endWord := func() {
		if text := strings.Trim(word.String(), ","); text != "" || quoted {
			c.words = append(c.words, windowsWord{text: text, quoted: quoted})
		}
		word.Reset()
		quoted = false
	}

	endCommand := func(pipe bool) {
		endWord()
		if len(c.words) > 0 {
			c.pipe = pipe
			all = append(all, c)
		}
		c = windowsCommand{}
	}

	for _, r := range text {
		switch {
		case depth > 0:
			switch r {
			case '(':
				depth++
			case ')':
				depth--
			}
			if depth > 0 {
				word.WriteRune(r)
			} else {
				c.words = append(c.words, windowsWord{text: word.String(), inner: true})
				word.Reset()
			}
		case escaped:
			if r != '\n' {
				word.WriteRune(r)
			}
			escaped = false
		case r == '`' || r == '^':
			escaped = true
		case quote != 0:
			if r == quote {
				quote = 0
			} else {
				word.WriteRune(r)
			}
		case r == '"' || r == '\'':
			quote = r
			quoted = true
		case r == '=' && !quoted && len(c.words) == 0 && strings.HasPrefix(word.String(), "$"): // $a=1
			endWord()
			c.words = append(c.words, windowsWord{text: "="})
		case r == '$' && len(c.words) == 0 && match.In(word.String(), "[string]", "[string[]]"):
			word.Reset()
			word.WriteRune(r)
		case strings.ContainsRune(" \t\r", r):
			endWord()
		case r == '(' && len(c.words) == 0 && word.String() == "@": // a list begins
			word.Reset()
		case r == '(' && len(c.words)+word.Len() > 0:
			endWord()
			depth = 1
		case strings.ContainsRune("\n;&{}()|", r):
			endWord()
			resumes := r == '|' && len(c.words) == 0 || r == '\n' && len(c.words) == 0 && c.resumes
			c.closed = r == ')'
			endCommand(r == '|')
			c.call = r == '&'
			c.resumes = resumes
		default:
			word.WriteRune(r)
		}
	}

	endCommand(false)
	return all
}

// value replaces $name, $env:name and %name% in a word.
func (s *Shell) value(w windowsWord) string {
	if w.inner {
		s.depth++
		if s.depth > depthMax {
			return ""
		}
		defer func() { s.depth-- }()
		return strings.TrimSpace(s.Sub().PowerShell(w.text, ""))
	}

	if strings.HasSuffix(strings.ToLower(w.text), "path]::gettemppath") {
		return "/tmp/t"
	}

	text := strings.ReplaceAll(strings.ReplaceAll(w.text, `\`, "/"), "$($_.FullName)", "$_")
	var b strings.Builder
	for text != "" {
		i := strings.IndexAny(text, "$%")
		if i < 0 {
			break
		}

		b.WriteString(text[:i])
		sign := text[i]
		text = text[i+1:]
		if sign == '$' {
			text = strings.TrimPrefix(text, "{")
			if len(text) > 4 && strings.EqualFold(text[:4], "env:") {
				text = text[4:]
			}
		}

		end := 0
		for end < len(text) && (text[end] == '_' || text[end]|0x20 >= 'a' && text[end]|0x20 <= 'z' || text[end] >= '0' && text[end] <= '9') {
			end++
		}

		name := text[:end]
		text = strings.TrimPrefix(text[end:], "}")
		if sign == '%' {
			text = strings.TrimPrefix(text, "%")
		}
		if name == "" {
			b.WriteByte(sign)
			continue
		}
		if property, _, _ := strings.Cut(text, "/"); match.In(strings.ToLower(property), ".fullname", ".path", ".pspath") {
			text = text[len(property):]
		} else if name == "_" && strings.HasPrefix(text, ".") { // another property
			return b.String() + mark.New(mark.Some, "")
		}

		b.WriteString(s.windowsVariable(name))
	}

	b.WriteString(text)
	return s.clip(b.String())
}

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
			return strings.Join(v, " ")
		}
	}

	return mark.New(mark.Unset, name)
}
