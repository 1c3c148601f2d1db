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
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
)

// slowCertificate is how long the command waits for a certificate before it says so.
const slowCertificate = 3 * time.Second

type bundleOptions struct {
	callview.SourceOptions

	session         string
	state           bool
	call            string
	out             string
	withAttachments bool
	wait            string
	yes             bool
	backup          string
	timeout         time.Duration

	noArguments bool
}

// NewCmdBundle returns `bizra bundle`.
func NewCmdBundle() *cobra.Command {
	opts := &bundleOptions{}
	cmd := &cobra.Command{
		Use:   "bundle DIGEST|INDEX|--call ID|--session ID",
		Short: "Export a proof or session for offline verification",
		Long: `Export everything required to verify a proof offline with "bizra verify": the ledger entry, its Merkle
inclusion proof, and a certificate signed by a quorum of regions under the current federation document.
For a tool call, the bundle also includes the disclosed arguments, the approval and the result.

Select the proof in one of these ways:

  - DIGEST is the envelope's digest or envelope_id.
  - INDEX is the entry index from the receipt. It also finds pruned entries in the node's archive.
  - --call accepts anything that "bizra log show" does, or the ID from a Bizra-Proof response header.
    You can omit the flag for an ID or digest prefix.
  - --session selects the session's last accepted tool call. With --state, or if there is no call, it
    selects the last step and also proves the session's attested state. The state is not proven for
    expired sessions or with --backup.

The command waits until a certificate covers the entry, for up to --timeout. In a tree of federations,
--wait root exports a bundle that can be verified with only the root's federation document. Such a
bundle proves a session's state only if the region has no newer certificate.

Only readers (--token) and the agent that signed the entry (--key) can export a bundle. Anyone you share
it with can read the arguments, and the paths of the agent's working, project and home directories, which
the analysis depends on. Exported copies cannot be erased. Use --no-arguments to omit both; the bundle
remains valid. Use --with-attachments to include all other attachments, such as descriptions and output.
This requires the reader role, and a voter or backup as the source. A bundle can also contain federation
documents, which list the rules, the operators' keys and the voters' addresses.`,
		Example: `  bizra bundle 7564d2… --key agent.key --out bundle.json
  bizra bundle --call 5c1e90ab77d4-36 --out call.json
  bizra bundle 5c1e07a2b9d4 --no-arguments --out refund.json
  bizra bundle 4711 --backup /backup/eu --out old.json
  bizra bundle --session build-17 > session.json
  bizra verify bundle.json --federation federation.json`,
		Args: opts.checkArgs,
		RunE: opts.run,
	}

	opts.AddReadFlags(cmd)
	cmd.Flags().StringVar(&opts.session, "session", "", "export the last call in this session")
	cmd.Flags().BoolVar(&opts.state, "state", false,
		"with --session, export the session's state and last step, even if that step is not a call")
	cmd.Flags().StringVar(&opts.call, "call", "", "export the proof of this call from \"bizra log\"")
	option.AddBackup(cmd, &opts.backup)
	cmd.Flags().StringVar(&opts.out, "out", "", "path to the output file (default: standard output)")
	cmd.Flags().BoolVar(&opts.withAttachments, "with-attachments", false,
		"include all of the proof's attachments, not just the arguments and directories")
	cmd.Flags().BoolVar(&opts.noArguments, "no-arguments", false, "omit the tool call's arguments and directories")
	cmd.Flags().StringVar(&opts.Key, "key", "",
		"path to the key file of the agent that signed the entry (default: this machine's agent keys)")
	cmd.Flags().StringVar(&opts.wait, "wait", outcome.FinalityAttested,
		"finality to wait for: attested (covered by a certificate) or root (anchored at the root of the tree)")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "overwrite the --out file without prompting")
	finality.AddTimeoutFlag(cmd, &opts.timeout)
	return cmd
}

func (opts *bundleOptions) waitsForRoot() bool { return opts.wait == wire.FinalityRoot }

func (opts *bundleOptions) checkArgs(cmd *cobra.Command, args []string) error {
	subjects := len(args)
	if option.IsGiven(cmd, "session") {
		subjects++
	}
	if option.IsGiven(cmd, "call") {
		subjects++
	}

	switch {
	case opts.wait != outcome.FinalityAttested && !opts.waitsForRoot():
		// This comes first because --wait without a value consumes the next argument.
		return usage.Errorf("invalid --wait %q: must be attested or root", opts.wait)
	case subjects > 1:
		return usage.Errorf("specify only one of a digest, --session and --call")
	case opts.withAttachments && opts.noArguments:
		return usage.Errorf("--with-attachments includes the arguments, so it cannot be used with --no-arguments")
	case opts.state && !option.IsGiven(cmd, "session"):
		return usage.Errorf("--state requires --session")
	case subjects == 0:
		return usage.Errorf("specify a proof's digest or entry index, --session or --call")
	}
	return nil
}

