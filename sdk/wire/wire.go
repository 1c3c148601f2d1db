package wire

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
)

// Media types of the HTTP API.
const (
	MediaJSON    = "application/json"
	MediaNDJSON  = "application/x-ndjson"
	MediaProblem = "application/problem+json"
)

// Headers of the HTTP API.
const (
	HeaderApplied   = "X-Bizra-Applied" // number of ledger entries that the response is based on
	HeaderRequestID = "X-Request-Id"
	// HeaderFirstEntry is the index of the first entry that the node keeps. Its lists begin there. It is left out if 0.
	HeaderFirstEntry = "X-Bizra-First-Entry"
)

// Limits of the HTTP API.
const (
	BatchLinesMax = 512     // proofs in one NDJSON request
	BatchBytesMax = 8 << 20 // body of an NDJSON request
	// ProofBytesMax limits a body with one envelope and its texts, with some space around them.
	ProofBytesMax    = attachment.SubmissionBytesMax + 1<<10
	DocumentBytesMax = 1 << 20                                  // a federation document in canonical form
	AdoptionBytesMax = DocumentBytesMax + ProofBytesMax + 1<<10 // body with a document and the proof that adopts it
	PageItemsMax     = 500                                      // items on one page of a list
	PageItemsDefault = 100                                      // if a request has no limit
	CertificatesMax  = 100                                      // certificates on one page
)

// ErrNotFound indicates something that the region does not know.
var ErrNotFound = errors.New("not found")

// ErrAccessEnded indicates that the region refuses the key of a connection: its access was revoked, has expired or has
// lapsed, or the region does not know the key. A [Problem] of the type [TypeAccessEnded] matches it.
var ErrAccessEnded = errors.New("access has ended")

// TypeAccessEnded is the type of the [Problem] with which a client's own connection reports [ErrAccessEnded].
const TypeAccessEnded = "urn:bizra:problem:access-ended"

// TypeNoAttachments is the type of the [Problem] with which a node that is not a voter refuses to read attachments.
// Its status is 503, because another node can answer.
const TypeNoAttachments = "urn:bizra:problem:no-attachments"

// Problem is an error of the HTTP API: a problem document (RFC 9457).
type Problem struct {
	Type     string    `json:"type"`
	Title    string    `json:"title"`
	Status   int       `json:"status"`             // HTTP status
	Detail   string    `json:"detail,omitempty"`   // what is wrong, and what to do
	Instance string    `json:"instance,omitempty"` // URN with the request's id, which is also in the node's log
	Code     *pci.Code `json:"code,omitempty"`     // reject code, if a gate denied the proof
	Name     string    `json:"name,omitempty"`     // name of the code
	// with status 412: the position in the request is from another generation
	Restored *Restored `json:"restored,omitempty"`
	// ChildDocument comes with status 403 if the parent does not know the key of a child. It is the version of the
	// child's document that the parent has.
	ChildDocument int64 `json:"child_document,omitempty"`
	// with status 410: the node has pruned the entries before this one; with 404: it has not searched them
	FirstEntry int64 `json:"first_entry,omitempty"`
}

// Error returns the problem in one line.
func (p *Problem) Error() string {
	text := fmt.Sprintf("%s (HTTP %d)", cmp.Or(p.Detail, p.Title), p.Status)
	if p.Name != "" {
		return p.Name + ": " + text
	}
	return text
}

// Is reports a match with [ErrNotFound] for status 404, with [merkle.ErrPruned] for 410, and with [ErrAccessEnded] for
// [TypeAccessEnded].
func (p *Problem) Is(target error) bool {
	if p.Type == TypeAccessEnded {
		return target == ErrAccessEnded
	}
	if p.Status == http.StatusGone {
		return target == merkle.ErrPruned
	}
	return target == ErrNotFound && p.Status == http.StatusNotFound
}

// Unwrap returns a [*pci.Reject] if there is a reject code, otherwise nil.
func (p *Problem) Unwrap() error {
	if p.Code == nil {
		return nil
	}
	return &pci.Reject{Code: *p.Code, Detail: p.Detail}
}

// Temporary reports whether the same request may succeed later, because there was no decision.
func (p *Problem) Temporary() bool {
	switch p.Status {
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable,
		http.StatusGatewayTimeout, http.StatusRequestTimeout:
		return true
	}
	return false
}

// ProofResult is the result of one proof in a batch: a receipt or a problem.
type ProofResult struct {
	Receipt *outcome.Receipt
	Problem *Problem
}

// Err returns nil if the proof was accepted.
// If a gate denied it, the error is or wraps a [*pci.Reject]. A response without a receipt gives a [*Problem].
func (o ProofResult) Err() error {
	switch {
	case o.Receipt != nil:
		return o.Receipt.Err()
	case o.Problem != nil:
		return o.Problem
	}
	return errors.New("the node gave no answer for this proof")
}

