package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/market"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

const receiptHelp = `In a terminal, the receipt shows the way through the gates. Otherwise, and with --json, it is one
line of JSON. The exit code is 3 if the proof was denied.`

func newSessionOpenCommand() *cobra.Command {
	opts := &submissionOptions{}
	cmd := &cobra.Command{
		Use:   "open SESSION",
		Short: "Open a session with a signed proof",
		Args:  takes("a session"),
		Long: "open signs a proof that opens a session, and submits it. " +
			"\"bizra session step\" then adds steps.\n\n" + receiptHelp,
		Example: "  bizra keygen --out agent.key\n  bizra session open trip-1 --key agent.key",
		RunE: opts.signsSteps(func(cmd *cobra.Command, s *submission, id string) error {
			p, err := client.Opening(id)
			if err != nil {
				return err
			}
			return s.Submit(cmd.Context(), p, false)
		}),
	}

	opts.addSubmitFlags(cmd)
	return cmd
}

type sessionStepOptions struct {
	submissionOptions

	description   string
	command       string
	operation     string
	input         string
	tool          string
	args          string
	amounts       []string
	ask           bool
	operationType string
	effect        []string
	task          string
	tokens        int64
	resource      string
	approverKey   string
	approve       bool
	to            string
	via           []string
}

func newSessionStepCommand() *cobra.Command {
	opts := &sessionStepOptions{}
	cmd := &cobra.Command{
		Use:   "step SESSION",
		Short: "Submit a step of a session to the gates, as a signed proof",
		Args:  takes("a session"),
		Long: `step describes what an agent is about to do, signs that as a transition of the session, and submits it.
It does not run anything.

The region judges the step: first the scores that the agent claims, then the rules, FATE, the budget and the license.
FATE needs a complete description: --description, and either --command or --operation with --input.

The rules judge the effects that the step claims. Those of a command are derived from it. For another operation, name
them with --effect, or say --type read. Otherwise they are signed as unknown.

With --ask, the step is denied until a person approves it with "bizra approve". Then the same command is accepted once.
step evaluates no conditions, so a rule with "when" applies to every call that it selects.

Work happens in the state computing. Without --to, the step leads the session there, through the states on the way.
Earlier work is first recorded as validated. To record that it failed, or to end the session, use --to failed or --to
terminated.

` + receiptHelp,
		Example: `  bizra session step s1 --key agent.key --command 'go test ./...' --description 'Run the tests'
  bizra session step s1 --key agent.key --operation find_hotel --input Lisbon --description 'Find a room' \
      --task analyze --tokens 1200 --wait attested
  bizra session step s1 --key agent.key --command 'make train' --description 'Train a model' --resource gpu=2
  bizra session step s1 --key agent.key --command 'npm publish' --description 'Release 1.2' \
      --approver-key operators/a.key
  bizra session step s1 --key agent.key --tool refund --args '{"amount":900}' --amount amount=900 \
      --effect send:money:remote --description 'Refund the sofa' --ask
  bizra session step s1 --key agent.key --to failed
  bizra session step s1 --key agent.key --via recovered --via active --to terminated`,
		RunE: opts.signsSteps(opts.run),
	}

	cmd.Flags().SortFlags = false
	cmd.Flags().StringVar(&opts.description, "description", "", "what the step is for")
	cmd.Flags().StringVar(&opts.command, "command", "", "shell command of the step; its effects are derived from it")
	cmd.Flags().StringVar(&opts.operation, "operation", "",
		"name of the operation; it stays in the ledger for ever (default with --command: run_command)")
	cmd.Flags().StringVar(&opts.input, "input", "", "what the operation works on")
	opts.addCallFlags(cmd)
	cmd.Flags().StringVar(&opts.operationType, "type", "", "read, write, delete, send or execute (default: execute)")
	cmd.Flags().StringArrayVar(&opts.effect, "effect", nil,
		"`DOES:WHAT:WHERE`, such as write:files:project; may be repeated")
	cmd.Flags().StringVar(&opts.task, "task", "transform", "kind of task, which chooses the tier of the budget")
	restrict(cmd, "task", &opts.task, "it must be one of "+budget.TaskNames(),
		func(name string) bool {
			_, ok := budget.ParseTask(name)
			return ok
		})
	cmd.Flags().Int64Var(&opts.tokens, "tokens", 0, "tokens to charge to the budget")
	restrict(cmd, "tokens", &opts.tokens, "it must not be negative", atLeast[int64](0))
	cmd.Flags().StringVar(&opts.resource, "resource", "",
		"`NAME=UNITS` that the step needs a license for, such as gpu=2")
	cmd.Flags().StringVar(&opts.approverKey, "approver-key", "",
		"key `file` of an operator or approver who approves this step once, if a rule asks for a person")
	cmd.Flags().BoolVar(&opts.approve, "approve", false, "like --approver-key, with the operator key of your login")
	cmd.Flags().StringVar(&opts.to, "to", "", "take exactly one step, to this `state`")
	restrict(cmd, "to", &opts.to,
		"it must be active, computing, validated, committed, suspended, resumed, failed, recovered or terminated",
		func(name string) bool {
			to, ok := session.ParseState(name)
			return ok && to != session.Init
		})
	cmd.Flags().StringArrayVar(&opts.via, "via", nil,
		"with --to: a `state` to pass through, which is active, committed, recovered or resumed; may be given twice")
	opts.addSubmitFlags(cmd)
	return cmd
}

