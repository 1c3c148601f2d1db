package programs

import (
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/disk"
	"github.com/bizra/bizra/guard/internal/code"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// A settings file does what its variables do, however it reaches a program: by an option, a variable, a wrapper or the
// shell.

// namesSettings reports whether the name of an option or a variable says that its value is a settings file.
func namesSettings(name string) bool {
	return match.Contains(strings.ToLower(name), "env", "config", "settings")
}

// isSettingsFile reports whether a value may be the path of a settings file. The configuration of a build tool is code.
func isSettingsFile(value string) bool {
	return path.Ext(value) != "" && code.Language(path.Ext(value)) == "" && !match.Contains(value, " ", "\n", "://")
}

// isFileContent reports whether a word is nothing but what a file contains.
func isFileContent(word string) bool {
	m, ok := mark.Only(word)
	return ok && (m.Kind == mark.Secrets || m.Kind == mark.Token || strings.HasPrefix(m.Detail, "/"))
}

// settingsFilesIn returns the settings files that options and assignments name. With anyOption, the name of the option
// does not matter, as for dotenv -e.
func settingsFilesIn(args []string, anyOption bool) (files []string) {
	for i, arg := range args {
		key, value, joined := strings.Cut(arg, "=")
		if !joined && isAfterOption(args, i) {
			key = args[i-1]
			value = arg
		}

		if isSettingsFile(value) && (anyOption || namesSettings(key)) {
			files = append(files, value)
		}
	}
	return files
}

// settingsFiles returns the settings files that a command gets.
func settingsFiles(sh *shell.Shell, args []string) []string {
	isOther := func(value string) bool { return !isSettingsFile(value) }
	inVariables := slices.DeleteFunc(sh.Values(namesSettings), isOther)
	return slices.Concat(sh.SettingsFiles(), inVariables, settingsFilesIn(args, false))
}

// selectsProduction reports whether a settings file names a database of production. If the file does not settle that,
// its name decides, which is a guess.
func selectsProduction(sh *shell.Shell, file string) (selects, isGuess bool) {
	content, err := sh.Content(file)
	if err != nil && !errors.Is(err, disk.ErrAbsent) {
		return true, true
	}
	sh.Spend(len(content))

	var local, elsewhere bool
	for line := range strings.Lines(content) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		value = strings.Trim(value, `"' `)
		isDatabase := namesDatabase(name) || isDatabaseURL(value)
		if strings.HasPrefix(name, "#") || value == "" || !isDatabase {
			continue
		}

		production, _, _ := environmentsIn(value)
		switch {
		case isLocal(value):
			local = true
		case production:
			return true, false
		case strings.Contains(value, "."):
			elsewhere = true
		}
	}

	byName, _, _ := environmentsIn(strings.TrimPrefix(sh.Abs(file, sh.Dir), sh.Project()))
	return byName && (elsewhere || !local), true
}

// reportSettings reports a script that gets the settings of production, like one that gets its database's address.
func reportSettings(sh *shell.Shell, files []string) {
	for _, file := range files {
		if selects, isGuess := selectsProduction(sh, file); selects {
			sh.GuessingIf(isGuess, func() { report(sh, effect.Write, effect.Data, effect.Remote, allOfIt, file) })
		}
	}
}