// MarshalJSON returns the receipt or the problem, as the node sent it.
func (o ProofResult) MarshalJSON() ([]byte, error) {
	if o.Receipt != nil {
		return json.Marshal(o.Receipt)
	}
	return json.Marshal(o.Problem)
}

// UnmarshalJSON reads a receipt, a packed receipt or a problem. Only a receipt has a finality.
func (o *ProofResult) UnmarshalJSON(data []byte) error {
	packed, isString := bytes.CutPrefix(bytes.TrimSpace(data), []byte{'"'})
	if isString {
		receipt, err := unpack(packed)
		o.Receipt = receipt
		return err
	}

	receipt := &outcome.Receipt{}
	if err := json.Unmarshal(data, receipt); err != nil {
		return fmt.Errorf("decode an outcome: %w", err)
	}
	if receipt.Finality != "" {
		o.Receipt = receipt
		return nil
	}

	problem := &Problem{}
	if err := json.Unmarshal(data, problem); err != nil {
		return fmt.Errorf("decode an outcome: %w", err)
	}
	if problem.Status == 0 {
		return errors.New("decode an outcome: neither a receipt nor a problem")
	}
	o.Problem = problem
	return nil
}

// Tip is a head of a session on which the next transition can build.
type Tip struct {
	Head  string `json:"head"` // 64 hexadecimal digits; the state_hash of the next transition
	State string `json:"state"`
	Index int64  `json:"index"` // index of its entry
}

// Session is the state of a session.
type Session struct {
	ID     string       `json:"session"`
	Region string       `json:"region"`
	Opener string       `json:"opener"` // agent_id
	Agents []string     `json:"agents"` // other agents that may change it
	Tips   []Tip        `json:"tips"`   // sorted by head; none if every branch has terminated
	Last   Tip          `json:"last"`   // latest step, terminated or not
	Nodes  int64        `json:"nodes"`  // number of steps
	Opened outcome.Time `json:"opened"` // log time, RFC 3339

	Budget outcome.Budget `json:"budget"`        // shared by all branches
	NTU    *ntu.State     `json:"ntu,omitempty"` // state of the session's NTU; nil before the first reported result
	Failed int64          `json:"failed"`        // number of reported failures
}

// Sessions is one page of the list of sessions, sorted by id.
type Sessions struct {
	Sessions []Session `json:"sessions"`
	Next     string    `json:"next,omitempty"` // the `after` of the next page; "" on the last
}

// Node is one step of a session's history.
type Node struct {
	Number  int64        `json:"number"` // in the order in which they were made, from 0
	Head    string       `json:"head"`   // hash of the step
	Parents []string     `json:"parents"`
	Via     []string     `json:"via,omitempty"` // states that the step passed through before State
	State   string       `json:"state"`
	Type    string       `json:"type"`
	Reason  string       `json:"reason,omitempty"`
	Data    string       `json:"data"`  // digest of the proof's payload.data
	Time    outcome.Time `json:"time"`  // log time, RFC 3339
	Index   int64        `json:"index"` // index of its entry

	Previous string         `json:"previous,omitempty"` // done or failed: the result of the call that the step ended
	NTU      *ntu.State     `json:"ntu,omitempty"`      // only if the step reported a result
	Fate     *fate.Decision `json:"fate,omitempty"`     // only of a tool call
}

// ReasonWithheld replaces [Node.Reason] unless the request comes from a reader or from the agent that signed the step.
const ReasonWithheld = "(only for readers)"

// History is one page of a session's steps.
type History struct {
	Session string `json:"session"`
	Nodes   []Node `json:"nodes"`
	Next    *int64 `json:"next,omitempty"` // the `from` of the next page; nil on the last

	FirstEntry int64 `json:"first_entry,omitempty"` // the list begins here, because the node has pruned
}

// Agent is a registered agent.
type Agent struct {
	AgentID    string       `json:"agent_id"`
	AgentType  string       `json:"agent_type"` // PAT or SAT
	Owner      string       `json:"owner"`
	PublicKey  string       `json:"public_key"`
	Approver   bool         `json:"approver,omitempty"` // may approve calls of its owner's other agents
	Attended   bool         `json:"attended,omitempty"` // a person is at its machine, so a click counts as approval
	Registered outcome.Time `json:"registered"`         // log time, RFC 3339
	Revoked    outcome.Time `json:"revoked,omitempty"`  // log time; missing unless revoked

	Name  string   `json:"name,omitempty"` // of the invitation for agents that admitted it; its replicas have the same
	Teams []string `json:"teams,omitempty"`

	// it chose its owner's name, so it cannot use that owner's licenses
	SelfRegistered bool `json:"self_registered,omitempty"`
	// Inactive says that it has no rights now: it is revoked, or its lease has lapsed.
	Inactive bool `json:"inactive,omitempty"`
}

