package regioncmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/internal/collector"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/daemon"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/storage/backup"
)

// mirrorWaitDefault gives an operator of another region the time to take a telephone call, and to approve.
const mirrorWaitDefault = 30 * time.Minute

type recoverOptions struct {
	signing.OperatorOptions

	dataDir    string
	backup     string
	federation string
	join       []string
	timeout    time.Duration
	yes        bool
	log        string
}

func newCmdRecover() *cobra.Command {
	opts := &recoverOptions{}
	cmd := &cobra.Command{
		Use:   "recover [--data-dir DIR] [--backup DIR]",
		Short: "Recover a region from a backup or a surviving node",
		Args:  cli.ExactArgs(),
		Long: `Recover a region by making the node in --data-dir its only voter, with new region keys. Use this
command if a majority of the voters have permanently lost their disks, or if there is evidence
against the region. If you can still start a majority of the voters, do that instead to avoid data
loss.

--data-dir must be the data directory of a stopped voter or read replica. With --backup, it can be
an empty directory.

If the ledger in that directory is damaged, it is rebuilt from the backup and from the node's own
later entries. The damaged files are kept in a subdirectory, without the texts that were recovered.
A voter's damaged keys, node.json, federation.json and voters.json are replaced. A workstation's own
region needs no operator and keeps its generation, so it is repaired only if no entry is lost. Its
damaged keys are restored from their copies.

The command uses only that directory, the backup, and attested entries from another region, once an
operator there approves. It names surviving nodes that have more entries, shows what would be lost,
and prompts for confirmation. If it is interrupted, run it again.

After recovery, start the node. In a multi-region federation, it requests readmission, which other
operators can see in "bizra federation show". The request expires after 7 days. To renew it, stop
the node and rerun this command. The region serves only operators until it has been readmitted, you
have reapplied any lost revocations and erasures, and you have run "bizra region reopen".`,
		Example: `  bizra region recover --backup /backup/eu
  bizra region recover --data-dir /var/lib/bizra --operator-key acme-eu-recovery.key`,
		RunE: opts.run,
	}

	flags := cmd.Flags()
	flags.StringVar(&opts.dataDir, "data-dir", "", "data directory of a surviving node, or a new directory with "+
		"--backup (default: that of \"bizra node\" or the packaged service)")
	flags.StringVar(&opts.backup, "backup", "", "backup `directory` from which to restore attachments and, "+
		"if it is missing or damaged, the ledger")
	flags.StringVar(&opts.federation, "federation", "",
		"`file` containing the latest federation document you trust (default: from your login)")
	flags.StringVar(&opts.OperatorKey, "operator-key", "",
		"path to an operator key or the recovery key (default: from your login)")
	flags.StringArrayVar(&opts.Cosigner, "cosigner", nil,
		"key `file` of an additional operator, if the region requires several; can be repeated")
	flags.StringArrayVar(&opts.join, "join", nil,
		"`multiaddr` (including /p2p/ID) of an additional node to query, in any region; can be repeated")
	flags.DurationVar(&opts.timeout, "timeout", mirrorWaitDefault,
		"how long to wait for other regions to serve their attested entries")
	flags.BoolVar(&opts.yes, "yes", false, "skip the confirmation prompt")
	option.AddLogLevel(cmd, &opts.log, "error")
	return cmd
}

func (opts *recoverOptions) run(cmd *cobra.Command, _ []string) (err error) {
	defer collector.Tune(collector.ForJob)()

	if !option.IsGiven(cmd, "data-dir") {
		if opts.dataDir, err = findDataDir(datadir.PackagedConfig); err != nil {
			return err
		}
	}
	if err := option.Require("data-dir", opts.dataDir, "specify a data directory, or omit the flag"); err != nil {
		return err
	}
	if err := datadir.CheckOwner(opts.dataDir); err != nil { // before a prompt for a passphrase
		return err
	}
	for _, address := range opts.join {
		if err := p2p.CheckTypedAddress(address); err != nil {
			return usage.Errorf("--join: %w", err)
		}
	}

	progress := &stepProgress{out: cmd.ErrOrStderr()}
	defer progress.finish()

	cfg, err := opts.loadConfig(cmd, progress)
	if err != nil {
		return err
	}

	recovering, err := recovery.Open(cmd.Context(), cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, recovering.Close()) }()

	progress.finish()
	if err := opts.confirmRecovery(cmd, &recovering.Report); err != nil {
		return err
	}
	if err := recovering.Commit(cmd.Context()); err != nil {
		return err
	}

	progress.finish()
	return opts.showRecovered(cmd, &recovering.Report)
}

