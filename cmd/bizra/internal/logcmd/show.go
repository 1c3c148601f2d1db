package logcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/cmd/bizra/internal/suggest"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

type logShowOptions struct {
	callview.SourceOptions

	withAttachments bool
	match           string
}

func newCmdShow() *cobra.Command {
	opts := &logShowOptions{}
	cmd := &cobra.Command{
		Use:   "show N|ID",
		Short: "Show the details of a call",
		Args:  cli.ExactArgs("a number or an ID from `bizra log`"),
		Long: `Show a call's command or arguments, verdict and reason, approver, result, ledger entry and attesting
regions, along with the commands to verify it. On this machine, N counts back from the latest call. With
a login or --node, N is the index of the call's ledger entry, or of its result or decision.

ID is an ID from "bizra log" or "bizra approve", or the digest of the call's proof. The first six digits
are enough. Identical calls share a call ID, the part before the hyphen, which refers to the latest call
that ran. Run "bizra log --text ID" to list them all.

The ledger stores only digests of the text that agents send. Use --with-attachments to print the call's
attachments and their SHA-256 digests. Use --match to check a file against a digest that this machine
recorded. This prints the salt, which lets anyone recompute the HMAC-SHA-256 digest. With either flag,
ID can also be the full digest of any proof.`,
		Example: `  bizra log show 5      # entry 5 of a region, or the fifth latest call of this machine
  bizra log show 7564d2… --with-attachments
  bizra log show k7f2mq4x --match request.json`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if opts.withAttachments || option.IsGiven(cmd, "match") {
				return opts.runOnProofs(cmd, args[0])
			}

			from, call, err := opts.ResolveCall(cmd.Context(), cmd, args[0])
			if err != nil {
				return err
			}
			return opts.run(cmd, from, call)
		},
	}

	opts.AddNodeFlag(cmd)
	cmd.Flags().BoolVar(&opts.withAttachments, "with-attachments", false,
		"print the attachments that the region stores for the call")
	cmd.Flags().StringVar(&opts.match, "match", "", "check that this `file` matches a recorded digest; use - for "+
		"standard input")
	cmd.MarkFlagsMutuallyExclusive("with-attachments", "match")
	return cmd
}

// runOnProofs handles --with-attachments and --match.
func (opts *logShowOptions) runOnProofs(cmd *cobra.Command, name string) error {
	if opts.withAttachments {
		opts.UseDevVoters()
	}

	region, call, err := opts.findCall(cmd, name)
	if err != nil {
		return err
	}
	defer region.Close()

	if opts.withAttachments {
		proofs, err := opts.proofsOf(cmd, region, call)
		if err != nil {
			return err
		}
		return opts.showAttachments(cmd, region, proofs)
	}

	local, err := callview.OpenLocal(cmd)
	if err != nil {
		return err
	}

	// A digest covers the exact bytes, so they are not decoded as text.
	in, err := cli.OpenInput(cmd, opts.match)
	if err != nil {
		return fmt.Errorf("--match: %w", err)
	}
	defer in.Close()

	text, err := io.ReadAll(io.LimitReader(in, agentcli.EventBytesMax+1))
	if err != nil {
		return fmt.Errorf("--match: %w", err)
	}
	if len(text) > agentcli.EventBytesMax {
		return fmt.Errorf("%s exceeds the limit of %d bytes for a text", opts.match, agentcli.EventBytesMax)
	}

	opened, err := local.Match(cmd.Context(), region, call, text)
	if err != nil {
		return err
	}
	return cli.Showf(cmd, opened, "digest  %s\nsalt    %s\n", opened.Digest, opened.Salt)
}

// findCall returns the call with a name, and a client of its region. For the name of a proof, it sets only Digest.
func (opts *logShowOptions) findCall(cmd *cobra.Command, name string) (*client.Client, *wire.Call, error) {
	// The id of a call is shorter than an envelope_id or a digest.
	const envelopeIDLength = 36
	if len(name) >= envelopeIDLength {
		region, err := opts.Dial(cmd, target.ReadRetriesMax)
		return region, &wire.Call{Digest: name}, err
	}

	from, call, err := opts.ResolveCall(cmd.Context(), cmd, name)
	if err != nil {
		return nil, nil, err
	}
	if call.Digest == "" && call.Entry != nil {
		return nil, nil, fmt.Errorf("entry %d contains no proof, so it has no attachments", *call.Entry)
	}
	if call.Digest == "" {
		return nil, nil, errors.New("the call is not in the ledger: run `bizra status --verbose` to see what is " +
			"pending")
	}

	region, err := opts.RegionOf(cmd, from)
	return region, call, err
}

