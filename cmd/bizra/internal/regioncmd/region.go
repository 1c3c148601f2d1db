// Package regioncmd implements `bizra region`, which changes the voters of a region, and recovers it.
package regioncmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/storage/userfile"
)

// NewCmdRegion returns `bizra region`.
func NewCmdRegion() *cobra.Command {
	return cli.Group("region", "Transfer the leadership of a region, and recover it",
		`"bizra invite voter" adds voters, and "bizra access revoke" removes one. If a voter lost its disk, never start
it again with its old key: replace it with "bizra invite voter --replace NAME".

An operator signs each change. The region makes one change at a time, and the command waits until the change is
complete.`,
		`  bizra region transfer-leader eu-3`,
		newCmdTransferLeader(),
		newCmdRecover(),
		newCmdReadmit(),
		newCmdLock(),
	)
}

type regionRecoverOptions struct {
	signing.OperatorOptions

	join   []string
	backup string
	yes    bool
	home   string
	log    string
}

func newCmdRecover() *cobra.Command {
	opts := &regionRecoverOptions{}
	cmd := &cobra.Command{
		Use:   "recover --data-dir DIR",
		Short: "Continue from one voter's disk after most disks were lost",
		Args:  cli.ExactArgs(),
		Long: `recover makes the voter whose home is DIR the only voter of its region. Use it when most of the
region's disks are lost for good. While most of its voters can still be started, start them instead:
nothing is lost then.

Stop the node first. The command gets missing entries from other nodes of the region, shows with how many entries the
region would continue, and asks you. Entries that were only on the lost disks are gone. They may include acknowledged
proofs. Repeat the revocations, erasures and changes of the federation document that were among them.

Start the node afterward, and add voters ("bizra invite voter").

The region needs new keys, because nobody knows what the lost voters signed. If the federation has no other region, it
gets them at once. Otherwise the region accepts proofs, but signs nothing until the other regions readmit it: see
"bizra region readmit". Earlier signatures stay valid under the old federation document.

Run it on the voter with the longest ledger, and on one only. If it is interrupted, run it again.

If no voter is left, use the home of a member, or one that "bizra ledger restore" made from a backup.`,
		Example: `  bizra region recover --data-dir demo/eu-1 --operator-key operators/eu.key
  bizra region recover --data-dir demo/eu-1 --operator-key operators/eu.key --yes --json`,
		RunE: opts.run,
	}

	option.AddRequired(cmd, &opts.home, "data-dir",
		"the home of the voter that still has its disk, or of a member if none has",
		"name the home of the voter that still has its disk")
	cmd.Flags().StringVar(&opts.OperatorKey, "operator-key", "", "key file of an operator (default: from your login)")
	cmd.Flags().StringArrayVar(&opts.Cosigner, "cosigner", nil,
		"key `file` of another operator, if the region needs several; may be repeated")
	cmd.Flags().StringArrayVar(&opts.join, "join", nil,
		"multiaddr with /p2p/ID of a node that may have more of the ledger, beside those in the home's address book; "+
			"may be repeated")
	cmd.Flags().StringVar(&opts.backup, "backup", "",
		"backup with the texts of the region, if the home was restored from one")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "continue without asking")
	option.AddLogLevel(cmd, &opts.log, "error")
	return cmd
}

type regionReadmitOptions struct {
	target.Options

	federation string
	address    []string
	home       string
	out        string
}

