package wire

import (
	"cmp"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
)

// Gate identifies a check that a proof must pass.
type Gate string

// Values of [Gate]. A session step passes through the gates up to GateLicense.
const (
	// GateProof checks the signature, format, sender, timestamp, replay protection, tip, and quota. Its denials are not
	// recorded in the ledger.
	GateProof   Gate = "proof"
	GateClaims  Gate = "claims" // SNR, Ihsan and the hash of the constitution
	GateFATE    Gate = "fate"   // includes the rules and approvals
	GateStep    Gate = "step"
	GateBudget  Gate = "budget"
	GateLicense Gate = "license"
	GateFloor   Gate = "floor"  // a purchase must leave the seller its floor
	GateMarket  Gate = "market" // remaining checks for a trade
	GateAction  Gate = "action" // checks for any other action, such as agent.register
)

// Gates lists the gates in the blueprint's order.
func Gates() []Gate {
	return []Gate{GateProof, GateClaims, GateFATE, GateStep, GateBudget, GateLicense, GateFloor, GateMarket, GateAction}
}

// Title returns the gate's display name.
func (g Gate) Title() string {
	return map[Gate]string{
		GateProof:   "Envelope",
		GateClaims:  "Claims",
		GateFATE:    "FATE",
		GateStep:    "Session",
		GateBudget:  "Budget",
		GateLicense: "License",
		GateFloor:   "Floor",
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
		return GateFloor
	case action.MarketFamily.Has(r.Action):
		return GateMarket
	case r.Action != "" && !action.SessionFamily.Has(r.Action):
		return GateAction
	}
	return GateStep
}

// DeniedByRule reports whether a rule denied a proof or required approval for it. A denial caused by another FATE score
// can also specify a rule, in which case that rule only required approval.
func DeniedByRule(r *outcome.Receipt) bool {
	hasRule := r.Ruling != nil && r.Ruling.Rule != ""
	return r.Code == pci.RejectFateViolation && hasRule && r.Reason != "fate-below-min"
}

// Entry is a decoded ledger entry. The signed bytes are available from /tile/entries.
type Entry struct {
	Index    int64        `json:"index"`
	Time     outcome.Time `json:"time"`   // log time
	Action   string       `json:"action"` // the proof's action, or genesis, epoch, version, or document
	Finality string       `json:"finality"`
	AgentID  string       `json:"agent_id,omitempty"` // signer of the proof
	Summary  string       `json:"summary,omitempty"`  // description of an entry that has no proof

	// ClockTime is the region's wall-clock time. It is omitted unless log time is ahead of it.
	ClockTime outcome.Time `json:"clock_time,omitempty"`

	Receipt *outcome.Receipt `json:"receipt,omitempty"` // nil if the entry has no proof
	Gate    Gate             `json:"gate,omitempty"`    // gate that denied the proof
	Claims  *Claims          `json:"claims,omitempty"`  // nil if the entry has no proof
	Sent    *Sent            `json:"sent,omitempty"`    // visible only to readers and the signing agent
	Call    *Call            `json:"call,omitempty"`    // the entry's row if it is a call; as visible as Sent

	// Analysis is the leader's analysis of a call's input. It has the same visibility as Sent, and is nil if the input
	// is private.
	Analysis *outcome.Analysis `json:"input_analysis,omitempty"`

	Session  string   `json:"session,omitempty"`  // the step's session, even if the step was denied
	To       string   `json:"to,omitempty"`       // target state of a transition
	Previous string   `json:"previous,omitempty"` // reported result of the running call: done or failed
	Parents  []string `json:"parents,omitempty"`  // heads that the step extends; its own head is in the receipt
	Ancestor string   `json:"ancestor,omitempty"` // head that a rollback returned to
}

// RecordedAt returns the wall-clock time at which the region created the entry.
func (e *Entry) RecordedAt() outcome.Time { return cmp.Or(e.ClockTime, e.Time) }

// ParentResult returns the result of the step's parents, if they are calls. It returns "" if the step leaves them
// running: a denied step has no effect, and a branch keeps its parent as a tip.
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

