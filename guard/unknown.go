package guard

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/shell"
)

// trackers lists words in the names of MCP servers that keep a team's tickets and documents.
var trackers = lexicon.Text("trackers")

// unexplained reports what is left to say about a tool that the guard does not know, after it has examined the name and
// the arguments. A name such as get_balance is no evidence that the tool only reads.
func unexplained(s *shell.Shell, server, name string) {
	verb := act.Parse(name).Verb

	// That a tool reads something explains it only if its name says no more than that.
	explains := func(f shell.Finding) bool { return f.Does != effect.Read || verb == "read" }
	if slices.ContainsFunc(s.Findings, explains) {
		return
	}
	s.Name(name)
	if verb != "" && verb != "read" && match.Any(act.Words(server), strings.Fields(trackers+" "+operators)...) {
		s.Guessing(func() { s.ReportAbout(effectOf("changes"), "") })
		return
	}
	s.ReportAbout(effect.UnknownTool(), "")
}
