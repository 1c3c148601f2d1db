// Package outcome defines the results of a region's state machine: what happened to a proof, and the state of its
// agent, session and market afterwards.
//
// The sender receives a [Receipt], and the ledger records a [Proof]. Both contain the [Details] that the gates
// computed.
//
// The state machine, the HTTP API and the Go SDK share these types. Their JSON encoding is the API's, and their Fields
// methods define the canonical form in ledger entries. The package contains no rules and does no I/O.
package outcome

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/pci"
)

// Time is a time in Unix milliseconds. It is encoded in JSON as a string, such as "2026-03-02T12:00:00.000Z". In an
// optional field, 0 means unset.
type Time int64

const timeLayout = "2006-01-02T15:04:05.000Z"

// Time returns the time in UTC.
func (t Time) Time() time.Time { return time.UnixMilli(int64(t)).UTC() } //nolint:forbidigo // UTC is the same everywhere

func (t Time) String() string { return t.Time().Format(timeLayout) }

// MarshalText implements encoding.TextMarshaler.
func (t Time) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. It accepts any RFC 3339 time.
func (t *Time) UnmarshalText(text []byte) error {
	at, err := time.Parse(time.RFC3339, string(text))
	if err != nil {
		return fmt.Errorf("read a log time: %w", err)
	}
	if year := at.UTC().Year(); year < 0 || year > 9999 { // MarshalText's output would not parse again
		return fmt.Errorf("read a log time: its year in UTC is %d, not 0 to 9999", year)
	}
	*t = Time(at.UnixMilli())
	return nil
}

// Finality levels of a receipt.
const (
	FinalityRefused   = "refused"   // the proof has no entry and changed nothing
	FinalityCommitted = "committed" // the proof is in the region's ledger, on disk on a majority of voters
	FinalityAttested  = "attested"  // a quorum certificate covers the entry; never reached with one region
)

// Receipt is the result of one proof.
type Receipt struct {
	Version    int      `json:"version"`
	Digest     string   `json:"digest"` // 64 hexadecimal digits; empty if the envelope failed the first checks
	EnvelopeID string   `json:"envelope_id"`
	Code       pci.Code `json:"code"`
	Name       string   `json:"name"`             // name of the code, such as REJECT_SCHEMA
	Reason     string   `json:"reason,omitempty"` // machine-readable token that refines the code
	Message    string   `json:"message"`          // human-readable: what happened and what to do
	Region     string   `json:"region"`
	// Index is the entry's index in the region's ledger, or nil if there is no entry.
	Index *int64 `json:"index" jsonschema:"nullable"`
	Time  Time   `json:"time,omitempty"` // log time
	// ClockTime is the region's wall-clock time. It is omitted unless log time is ahead of it.
	ClockTime Time   `json:"clock_time,omitempty"`
	Action    string `json:"action,omitempty"`
	AgentID   string `json:"agent_id,omitempty"`
	Details
	Finality string `json:"finality"`
	Repeated bool   `json:"repeated"` // a retry returned the first attempt's receipt
	// PolicyHash is the hash of the active constitution, if the proof was rejected for referencing a different one.
	PolicyHash string `json:"policy_hash,omitempty"`
	// Call is the ID of a held call that has requested approval. After the approval, send it in data.approval.
	Call string `json:"call,omitempty"`
}

// Accepted reports whether the proof took effect. That includes a call that the region only recorded, so use
// [Receipt.Allowed] to decide whether to run a tool.
func (r *Receipt) Accepted() bool { return r.Code == pci.Success }

// Allowed reports whether the proof is a call that passed every gate, and may run.
func (r *Receipt) Allowed() bool { return r.Verdict == Allowed }

// RecordedAt returns the wall-clock time at which the region recorded the proof, or 0 if there is no entry.
func (r *Receipt) RecordedAt() Time { return cmp.Or(r.ClockTime, r.Time) }

// Err returns nil for an accepted proof, or else a [*pci.Reject] with the receipt's code and message.
func (r *Receipt) Err() error {
	if r.Accepted() {
		return nil
	}
	return &pci.Reject{Code: r.Code, Detail: r.Message}
}

