package sim

import (
	"bytes"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/market"
	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/pci"
)

// Gates that need special care.
const (
	gateTimestamp = "timestamp"
	gateReplay    = "replay"
	gateGini      = "gini"
)

// gate is a check that a proof must pass, with a way to fail it and no other.
type gate struct {
	name     string
	code     pci.Code
	reason   string // in the ledger entry; "" for a gate whose refusals make no entry
	measured bool   // a refusal lowers the agent's reputation
	fail     func(o *offender) *proof
}

// gates returns the gates in the order in which a proof meets them. The breaker and the quotas are missing, because
// they judge an agent's past and not a proof.
func gates() []gate {
	draft := func(change func(*pci.Draft)) func(*offender) *proof {
		return func(o *offender) *proof { return o.step(nil, change) }
	}
	field := func(name string, value any) func(*offender) *proof {
		return func(o *offender) *proof { return o.step(map[string]any{name: value}) }
	}
	return []gate{
		{name: "signature", code: pci.RejectSignature, fail: (*offender).forge},
		{name: "schema", code: pci.RejectSchema, fail: field("to", "nowhere")},
		{name: "sender", code: pci.RejectRoleViolation, fail: draft(func(d *pci.Draft) { d.AgentID = "stranger" })},
		{
			name: gateTimestamp, code: pci.RejectTimestampStale,
			fail: draft(func(d *pci.Draft) { d.Timestamp = d.Timestamp.Add(-24 * time.Hour) }),
		},
		{name: gateReplay, code: pci.RejectNonceReplay, fail: (*offender).replay},
		{
			name: "ihsan", code: pci.RejectIhsanBelowMin, reason: "ihsan-below-min", measured: true,
			fail: draft(func(d *pci.Draft) { d.IhsanScore = 0.94 }),
		},
		{
			name: "snr", code: pci.RejectSNRBelowMin, reason: "snr-below-min", measured: true,
			fail: draft(func(d *pci.Draft) { d.SNRScore = 0.84 }),
		},
		{
			name: "policy", code: pci.RejectPolicyMismatch, reason: "policy-hash-differs",
			fail: draft(func(d *pci.Draft) { d.PolicyHash = strings.Repeat("a", 64) }),
		},
		{
			name: "head", code: pci.RejectStateMismatch,
			fail: draft(func(d *pci.Draft) { d.StateHash = strings.Repeat("a", 64) }),
		},
		{
			name: "rules", code: pci.RejectFateViolation, reason: "fate-rule-denies",
			fail: field("effects", []any{map[string]any{"does": "send", "what": "secret", "where": "remote"}}),
		},
		{
			name: "fate", code: pci.RejectFateViolation, reason: "fate-below-min", measured: true,
			fail: field("operation_type", "read"), // but it runs code
		},
		{name: "step", code: pci.RejectInvariantFailed, reason: session.ReasonStepNotAllowed, fail: (*offender).skip},
		{
			name: "budget", code: pci.RejectBudgetExceeded, reason: "budget-exceeded",
			fail: field("use", map[string]any{"tokens": 1_000_000}),
		},
		{
			name: "license", code: pci.RejectADLInvalidTx, reason: "unlicensed",
			fail: field("resource", map[string]any{"type": "gpu", "quantity": 1}),
		},
		{name: gateGini, code: pci.RejectADLGiniExceeded, reason: string(market.ReasonGini), fail: (*offender).hoard},
	}
}

// refusedBy returns the name of the gate that has refused a proof, or "" if it was accepted. For a refusal that none of
// [gates] explains, it returns the code and the reason.
func refusedBy(o *submit.Decided) string {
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

	for _, g := range gates() {
		if g.code == code && g.reason == reason {
			return g.name
		}
	}

	return strings.TrimSpace(code.String() + " " + reason)
}

// An offender is replaced before the default constitution would throttle it, because then the breaker would refuse its
// proofs.
const (
	offensesMax         = 50 // the constitution allows 60 refusals a minute
	measuredOffensesMax = 10 // the breaker judges an agent after 12 outcomes, and its first step is one
)

// offender is an agent that sends bad proofs. It is also the script that prepares it: the operator registers and pays
// it, and it makes a session active. Refused steps do not change that session, so all of them start from the same head.
type offender struct {
	*agentGroup
	number             int
	agent              *fsmtest.Sender
	stage              int // of its preparation
	head               string
	offenses, measured int
	openedOn           int64 // see [World.mayExpire]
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
		openedOn:   c.world.days.Load(),
		agent:      c.world.newAgent(fmt.Sprintf("offender-%d-of-%s", number, c.region)),
	}
	c.urgent.push(&job{script: c.offender, home: &c.urgent})
}

func (o *offender) next() *proof {
	switch o.stage {
	case stageRegister:
		return o.register(o.agent)
	case stagePay:
		return o.pay(o.agent, market.Credit) // the cost of a license, so that only the Gini limit can refuse one
	case stageOpen:
		return o.open(o.agent, o.agent.AgentID)
	default:
		data := fsmtest.Transition(o.agent.AgentID, session.Active.String())
		return o.sign(o.agent, purposeStep, action.SessionTransition, data, o.head)
	}
}

func (o *offender) accepted(r *fsm.Receipt) bool {
	o.stage++
	o.head = r.Head
	return o.stage < stageReady
}

// hasFreshNonce reports whether the region must still remember the nonce of the last accepted proof.
func (c *agentGroup) hasFreshNonce() bool {
	return c.recent != nil && c.world.wallMillis()-c.recent.signedMillis <= clockErrorMax.Milliseconds()
}

// offend returns a job with a proof that only one gate must refuse, or nil if there is no such proof now.
func (c *agentGroup) offend(g *gate, clocksWrong bool) *job {
	o := c.offender
	switch {
	case o.stage < stageReady, g.name == gateGini && !c.licensed():
		return nil
	case g.name == gateReplay && (clocksWrong || !c.hasFreshNonce()):
		return nil // the region may have forgotten every nonce
	}

	p := g.fail(o)
	p.gate = g.name
	o.offenses++
	if g.measured {
		o.measured++
	}
	if o.offenses == offensesMax || o.measured == measuredOffensesMax {
		c.replaceOffender()
	}
	return &job{pending: []*proof{p}}
}

// step signs a step into computing. Without other fields and changes, it would pass every gate.
func (o *offender) step(fields map[string]any, change ...func(*pci.Draft)) *proof {
	data := fsmtest.Transition(o.agent.AgentID, session.Computing.String())
	maps.Copy(data, fields)
	return o.sign(o.agent, purposeStep, action.SessionTransition, data, o.head, change...)
}

// skip goes to a state that does not follow the session's. With effects, an earlier gate would refuse that.
func (o *offender) skip() *proof {
	return o.step(map[string]any{"to": session.Committed.String(), "effects": []any{}})
}

// forge changes a proof after it was signed.
func (o *offender) forge() *proof {
	p := o.step(nil)
	p.raw = bytes.Replace(p.raw, []byte(`"where":"project"`), []byte(`"where":"temporary"`), 1)
	return p
}

// replay uses the nonce of another proof.
func (o *offender) replay() *proof {
	return o.step(nil, func(d *pci.Draft) { d.Nonce = o.recent.nonce })
}

// hoard asks for all units of a resource.
func (o *offender) hoard() *proof { return o.issue(o.agent, market.Memory, memoryUnits, market.Credit) }
