package rulescmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire/describe"
)

type checkOptions struct {
	evaluationOptions
	signing.ScoreOptions

	proof           string
	tool, arguments string
	sessionContext  string
	cases           string
}

// NewCmdCheck returns `bizra check`.
func NewCmdCheck() *cobra.Command {
	opts := &checkOptions{}
	cmd := &cobra.Command{
		Use:   "check (COMMAND | --tool NAME | --proof FILE | --constitution FILE [--cases PATH])",
		Short: "Check a command, tool call or proof against the rules",
		Args:  opts.checkArguments,
		Long: `Show the effects of a shell command or tool call, and whether an agent would be allowed to run it
in the current directory. The output includes the deciding rule and its layer. Nothing is run or
recorded.

The call is treated as the first in its session, with all limits unused. To test a sequence of calls,
use --cases.

With --proof, the command evaluates any input that "bizra submit" accepts, as a region would. An
unsigned proof takes its scores from --ihsan and --snr. The agent's registration, circuit breaker,
session, budget and approvals are not checked.

With --constitution and no call, check validates the file. It reports each error with its line and column,
such as a name that can never match, warns about doubtful rules, and prints the policy hash that proofs
must carry.

Add --cases to run the test cases in a file, or in all *.yaml and *.yml files under a directory. The output
lists failed cases and rules that no case exercised. The cases in a file run in order:

  - expect: ask               # allow, ask or deny
    rule: payment             # optional: the rule expected to decide
    tool: refund
    args: {amount: 900}
    approved: true            # optional: the held call then runs, and counts toward limits
    agent: support-bot        # optional, as are owner, teams, context, session and at
  - expect: deny
    command: git push --force origin main

The exit code is 0 if the call is allowed or the file is valid, 1 if the file is invalid or a case fails,
and 3 if the call is denied or requires approval.`,
		Example: `  bizra check 'rm -rf ~/Documents'
  bizra check --agent support-bot --tool refund --args '{"amount": 900}'
  bizra check --constitution policy.yaml 'dropdb shop'
  bizra check --constitution rules.yaml --layer region --teams support --tool refund
  bizra check --proof proof.json
  bizra check --constitution policy.yaml
  bizra check --constitution policy.yaml --cases cases/`,
		RunE: opts.run,
	}

	cmd.Flags().StringVar(&opts.tool, "tool", "", "`name` of the tool to check")
	cmd.Flags().StringVar(&opts.arguments, "args", "", "tool arguments, as a `JSON` object")
	cmd.Flags().StringVar(&opts.sessionContext, "session-context", "",
		"context available to rule conditions, as a `JSON` object")
	cmd.Flags().StringVar(&opts.proof, "proof", "", "`file` containing a proof to evaluate, or - for standard input")
	cmd.Flags().StringVar(&opts.cases, "cases", "", "`path` to a file or directory of test cases for --constitution")
	opts.AddScoreFlags(cmd)
	opts.addEvaluationFlags(cmd)
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		if _, lacksValue := errors.AsType[*pflag.ValueRequiredError](err); lacksValue {
			return usage.Errorf("%w", err)
		}
		return usage.Errorf(
			"%w; quote the command you want to check, as in `bizra check 'git push --force'`",
			err)
	})
	return cmd
}

func (opts *checkOptions) checkArguments(cmd *cobra.Command, args []string) error {
	// An unset variable in a script must not pass for a call that is allowed.
	for _, name := range []string{"tool", "args", "proof", "session-context", "agent", "owner"} {
		if option.IsGiven(cmd, name) && strings.TrimSpace(cmd.Flag(name).Value.String()) == "" {
			return usage.Errorf("--%s is empty: specify a value, or omit the flag", name)
		}
	}

	login, _ := cmd.Flags().GetString(target.ContextFlag) // the root has this flag
	switch {
	case len(args) == 1 && strings.TrimSpace(args[0]) == "":
		return usage.Errorf("the command is empty: specify one shell command, in quotes")
	case strings.HasPrefix(login, "{"):
		return usage.Errorf("--context selects a login: use --session-context to set the context for conditions")
	case opts.arguments != "" && opts.tool == "":
		return usage.Errorf("--args requires --tool NAME")
	case opts.tool != "" && (opts.proof != "" || len(args) > 0):
		return usage.Errorf(`--tool cannot be used with a command or proof: pass arguments as --args '{"amount": 20}'`)
	case option.IsGiven(cmd, "cases") && !opts.checksFile(cmd, args):
		return usage.Errorf("--cases requires --constitution, and cannot be combined with a call or an agent")
	case opts.proof != "" || opts.tool != "" || opts.checksFile(cmd, args):
		return cli.ExactArgs()(cmd, args)
	default:
		return cli.ExactArgs("one shell command, in quotes")(cmd, args)
	}
}

// checksFile reports whether the command is about the file in --constitution itself. A flag that describes a call rules
// that out, so that a script without its command does not mistake "valid" for "allowed".
func (opts *checkOptions) checksFile(cmd *cobra.Command, args []string) bool {
	describesCall := slices.ContainsFunc(
		[]string{"tool", "args", "proof", "session-context", "agent", "owner", "teams", "ihsan", "snr"},
		cmd.Flags().Changed)
	return opts.constitution != "" && len(args) == 0 && !describesCall
}