// Details holds what the gates computed for a proof, and what the proof changed. Nodes exchange it as CBOR, so field
// numbers must never change.
type Details struct {
	// Verdict is set if the proof is a call and has an entry.
	Verdict Verdict `json:"verdict,omitempty" cbor:"34,keyasint,omitempty"`
	// Ends is the entry of the earlier call that this proof follows up, or 0. A session step ends the running call
	// at its tip. A decision or a new request ends the wait of a held call.
	Ends int64 `json:"ends,omitempty" cbor:"35,keyasint,omitempty"`
	// Retries is the entry that was charged for an equal call with the same idempotency key, if the tool acts only once
	// for both. A retry counts toward no limit.
	Retries int64 `json:"retries,omitempty" cbor:"36,keyasint,omitempty"`
	// Repeats is the entry of such a call if the tool may act again. A repeat requires approval.
	Repeats int64 `json:"repeats,omitempty" cbor:"37,keyasint,omitempty"`

	Session string `json:"session,omitempty" cbor:"11,keyasint,omitempty"`
	// From is the state of the tip that the proof references. It is empty if the proof opens its session.
	From string `json:"from,omitempty" cbor:"32,keyasint,omitempty"`
	// Head is the hash of the session node that the proof created.
	Head  string `json:"head,omitempty" cbor:"12,keyasint,omitempty"`
	State string `json:"state,omitempty" cbor:"13,keyasint,omitempty"` // state of that node
	// Record is the SHA-256 hash of the session's record after the proof. For memory.forget, it is the ID of the oldest
	// erased memory.
	Record string `json:"record,omitempty" cbor:"25,keyasint,omitempty"`
	// NTU is the state of the session's unit, if the step reported a result.
	NTU *ntu.State `json:"ntu,omitempty" cbor:"15,keyasint,omitempty"`
	// Ruling is the constitution rule that matched the step.
	Ruling *RuleDecision  `json:"ruling,omitempty" cbor:"24,keyasint,omitempty"`
	Fate   *fate.Decision `json:"fate,omitempty" cbor:"16,keyasint,omitempty"` // only for a tool call
	// Added lists the effects that the region added to the signed ones, based on the constitution's tools and the
	// leader's analysis.
	Added []effect.Effect `json:"added,omitempty" cbor:"33,keyasint,omitempty"`
	// Targets is the measured SNR of a call that has targets.
	Targets *Rating `json:"targets,omitempty" cbor:"31,keyasint,omitempty"`
	// AuditRules lists the audit-mode rules that would have denied the step or required approval.
	AuditRules []string `json:"audit_rules,omitempty" cbor:"30,keyasint,omitempty"`
	// Budget is the session's budget after session.open, an accepted call, or a budget denial.
	Budget *Budget `json:"budget,omitempty" cbor:"17,keyasint,omitempty"`
	// Agent is the sender's status after this proof. It is nil for operators and for unknown agents that were rejected.
	Agent *AgentStatus `json:"agent,omitempty" cbor:"18,keyasint,omitempty"`

	Market     *Trade      `json:"market,omitempty" cbor:"22,keyasint,omitempty"`     // result of a market action
	Unlicensed *Unlicensed `json:"unlicensed,omitempty" cbor:"23,keyasint,omitempty"` // the licenses that were missing
	// Beyond is the amount that the market rejected.
	Beyond *Overrun `json:"beyond,omitempty" cbor:"27,keyasint,omitempty"`
}

// HasUnknownTool reports whether nobody has said what a tool call does: neither the leader's analysis, nor the
// constitution, nor the sender. The region then leaves the call's ethics score unmeasured, or adds the effect "unknown
// tool".
func (d *Details) HasUnknownTool() bool {
	isUnmeasured := d.Fate != nil && d.Fate.Scores.Ethics.Reason == fate.ReasonUnknownTool
	return isUnmeasured || slices.Contains(d.Added, effect.UnknownTool())
}

// HiddenEffect returns the most severe change that the region found a tool call to make, but that its sender did not
// sign. It returns the zero effect if there is none.
func (d *Details) HiddenEffect() (worst effect.Effect) {
	for _, added := range d.Added {
		if added.Changes() && (!worst.Changes() || effect.BySeverity(added, worst) < 0) {
			worst = added
		}
	}
	return worst
}

// Proof is the outcome of a proof, as the ledger records it.
type Proof struct {
	Code   pci.Code
	Reason string // token; "" if accepted
	Details
}

// Pattern is a node's record of a pattern that an agent learned and published. Belief, entropy and observations are the
// agent's own claims. A pattern without a digest has only a name, a statement and a count.
type Pattern struct {
	From string `json:"from"` // agent, children or parent
	// Children is the number of children that report the pattern: either this federation's children, or the count
	// reported by the parent.
	Children     int64   `json:"children"`
	Digest       string  `json:"digest"` // digest of the envelope that published it
	Region       string  `json:"region"`
	Agent        string  `json:"agent"`
	Key          string  `json:"key,omitempty"` // public key that signed the envelope
	Name         string  `json:"name"`
	Statement    string  `json:"statement"`
	Session      string  `json:"session,omitempty"`
	Belief       float64 `json:"belief"`
	Entropy      float64 `json:"entropy"`
	Potential    float64 `json:"potential"` // belief·(1 − entropy)
	Observations int64   `json:"observations"`
	Impact       float64 `json:"impact"`      // potential·ln(1 + observations)
	Elevated     string  `json:"elevated_at"` // timestamp of the envelope
}

// Values of [Pattern.From].
const (
	FromAgent    = "agent" // an agent in this federation
	FromChildren = "children"
	FromParent   = "parent"
)

// ListedPattern is a pattern in the form exchanged between federations.
type ListedPattern struct {
	Name      string `json:"name"`
	Statement string `json:"statement"`
	Children  int64  `json:"children"` // number of children that report it
}

// StateVersionStatus reports which state version the region uses, and why the next version is not yet active.
type StateVersionStatus struct {
	Active int64 `json:"active"` // 0 before the first entry
	Known  int64 `json:"known"`  // latest version that this node's binary supports
	// Newer is a version that other nodes in the region support but this node does not. This node stops when that
	// version becomes active.
	Newer    int64    `json:"newer,omitempty"`
	WaitsFor []string `json:"waits_for,omitempty"` // on the leader: nodes and regions that lack the next version

	// Regions has the latest version that all voters of each other region support, or 0 if it has not reported that.
	Regions map[string]int64 `json:"regions,omitempty"`
}
