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
	switch {
	case containsAny(text, "command not found|: not found"):
		return program
	case containsAny(text, "no module named|cannot find module"):
		return module
	case containsAny(text, "unknown |unrecognized |invalid option|illegal option|unexpected argument") && containsAny(text, "flag|option|command|argument"):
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
		for _, s := range commands {
			for i, w := range slices.Backward(s.words[:min(len(s.words), marksMax)]) { // an error may name the subcommands before the word too
				name, _, _ := strings.Cut(w, "=")
				if kind == module && i == 0 && containsAny(path.Base(w), "python|pytest|node") ||
					kind == program && i == 0 && slices.Contains(named, w) ||
					kind == glob && i > 0 && slices.Contains(named, w) && strings.ContainsAny(name, "*?[") ||
					kind == option && i > 0 && (slices.Contains(named, name) || w[0] == '-' && slices.Contains(named, strings.TrimLeft(name, "-"))) {
					return &failure{Kind: kind, Form: s.form(i), Words: marks(s.words), At: i}
				}
			}
		}
	}
	return nil
}

// fixedBy returns the form in which a similar command avoids the failure, or "".
func (f *failure) fixedBy(s simple) string {
	has := marks(s.words)
	shared := 0
	if len(f.Words) < 2 || f.At < 0 || f.At >= len(f.Words) {
		return ""
	}

	for _, m := range f.Words[1:] {
		if slices.Contains(has, m) {
			shared++
		}
	}

	switch at := slices.Index(has, f.Words[max(f.At, 1)]); {
	case f.Kind == glob && at > 0 && strings.HasPrefix(f.Form, s.head(at)+" ") && strings.ContainsAny(s.words[at], `'"\`):
		return s.head(at) + " '" + f.Form[strings.LastIndex(f.Form, " ")+1:] + "'"
	case 2*shared < len(f.Words)-1:
	case f.At == 0 && at > 0 && (shared > 1 || s.words[at][0] != '-' || strings.Contains(s.words[at-1], f.Form)): // any program has --version
		return s.setup + strings.Join(s.words[:at], " ")
	case f.Kind == option && has[0] == f.Words[0] && at < 0:
		form := s.head(len(s.words))
		for i, m := range has {
			if name, _, _ := strings.Cut(s.words[i], "="); s.words[i][0] == '-' && !slices.Contains(f.Words, m) {
				form += " " + name
			}
		}
		return form
	}

	return ""
}

// showable reports whether a form is short and plain, and has no secret. That leaves little room for instructions.
func showable(form string) bool {
	return form != "" && len(form) <= formBytesMax && strings.Count(form, " ") < formWordsMax && secret.Mask(form) == form &&
		strings.Trim(strings.ReplaceAll(form, " && ", " "), letters+strings.ToUpper(letters)+`0123456789 _-./:=@+~$"'…[]*?`) == ""
}

// bypasses reports whether a remedy may skip a check or gain privileges. In doubt it does, because a lost remedy costs
// only one call.
func bypasses(form, command string) bool {
	for w := range strings.FieldsSeq(form) {
		name, _, assigns := strings.Cut(w, "=")
		if assigns && !slices.Contains([]string{"PATH", "PYTHONPATH", "NODE_PATH"}, name) || strings.HasPrefix(w, "--no") ||
			w[0] == '-' && !strings.HasPrefix(w, "--") && strings.ContainsAny(w, "fkny") {
			return true
		}
	}

	words := strings.FieldsFunc(strings.ToLower(command), func(r rune) bool {
		return unicode.IsSpace(r) || strings.ContainsRune(`;&|()'"\`, r)
	})
	return slices.ContainsFunc(words, func(w string) bool {
		return slices.Contains([]string{"sudo", "doas", "su", "pkexec", "run0"}, path.Base(w)) || (w[0] == '-' || strings.Contains(w, "=")) &&
			containsAny(w, "verify|force|skip|insecure|ignore|disable|exclude|deselect|allow|unsafe|danger|break-system|gpg|husky|hookspath|legacy-peer|trust|yes")
	})
}
