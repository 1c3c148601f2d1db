package ledgercmd

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/leaderanalysis"
	"github.com/bizra/bizra/storage/backup"
)

// auditRetriesMax is how often a request is repeated. It is high enough for a restart of the node during a long audit.
const auditRetriesMax = 12

type auditOptions struct {
	callview.FilterOptions

	calls      bool
	csv        bool
	federation string
	dir        string
	backup     string
	disk       fsckOptions
}

func newCmdAudit() *cobra.Command {
	opts := &auditOptions{}
	cmd := &cobra.Command{
		Use:   "audit [--node URL | --backup DIR | --data-dir DIR]",
		Short: "Verify a region's whole ledger by replaying it, and list its calls",
		Args:  cli.ExactArgs(),
		Long: `audit reads a region's whole ledger from a node or a backup. It checks that every entry is in the
attested tree and that its proof is signed, and executes the entry again. At each certificate, it compares the root,
the state, the time and the signatures. If something is wrong, it names the entry, tile or certificate. In a backup,
it also counts the texts that are present, damaged and missing. A backup that began at a snapshot is replayed from
there.

audit also repeats the leader's analysis of each tool call whose input it can read. A difference under the same version
of the guard is a fault. It counts the analyses that it could not confirm, for example after an erasure.

Name the federation document that you trust with --federation. The default is that of your login. With neither, audit
believes the document that the node sends.

To read entries from a node, you need a login or a token with the role reader. With --progress-dir, the
next audit continues where this one ended, even after an interruption.

With a filter of "bizra log", --calls or --csv, audit also lists all matching calls, oldest first. It builds the list
from its own replay, and shows arguments only if they match the digest that the agent signed. The list ends with a
statement: the entries and times for which it is complete, what lies outside, and all gaps, erasures and recoveries.
With --json, the output is one object with the members calls, coverage and audit.

Exit codes: 0 the ledger is valid, 3 it is not, 1 it could not be checked, or the source did not supply arguments that
the list needs.

With --data-dir and no list, audit checks the disk of a stopped node instead: hashes, indexes, the state and every
session. It changes nothing. The exit code is 1 for any fault.`,
		Example: `  bizra ledger audit --agent support-bot --effect money
  bizra ledger audit --backup /backup/eu --federation federation.json --effect money --csv > payments.csv
  bizra ledger audit --data-dir /var/lib/bizra
  bizra ledger audit --backup /backup/eu --federation federation.json
  bizra ledger audit --node http://127.0.0.1:8420 --federation federation.json --progress-dir audit-eu
  bizra ledger audit --node http://10.0.0.7:8420 --federation federation.json \
      --token "$TOKEN" --json`,
		RunE: opts.run,
	}

	opts.AddNodeFlag(cmd)
	option.AddBackup(cmd, &opts.backup)
	cmd.Flags().StringVar(&opts.federation, "federation", "", "federation document that you trust (file)")
	cmd.Flags().StringVar(&opts.dir, "progress-dir", "", "folder for the progress; the next audit continues there")
	opts.disk.addFlags(cmd)
	opts.AddFilterFlags(cmd)
	opts.AddRowFilterFlags(cmd)
	cmd.Flags().BoolVar(&opts.calls, "calls", false, "list the calls, also without a filter")
	cmd.Flags().BoolVar(&opts.csv, "csv", false, "list the calls as CSV")
	option.AddCheck(cmd, func() error { return opts.checkFlags(cmd) })
	return cmd
}

// checkFlags reports a wrong command line before the audit begins, which may take long.
func (opts *auditOptions) checkFlags(cmd *cobra.Command) error {
	if !opts.listsCalls() {
		return opts.disk.checkFlags(cmd)
	}

	if opts.csv && cli.WantsJSON(cmd) {
		return usage.Errorf("--csv and --json are two formats: choose one")
	}
	if opts.disk.mirrorOf != "" {
		return usage.Errorf("--mirror lists no calls, because a mirror has no arguments: audit that region itself")
	}
	for _, name := range []string{"node", "backup", "progress-dir"} {
		if option.Given(cmd, "data-dir") && option.Given(cmd, name) {
			return usage.Errorf("--%s does not apply to the calls of a stopped node with --data-dir", name)
		}
	}

	_, err := opts.newListConfig(cmd)
	return err
}

// auditReport is the output of `bizra ledger audit --json`.
type auditReport struct {
	Backup *backup.Contents `json:"backup,omitempty"`
	Calls  *audit.Calls     `json:"calls,omitempty"`

	Valid          bool              `json:"valid"`
	Found          string            `json:"found,omitempty"` // the fault
	Federation     string            `json:"federation"`
	Region         string            `json:"region"`
	Entries        int64             `json:"entries"`
	Resumed        int64             `json:"resumed"`
	Certificates   int64             `json:"certificates"`
	Checkpoint     *trust.Checkpoint `json:"checkpoint,omitempty"`
	Document       int64             `json:"document,omitempty"`
	DocumentDigest string            `json:"document_digest,omitempty"`

	// Trusted is set if the document is the auditor's own, or a successor of it.
	Trusted bool `json:"document_trusted"`

	// If the replay began at a snapshot, it lacks the entries before FirstEntry, and executed none before ReplayedFrom.
	FirstEntry   int64 `json:"first_entry,omitempty"`
	ReplayedFrom int64 `json:"replayed_from,omitempty"`
}

