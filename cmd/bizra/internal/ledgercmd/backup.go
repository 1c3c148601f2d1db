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
"bizra region recover" continues the region from it. A node with --archive DIR prunes only what the directory has.

If the node has pruned entries and has no archive, a new backup begins at a snapshot, and says which entries it lacks.
A later run adds them if its node has them. With --every, it does not begin so while the node's archive is missing,
because that may only be unmounted.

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
		Config: backup.Config{Dir: backup.Dir(opts.out), Token: opts.Token, All: opts.all, Unattended: opts.every > 0},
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
	result, err := job.Run(cmd.Context())
	bar.Finish()
	if err != nil {
		return err
	}

	if result.BeganAtSnapshot {
		cli.Note(cmd, "WARNING: %s had no backup, and the new one lacks the entries before %d. If the earlier backup "+
			"is only unmounted, move this one away now, and mount it. Otherwise a node with this --archive prunes "+
			"entries that only the new backup has.", job.Dir, result.First)
	}

	err = cli.Show(cmd, result, func(w io.Writer) {
		lastTime := time.UnixMilli(result.LogTime).UTC().Format(time.RFC3339)
		fmt.Fprintf(w, "region %s of %s: %d entries, %d of them new, until %s\n",
			result.Region, result.Federation, result.Entries, result.New, describe.LogTime(lastTime))
		if result.First > 0 {
			fmt.Fprintf(w, "not in the backup: entries 0 to %d, which the node has pruned. It begins at a snapshot, "+
				"so keep older backups\n", result.First-1)
		}
		if result.Missing > 0 {
			fmt.Fprintf(w,
				"not in the backup: the last %d entries, which no certificate covers yet. `bizra status` says why\n",
				result.Missing)
		}
		if result.Leaderless {
			fmt.Fprintln(w, "not in the backup: entries that only other nodes have, because this one reaches no leader")
		}
		if result.NoAttachments {
			fmt.Fprintln(w, "not in the backup: the texts of proofs, which only voters have. Name a voter with --node")
		}
	})
	return cmp.Or(err, result.Err())
}
