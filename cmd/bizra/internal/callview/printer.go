package callview

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/cmd/bizra/internal/suggest"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// Printer prints calls as a table, or as one JSON object a line.
type Printer struct {
	Out   io.Writer
	json  *json.Encoder // nil for a table
	Table terminal.Table
	Width int // of the terminal, or 0

	Exact bool // print times as in RFC 3339 and whole arguments, for a table that somebody keeps

	ofRegion     bool // the table has the columns for the calls of a region
	hasApprovals bool // it has the column APPROVAL
	HasPartial   bool // it has the column PARTIAL MATCH

	// For [Printer.NoteMissing].
	lastID, changedID string
	unchecked         map[string]int // by [wire.Call.Unchecked]
}

// NewPrinter returns a printer for the standard output of a command.
func NewPrinter(cmd *cobra.Command) *Printer {
	p := &Printer{Out: cmd.OutOrStdout()}
	if cli.WantsJSON(cmd) {
		p.json = terminal.NewJSONEncoder(p.Out)
	}
	p.Width = terminal.Width(p.Out)
	return p
}

// List prints calls. Those of the first use decide the columns.
func (p *Printer) List(calls ...wire.Call) error {
	if p.json != nil {
		for i := range calls {
			if err := p.json.Encode(&calls[i]); err != nil {
				return err
			}
		}
		return nil
	}

	// The first calls decide the names and widths of the columns.
	if len(calls) == 0 {
		return nil
	}

	first := !p.Table.IsFitted()
	if first {
		p.addHeader(calls)
	}

	for i := range calls {
		call := &calls[i]
		p.noteCall(call)

		var cells []string
		for _, column := range p.cellsOf(call) {
			cells = append(cells, column.text)
		}
		p.Table.Add(cells...)
	}

	if first {
		p.Table.Fit(p.Width)
	}

	_, err := io.WriteString(p.Out, p.Table.Text())
	return err
}

func (p *Printer) noteCall(call *wire.Call) {
	p.lastID = call.ID
	if call.Changed {
		p.changedID = cmp.Or(p.changedID, call.ID)
	}

	if p.unchecked == nil {
		p.unchecked = map[string]int{}
	}
	if call.Unchecked != "" {
		p.unchecked[call.Unchecked]++
	}
}

// cell is a column's name with its text for one call.
type cell struct{ name, text string }

func (p *Printer) cellsOf(call *wire.Call) []cell {
	at := describe.CallTime(call)
	command := describe.Command(call, valueWidthMax)
	if p.Exact {
		at = call.At
		command = describe.Command(call, 0)
	}

	// One call that matched many rules must not cost the table its column.
	rules := describe.RulesOf(call)
	if first, _, hasMore := strings.Cut(rules, ", "); hasMore && len(rules) > rulesWidthMax && p.Width > 0 && !p.Exact {
		rules = first + ", …"
	}

	cells := []cell{{"ID", call.ID}, {"TIME", at}, {"AGENT", call.AgentID}}
	if !p.ofRegion {
		dir := cmp.Or(ShortDir(call.Dir), "-")
		cells = append(cells[:2], cell{"DIRECTORY", dir}, cell{"AGENT", describe.Agent(call)})
	}

	cells = append(cells, cell{"COMMAND", command}, cell{"EFFECT", describe.MainEffect(call)},
		cell{"VERDICT", describe.Verdict(call)}, cell{"RESULT", describe.ResultOf(call)}, cell{"RULE", rules})
	if p.hasApprovals {
		cells = append(cells, cell{"APPROVAL", describe.Approval(call)})
	}

	if p.HasPartial {
		cells = append(cells, cell{"PARTIAL MATCH", call.PartialMatch})
	}

	if p.ofRegion {
		cells = append(cells, cell{"POLICY", strings.TrimSuffix("v"+numberOrEmpty(call.PolicyVersion), "v")})
	}
	return cells
}

const (
	rulesWidthMax = 30
	valueWidthMax = 60 // so that a long value does not push the other arguments out of the table
)

