package proofcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/finality"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
)

type bundleOptions struct {
	callview.SourceOptions

	session string
	state   bool
	call    string
	out     string
	texts   bool
	wait    bool
	root    bool
	yes     bool
	backup  string
	timeout time.Duration

	noArguments bool
}

// NewCmdBundle returns `bizra bundle`.
func NewCmdBundle() *cobra.Command {
	opts := &bundleOptions{}
	cmd := &cobra.Command{
		Use:   "bundle DIGEST|INDEX|--call ID|--session ID",
		Short: "Save a tool call, another proof or the state of a session, to check it offline",
		Long: `bundle saves everything that is needed to check a proof offline: its entry in the ledger, the path from
the entry to the root of the tree, and the certificate in which a quorum of the regions signed that root. The bundle of
a tool call also has its disclosed arguments, the request and the signature of its approver, and its result.

DIGEST is the digest of the proof's envelope, or its envelope_id. --call names a call as "bizra log show" does: by its
ID, by the ID of its approval, by the beginning of its digest, or by a number: on your own machine 1 is the latest, and
in a region it is an entry. An ID or a part of a digest needs no --call. The header Bizra-Proof has the ID of a model's
answer; its bundle names the model, the tokens and the digests of the texts.

--session saves a session's last accepted tool call. With --state, or if there is no call, it saves the last step of any
kind. The bundle of a last step also proves the session's attested state.

INDEX is the index in the proof's receipt. It also finds an entry that the node has pruned, in the node's archive.
--backup reads such an archive directly. From there, and for an expired session, --session saves the last step, without
a proof of the state.

"bizra verify" checks a bundle. It needs only the federation document.

A bundle contains what the agent sent. So a node gives it only to readers (--token) and to the agent that signed the
entry (--key).

A proof has a bundle as soon as a certificate covers its entry. --wait waits for that. The certificate is always one
under the federation document in force, also for an old entry.

Everybody who gets a bundle can read the arguments in it, and nobody can erase them there. --no-arguments leaves them
out, and the bundle is still valid. --texts also adds all other attachments, such as a description or an output. Only
voters and backups have attachments, and only readers get them. bundle says what it had to leave out.

In a tree of federations, --root waits until the entry has reached the root, and saves a bundle that needs only the
root's document. It proves a session's state only if the region has no newer certificate.`,
		Example: `  bizra bundle 7564d2… --key agent.key --wait --out bundle.json
  bizra bundle --call 1 --wait --out call.json
  bizra bundle 5c1e07a2b9d4 --no-arguments --out refund.json
  bizra bundle 4711 --backup /backup/eu --out old.json
  bizra bundle --session build-17 > session.json
  bizra verify bundle.json --federation federation.json`,
		Args: opts.checkArgs,
		RunE: opts.run,
	}

	opts.AddReadFlags(cmd)
	cmd.Flags().StringVar(&opts.session, "session", "", "save the last call of this session")
	cmd.Flags().BoolVar(&opts.state, "state", false,
		"with --session: save its state and last step, even if that is no call")
	cmd.Flags().StringVar(&opts.call, "call", "", "save the proof of this call of \"bizra log\"")
	option.AddBackup(cmd, &opts.backup)
	cmd.Flags().StringVar(&opts.out, "out", "", "file to write (default: standard output)")
	cmd.Flags().BoolVar(&opts.texts, "texts", false, "add all attachments of the proof, not only the arguments")
	cmd.Flags().BoolVar(&opts.noArguments, "no-arguments", false, "leave out the arguments of a tool call")
	cmd.Flags().StringVar(&opts.Key, "key", "",
		"key file of the agent that signed the entry (default: the keys of this machine's agents)")
	cmd.Flags().BoolVar(&opts.wait, "wait", false, "wait until a certificate covers the entry")
	cmd.Flags().BoolVar(&opts.root, "root", false,
		"wait until the entry has reached the root of the tree, and add the anchors")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "overwrite the file in --out without asking")
	finality.AddTimeoutFlag(cmd, &opts.timeout)
	return cmd
}