// Claims holds the values in a proof that no gate can verify. Token counts are visible only to readers and the owner's
// agents.
type Claims struct {
	SNR         float64  `json:"snr_score"`
	Ihsan       float64  `json:"ihsan_score"`
	Observation *float64 `json:"observation,omitempty"`  // NTU observation; replaces the result's 1 or 0
	SpentTokens int64    `json:"spent_tokens,omitempty"` // tokens used by the model call that the step completes
	TookMillis  int64    `json:"took_ms,omitempty"`      // duration of the call whose result the step records
	Result      string   `json:"result,omitempty"`       // result of the step's own call, if recorded after it ran
	Resource    string   `json:"resource,omitempty"`     // resource for which the step requires licenses
	Units       int64    `json:"units,omitempty"`        // number of units of the resource
}

// ReadResource sets Resource and Units from the payload.data of a transition.
func (c *Claims) ReadResource(data pci.Value) {
	resource := data.At("resource")
	c.Resource = resource.At("type").String()
	c.Units, _ = resource.At("quantity").Int64()
}

// Sent holds the names and reasons that an agent included in a proof. An attachment is replaced by "sha256:" and its
// digest if it was erased or if this node is not a voter. Lists also use digests, except for the first four rollbacks.
type Sent struct {
	// Name is the name of a branch, pattern, or voter, or the agent or owner that an action applies to.
	Name   string `json:"name,omitempty"`
	Reason string `json:"reason,omitempty"`

	Conversation string `json:"conversation,omitempty"` // see [ConversationTag]
}

// Entries is one page of entries.
type Entries struct {
	Entries []Entry `json:"entries"`
	// Next is the `before` value for the next page, or the `from` value when listing oldest first. It is 0 on the last
	// page.
	Next int64 `json:"next,omitempty"`

	Behind     *IndexLag `json:"behind,omitempty"`      // set if the index is behind the ledger
	FirstEntry int64     `json:"first_entry,omitempty"` // first available entry, if earlier ones were pruned
}

// The values of [EntryQuery.Outcome].
const (
	OutcomeAccepted = "accepted"
	OutcomeDenied   = "denied"
)

// EntryQuery is a filter for entries. Fields with zero values are ignored.
type EntryQuery struct {
	Since, Until time.Time // by the region's clock; Since is inclusive, Until exclusive
	From, Before int64     // indexes; From is inclusive, Before exclusive
	Outcome      string    // an entry without a proof counts as accepted
	Gate         Gate
	Agent        string
	Action       string
	Session      string
	Search       string // entry index, proof digest, or session
	OldestFirst  bool
	Limit        int // defaults to 100
}

// GateCount is the number of proofs that one gate denied in one interval.
type GateCount struct {
	At     string `json:"at"`             // start of the interval
	Gate   Gate   `json:"gate,omitempty"` // "" for the accepted proofs
	Proofs int64  `json:"proofs"`
}

// GateCounts counts a region's proofs.
type GateCounts struct {
	Counts []GateCount `json:"counts"`
	// Unrecorded counts [GateProof] denials by code name. These denials are not recorded in the ledger, so the counts
	// cover only this node's responses since it started.
	Unrecorded map[string]int64 `json:"unrecorded"`
}

// ActiveSession is a session with statistics derived from its ledger entries.
type ActiveSession struct {
	Session
	Denied int64        `json:"denied"` // number of denied steps
	Latest int64        `json:"latest"` // index of its latest entry, denied or not
	Active outcome.Time `json:"active"` // log time of that entry

	// Expired reports that the session has been idle for limits.history_days. It has no tips, and the remaining fields
	// are derived from its entries.
	Expired bool `json:"expired,omitempty"`
}

// ActiveSessions is one page of sessions, most recently active first.
type ActiveSessions struct {
	Sessions []ActiveSession `json:"sessions"`
	Next     int64           `json:"next,omitempty"` // `before` value for the next page; 0 on the last page

	FirstEntry int64 `json:"first_entry,omitempty"` // first available entry, if earlier ones were pruned
}