func (opts *logShowOptions) run(cmd *cobra.Command, from callview.Source, c *wire.Call) error {
	shown := &shownCall{
		Details: calllog.Details{Call: c, AttestedBy: []string{}},
		cmd:     cmd,
		node:    opts.FlagText(),
		pinned:  opts.PinsDocument(),
		width:   terminal.Width(cmd.OutOrStdout()),
	}
	if l, ok := from.(*calllog.Log); ok {
		// The suggested commands need --node if they would otherwise not reach the ledger of this machine'shown calls.
		usual, err := opts.Targets()
		reachesLedger := err == nil && slices.Contains(l.Home.Nodes(), usual[0])
		if !reachesLedger && !opts.WantsRegion() {
			shown.node = " --node " + format.Shell(strings.Join(l.Home.Nodes(), ","))
		}
		if err := shown.AddRecord(l); err != nil {
			return err
		}

		updated := []wire.Call{*c}
		l.UpdateRequests(cmd.Context(), updated)
		*c = updated[0]
	}

	if region, err := opts.RegionOf(cmd, from); err == nil {
		defer region.Close()
		shown.AddAttestation(cmd.Context(), region)
	}
	return cli.Show(cmd, shown, shown.writeTo)
}

// shownCall is the output of `bizra log show`.
type shownCall struct {
	calllog.Details
	cmd    *cobra.Command
	width  int    // of the terminal; 0 if there is none
	node   string // the option --node for the suggested commands, or ""
	pinned bool   // a login has the document for `bizra verify`
}

// shownLabels is the width of the column of labels.
const shownLabels = 9 + len(terminal.ColumnGap)

func (s *shownCall) writeTo(w io.Writer) {
	// line prints a text beside its label, or nothing if the text is empty.
	line := func(name, format string, args ...any) {
		text := terminal.Escape(fmt.Sprintf(format, args...))
		lines := []string{text}
		// The layout folds the facts that suggest a command, and keeps it whole.
		if s.width > 0 && !slices.Contains([]string{describe.FactApproval, "ledger", "rules"}, name) {
			lines = terminal.Wrap(text, max(s.width-shownLabels, terminal.TextWidthMin))
		}

		for i, text := range lines {
			if i > 0 {
				name = " "
			}
			if text != "" {
				fmt.Fprintf(w, "%s\t%s\n", name, text)
			}
		}
	}

	for _, fact := range describe.CallFacts(s.Call, time.Now()) {
		if fact.Label == describe.FactDir {
			fact.Text = format.Tilde(fact.Text)
		}
		if fact.Label == describe.FactApproval {
			fact.Text = suggest.Complete(s.cmd, fact.Text)
		}
		if fact.Label == describe.FactPolicy && s.Rules != "" { // those have the hash
			fact.Text = fmt.Sprint("version ", s.PolicyVersion)
		}
		line(cmp.Or(fact.Label, " "), "%s", fact.Text)

		// The log of this machine knows more about the tool than the index.
		if fact.Label == describe.FactTool {
			line("input", "%s", string(s.Input))
			line("declared", "%s", string(s.Declared))
			line("version", "%s", s.Definition)
			s.writeModel(w, line)
		}
	}
	s.writeProof(w, line)
}

// writeCommand prints a command beside its label.
func writeCommand(w io.Writer, label, command string) {
	fmt.Fprintf(w, "%s\t%s\n", label, format.Command(terminal.Escape(command)))
}

func (s *shownCall) writeModel(w io.Writer, line terminal.LineFunc) {
	if a := s.Audit; a != nil {
		line("audit", "%s: difference %.3f, threshold %.3f", a.Verdict, a.Difference, a.Threshold)
		line("model", "%s from %s", a.Model, a.Provider)
		line("receipt", "%s", a.Receipt)
	}

	if m := s.Inference; m != nil {
		line("model", "%s at %s, tier %s, API %s", m.Model, m.Backend, m.Tier, m.API)
		line("weights", "%s", m.Weights)
		line("why", "%s", s.Why)
	}

	response := s.Response
	if response == nil {
		return
	}

	line("tokens", "%s", describe.Usage(response))
	if response.FirstTokenMillis != nil {
		line("latency", "%v to first token", time.Duration(*response.FirstTokenMillis)*time.Millisecond)
	}

	faults := []string{s.Failure}
	if response.Interrupted {
		faults = append(faults, "interrupted")
	}
	if response.Truncated {
		faults = append(faults, "truncated by a token limit")
	}
	if response.BadArguments {
		faults = append(faults, "a tool call has invalid arguments")
	}

	// An empty failure sorts first, and leaves only a separator to trim.
	slices.Sort(faults)
	line("faults", "%s", strings.TrimPrefix(strings.Join(faults, "; "), "; "))
	line("receipt", "%s", response.Receipt)

	// Only this machine has the salts.
	if response.Request.Ref != "" && s.Record != nil {
		writeCommand(w, "request", "bizra log show "+s.ID+" --match request.json")
		writeCommand(w, "response", "bizra log show "+s.ID+" --match response.txt")
	}
}

