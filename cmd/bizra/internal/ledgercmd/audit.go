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
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/internal/collector"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/storage/backup"
)

// auditRetriesMax is how often a request is repeated. It is high enough for a restart of the node during a long audit.
const auditRetriesMax = 12

type auditOptions struct {
	callview.FilterOptions

	calls      bool
	csv        bool
	report     bool
	federation string
	dir        string
	backup     string
	disk       fsckOptions
}

func newCmdAudit() *cobra.Command {
	opts := &auditOptions{}
	cmd := &cobra.Command{
		Use:   "audit [--node URL | --backup DIR | --data-dir DIR]",
		Short: "Verify a region's ledger by replaying it",
		Args:  cli.ExactArgs(),
		Long: `Read a region's entire ledger from a node or backup, and verify it by replaying every entry. The audit
checks each proof's signature and inclusion in the attested tree, and each certificate's root, state,
time and signatures. For a backup, it also checks the attachments, and names damaged files. A backup
that starts from a snapshot is replayed from that point.

The leader's analysis of each tool call is rerun if the input is available. A mismatch under the same
guard version fails the audit. Analyses that cannot be confirmed, for example after an erasure, are
counted in the report, as are inputs that are missing without an erasure.

Specify a trusted federation document with --federation, or log in. Otherwise, the audit trusts the
document that the node sends. Reading from a node requires a login or a token with the reader role.

With --calls, --csv or any "bizra log" filter, the audit also lists matching calls, oldest first. The
list is built from the replay, with one row for each entry that has a verdict. It shows arguments only if
they match the signed digest, and reruns the analysis of each, even if the replay began after it. It ends
with a coverage statement that accounts for every entry, and names any gaps, erasures or recoveries. With
--json, the output is an object with the fields calls, coverage and audit.

The exit code is 0 if the ledger is valid and 3 if it is invalid. It is 1 if the ledger could not be
checked, or if the source has lost inputs or did not supply arguments required for the list. It is 2 if
a filter has a name or an effect that occurs in neither the ledger nor its constitutions. It is 8 if
the ledger is valid, but the input of a call does not confirm the analysis that the leader recorded.

With --report, the audit looks for damage, and reports its result for the node's alerts. A voter first
verifies a copy of its state and its snapshots, and keeps running if they are damaged. An analysis that
is not confirmed is no damage, and does not change the exit code.

With --data-dir and no call list, the audit instead checks a stopped node's hashes, indexes, state,
sessions and attachments without modifying them, and exits with 1 on any error.`,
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
	cmd.Flags().StringVar(&opts.federation, "federation", "", "path to a trusted federation document")
	cmd.Flags().StringVar(&opts.dir, "progress-dir", "", "directory for saving progress, so that the next audit can "+
		"resume")
	opts.disk.addFlags(cmd)
	opts.AddFilterFlags(cmd)
	cmd.Flags().BoolVar(&opts.calls, "calls", false, "list calls even if no filter is set")
	cmd.Flags().BoolVar(&opts.csv, "csv", false, "list the calls as CSV")
	cmd.Flags().BoolVar(&opts.report, "report", false, "record the result in the node's metrics, for a scheduled check")
	cmd.MarkFlagsMutuallyExclusive("report", "progress-dir")
	cmd.MarkFlagsMutuallyExclusive("report", "data-dir")
	option.AddCheck(cmd, func() error { return opts.checkFlags(cmd) })
	return cmd
}

// checkFlags reports a wrong command line before the audit begins, which may take long.
func (opts *auditOptions) checkFlags(cmd *cobra.Command) error {
	if !opts.listsCalls() {
		return opts.disk.checkFlags(cmd)
	}

	if opts.csv && cli.WantsJSON(cmd) {
		return usage.Errorf("--csv and --json cannot be used together")
	}
	if opts.disk.mirrorOf != "" {
		return usage.Errorf("cannot list calls with --mirror, because mirrors do not store arguments: audit that " +
			"region directly")
	}
	for _, name := range []string{"node", "backup", "progress-dir"} {
		if option.IsGiven(cmd, "data-dir") && option.IsGiven(cmd, name) {
			return usage.Errorf("--%s cannot be used when listing a stopped node's calls with --data-dir", name)
		}
	}

	_, err := opts.Query(cmd, nil)
	return err
}

// auditReport is the output of `bizra ledger audit --json`.
type auditReport struct {
	Backup *backup.Contents `json:"backup,omitempty"`
	Calls  *audit.Calls     `json:"calls,omitempty"`

	MissingInputs audit.MissingInputs `json:"missing_inputs,omitzero"`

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
	// Restart is set if the federation has ever been restarted without a quorum.
	Restart *verify.Restart `json:"restart,omitempty"`

	// If the replay began at a snapshot, it lacks the entries before FirstEntry, and executed none before ReplayedFrom.
	FirstEntry   int64 `json:"first_entry,omitempty"`
	ReplayedFrom int64 `json:"replayed_from,omitempty"`
}

func (opts *auditOptions) run(cmd *cobra.Command, _ []string) error {
	defer collector.Tune(collector.ForJob)()

	if opts.report {
		return opts.auditAndReport(cmd)
	}
	return opts.audit(cmd)
}

func (opts *auditOptions) audit(cmd *cobra.Command) (err error) {
	if opts.disk.dataDir != "" && !opts.listsCalls() {
		return opts.disk.run(cmd)
	}

	cfg := audit.Config{Token: opts.Token, Analyzer: leaderanalysis.NewEngine()}
	if cfg.Document, err = trust.Document(cmd, opts.federation); err != nil {
		return err
	}

	if opts.backup != "" {
		cfg.Source = backup.Dir(opts.backup)
	} else if opts.disk.dataDir == "" {
		source, err := opts.dialAudited(cmd)
		if err != nil {
			return err
		}
		defer source.Close()
		cfg.Source = source
	}

	if opts.listsCalls() || cmd.Flags().Changed("text") { // an empty --text is an error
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
			err = fmt.Errorf("after %s: %w", describe.Entries(found.Entries), err)
		}
		return err
	}

	report := newAuditReport(found, contents, own, err)
	showErr := cli.Show(cmd, report, report.writeTo)
	if err == nil {
		err = report.checkAnalyses()
	}
	if err == nil && len(found.MissingInputs.Unaccepted) > 0 {
		err = explainMissingInputs(contents != nil)
	}
	return errors.Join(showErr, err)
}