func (opts *sessionStepOptions) addCallFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&opts.tool, "tool", "", "`name` by which rules select the step; also the default operation")
	cmd.Flags().StringVar(&opts.args, "args", "", "arguments of the tool as a `JSON` object, in place of --input")
	cmd.Flags().StringArrayVar(&opts.amounts, "amount", nil,
		"`NAME=NUMBER`: an argument that a limit adds up; may be repeated")
	cmd.Flags().BoolVar(&opts.ask, "ask", false, "send the step to its approvers, or use the approval that they gave")
}

// signsSteps returns the RunE of a command that signs proofs for the session in its argument.
func (opts *submissionOptions) signsSteps(
	submit func(cmd *cobra.Command, s *submission, id string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		const keyHelp = "name the agent's key file; `bizra keygen --out agent.key` creates one"
		if err := opts.needKey(keyHelp); err != nil {
			return err
		}

		s, err := opts.newSubmission(cmd, adviceInFlags()...)
		if err != nil {
			return err
		}

		submitErr := submit(cmd, s, args[0])
		settleErr := s.settle(cmd.Context())
		return cmp.Or(submitErr, settleErr, s.verdict())
	}
}

// adviceInFlags returns pairs of a region's advice, which names fields of an envelope, and the same advice in terms of
// flags. A longer text comes before one that it begins with.
func adviceInFlags() []string {
	return []string{
		"data.meta.description, or give data.meta.rationale", "--description",

		"With data.request, the call reaches its approvers. When one has signed approval.grant, " +
			"repeat the call with its id in data.approval instead.",
		"To approve it, repeat the command with --approver-key and the key file of an operator; " +
			"`bizra dev` prints where its operator's key is. With an operator's login, use --approve. " +
			"With --ask, it waits for `bizra approve` instead.",

		"data.operation_type", "--type",
		"its operation_type", "its --type",
		"data.operation", "--operation",
		"data.input", "--input",
		"data.effects", "--effect",
		"data.use.tokens", "--tokens",
		"data.resource", "--resource",
		"metadata.snr_score", "--snr",
		"metadata.ihsan_score", "--ihsan",
	}
}

func (opts *sessionStepOptions) run(cmd *cobra.Command, sub *submission, id string) error {
	action, err := opts.action()
	if err != nil {
		return err
	}

	to, given := session.ParseState(opts.to)
	via, err := opts.viaStates(given)
	if err != nil {
		return err
	}

	// Without --to, the step is new work, so the earlier work must end first. If that fails, sub.verdict reports it.
	if !given {
		to = session.Computing
		if err := sub.endWork(cmd.Context(), id); err != nil || sub.first != nil {
			return err
		}
	}

	// A change of state describes itself.
	if to != session.Computing && action.Operation == "" && action.Input == nil {
		move := client.Move()
		action.Operation = move.Operation
		action.Type = move.Type
		action.Input = move.Input
		action.Description = cmp.Or(action.Description, move.Description)
	}

	switch {
	case opts.ask:
		action, err = sub.ask(cmd, action)
	case opts.approves():
		action.Approval, err = sub.approve(cmd, opts.approverKey, action, id)
	}
	if err != nil {
		return err
	}

	p, err := action.Transition(id, to, via...)
	if err != nil {
		return err
	}
	return sub.Submit(cmd.Context(), p, !given)
}

func (opts *sessionStepOptions) approves() bool { return opts.approverKey != "" || opts.approve }

// ask makes an action a request, or gives it its approval. It prints what the receipt will not say.
func (s *submission) ask(cmd *cobra.Command, a client.Action) (client.Action, error) {
	a, request, err := s.region.WithApproval(cmd.Context(), a, s.Sender)
	switch {
	case err != nil:
	case request.Reason != "":
		note(cmd, "%s has rejected this call: %s", visible(request.Approver), visible(request.Reason))
	case request.State == "", request.State == outcome.RequestWaiting:
		note(cmd, "Asking for an approval. Repeat this command after `bizra approve %s`.", wire.ShortID(request.Call))
	}
	return a, err
}