func (opts *bundleOptions) run(cmd *cobra.Command, args []string) error {
	data, err := opts.getBundle(cmd, args)
	if err != nil {
		return err
	}

	bundle, recorded, err := parseBundle(data)
	if err != nil {
		return fmt.Errorf("the node sent an invalid bundle: %w", err)
	}
	if option.IsGiven(cmd, "session") {
		opts.noteStoppedCall(cmd)
		opts.noteSessionStep(cmd, bundle, recorded)
	}
	if err := opts.addAttachments(cmd, bundle, recorded); err != nil {
		return err
	}
	if data, err = bundle.Marshal(); err != nil {
		return err
	}

	if opts.out == "" || opts.out == "-" {
		_, err := cmd.OutOrStdout().Write(data)
		return err
	}
	if agreed, err := opts.confirmOverwrite(cmd, data); !agreed {
		return err
	}
	if err := os.WriteFile(opts.out, data, 0o600); err != nil {
		return fmt.Errorf("failed to write the bundle: %w", err)
	}

	return opts.adviseCheck(cmd, bundle, opts.out)
}

// noteStoppedCall warns if a session's latest call was held or denied. Such a call is not a step of the session, so the
// bundle is for an earlier one. The warning is omitted if the user is not a reader, or if the node's call index does
// not catch up within [callsTimeout].
func (opts *bundleOptions) noteStoppedCall(cmd *cobra.Command) {
	if opts.state || opts.backup != "" {
		return
	}
	region, err := opts.Dial(cmd, target.NoRetries)
	if err != nil {
		return
	}

	ctx, cancel := context.WithTimeout(cmd.Context(), callsTimeout)
	defer cancel()

	page, err := region.Calls(opts.Token).List(ctx, wire.CallQuery{Session: opts.session, Limit: 1})
	if err != nil || len(page.Calls) == 0 {
		return
	}

	if latest := &page.Calls[0]; latest.Verdict == outcome.Held || latest.Verdict == outcome.Denied {
		cli.Note(cmd, "the session's latest call was %s: to export that one instead, run `bizra bundle %s`",
			latest.Verdict, latest.ID)
	}
}

// noteSessionStep says which step of the session the bundle is for, because the user did not name it.
func (opts *bundleOptions) noteSessionStep(cmd *cobra.Command, bundle *certificate.Bundle, recorded *entry.Entry) {
	step := "the session's last step, which is not a call"
	if recorded.Outcome.Fate != nil {
		step = "the session's last allowed call (" + format.Word(recorded.Tool()) + ")"
	}
	cli.Remark(cmd, "exporting entry %d, %s", recorded.Index, step)

	if bundle.State == nil && !opts.waitsForRoot() {
		cli.Note(cmd, "this bundle does not include the session state, so it does not prove that the step was the "+
			"last one")
	}
}

// confirmOverwrite asks the user if --out names a file with other content. An old bundle may be the only copy of a
// pruned entry.
func (opts *bundleOptions) confirmOverwrite(cmd *cobra.Command, data []byte) (bool, error) {
	info, err := os.Stat(opts.out)
	if hasContent := err == nil && info.Mode().IsRegular() && info.Size() > 0; !hasContent {
		return true, nil
	}

	if info.Size() == int64(len(data)) {
		if was, _ := os.ReadFile(opts.out); bytes.Equal(was, data) {
			return true, nil
		}
	}
	return cli.Preview(cmd, opts.yes, "Overwrite it?", "This overwrites %s (%s, modified %s).",
		opts.out, format.Bytes(info.Size()), info.ModTime().Format(time.DateTime))
}

// adviseCheck tells the user how to verify the bundle that was saved at path.
func (opts *bundleOptions) adviseCheck(cmd *cobra.Command, b *certificate.Bundle, path string) error {
	commands, warning := opts.checkCommands(cmd, path)
	if len(b.Anchors) > 0 {
		levels, err := b.Chain().Path()
		if err != nil {
			return fmt.Errorf("failed to read the bundle's anchors: %w", err)
		}
		ledger := format.Shell(levels.String())
		commands = []string{"bizra verify " + format.Shell(path) + " --federation ROOT.json --ledger " + ledger}
		warning = "ROOT.json is the root's federation document. Make sure that this is the ledger you expect."
	}

	advice := "wrote " + path + ": verify it with `" + strings.Join(commands, " && ") + "`\n" + warning
	cli.Note(cmd, "%s", strings.TrimSpace(advice))
	return nil
}