func (s *shownCall) writeProof(w io.Writer, line terminal.LineFunc) {
	if s.Entry == nil && s.Lost {
		line("ledger",
			"MISSING from the ledger and not pending: the call was forged or modified in the log, or its proof was "+
				"lost in a crash")
		return
	}
	if s.Entry == nil {
		line("ledger", "not in the ledger: it may still be running, or its record may be unsent "+
			"(see `bizra status --verbose`)")
		return
	}

	if s.Earlier {
		line("ledger", "entry %d of an earlier ledger, which your current region does not have", *s.Entry)
		line("log", "not checked: there is no proof to compare it with")
		return
	}

	// The ID of any other call is its entry's index.
	if describe.IsLocal(s.Call) {
		line("ledger", "entry %d", *s.Entry)
	}
	line("log", "%s", s.Log)
	line("rules", "%s", suggest.Complete(s.cmd, s.Rules))
	switch {
	case s.Attested && s.Regions > 1 && len(s.AttestedBy) == 0:
		line("attested", "according to the node, but no certificate could be verified")
	case s.Attested && s.Regions > 1:
		line("attested", "by %d of %d regions: %s", len(s.AttestedBy), s.Regions, strings.Join(s.AttestedBy, ", "))
	case s.Regions == 1:
		line("attested", "by no other region: only this region stores the entry, so its owner could rewrite it")
	case s.Regions > 1 && !s.Pruned:
		line("attested", "not yet by other regions")
	}

	proof := cmp.Or(s.ResponseDigest, s.Digest)
	if proof == "" {
		return // an event such as a policy change has neither a bundle nor attachments
	}
	if s.Pruned {
		proof = strconv.FormatInt(*s.Entry, 10) // the archive has no search by digest
	}

	writeCommand(w, "verify", "bizra bundle "+proof+s.node+" --out call.json")
	commands, warning := trust.VerifyCommands("call.json", s.Document, s.node)
	if s.pinned {
		commands = []string{"bizra verify call.json" + s.node}
		warning = ""
	}
	for _, command := range commands {
		writeCommand(w, " ", command)
	}

	if warning != "" {
		writeCommand(w, " ", "# "+warning)
	}

	// Only the agent's machine has the command; the region may have attachments.
	if s.Command == "" {
		writeCommand(w, "attached", "bizra log show --with-attachments "+s.ID+s.node)
	}
}

// shownAttachment is an attachment in the output of `bizra log show --with-attachments --json`.
type shownAttachment struct {
	SHA256 string `json:"sha256"` // digest of salt and text, as in the envelope
	Salt   string `json:"salt"`
	Text   string `json:"text"`
}

// proofsOf returns the digests of all proofs of a call, because its request has copies of its arguments.
func (opts *logShowOptions) proofsOf(cmd *cobra.Command, region *client.Client, call *wire.Call) ([]string, error) {
	proofs := calllog.Proofs(call)
	for _, index := range call.Entries {
		if call.Entry != nil && index == *call.Entry {
			continue
		}

		entry, err := region.Entry(cmd.Context(), strconv.FormatInt(index, 10), opts.Token)
		if err != nil {
			return nil, err
		}

		// The entry with the result may be the next call.
		isNextCall := index == call.ResultEntry && entry.Call != nil
		if entry.Receipt != nil && !isNextCall && !slices.Contains(proofs, entry.Receipt.Digest) {
			proofs = append(proofs, entry.Receipt.Digest)
		}
	}
	return proofs, nil
}

// showAttachments prints the attachments that the region stores for the given proofs.
func (opts *logShowOptions) showAttachments(cmd *cobra.Command, region *client.Client, proofs []string) error {
	var attachments []attachment.Attachment
	for _, proof := range proofs {
		found, err := region.Attachments(cmd.Context(), proof, opts.Token)
		if err != nil {
			return target.IfNotFound(err, "the region has no entry for proof %s", proof)
		}

		for _, attached := range found {
			if !slices.Contains(attachments, attached) {
				attachments = append(attachments, attached)
			}
		}
	}

	shown := make([]shownAttachment, len(attachments))
	for i := range attachments {
		shown[i] = shownAttachment{
			fmt.Sprintf("%x", attachments[i].Sum()), fmt.Sprintf("%x", attachments[i].Salt), attachments[i].Text,
		}
	}

	return cli.Show(cmd, shown, func(w io.Writer) {
		if len(shown) == 0 {
			fmt.Fprintln(w, "no attachments: there were none, or they were erased or lost")
		}
		for _, t := range shown {
			fmt.Fprintf(w, "%s\n  %q\n", t.SHA256, t.Text)
		}
	})
}
