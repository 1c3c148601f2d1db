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

// trackerServers lists words in the names of MCP servers that keep a team's tickets and documents.
var trackerServers = lexicon.Text("trackers")

// reportUnexplained reports what is left to say about a tool that the guard does not know, after it has examined the name and
// the arguments. A name such as get_balance is no evidence that the tool only reads.
func reportUnexplained(s *shell.Shell, server, name string) {
	verb := act.Parse(name).Verb

	// That a tool reads something explains it only if its name says no more than that.
	explains := func(f shell.Finding) bool { return f.Does != effect.Read || verb == "read" }
	if slices.ContainsFunc(s.Findings, explains) {
		return
	}
	s.SetPart(name)
	if verb != "" && verb != "read" && match.Any(act.Words(server), strings.Fields(trackerServers+" "+infraServers)...) {
		s.Guessing(func() { s.ReportAbout(declaredEffect("changes"), "") })
		return
	}
	s.ReportAbout(effect.UnknownTool(), "")
}
