// Package logincmd implements `bizra login`, which creates and manages user logins.
package logincmd

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/connect/login"
	"github.com/bizra/bizra/storage/userfile"
)

type loginOptions struct {
	name        string
	operatorKey string
	loginKey    string
	federation  string
	pin         string
	list        bool
	use         string
	remove      string
	yes         bool
}

// NewCmdLogin returns `bizra login`.
func NewCmdLogin() *cobra.Command {
	opts := &loginOptions{}
	cmd := &cobra.Command{
		Use:   "login [INVITATION]",
		Short: "Log in to a region",
		Args:  cli.OptionalArg("an invitation"),
		Long: `Log in with a code from "bizra node --init" or "bizra invite", so that later commands don't need
an address, key or token. You can also supply the code in a file or in $BIZRA_INVITATION.

Your keys, the region's voters and its federation document are saved as a context, named
FEDERATION/REGION unless you set --context. Later commands connect to the region's libp2p port.

Operators also receive a passphrase-protected key for signing changes. In scripts, set
$BIZRA_PASSPHRASE. If the key is loaded in your SSH agent, you are not prompted. Approvers receive a
key for "bizra approve" and "bizra ui". For new operators and approvers, the command waits until the
login is accepted. If it is interrupted, rerun it to resume.

Use --federation to log in with a login key that the document lists. Use --node alone to update a
context's address when none of the voters saved in that context remain in the region.

After a federation has been restarted without some of its regions, use --pin to trust its new
federation document. Get the digest from operators whom you trust, not from a node.`,
		Example: `  bizra login bz1…
  bizra login bz1… --operator-key ~/.ssh/id_ed25519.pub
  bizra login --federation demo/federation.json --operator-key demo/operators/eu.key
  bizra login --list
  bizra login --use acme/us
  bizra login --use none      # switch back to the local machine`,
		RunE: opts.run,
	}

	target.MarkUsesNode(cmd)
	cmd.Flags().StringVar(&opts.name, "name", "",
		"permanent name for an operator's approvals, unless the invitation has one (default: your user name)")
	cmd.Flags().StringVar(&opts.operatorKey, "operator-key", "",
		"existing operator key `file`, or its *.pub file if the key is in an SSH agent (default: generate a key)")
	cmd.Flags().StringVar(&opts.federation, "federation", "", "path to a federation document that lists your login key")
	cmd.Flags().StringVar(&opts.loginKey, "login-key", "",
		"login key `file` for --federation (default: NAME.login.key next to the operator key)")
	cmd.Flags().StringVar(&opts.pin, "pin", "", "trust the federation document with this `digest` from now on")
	cmd.Flags().BoolVar(&opts.list, "list", false, "list your contexts")
	cmd.Flags().StringVar(&opts.use, "use", "", "switch to this `context`, or none")
	cmd.Flags().StringVar(&opts.remove, "remove", "", "delete this `context` and its keys from this machine")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "skip the confirmation prompt for --remove")
	return cmd
}

func (opts *loginOptions) run(cmd *cobra.Command, args []string) error {
	moves := option.IsGiven(cmd, target.NodeFlag) && opts.federation == ""
	asked := []bool{
		len(args) > 0, opts.list, option.IsGiven(cmd, "use"), option.IsGiven(cmd, "remove"),
		opts.federation != "", moves, option.IsGiven(cmd, "pin"),
	}
	if first := slices.Index(asked, true); slices.Contains(asked[first+1:], true) {
		return usage.Errorf("specify only one of: an invitation, --federation, --node, --pin, --list, --use or " +
			"--remove")
	}

	if err := grant.CheckOperatorName(opts.name); err != nil && opts.name != "" {
		return usage.Errorf("--name: %w", err)
	}

	if _, err := servicedir.FindWritable(); err != nil {
		return err
	}
	store, err := login.DefaultStore()
	if err != nil {
		return err
	}

	switch {
	case opts.list:
		return listLogins(cmd, store)
	case option.IsGiven(cmd, "use"):
		if err := store.Use(opts.use); err != nil {
			return err
		}
		noteOverride(cmd)
		return cli.Showf(cmd, map[string]string{"current": opts.use}, "The current context is %s.\n", opts.use)
	case option.IsGiven(cmd, "remove"):
		return opts.removeFrom(cmd, store)
	case opts.federation != "":
		return opts.importLogin(cmd, store)
	case moves:
		return setLoginAddresses(cmd)
	case option.IsGiven(cmd, "pin"):
		return opts.pinDocument(cmd)
	default:
		return opts.redeemInvitation(cmd, strings.Join(args, ""))
	}
}