// checkCommands returns the commands that check a saved bundle against the federation document of its source.
func (opts *bundleOptions) checkCommands(cmd *cobra.Command, path string) (commands []string, warning string) {
	if opts.PinsDocument() {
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
func (opts *bundleOptions) addAttachments(cmd *cobra.Command, bundle *certificate.Bundle, recorded *entry.Entry) error {
	noteMissingEntries(cmd, bundle, recorded)
	if opts.noArguments {
		return nil
	}
	if opts.withAttachments && recorded.Envelope == nil {
		return errors.New("the entry contains no proof, so it has no attachments: remove --with-attachments")
	}

	attachmentsOf := backup.Dir(opts.backup).Attachments
	if opts.backup == "" {
		opts.UseDevVoters()
		region, err := opts.Dial(cmd, target.ReadRetriesMax)
		if err != nil {
			return err
		}
		attachmentsOf = operate.AttachmentsForBundle(cmd.Context(), region)
	}

	if opts.withAttachments {
		var err error
		if bundle.Attachments, err = attachmentsOf(recorded.Index); err != nil {
			return fmt.Errorf("failed to read the attachments for --with-attachments: %w", err)
		}
		if len(bundle.Attachments) == 0 {
			cli.Note(cmd, "no attachments found for this proof: it had none, or they were erased or lost")
		}
	}

	err := bundle.AddArguments(attachmentsOf)
	if errors.Is(err, certificate.ErrLeftOut) {
		cli.Note(cmd, "%s", terminal.Escape(err.Error()))
		return nil
	}
	return err
}

// noteMissingEntries says why a verifier will report the approval or the result of a call as not included.
func noteMissingEntries(cmd *cobra.Command, bundle *certificate.Bundle, recorded *entry.Entry) {
	if grant := recorded.Grant(); grant != 0 && bundle.Approval == nil {
		cli.Note(cmd, "this bundle does not include the approver's signature, because entry %d is pruned: use a node "+
			"with --archive, or use --backup", grant)
	}
	if lacksResult(bundle, recorded) {
		cli.Note(cmd, "this bundle does not prove the call's result, which was not reported, is pruned, or is not "+
			"yet covered by a certificate")
	}
}

// lacksResult reports whether a bundle proves neither the result of its call nor that there is none.
func lacksResult(bundle *certificate.Bundle, recorded *entry.Entry) bool {
	return recorded.AwaitsResult() && bundle.Result == nil && bundle.State == nil
}

// parseBundle returns a bundle and its entry, without verifying them.
func parseBundle(data []byte) (*certificate.Bundle, *entry.Entry, error) {
	bundle, err := certificate.ParseBundle(data)
	if err != nil {
		return nil, nil, err
	}

	recorded, err := entry.Parse(bundle.Entry.Data)
	return bundle, recorded, err
}

// getBundle returns the bundle that the command line names, as its source sent it.
func (opts *bundleOptions) getBundle(cmd *cobra.Command, args []string) ([]byte, error) {
	if opts.backup != "" {
		return opts.bundleFromBackup(cmd, args)
	}

	ctx, cancel := cli.WithTimeout(cmd, finality.Timeout(cmd, opts.timeout, opts.waitsForRoot()))
	defer cancel()

	advice := "check the digest or index, and --node. Some denied proofs are not recorded, in which case their " +
		"receipt has no index"
	if name, isCall := opts.callName(ctx, cmd, args); isCall {
		digest, err := opts.proofOfCall(ctx, cmd, name)
		if err != nil {
			return nil, err
		}
		args = []string{digest}
		if !opts.WantsRegion() {
			advice = "the call is in another ledger, such as this machine's from before it joined a team; " +
				"run `bizra up --no-team` to reopen that ledger"
		}
	}

	region, err := opts.Dial(cmd, target.ReadRetriesMax)
	if err != nil {
		return nil, err
	}

	var data []byte
	if len(args) == 0 {
		data, err = opts.fetchSessionBundle(ctx, cmd, region)
	} else {
		data, err = opts.fetchProofBundle(ctx, cmd, region, args[0])
		err = target.IfNotFound(err, "the region has no entry for proof %s: %s", args[0], advice)
	}

	if errors.Is(err, client.ErrFinalityNotReached) && opts.waitsForRoot() {
		return nil, fmt.Errorf("the entry has not reached the root yet: "+
			"%s", finality.ExplainNotAtRoot(cmd.Context(), region))
	}
	if errors.Is(err, client.ErrFinalityNotReached) {
		return nil, fmt.Errorf("no certificate covers the entry yet: "+
			"%s", finality.ExplainNotAttested(cmd.Context(), region))
	}

	return data, err
}

// fetchProofBundle returns the bundle of a proof, with the finality in --wait.
func (opts *bundleOptions) fetchProofBundle(
	ctx context.Context, cmd *cobra.Command, region *client.Client, id string,
) ([]byte, error) {
	if opts.waitsForRoot() {
		return region.RootBundle(ctx, id)
	}
	return fetchAttested(cmd, func(wait bool) ([]byte, error) { return region.Bundle(ctx, id, wait) })
}

// fetchSessionBundle returns the bundle of a session's last accepted call, or with --state of its last step.
func (opts *bundleOptions) fetchSessionBundle(
	ctx context.Context, cmd *cobra.Command, region *client.Client,
) (data []byte, err error) {
	if opts.waitsForRoot() {
		data, err = region.SessionRootBundle(ctx, opts.session)
	} else {
		fetch := func(wait bool) ([]byte, error) { return region.SessionBundle(ctx, opts.session, wait) }
		data, err = fetchAttested(cmd, fetch)
	}
	if err != nil || opts.state {
		return data, target.SessionNotFound(opts.session, err)
	}

	_, last, err := parseBundle(data)
	if err != nil {
		return nil, fmt.Errorf("the node sent an invalid bundle: %w", err)
	}
	if last.Outcome.Fate != nil {
		return data, nil
	}

	// The last step is not a call.
	index, err := lastCallBefore(ctx, region, opts.session, last.Index)
	if err == nil {
		return opts.fetchProofBundle(ctx, cmd, region, strconv.FormatInt(index, 10))
	}
	if !errors.Is(err, wire.ErrNotFound) {
		cli.Note(cmd, "exporting the session's last step, because its calls could not be read: %v", err)
	}
	return data, nil
}

// fetchAttested returns a bundle, and waits only if no certificate covers its entry or its call's result. The first
// request does not wait, so that a mistyped digest fails immediately and an attested entry needs no new certificate.
func fetchAttested(cmd *cobra.Command, fetch func(wait bool) ([]byte, error)) ([]byte, error) {
	early, err := fetch(false)
	if err != nil && !errors.Is(err, client.ErrFinalityNotReached) {
		return nil, err
	}

	bundle, recorded, err := parseBundle(early)
	hasEarly := err == nil
	if hasEarly && !lacksResult(bundle, recorded) {
		return early, nil
	}

	slow := time.AfterFunc(slowCertificate, func() { cli.Remark(cmd, "Waiting for a certificate.") })
	defer slow.Stop()

	// If attestation has stopped, a bundle without the call's result is still evidence.
	data, err := fetch(true)
	if hasEarly && errors.Is(err, client.ErrFinalityNotReached) {
		return early, nil
	}
	return data, err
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
	if option.IsGiven(cmd, "call") || option.IsGiven(cmd, "wait") {
		return nil, usage.Errorf(
			"--backup cannot be used with --call or --wait, because a backup has no call index and receives no new " +
				"certificates")
	}

	from := backup.Dir(opts.backup)
	if len(args) > 0 {
		return from.Bundle(cmd.Context(), args[0])
	}
	if !opts.state {
		if data, err := from.LastCallBundle(cmd.Context(), opts.session); !errors.Is(err, wire.ErrNotFound) {
			return data, err
		}
	}
	return from.SessionBundle(cmd.Context(), opts.session)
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
		return opts.call, option.IsGiven(cmd, "call")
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

// proofOfCall returns the digest of a call's proof. It waits while the call is in the outbox.
func (opts *bundleOptions) proofOfCall(ctx context.Context, cmd *cobra.Command, name string) (string, error) {
	from, c, err := opts.ResolveCall(ctx, cmd, name)
	if err != nil {
		return "", err
	}

	for {
		if digest := calllog.ProofOf(c); digest != "" {
			return digest, nil
		}
		if c.Digest == "" && c.Entry != nil {
			return "", fmt.Errorf("entry %d contains no proof, so it has no bundle", *c.Entry)
		}

		// A number counts from the latest call, so it could name another call in the next round.
		name = c.ID
		if periodic.Sleep(ctx, 100*time.Millisecond) != nil {
			return "", fmt.Errorf("call %s is not in the ledger: it may still be running, or its record may be "+
				"unsent (see `bizra status --verbose`)", name)
		}
		if c, err = from.Resolve(ctx, name); err != nil {
			return "", err
		}
	}
}
