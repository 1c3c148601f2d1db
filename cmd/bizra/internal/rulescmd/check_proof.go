package rulescmd

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/predict"
	"github.com/bizra/bizra/cmd/bizra/internal/rulefile"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/storage/userfile"
)

// shownDecision is the verdict in the output of --json.
type shownDecision struct {
	Passed     bool                  `json:"passed"`
	Verdict    outcome.Verdict       `json:"verdict,omitempty"` // if the proof is a call
	DecidedBy  fsm.Gate              `json:"decided_by"`
	Reason     string                `json:"reason,omitempty"` // why the rules refuse it
	Ruling     *outcome.RuleDecision `json:"ruling,omitempty"`
	PolicyHash string                `json:"policy_hash"`
	HashOK     bool                  `json:"policy_hash_matches"`
	Ihsan      fsm.Threshold         `json:"ihsan_score"`
	SNR        fsm.Threshold         `json:"snr_score"`
	Fate       *fate.Decision        `json:"fate,omitempty"`
	Added      []effect.Effect       `json:"added,omitempty"` // effects that the region would add
	ToPass     []string              `json:"to_pass"`
}

// rulesForProof returns the constitution in --constitution, or the node's active rules.
func (opts *checkOptions) rulesForProof(cmd *cobra.Command) (*lint.Active, error) {
	if opts.isLocal() {
		return nil, usage.Errorf("--proof: proofs are evaluated by the region, which does not apply %s rules",
			opts.layer())
	}
	if opts.constitution != "" && opts.layer() != effect.RegionLayer {
		chosen, err := rulefile.ReadConstitution(cmd, opts.constitution)
		return &lint.Active{Constitution: chosen, Region: &constitution.Layer{}}, err
	}

	rules, err := opts.fetchRules(cmd)
	if err != nil {
		return nil, fmt.Errorf("read the active constitution (use --constitution FILE to work without a node): %w", err)
	}
	if opts.layer() == effect.RegionLayer {
		file, err := rulefile.Read(cmd, opts.constitution, effect.RegionLayer, settings.PolicyOf(rules.Constitution))
		if err != nil {
			return nil, err
		}
		rules.Region = file.Layer
	}
	return rules, nil
}

// checkProof shows what a constitution decides about the proof in --proof, and what would pass.
func (opts *checkOptions) checkProof(cmd *cobra.Command) error {
	if opts.constitution == "-" && opts.proof == "-" {
		return usage.Errorf("the constitution and the proof cannot both be read from standard input")
	}

	rules, err := opts.rulesForProof(cmd)
	if err != nil {
		return err
	}

	proof, claims, err := opts.readProof(cmd, rules)
	if err != nil {
		return err
	}

	opts.who.Agent = cmp.Or(opts.who.Agent, claims.Sender)
	if claims.Who, err = opts.resolveAgent(cmd, rules.Policy()); err != nil {
		return err
	}

	chosen := rules.Constitution
	payload := &proof.Payload
	analyzer := leaderanalysis.New(chosen.Policy(rules.Region))
	found := analyzer.Analyze(payload.Data, proof.Attachments, time.Now().UnixMicro())
	decision, err := fsm.Predict(chosen, rules.Region, payload.Action, payload.Data, claims, found)
	if err != nil {
		return fmt.Errorf("%s would be %w before the constitution applies: %w", opts.proof, cli.ErrDenied, err)
	}

	shown := shownDecision{
		Passed:     decision.Passed(),
		Verdict:    decision.Verdict(),
		DecidedBy:  decision.DecidedBy,
		PolicyHash: decision.PolicyHash,
		HashOK:     !decision.HashDiffers,
		Ihsan:      decision.Ihsan,
		SNR:        decision.SNR,
		ToPass:     decision.ToPass(),
	}
	if decision.Step != nil {
		shown.Reason = decision.Step.Reason
		shown.Ruling = decision.Step.Ruling
		shown.Fate = decision.Step.Fate
		shown.Added = decision.Step.Added
	}

	write := func(w io.Writer) { writeDecision(w, &decision, claims, chosen.Budget.Limits) }
	if err := cli.Show(cmd, shown, write); err != nil {
		return err
	}
	if decision.Verdict() == outcome.Held {
		return cli.ErrDeniedSilently
	}
	if !decision.Passed() {
		return fmt.Errorf("the proof would be %w by %s", cli.ErrDenied, decidingGateOrRule(&decision))
	}
	return nil
}