// addHeader chooses the columns that suit the first calls.
func (p *Printer) addHeader(calls []wire.Call) {
	has := func(test func(*wire.Call) bool) bool {
		return slices.ContainsFunc(calls, func(c wire.Call) bool { return test(&c) })
	}

	p.ofRegion = !has(describe.IsLocal)
	p.hasApprovals = p.Exact || p.Table.Grows || has(func(c *wire.Call) bool { return describe.Approval(c) != "" })
	p.Table.Shared = []string{"DIRECTORY", "AGENT", "POLICY"}
	p.Table.Kept = []string{"AGENT", "RULE", "APPROVAL"}

	switch {
	case !p.ofRegion:
		p.Table.Optional = []string{"AGENT", "RULE", "APPROVAL", "RESULT", "DIRECTORY", "EFFECT"}
	case has(func(c *wire.Call) bool { return c.Arguments != "" }):
		// The arguments of a payment say more than its effect.
		p.Table.Optional = []string{"AGENT", "RULE", "APPROVAL", "RESULT", "POLICY", "EFFECT"}
	default:
		// A region does not know most commands, so the effect matters.
		p.Table.Optional = []string{"AGENT", "RULE", "APPROVAL", "RESULT", "EFFECT", "POLICY"}
	}

	var names []string
	for _, column := range p.cellsOf(&calls[0]) {
		names = append(names, column.name)
	}
	p.Table.Main = slices.Index(names, "COMMAND")

	isAbsent := func(name string) bool { return !slices.Contains(names, name) }
	p.Table.Optional = slices.DeleteFunc(p.Table.Optional, isAbsent)
	p.Table.Shared = slices.DeleteFunc(p.Table.Shared, isAbsent)
	p.Table.Add(names...)
}

// NoteMissing says what the table does not show.
func (p *Printer) NoteMissing(cmd *cobra.Command) {
	details := func(id string) string {
		return "`" + suggest.WithFlags(cmd, "bizra log show "+format.Shell(format.Escape(id))) + "`"
	}
	if len(p.Table.Same) > 0 {
		cli.Note(cmd, "In all rows: %s.", strings.Join(p.Table.Same, ", "))
	}
	if len(p.Table.Omitted) > 0 {
		cli.Note(cmd, "Not enough room for %s: run %s to see the full details of a call.",
			strings.Join(p.Table.Omitted, ", "), details(p.lastID))
	}
	if p.changedID != "" {
		cli.Note(cmd,
			"This machine's log was CHANGED: run %s to compare a call with its signed proof, or `bizra doctor` to "+
				"check all calls.",
			details(p.changedID))
	}

	for _, reason := range slices.Sorted(maps.Keys(p.unchecked)) {
		count := format.Count(p.unchecked[reason], "call was", "calls were")
		cli.Note(cmd, "%s not checked for changes: %s.", count, reason)
	}
}

// NotePartial shows the partial matches that a list leaves out. They are not on standard output, so that no script
// selects them.
func NotePartial(cmd *cobra.Command, selection *calllog.Selection) {
	if selection.Partial == 0 {
		return
	}

	cli.Note(cmd, "Partial matches: %s the text only as a part of a word, in another form or in a result. "+
		"--partial adds them to the list.", format.Count(selection.Partial, "other call has", "other calls have"))
	if cli.WantsJSON(cmd) {
		return
	}

	for i := range selection.PartialCalls {
		call := &selection.PartialCalls[i]
		cells := []string{call.ID, describe.CallTime(call), call.AgentID, call.Tool, call.PartialMatch}
		cli.Note(cmd, "  %s", format.Escape(strings.Join(cells, "  ")))
	}
	if more := selection.Partial - int64(len(selection.PartialCalls)); more > 0 {
		cli.Note(cmd, "  and %d more", more)
	}
}

// Follow prints new calls until the user presses Ctrl-C.
func (p *Printer) Follow(cmd *cobra.Command, from Source, q wire.CallQuery) error {
	onCall := func(c wire.Call) error { return p.List(c) }
	onRestore := func(r *wire.Restored) {
		cli.Note(cmd, "RESTORED: %v", r)
	}
	return calllog.Follow(cmd.Context(), from, q, onCall, onRestore)
}

const dirShownMax = 20

// ShortDir shortens the working directory of a call for a table.
func ShortDir(path string) string {
	return terminal.TruncatePath(format.Tilde(path), dirShownMax)
}

// WriteGaps prints a line for each range of records that the region has not received from a machine.
func WriteGaps(w io.Writer, machine *outcome.Numbering) {
	for _, gap := range machine.Gaps {
		since := describe.LogTime(gap.Since.String())
		fmt.Fprintf(w, "GAP\t%s on machine %s: %s, since %s\n",
			format.Escape(machine.AgentID), machine.Machine, describe.Gap(gap), since)
	}
}

// GateLabel returns the beginning of a line about a gate: its mark and its name.
func GateLabel(mark, name string) string { return fmt.Sprintf("  %s %-16s", mark, name) }
