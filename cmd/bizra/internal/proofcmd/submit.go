// Package proofcmd implements the commands that sign, submit and verify proofs: `bizra keygen`, `bizra session`,
// `bizra submit`, `bizra bundle` and `bizra verify`.
package proofcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/finality"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/predict"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/internal/usertext"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect/login"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/userfile"
)

type submitOptions struct {
	submissionOptions
}

// NewCmdSubmit returns `bizra submit`.
func NewCmdSubmit() *cobra.Command {
	opts := &submitOptions{}
	cmd := &cobra.Command{
		Use:   "submit [FILE|-]",
		Short: "Submit tool calls, payloads or signed proofs from JSON",
		Long: `Read JSON objects from FILE or standard input, submit them as Proof-Carrying Inference (PCI) proofs, and
print a receipt for each. In a terminal, the receipt shows the result of each check. When output is
redirected or --json is set, it is a single line of JSON. To submit a call without writing JSON, use
"bizra session step".

Each object is one of the following:

  - A tool call, {"session": …, "tool": …, "input": {…}}, which is signed with --key but never run.
    The first call opens the session. Set "previous" to "done" or "failed" to report the result of the
    previous call. Send {"session": …, "to": "terminated"} to end the session. Your directories, and
    any effects that depend on local files, are added automatically.
  - A bare payload, {"action": …, "data": {…}}, which is signed with --key. policy_hash is filled in,
    as are data.region and state_hash if the action requires them.
  - A signed envelope, which is sent unchanged. Resubmitting an envelope is idempotent and returns the
    same receipt.

See docs/spec/protocol.md for the available actions and their data.

Because the ledger is permanent and mirrored by other regions, free text (reasons, inputs, directories
and descriptions) is replaced with a digest and sent as an attachment. The region stores attachments
until an operator runs "bizra ledger erase". With --attachments none, the text is not sent. With
--attachments plain, it stays in the envelope and can never be erased.

A step without state_hash follows the previous step of the same session in the input. These steps are
sent in batches of up to 512. If one is denied, the remaining steps are re-signed on top of the last
accepted step. The next step inherits the denied step's "previous" and "tier", and the result of the
denied call is discarded. --sign-only assumes that every step is accepted, and its output must be
submitted within two minutes.

The exit code is 3 if a proof is denied, and 1 if a proof is undecided or is not attested in time.`,
		Example: `  echo '{"session":"s1","tool":"Bash","input":{"command":"go test"}}' | bizra submit --key agent.key
  echo '{"session":"s1","previous":"done","to":"terminated"}' | bizra submit --key agent.key
  bizra submit --key agent.key --agent-id builder steps.ndjson
  bizra submit --key agent.key --wait attested steps.ndjson
  bizra submit --key agent.key --sign-only step.json > signed.ndjson
  bizra submit --node /ip4/127.0.0.1/tcp/4420/p2p/12D3KooW… --key agent.key signed.ndjson`,
		Args: cli.OptionalArg("one file"),
		RunE: opts.run,
	}

	opts.addSubmitFlags(cmd)
	cmd.Flags().BoolVar(&opts.signOnly, "sign-only", false,
		"print the signed envelopes and their attachments without submitting them")
	return cmd
}

// submissionOptions are shared by the commands that print receipts.
type submissionOptions struct {
	signing.AgentOptions
	finality.WaitOptions

	attachments string
	federation  string
	signOnly    bool // only `bizra submit` has this flag
}

// addSubmitFlags adds the flags that [submissionOptions.newSubmission] reads.
func (opts *submissionOptions) addSubmitFlags(cmd *cobra.Command) {
	opts.AddSignerFlags(cmd)
	opts.AddWaitFlags(cmd)
	opts.AddNodeFlag(cmd)
	cmd.Flags().StringVar(&opts.attachments, "attachments", client.AttachmentsBeside,
		"how to send free text: beside (as an attachment), none (not sent) or plain (in the envelope)")
	option.Restrict(cmd, "attachments", &opts.attachments,
		"must be beside, none or plain",
		option.OneOf(client.AttachmentsBeside, client.AttachmentsNone, client.AttachmentsPlain))
	cmd.Flags().StringVar(&opts.federation, "federation", "",
		"path to the current federation document (default: fetch it from the node)")
}

