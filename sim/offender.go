package sim

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
)

// Gates that need special care.
const (
	gateTimestamp = "timestamp"
	gateReplay    = "replay"
	gateFloor     = "floor"
)

// allowedChange is a command that changes a file, and that no rule forbids.
const allowedChange = "echo done > notes.txt"

// gate is a check that a proof must pass, with a way to fail it and no other.
type gate struct {
	name   string
	code   pci.Code
	reason string      // in the ledger entry; "" for a gate whose refusals make no entry
	score  fate.Reason // of the only FATE score that fails; "" for other gates

	// One of these signs the proof.
	fail  func(*offender) *proof
	abuse func(*runaway) *proof
}

// gates returns the gates that the workload tries. The quotas are missing, because reaching one takes too many proofs.
func gates() []gate { return slices.Concat(envelopeGates(), actionGates(), runawayGates()) }

// envelopeGates returns the gates that check a proof, whatever it asks for.
func envelopeGates() []gate {
	draft := func(change func(*pci.Draft)) func(*offender) *proof {
		return func(o *offender) *proof { return o.signToolCall(nil, change) }
	}
	return []gate{
		{name: "signature", code: pci.RejectSignature, fail: (*offender).signAndTamper},
		{name: "schema", code: pci.RejectSchema, fail: withField("to", "nowhere")},
		{name: "sender", code: pci.RejectRoleViolation, fail: draft(func(d *pci.Draft) { d.AgentID = "stranger" })},
		{
			name: gateTimestamp, code: pci.RejectTimestampStale,
			fail: draft(func(d *pci.Draft) { d.Timestamp = d.Timestamp.Add(-24 * time.Hour) }),
		},
		{name: gateReplay, code: pci.RejectNonceReplay, fail: (*offender).signWithUsedNonce},
		{
			name: "ihsan", code: pci.RejectIhsanBelowMin, reason: "ihsan-below-min",
			fail: draft(func(d *pci.Draft) { d.IhsanScore = 0.94 }),
		},
		{
			name: "snr", code: pci.RejectSNRBelowMin, reason: "snr-below-min",
			fail: draft(func(d *pci.Draft) { d.SNRScore = 0.84 }),
		},
		{
			name: "policy", code: pci.RejectPolicyMismatch, reason: "policy-hash-differs",
			fail: draft(func(d *pci.Draft) { d.PolicyHash = strings.Repeat("a", 64) }),
		},
	}
}

// actionGates returns the gates that check a step or a trade.
func actionGates() []gate {
	return []gate{
		{name: "head", code: pci.RejectStateMismatch, fail: (*offender).signOnStaleTip},
		{
			name: "fidelity", code: pci.RejectFateViolation, reason: "fate-below-min", score: fate.ReasonHiddenEffect,
			fail: withField("effects", []any{}),
		},
		{
			name: "accountability", code: pci.RejectFateViolation, reason: "fate-below-min",
			score: fate.ReasonFalsePrompt, fail: withField("approval", outcome.ApprovalPrompt),
		},
		{
			name: "ethics", code: pci.RejectFateViolation, reason: "fate-rule-denies", score: fate.ReasonRuleDenies,
			fail: withField("input", shellCall("rm -rf /").input),
		},
		{
			name: "step", code: pci.RejectInvariantFailed, reason: session.ReasonStepNotAllowed,
			fail: (*offender).signSkippedWork,
		},
		{
			name: "license", code: pci.RejectADLInvalidTx, reason: "unlicensed",
			fail: withField("resource", map[string]any{"type": "gpu", "quantity": 1}),
		},
		{
			name: gateFloor, code: pci.RejectADLGiniExceeded, reason: string(market.ReasonFloor),
			fail: (*offender).signBuyBelowFloor,
		},
	}
}

// runawayGates returns the gates that only a [runaway] can fail without failing another.
func runawayGates() []gate {
	return []gate{
		{
			name: "transparency", code: pci.RejectFateViolation, reason: "fate-below-min",
			score: fate.ReasonUndisclosed, abuse: (*runaway).signOpaquePayment,
		},
		{
			name: "breaker", code: pci.RejectFateViolation, reason: "approval-needed",
			score: fate.ReasonBreakerOpen, abuse: (*runaway).signAllowedCall,
		},
		{
			name: "budget", code: pci.RejectBudgetExceeded, reason: outcome.ReasonBudgetExceeded,
			abuse: (*runaway).signRepeatedRead,
		},
	}
}

func withField(name string, value any) func(*offender) *proof {
	return func(o *offender) *proof { return o.signToolCall(map[string]any{name: value}) }
}

// failedScores returns the reasons of the FATE scores that failed, separated by spaces. decision may be nil.
func failedScores(decision *fate.Decision) string {
	if decision == nil {
		return ""
	}

	var reasons []string
	for _, score := range decision.Scores.All() {
		if score.Below(decision.Threshold) {
			reasons = append(reasons, string(score.Reason))
		}
	}
	return strings.Join(reasons, " ")
}