// redeemInvitation logs in with an invitation.
func (opts *loginOptions) redeemInvitation(cmd *cobra.Command, lineOrFile string) error {
	line, err := connect.ReadInvitation(lineOrFile)
	if err == nil {
		err = line.CheckRole(grant.Operator, grant.Approver, grant.Reader, grant.Agent)
	}
	if err != nil {
		return usage.Mark(err)
	}
	if (opts.operatorKey != "" || opts.name != "") && line.Role != grant.Operator {
		return usage.Errorf("this invitation is for the %s role: omit --operator-key and --name", line.Role)
	}
	if setup.IsPrepared(line) && connect.IsInvitation(lineOrFile) {
		cli.Note(cmd, "warning: this login code contains your operator key: remove it from your shell history")
	}
	if line.Bootstrap {
		return opts.bootstrap(cmd, line)
	}

	mine, err := opts.createOrResumeContext(cmd, login.Request{
		Federation: line.Federation,
		Region:     line.Region,
		Role:       string(line.Role),
		Invitation: line.String(),
	})
	if err != nil {
		return err
	}

	waits := func(name, fingerprint string) {
		cli.Note(cmd, "Waiting to be accepted as %s. Ask an operator to run `bizra access accept %s`.",
			fingerprint, terminal.Escape(name))
	}
	ask := func() ([]byte, error) { return target.LoginPassphrase(mine.Role) }
	user := login.User{Version: cli.Version(cmd), Passphrase: ask, OnPending: waits}
	if err := mine.Join(cmd.Context(), line, user); err != nil {
		return err
	}
	opts.nameOperator(cmd, mine)
	return showLogin(cmd, mine)
}

// nameOperator gives an operator a name, unless it has one. The login works without it, so a failure is only a warning.
func (opts *loginOptions) nameOperator(cmd *cobra.Command, mine *login.Context) {
	if !mine.IsOperator() {
		return
	}

	name := cmp.Or(opts.name, settings.PlainName(cmp.Or(os.Getenv("USER"), settings.UserName())))
	name, err := mine.NameOperator(cmd.Context(), name, cli.Version(cmd), target.OperatorPassphrase)
	if err != nil {
		cli.Note(cmd, "warning: your name was not recorded: %v. Repeat this command with --name.", err)
	} else if !cli.WantsJSON(cmd) {
		cli.Note(cmd, "Your approvals are recorded under the name %s.", terminal.Escape(name))
	}
}

// importLogin logs in with a federation document and an operator's keys, such as those of `bizra dev`.
func (opts *loginOptions) importLogin(cmd *cobra.Command, store login.Store) error {
	if _, err := cli.OpenKey("operator-key", opts.operatorKey, "specify your key, "+
		"such as operators/eu.key"); err != nil {
		return err
	}
	document, err := userfile.ReadDocument(opts.federation)
	if err != nil {
		return err
	}

	key, err := pci.LoadKey(cmp.Or(opts.loginKey, strings.TrimSuffix(opts.operatorKey, ".key")+".login.key"))
	if err != nil {
		return fmt.Errorf("--login-key: %w", err)
	}

	chosen := target.ChoiceOf(cmd)
	profile := &connect.Profile{Key: key, Document: document, Addresses: chosen.Nodes}
	req := login.Request{Name: chosen.Context, OperatorKey: opts.operatorKey}
	mine, err := store.Import(cmd.Context(), profile, req, cli.Version(cmd))
	if err != nil {
		return err
	}
	opts.nameOperator(cmd, mine)
	return showLogin(cmd, mine)
}

// setLoginAddresses gives the context the addresses in --node.
func setLoginAddresses(cmd *cobra.Command) error {
	mine, err := target.Login(cmd)
	if mine == nil {
		return cmp.Or(err,
			usage.Errorf("--node only updates the multiaddr of an existing login: log in with an invitation first"))
	}
	if err := mine.Move(cmd.Context(), target.ChoiceOf(cmd).Nodes, cli.Version(cmd)); err != nil {
		return err
	}
	return showLogin(cmd, mine)
}

// pinDocument makes the context trust the federation document in --pin.
func (opts *loginOptions) pinDocument(cmd *cobra.Command) error {
	var digest [32]byte
	if !pci.DecodeHex(digest[:], opts.pin) {
		return usage.Errorf("--pin must be the whole digest of a federation document: 64 lowercase hexadecimal digits")
	}

	mine, err := target.Login(cmd)
	if mine == nil {
		return cmp.Or(err, usage.Errorf("--pin only updates an existing login: log in with an invitation first"))
	}
	if err := mine.Pin(cmd.Context(), digest, cli.Version(cmd)); err != nil {
		return err
	}

	doc, err := mine.Document()
	if err != nil {
		return err
	}
	return cli.Showf(cmd, shownLoginOf(mine, mine.Name),
		"Context %s trusts version %d of the federation document, with the regions %s.\n",
		mine.Name, doc.Version, strings.Join(doc.RegionNames(), ", "))
}