// findDataDir returns the data directory of this machine's server. Like `bizra doctor`, it prefers a node in the user's
// home to the packaged service, whose configuration file is config.
func findDataDir(config string) (string, error) {
	home, err := servicedir.FindWritable()
	own := servicedir.DefaultDataDir(home)
	if cli.FileExists(filepath.Join(own, datadir.FileNode)) || !cli.FileExists(config) {
		return own, err
	}

	dir, err := daemon.ReadDataDir(config)
	if errors.Is(err, fs.ErrPermission) {
		return "", fmt.Errorf("%w: run the command with `sudo -u bizra`, or specify --data-dir", err)
	}
	return dir, err
}

// loadConfig opens the keys and the files that the flags name.
func (opts *recoverOptions) loadConfig(cmd *cobra.Command, progress *stepProgress) (cfg recovery.Config, err error) {
	cfg = recovery.Config{
		DataDir:  opts.dataDir,
		Backup:   backup.Dir(opts.backup),
		Join:     opts.join,
		Wait:     opts.timeout,
		Progress: progress.set,
		Log:      cli.NewLogger(cmd, option.LogLevel(opts.log)),
		Notef: func(format string, args ...any) {
			progress.finish()
			cli.Note(cmd, format, args...)
		},
	}

	if opts.backup != "" {
		if _, err := cfg.Backup.Federation(cmd.Context()); err != nil {
			return cfg, err
		}
	}
	if _, isWorkstation := opts.findWorkstation(); isWorkstation && opts.OperatorKey == "" {
		return cfg, nil
	}

	if cfg.Trusted, err = trust.Document(cmd, opts.federation); err != nil {
		return cfg, err
	}
	if cfg.Operator, err = target.OpenOperatorKey(cmd, opts.OperatorKey); err != nil {
		return cfg, err
	}

	signed, cosigners, err := opts.Cosigners()
	if err != nil {
		return cfg, err
	}
	if len(signed.Signatures) > 0 {
		return cfg, usage.Errorf("--cosigner: recovery requires the other operators' key files, or the recovery key")
	}
	cfg.Cosigners = cosigners

	if opts.backup != "" {
		trust.NoteBackup(cmd, cfg.Backup)
	}
	return cfg, nil
}

// findWorkstation returns this workstation's home, and whether the data directory is that of its own region.
func (opts *recoverOptions) findWorkstation() (homedir.Dir, bool) {
	home, err1 := homedir.Find()
	own, err2 := os.Stat(home.Path(homedir.Region))
	given, err3 := os.Stat(opts.dataDir)
	return home, errors.Join(err1, err2, err3) == nil && os.SameFile(own, given)
}

// stepProgress shows one progress bar for each step.
type stepProgress struct {
	out  io.Writer
	step string
	bar  *terminal.Progress // nil between steps
}

func (p *stepProgress) set(step string, done, total int64) {
	if p.bar == nil || step != p.step {
		p.finish()
		p.step = step
		p.bar = terminal.NewProgress(p.out, step, terminal.SizeUnknown, false)
	}
	p.bar.SetTotal(done, total)
}

func (p *stepProgress) finish() {
	if p.bar != nil {
		p.bar.Finish()
		p.bar = nil
	}
}

// confirmRecovery shows what the recovery loses. It returns an error unless the user agrees, or has given --yes.
func (opts *recoverOptions) confirmRecovery(cmd *cobra.Command, report *recovery.Report) error {
	if report.Resumed {
		cli.Note(cmd, "Region %s has already been recovered in %s. Its ledger and new keys are unchanged.",
			report.Region, opts.dataDir)
		return nil
	}

	if err := describeRecovery(cmd.ErrOrStderr(), report); err != nil {
		return err
	}
	for _, line := range report.Mirrors.Lines() {
		cli.Note(cmd, "%s", terminal.Escape(line))
	}
	if report.BackupErasures > 0 {
		cli.Note(cmd, "Recovery will apply %s to the attachments in %s. This cannot be undone.",
			format.Count(report.BackupErasures, "later erasure", "later erasures"), opts.backup)
	}
	if report.Regions > 2 {
		cli.Note(cmd, "Readmission requires votes from %d of the %d regions. "+
			"A region cannot vote if it was recovered or there is evidence against it. "+
			"If that applies to another region, or another region has lost its disks, "+
			"read docs/cluster/federation.md#too-many-regions-cannot-vote first: recovery cannot be undone.",
			federation.DecisionQuorum(report.Regions), report.Regions)
	}
	for _, warning := range opts.listWarnings(report) {
		cli.Note(cmd, "WARNING: %s", warning)
	}

	question := fmt.Sprintf("Recover region %s with these entries, and with %s as its only voter?",
		report.Region, report.Survivor)
	unattended := usage.Errorf("the region has not been recovered yet: confirm with --yes")
	if agreed, err := cli.Agree(cmd, opts.yes, question, unattended); !agreed {
		return cmp.Or(err, errors.New("the region was not recovered"))
	}
	return nil
}

