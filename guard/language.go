package guard

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/code"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/internal/programs"
)

// shellLanguage represents any shell among the languages of [code.Language].
const shellLanguage = "shell"

// languageNamed returns the language for a name such as Python, js or bash, or "".
func languageNamed(name string) string {
	name = strings.ToLower(strings.TrimSpace(name))
	if name == shellLanguage || programs.IsShell(name) {
		return shellLanguage
	}
	return cmp.Or(code.Language(name), code.Language("."+name))
}

// languages returns the programming languages that the call states in its arguments or in the names of its tool and
// server. If these disagree, it returns all of them, because the tool may ignore an argument. The result is cached.
func (t *tool) languages() []string {
	if t.stated != nil {
		return t.stated
	}

	t.stated = []string{}
	for _, key := range slices.Sorted(maps.Keys(t.in)) {
		if match.HasPrefix(strings.ToLower(key), "lang", "runtime", "interpreter", "kernel") {
			t.stated = append(t.stated, languageNamed(t.in.text(key)))
		}
	}

	if t.anyNameHas("jupyter", "notebook") && len(t.stated) == 0 {
		t.stated = append(t.stated, "python")
	}
	for _, word := range slices.Concat(t.words, t.serverWords) {
		if word != "node" { // more often a machine, or a part of a graph
			t.stated = append(t.stated, code.Language(word))
		}
	}

	slices.Sort(t.stated)
	t.stated = slices.Clip(slices.DeleteFunc(slices.Compact(t.stated), func(lang string) bool { return lang == "" }))
	return t.stated
}

// statesCode reports whether the call states a language other than shell.
func (t *tool) statesCode() bool {
	return slices.ContainsFunc(t.languages(), func(lang string) bool { return lang != shellLanguage })
}

// followInLanguages follows a program once in each of the languages, except shell. It skips a text that it has already
// followed.
func (t *tool) followInLanguages(text string, languages []string) {
	if t.seenCode[text] {
		return
	}
	if t.seenCode == nil {
		t.seenCode = map[string]bool{}
	}
	t.seenCode[text] = true

	languages = slices.DeleteFunc(slices.Clone(languages), func(lang string) bool { return lang == shellLanguage })
	// No language is stated, so try those that the text may be in.
	if len(languages) == 0 {
		languages = []string{"python", "js"}

		// In Ruby, the template strings of JavaScript would run commands.
		if !match.Contains(text, "${", "=>", "const ", "console.") {
			languages = append(languages, "ruby")
		}
	}

	for _, lang := range languages {
		t.ReportShown(programs.Code(t.Shell, text, lang))
	}
}

// followPossibleScript reports what a program would do if it ran as a shell script, because a tool that takes a script
// may ignore the stated language.
func (t *tool) followPossibleScript(text string) {
	for _, f := range t.Subshell(text) {
		// Skip unknown commands, because a program in another language is full of them.
		if f.Does != effect.Run || f.Where == effect.Remote {
			t.ReportAgain(f)
		}
	}
}