func (opts *auditOptions) run(cmd *cobra.Command, _ []string) (err error) {
	if opts.disk.home != "" && !opts.listsCalls() {
		return opts.disk.run(cmd)
	}

	cfg := audit.Config{Token: opts.Token, Analyzer: leaderanalysis.NewEngine()}
	if cfg.Document, err = trust.Document(cmd, opts.federation); err != nil {
		return err
	}

	if opts.backup != "" {
		cfg.Source = backup.Dir(opts.backup)
	} else if opts.disk.home == "" {
		source, err := opts.dialAudited(cmd)
		if err != nil {
			return err
		}
		defer source.Close()
		cfg.Source = source
	}

	if opts.listsCalls() {
		return opts.listCalls(cmd, cfg)
	}

	bar := terminal.NewProgress(cmd.ErrOrStderr(), "auditing", terminal.SizeUnknown, false)
	cfg.Progress = bar.SetTotal
	report, contents, err := recovery.Audit(cmd.Context(), opts.dir, cfg)
	bar.Finish()
	return showAudit(cmd, &report, contents, cfg.Document, err)
}

// dialAudited returns a client that waits while a node restarts. It fails soon if no node listens at all, which
// suggests a wrong address.
func (opts *auditOptions) dialAudited(cmd *cobra.Command) (*client.Client, error) {
	opts.Stale = true
	first, err := opts.Dial(cmd, max(target.ReadRetriesMax, len(opts.NamedNodes())))
	if err != nil {
		return nil, err
	}
	defer first.Close()

	if _, err := first.Status(cmd.Context()); target.IsUnreachable(err) {
		return nil, err
	}

	return opts.Dial(cmd, auditRetriesMax)
}

// showAudit prints the result. If the audit could not finish, it only returns an error.
func showAudit(
	cmd *cobra.Command, found *audit.Report, contents *backup.Contents, own *federation.Document, err error,
) error {
	if err != nil && !errors.Is(err, audit.ErrInvalid) {
		if found.Entries > 0 {
			err = fmt.Errorf("after %d entries: %w", found.Entries, err)
		}
		return err
	}

	report := newAuditReport(found, contents, own, err)
	showErr := cli.Show(cmd, report, report.writeTo)
	return errors.Join(showErr, err)
}

// newAuditReport describes a finished audit. fault is nil if the ledger is valid.
func newAuditReport(found *audit.Report, contents *backup.Contents, own *federation.Document, fault error) auditReport {
	report := auditReport{
		Valid:        fault == nil,
		Federation:   found.Federation,
		Region:       found.Region,
		Entries:      found.Entries,
		Resumed:      found.Resumed,
		Certificates: found.Certificates,
		Trusted:      own != nil,
		Backup:       contents,
		Calls:        found.Calls,
	}
	if fault != nil {
		report.Found = fault.Error()
	}
	if contents != nil {
		report.FirstEntry = contents.First
		report.ReplayedFrom = contents.ReplayedFrom
	}
	if d := found.Document; d != nil {
		report.Document = d.Version
		report.DocumentDigest = fmt.Sprintf("%x", d.Digest())
	}
	if c := found.Attested; c != nil {
		report.Checkpoint = trust.NewCheckpoint(&c.Checkpoint, c.Cosigners)
	}
	return report
}

func (r auditReport) writeTo(w io.Writer) {
	skipped := r.ReplayedFrom
	fmt.Fprintf(w,
		"region %s of %s: %d entries executed again, %d of them by earlier audits; %d certificates checked\n",
		r.Region, r.Federation, r.Entries-skipped, max(0, r.Resumed-skipped), r.Certificates)
	if skipped > 0 {
		fmt.Fprintf(w, "the replay begins at a snapshot: it lacks entries 0 to %d, and those up to %d were only "+
			"compared with the certificate\n", r.FirstEntry-1, skipped-1)
	}
	if c := r.Checkpoint; c != nil && len(c.Cosigners) == 0 {
		fmt.Fprintf(w, "signed by this region alone: %d entries, root %s, state %s\n", c.Size, c.Root, c.State)
	} else if c != nil {
		fmt.Fprintf(w, "attested: %d entries, root %s, state %s, cosigned by %v\n",
			c.Size, c.Root, c.State, c.Cosigners)
	}
	if r.Document > 0 {
		whose := "NOT VERIFIED: name the one that you trust with --federation"
		if r.Trusted {
			whose = "yours, or a successor of it"
		}
		fmt.Fprintf(w, "federation document: version %d, digest %s, %s\n", r.Document, r.DocumentDigest, whose)
	}

	if r.Calls != nil {
		writeAuditedCalls(w, r.Calls)
	}
	if r.Backup != nil {
		fmt.Fprintln(w, r.Backup)
	}

	says := "NOT VALID"
	if r.Valid {
		says = "valid"
	}
	if r.Valid && (r.Checkpoint == nil || len(r.Checkpoint.Cosigners) == 0) {
		says += "\n" + trust.NotAttested
	}
	fmt.Fprintln(w, says)
}

func writeAuditedCalls(w io.Writer, calls *audit.Calls) {
	fmt.Fprintf(w, "effects: %d signed by senders, %d added from the leader's analyses and the declared tools\n",
		calls.SignedEffects, calls.AddedEffects)
	for _, result := range slices.Sorted(maps.Keys(calls.Analyses)) {
		attempts := format.Count(calls.Analyses[result], "attempt of a tool call", "attempts of tool calls")
		fmt.Fprintf(w, "%s: analysis %s\n", attempts, result)
	}
	fmt.Fprintln(w, "a call that asks for approval and then runs has two attempts, but is listed once")
	fmt.Fprintln(w, trust.InputNotAttested)
}
