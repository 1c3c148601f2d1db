package fsm

import (
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
)

// Claims are the sender's claims outside payload.data.
type Claims struct {
	Ihsan, SNR float64
	PolicyHash string      // "" if the payload is not signed yet
	Sender     string      // "" if the payload is not signed yet
	Who        *effect.Who // may be nil; see [effect.Call]
	Attended   bool        // the agent is registered as attended
}

// Threshold is a value that a proof must reach.
type Threshold struct {
	Claimed float64 `json:"claimed"`
	Least   float64 `json:"least"`
	Passed  bool    `json:"passed"`
}

// Gate identifies the first gate that denies a proof.
type Gate string

// The gates that [Predict] checks, in order.
const (
	GateIhsan      Gate = "ihsan_score"
	GateSNR        Gate = "snr_score"
	GatePolicyHash Gate = "policy_hash"
	GateFate       Gate = "fate" // the four scores, which include the rules
	GateNone       Gate = "none" // no gate denies it
)

// Prediction is the result of [Predict].
type Prediction struct {
	DecidedBy   Gate
	Ihsan, SNR  Threshold
	PolicyHash  string // of the constitution
	HashDiffers bool   // the proof references a different one
	// Step is nil for actions other than transitions. Rules and scores apply only to transitions.
	Step *StepDecision
}

// Passed reports whether no gate denies the proof.
func (p *Prediction) Passed() bool { return p.DecidedBy == GateNone }

// Verdict returns the verdict that the proof would get, or "" if it is not a call.
func (p *Prediction) Verdict() outcome.Verdict {
	if p.Step == nil || p.Step.Verdict == "" {
		return ""
	}

	// An earlier check denies the proof before the rules see the call.
	if p.DecidedBy != GateNone && p.DecidedBy != GateFate {
		return outcome.Denied
	}
	return p.Step.Verdict
}

// Predict says whether a proof would pass the constitution (the federation's policy). It checks the sender's
// self-reported quality scores (Ihsan and SNR), the policy hash, and for a tool call the rules and the four FATE
// scores. It reports every reason against the proof, not only the first one.
//
// It does not read the ledger. A [Machine] may therefore deny a proof that passes here, because of its time, a replay,
// the agent's role, the session's state, the agent's circuit breaker, an approval or the budget.
//
// The error is a [*pci.Reject] for a transition with malformed data. layer is the region's layer of rules, and analysis
// is the effects that its leader would find in the input. Both may be nil.
func Predict(
	policy *constitution.Constitution, layer *constitution.Layer,
	actionName string, data pci.Value, claims Claims, analysis *outcome.Analysis,
) (Prediction, error) {
	t := policy.Thresholds
	prediction := Prediction{
		PolicyHash: policy.PolicyHash(),
		Ihsan:      Threshold{Claimed: claims.Ihsan, Least: t.IhsanMin, Passed: claims.Ihsan >= t.IhsanMin},
		SNR:        Threshold{Claimed: claims.SNR, Least: t.SNRMin, Passed: claims.SNR >= t.SNRMin},
	}
	prediction.HashDiffers = claims.PolicyHash != "" && claims.PolicyHash != prediction.PolicyHash
	if actionName == action.SessionTransition {
		step, err := EvaluateStep(toolcall.Context{
			Policy:     policy.Policy(layer),
			Analysis:   analysis,
			Who:        claims.Who,
			Attended:   claims.Attended,
			ClaimedSNR: claims.SNR,
		}, data)
		if err != nil {
			return prediction, err
		}
		prediction.Step = &step
	}

	switch {
	case !prediction.Ihsan.Passed:
		prediction.DecidedBy = GateIhsan
	case !prediction.SNR.Passed:
		prediction.DecidedBy = GateSNR
	case prediction.HashDiffers:
		prediction.DecidedBy = GatePolicyHash
	case prediction.Step != nil && prediction.Step.Reason != "":
		prediction.DecidedBy = GateFate
	default:
		prediction.DecidedBy = GateNone
	}

	return prediction, nil
}

// ToPass lists the changes with which the proof would pass, as sentences for people, in the order of the checks. It is
// empty if the proof passes.
func (p *Prediction) ToPass() []string {
	steps := []string{}

	// Ihsan and SNR are quality scores that the sender reports about its own work.
	if !p.Ihsan.Passed || !p.SNR.Passed {
		steps = append(steps, "redo the work: the sender scored it below the constitution's minimum")
	}
	if p.HashDiffers {
		steps = append(steps, "sign again with policy_hash "+p.PolicyHash)
	}
	if p.Step == nil {
		return steps
	}
	if p.Step.Reason != "" {
		steps = append(steps, p.Step.Message)
	}
	return steps
}

// ParseProof parses a signed envelope, or a bare payload such as {"action": …, "data": …}. It returns the envelope's
// own claims (its self-reported scores, policy hash and sender), or the given ones for a bare payload. It does not
// verify the signature.
func ParseProof(text []byte, claims Claims) (action string, data pci.Value, _ Claims, err error) {
	// Drop any attachments.
	if text, _, err = attachment.Split(text); err != nil {
		return "", data, claims, err
	}

	v, err := pci.Parse(text, pci.Limits{BytesMax: 2 * pci.EnvelopeBytesMax})
	if err != nil {
		return "", data, claims, err
	}
	if _, signed := v.Get("payload"); signed {
		env, err := pci.Inspect(text)
		if err != nil {
			return "", data, claims, err
		}
		claimed := Claims{
			Ihsan: env.Metadata.IhsanScore, SNR: env.Metadata.SNRScore, PolicyHash: env.Payload.PolicyHash,
		}
		claimed.Sender = env.Sender.AgentID
		return env.Payload.Action, env.Payload.Data, claimed, nil
	}

	o := pci.ReadObject(v)
	action = o.Text("action", 128)
	data, _ = o.Any("data")
	if data.Kind() != pci.ObjectKind {
		o.Failf(`data is missing or not an object: a bare payload is {"action": …, "data": {…}}`)
	}

	o.OptionalText("state_hash", 64)
	return action, data, claims, o.Done()
}
