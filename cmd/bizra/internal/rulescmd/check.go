package rulescmd

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire/describe"
)

type checkOptions struct {
	judgeOptions
	signing.ScoreOptions

	proof           string
	tool, arguments string
	sessionContext  string
}

// NewCmdCheck returns `bizra check`.
func NewCmdCheck() *cobra.Command {
	opts := &checkOptions{}
	cmd := &cobra.Command{
		Use:   "check (COMMAND | --tool NAME | --proof FILE)",
		Short: "Show what bizra would decide about a command, a call or a proof",
		Args:  opts.checkArguments,
		Long: `check shows what a shell command or a call of any tool would do, and whether bizra would let an agent
make it in this folder. It names the rule that decides, and its layer. It runs nothing and records nothing.

The call counts as the first of its session, with nothing used of any limit. To try several calls in a row, use
"bizra constitution test --cases".

With --proof, it evaluates anything that "bizra submit" takes, and analyzes the input as a region would. A proof that
is not signed yet gets the claims of --ihsan and --snr. It does not check the agent's registration and circuit breaker,
the session and its budget, or whether a person approved the call.

Exit codes: 0 allowed, 3 denied, or a person must decide.`,
		Example: `  bizra check 'rm -rf ~/Documents'
  bizra check --agent support-bot --tool refund --args '{"amount": 900}'
  bizra check --constitution policy.yaml 'dropdb shop'
  bizra check --constitution rules.yaml --layer region --teams support --tool refund
  bizra check --proof proof.json`,
		RunE: opts.run,
	}

	cmd.Flags().StringVar(&opts.tool, "tool", "", "`name` of the tool that is called")
	cmd.Flags().StringVar(&opts.arguments, "args", "", "arguments of the tool, as a `JSON` object")
	cmd.Flags().StringVar(&opts.sessionContext, "session-context", "",
		"what conditions read as context, as a `JSON` object")
	cmd.Flags().StringVar(&opts.proof, "proof", "", "`file` with a proof to judge, or - for standard input")
	opts.AddScoreFlags(cmd)
	opts.addJudgeFlags(cmd)
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		return usage.Errorf(
			"%w; put the command that you want to check in quotes, as in: bizra check 'git push --force'",
			err)
	})
	return cmd
}

func (opts *checkOptions) checkArguments(cmd *cobra.Command, args []string) error {
	login, _ := cmd.Flags().GetString(target.ContextFlag) // the root has this flag
	switch {
	case strings.HasPrefix(login, "{"):
		return usage.Errorf("--context names a login: give the context of a condition with --session-context")
	case opts.arguments != "" && opts.tool == "":
		return usage.Errorf("--args needs --tool NAME")
	case opts.tool != "" && (opts.proof != "" || len(args) > 0):
		return usage.Errorf(`--tool takes no command and no proof: give its arguments as in --args '{"amount": 20}'`)
	case opts.proof != "" || opts.tool != "":
		return cli.ExactArgs()(cmd, args)
	default:
		return cli.ExactArgs("one shell command, in quotes")(cmd, args)
	}
}

func (opts *checkOptions) run(cmd *cobra.Command, args []string) (err error) {
	if opts.proof != "" {
		return opts.checkProof(cmd)
	}

	call := &constitution.Case{Command: strings.Join(args, ""), Tool: opts.tool, At: time.Now()}
	if call.Args, err = parseObjectFlag("args", opts.arguments); err != nil {
		return err
	}
	if call.Context, err = parseObjectFlag("session-context", opts.sessionContext); err != nil {
		return err
	}

	policy, err := opts.policy(cmd)
	if err != nil {
		return err
	}
	who, err := opts.agent(cmd, policy)
	if err != nil {
		return err
	}
	call.Who = *who

	folder, err := os.Getwd()
	if err != nil {
		return err
	}
	own, _ := userhome.Dir() // without one, the guard knows only ~/.bizra
	ruled, err := lint.NewSimulation(policy, folder, own).Evaluate(call)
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
		return value, usage.Errorf(`--%s must be a JSON object without repeated names, such as '{"amount": 20}'`, name)
	}
	return value, nil
}

type checkResult struct {
	Decision effect.Verdict  `json:"decision"`
	Rule     string          `json:"rule"`
	Message  string          `json:"message,omitempty"`
	Part     string          `json:"part,omitempty"`
	Effects  []effect.Effect `json:"effects"`
	Layer    effect.Layer    `json:"layer,omitempty"`
	Agent    *effect.Who     `json:"agent,omitempty"`  // only if the rules depend on it
	By       []string        `json:"by,omitempty"`     // an approver must be all of these
	Limits   []string        `json:"limits,omitempty"` // rules toward whose limits the call counts
	Trials   []string        `json:"trials,omitempty"`
}

func newCheckResult(ruled *policy.Ruling) *checkResult {
	result := &checkResult{
		Decision: ruled.Verdict,
		Rule:     ruled.Rule,
		Message:  ruled.Message,
		Part:     ruled.Part,
		Effects:  ruled.Effects,
	}
	if ruled.Rule != "" {
		result.Layer, _ = effect.SplitName(ruled.Rule)
	}

	for _, rule := range ruled.Asking {
		if rule.By != "" && ruled.Verdict == effect.Ask && !slices.Contains(result.By, rule.By) {
			result.By = append(result.By, rule.By)
		}
	}
	for _, rule := range ruled.Counted {
		if ruled.Verdict != effect.Deny {
			result.Limits = append(result.Limits, rule.Name)
		}
	}
	for _, rule := range ruled.Trials {
		result.Trials = append(result.Trials, rule.Name)
	}
	return result
}

func (r *checkResult) writeTo(w io.Writer) {
	line := func(name, text string) {
		if text != "" {
			fmt.Fprintf(w, "%-9s %s\n", name, terminal.Escape(text))
		}
	}
	switch r.Decision {
	case effect.Allow:
		line("decision", "allowed")
	case effect.Ask:
		line("decision", "waits for a person, by rule "+r.Rule)
	default:
		line("decision", "denied by rule "+r.Rule)
	}

	line("layer", string(r.Layer))
	line("approver", strings.Join(r.By, " and "))
	if who := r.Agent; who != nil {
		line("agent", fmt.Sprintf("%s; owner: %s; teams: %s", cmp.Or(who.Name, who.Agent, "unnamed"),
			cmp.Or(who.Owner, "none"), cmp.Or(strings.Join(who.Teams, ", "), "none")))
	}

	label := "effects"
	for _, e := range r.Effects {
		line(label, describe.Does(e))
		label = ""
	}

	line("matched", r.Part)
	line("message", r.Message)
	for _, rule := range r.Limits {
		line("limit", "counts toward "+rule+"; the region knows how much is left")
	}
	for _, rule := range r.Trials {
		line("on trial", rule+" would apply")
	}
}
