package guard

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/shell"
)

// Trace is all that the guard finds out about a call.
type Trace struct {
	Findings []Finding // see [Guard.Examine]

	// Programs has the sorted base names of the programs that the call starts, through wrappers and scripts too. What a
	// program starts by itself is not seen.
	Programs []string
	Complete bool // false if the call runs a command whose name the guard cannot find out

	// UnseenStatements says that a database client runs statements from a file or a pipe. The findings assume that they
	// change data.
	UnseenStatements bool

	// These addresses may have secrets, and the marks of package mark. The remotes in git's settings are left out.
	Destinations []string // that the call changes, or sends something to
	Links        []string // that it only connects to
}

// Trace is like [Guard.Examine], and also returns the programs and the addresses of the call.
func (g *Guard) Trace(call Call) Trace {
	started := &shell.Started{}
	tracing := *g
	tracing.started = started
	found := tracing.Examine(call)

	unfollowed := slices.ContainsFunc(found, func(f Finding) bool {
		f.Labels = ""
		return f.Effect == unknownCode
	})

	// The remotes in git's settings are the user's choice, so they are left out below. One that the command itself
	// names is not, and counts like any other address.
	remotes := sortedWithout(started.Remotes, nil)
	if len(remotes) > 0 {
		command, _ := Subject(call.Tool, call.Input)
		remotes = slices.DeleteFunc(remotes, func(remote string) bool { return strings.Contains(command, remote) })
	}

	return Trace{
		Findings:     found,
		Programs:     sortedWithout(started.Names, nil),
		Complete:     !unfollowed && !started.Incomplete,
		Destinations: sortedWithout(started.Destinations, remotes),
		Links:        sortedWithout(started.Links, slices.Concat(remotes, started.Destinations)),

		UnseenStatements: started.UnseenStatements,
	}
}

// sortedWithout returns the distinct texts that are not excluded, in sorted order.
func sortedWithout(texts, excluded []string) []string {
	if len(texts) == 0 {
		return nil
	}

	excluded = slices.Sorted(slices.Values(excluded))
	distinct := slices.Compact(slices.Sorted(slices.Values(texts)))
	return slices.DeleteFunc(distinct, func(text string) bool {
		_, isExcluded := slices.BinarySearch(excluded, text)
		return isExcluded
	})
}

// traceAddresses records the remote addresses in a shell's findings and touches for [Guard.Trace]: as links if they are
// only read, and otherwise as destinations. It does nothing unless the call is being traced.
func traceAddresses(sh *shell.Shell) {
	if sh.Started == nil {
		return
	}

	var previous []string
	for _, finding := range slices.Concat(sh.Findings, sh.Touches) {
		switch {
		case finding.Where != effect.Remote:
		case finding.Does == effect.Read:
			sh.Started.Links = append(sh.Started.Links, finding.Addresses...)
		case !slices.Equal(finding.Addresses, previous): // the findings of one command share its addresses
			sh.NoteDestinations(finding.Addresses...)
			previous = finding.Addresses
		}
	}
}

// BuiltInKind returns the kind of an agent CLI's own tool, such as "shell" or "read". It returns "" for a tool of an
// MCP server, and for one that the guard does not know.
func BuiltInKind(tool string, arguments map[string]any) string {
	if server, _ := splitToolName(tool); server != "" {
		return ""
	}
	return kindOf(tool, arguments)
}

// NamesLocalWork reports whether a tool's name says that it runs code, or is that of a known tool ([toolsByKind]), such
// as one that edits files. Its findings alone do not show that, because an agent can add code or a path to any call.
func NamesLocalWork(tool string, arguments map[string]any) bool {
	_, name := splitToolName(tool)

	// Some tools send keys to a terminal, but most send to people.
	runs := func(word string) bool { return word != "send" && inList(word, runnerWords) }
	return kindOf(tool, arguments) != "" || slices.ContainsFunc(act.Words(name), runs)
}

// IsVerbArgument reports whether an argument selects the operation of a general tool, as "action" does.
func IsVerbArgument(name string) bool { return slices.Contains(verbKeys, name) }