func (opts *loginOptions) removeFrom(cmd *cobra.Command, store login.Store) error {
	if err := store.CheckRemovable(opts.remove); err != nil {
		return err
	}

	// A damaged context can be removed too.
	what := "the damaged context " + opts.remove
	if mine, err := store.Open(opts.remove); err == nil {
		what = fmt.Sprintf("context %s, your login to %s/%s with the role %s,",
			mine.Name, mine.Federation, mine.Region, mine.Role)
	}

	loss := "To log in again, you need a new invitation."
	if store.HasOperatorKey(opts.remove) {
		loss = "This includes an operator key, which may not be backed up."
	}

	agreed, err := cli.Preview(cmd, opts.yes, "Delete it?", "This deletes %s and its keys. %s", what, loss)
	if !agreed {
		return err
	}
	if err := store.Remove(opts.remove); err != nil {
		return err
	}
	return cli.Showf(cmd, map[string]string{"removed": opts.remove},
		"Removed %s from this machine. The region still lists it until an operator revokes it.\n", opts.remove)
}

// shownLogin is a context in the output of `bizra login --json`.
type shownLogin struct {
	Context    string `json:"context"`
	Federation string `json:"federation"`
	Region     string `json:"region"`
	Role       string `json:"role"`
	Name       string `json:"name"` // in `bizra access list`
	Pending    bool   `json:"pending"`
	Current    bool   `json:"current"`
}

func shownLoginOf(c *login.Context, current string) shownLogin {
	return shownLogin{
		Context:    c.Name,
		Federation: c.Federation,
		Region:     c.Region,
		Role:       c.Role,
		Name:       c.Holder(),
		Pending:    c.Pending(),
		Current:    c.Name == current,
	}
}

func showLogin(cmd *cobra.Command, c *login.Context) error {
	noteOverride(cmd)

	next := ""
	if c.IsApprover() {
		next = "Run `bizra ui` to review pending approvals in a browser, or `bizra approve` to list them here.\n"
	}
	return cli.Showf(cmd, shownLoginOf(c, c.Name), "Logged in to %s/%s as %s, with the role %s.\n%s",
		c.Federation, c.Region, terminal.Escape(c.Holder()), c.Role, next)
}

// noteOverride warns of variables that outrank the current context.
func noteOverride(cmd *cobra.Command) {
	for _, name := range []string{target.NodeEnv, target.ContextEnv} {
		if os.Getenv(name) != "" && !cli.WantsJSON(cmd) {
			cli.Note(cmd, "Commands will use $%s until you run `unset %[1]s`.", name)
		}
	}
}

func listLogins(cmd *cobra.Command, store login.Store) error {
	contexts, damaged := store.List()
	rows := []shownLogin{}
	for _, c := range contexts {
		rows = append(rows, shownLoginOf(c, store.Current()))
	}

	err := cli.Show(cmd, rows, func(w io.Writer) {
		if len(rows) == 0 {
			fmt.Fprintln(w, "You are not logged in. Ask an operator to create a code for `bizra login` with "+
				"`bizra invite`.")
			return
		}

		fmt.Fprintln(w, "CONTEXT\tREGION\tROLE\tNAME\tSTATE")
		for _, row := range rows {
			state := "-"
			if row.Current {
				state = "current"
			} else if row.Pending {
				state = "incomplete"
			}
			fmt.Fprintf(w, "%s\t%s/%s\t%s\t%s\t%s\n",
				row.Context, row.Federation, row.Region, row.Role, terminal.Escape(cmp.Or(row.Name, "-")), state)
		}
	})
	return errors.Join(err, damaged)
}

// createOrResumeContext stores the keys of a new context, or returns the context that the same invitation has begun.
func (opts *loginOptions) createOrResumeContext(cmd *cobra.Command, req login.Request) (*login.Context, error) {
	store, err := login.DefaultStore()
	if err != nil {
		return nil, err
	}

	req.Name, _ = cmd.Flags().GetString("context")
	req.OperatorKey = opts.operatorKey
	req.Passphrase = func() ([]byte, error) { return newLoginPassphrase(req.Role) }
	return store.Begin(req)
}

// newLoginPassphrase asks twice, because a typing error would lock the person out.
func newLoginPassphrase(role string) ([]byte, error) {
	passphrase, err := target.LoginPassphrase(role)
	if err != nil || os.Getenv(cli.PassphraseEnv) != "" {
		return passphrase, err
	}

	again, err := terminal.ReadPassphrase("Confirm passphrase: ")
	if err == nil && !bytes.Equal(passphrase, again) {
		return nil, errors.New("passphrases do not match: nothing was changed; run the command again")
	}
	return passphrase, err
}
