package main

import (
	"cmp"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/fate"
	"github.com/bizra/bizra/fsm/gate"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/rulebook"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/storage/userfile"
)

// shownDecision is the verdict in the output of --json.
type shownDecision struct {
	Passed     bool                 `json:"passed"`
	DecidedBy  gate.DecidedBy       `json:"decided_by"`
	Reason     string               `json:"reason,omitempty"` // why the rules refuse it
	Ruling     *client.RuleDecision `json:"ruling,omitempty"`
	PolicyHash string               `json:"policy_hash"`
	HashOK     bool                 `json:"policy_hash_fits"`
	Ihsan      gate.Threshold       `json:"ihsan_score"`
	SNR        gate.Threshold       `json:"snr_score"`
	Fate       *fate.ScoreDecision  `json:"fate,omitempty"`
	ToPass     []string             `json:"to_pass"`
}

// rulesForProof returns the constitution in --constitution, or what is in force at the node.
func (opts *checkOptions) rulesForProof(cmd *cobra.Command) (*rulebook.InForce, error) {
	if opts.isLocal() {
		return nil, usagef("--proof: a region judges proofs, and it does not know the rules of a %s", opts.layer())
	}
	if opts.constitution != "" && opts.layer() != effect.RegionLayer {
		chosen, err := readConstitution(cmd, opts.constitution)
		return &rulebook.InForce{Constitution: chosen, Region: &constitution.Layer{}}, err
	}

	rules, err := opts.fetchRules(cmd)
	if err != nil {
		return nil, fmt.Errorf("read the constitution in force (with --constitution FILE, no node is needed): %w", err)
	}
	if opts.layer() == effect.RegionLayer {
		file, err := readRules(cmd, opts.constitution, effect.RegionLayer, settings.PolicyOf(rules.Constitution))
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
		return usagef("only one of the two, the constitution or the proof, can come from standard input")
	}

	rules, err := opts.rulesForProof(cmd)
	if err != nil {
		return err
	}

	action, data, claims, err := opts.readProof(cmd, opts.proof)
	if err != nil {
		return err
	}

	opts.who.Agent = cmp.Or(opts.who.Agent, claims.Sender)
	if claims.Who, err = opts.agent(cmd, rules.Policy()); err != nil {
		return err
	}

	chosen := rules.Constitution
	decision, err := gate.Predict(chosen, action, data, claims, rules.Region.Rules...)
	if err != nil {
		return fmt.Errorf("%s would be %w before the constitution applies: %w", opts.proof, errDenied, err)
	}

	shown := shownDecision{
		Passed:     decision.Passed(),
		DecidedBy:  decision.DecidedBy,
		PolicyHash: decision.PolicyHash,
		HashOK:     !decision.HashDiffers,
		Ihsan:      decision.Ihsan,
		SNR:        decision.SNR,
		ToPass:     decision.ToPass(),
	}
	if decision.Step != nil {
		shown.Reason = decision.Step.Reason
		shown.Ruling = decision.Step.RuleDecision
		shown.Fate = &decision.Step.Scores
	}

	if err := show(cmd, shown, func(w io.Writer) { writeDecision(w, &decision, claims, chosen.Spending) }); err != nil {
		return err
	}
	if !decision.Passed() {
		return fmt.Errorf("the proof would be %w, by %s", errDenied, decider(&decision))
	}
	return nil
}

// readProof reads a signed envelope or a bare payload.
func (opts *checkOptions) readProof(
	cmd *cobra.Command, path string,
) (action string, data pci.Value, claims gate.Claims, err error) {
	text, err := readBounded(cmd, path, detached.SubmissionBytesMax, "proof",
		"name a file with a signed envelope or a bare payload, or - for standard input")
	if err != nil {
		return "", data, claims, err
	}
	if err := userfile.Misread(path, text, userfile.Proof, nil); err != nil {
		return "", data, claims, err
	}

	action, data, claims, err = gate.ParseProof(text, gate.Claims{
		Ihsan: opts.ihsan,
		SNR:   opts.snr,
	})
	if err != nil {
		err = fmt.Errorf("%s: %w", path, err)
	}
	return action, data, claims, err
}

func decider(v *gate.Decision) string {
	switch {
	case v.DecidedBy == gate.ByRule && v.Step.RuleDecision != nil:
		return "rule " + v.Step.RuleDecision.Rule
	case v.DecidedBy == gate.ByRule:
		return v.Step.Reason
	case v.DecidedBy == gate.ByScores:
		return fmt.Sprintf("the scores, of which %v is the weakest", v.Step.Scores.Weakest)
	default:
		return string(v.DecidedBy)
	}
}

func writeDecision(w io.Writer, decision *gate.Decision, claims gate.Claims, limits budget.Limits) {
	mark := func(passed bool) string {
		if passed {
			return "passes"
		}
		return "denied"
	}

	fmt.Fprintf(w, "ihsan_score  %v, at least %v: %s\n",
		decision.Ihsan.Claimed, decision.Ihsan.Least, mark(decision.Ihsan.Passed))
	fmt.Fprintf(w, "snr_score    %v, at least %v: %s\n",
		decision.SNR.Claimed, decision.SNR.Least, mark(decision.SNR.Passed))
	switch {
	case claims.PolicyHash == "":
		fmt.Fprintf(w, "policy_hash  to be signed with %s\n", decision.PolicyHash)
	case decision.HashDiffers:
		fmt.Fprintf(w, "policy_hash  denied: signed under %s, this is %s\n", claims.PolicyHash, decision.PolicyHash)
	default:
		fmt.Fprintf(w, "policy_hash  passes: %s\n", decision.PolicyHash)
	}

	if decision.Step == nil {
		fmt.Fprintln(w, "rules        none: rules and scores apply only to transitions")
	} else {
		writeStep(w, decision.Step, mark)
	}

	writeSpending(w, limits)
	if decision.Passed() {
		fmt.Fprintln(w, "\nIt would pass.")
	} else {
		fmt.Fprintf(w, "\nIt would be denied, by %s. To pass:\n", decider(decision))
		for _, s := range decision.ToPass() {
			fmt.Fprintf(w, "  - %s\n", s)
		}
	}
}

func writeStep(w io.Writer, v *fsm.StepDecision, mark func(bool) string) {
	if r := v.RuleDecision; r != nil && r.Rule != "" {
		matched := "the call"
		if r.Effect != (effect.Effect{}) {
			matched = fmt.Sprintf("%q", r.Effect)
		}
		fmt.Fprintf(w, "rules        %s matches %s and decides %s: %s\n",
			r.Rule, matched, r.Verdict, mark(v.Reason == ""))
	} else {
		fmt.Fprintf(w, "rules        none matches: %s\n", mark(v.Reason == ""))
	}
	s := v.Scores
	fmt.Fprintf(w, "scores       fidelity %.4g, accountability %.4g, transparency %.4g, ethics %.4g; weakest %v\n",
		s.Scores.Fidelity, s.Scores.Accountability, s.Scores.Transparency, s.Scores.Ethics, s.Weakest)
	fmt.Fprintf(w, "composite    %.4g, at least %v: %s\n", s.Composite, s.Threshold, mark(s.Passed))
}