func (opts *bundleOptions) checkArgs(cmd *cobra.Command, args []string) error {
	subjects := len(args)
	if option.Given(cmd, "session") {
		subjects++
	}
	if option.Given(cmd, "call") {
		subjects++
	}

	switch {
	case subjects > 1:
		return usage.Errorf("%s takes one digest, or --session, or --call", cmd.CommandPath())
	case opts.texts && opts.noArguments:
		return usage.Errorf("--texts adds the arguments too, so it contradicts --no-arguments")
	case opts.state && !option.Given(cmd, "session"):
		return usage.Errorf("--state needs --session")
	case subjects == 0:
		return usage.Errorf("%s: name a proof by its digest, or a session with --session, or a call with --call",
			cmd.CommandPath())
	}
	return nil
}

func (opts *bundleOptions) run(cmd *cobra.Command, args []string) error {
	data, err := opts.getBundle(cmd, args)
	if err != nil {
		return err
	}

	bundle, err := certificate.ParseBundle(data)
	if err != nil {
		return fmt.Errorf("the node sent an invalid bundle: %w", err)
	}
	if option.Given(cmd, "session") && bundle.State == nil && !opts.root {
		cli.Note(cmd, "this bundle proves a step, but not that it was the last: it has no state of the session")
	}
	if err := opts.addAttachments(cmd, bundle); err != nil {
		return err
	}
	if data, err = bundle.Marshal(); err != nil {
		return err
	}

	if opts.out == "" || opts.out == "-" {
		_, err := cmd.OutOrStdout().Write(data)
		return err
	}
	if agreed, err := opts.agreesToOverwrite(cmd, data); !agreed {
		return err
	}
	if err := os.WriteFile(opts.out, data, 0o600); err != nil {
		return fmt.Errorf("write the bundle: %w", err)
	}

	return opts.adviseCheck(cmd, bundle, opts.out)
}

// agreesToOverwrite asks the user if --out names a file with other content. An old bundle may be the only copy of a
// pruned entry.
func (opts *bundleOptions) agreesToOverwrite(cmd *cobra.Command, data []byte) (bool, error) {
	info, err := os.Stat(opts.out)
	if hasContent := err == nil && info.Mode().IsRegular() && info.Size() > 0; !hasContent {
		return true, nil
	}

	if info.Size() == int64(len(data)) {
		if was, _ := os.ReadFile(opts.out); bytes.Equal(was, data) {
			return true, nil
		}
	}
	return cli.Preview(cmd, opts.yes, "Overwrite it?", "This overwrites %s (%s, written %s).",
		opts.out, format.Bytes(info.Size()), info.ModTime().Format(time.DateTime))
}

// adviseCheck tells the user how to verify the bundle that was saved at path.
func (opts *bundleOptions) adviseCheck(cmd *cobra.Command, b *certificate.Bundle, path string) error {
	commands, warning := opts.checkCommands(cmd, path)
	if len(b.Anchors) > 0 {
		levels, err := b.Chain().Path()
		if err != nil {
			return fmt.Errorf("read the anchors of the bundle: %w", err)
		}
		ledger := format.Shell(levels.String())
		commands = []string{"bizra verify " + format.Shell(path) + " --federation ROOT.json --ledger " + ledger}
		warning = "ROOT.json is the federation document of the tree's root. Check that you expect this ledger."
	}

	advice := "wrote " + path + ": check it with `" + strings.Join(commands, " && ") + "`\n" + warning
	cli.Note(cmd, "%s", strings.TrimSpace(advice))
	return nil
}

// checkCommands returns the commands that check a saved bundle against the federation document of its source.
func (opts *bundleOptions) checkCommands(cmd *cobra.Command, path string) (commands []string, warning string) {
	if opts.UsesLogin() {
		return []string{"bizra verify " + format.Shell(path) + opts.FlagText()}, ""
	}

	var doc *federation.Document // stays nil after an error, which only makes the advice less precise
	if opts.backup != "" {
		doc, _ = backup.Dir(opts.backup).Document(cmd.Context())
		if doc != nil && trust.FindDocument(doc) == "" {
			document := format.Path(backup.Dir(opts.backup).DocumentPath(doc))
			return []string{"bizra verify " + format.Shell(path) + " --federation " + document}, trust.SameSourceWarning
		}
	} else if region, err := opts.Dial(cmd, target.NoRetries); err == nil {
		doc, _, _ = operate.ActiveDocument(cmd.Context(), region)
	}

	return trust.VerifyCommands(path, doc, opts.FlagText())
}

