package wire

import (
	"cmp"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
)

// Gate names a check that a proof must pass.
type Gate string

// The gates. Those up to GateLicense are the way of a session's step.
const (
	// GateProof checks signature, form, sender, time, replay, tip and quota: all checks whose denials make no entry.
	GateProof   Gate = "proof"
	GateClaims  Gate = "claims" // SNR, Ihsan and the hash of the constitution
	GateFATE    Gate = "fate"   // includes the rules and approvals
	GateStep    Gate = "step"
	GateBudget  Gate = "budget"
	GateLicense Gate = "license"
	GateGini    Gate = "gini"
	GateMarket  Gate = "market" // the other checks of a trade
	GateAction  Gate = "action" // the checks of any other action, such as agent.register
)

// Gates lists the gates in the blueprint's order.
func Gates() []Gate {
	return []Gate{GateProof, GateClaims, GateFATE, GateStep, GateBudget, GateLicense, GateGini, GateMarket, GateAction}
}

// Title returns the gate's name for people.
func (g Gate) Title() string {
	return map[Gate]string{
		GateProof:   "Envelope",
		GateClaims:  "Claims",
		GateFATE:    "FATE",
		GateStep:    "Session",
		GateBudget:  "Budget",
		GateLicense: "License",
		GateGini:    "Gini limit",
		GateMarket:  "Market",
		GateAction:  "Action",
	}[g]
}

// GateOf returns the gate that denied a proof, or "" if it was accepted.
func GateOf(r *outcome.Receipt) Gate {
	switch {
	case r.Accepted():
		return ""
	case r.Index == nil:
		return GateProof
	case r.Code == pci.RejectIhsanBelowMin, r.Code == pci.RejectSNRBelowMin, r.Code == pci.RejectPolicyMismatch:
		return GateClaims
	case r.Code == pci.RejectFateViolation:
		return GateFATE
	case r.Code == pci.RejectBudgetExceeded:
		return GateBudget
	case r.Code == pci.RejectADLInvalidTx && r.Action == action.SessionTransition:
		return GateLicense
	case r.Code == pci.RejectADLGiniExceeded:
		return GateGini
	case action.MarketFamily.Has(r.Action):
		return GateMarket
	case r.Action != "" && !action.SessionFamily.Has(r.Action):
		return GateAction
	}
	return GateStep
}

// DeniedByRule reports whether a rule stopped a proof, or holds it for approval. A denial for another FATE score can
// name a rule too, which then only asked.
func DeniedByRule(r *outcome.Receipt) bool {
	return r.Code == pci.RejectFateViolation && r.Ruling != nil && r.Reason != "fate-below-min"
}

// Entry is an entry of the ledger, in the form for reading. /tile/entries has the bytes that were signed.
type Entry struct {
	Index    int64        `json:"index"`
	Time     outcome.Time `json:"time"`   // log time
	Action   string       `json:"action"` // of the proof; without a proof: genesis, epoch, version or document
	Finality string       `json:"finality"`
	AgentID  string       `json:"agent_id,omitempty"` // who signed the proof
	Summary  string       `json:"summary,omitempty"`  // what happened, if the entry has no proof

	// the time of day by the region's clock; left out unless log time is ahead of it
	ClockTime outcome.Time `json:"clock_time,omitempty"`

	Receipt *outcome.Receipt `json:"receipt,omitempty"` // nil if the entry has no proof
	Gate    Gate             `json:"gate,omitempty"`    // that denied the proof
	Claims  *Claims          `json:"claims,omitempty"`  // nil if the entry has no proof
	Sent    *Sent            `json:"sent,omitempty"`    // only for readers and for the agent that signed the proof

	// what the leader derived from a call's input; only for those who get Sent, and nil if the input is private
	Analysis *outcome.Analysis `json:"input_analysis,omitempty"`

	Session  string   `json:"session,omitempty"`  // of a step, also of a denied one
	To       string   `json:"to,omitempty"`       // state that a transition asked for
	Previous string   `json:"previous,omitempty"` // done or failed: the result that it reports for the running call
	Parents  []string `json:"parents,omitempty"`  // heads on which the step builds; the receipt has its own head
	Ancestor string   `json:"ancestor,omitempty"` // head to which a rollback went back
}

// RecordedAt returns the time of day at which the region made the entry.
func (e *Entry) RecordedAt() outcome.Time { return cmp.Or(e.ClockTime, e.Time) }

// ParentResult returns the result of the calls on which the step builds, if its parents are calls. It is "" if the step
// leaves them running: a denied step has no effect, and a branch keeps its parent as a tip.
func (e *Entry) ParentResult() string {
	switch {
	case e.Gate != "", len(e.Parents) == 0, e.Action == action.SessionBranch:
		return ""
	case e.Previous != "":
		return e.Previous
	case e.To == "validated":
		return ResultDone
	case e.To == "failed":
		return ResultFailed
	default:
		return ResultUnknown
	}
}

