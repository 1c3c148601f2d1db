package proofcmd

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

const receiptHelp = `In a terminal, the receipt shows the result of each check. When output is
redirected or --json is set, it is a single line of JSON. The exit code is 3 if the proof is denied
or held.`

func newCmdSessionOpen() *cobra.Command {
	opts := &submissionOptions{}
	cmd := &cobra.Command{
		Use:   "open SESSION",
		Short: "Open a session with a signed proof",
		Args:  cli.ExactArgs("a session"),
		Long: "Sign and submit a proof that opens a session. This is optional, because the first\n\"bizra session " +
			"step\" opens the session automatically.\n\n" + receiptHelp,
		Example: "  bizra keygen --out agent.key\n  bizra session open trip-1 --key agent.key",
		RunE: opts.withStepSigner(func(cmd *cobra.Command, s *submission, id string) error {
			p, err := client.OpenPayload(id)
			if err != nil {
				return err
			}
			return s.Submit(cmd.Context(), p)
		}),
	}

	opts.addSubmitFlags(cmd)
	return cmd
}

type sessionStepOptions struct {
	submissionOptions

	description string
	command     string
	tool        string
	args        string
	amounts     []string
	ask         bool
	effect      []string
	resource    string
	to          string
	previous    string
	tier        string
}

func newCmdSessionStep() *cobra.Command {
	opts := &sessionStepOptions{}
	cmd := &cobra.Command{
		Use:   "step SESSION",
		Short: "Submit a tool call as a signed proof",
		Args:  cli.ExactArgs("a session"),
		Long: `Sign and submit a tool call that an agent is about to make. The call is evaluated but never run. Specify
either --command, or --tool with --args. The first accepted call opens the session and sets its budget
from --tier.

The region analyzes the input and applies the FATE, budget and license gates. Effects that depend on
local files are detected on this machine, as in "bizra check". For an unrecognized tool, declare the
effects with --effects.

Use --previous to report the result of the previous call, which is otherwise recorded as "not reported".
If the step is denied, pass --previous again with the next step. Use --to terminated to end the session
from any state.

With --ask, the call is held until an approver runs "bizra approve". The same command is then allowed
once.

` + receiptHelp,
		Example: `  bizra session step build-17 --command 'go test ./...' --tier micro
  bizra session step build-17 --previous failed --command 'git diff' --wait attested
  bizra session step build-17 --command 'make train' --description 'Train a model' --resource gpu=2
  bizra session step order-42 --tool refund --args '{"amount":900}' --ask
  bizra session step build-17 --previous done --to terminated`,
		RunE: opts.withStepSigner(opts.run),
	}

	cmd.Flags().SortFlags = false
	opts.addCallFlags(cmd)
	cmd.Flags().StringVar(&opts.previous, "previous", "", "`result` of the previous call: done or failed")
	option.Restrict(cmd, "previous", &opts.previous, "must be done or failed",
		option.OneOf(string(session.ResultDone), string(session.ResultFailed)))
	cmd.Flags().StringVar(&opts.tier, "tier", "",
		"budget `tier` for a new session: "+budget.TierNames+" (default: "+budget.DefaultTier.String()+")")
	option.Restrict(cmd, "tier", &opts.tier, "must be "+budget.TierNames, func(name string) bool {
		_, ok := budget.ParseTier(name)
		return ok
	})
	cmd.Flags().StringVar(&opts.resource, "resource", "",
		"licensed resource that the step requires, as `NAME=UNITS`, such as gpu=2")
	cmd.Flags().StringVar(&opts.to, "to", "", "move the session to this `state`, such as terminated, instead of "+
		"making a call")
	option.Restrict(cmd, "to", &opts.to,
		"must be active, computing, validated, committed, suspended, resumed, failed, recovered or terminated",
		func(name string) bool {
			to, ok := session.ParseState(name)
			return ok && to != session.Init
		})
	opts.addSubmitFlags(cmd)
	return cmd
}

func (opts *sessionStepOptions) addCallFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&opts.command, "command", "", "shell command to submit")
	cmd.Flags().StringVar(&opts.tool, "tool", "",
		"tool `name`, stored permanently in the ledger (default with --command: Bash)")
	cmd.Flags().StringVar(&opts.args, "args", "", "tool arguments, as a `JSON` object")
	cmd.Flags().StringVar(&opts.description, "description", "", "description of the step's purpose")
	cmd.Flags().StringArrayVar(&opts.effect, "effects", nil,
		"effect of the call, as `DOES:WHAT:WHERE`, such as write:files:project; can be repeated")
	cmd.Flags().StringArrayVar(&opts.amounts, "amount", nil,
		"argument that counts toward a limit, as `NAME=NUMBER`, for use with --attachments none; can be repeated")
	cmd.Flags().BoolVar(&opts.ask, "ask", false, "request approval for the step, or use an approval that was already "+
		"granted")
}

// withStepSigner returns the RunE of a command that signs proofs for the session in its argument.
func (opts *submissionOptions) withStepSigner(
	submit func(cmd *cobra.Command, s *submission, id string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		const keyHelp = "specify the agent's key file, create one with `bizra keygen --out agent.key`, " +
			"or use the login that `bizra dev` prints"
		if err := opts.RequireKey(cmd, keyHelp); err != nil {
			return err
		}

		s, err := opts.newSubmission(cmd, adviceInFlags()...)
		if err != nil {
			return err
		}

		submitErr := submit(cmd, s, args[0])
		settleErr := s.settle(cmd.Context())
		return cmp.Or(submitErr, settleErr, s.overallError())
	}
}