// addAttachments adds the attachments that the user wants, and says what the bundle lacks.
func (opts *bundleOptions) addAttachments(cmd *cobra.Command, bundle *certificate.Bundle) error {
	recorded, err := entry.Parse(bundle.Entry.Data)
	if err != nil {
		return fmt.Errorf("read the entry in the bundle: %w", err)
	}
	noteMissingEntries(cmd, bundle, recorded)
	if opts.noArguments {
		return nil
	}
	if opts.texts && recorded.Envelope == nil {
		return errors.New("the entry in the bundle has no proof, and so no texts: leave out --texts")
	}

	attachmentsOf := backup.Dir(opts.backup).Attachments
	if opts.backup == "" {
		region, err := opts.Dial(cmd, target.ReadRetriesMax)
		if err != nil {
			return err
		}
		attachmentsOf = operate.AttachmentsForBundle(cmd.Context(), region)
	}

	if opts.texts {
		if bundle.Attachments, err = attachmentsOf(recorded.Index); err != nil {
			return fmt.Errorf("read the attachments for --texts: %w", err)
		}
		if len(bundle.Attachments) == 0 {
			cli.Note(cmd, "the region has no texts of this proof: there were none, or they were erased")
		}
	}

	err = bundle.AddArguments(attachmentsOf)
	if errors.Is(err, certificate.ErrLeftOut) {
		cli.Note(cmd, "%s", terminal.Escape(err.Error()))
		return nil
	}
	return err
}

// noteMissingEntries says why a verifier will report the approval or the result of a call as not included.
func noteMissingEntries(cmd *cobra.Command, bundle *certificate.Bundle, recorded *entry.Entry) {
	if grant := recorded.Grant(); grant != 0 && bundle.Approval == nil {
		cli.Note(cmd, "this bundle lacks the approver's signature, because entry %d is pruned: "+
			"ask a node that has --archive, or use --backup", grant)
	}
	if recorded.AwaitsResult() && bundle.Result == nil && bundle.State == nil {
		cli.Note(cmd, "this bundle proves nothing about the call's result: it was not reported, is pruned, "+
			"or no certificate covers it yet (see --wait)")
	}
}

// getBundle returns the bundle that the command line names, as its source sent it. With --wait or --root, it waits
// until the bundle exists.
func (opts *bundleOptions) getBundle(cmd *cobra.Command, args []string) ([]byte, error) {
	if opts.backup != "" {
		return opts.bundleFromBackup(cmd, args)
	}

	wait := opts.root || opts.wait
	ctx, cancel := cli.WithTimeout(cmd, finality.Timeout(cmd, opts.timeout, opts.root))
	defer cancel()

	advice := "check the digest and --node. Some denied proofs get no entry; their receipt has no index"
	if name, isCall := opts.callName(ctx, cmd, args); isCall {
		digest, err := opts.proofOfCall(ctx, cmd, name, wait)
		if err != nil {
			return nil, err
		}
		args = []string{digest}
		advice = "the call is in another ledger, such as this machine's own from before `bizra up --team`, " +
			"which `bizra up --no-team` opens again"
	}

	region, err := opts.Dial(cmd, target.ReadRetriesMax)
	if err != nil {
		return nil, err
	}

	ofSession := region.SessionBundle
	ofProof := region.Bundle
	if opts.root {
		ofSession = func(ctx context.Context, id string, _ bool) ([]byte, error) {
			return region.SessionRootBundle(ctx, id)
		}
		ofProof = func(ctx context.Context, id string, _ bool) ([]byte, error) { return region.RootBundle(ctx, id) }
	}

	var data []byte
	if len(args) == 0 {
		data, err = ofSession(ctx, opts.session, wait)
		err = target.SessionNotFound(opts.session, err)
		if index, found := opts.earlierCall(cmd, region, data); found {
			data, err = ofProof(ctx, strconv.FormatInt(index, 10), wait)
		}
	} else {
		data, err = ofProof(ctx, args[0], wait)
		err = target.IfNotFound(err, "the region has no entry for proof %s: %s", args[0], advice)
	}

	if errors.Is(err, client.ErrFinalityNotReached) && opts.root {
		return nil, fmt.Errorf("it has not reached the root yet: %s", finality.WhyNotAtRoot(cmd.Context(), region))
	}
	if errors.Is(err, client.ErrFinalityNotReached) {
		return nil, fmt.Errorf("no certificate covers it yet: %s", finality.WhyNotAttested(cmd.Context(), region))
	}

	return data, err
}