// describeRecovery prints the state from which the region would continue.
func describeRecovery(out io.Writer, report *recovery.Report) error {
	table := tabwriter.NewWriter(out, 0, 8, 2, ' ', 0)
	fmt.Fprintf(table, "region\t%s of %s\n", report.Region, report.Federation)
	fmt.Fprintf(table, "continues with\t%s, the latest from %s\n",
		describe.Entries(report.Entries), describe.LogTime(report.LogTime))
	if report.Entries > report.Own {
		fmt.Fprintf(table, "\t%d of them come from the Raft log or other regions\n", report.Entries-report.Own)
	}

	if len(report.Replaced) > 0 {
		fmt.Fprintf(table, "replaces\tthe damaged %s\n", strings.Join(report.Replaced, ", "))
	}

	for _, node := range report.Nodes {
		what := cmp.Or(node.Error, describe.Entries(node.Entries))
		if node.Votes {
			what += "; it will never vote again"
		}
		fmt.Fprintf(table, "%s\t%s\n", node.Name, terminal.Escape(what))
	}

	lost := "anything the region acknowledged after " + report.ClockTime + ", including revocations and erasures"
	if report.Complete {
		lost = "no entry, unless this disk is an older copy"
	}
	fmt.Fprintf(table, "may be lost\t%s\n", lost)
	if report.Generation > 0 || report.Regions > 1 {
		fmt.Fprintln(table, "closes\tall invitations that are not reusable")
	}
	return table.Flush()
}

// listWarnings returns the reasons not to recover the region like this.
func (opts *recoverOptions) listWarnings(report *recovery.Report) (warnings []string) {
	if report.Intact {
		warnings = append(warnings, report.Survivor+" is the region's only voter. If this is its current disk, "+
			"start the node instead. Continue only if the disk is an older copy.")
	}
	for _, node := range report.Nodes {
		if node.Entries > report.Entries && node.Known {
			warnings = append(warnings, fmt.Sprintf("%s reports a longer ledger, whose additional entries will be "+
				"lost. If you trust that node, stop it and recover there instead.", terminal.Escape(node.Name)))
		}
	}
	if loss := report.Loss; loss != nil && loss.Entries == 0 {
		warnings = append(warnings, describeLoss(loss)+" may be LOST, because the damage hides where the ledger "+
			"ended. If you have a later backup or another node, use that instead.")
	} else if loss != nil {
		warnings = append(warnings, describeLoss(loss)+" will be LOST, because neither the entry files, the "+
			"backup nor the Raft log can supply the first. If you have a later backup or another node, use that "+
			"instead.")
	}
	if report.LogDamage != "" {
		warnings = append(warnings, "this voter's Raft log is damaged ("+report.LogDamage+"). If another voter has an "+
			"intact disk, recover there instead.")
	}
	if report.UnreadLogEntries > 0 {
		warnings = append(warnings, fmt.Sprintf("%s of the Raft log cannot be replayed. Their proofs may have been "+
			"acknowledged, and will be LOST unless they were attested.",
			format.Count(int64(report.UnreadLogEntries), "entry", "entries"))) //nolint:gosec // far below 2^63
	}
	if report.AttachmentDamage != "" {
		warnings = append(warnings, report.AttachmentDamage+". Damaged attachments will be LOST unless --backup has "+
			"them. If another voter has an intact disk, recover there instead.")
	}
	if report.ReadReplica && opts.backup == "" {
		warnings = append(warnings, "only voters store attachments, so the recovered region will have none. "+
			"To restore them, use --backup.")
	}
	if report.LostDocument > 0 {
		warnings = append(warnings, fmt.Sprintf("the ledger ends before version %d of the federation document. "+
			"Operators removed since then will regain access and can reopen the region. "+
			"Block their access to the node until you have removed them again.", report.LostDocument))
	}
	if report.LostCertificate > 0 {
		warnings = append(warnings, fmt.Sprintf("this voter has a certificate for the region's first %d entries, "+
			"but some of them are still missing from the ledger. These attested entries will be LOST.",
			report.LostCertificate))
	}
	if report.EraseError != "" {
		warnings = append(warnings, "the backup still contains attachments that were later erased: "+
			report.EraseError+".")
	}
	if report.NoSnapshot {
		warnings = append(warnings, recovery.ErrNoSnapshot.Error()+".")
	}
	if report.Regions == 2 {
		warnings = append(warnings, "in a two-region federation, readmission requires both votes, "+
			"and a recovered region cannot vote. Each region can then only continue alone: "+
			"read docs/cluster/federation.md#too-many-regions-cannot-vote first.")
	}
	return warnings
}

