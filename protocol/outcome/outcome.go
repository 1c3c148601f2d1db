// Package outcome defines the results of a region's state machine: what happened to a proof, and the state of its
// agent, session and market afterwards.
//
// A sender gets a [Receipt], and the ledger records a [Proof]. Both contain the [Details] that the gates computed.
//
// The state machine, the HTTP API and the Go SDK share these types. Their JSON encoding is the API's, and their Fields
// methods define the canonical form in ledger entries. The package contains no rules and does no I/O.
package outcome

import (
	"cmp"
	"fmt"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/pci"
)

// Time is a time in Unix milliseconds. In JSON it is a text, such as "2026-03-02T12:00:00.000Z". In an optional field,
// 0 means that there is none.
type Time int64

const timeForm = "2006-01-02T15:04:05.000Z"

// Time returns the time in UTC.
func (t Time) Time() time.Time { return time.UnixMilli(int64(t)).UTC() } //nolint:forbidigo // UTC is the same everywhere

func (t Time) String() string { return t.Time().Format(timeForm) }

// MarshalText implements encoding.TextMarshaler.
func (t Time) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. It accepts any time in the format of RFC 3339.
func (t *Time) UnmarshalText(text []byte) error {
	at, err := time.Parse(time.RFC3339, string(text))
	if err != nil {
		return fmt.Errorf("read a log time: %w", err)
	}
	if year := at.UTC().Year(); year < 0 || year > 9999 { // MarshalText would write what nobody can read
		return fmt.Errorf("read a log time: its year in UTC is %d, not 0 to 9999", year)
	}
	*t = Time(at.UnixMilli())
	return nil
}

// Finalities of a receipt.
const (
	FinalityRefused   = "refused"   // the proof has no entry and changed nothing
	FinalityCommitted = "committed" // the proof is an entry of the region's ledger, on the disks of a majority
	FinalityAttested  = "attested"  // a certificate of a quorum of regions covers the entry; never with one region
)

// Receipt is the result of one proof.
type Receipt struct {
	Version    int      `json:"version"`
	Digest     string   `json:"digest"` // of the envelope, 64 hexadecimal digits
	EnvelopeID string   `json:"envelope_id"`
	Code       pci.Code `json:"code"`
	Name       string   `json:"name"`             // of the code, such as REJECT_SCHEMA
	Reason     string   `json:"reason,omitempty"` // token that refines the code, for programs
	Message    string   `json:"message"`          // a sentence for people: what happened and what to do
	Region     string   `json:"region"`
	// of the entry in the region's ledger; nil if there is none
	Index *int64 `json:"index" jsonschema:"nullable"`
	Time  Time   `json:"time,omitempty"` // log time
	// the time of day by the region's clock; left out unless log time is ahead of it
	ClockTime Time   `json:"clock_time,omitempty"`
	Action    string `json:"action,omitempty"`
	AgentID   string `json:"agent_id,omitempty"`
	Details
	Finality string `json:"finality"`
	Repeated bool   `json:"repeated"` // a retry got the receipt of the first attempt
	// PolicyHash is the hash of the active constitution, if the proof was refused because it names another one.
	PolicyHash string `json:"policy_hash,omitempty"`
}

// Accepted reports whether the proof passed every gate and took effect.
func (r *Receipt) Accepted() bool { return r.Code == pci.Success }

// RecordedAt returns the time of day at which the region recorded the proof, or 0 if it has no entry.
func (r *Receipt) RecordedAt() Time { return cmp.Or(r.ClockTime, r.Time) }

// Err returns nil for an accepted proof, or else a [*pci.Reject] with the receipt's code and message.
func (r *Receipt) Err() error {
	if r.Accepted() {
		return nil
	}
	return &pci.Reject{Code: r.Code, Detail: r.Message}
}

// Details is what the gates computed for a proof, and what the proof changed. Nodes send it in CBOR, so the number of a
// field must never change.
type Details struct {
	Session string `json:"session,omitempty" cbor:"11,keyasint,omitempty"`
	// state of the tip that the proof names; empty if the proof opens its session
	From string `json:"from,omitempty" cbor:"32,keyasint,omitempty"`
	// hash of the session node that the proof made
	Head  string `json:"head,omitempty" cbor:"12,keyasint,omitempty"`
	State string `json:"state,omitempty" cbor:"13,keyasint,omitempty"` // state of that node
	// SHA-256 of the session's record after it; of memory.forget, the id of the oldest memory that it erased
	Record string `json:"record,omitempty" cbor:"25,keyasint,omitempty"`
	// of the session's unit, if the step reported a result
	NTU *ntu.State `json:"ntu,omitempty" cbor:"15,keyasint,omitempty"`
	// the constitution's rule that matched the step
	Ruling *RuleDecision  `json:"ruling,omitempty" cbor:"24,keyasint,omitempty"`
	Fate   *fate.Decision `json:"fate,omitempty" cbor:"16,keyasint,omitempty"` // only of a tool call
	// effects that the region added to the signed ones, from the constitution's tools and the leader's analysis
	Added []effect.Effect `json:"added,omitempty" cbor:"33,keyasint,omitempty"`
	// the measured SNR of a call that has targets
	Targets *Rating `json:"targets,omitempty" cbor:"31,keyasint,omitempty"`
	// the rules on trial that would have denied the step, or asked
	Trials []string `json:"trials,omitempty" cbor:"30,keyasint,omitempty"`
	// of the session, after session.open, an accepted call, or a denial by the budget
	Budget *Budget `json:"budget,omitempty" cbor:"17,keyasint,omitempty"`
	// the sender's, after this proof; nil for operators and for unknown agents that were refused
	Agent *AgentStatus `json:"agent,omitempty" cbor:"18,keyasint,omitempty"`

	Market     *Trade      `json:"market,omitempty" cbor:"22,keyasint,omitempty"`     // result of a market action
	Unlicensed *Unlicensed `json:"unlicensed,omitempty" cbor:"23,keyasint,omitempty"` // the licenses that were missing
	// the amount that the market refused
	Beyond *Overrun `json:"beyond,omitempty" cbor:"27,keyasint,omitempty"`
}

// HiddenEffect returns the most severe change that the region added to a call, or the zero effect if there is none.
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

// Pattern is a pattern that an agent learned and published, as a node stores it. Belief, entropy and
// observations are the agent's own claims. A pattern without a digest has only a name, a statement and a count.
type Pattern struct {
	From string `json:"from"` // agent, children or parent
	// number of children that report it: this federation's, or what the parent says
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
	FromAgent    = "agent" // of this federation
	FromChildren = "children"
	FromParent   = "parent"
)

// ListedPattern is a pattern as it travels between federations.
type ListedPattern struct {
	Name      string `json:"name"`
	Statement string `json:"statement"`
	Children  int64  `json:"children"` // number of children that report it
}

// StateVersionStatus says which state version the region uses, and why the next one is not active yet.
type StateVersionStatus struct {
	Active int64 `json:"in_force"` // 0 before the first entry
	Known  int64 `json:"known"`    // latest version that this node's program knows
	// version that other nodes of the region know and this one does not; this node stops when it comes into force
	Newer    int64    `json:"newer,omitempty"`
	WaitsFor []string `json:"waits_for,omitempty"` // on the leader: nodes and regions that do not know the next version
}
