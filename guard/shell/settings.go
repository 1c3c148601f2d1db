package shell

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/mark"
)

// settingsVariable holds the paths of the settings files that the shell has loaded. No script can name it.
const settingsVariable = "settings files"

// LoadSettings records that the variables in a file are set for the following commands.
func (s *Shell) LoadSettings(file string) {
	s.Set(settingsVariable, append(s.SettingsFiles(), s.Abs(file, s.Dir))...)
}

// LoadSettingsIn is [Shell.LoadSettings] for the files whose content is in a text, as in export $(cat .env).
func (s *Shell) LoadSettingsIn(text string) {
	for _, m := range mark.Parts(text) {
		switch {
		case m == nil:
		case m.Kind == mark.Secrets, m.Kind == mark.Token:
			_, file := mark.SplitSource(m.Detail)
			s.LoadSettings(strings.TrimSuffix(file, MaybeSecret))
		case m.Kind == mark.Unknown && strings.HasPrefix(m.Detail, "/"):
			s.LoadSettings(m.Detail)
		}
	}
}

// SettingsFiles returns the paths that [Shell.LoadSettings] has recorded.
func (s *Shell) SettingsFiles() []string {
	s.SpendOn(s.vars[settingsVariable]...)
	return slices.Clone(s.vars[settingsVariable])
}