// viaStates returns the states that --via names.
func (opts *sessionStepOptions) viaStates(hasTo bool) (via []session.State, err error) {
	for i, name := range opts.via {
		state, ok := session.ParseState(name)
		switch {
		case !hasTo:
			return nil, usagef("--via needs --to: without it, the step finds its own way to computing")
		case !ok || !state.Passable() || i >= session.ViaMax:
			return nil, usagef("--via %q: name at most %d of active, committed, recovered and resumed",
				name, session.ViaMax)
		}
		via = append(via, state)
	}
	return via, nil
}

// approve signs and submits an approval of an action, for one use. It returns the id of the approved call.
func (s *submission) approve(cmd *cobra.Command, keyFile string, a client.Action, id string) (call string, err error) {
	var key pci.Signer
	if mine, _ := loginOf(cmd); mine != nil && keyFile == "" {
		key, err = mine.OperatorKey(operatorPassphrase)
	} else {
		key, err = openKey("approver-key", keyFile, "without a login, name the key file of an operator")
	}
	if err != nil {
		return "", err
	}

	grant, err := s.Grant(cmd.Context(), id, a)
	if err != nil {
		return "", err
	}

	approver := identified(cmd.Context(), s.region, client.Sender{Key: key})
	if approver.AgentID == "" {
		approver = client.Operator(key)
	}

	r, err := s.region.Approve(cmd.Context(), grant, approver)
	if err == nil && !r.Accepted() {
		err = fmt.Errorf("the approval was %w: %w", errDenied, r.Err())
	}
	return grant.Call, err
}

// endWork records the earlier work of a session as validated, and prints that in one line.
func (s *submission) endWork(ctx context.Context, id string) error {
	if s.person != nil {
		usual := *s.person
		defer func() { *s.person = usual }()

		// "accepted" would read as the answer about the new step.
		s.person.brief = true
		s.person.head = "earlier work"
	}

	until := s.until
	s.until = &waiting{} // a certificate of the next step also covers this one
	defer func() { s.until = until }()
	return ifNotFound(s.EndWork(ctx, id), "the region has no session %q: open it first, with `bizra session open`", id)
}

// action returns the action that the command line describes.
func (opts *sessionStepOptions) action() (client.Action, error) {
	action := client.Action{
		Operation:   cmp.Or(opts.operation, opts.tool),
		Tool:        opts.tool,
		Type:        opts.operationType,
		Description: opts.description,
		Task:        opts.task,
		Tokens:      opts.tokens,
	}

	switch {
	case opts.command != "" && opts.input != "":
		return action, usagef("--command is the input of the step: leave out --input")
	case opts.command != "":
		action.Operation = cmp.Or(action.Operation, "run_command")
		action.Input = map[string]string{"command": opts.command}
	case opts.input != "":
		action.Input = opts.input
	}

	for _, text := range opts.effect {
		// Missing parts are empty, and Validate decides whether they may be.
		parts := slices.Concat(strings.SplitN(text, ":", 3), []string{"", ""})
		e := effect.Effect{Does: effect.Verb(parts[0]), What: effect.Thing(parts[1]), Where: effect.Place(parts[2])}
		if err := e.Validate(); err != nil {
			return action, usagef("--effect %q: write DOES:WHAT:WHERE, such as write:files:project: %w", text, err)
		}
		action.Effects = append(action.Effects, e)
	}

	if action.Effects != nil && opts.command != "" {
		return action, usagef("the effects of --command are derived from it: leave out --effect")
	}
	if text := opts.resource; text != "" {
		name, units, _ := strings.Cut(text, "=")
		_, known := market.ParseResource(name)
		n, err := strconv.ParseInt(units, 10, 64)
		if !known || err != nil || n < 1 {
			return action, usagef("--resource %q: write NAME=UNITS, such as gpu=2; NAME: %s", text, resourceNames())
		}
		action.Resource = name
		action.Units = n
	}

	err := opts.addCall(&action)
	return action, err
}

// addCall gives an action the arguments and amounts of the command line.
func (opts *sessionStepOptions) addCall(action *client.Action) error {
	if opts.ask && opts.approves() {
		return usagef("--ask waits for another person: leave out --approver-key and --approve")
	}

	if opts.args != "" {
		args, err := pci.Parse([]byte(opts.args), pci.Limits{})
		if err != nil || args.Kind() != pci.ObjectKind || action.Input != nil {
			return usagef(`--args must be a JSON object, such as '{"amount":900}', without --input and --command`)
		}
		action.Input = args
	}

	action.Amounts = map[string]int64{}
	for _, text := range opts.amounts {
		name, digits, _ := strings.Cut(text, "=")
		number, err := strconv.ParseFloat(digits, 64)
		inRange := number >= 0 && number <= effect.AmountMax/effect.AmountUnit
		if name == "" || err != nil || !inRange {
			return usagef("--amount %q: write NAME=NUMBER, such as amount=19.99, from 0 to %s",
				text, effect.FormatAmount(effect.AmountMax))
		}
		action.Amounts[name] = int64(math.Round(number * effect.AmountUnit))
	}
	return nil
}