// describeLoss names the entries that a damaged ledger has lost.
func describeLoss(loss *recovery.Loss) string {
	if loss.Entries == 0 {
		return fmt.Sprintf("any entries from %d on", loss.First)
	}
	return fmt.Sprintf("all entries from %d on (at least %d)", loss.First, loss.Entries)
}

// describeDamage prints what a repair has lost, and what it has kept.
func describeDamage(w io.Writer, report *recovery.Report) {
	if report.Loss != nil {
		lost := "Lost"
		if report.Loss.Entries == 0 {
			lost = "Possibly lost"
		}
		fmt.Fprintf(w, "%s to the damage: %s.\n", lost, describeLoss(report.Loss))
		for _, command := range report.Loss.Erasures {
			fmt.Fprintf(w, "Repeat this lost erasure:  %s\n", terminal.Escape(command))
		}
	}
	if report.DamagedFiles != "" {
		fmt.Fprintf(w, "The damaged files are kept in %s.\n", report.DamagedFiles)
	}
	for _, path := range report.KeptTexts {
		fmt.Fprintf(w, "%s has texts that could not be recovered. No erasure is complete until you delete it.\n", path)
	}
}

// recovered is the output of `bizra region recover --json`.
type recovered struct {
	*recovery.Report
	Fingerprint string `json:"fingerprint,omitempty"` // of the readmission request
}

// showRecovered prints the result of a recovery, and the next steps.
func (opts *recoverOptions) showRecovered(cmd *cobra.Command, report *recovery.Report) error {
	result := recovered{Report: report}
	generation := fmt.Sprintf(" as generation %d", report.Generation)
	if report.Readmission != nil {
		result.Fingerprint = setup.Fingerprint(report.Readmission.Readmitted())
	}
	if report.Generation == 0 {
		generation = ""
	}

	return cli.Show(cmd, result, func(w io.Writer) {
		fmt.Fprintf(w, "Recovered region %s%s with %s; its only voter is %s.\n",
			report.Region, generation, describe.Entries(report.Entries), report.Survivor)
		describeDamage(w, report)
		if report.First > 0 && (opts.backup != "" || report.StateDamage == "") {
			fmt.Fprintf(w, "Keep the backup: it has the only copy of the entries before %d.\n", report.First)
		}
		if report.Erased > 0 {
			fmt.Fprintf(w, "Erased %s in the backup.\n", format.Count(report.Erased, "attachment", "attachments"))
		}
		if report.EraseError != "" {
			fmt.Fprintf(w, "The backup still contains attachments that were later erased: %s.\n", report.EraseError)
		}

		fmt.Fprintln(w)
		for i, step := range opts.listNextSteps(cmd, result) {
			fmt.Fprintf(w, "%d. %s\n", i+1, step)
		}
	})
}

// listNextSteps returns what the user must do after a recovery.
func (opts *recoverOptions) listNextSteps(cmd *cobra.Command, result recovered) []string {
	const reopen = "Reapply any lost revocations and erasures, then run:  "
	backUp := "Make a backup now. The Raft log is empty, so another repair may need one:  " +
		format.Command("bizra ledger backup --out DIR")

	if home, isWorkstation := opts.findWorkstation(); isWorkstation {
		steps := []string{"Start the service:  " + format.Command("bizra up")}
		if opts.OperatorKey != "" {
			steps = append(steps, reopen+format.Command(servicedir.ReopenCommand(home)))
		}
		return append(steps, backUp)
	}

	steps := []string{
		"Start the node, which initially serves only operators:  " + opts.describeStart(cmd, result.Report),
	}
	if result.Fingerprint != "" {
		steps = append(steps, "The node requests readmission as "+result.Fingerprint+". Send this fingerprint "+
			"to the other regions' operators, and ask them to run:  "+format.Command("bizra federation show"))
	}
	return append(steps, reopen+format.Command("bizra region reopen"), backUp,
		"Add voters:  "+format.Command("bizra invite voter --uses 2"))
}

// describeStart says how to start the recovered node.
func (opts *recoverOptions) describeStart(cmd *cobra.Command, report *recovery.Report) string {
	var flags, settings string
	add := func(name, value string) {
		flags += " --" + name + " " + format.Shell(value)
		settings += fmt.Sprintf("set `%s: %s` in %s, then ", name, value, datadir.PackagedConfig)
	}
	if report.First > 0 && opts.backup != "" {
		add("archive", opts.backup)
	}
	for _, address := range opts.join {
		add("join", address)
	}

	if dir, err := daemon.ReadDataDir(datadir.PackagedConfig); err == nil && dir == filepath.Clean(opts.dataDir) {
		return settings + format.Command("sudo systemctl enable --now bizra")
	}
	if option.IsGiven(cmd, "data-dir") {
		flags = " --data-dir " + format.Shell(opts.dataDir) + flags
	}
	return format.Command("bizra node" + flags)
}
