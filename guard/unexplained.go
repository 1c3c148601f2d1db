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

// reportUnexplained adds a fallback finding for an unknown tool if nothing so far explains what it does. A name such as
// get_balance is no evidence that the tool only reads.
func reportUnexplained(s *shell.Shell, server, name string) {
	verb := act.Parse(name).Verb

	// A finding that only reads explains the tool only if the verb in its name reads too.
	explains := func(f shell.Finding) bool { return f.Does != effect.Read || verb == "read" }
	if slices.ContainsFunc(s.Findings, explains) {
		return
	}

	// A changing verb on an issue tracker or on infrastructure suggests a change of that service.
	s.SetPart(name)
	if verb != "" && verb != "read" && match.Any(act.Words(server), strings.Fields(trackers+" "+infraServers)...) {
		s.Guessing(func() { s.ReportAbout(declaredEffect("changes"), "") })
		return
	}
	s.ReportAbout(effect.UnknownTool(), "")
}