func (opts *submitOptions) run(cmd *cobra.Command, args []string) (err error) {
	path := "-"
	if len(args) > 0 {
		path = args[0]
	}

	size := int64(terminal.SizeUnknown)
	switch info, err := os.Stat(path); {
	case path == "-":
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("file %s not found: specify a file with one proof per line, or - for standard input", path)
	case err == nil && info.IsDir():
		return fmt.Errorf("%s is a directory: specify a file with one proof per line", path)
	case err == nil:
		size = info.Size()
	}

	in, err := cli.OpenInput(cmd, path)
	if err != nil {
		return fmt.Errorf("failed to open the proofs file: %w", err)
	}
	defer in.Close()

	sub, err := opts.newSubmission(cmd)
	if err != nil {
		return err
	}

	// On a terminal, the receipts show the progress.
	if out, isFile := terminal.File(sub.out); !isFile || !terminal.IsTerminal(out) {
		sub.bar = terminal.NewProgress(cmd.ErrOrStderr(), "submitting", size, true)
	}

	err = sub.run(cmd.Context(), usertext.NewReader(in))
	sub.bar.Finish()
	settleErr := sub.settle(cmd.Context())
	return cmp.Or(err, settleErr, sub.overallError())
}

// submission is one run of a command that submits proofs. It counts and prints the results of its batch.
type submission struct {
	client.Batch
	region  *client.Client // nil if only --federation is needed
	out     io.Writer
	request string // name of the latest request for approval

	person *receiptPrinter // nil if the receipts are JSON
	bar    *terminal.Progress

	until *finality.Waiter
	held  []client.BatchResult // outcomes to print when they are attested

	sent, refused, undecided int
	first                    error // first error of a proof
}

// run submits an input. Its errors name the options that help.
func (s *submission) run(ctx context.Context, in io.Reader) error {
	err := s.Read(ctx, in, func(n int, offset int64) {
		s.bar.Set(offset)
		if s.person != nil {
			s.person.brief = n > 1
		}
	})

	switch item, _ := errors.AsType[*client.BatchItemError](err); {
	case errors.Is(err, client.ErrNoKey):
		return usage.Errorf("%w: specify your key with --key", err)
	case errors.Is(err, client.ErrOffline):
		return usage.Errorf("%w: set state_hash in the payload, or omit --federation to fetch it from the node",
			err)
	case errors.Is(err, client.ErrNoProof):
		item.Err = userfile.ParseError("it", item.Text, userfile.Proof, item.Err)
	}

	return err
}

// recordOutcome counts an outcome and prints it. If the command waits for attestation, it prints it later.
func (s *submission) recordOutcome(ctx context.Context, result client.BatchResult) error {
	if s.SignOnly {
		_, err := fmt.Fprintf(s.out, "%s\n", result.Submission)
		return err
	}

	s.sent++
	if err := result.Err(); err != nil {
		if result.Receipt == nil && result.Problem.Code == nil {
			s.undecided++
		} else {
			s.refused++
		}
		if s.first == nil && userfile.IsReformattedProof(result.Submission) {
			err = fmt.Errorf("the signature does not match: %w", userfile.ErrReformatted)
		}
		s.first = cmp.Or(s.first, err)
	}

	if !s.until.Waits() {
		return s.print(result)
	}

	s.held = append(s.held, result)
	if len(s.held) >= wire.BatchLinesMax {
		return s.settle(ctx)
	}
	return nil
}

func (s *submission) print(o client.BatchResult) error {
	if s.person != nil {
		return s.person.write(o.ProofResult, o.Submission)
	}

	if o.Receipt != nil && o.Receipt.Verdict == outcome.Held {
		signed, _, _ := attachment.Split(o.Submission)
		if proof, err := pci.Decode(signed); err == nil {
			s.request = requestName(o.Receipt, proof)
		}
	}
	return json.NewEncoder(s.out).Encode(o.ProofResult)
}

// settle waits until all outcomes in held are attested, and prints them.
func (s *submission) settle(ctx context.Context) error {
	var receipts []*outcome.Receipt
	for _, o := range s.held {
		if o.Receipt != nil {
			receipts = append(receipts, o.Receipt)
		}
	}
	s.until.AwaitAll(ctx, s.region, receipts)

	var err error
	for _, o := range s.held {
		err = errors.Join(err, s.print(o))
	}

	s.held = nil
	return err
}

