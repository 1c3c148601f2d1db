package ledgercmd

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/internal/collector"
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
	partial    bool
	out        string
}

func newCmdBackup() *cobra.Command {
	opts := &backupOptions{}
	cmd := &cobra.Command{
		Use:   "backup --out DIR",
		Short: "Back up a region's ledger to a directory",
		Args:  cli.ExactArgs(),
		Long: `Copy a running region's ledger, certificates, federation documents and attachments to a directory. All
data is verified against the latest certificate before it is written. Backups are incremental and safe
to interrupt: each run copies new entries and removes attachments that were erased in the region.
Reading entries requires a login or a token with the reader role.

You can copy the directory to other storage with any tool. To verify it, run
"bizra ledger audit --backup DIR". Use "bizra region recover" for disaster recovery. A node started with
--archive DIR prunes only entries that are already in that directory.

If the node has pruned entries and has no archive, a new backup starts from a snapshot and reports which
entries are missing. To add them, run the backup again against a node that still stores them.
If the node's archive is missing, that requires --allow-partial, because it may just be unmounted.

With --all, the command repairs the backup. It keeps what is intact in each damaged file, and copies the
rest again. Inputs that the node has pruned are then lost: that is reported once, and recorded.

The exit code is 5 if the backup is incomplete, because the latest entries have no
certificate, the region has no leader, or inputs are damaged or lost. With --every, the command exits if
the node rejects its token or another permanent error occurs.`,
		Example: `  bizra ledger backup --node http://10.0.0.11:8420 --out /backup/eu --federation federation.json
  bizra ledger backup --out /backup/eu --every 10m`,
		RunE: opts.run,
	}

	opts.AddReadFlags(cmd)
	option.AddRequired(cmd, &opts.out, "out", "backup directory; must be empty or not exist for the first backup",
		"specify the backup directory")
	cmd.Flags().StringVar(&opts.federation, "federation", "",
		"path to a trusted federation document; if omitted, the first backup trusts the node")
	cmd.Flags().DurationVar(&opts.every, "every", 0, "repeat the backup at this interval until interrupted")
	option.Restrict(cmd, "every", &opts.every,
		fmt.Sprintf("must be at least %v", backupIntervalMin), func(d time.Duration) bool {
			return d == 0 || d >= backupIntervalMin
		})
	cmd.Flags().BoolVar(&opts.all, "all", false, "verify all existing files, and replace any that are corrupt or "+
		"missing")
	cmd.Flags().BoolVar(&opts.partial, "allow-partial", false,
		"start a new backup without the pruned entries, because the node's archive is lost")
	cmd.MarkFlagsMutuallyExclusive("allow-partial", "every")
	return cmd
}

func (opts *backupOptions) run(cmd *cobra.Command, _ []string) (err error) {
	defer collector.Tune(collector.ForJob)()

	job := &backup.Job{
		Config: backup.Config{Dir: backup.Dir(opts.out), Token: opts.Token, All: opts.all, AllowPartial: opts.partial},
		Note:   cli.NoteFunc(cmd),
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
	onFailure := func(err error) { cli.Note(cmd, "backup failed; retrying in %v: %v", opts.every, err) }
	return backup.Repeat(cmd.Context(), opts.every, once, onFailure)
}

// backupOnce updates the backup and prints the result.
func backupOnce(cmd *cobra.Command, job *backup.Job) error {
	bar := terminal.NewProgress(cmd.ErrOrStderr(), "copying", terminal.SizeUnknown, false)
	job.Progress = bar.SetTotal
	result, err := job.Run(cmd.Context())
	bar.Finish()
	if err != nil {
		return err
	}

	err = cli.Show(cmd, result, func(w io.Writer) {
		lastTime := time.UnixMilli(result.LogTime).UTC().Format(time.RFC3339)
		fmt.Fprintf(w, "region %s of %s: %s (%d new), up to %s\n",
			result.Region, result.Federation, describe.Entries(result.Entries), result.New, describe.LogTime(lastTime))
		if result.First > 0 {
			fmt.Fprintf(w, "not in the backup: entries 0 to %d, which the node has pruned. It starts from a snapshot, "+
				"so keep older backups\n", result.First-1)
		}
		if result.Missing > 0 {
			fmt.Fprintf(w, "not in the backup: the last %s, which no certificate covers yet. Run `bizra status` for "+
				"details\n", describe.Entries(result.Missing))
		}
		if result.Leaderless {
			fmt.Fprintln(w, "not in the backup: entries stored only on other nodes, because this node cannot reach a "+
				"leader")
		}
		for _, path := range result.Salvaged {
			fmt.Fprintf(w, "repaired: %s was damaged or missing; any intact attachments in it were kept\n", path)
		}
		if result.MissingInputs.Count > 0 {
			fmt.Fprintln(w, "not in the backup:", result.MissingInputs)
		}
		if result.NoAttachments {
			fmt.Fprintln(w, "not in the backup: attachments, which only voters store. Specify a voter with --node")
		}
	})
	return cmp.Or(err, result.Err())
}
