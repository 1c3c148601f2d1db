// Package predict answers a [wire.Question] with a constitution. Nodes use it for POST /v1/judgments. Clients can use
// it on their own machine, if a text must stay there or no node can be reached. The result is the same. It decides
// nothing: only a region does.
//
// The caller must provide what only a region knows, as [AgentStatus]: the agent's record and approvals. The package
// does no I/O. A [Predictor] is safe for concurrent use.
package predict

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/gate"
	"github.com/bizra/bizra/fsm/memory"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// Predictor predicts the decisions under one constitution.
type Predictor struct{ constitution *constitution.Constitution }

// New returns a predictor for a constitution.
func New(law *constitution.Constitution) *Predictor { return &Predictor{law} }

// Parse returns a predictor for a constitution in canonical JSON, as in [wire.Policy].
func Parse(text []byte) (*Predictor, error) {
	law, err := constitution.ParseCanonical(text)
	if err != nil {
		return nil, fmt.Errorf("read the constitution: %w", err)
	}
	return New(law), nil
}

// AgentStatus is the region's knowledge about an agent and a call.
type AgentStatus struct {
	Region   string
	Known    bool              // true if the region was asked; otherwise, Agent and Open are ignored
	Open     bool              // the region registers unknown agents with their first proof
	Agent    *wire.AgentRecord // nil: not registered
	Approved bool              // the region has a valid approval of this call
	Now      time.Time         // for mutes that end and records that recover
}

// Predict says whether a proof would pass. The error is a [*pci.Reject] if data does not have the form that the action
// needs, or is a memory that a rule matches.
func (p *Predictor) Predict(q wire.Question, s AgentStatus) (*wire.Decision, error) {
	data, err := pci.Parse(q.Data, pci.Limits{})
	if err != nil {
		return nil, err
	}
	if data.Kind() != pci.ObjectKind {
		return nil, pci.Rejectf(pci.RejectSchema, "data must be an object: the payload.data of the proof")
	}
	if scope, _ := data.Get("scope"); q.Action == memory.ActionStore && effect.Decide(p.constitution.Rules, memory.Effects(scope.String())).Verdict != effect.Allow {
		return nil, pci.Rejectf(pci.RejectSchema, "a rule matches this memory, and only the region can judge that: submit it, since such a refusal does not count against the agent")
	}

	v, err := gate.Predict(p.constitution, q.Action, data, gate.Claims{
		Ihsan:      q.IhsanScore,
		SNR:        q.SNRScore,
		PolicyHash: q.PolicyHash,
		Approved:   s.Approved,
	})
	if err != nil {
		return nil, err
	}
	return decisionOf(&v, &q, &s), nil
}

// decisionOf combines the constitution's verdict with the agent's record. The earlier gate decides.
func decisionOf(v *gate.Decision, q *wire.Question, s *AgentStatus) *wire.Decision {
	out := &wire.Decision{
		DecidedBy:  string(v.DecidedBy),
		ToPass:     v.ToPass(),
		Region:     s.Region,
		PolicyHash: v.PolicyHash,
		Agent:      s.Agent,
	}
	if v.Step != nil {
		out.Fate = &v.Step.Scores
		out.Ruling = v.Step.RuleDecision
	}

	switch v.DecidedBy {
	case gate.ByNone:
		out.Message = "The proof would pass."
	case gate.ByRule:
		out.Message = v.Step.Message
	case gate.ByScores:
		f := &v.Step.Scores
		out.Message = fmt.Sprintf("The FATE score is %.4f, but must be at least %.4g; the weakest part is %v.",
			f.Composite, f.Threshold, f.Weakest)
	default:
		out.Message = strings.Join(out.ToPass, "; ") + "."
	}

	if by, message := s.refuses(q); by != "" && earlier(by, v.DecidedBy) {
		out.DecidedBy = by
		out.Message = message
		out.ToPass = append([]string{message}, out.ToPass...)
	}

	out.Passed = out.DecidedBy == wire.DecidedByNone
	return out
}

// earlier reports whether the agent's record is checked before the gate that decided.
func earlier(by string, d gate.DecidedBy) bool {
	return by == wire.DecidedByAgent || d != gate.ByIhsan && d != gate.BySNR
}

// refuses returns the reason why the agent's record does not allow the proof, or "".
func (s *AgentStatus) refuses(q *wire.Question) (by, message string) {
	switch a := s.Agent; {
	case !s.Known:
	case a == nil && !s.Open:
		return wire.DecidedByAgent, fmt.Sprintf("Agent %.80q is not registered: an operator of the region does that with `bizra agent register`.", q.AgentID)
	case a == nil:
	case a.Revoked != 0:
		return wire.DecidedByAgent, fmt.Sprintf("Agent %.80q was revoked at %s.", q.AgentID, a.Revoked)
	case a.Breaker == outcome.Muted && s.Now.Before(a.Until.Time()):
		return wire.DecidedByAgent, fmt.Sprintf("Agent %.80q is muted until %s, because its earlier claims were refused.", q.AgentID, a.Until)
	case s.Now.Before(a.Until.Time()):
		return wire.DecidedByAgent, fmt.Sprintf("Agent %.80q has used up its quota for the ledger. Try again from %s on.", q.AgentID, a.Until)
	case q.SNRScore > a.ClaimAt(s.Now)+claimTolerance:
		return wire.DecidedBySNR, fmt.Sprintf("The claimed snr_score %v is above what the agent's record supports: its measured SNR was %.4f at the last entry, and it may claim at most %.4f now. This limit rises with time; a lower claim does not raise it.",
			q.SNRScore, a.MeasuredSNR, math.Floor(a.ClaimAt(s.Now)*1e4)/1e4)
	}
	return "", ""
}

const claimTolerance = 1e-9 // same as in the state machine
