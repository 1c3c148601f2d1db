package rulescmd

import (
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/internal/format"
)

// writeDeclarations prints the declarations that the replayed sessions need, as a part of a constitution.
func writeDeclarations(w io.Writer, report *hook.Report) {
	if len(report.Undeclared) == 0 {
		return
	}

	fmt.Fprint(w, `
# These tools are undeclared. Add them to your constitution, and run "bizra constitution apply FILE".
# "changes" lets a tool run without approval, so first replace it wherever one of these fits:
# reads, deletes, pays, messages or grants.
`)
	if len(report.Declarations) > 0 {
		fmt.Fprintln(w, "tools:")
	}

	// A quoted ASCII string is only text, both in YAML and in a terminal.
	for _, tool := range slices.Sorted(maps.Keys(report.Undeclared)) {
		calls := format.Count(report.Undeclared[tool], "call", "calls")
		if declaration, ok := report.Declarations[tool]; ok {
			fmt.Fprintf(w, "  %+q: {does: %s}  # %s\n", tool, declaration.Does, calls)
		} else {
			fmt.Fprintf(w, "  # %+.100q has an unusual name, so it is left out (%s)\n", tool, calls)
		}
	}
}