func newCmdReadmit() *cobra.Command {
	opts := &regionReadmitOptions{}
	cmd := &cobra.Command{
		Use:   "readmit --data-dir DIR --node URL --out FILE",
		Short: "Write the document with which the other regions readmit this one",
		Args:  cli.ExactArgs(),
		Long: `readmit writes the next version of the federation document, with new keys for the region of a voter
that runs. The region then continues that voter's ledger. Use it for a region that was recovered, or that is in
evidence because it signed two contradicting statements.

The new keys are in the voter's home. The document says which entries the region keeps, and the others compare them
with their mirrors. An operator of another region proposes the document, and the others approve it.

Never readmit a region that works. It would forget what it voted for, which counts as a fault.`,
		Example: `  bizra region readmit --data-dir /var/lib/bizra --node unix:///var/lib/bizra/api.sock \
    --out readmit-eu.json
  bizra federation propose readmit-eu.json --operator-key operators/us.key   # an operator of another region`,
		RunE: opts.run,
	}

	option.AddRequired(cmd, &opts.home, "data-dir", "the home of the voter whose ledger the region continues",
		"name the home of the voter whose ledger the region continues")
	opts.AddNodeFlag(cmd)
	cmd.Flags().StringVar(&opts.federation, "federation", "",
		"the federation document that the other regions use, if the node does not have it yet")
	option.AddRequired(cmd, &opts.out, "out", "file to write; it must not exist", "name the file to write")
	cmd.Flags().StringArrayVar(&opts.address, "address", nil,
		"`multiaddr` where the other regions can reach the voter (default: those in the document); may be repeated")
	return cmd
}

func (opts *regionReadmitOptions) run(cmd *cobra.Command, _ []string) error {
	voter, err := datadir.Open(opts.home)
	if err != nil {
		return err
	}

	region, inForce, err := opts.DialForDocument(cmd)
	if err != nil {
		return err
	}
	defer region.Close()

	if opts.federation != "" {
		if inForce, err = userfile.ReadDocument(opts.federation); err != nil {
			return err
		}
	}

	status, err := region.Status(cmd.Context())
	if err != nil {
		return err
	}
	if status.Region != voter.Identity.Region {
		return usage.Errorf("--node is a node of region %s, and --data-dir of region %s",
			status.Region, voter.Identity.Region)
	}

	keeps, err := recovery.KeptEntries(status)
	if err != nil {
		return err
	}

	addresses, err := parseAddresses(opts.address, voter.NodeKey.Public())
	if err != nil {
		return err
	}

	next, err := recovery.Readmission(voter, inForce, keeps, addresses)
	if err == nil {
		err = userfile.WriteDocument(opts.out, next)
	}
	if err != nil {
		return err
	}

	return cli.Showf(cmd, trust.Summarize(next, opts.out),
		"document     %s, version %d\nkeeps        the first %d entries of the ledger, which are attested\n"+
			"new keys     in %s\n\nAn operator of another region proposes it:  bizra federation propose %s "+
			"--operator-key FILE\n",
		opts.out, next.Version, keeps.Entries, opts.home, format.Shell(opts.out))
}

// givenBack warns that a lost entry no longer takes away what it took.
const givenBack = `WARNING: what the region took away after %s is valid again.
Start the node where agents cannot reach it, and first repeat
  - revocations of logins, tokens, members, laptops and agents ("bizra access revoke"),
  - erasures of texts ("bizra ledger erase"),
  - removals of children ("bizra federation child remove") and of memories ("bizra memory forget"),
  - removals from teams ("bizra agent teams") and the region's own rules ("bizra constitution apply"),
  - ends of standing approvals ("bizra approve --end"),
  - removals of operators and voters, changes of keys and of the constitution ("bizra federation propose").
Approvals and credits that were used since then can be used again. All invitations are closed.`

func (opts *regionRecoverOptions) run(cmd *cobra.Command, _ []string) (err error) {
	key, err := target.OpenOperatorKey(cmd, opts.OperatorKey)
	if err != nil {
		return err
	}

	_, others, err := opts.Cosigners()
	if err != nil {
		return err
	}

	log := cli.NewLogger(cmd, option.LogLevel(opts.log))
	texts := ""
	if opts.backup != "" {
		if _, err := backup.Dir(opts.backup).Federation(cmd.Context()); err != nil {
			return err
		}
		texts = backup.Dir(opts.backup).AttachmentDir()
		trust.NoteBackup(cmd, backup.Dir(opts.backup))
	}

	cli.Note(cmd, "asking the other nodes of the region what they have")
	recovery, err := recovery.Open(cmd.Context(), recovery.Config{
		DataDir:       opts.home,
		Join:          opts.join,
		AttachmentDir: texts,
		Log:           log,
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, recovery.Close()) }()

	if err := opts.confirmLosses(cmd, &recovery.Report, texts != ""); err != nil {
		return err
	}
	if err := recovery.Commit(cmd.Context(), client.Operator(key), others...); err != nil {
		return err
	}

	noteHolders(cmd, recovery.Report.Holders)
	return showRecovered(cmd, &recovery.Report, opts.home)
}

