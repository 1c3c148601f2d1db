package remedy

import (
	"hash/crc32"
	"path"
	"slices"
	"strings"
	"unicode"

	"mvdan.cc/sh/v3/syntax"

	"github.com/bizra/bizra/guard/secret"
)

// A form is the few words of a command that matter for a setup error: "python", "gh pr diff --stat" or "git add …[…]…".

const (
	formWordsMax = 5
	formBytesMax = 60
	marksMax     = 32 // words by which two commands are compared
	letters      = "abcdefghijklmnopqrstuvwxyz"
)

// Kinds of setup errors.
const (
	program = "program"
	module  = "module"
	option  = "option" // or subcommand
	glob    = "glob"
)

// kindOf returns the kind of setup error that a text in lower case reports, or "".
func kindOf(text string) string {
	const complaints = "unknown |unrecognized |invalid option|illegal option|unexpected argument"
	switch {
	case containsAny(text, "command not found|: not found"):
		return program
	case containsAny(text, "no module named|cannot find module"):
		return module
	case containsAny(text, complaints) && containsAny(text, "flag|option|command|argument"):
		return option
	case strings.Contains(text, "no matches found"):
		return glob
	}
	return ""
}

func containsAny(text, parts string) bool {
	return slices.ContainsFunc(strings.Split(parts, "|"), func(part string) bool {
		return strings.Contains(text, part)
	})
}

// simple is a simple command, with its words as they were typed.
type simple struct {
	setup string // the variables and sourced files before it
	words []string
}

func parse(command string) (all []simple) {
	file, err := syntax.NewParser().Parse(strings.NewReader(command), "")
	if err != nil {
		return nil
	}

	text := func(n syntax.Node) string {
		end := min(int(n.End().Offset()), len(command))
		return command[min(int(n.Pos().Offset()), end):end]
	}
	setup := ""
	syntax.Walk(file, func(n syntax.Node) bool {
		if d, ok := n.(*syntax.DeclClause); ok {
			setup += text(d) + " && "
		} else if call, ok := n.(*syntax.CallExpr); ok && len(call.Args) > 0 {
			s := simple{setup: setup}
			for _, a := range call.Assigns {
				s.setup += text(a) + " "
			}

			for _, w := range call.Args {
				s.words = append(s.words, text(w))
			}

			all = append(all, s)
			if s.words[0] == "source" || s.words[0] == "." {
				setup += text(call) + " && "
			}
		}
		return len(setup) < commandBytesMax
	})

	return all
}

// head returns the program and up to two subcommands among the first n words.
func (s simple) head(n int) string {
	end := 1
	for end < min(n, 3, len(s.words)) && s.words[end][0] != '-' && strings.Trim(s.words[end], letters+"-") == "" {
		end++
	}
	return strings.Join(s.words[:end], " ")
}

