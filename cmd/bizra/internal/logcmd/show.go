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
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

type logShowOptions struct {
	callview.SourceOptions

	texts bool
	match string
}

func newCmdShow() *cobra.Command {
	opts := &logShowOptions{}
	cmd := &cobra.Command{
		Use:   "show N|ID",
		Short: "Show everything about one call",
		Args:  cli.ExactArgs("a number (1 is the newest call) or an id"),
		Long: `show prints what one call would do, the decision and its reason, who approved it, its place in the
ledger, which regions have attested it, and how to verify that. With a login or --node, N is the index of the
call's entry.

The ledger has only digests of what agents said. --texts prints the texts that the region keeps beside it, with their
SHA-256. --match checks that a file is a text that this machine recorded as a digest. It prints the salt, with which
anybody can compute that digest, an HMAC-SHA-256. With these two, ID may also be the digest of any proof.`,
		Example: `  bizra log show 1
  bizra log show 7564d2… --texts
  bizra log show k7f2mq4x --match request.json`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if opts.texts || option.Given(cmd, "match") {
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
	cmd.Flags().BoolVar(&opts.texts, "texts", false, "print the texts that the region keeps for it")
	cmd.Flags().StringVar(&opts.match, "match", "", "check that this `file` is a recorded text; - is standard input")
	cmd.MarkFlagsMutuallyExclusive("texts", "match")
	return cmd
}

// runOnProofs handles --texts and --match.
func (opts *logShowOptions) runOnProofs(cmd *cobra.Command, name string) error {
	region, call, err := opts.findCall(cmd, name)
	if err != nil {
		return err
	}
	defer region.Close()

	if opts.texts {
		return opts.showTexts(cmd, region, calllog.Proofs(call))
	}

	local, err := callview.OpenLocal(cmd)
	if err != nil {
		return err
	}

	text, err := cli.ReadInput(cmd, opts.match, agentcli.EventBytesMax, "text", "name the file with the text")
	if err != nil {
		return err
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
	if call.Digest == "" {
		return nil, nil, errors.New("the call is not in the ledger: `bizra status --verbose` says what waits")
	}

	region, err := opts.RegionOf(cmd, from)
	return region, call, err
}

func (opts *logShowOptions) run(cmd *cobra.Command, from callview.Source, c *wire.Call) error {
	one := []wire.Call{*c}
	opts.AddCommands(cmd, from, one)
	s := &shownCall{
		Details: calllog.Details{Call: &one[0], AttestedBy: []string{}},
		node:    opts.FlagText(),
		pinned:  opts.UsesLogin(),
		width:   terminal.Width(cmd.OutOrStdout()),
	}
	if l, ok := from.(*calllog.Log); ok {
		// The suggested commands need --node if they would otherwise not reach the ledger of this machine's calls.
		usual, err := opts.Targets()
		usesDefault := err == nil && !opts.WantsRegion()
		if usesDefault && !slices.Contains(l.Home.Nodes(), usual[0]) {
			s.node = " --node " + format.Shell(strings.Join(l.Home.Nodes(), ","))
		}
		if err := s.AddRecord(l); err != nil {
			return err
		}
	}

	if region, err := opts.RegionOf(cmd, from); err == nil {
		defer region.Close()
		s.AddAttestation(cmd.Context(), region)
	}
	return cli.Show(cmd, s, s.writeTo)
}

// shownCall is the output of `bizra log show`.
type shownCall struct {
	calllog.Details
	width  int    // of the terminal; 0 if there is none
	node   string // the option --node for the suggested commands, or ""
	pinned bool   // a login has the document for `bizra verify`
}

// times returns when the call ran, and when it was recorded.
func (s *shownCall) times() string {
	long := func(text string) string { return describe.LocalTime(text).Format("2006-01-02 15:04:05 MST") }
	switch {
	case s.Claimed != "":
		return "recorded " + long(s.RecordedAt) + "; the agent claims " + long(s.Claimed) + ", which is not plausible"
	case s.RecordedAt != "":
		return long(s.At) + "; recorded " + long(s.RecordedAt)
	}
	return long(s.At)
}

// shownLabels is the width of the column of labels.
const shownLabels = 9 + len(terminal.ColumnGap)

func (s *shownCall) writeTo(w io.Writer) {
	// line prints a text beside its label, or nothing if the text is empty.
	line := func(name, format string, args ...any) {
		text := terminal.Escape(fmt.Sprintf(format, args...))
		lines := []string{text}
		// A command must stay whole.
		if s.width > 0 && !strings.HasPrefix(text, "bizra ") {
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

	line("call", "%s, %s", s.ID, s.times())
	line("agent", "%s, for %s", s.AgentID, cmp.Or(s.Person, "-"))
	line("subagent", "%s", s.Subagent)
	line("folder", "%s", format.Tilde(s.Dir))
	line("tool", "%s", s.Tool)
	line("input", "%s", cmp.Or(string(s.Input), s.Arguments, s.shellCommand()))
	line("purpose", "%s", s.Description)
	s.writeModel(line)
	source := ""
	// Without a record, the guard of this machine has not seen the call.
	if s.Record == nil {
		source = ", as the agent claims or the region found"
	}

	for i, e := range s.Effects {
		name := "effects"
		if i > 0 {
			name = " "
		}
		line(name, "%s%s", describe.Does(e), source)
	}

	if s.Targets.Rated() {
		line("snr", "%v (measured on the agent's machine)", s.Targets)
	}
	// The signed counts do not tell a pattern from a target, so the call's own targets may all be harmless.
	if s.Targets.Noise > 0 {
		line(" ", "if the session has read a reported injection, that counts as one such target")
	}

	line("declared", "%s", s.Declared)
	line("version", "%s", s.Definition)
	line("decision", "%s", describe.Outcome(s.Call))
	line("rule", "%s", describe.RulesOf(s.Call))
	line("cleared", "%s", describe.Cleared(s.Call))
	line("amounts", "%s", describe.Amounts(s.Call))
	line("matched", "%s", s.Part)
	line("message", "%s", s.Message)
	s.writeApproval(line)
	s.writeResult(line)
	s.writeProof(line)
}

// shellCommand returns the command of a shell call. For other tools, Command is only a summary.
func (s *shownCall) shellCommand() string {
	if wire.IsShell(s.Tool) {
		return s.Command
	}
	return ""
}

func (s *shownCall) writeApproval(line terminal.LineFunc) {
	switch {
	case s.Decision == wire.CallRejected:
		line("approval", "rejected by %s", cmp.Or(s.ApprovedBy, s.Approver, "a person"))
		line("reason", "%s", s.Reason)
	case s.Decision == wire.CallExpired:
		line("approval", "none: nobody decided in time")
	case s.Approver == outcome.ApprovalClick:
		line("approval", "not signed: the agent CLI reported that the call ran after its question")
	case s.Standing:
		line("approval", "standing, for this rule and project: signed by %s with key %s",
			cmp.Or(s.ApprovedBy, "an approver"), s.Approver)
	case s.Approver == outcome.ApprovalSigned:
		line("approval", "signed")
	case s.ApprovedBy != "":
		line("approval", "signed by %s with key %s", s.ApprovedBy, s.Approver)
	case s.Approver != "":
		line("approval", "signed by %s", s.Approver)
	case s.Approve != "":
		line("approval", "none yet: bizra approve %s", s.Approve)
	case s.Decision == wire.CallAsked:
		line("approval", "a later attempt of this call has the answer")
	case s.Decision == wire.CallPending:
		line("approval", "none yet: the agent CLI asks its user")
	}
}

func (s *shownCall) writeResult(line terminal.LineFunc) {
	switch s.Result {
	case "":
	case store.ResultRefused:
		line("result", "did not run: a person refused it in the agent CLI")
	case store.ResultBlocked:
		line("result", "did not run: the agent CLI refused it")
	case store.ResultUnknown:
		line("result", "not reported")
	default:
		took := ""
		if s.TookMillis > 0 || s.Record != nil {
			took = fmt.Sprint(" after ", time.Duration(s.TookMillis)*time.Millisecond)
		}
		line("result", "%s%s", s.Result, took)
	}
}

func (s *shownCall) writeModel(line terminal.LineFunc) {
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

	answer := s.Response
	if answer == nil {
		return
	}

	line("tokens", "%s", describe.Usage(answer))
	if answer.FirstTokenMillis != nil {
		line("latency", "%v to the first token", time.Duration(*answer.FirstTokenMillis)*time.Millisecond)
	}

	faults := []string{s.Failure}
	if answer.Interrupted {
		faults = append(faults, "interrupted")
	}
	if answer.Cut {
		faults = append(faults, "cut by a limit of tokens")
	}
	if answer.BadArguments {
		faults = append(faults, "a tool call has invalid arguments")
	}

	// An empty failure sorts first, and leaves only a separator to trim.
	slices.Sort(faults)
	line("faults", "%s", strings.TrimPrefix(strings.Join(faults, "; "), "; "))
	line("receipt", "%s", answer.Receipt)

	// Only this machine has the salts.
	if answer.Request.Ref != "" && s.Record != nil {
		line("request", "bizra log show %s --match request.json", s.ID)
		line("answer", "bizra log show %s --match answer.txt", s.ID)
	}
}

func (s *shownCall) writeProof(line terminal.LineFunc) {
	if s.Entry == nil && s.Lost {
		line("ledger",
			"MISSING in the ledger, and it does not wait: somebody invented or changed the call in the log, "+
				"or its proof was lost in a crash")
		return
	}
	if s.Entry == nil {
		line("ledger", "not in the ledger: `bizra status --verbose` says what waits")
		return
	}

	line("session", "%s", s.Session)
	if s.Earlier {
		line("ledger", "entry %d of an earlier ledger, which the region of your records does not have", *s.Entry)
		line("log", "not checked: there is no proof to compare it with")
		return
	}

	line("ledger", "entry %d", *s.Entry)
	line("log", "%s", s.Log)
	line("rules", "%s", s.Rules)
	switch {
	case s.Attested && s.Regions > 1:
		line("attested", "by %d of %d regions: %s", len(s.AttestedBy), s.Regions, strings.Join(s.AttestedBy, ", "))
	case s.Regions == 1:
		line("attested", "by nobody else: only this region keeps it, so its owner could rewrite it")
	case s.Regions > 1 && !s.Pruned:
		line("attested", "not yet by other regions")
	}

	proof := cmp.Or(s.ResponseDigest, s.Digest)
	if s.Pruned {
		proof = strconv.FormatInt(*s.Entry, 10) // the archive has no search by digest
	}

	line("verify", "bizra bundle %s%s --wait --out call.json", proof, s.node)
	commands, warning := trust.VerifyCommands("call.json", s.Document, s.node)
	if s.pinned {
		commands = []string{"bizra verify call.json" + s.node}
		warning = ""
	}
	for _, command := range commands {
		line(" ", "%s", command)
	}

	if warning != "" {
		line(" ", "# %s", warning)
	}

	// Only the agent's machine has the command; the region may have texts beside the proof.
	if s.Command == "" {
		line("texts", "bizra log show --texts %s%s", s.Digest, s.node)
	}
}

// shownText is a text in the output of `bizra log show --texts --json`.
type shownText struct {
	SHA256 string `json:"sha256"` // digest of salt and text, as in the envelope
	Salt   string `json:"salt"`
	Text   string `json:"text"`
}

// showTexts prints the texts that the region keeps beside some proofs.
func (opts *logShowOptions) showTexts(cmd *cobra.Command, region *client.Client, proofs []string) error {
	var texts []attachment.Text
	for _, proof := range proofs {
		found, err := region.Attachments(cmd.Context(), proof, opts.Token)
		if err != nil {
			return target.IfNotFound(err, "the region has no entry of a proof %s", proof)
		}
		texts = append(texts, found...)
	}

	shown := make([]shownText, len(texts))
	for i := range texts {
		shown[i] = shownText{fmt.Sprintf("%x", texts[i].Sum()), fmt.Sprintf("%x", texts[i].Salt), texts[i].Text}
	}

	return cli.Show(cmd, shown, func(w io.Writer) {
		if len(shown) == 0 {
			fmt.Fprintln(w, "none: there were none, or they were erased")
		}
		for _, t := range shown {
			fmt.Fprintf(w, "%s\n  %q\n", t.SHA256, t.Text)
		}
	})
}