// overallError returns the error of the whole run, or nil if all proofs were accepted.
func (s *submission) overallError() error {
	switch {
	case s.undecided > 0:
		return fmt.Errorf("no decision on %d of %s; first error: %w",
			s.undecided, format.Count(s.sent, "proof", "proofs"), s.first)
	case errors.Is(s.first, userfile.ErrReformatted):
		return fmt.Errorf("the region %w %s: %w", cli.ErrDenied, format.Count(s.refused, "proof", "proofs"), s.first)
	case s.refused > 0 && s.person != nil && !s.person.brief:
		return cli.ErrDeniedSilently // the receipt has said why
	case s.refused > 0 && s.sent == 1 && s.person != nil:
		return fmt.Errorf("the proof was %w", cli.ErrDenied)
	case s.request != "" && s.sent == 1:
		return fmt.Errorf("the call is %w until an approver runs `bizra approve %s`", cli.ErrHeld, s.request)
	case s.refused > 0 && s.sent == 1:
		return fmt.Errorf("the proof was %w: %w", cli.ErrDenied, s.first)
	case s.refused > 0 && s.person != nil:
		return fmt.Errorf("the region %w %d of %d proofs", cli.ErrDenied, s.refused, s.sent)
	case s.refused > 0:
		return fmt.Errorf("the region %w %d of %d proofs; first reason: %w", cli.ErrDenied, s.refused, s.sent, s.first)
	}
	return s.until.Err
}

// newSubmission prepares a run of submit. The form of --node decides whether it uses HTTP or libp2p.
// options has pairs of an envelope's field and the option that sets it.
func (opts *submissionOptions) newSubmission(cmd *cobra.Command, options ...string) (*submission, error) {
	signer, err := opts.Signer()
	if err != nil {
		return nil, err
	}
	signer.Attachments = opts.attachments

	sub := &submission{
		Batch: client.Batch{Sender: signer, SignOnly: opts.signOnly},
		out:   cmd.OutOrStdout(),
		bar:   &terminal.Progress{},
		until: opts.Waiter(cmd),
	}

	opts.RetryFor = sub.until.Timeout
	sub.Report = func(o client.BatchResult) error { return sub.recordOutcome(cmd.Context(), o) }
	if !cli.WantsJSON(cmd) {
		sub.person = newReceiptPrinter(cmd, options...)
	}

	doc, err := trust.ReadDocument(opts.federation)
	if err != nil {
		return nil, err
	}
	if doc != nil {
		sub.Known = &client.Context{
			PolicyHash: doc.Constitution.PolicyHash(),
			Document:   fmt.Sprintf("%x", doc.Digest()),
			Labels:     doc.Constitution.Labels,
			Tools:      doc.Constitution.Tools,
		}
		if len(doc.Regions) == 1 {
			sub.Known.Region = doc.Regions[0].Name
		}
	}

	predict.Attach(&sub.Sender, func() (*lint.Active, error) {
		if doc != nil && sub.SignOnly {
			return &lint.Active{Constitution: &doc.Constitution, Region: &constitution.Layer{}}, nil
		}
		return lint.Fetch(cmd.Context(), sub.region)
	})

	nodes, err := opts.Targets()
	if err != nil {
		return nil, err
	}

	// With --sign-only and a document, no node needs to respond. An HTTP client connects only if a payload needs it.
	offline := sub.SignOnly && sub.Known != nil
	switch {
	case target.IsMultiaddr(nodes) && offline:
	case target.IsMultiaddr(nodes), offline:
		sub.region, err = opts.Dial(cmd, target.SubmitRetriesMax)
	default:
		sub.region, err = opts.DialChecked(cmd)
	}

	// A nil client must not become an interface that is not nil.
	if sub.region != nil {
		sub.Region = sub.region
	}
	if err == nil && !offline {
		sub.Sender, err = signing.CompleteSender(cmd, sub.region, sub.Sender)
	}

	// A reader can still submit envelopes that others have signed.
	if errors.Is(err, login.ErrNoAgent) && cmd.Name() == "submit" {
		return sub, nil
	}
	return sub, err
}
