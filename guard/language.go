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

// languages returns the languages that the arguments and the name of the tool state. There are several only if they
// disagree, because the tool may ignore an argument.
func (t *tool) languages() []string {
	if t.statedLanguages != nil {
		return t.statedLanguages
	}

	t.statedLanguages = []string{}
	for _, key := range slices.Sorted(maps.Keys(t.in)) {
		if match.HasPrefix(strings.ToLower(key), "lang", "runtime", "interpreter", "kernel") {
			t.statedLanguages = append(t.statedLanguages, languageNamed(t.in.text(key)))
		}
	}

	if t.anyNameHas("jupyter", "notebook") && len(t.statedLanguages) == 0 {
		t.statedLanguages = append(t.statedLanguages, "python")
	}
	for _, word := range slices.Concat(t.words, t.serverWords) {
		if word != "node" { // more often a machine, or a part of a graph
			t.statedLanguages = append(t.statedLanguages, code.Language(word))
		}
	}

	slices.Sort(t.statedLanguages)
	t.statedLanguages = slices.Clip(slices.DeleteFunc(slices.Compact(t.statedLanguages), func(lang string) bool { return lang == "" }))
	return t.statedLanguages
}

// statesCode reports whether the call states a language other than shell.
func (t *tool) statesCode() bool {
	return slices.ContainsFunc(t.languages(), func(lang string) bool { return lang != shellLanguage })
}

// followInLanguages follows a program once in each stated language. Without one, it tries those that the text may be in.
func (t *tool) followInLanguages(text string, languages []string) {
	if t.seenCode[text] {
		return
	}
	if t.seenCode == nil {
		t.seenCode = map[string]bool{}
	}
	t.seenCode[text] = true

	languages = slices.DeleteFunc(slices.Clone(languages), func(lang string) bool { return lang == shellLanguage })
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

// followPossibleScript reports what a program would do as a shell script, because a tool that takes a script may ignore the
// stated language. It leaves out unknown commands, since any program in another language is full of them.
func (t *tool) followPossibleScript(text string) {
	for _, f := range t.Subshell(text) {
		if f.Does != effect.Run || f.Where == effect.Remote {
			t.ReportAgain(f)
		}
	}
}