// Who returns what the rules know about the agent.
func (a *Agent) Who() *effect.Who {
	who := &effect.Who{Agent: a.AgentID, Name: a.Name, Owner: a.Owner, Teams: a.Teams}
	if a.SelfRegistered {
		who.Owner = ""
	}
	return who
}

// Agents is one page of the registered agents, sorted by agent_id.
type Agents struct {
	Agents []Agent `json:"agents"`
	Next   string  `json:"next,omitempty"`
}

// Policy is the active constitution, and the policy_hash that proofs must have.
type Policy struct {
	PolicyHash     string          `json:"policy_hash"`
	Federation     string          `json:"federation"`
	Region         string          `json:"region"`
	Document       int64           `json:"document_version"`
	DocumentDigest string          `json:"document_digest"` // the state_hash that session.open must have
	Constitution   json.RawMessage `json:"constitution"`
	// the proof of the active region.rules, if there is one; its data.layer has the rules that this region adds
	RegionRules json.RawMessage `json:"region_rules,omitempty"`
}

// Federation is the active federation document.
type Federation struct {
	Federation string          `json:"federation"`
	Region     string          `json:"region"`
	Version    int64           `json:"version"`
	Digest     string          `json:"digest"` // 64 hexadecimal digits
	PolicyHash string          `json:"policy_hash"`
	Document   json.RawMessage `json:"document"` // canonical form
}

// FederationStatus says how far the regions are in choosing the next federation document.
type FederationStatus struct {
	Version   int64              `json:"version"` // active in this node's region
	Regions   []FederationRegion `json:"regions"`
	Proposals []Proposal         `json:"proposals"` // documents that operators have approved, sorted by digest
}

// FederationRegion is a region's part in choosing the next federation document, as far as this node knows it.
type FederationRegion struct {
	Region    string `json:"region"`
	Version   int64  `json:"version"`             // active there; 0: unknown
	Round     int64  `json:"round,omitempty"`     // of the region's last vote
	Committed string `json:"committed,omitempty"` // digest of the document that the region has committed to
	Reason    string `json:"reason,omitempty"`    // why this node has no newer information
}

// Proposal is a document that may replace the active one. GET /v1/documents/{id} returns it.
type Proposal struct {
	Version  int64    `json:"version"`
	Digest   string   `json:"digest"` // 64 hexadecimal digits
	Needed   int      `json:"needed"` // number of regions that must approve it
	Approved []string `json:"approved"`
	// Waits lists the regions whose approval may be missing: those that the document changes, and all others while too
	// few have approved it. It is empty during the vote.
	Waits []string `json:"waits,omitempty"`
	// Refused says why this node's region does not vote for the document.
	Refused string `json:"refused,omitempty"`
	// RequestedBy names the recovered region whose operators have asked this node for the document.
	RequestedBy string `json:"requested_by,omitempty"`
}

// Adoption is a federation document with an operator's proof. In a federation of one region, the proof adopts the
// document (action federation.adopt). With several regions, it approves it (federation.approve).
type Adoption struct {
	Document json.RawMessage `json:"document"` // canonical form
	Proof    json.RawMessage `json:"proof"`
}

// Inclusion is an inclusion proof (RFC 6962) for an entry of the region's ledger. Hashes have 64 hexadecimal digits.
type Inclusion struct {
	Index    int64    `json:"index"`
	Size     int64    `json:"size"`
	Root     string   `json:"root"`
	LeafHash string   `json:"leaf_hash"`
	Path     []string `json:"path"`
}

// AgentRecord is a region's record of an agent.
type AgentRecord struct {
	Agent
	outcome.Conduct
	LogTime outcome.Time `json:"log_time"` // time of this record
	// AheadMillis is how far log time was ahead of the region's clock then. It is 0 unless a clock was ahead before.
	AheadMillis int64 `json:"ahead_ms,omitempty"`

	Machines []outcome.Numbering `json:"machines,omitempty"` // that have sent its numbered records; at most 100
}

// MachinesMax is the most machines in an [AgentRecord] or a [Status].
const MachinesMax = 100

// RetryAfter parses a Retry-After header in both of its forms, RFC 9110 §10.2.3. It returns 0 for any other text.
func RetryAfter(text string, now time.Time) time.Duration {
	if seconds, err := strconv.ParseUint(text, 10, 31); err == nil {
		return time.Duration(seconds) * time.Second
	}
	if at, err := http.ParseTime(text); err == nil {
		return max(at.Sub(now), 0)
	}
	return 0
}