// adviceInFlags returns pairs of a region's advice, which names fields of an envelope, and the same advice in terms of
// flags. A longer text comes before one that it begins with.
func adviceInFlags() []string {
	return []string{
		"Include data.request to send the call to its approvers. " +
			"After they have signed approval.grant, retry the call with its ID in data.approval instead.",
		"To request approval, rerun the command with --ask.",
		"retry the call with the receipt's call field in data.approval, and without data.request.",
		"rerun this command.",

		"Send data.input. If you send it", "Remove --attachments none, and pass --args. If you send the input",
		"data.input", "--args",
		"data.effects", "--effects",
		"data.amounts", "--amount",
		"data.previous", "--previous",
		"data.tier", "--tier",
		"data.tool", "--tool",
		"data.to", "--to",
		"data.resource", "--resource",
		"metadata.snr_score", "--snr",
		"metadata.ihsan_score", "--ihsan",
	}
}

func (opts *sessionStepOptions) run(cmd *cobra.Command, sub *submission, id string) error {
	action, err := opts.buildAction()
	if err != nil {
		return err
	}

	to, given := session.ParseState(opts.to)
	if !given {
		to = session.Computing
	}
	if to == session.Computing && action.Tool == "" {
		return usage.Errorf("specify the call with --command or with --tool and --args, or end the session with --to " +
			"terminated")
	}

	if opts.ask {
		if action, err = sub.requestOrApprove(cmd, action); err != nil {
			return err
		}
	}
	return sub.submitStep(cmd, action, id, to)
}

// submitStep submits a step. If the step's approval no longer covers the call, submitStep requests a new one, and
// prints only the receipt of that request.
func (s *submission) submitStep(cmd *cobra.Command, action client.Action, id string, to session.State) error {
	payload, err := action.Transition(id, to)
	if err != nil {
		return err
	}

	isRenewed := false
	s.Report = func(result client.BatchResult) error {
		if action, isRenewed = action.RenewRequest(result.Receipt); isRenewed {
			return nil
		}
		return s.recordOutcome(cmd.Context(), result)
	}
	if err := s.Submit(cmd.Context(), payload); err != nil || !isRenewed {
		return err
	}

	cli.Note(cmd, "The approval no longer covers this call, so the call requires a new one.")
	return s.submitStep(cmd, action, id, to)
}

// requestOrApprove returns the action with its approval if it has one, and otherwise with a request for approval.
func (s *submission) requestOrApprove(cmd *cobra.Command, a client.Action) (client.Action, error) {
	a, request, err := s.region.WithApproval(cmd.Context(), a, s.Sender)
	if err == nil && request.Reason != "" {
		cli.Note(cmd, "%s rejected this call: %s",
			terminal.Escape(cmp.Or(request.ApprovedBy, request.Approver)), terminal.Escape(request.Reason))
	}
	return a, err
}

// buildAction returns the action that the command line describes.
func (opts *sessionStepOptions) buildAction() (client.Action, error) {
	action := client.Action{
		Tool:        opts.tool,
		Description: opts.description,
		Previous:    session.Result(opts.previous),
		Tier:        opts.tier,
	}
	if opts.command != "" {
		action.Tool = cmp.Or(action.Tool, "Bash")
		action.Input = map[string]string{"command": opts.command}
	}

	for _, text := range opts.effect {
		// Missing parts are empty, and Validate decides whether they may be.
		parts := slices.Concat(strings.SplitN(text, ":", 3), []string{"", ""})
		e := effect.Effect{Does: effect.Verb(parts[0]), What: effect.Noun(parts[1]), Where: effect.Place(parts[2])}
		if err := e.Validate(); err != nil {
			return action, usage.Errorf("invalid --effects %q: must be DOES:WHAT:WHERE, such as write:files:project: "+
				"%w",
				text, err)
		}
		action.Effects = append(action.Effects, e)
	}

	if action.Effects != nil && opts.command != "" {
		return action, usage.Errorf("--effects cannot be used with --command, whose effects are detected automatically")
	}
	if text := opts.resource; text != "" {
		name, units, _ := strings.Cut(text, "=")
		_, known := market.ParseResource(name)
		n, err := strconv.ParseInt(units, 10, 64)
		if !known || err != nil || n < 1 {
			return action, usage.Errorf("invalid --resource %q: must be NAME=UNITS, such as gpu=2; NAME: %s",
				text, option.ResourceRule())
		}
		action.Resource = name
		action.Units = n
	}

	err := opts.addCall(&action)
	return action, err
}

// addCall gives an action the arguments and amounts of the command line.
func (opts *sessionStepOptions) addCall(action *client.Action) error {
	// A tool without --args has empty arguments, as in `bizra check`.
	if opts.args != "" || (opts.tool != "" && opts.command == "") {
		if action.Input != nil {
			return usage.Errorf("--args cannot be used with --command")
		}

		args, err := pci.Parse([]byte(cmp.Or(opts.args, "{}")), pci.Limits{BytesMax: pci.UnsignedBytesMax})
		if err != nil || args.Kind() != pci.ObjectKind {
			return usage.Errorf(`--args must be a JSON object, such as '{"amount":900}'`)
		}
		action.Input = args
	}

	action.Amounts = map[string]int64{}
	for _, text := range opts.amounts {
		name, digits, _ := strings.Cut(text, "=")
		number, err := strconv.ParseFloat(digits, 64)
		inRange := number >= 0 && number <= effect.AmountMax/effect.AmountUnit
		if name == "" || err != nil || !inRange {
			return usage.Errorf("invalid --amount %q: must be NAME=NUMBER, such as amount=19.99, with a value "+
				"between 0 and %s",
				text, effect.FormatAmount(effect.AmountMax))
		}
		action.Amounts[name] = int64(math.Round(number * effect.AmountUnit))
	}
	return nil
}
