package ledgercmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/storage/backup"
)

const (
	backupRetriesMax  = 12 // enough for a restart of the node during a long backup
	backupIntervalMin = 10 * time.Second
)

type backupOptions struct {
	target.Options

	federation string
	every      time.Duration
	all        bool
	out        string
}

func newCmdBackup() *cobra.Command {
	opts := &backupOptions{}
	cmd := &cobra.Command{
		Use:   "backup --out DIR",
		Short: "Copy a region's ledger into a directory",
		Args:  cli.ExactArgs(),
		Long: `backup copies the ledger of a running region into a directory, with its certificates, federation
documents and the texts beside proofs. It checks everything against the newest certificate before it writes it. Run it
again to copy what is new, and to erase texts that were erased in the region. You can interrupt it at any moment.

Any tool can copy the directory to other storage. "bizra ledger audit --backup DIR" checks it, and
"bizra ledger restore" makes a node from it. A node with --archive DIR prunes only what the directory has.

If the node has pruned entries and has no archive, a new backup begins at a snapshot, and says which entries it lacks.
A later run adds them if its node has them.

Reading entries needs a login or a token with the role reader.

The exit code is 5 if the backup is valid but not up to date: the newest entries have no certificate, or the region
has no leader. With --every, the command ends if the node refuses its token, or after another failure that will not
pass by itself.`,
		Example: `  bizra ledger backup --node http://10.0.0.11:8420 --out /backup/eu --federation federation.json
  bizra ledger backup --out /backup/eu --every 10m`,
		RunE: opts.run,
	}

	opts.AddReadFlags(cmd)
	option.AddRequired(cmd, &opts.out, "out", "directory of the backup; for the first one, it must be empty or missing",
		"name the directory of the backup")
	cmd.Flags().StringVar(&opts.federation, "federation", "",
		"federation document that you trust (file); without it, the first backup trusts the node")
	cmd.Flags().DurationVar(&opts.every, "every", 0, "run again after each interval, until the command is stopped")
	option.Restrict(cmd, "every", &opts.every,
		fmt.Sprintf("it must be at least %v", backupIntervalMin), func(d time.Duration) bool {
			return d == 0 || d >= backupIntervalMin
		})
	cmd.Flags().BoolVar(&opts.all, "all", false, "check all existing files, and replace damaged and missing ones")
	return cmd
}

func (opts *backupOptions) run(cmd *cobra.Command, _ []string) (err error) {
	job := &backup.Job{
		Config: backup.Config{Dir: backup.Dir(opts.out), Token: opts.Token, All: opts.all},
		Note:   cli.Noter(cmd),
	}
	if job.Document, err = trust.Document(cmd, opts.federation); err != nil {
		return err
	}

	if job.Client, err = opts.Dial(cmd, backupRetriesMax); err != nil {
		return err
	}

	if opts.every == 0 {
		return backupOnce(cmd, job)
	}

	once := func() error { return backupOnce(cmd, job) }
	onFailure := func(err error) { cli.Note(cmd, "this backup failed; the next one starts in %v: %v", opts.every, err) }
	return backup.Repeat(cmd.Context(), opts.every, once, onFailure)
}

// backupOnce updates the backup and prints the result.
func backupOnce(cmd *cobra.Command, job *backup.Job) error {
	bar := terminal.NewProgress(cmd.ErrOrStderr(), "copying", terminal.SizeUnknown, false)
	job.Progress = bar.SetTotal
	r, err := job.Run(cmd.Context())
	bar.Finish()
	if err != nil {
		return err
	}

	err = cli.Show(cmd, r, func(w io.Writer) {
		lastTime := time.UnixMilli(r.LogTime).UTC().Format(time.RFC3339)
		fmt.Fprintf(w, "region %s of %s: %d entries, %d of them new, until %s\n",
			r.Region, r.Federation, r.Entries, r.New, describe.LogTime(lastTime))
		if r.First > 0 {
			fmt.Fprintf(w, "not in the backup: entries 0 to %d, which the node has pruned. It begins at a snapshot, "+
				"so keep older backups\n", r.First-1)
		}
		if r.Missing > 0 {
			fmt.Fprintf(w,
				"not in the backup: the last %d entries, which no certificate covers yet. `bizra status` says why\n",
				r.Missing)
		}
		if r.Leaderless {
			fmt.Fprintln(w, "not in the backup: entries that only other nodes have, because this one reaches no leader")
		}
		if r.NoAttachments {
			fmt.Fprintln(w, "not in the backup: the texts of proofs, which only voters have. Name a voter with --node")
		}
	})
	return cmp.Or(err, r.Err())
}

type restoreOptions struct {
	operatorKey string
	federation  string
	home        string
	all         bool
}