// confirmLosses says what the recovery loses. It returns an error unless the user agrees, or has given --yes.
func (opts *regionRecoverOptions) confirmLosses(
	cmd *cobra.Command, report *recovery.Report, hasTexts bool,
) error {
	for _, name := range slices.Sorted(maps.Keys(report.Unread)) {
		cli.Note(cmd,
			"the mirror of the ledger in region %s cannot be read: %s. It may have more entries, "+
				"which are lost if you continue",
			name, report.Unread[name])
	}

	if report.ReadReplica && !hasTexts {
		cli.Note(cmd,
			"WARNING: only voters have the texts of proofs, so the region continues without any. "+
				"To keep them, name a backup with --backup")
	}

	cli.Note(cmd, givenBack, report.ClockTime)
	if !opts.yes {
		if err := describeRecovery(cmd.ErrOrStderr(), report); err != nil {
			return err
		}
		if yes, err := cli.Confirm(cmd, "Give up the other voters, and the entries that only they had?", false); !yes {
			return cmp.Or(err, errors.New("nothing changed"))
		}
	}
	return nil
}

// noteHolders lists who has access after a recovery.
func noteHolders(cmd *cobra.Command, holders []recovery.Holder) {
	if len(holders) == 0 || cli.WantsJSON(cmd) {
		return
	}

	cli.Note(cmd, "These have access. End each one that should not with `bizra access revoke NAME`:")
	for _, holder := range holders {
		cli.Note(cmd, "  %s (%s %s)", holder.Name, holder.Role, holder.Kind)
	}
}

// showRecovered prints the result of a recovery in the home dir, and the next steps.
func showRecovered(cmd *cobra.Command, report *recovery.Report, dir string) error {
	as := fmt.Sprintf(" as generation %d", report.Generation)
	keys := ""
	if report.Generation == 0 {
		as = ""
		keys = fmt.Sprintf("Get new keys:      bizra region readmit --data-dir %s --out readmit.json\n\n"+
			"Until the other regions adopt that document, this one accepts proofs but signs nothing.\n",
			format.Shell(dir))
	}

	return cli.Showf(cmd, report,
		"region %s continues%s with %d entries; its only voter is %s\n\n"+
			"Start it locally:  bizra node --data-dir %[5]s --http 127.0.0.1:8420 --listen /ip4/127.0.0.1/tcp/4420\n"+
			"Repeat the lost revocations and erasures, and stop it.\n"+
			"Start it for all:  bizra node --data-dir %[5]s\n"+
			"Then add voters:   bizra invite voter --uses 2\n%[6]s",
		report.Region, as, report.Entries, report.Survivor, format.Shell(dir), keys)
}

// describeRecovery prints the state from which the region would continue.
func describeRecovery(out io.Writer, r *recovery.Report) error {
	w := tabwriter.NewWriter(out, 0, 8, 2, ' ', 0)
	fmt.Fprintf(w, "region\t%s of %s\n", r.Region, r.Federation)
	fmt.Fprintf(w, "continues with\t%d entries, the last of %s\n", r.Entries, describe.LogTime(r.LogTime))
	if r.Entries > r.Own {
		fmt.Fprintf(w, "\t%d of them were not in this voter's state, but in its log or on other nodes\n",
			r.Entries-r.Own)
	}

	for _, n := range r.Nodes {
		what := fmt.Sprintf("%d entries", n.Entries)
		if n.Error != "" {
			what = n.Error
		}
		if n.Votes {
			what += "; it will never vote again"
		}
		fmt.Fprintf(w, "%s\t%s\n", n.Name, what)
	}

	fmt.Fprintf(w, "may be lost\tlater proofs that the region acknowledged while %s was down or behind\n", r.Survivor)
	return w.Flush()
}