func (opts *checkOptions) run(cmd *cobra.Command, args []string) (err error) {
	switch {
	case opts.proof != "":
		return opts.checkProof(cmd)
	case option.IsGiven(cmd, "cases"):
		return opts.runTestCases(cmd, opts.constitution)
	case opts.checksFile(cmd, args):
		return opts.lintFile(cmd, opts.constitution)
	}

	call := &constitution.Case{Command: strings.Join(args, ""), Tool: opts.tool, At: time.Now()}
	if call.Args, err = parseObjectFlag("args", opts.arguments); err != nil {
		return err
	}
	if call.Context, err = parseObjectFlag("session-context", opts.sessionContext); err != nil {
		return err
	}

	policy, err := opts.loadPolicy(cmd)
	if err != nil {
		return err
	}
	who, err := opts.resolveAgent(cmd, policy)
	if err != nil {
		return err
	}
	call.Who = *who

	dir, err := os.Getwd()
	if err != nil {
		return err
	}
	own, _ := userhome.Dir() // without one, the guard knows only ~/.bizra
	ruled, err := lint.NewSimulation(policy, dir, own).Evaluate(call)
	if err != nil {
		return err
	}

	result := newCheckResult(&ruled)
	if policy.SelectsAgents() {
		result.Agent = who
	}
	err = cli.Show(cmd, result, result.writeTo)
	if err == nil && ruled.Verdict != effect.Allow {
		return cli.ErrDeniedSilently
	}
	return err
}

func parseObjectFlag(name, text string) (pci.Value, error) {
	value, err := policy.ParseInput([]byte(cmp.Or(text, "{}")))
	if err != nil || value.Kind() != pci.ObjectKind {
		return value, usage.Errorf(`--%s must be a JSON object with no duplicate keys, such as '{"amount": 20}'`, name)
	}
	return value, nil
}

type checkResult struct {
	Verdict    outcome.Verdict `json:"verdict"`
	Rule       string          `json:"rule"`
	Message    string          `json:"message,omitempty"`
	Part       string          `json:"part,omitempty"`
	Effects    []effect.Effect `json:"effects"`
	Layer      effect.Layer    `json:"layer,omitempty"`
	Agent      *effect.Who     `json:"agent,omitempty"`  // only if the rules depend on it
	By         []string        `json:"by,omitempty"`     // an approver must be all of these, unless there are Seats
	Seats      []string        `json:"seats,omitempty"`  // if several people must sign, what each must be
	Limits     []string        `json:"limits,omitempty"` // rules toward whose limits the call counts
	AuditRules []string        `json:"audit_rules,omitempty"`
}

func newCheckResult(ruled *policy.Ruling) *checkResult {
	verdicts := map[effect.Verdict]outcome.Verdict{
		effect.Allow: outcome.Allowed, effect.Ask: outcome.Held, effect.Deny: outcome.Denied,
	}

	result := &checkResult{
		Verdict: verdicts[ruled.Verdict],
		Rule:    ruled.Rule,
		Message: ruled.Message,
		Part:    ruled.Part,
		Effects: ruled.Effects,
	}
	if ruled.Rule != "" {
		result.Layer, _ = effect.SplitName(ruled.Rule)
	}

	for _, rule := range ruled.ApprovalRules {
		if rule.By != "" && ruled.Verdict == effect.Ask && !slices.Contains(result.By, rule.By) {
			result.By = append(result.By, rule.By)
		}
	}
	if seats := effect.Seats(ruled.ApprovalRules); len(seats) > 1 && ruled.Verdict == effect.Ask {
		for _, seat := range seats {
			result.Seats = append(result.Seats, strings.Join(seat, " and "))
		}
	}
	for _, rule := range ruled.Counted {
		if ruled.Verdict != effect.Deny {
			result.Limits = append(result.Limits, rule.Name)
		}
	}
	for _, rule := range ruled.AuditRules {
		result.AuditRules = append(result.AuditRules, rule.Name)
	}
	return result
}

func (r *checkResult) writeTo(w io.Writer) {
	line := func(name, text string) {
		if text != "" {
			fmt.Fprintf(w, "%-9s %s\n", name, terminal.Escape(text))
		}
	}
	switch r.Verdict {
	case outcome.Allowed:
		line("verdict", "allowed")
	case outcome.Held:
		line("verdict", "held for approval by rule "+r.Rule)
	default:
		line("verdict", "denied by rule "+r.Rule)
	}

	line("layer", string(r.Layer))
	if len(r.Seats) > 0 {
		line("approvers", fmt.Sprintf("%d people: %s", len(r.Seats), strings.Join(r.Seats, ", ")))
	} else {
		line("approver", strings.Join(r.By, " and "))
	}
	if who := r.Agent; who != nil {
		line("agent", fmt.Sprintf("%s; owner: %s; teams: %s", cmp.Or(who.Name, who.Agent, "unnamed"),
			cmp.Or(who.Owner, "none"), cmp.Or(strings.Join(who.Teams, ", "), "none")))
	}

	label := "effects"
	for _, e := range r.Effects {
		line(label, describe.EffectWithLabels(e))
		label = ""
	}

	line("matched", r.Part)
	line("message", r.Message)
	for _, rule := range r.Limits {
		line("limit", "counts toward "+rule+"; the region tracks the remaining amount")
	}
	for _, rule := range r.AuditRules {
		line("audit", rule+" would apply")
	}
}