func newCmdRestore() *cobra.Command {
	opts := &restoreOptions{}
	cmd := &cobra.Command{
		Use:   "restore DIR --data-dir HOME",
		Short: "Make a node from a backup",
		Args:  cli.ExactArgs("the directory of a backup"),
		Long: `restore creates the home of a new member from a backup. It verifies the newest snapshot, and executes the
entries after it. Those before the snapshot's horizon stay only in the backup: keep it, and name it with --archive.
With --all, it executes every entry, and the node has them all.

If the region still runs, start the node: it gets what the backup lacks. If all voters of the region are lost, the
region can continue from this home: "bizra region recover". What the region recorded after the backup is lost then.

It can do without snapshots, hashes, older certificates and texts that are damaged, and says so.

HOME must be empty or missing, or be the home of a member that has never run.`,
		Example: `  bizra ledger restore /backup/eu --data-dir eu-4
  bizra ledger restore /backup/eu --data-dir eu-4 --operator-key acme-eu-recovery.key --federation federation.json`,
		RunE: opts.run,
	}

	option.AddRequired(cmd, &opts.home, "data-dir", "home to create for the node", "name the home to create")
	cmd.Flags().BoolVar(&opts.all, "all", false, "restore every entry, instead of starting from a snapshot")
	cmd.Flags().StringVar(&opts.operatorKey, "operator-key", "",
		"key file of an operator, or the recovery key (default: from your login)")
	cmd.Flags().StringVar(&opts.federation, "federation", "",
		"federation document that you trust (file); without it, that of your login, the home, or else the backup")
	return cmd
}

// restored is the output of `bizra ledger restore --json`.
type restored struct {
	Home       string `json:"home"`
	Federation string `json:"federation"`
	Region     string `json:"region"`
	Entries    int64  `json:"entries"`
	First      int64  `json:"first_entry"` // earlier ones are only in the backup
	LogTime    string `json:"log_time"`    // of the last entry
	Digest     string `json:"document_digest"`
}

func (opts *restoreOptions) run(cmd *cobra.Command, args []string) error {
	from := backup.Dir(args[0])

	doc, err := trust.Document(cmd, opts.federation)
	if err != nil {
		return err
	}
	var trusted []*federation.Document
	if doc != nil {
		trusted = append(trusted, doc)
	}

	if setup.IsEmptyDir(opts.home) {
		if err := opts.makeHomeFor(cmd, from, opts.home); err != nil {
			return err
		}
	}

	onDamage := func(err error) {
		if errors.Is(err, snapshot.ErrInvalid) {
			cli.Note(cmd, "%v", err)
			return
		}
		cli.Note(cmd, "%v\nTrying again with only the entries, the documents and the newest certificate.", err)
	}
	bar := terminal.NewProgress(cmd.ErrOrStderr(), "restoring", terminal.SizeUnknown, false)
	options := recovery.RestoreOptions{All: opts.all, Progress: bar.SetTotal, Damaged: onDamage}
	report, err := recovery.RestoreOrSalvage(cmd.Context(), opts.home, from, options, trusted...)
	bar.Finish()
	if err != nil {
		return err
	}
	trust.NoteBackup(cmd, from)
	if report.First > 0 {
		cli.Note(cmd, "The entries before %d are only in the backup. Keep it, and start the node with --archive %s; "+
			"or restore with --all.", report.First, format.Shell(args[0]))
	}

	r := restored{
		Home:       opts.home,
		First:      report.First,
		Federation: report.Federation,
		Region:     report.Region,
		Entries:    report.Entries,
		Digest:     fmt.Sprintf("%x", report.Document.Digest()),
		LogTime:    time.UnixMilli(report.Attested.Checkpoint.TimeMillis).UTC().Format(time.RFC3339),
	}

	keyFlag := ""
	if opts.operatorKey != "" {
		keyFlag = " --operator-key " + format.Shell(opts.operatorKey)
	}
	return cli.Showf(cmd, r, `region %s of %s: %d entries restored, the last of %s
What the region recorded after that is not in the backup.

If the region still runs:   bizra node --data-dir %s --join LINE    # from "bizra invite member"
If all its voters are lost: bizra region recover --data-dir %s --backup %s%s
`,
		r.Region, r.Federation, r.Entries, describe.LogTime(r.LogTime), format.Shell(opts.home),
		format.Shell(opts.home), format.Shell(args[0]), keyFlag)
}

// makeHomeFor creates the home of a new node in the region of a backup.
func (opts *restoreOptions) makeHomeFor(cmd *cobra.Command, from backup.Dir, home string) error {
	operator, err := target.OpenOperatorKey(cmd, opts.operatorKey)
	if err != nil {
		return err
	}

	doc, err := trust.Document(cmd, opts.federation)
	if doc == nil && err == nil {
		cli.Note(cmd,
			"without --federation, restore trusts the document in the backup, so it would not notice a forged backup")
		doc, err = from.Document(cmd.Context())
	}
	if err != nil {
		return err
	}

	return setup.NewReadReplica(doc, operator.Public(), home)
}