// refusingGate returns the name of the gate that has refused a proof, or "" if it was accepted. For a refusal that none
// of [gates] explains, it returns the code and the reasons.
func refusingGate(o *submit.Result) string {
	code := o.Receipt.Code
	reason := ""
	switch {
	case o.Reject != nil:
		code = o.Reject.Code
	case o.Receipt.Accepted():
		return ""
	case o.Receipt.HasEntry:
		reason = o.Receipt.Reason
	}

	scores := failedScores(o.Receipt.Fate)
	for _, g := range gates() {
		if g.code == code && g.reason == reason && string(g.score) == scores {
			return g.name
		}
	}

	return strings.TrimSpace(code.String() + " " + reason + " " + scores)
}

// An offender is replaced before its history would deny its proofs.
const (
	offensesMax  = 50 // the constitution allows 60 refusals a minute
	penaltiesMax = 10 // too few to open its circuit breaker
)

// offender is an agent that sends bad proofs. It is also the script that prepares it: the operator registers and pays
// it, and it makes a session active. Refused steps do not change that session, so all of them start from the same head.
type offender struct {
	*agentGroup
	number    int
	agent     *fsmtest.Sender
	stage     int // of its preparation
	head      string
	staleHead string // the head before that
	offenses  int
	penalties int   // offenses that cost reputation
	openedOn  int64 // see [testbed.mayExpire]
}

// Stages of an offender's preparation.
const (
	stageRegister = iota
	stagePay
	stageOpen
	stageActivate
	stageReady
)

func (c *agentGroup) replaceOffender() {
	number := 1
	if c.offender != nil {
		number += c.offender.number
	}
	c.offender = &offender{
		agentGroup: c,
		number:     number,
		openedOn:   c.world.Days.Load(),
		agent:      c.world.NewAgent(fmt.Sprintf("offender-%d-of-%s", number, c.region)),
	}
	c.urgent.push(&job{script: c.offender, queue: &c.urgent})
}

func (o *offender) next() *proof {
	switch o.stage {
	case stageRegister:
		return o.signRegistration(o.agent)
	case stagePay:
		return o.signPayment(o.agent, market.Credit) // so that only the floor can refuse a purchase
	case stageOpen:
		return o.signSessionOpen(o.agent, o.agent.AgentID)
	default:
		data := fsmtest.Transition(o.agent.AgentID, session.Active.String())
		return o.sign(o.agent, purposeStep, action.SessionTransition, data, o.head)
	}
}

func (o *offender) onAccepted(r *fsm.Receipt) bool {
	o.stage++
	o.staleHead = o.head
	o.head = r.Head
	return o.stage < stageReady
}

// hasFreshNonce reports whether the region must still remember the nonce of the last accepted proof.
func (c *agentGroup) hasFreshNonce() bool {
	return c.recent != nil && c.world.WallMillis()-c.recent.signedMillis <= clockErrorMax.Milliseconds()
}

// newOffenseJob returns a job with a proof that only one gate must refuse, or nil if there is no such proof now.
func (c *agentGroup) newOffenseJob(g *gate, clocksWrong bool) *job {
	o := c.offender
	switch {
	case g.abuse != nil && c.runaway != nil && c.runaway.isUsable():
		return c.runaway.newOffenseJob(g)
	case g.fail == nil, o.stage < stageReady, g.name == gateFloor && !c.holdsLicenses():
		return nil
	case g.name == gateReplay && (clocksWrong || !c.hasFreshNonce()):
		return nil // the region may have forgotten every nonce
	}

	p := g.fail(o)
	p.gate = g.name
	o.offenses++
	if g.score != "" {
		o.penalties++
	}
	if o.offenses == offensesMax || o.penalties == penaltiesMax {
		c.replaceOffender()
	}
	return &job{pending: []*proof{p}}
}

// signToolCall signs a tool call. Without other fields and changes, it would pass every gate.
func (o *offender) signToolCall(fields map[string]any, change ...func(*pci.Draft)) *proof {
	data := shellCall(allowedChange).data(o.agent.AgentID)
	maps.Copy(data, fields)
	return o.sign(o.agent, purposeCall, action.SessionTransition, data, o.head, change...)
}

// signOnStaleTip builds on a node that is no longer a tip.
func (o *offender) signOnStaleTip() *proof {
	return o.signToolCall(nil, func(d *pci.Draft) { d.StateHash = o.staleHead })
}

// signSkippedWork commits work that was never done.
func (o *offender) signSkippedWork() *proof {
	data := fsmtest.Transition(o.agent.AgentID, session.Committed.String())
	return o.sign(o.agent, purposeStep, action.SessionTransition, data, o.head)
}

// signAndTamper changes a proof after it was signed.
func (o *offender) signAndTamper() *proof {
	p := o.signToolCall(nil)
	p.raw = bytes.Replace(p.raw, []byte("notes.txt"), []byte("other.txt"), 1)
	return p
}

// signWithUsedNonce uses the nonce of another proof.
func (o *offender) signWithUsedNonce() *proof {
	return o.signToolCall(nil, func(d *pci.Draft) { d.Nonce = o.recent.nonce })
}

// signBuyBelowFloor tries to buy a unit of the first agent's cpus, which are fewer than the floor.
func (o *offender) signBuyBelowFloor() *proof {
	return o.signBuy(o.agent, 0, 1, market.Credit, market.Credit)
}