// Effects returns the effects of the entry's call: the signed ones, and those that the region added. It returns nil if
// the caller may not see what was sent.
func (e *Entry) Effects() []effect.Effect {
	if e.Sent == nil || e.Receipt == nil {
		return nil
	}
	return effect.Union(e.Sent.Effects, e.Receipt.Added)
}

// Claims are the values in a proof that no gate can verify. Only readers and the owner's agents get the tokens.
type Claims struct {
	SNR         float64  `json:"snr_score"`
	Ihsan       float64  `json:"ihsan_score"`
	Observation *float64 `json:"observation,omitempty"`  // for the NTU, instead of the 1 or 0 of a result
	SpentTokens int64    `json:"spent_tokens,omitempty"` // of the model call whose result the step records
	TookMillis  int64    `json:"took_ms,omitempty"`      // duration of the call whose result the step records
	Result      string   `json:"result,omitempty"`       // of the step's own call, if it was recorded after it ran
	Resource    string   `json:"resource,omitempty"`     // for which the step needs licenses
	Units       int64    `json:"units,omitempty"`        // of that resource
}

// ReadResource sets Resource and Units from the payload.data of a transition.
func (c *Claims) ReadResource(data pci.Value) {
	needs := data.At("resource")
	c.Resource = needs.At("type").String()
	c.Units, _ = needs.At("quantity").Int64()
}

// Sent is what an agent wrote into a proof. A text is "sha256:" and its digest if it was erased, or if this node is no
// voter. A list has such digests too, except for the reasons of its first four rollbacks and for short descriptions.
type Sent struct {
	Tool string `json:"tool,omitempty"`
	// of a branch, a pattern or a voter, or the agent or owner that an action is about
	Name        string `json:"name,omitempty"`
	Reason      string `json:"reason,omitempty"`
	Description string `json:"description,omitempty"` // in lists only for calls, and shortened
	// JSON; for a call that asks for an approval, the arguments in its request; not in lists
	Input   string          `json:"input,omitempty"`
	Effects []effect.Effect `json:"effects,omitempty"` // as signed; the receipt has those that the region added
	Model   string          `json:"model,omitempty"`   // of a model call
	Tier    string          `json:"tier,omitempty"`    // of that model's backend
}

// Entries is one page of entries.
type Entries struct {
	Entries []Entry `json:"entries"`
	// the `before` of the next page, or its `from` if the oldest come first; 0 on the last
	Next int64 `json:"next,omitempty"`

	Behind     *IndexLag `json:"behind,omitempty"`      // set if the index lacks the latest entries
	FirstEntry int64     `json:"first_entry,omitempty"` // the list begins here, because the node has pruned
}

// The values of [EntryQuery.Outcome].
const (
	OutcomeAccepted = "accepted"
	OutcomeDenied   = "denied"
)

// EntryQuery selects entries. A zero field does not restrict the result.
type EntryQuery struct {
	Since, Until time.Time // log time; Since is inclusive, Until exclusive
	From, Before int64     // indexes; From is inclusive, Before exclusive
	Outcome      string    // an entry without a proof counts as accepted
	Gate         Gate
	Agent        string
	Action       string
	Session      string
	Search       string // the index of an entry, the digest of a proof, or else a session
	OldestFirst  bool
	Limit        int // 0: 100
}

// GateCount is the number of proofs in one time step that one gate denied.
type GateCount struct {
	At     string `json:"at"`             // start of the time step
	Gate   Gate   `json:"gate,omitempty"` // "" for the accepted proofs
	Proofs int64  `json:"proofs"`
}

// GateCounts counts a region's proofs.
type GateCounts struct {
	Counts []GateCount `json:"counts"`
	// Unrecorded counts the denials of [GateProof] by the name of their code. They make no entry, so these are only
	// the ones that this node has responded since it started.
	Unrecorded map[string]int64 `json:"unrecorded"`
}

// ActiveSession is a session with the counts that only its entries give.
type ActiveSession struct {
	Session
	Denied int64        `json:"denied"` // number of denied steps
	Latest int64        `json:"newest"` // index of its latest entry, denied or not
	Active outcome.Time `json:"active"` // log time of that entry

	// it had no step for limits.history_days, so it has no tips, and the rest comes from its entries
	Expired bool `json:"expired,omitempty"`
}

// ActiveSessions is one page of sessions, those with the latest entries first.
type ActiveSessions struct {
	Sessions []ActiveSession `json:"sessions"`
	Next     int64           `json:"next,omitempty"` // the `before` of the next page; 0 on the last

	FirstEntry int64 `json:"first_entry,omitempty"` // the list begins here, because the node has pruned
}