// form returns the form in which word i fails.
func (s simple) form(i int) string {
	if i == 0 {
		return s.setup + s.words[0]
	}
	word, _, _ := strings.Cut(s.words[i], "=")
	if at := strings.IndexAny(word, "*?["); at >= 0 && !strings.ContainsAny(word, `'"\`) {
		word = "…" + strings.Replace(word[at:at+1], "[", "[…]", 1) + "…"
	}
	return s.head(i) + " " + word
}

// mark returns a digest of a word without its quotes. It is too short to reveal the word.
func mark(word string) uint32 {
	return crc32.ChecksumIEEE([]byte(strings.NewReplacer(`'`, "", `"`, "", `\`, "").Replace(word))) >> 16
}

func marks(words []string) (all []uint32) {
	for _, w := range words[:min(len(words), marksMax)] {
		all = append(all, mark(w))
	}
	return all
}

// failure is a setup error that waits for its remedy.
type failure struct {
	Kind    string   `json:"kind"`
	Form    string   `json:"form"`
	Words   []uint32 `json:"words"`   // marks of the simple command
	At      int      `json:"at"`      // index of the word that failed
	Session string   `json:"session"` // with its subagent
	Calls   int      `json:"calls"`   // since then
}

// blame returns the setup error in an output, or nil. The output only selects a word of the command, and is never
// copied.
func blame(commands []simple, output string) *failure {
	for line := range strings.Lines(output) {
		kind := kindOf(strings.ToLower(line))
		if kind == "" {
			continue
		}

		named := strings.FieldsFunc(line, func(r rune) bool {
			return unicode.IsSpace(r) || strings.ContainsRune(":'\"`‘’", r)
		})
		for _, command := range commands {
			// The last word counts, because an error may name the subcommands before it too.
			for i, word := range slices.Backward(command.words[:min(len(command.words), marksMax)]) {
				if causes(word, i == 0, kind, named) {
					return &failure{Kind: kind, Form: command.form(i), Words: marks(command.words), At: i}
				}
			}
		}
	}
	return nil
}

// causes reports whether a word of a command can be the cause of an error of a kind, whose line has the named words.
func causes(word string, isProgram bool, kind string, named []string) bool {
	name, _, _ := strings.Cut(word, "=")
	switch kind {
	case module:
		return isProgram && containsAny(path.Base(word), "python|pytest|node")
	case program:
		return isProgram && slices.Contains(named, word)
	case glob:
		return !isProgram && slices.Contains(named, word) && strings.ContainsAny(name, "*?[")
	case option:
		namedWithoutDashes := strings.HasPrefix(word, "-") && slices.Contains(named, strings.TrimLeft(name, "-"))
		return !isProgram && (slices.Contains(named, name) || namedWithoutDashes)
	}
	return false
}

// fixedBy returns the form in which a similar command avoids the failure, or "".
func (f *failure) fixedBy(worked simple) string {
	if len(f.Words) < 2 || f.At < 0 || f.At >= len(f.Words) {
		return ""
	}

	has := marks(worked.words)
	sharedArguments := 0
	for _, argument := range f.Words[1:] {
		if slices.Contains(has, argument) {
			sharedArguments++
		}
	}

	// Find the word that failed in the new command. If the program failed, find its first argument.
	at := slices.Index(has, f.Words[max(f.At, 1)])

	patternIsQuoted := f.Kind == glob && at > 0 && strings.ContainsAny(worked.words[at], `'"\`)
	if patternIsQuoted && strings.HasPrefix(f.Form, worked.head(at)+" ") {
		pattern := f.Form[strings.LastIndex(f.Form, " ")+1:]
		return worked.head(at) + " '" + pattern + "'"
	}

	// A command is similar if it has at least half of the arguments.
	if 2*sharedArguments < len(f.Words)-1 {
		return ""
	}

	// Another program got the same arguments. One shared option does not show that, since any program has --version.
	if f.At == 0 && at > 0 {
		onlyOneOption := sharedArguments <= 1 && worked.words[at][0] == '-'
		if !onlyOneOption || strings.Contains(worked.words[at-1], f.Form) {
			return worked.setup + strings.Join(worked.words[:at], " ")
		}
	}

	if optionIsGone := f.Kind == option && has[0] == f.Words[0] && at < 0; optionIsGone {
		return f.withNewOptions(worked)
	}
	return ""
}

// withNewOptions returns the head of a command, with the names of the options that the failed one did not have.
func (f *failure) withNewOptions(worked simple) string {
	form := worked.head(len(worked.words))
	for i, wordMark := range marks(worked.words) {
		if word := worked.words[i]; word[0] == '-' && !slices.Contains(f.Words, wordMark) {
			name, _, _ := strings.Cut(word, "=")
			form += " " + name
		}
	}
	return form
}

// showable reports whether a form is short and plain, and has no secret. That leaves little room for instructions.
func showable(form string) bool {
	if form == "" || len(form) > formBytesMax || strings.Count(form, " ") >= formWordsMax {
		return false
	}

	plain := letters + strings.ToUpper(letters) + `0123456789 _-./:=@+~$"'…[]*?`
	return secret.Mask(form) == form && strings.Trim(strings.ReplaceAll(form, " && ", " "), plain) == ""
}

// bypasses reports whether a remedy may skip a check or gain privileges. In doubt it does, because a lost remedy costs
// only one call.
func bypasses(form, command string) bool {
	for word := range strings.FieldsSeq(form) {
		name, _, assigns := strings.Cut(word, "=")
		setsOtherThanPath := assigns && !slices.Contains([]string{"PATH", "PYTHONPATH", "NODE_PATH"}, name)
		isShortOption := word[0] == '-' && !strings.HasPrefix(word, "--")
		mayForce := isShortOption && strings.ContainsAny(word, "fkny")
		if setsOtherThanPath || mayForce || strings.HasPrefix(word, "--no") {
			return true
		}
	}

	const loosening = "verify|force|skip|insecure|ignore|disable|exclude|deselect|allow|unsafe|danger|break-system|" +
		"gpg|husky|hookspath|legacy-peer|trust|yes"
	words := strings.FieldsFunc(strings.ToLower(command), func(r rune) bool {
		return unicode.IsSpace(r) || strings.ContainsRune(`;&|()'"\`, r)
	})
	return slices.ContainsFunc(words, func(word string) bool {
		gainsPrivileges := slices.Contains([]string{"sudo", "doas", "su", "pkexec", "run0"}, path.Base(word))
		isSetting := word[0] == '-' || strings.Contains(word, "=")
		return gainsPrivileges || (isSetting && containsAny(word, loosening))
	})
}