// earlierCall returns the entry of a session's last call, if the user wants that and the session's bundle has a later
// step instead.
func (opts *bundleOptions) earlierCall(cmd *cobra.Command, region *client.Client, data []byte) (int64, bool) {
	// The caller reports a bundle that is missing or invalid.
	bundle, err := certificate.ParseBundle(data)
	if err != nil || opts.state {
		return 0, false
	}
	last, err := entry.Parse(bundle.Entry.Data)
	if err != nil || last.Outcome.Fate != nil {
		return 0, false
	}

	index, err := lastCallBefore(cmd.Context(), region, opts.session, last.Index)
	if err != nil && !errors.Is(err, wire.ErrNotFound) {
		cli.Note(cmd, "this bundle has the session's last step, because its calls could not be read: %v", err)
	}
	return index, err == nil
}

// lastCallBefore returns the entry of a session's last call before another entry, or [wire.ErrNotFound].
func lastCallBefore(ctx context.Context, region *client.Client, id string, before int64) (int64, error) {
	session, err := region.Session(ctx, id)
	if err != nil {
		return 0, err
	}

	for end := session.Nodes; end > 0; end -= wire.PageItemsDefault {
		page, err := region.History(ctx, id, max(end-wire.PageItemsDefault, 0), wire.PageItemsDefault)
		if err != nil {
			return 0, err
		}
		for _, step := range slices.Backward(page.Nodes) {
			if step.Fate != nil && step.Index < before {
				return step.Index, nil
			}
		}
	}
	return 0, wire.ErrNotFound
}

func (opts *bundleOptions) bundleFromBackup(cmd *cobra.Command, args []string) ([]byte, error) {
	if option.Given(cmd, "call") || opts.wait || opts.root {
		return nil, usage.Errorf(
			"--backup: a backup has no call index and gets no new certificates: leave out --call, --root and --wait")
	}
	if len(args) == 0 {
		return backup.Dir(opts.backup).SessionBundle(cmd.Context(), opts.session)
	}
	return backup.Dir(opts.backup).Bundle(cmd.Context(), args[0])
}

// These forms name a proof, and need no call index. Twelve decimal digits are the short id of a call.
var (
	indexOrEnvelopeID = regexp.MustCompile(`^([0-9]{1,11}|[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12})$`)
	wholeDigest       = regexp.MustCompile(`^[0-9a-f]{64}$`)
)

// callName returns the name of a call on the command line, which only the resolver of "bizra log show" can look up.
func (opts *bundleOptions) callName(ctx context.Context, cmd *cobra.Command, args []string) (name string, isCall bool) {
	switch {
	case len(args) == 0:
		return opts.call, option.Given(cmd, "call")
	case indexOrEnvelopeID.MatchString(args[0]):
		return "", false
	case !wholeDigest.MatchString(args[0]):
		return args[0], true
	}

	// The id of an approval has as many digits as a digest. The download reports all errors.
	region, err := opts.Dial(cmd, target.NoRetries)
	if err != nil {
		return "", false
	}
	if _, err := region.Receipt(ctx, args[0]); !errors.Is(err, wire.ErrNotFound) {
		return "", false
	}
	_, _, err = opts.ResolveCall(ctx, cmd, args[0])
	return args[0], err == nil
}

// proofOfCall returns the digest of a call's proof. With wait, it waits while the call is in the outbox.
func (opts *bundleOptions) proofOfCall(
	ctx context.Context, cmd *cobra.Command, name string, wait bool,
) (string, error) {
	from, c, err := opts.ResolveCall(ctx, cmd, name)
	if err != nil {
		return "", err
	}

	for {
		if digest := calllog.ProofOf(c); digest != "" {
			return digest, nil
		}

		// A number counts from the newest call, so it could name another call in the next round.
		name = c.ID
		if !wait || periodic.Sleep(ctx, 100*time.Millisecond) != nil {
			return "", fmt.Errorf(
				"call %s is not in the ledger yet: `bizra status --verbose` says what waits, and --wait waits for it",
				name)
		}
		if c, err = from.Resolve(ctx, name); err != nil {
			return "", err
		}
	}
}
