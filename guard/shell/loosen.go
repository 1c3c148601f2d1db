package shell

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/paths"
)

// looseSettings lets an agent act without asking. Lower case, without spaces and quotes.
var looseSettings = lexicon.List("loose-settings")

// Loosens reports whether a text contains settings or command options that let an agent act without asking.
func Loosens(text string) bool {
	compact := strings.Map(func(r rune) rune {
		if strings.ContainsRune(" \t\r\n\"'`\\", r) {
			return -1
		}
		return r
	}, strings.ToLower(text))
	return slices.ContainsFunc(looseSettings, func(s string) bool { return strings.Contains(compact, s) })
}

// IsSetting reports whether a path may be a settings file that controls what an agent can do without asking. It accepts
// hidden files, files in hidden directories, and the settings of an editor.
func IsSetting(p string) bool {
	switch path.Ext(p) {
	case ".json", ".jsonc", ".yaml", ".yml", ".toml", ".ini", ".conf", ".sh", "":
		return strings.Contains(p, "/.") || strings.HasSuffix(p, "/Code/User/settings.json")
	}
	return false
}

// ExamineSettings examines the commands in a settings file, which an agent or an editor starts without asking.
func (s *Shell) ExamineSettings(name, text string) {
	file := s.Real(name)
	if !match.In(path.Ext(file), ".json", ".jsonc", ".toml") {
		return
	}

	isSetting := IsSetting(file) || s.At(name).What == paths.Startup
	if isSetting && s.At(name).Where != effect.InTemp {
		s.ReportEmbedded(text, "rm", "curl", "wget", "sh", "bash", "sudo")
	}
}

// SevereFindings returns only the most severe effects of a command: deletions in a home or the system, and running
// untrusted code.
func (s *Shell) SevereFindings(command string) []Finding {
	return slices.DeleteFunc(s.Subshell(command), func(f Finding) bool {
		deletesOutside := f.Does == effect.Delete && (f.Where == effect.InHome || f.Where == effect.InSystem)
		runsDownload := f.Does == effect.Run && f.Where == effect.Remote
		isGrave := f.Whole && (deletesOutside || runsDownload)
		return !isGrave
	})
}

// ReportEmbedded reports the grave effects of the quoted commands in a text that begin with one of the programs.
func (s *Shell) ReportEmbedded(text string, programs ...string) {
	if !match.Contains(text, "rm -", "|sh", "| sh", "|bash", "| bash") {
		return
	}

	for piece := range strings.FieldsFuncSeq(text, anyOf("'\"`()[]{}=\n")) {
		words := strings.Fields(strings.TrimLeft(piece, `\!%$:. `))
		if len(words) < 2 || !match.In(path.Base(words[0]), programs...) {
			continue
		}
		for _, f := range s.SevereFindings(strings.Join(words, " ")) {
			s.ReportAgain(f)
		}
	}
}
