package ledgercmd

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callreport"
)

// listsCalls reports whether the command line asks for the calls, and not only whether the ledger is valid.
func (opts *auditOptions) listsCalls() bool {
	return opts.calls || opts.csv || opts.HasFilter()
}

// listCalls audits a ledger, and prints its calls with a statement of how complete they are.
func (opts *auditOptions) listCalls(cmd *cobra.Command, cfg audit.Config) error {
	query, err := opts.Query(cmd, nil)
	if err != nil {
		return err
	}

	auditing := terminal.NewProgress(cmd.ErrOrStderr(), "auditing", terminal.SizeUnknown, false)
	listing := terminal.NewProgress(cmd.ErrOrStderr(), "listing calls", terminal.SizeUnknown, false)
	cfg.Progress = auditing.SetTotal
	list := callreport.Config{Query: query, Progress: listing.SetTotal} // a bar removes itself when it is full

	output := opts.newCallOutput(cmd, query.Partial)
	sharesScreen := terminal.Width(cmd.OutOrStdout()) > 0
	visit := func(call *wire.Call) error {
		if sharesScreen {
			listing.Stop()
		}
		return output.add(call)
	}

	result, err := recovery.CallAudit{
		Audit:       cfg,
		DataDir:     opts.disk.dataDir,
		ProgressDir: opts.dir,
		Scratch:     opts.disk.scratch,
		List:        list,
		Visit:       visit,
	}.Run(cmd.Context())
	auditing.Finish()
	listing.Finish()

	if unknown, isTypo := errors.AsType[*callreport.UnknownNameError](err); isTypo {
		return usage.Errorf("--%s: %w", unknown.Filter, unknown)
	}

	// A fault must not look like an empty list, so only the error is printed.
	if err != nil {
		return fmt.Errorf("cannot produce a complete list of calls: %w", err)
	}

	report := newListReport(&result, cfg.Document)
	if err := output.end(result.Coverage, &report); err != nil {
		return err
	}
	if err := report.checkAnalyses(); err != nil {
		return err
	}
	if result.Coverage.UnconfirmedCount > 0 {
		return trust.ErrNotConfirmed
	}
	if result.Coverage.PartlyChecked > 0 {
		return errors.New("some analyses were not fully checked, because the source has pruned the region's own " +
			"rules of their time: audit the archive, or a backup that has those entries")
	}

	if result.Coverage.WithoutArguments.Unavailable+result.Coverage.Unsearched.Unavailable > 0 {
		return errors.New("the source did not supply the arguments for some calls, and no certified entry erased " +
			"them: audit a voter using a reader login, or audit a backup of a voter")
	}
	return nil
}

// newListReport describes the audit behind a list of calls.
func newListReport(result *recovery.AuditedCalls, own *federation.Document) auditReport {
	report := newAuditReport(&result.Report, result.Contents, own, nil)

	// The audit of a pruned disk resumes from its snapshot, whose entries no earlier audit has executed.
	if report.ReplayedFrom == 0 && result.Coverage.FirstEntry > 0 {
		report.FirstEntry = result.Coverage.FirstEntry
		report.ReplayedFrom = report.Resumed
	}
	return report
}

// callOutput prints a list of any length in one format. It prints nothing before the first call or the end.
type callOutput interface {
	add(call *wire.Call) error
	end(coverage *callreport.Coverage, report *auditReport) error
}

func (opts *auditOptions) newCallOutput(cmd *cobra.Command, hasPartial bool) callOutput {
	switch {
	case cli.WantsJSON(cmd):
		return &jsonOutput{out: bufio.NewWriter(cmd.OutOrStdout())}
	case opts.csv:
		return &csvOutput{csv: callview.NewCSV(cmd.OutOrStdout()), notes: cmd.ErrOrStderr()}
	}

	// An auditor needs every column and all arguments, however narrow the terminal is.
	printer := callview.NewPrinter(cmd)
	printer.Width = 0
	printer.Exact = true
	printer.HasPartial = hasPartial
	return &tableOutput{printer: printer}
}

// statementOf returns the lines that say what was verified, and what the list covers.
func statementOf(coverage *callreport.Coverage, report *auditReport) []string {
	var verified strings.Builder
	report.writeTo(&verified)

	lines := strings.Split(strings.TrimSpace(verified.String()), "\n")
	return append(lines, coverage.Statement()...)
}

func writeLines(out io.Writer, lines []string) error {
	_, err := io.WriteString(out, strings.Join(lines, "\n")+"\n")
	return err
}

// tableRowsMax is the number of calls that are printed together. The first ones decide the widths of the columns.
const tableRowsMax = 200

type tableOutput struct {
	printer *callview.Printer
	rows    []wire.Call
}

func (t *tableOutput) add(call *wire.Call) error {
	t.rows = append(t.rows, *call)
	if len(t.rows) < tableRowsMax {
		return nil
	}

	err := t.printer.List(t.rows...)
	t.rows = t.rows[:0]
	return err
}

func (t *tableOutput) end(coverage *callreport.Coverage, report *auditReport) error {
	if err := t.printer.List(t.rows...); err != nil {
		return err
	}

	lines := statementOf(coverage, report)
	if coverage.Listed > 0 {
		lines = append([]string{""}, lines...)
	}
	return writeLines(t.printer.Out, lines)
}

type csvOutput struct {
	csv   *callview.CSV
	notes io.Writer // for the person who redirects the records to a file
}

func (c *csvOutput) add(call *wire.Call) error { return c.csv.Add(call) }

func (c *csvOutput) end(coverage *callreport.Coverage, report *auditReport) error {
	statement := statementOf(coverage, report)
	return errors.Join(c.csv.End(statement), writeLines(c.notes, statement))
}

// jsonOutput prints one object, with one call in each line. A list that was cut off is therefore not valid JSON.
type jsonOutput struct {
	out      *bufio.Writer // keeps its first error for Flush
	hasCalls bool
}

const jsonStart = `{"calls":[`

func (j *jsonOutput) add(call *wire.Call) error {
	before := ",\n"
	if !j.hasCalls {
		before = jsonStart + "\n"
	}

	j.hasCalls = true
	return j.write(before, call)
}

func (j *jsonOutput) end(coverage *callreport.Coverage, report *auditReport) error {
	before := "\n],\n"
	if !j.hasCalls {
		before = jsonStart + "],\n"
	}

	err := errors.Join(j.write(before+`"coverage":`, coverage), j.write(",\n"+`"audit":`, report))
	_, _ = j.out.WriteString("}\n")
	return errors.Join(err, j.out.Flush())
}

func (j *jsonOutput) write(before string, value any) error {
	text := bytes.NewBufferString(before)
	if err := terminal.NewJSONEncoder(text).Encode(value); err != nil {
		return err
	}

	_, err := j.out.Write(bytes.TrimSuffix(text.Bytes(), []byte("\n")))
	return err
}