// checkAnalyses returns [trust.ErrNotConfirmed] if the input of a call yields another analysis than its entry has. A
// lying leader can name another guard version, and the ledger then stays valid.
func (r *auditReport) checkAnalyses() error {
	if r.Calls == nil || !slices.ContainsFunc(slices.Collect(maps.Keys(r.Calls.Analyses)), leaderanalysis.IsDifferent) {
		return nil
	}
	return trust.ErrNotConfirmed
}

// explainMissingInputs returns the error for a valid ledger whose source lacks inputs.
func explainMissingInputs(isBackup bool) error {
	if isBackup {
		return errors.New("the ledger is valid, but the backup lacks inputs: run the backup again with --all against " +
			"a voter. An erasure that was not attested yet also causes this, until a later backup has it")
	}
	return errors.New("the ledger is valid, but the node lacks inputs: audit the other voters, and replace those " +
		"that lack any. An erasure that was not attested when the audit began also causes this")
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
		Restart:      verify.LastRestart(own, found.Document),
		Backup:       contents,
		Calls:        found.Calls,

		MissingInputs: found.MissingInputs,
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
	fmt.Fprintf(w, "region %s of %s: %s replayed, %s checked\n", r.Region, r.Federation,
		describe.Entries(r.Entries-skipped), format.Count(r.Certificates, "certificate", "certificates"))
	if r.Resumed > skipped {
		fmt.Fprintf(w, "earlier audits replayed %d of these entries\n", r.Resumed-skipped)
	}
	if skipped > 0 {
		fmt.Fprintf(w, "the replay started from a snapshot: entries 0 to %d are missing, and entries up to %d were "+
			"only compared with the certificate\n", r.FirstEntry-1, skipped-1)
	}
	if c := r.Checkpoint; c != nil {
		signed := "signed only by this region: " + describe.Entries(c.Size)
		if len(c.Cosigners) > 0 {
			signed = "attested: " + describe.Entries(c.Size) + ", cosigned by " + format.List(c.Cosigners)
		}
		fmt.Fprintf(w, "%s\n  root    %s\n  state   %s\n", signed, c.Root, c.State)
	}
	if r.Document > 0 {
		whose := "NOT VERIFIED: specify a trusted document with --federation"
		if r.Trusted {
			whose = "matches or succeeds your trusted document"
		}
		fmt.Fprintf(w, "federation document: version %d, %s\n  digest  %s\n", r.Document, whose, r.DocumentDigest)
	}
	if r.Restart != nil {
		fmt.Fprintln(w, r.Restart)
	}

	if r.Calls != nil {
		writeAuditedCalls(w, r.Calls)
	}
	if r.Backup != nil {
		fmt.Fprintln(w, r.Backup)
	}
	if r.MissingInputs.Count > 0 {
		fmt.Fprintln(w, r.MissingInputs)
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
	fmt.Fprintf(w, "effects: %d signed by senders, %d added from leader analyses and tool declarations\n",
		calls.SignedEffects, calls.AddedEffects)
	for _, result := range slices.Sorted(maps.Keys(calls.Analyses)) {
		count := format.Count(calls.Analyses[result], "evaluated call", "evaluated calls")
		fmt.Fprintf(w, "%s: analysis %s\n", count, result)
	}
	fmt.Fprintln(w, trust.InputNotAttested)
}
