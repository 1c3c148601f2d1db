package main

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/service/govern"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/userdir"
)

type checkOptions struct {
	clientOptions
	scoreOptions

	constitution string
	proof        string
}

func newCheckCommand() *cobra.Command {
	opts := &checkOptions{}
	cmd := &cobra.Command{
		Use:   "check (COMMAND | --proof FILE)",
		Short: "Show what bizra would decide about a command or a proof",
		Args: func(cmd *cobra.Command, args []string) error {
			if opts.proof != "" {
				return takes()(cmd, args)
			}
			return takes("one shell command, in quotes")(cmd, args)
		},
		Long: `check shows what a shell command would do, and whether bizra would let an agent run it in this folder.
It runs nothing and records nothing.

With --proof, it judges a signed envelope, or a bare payload {"action": …, "data": {…}} with the claims of --ihsan
and --snr. It shows the rule and the scores that decide, and what would make the proof pass. It does not check whether
the agent is registered, the state of the session, or whether a person approved the call.

Exit codes: 0 allowed, 3 denied, or a person must decide.`,
		Example: `  bizra check 'rm -rf ~/Documents'
  bizra check 'git push --force origin main'
  bizra check --constitution policy.yaml 'dropdb shop'
  bizra check --proof proof.json`,
		RunE: opts.run,
	}

	cmd.Flags().StringVar(&opts.constitution, "constitution", "",
		"constitution to use (file; default: the one in force)")
	cmd.Flags().StringVar(&opts.proof, "proof", "", "`file` with a proof to judge, or - for standard input")
	opts.addScoreFlags(cmd)
	opts.addNodeFlag(cmd)
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		return usagef("%w; put the command that you want to check in quotes, as in: bizra check 'git push --force'",
			err)
	})
	return cmd
}

// errNotAllowed makes a command exit with the code for a refusal. The details are printed already.
var errNotAllowed = fmt.Errorf("%w by the rules", errDenied)

func (opts *checkOptions) run(cmd *cobra.Command, args []string) error {
	if opts.proof != "" {
		return opts.checkProof(cmd)
	}

	folder, err := os.Getwd()
	if err != nil {
		return err
	}

	policy, err := chosenPolicy(cmd, opts.constitution, policyHere)
	if err != nil {
		return err
	}

	own, _ := userhome.Dir() // without one, the guard knows only ~/.bizra
	judgment := govern.NewJudge(policy).CheckCommand(args[0], folder, own)

	result := struct {
		Decision effect.Verdict  `json:"decision"`
		Rule     string          `json:"rule"`
		Message  string          `json:"message,omitempty"`
		Part     string          `json:"part,omitempty"`
		Effects  []effect.Effect `json:"effects"`
	}{judgment.Verdict, judgment.Rule, judgment.Message, judgment.Part, judgment.Effects}
	err = show(cmd, result, func(w io.Writer) { writeCheck(w, &judgment) })
	if err == nil && judgment.Verdict != effect.Allow {
		return errNotAllowed
	}
	return err
}

func writeCheck(w io.Writer, j *govern.RuleDecision) {
	line := func(name, format string, args ...any) {
		fmt.Fprintf(w, "%-9s %s\n", name, fmt.Sprintf(format, args...))
	}
	switch j.Verdict {
	case effect.Allow:
		line("decision", "allowed")
	case effect.Ask:
		line("decision", "waits for a person, by rule %s", j.Rule)
	default:
		line("decision", "denied by rule %s", j.Rule)
	}

	label := "effects"
	for _, e := range j.Effects {
		line(label, "%s", describe.Does(e))
		label = ""
	}

	if j.Rule != "" {
		line("matched", "%s", j.Part)
		line("message", "%s", j.Message)
	}
}

// chosenPolicy returns the policy of the constitution in --constitution. Without the flag, it calls otherwise.
func chosenPolicy(
	cmd *cobra.Command, path string, otherwise func() (*settings.Policy, error),
) (*settings.Policy, error) {
	if path == "" {
		return otherwise()
	}
	c, err := readConstitution(cmd, path)
	if err != nil {
		return nil, err
	}
	return settings.PolicyOf(c), nil
}

// policyHere returns the policy for this user's agents. If bizra is not set up, it is the built-in one.
func policyHere() (*settings.Policy, error) {
	gov, err := userdir.OpenGovernor()
	if errors.Is(err, userdir.ErrNotSetUp) {
		return settings.DefaultPolicy(), nil
	}
	if err != nil {
		return nil, err
	}
	return gov.Policy()
}