// readProof reads a signed envelope with its attachments, or completes a payload as `bizra submit` does.
func (opts *checkOptions) readProof(cmd *cobra.Command, rules *lint.Active) (*client.Proof, fsm.Claims, error) {
	claims := fsm.Claims{Ihsan: opts.Ihsan, SNR: opts.SNR}
	text, err := cli.ReadInput(cmd, opts.proof, attachment.SubmissionBytesMax, "proof",
		"specify a file containing a signed envelope or a bare payload, or - for standard input")
	if err == nil {
		err = userfile.ParseError(opts.proof, text, userfile.Proof, nil)
	}
	if err != nil {
		return nil, claims, err
	}

	if userfile.IsReformattedProof(text) {
		return nil, claims, fmt.Errorf("%s is not a valid proof: %w", opts.proof, userfile.ErrReformatted)
	}

	if payload, err := client.ParsePayload(text); err == nil {
		sender := client.Sender{Key: pci.NewKeyFromSeed([32]byte{})} // the proof is never submitted
		predict.Attach(&sender, func() (*lint.Active, error) { return rules, nil })
		proof, err := client.Complete(payload, sender, client.Context{})
		return proof, claims, err
	}

	proof := &client.Proof{Envelope: &pci.Envelope{}}
	proof.Payload.Action, proof.Payload.Data, claims, err = fsm.ParseProof(text, claims)
	if err == nil {
		_, proof.Attachments, _ = attachment.Split(text) // ParseProof has split it too
		data := proof.Payload.Data
		err = cmp.Or(attachment.Check(data, proof.Attachments), attachment.CheckInput(data, proof.Attachments))
	}
	if err != nil {
		return nil, claims, fmt.Errorf("%s: %w", opts.proof, err)
	}
	return proof, claims, nil
}

func decidingGateOrRule(v *fsm.Prediction) string {
	switch {
	case v.DecidedBy != fsm.GateFate:
		return string(v.DecidedBy)
	case v.Step.Ruling == nil:
		return "FATE"
	case v.Step.Ruling.Verdict == effect.Deny, v.Step.Reason == outcome.ReasonApprovalNeeded:
		return "rule " + v.Step.Ruling.Rule
	default:
		return "FATE"
	}
}

func writeDecision(w io.Writer, decision *fsm.Prediction, claims fsm.Claims, limits budget.Limits) {
	writeClaim := func(name string, claim fsm.Threshold) {
		if !claim.Passed {
			fmt.Fprintf(w, "%-12s denied: the sender claims %v, below %v\n", name, claim.Claimed, claim.Least)
		}
	}

	writeClaim("ihsan_score", decision.Ihsan)
	writeClaim("snr_score", decision.SNR)
	switch {
	case claims.PolicyHash == "":
		fmt.Fprintf(w, "policy_hash  to be signed with %s\n", decision.PolicyHash)
	case decision.HashDiffers:
		fmt.Fprintf(w, "policy_hash  denied: signed under %s, expected %s\n", claims.PolicyHash, decision.PolicyHash)
	default:
		fmt.Fprintf(w, "policy_hash  passes: %s\n", decision.PolicyHash)
	}

	if decision.Step == nil || decision.Step.Fate == nil {
		fmt.Fprintln(w, "FATE         not evaluated: it applies only to tool calls")
	} else {
		writeStep(w, decision.Step)
	}

	writeModelBudget(w, limits)
	if decision.Passed() {
		fmt.Fprintf(w, "\nThe proof would be %s.\n", outcome.Status(pci.Success, decision.Verdict()))
	} else {
		fmt.Fprintf(w, "\nThe proof would be %s by %s. To pass:\n",
			cmp.Or(decision.Verdict(), outcome.Denied), decidingGateOrRule(decision))
		for _, s := range decision.ToPass() {
			fmt.Fprintf(w, "  - %s\n", s)
		}
	}
}

func writeStep(w io.Writer, step *fsm.StepDecision) {
	fmt.Fprintln(w, "FATE")
	for _, line := range describe.Gates(pci.Success, "", &step.Details) {
		if line.Name == "accountability" && line.Mark == describe.Passed {
			line.Mark = describe.NotMeasured
			line.Text = "only the region knows the agent's reputation"
		}
		fmt.Fprintln(w, callview.GateLabel(line.Mark.String(), line.Name)+terminal.Escape(line.Text))
	}
}
