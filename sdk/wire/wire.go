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
	// HeaderFirstEntry carries the index of the first entry that the node retains, which is where its lists start. It
	// is omitted if the index is 0.
	HeaderFirstEntry = "X-Bizra-First-Entry"
)

// Limits of the HTTP API.
const (
	BatchLinesMax = 512     // proofs in one NDJSON request
	BatchBytesMax = 8 << 20 // body of an NDJSON request
	// ProofBytesMax is the maximum size of a body with one envelope and its attachments, allowing for whitespace.
	ProofBytesMax    = attachment.SubmissionBytesMax + 1<<10
	DocumentBytesMax = 1 << 20                                  // a federation document in canonical form
	AdoptionBytesMax = DocumentBytesMax + ProofBytesMax + 1<<10 // body with a document and the proof that adopts it
	PageItemsMax     = 500                                      // items on one page of a list
	PageItemsDefault = 100                                      // page size if the request sets no limit
	CertificatesMax  = 100                                      // certificates on one page
)

// ErrNotFound indicates that the requested item was not found in the region.
var ErrNotFound = errors.New("not found")

// ErrAccessEnded indicates that the region rejected a connection's key because the key is unknown or its access has
// been revoked, has expired, or has lapsed. A [Problem] of type [TypeAccessEnded] matches it.
var ErrAccessEnded = errors.New("access has expired or been revoked")

// TypeAccessEnded is the [Problem] type that a client's own connection uses to report [ErrAccessEnded].
const TypeAccessEnded = "urn:bizra:problem:access-ended"

// TypeNoAttachments is the [Problem] type returned when attachments are requested from a node that is not a voter. The
// status is 503 because another node can serve the request.
const TypeNoAttachments = "urn:bizra:problem:no-attachments"

// TypeAttachmentsDamaged is the [Problem] type with which a voter fails a read that needs a damaged attachment. The
// status is 503 because another voter can serve the request.
const TypeAttachmentsDamaged = "urn:bizra:problem:attachments-damaged"

// Problem is an HTTP API error in the problem details format (RFC 9457).
type Problem struct {
	Type     string    `json:"type"`
	Title    string    `json:"title"`
	Status   int       `json:"status"`             // HTTP status
	Detail   string    `json:"detail,omitempty"`   // what is wrong, and what to do
	Instance string    `json:"instance,omitempty"` // URN with the request ID, which also appears in the node's log
	Code     *pci.Code `json:"code,omitempty"`     // reject code, if a gate denied the proof
	Name     string    `json:"name,omitempty"`     // name of the code
	// Restored is set with status 412 if the requested position belongs to a different generation.
	Restored *Restored `json:"restored,omitempty"`
	// ChildDocument is the parent's version of the child's federation document. It is set with status 403 if the parent
	// does not recognize the child's key.
	ChildDocument int64 `json:"child_document,omitempty"`
	// FirstEntry is the index before which the node has pruned entries (status 410) or has not searched them (status
	// 404).
	FirstEntry int64 `json:"first_entry,omitempty"`
}

// Error returns a one-line description of the problem.
func (p *Problem) Error() string {
	text := fmt.Sprintf("%s (HTTP %d)", cmp.Or(p.Detail, p.Title), p.Status)
	if p.Name != "" {
		return p.Name + ": " + text
	}
	return text
}

// Is reports whether p matches target. Status 404 matches [ErrNotFound], status 410 matches [merkle.ErrPruned], and
// type [TypeAccessEnded] matches [ErrAccessEnded].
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

// Temporary reports whether no decision was made, so that retrying the request may succeed.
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

// Err returns nil if the proof was accepted. If a gate denied it, the error is or wraps a [*pci.Reject]. If the
// response has no receipt, the error is a [*Problem].
func (r ProofResult) Err() error {
	switch {
	case r.Receipt != nil:
		return r.Receipt.Err()
	case r.Problem != nil:
		return r.Problem
	}
	return errors.New("the node returned no response for this proof")
}

// MarshalJSON returns the receipt or the problem, as the node sent it.
func (r ProofResult) MarshalJSON() ([]byte, error) {
	if r.Receipt != nil {
		return json.Marshal(r.Receipt)
	}
	return json.Marshal(r.Problem)
}

// UnmarshalJSON decodes a receipt, a packed receipt, or a problem. Only receipts have a finality.
func (r *ProofResult) UnmarshalJSON(data []byte) error {
	packed, isString := bytes.CutPrefix(bytes.TrimSpace(data), []byte{'"'})
	if isString {
		receipt, err := unpackReceipt(packed)
		r.Receipt = receipt
		return err
	}

	receipt := &outcome.Receipt{}
	if err := json.Unmarshal(data, receipt); err != nil {
		return fmt.Errorf("decode outcome: %w", err)
	}
	if receipt.Finality != "" {
		r.Receipt = receipt
		return nil
	}

	problem := &Problem{}
	if err := json.Unmarshal(data, problem); err != nil {
		return fmt.Errorf("decode outcome: %w", err)
	}
	if problem.Status == 0 {
		return errors.New("decode outcome: neither a receipt nor a problem")
	}
	r.Problem = problem
	return nil
}

// Tip is a session head that the next transition can extend.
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
	Next     string    `json:"next,omitempty"` // `after` value for the next page; "" on the last page
}

// Node is one step of a session's history.
type Node struct {
	Number  int64        `json:"number"` // position in creation order, starting at 0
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
	Fate     *fate.Decision `json:"fate,omitempty"`     // set only for tool calls
}

// ReasonWithheld replaces [Node.Reason] unless the request comes from a reader or from the agent that signed the step.
const ReasonWithheld = "(requires reader role)"

// History is one page of a session's steps.
type History struct {
	Session string `json:"session"`
	Nodes   []Node `json:"nodes"`
	Next    *int64 `json:"next,omitempty"` // `from` value for the next page; nil on the last page

	FirstEntry int64 `json:"first_entry,omitempty"` // first available entry, if earlier ones were pruned
}

// Agent is a registered agent.
type Agent struct {
	AgentID    string       `json:"agent_id"`
	AgentType  string       `json:"agent_type"` // PAT or SAT
	Owner      string       `json:"owner"`
	PublicKey  string       `json:"public_key"`
	Approver   bool         `json:"approver,omitempty"` // may approve calls of its owner's other agents
	Attended   bool         `json:"attended,omitempty"` // a user is present, so a prompt approval is valid
	Registered outcome.Time `json:"registered"`         // log time, RFC 3339
	Revoked    outcome.Time `json:"revoked,omitempty"`  // log time; omitted unless revoked

	Name  string   `json:"name,omitempty"` // name of the agent invitation it joined with; shared by its instances
	Teams []string `json:"teams,omitempty"`

	// SelfRegistered reports that the agent chose its owner's name and therefore cannot use that owner's licenses.
	SelfRegistered bool `json:"self_registered,omitempty"`
	// Added reports that a workstation has added the agent, under a name that it chose.
	Added bool `json:"added,omitempty"`
	// Inactive reports that the agent has no permissions, because it was revoked or its lease has lapsed.
	Inactive bool `json:"inactive,omitempty"`
}

// Who returns the agent's identity for use in rule evaluation.
func (a *Agent) Who() *effect.Who {
	who := &effect.Who{Agent: a.AgentID, Name: a.Name, Owner: a.Owner, Teams: a.Teams, Unattended: !a.Attended}
	// A self-registered agent chose its own owner, and nobody has declared where it runs.
	if a.SelfRegistered {
		who.Owner = ""
		who.Unattended = false
	}
	return who
}

// Agents is one page of the registered agents, sorted by agent_id.
type Agents struct {
	Agents []Agent `json:"agents"`
	Next   string  `json:"next,omitempty"`
}

// BackupReporter is the name of the only reader that may report a backup or an audit to a node.
const BackupReporter = "backup"

// The sources and the results of an audit that is reported to a node.
const (
	AuditOfNode   = "node"
	AuditOfBackup = "backup"
	AuditPassed   = "passed"
	AuditFailed   = "failed"
)

// DiskCheck is the progress of a node's check of its own state and snapshots.
type DiskCheck struct {
	Done bool `json:"done"` // if false, repeat the request with the same ID
	// Fault says what is damaged and what to do, or why the check could not finish. It is empty if it has passed.
	Fault string `json:"fault,omitempty"`
}

// Policy holds the active constitution and the policy_hash that proofs must include.
type Policy struct {
	PolicyHash     string `json:"policy_hash"`
	Federation     string `json:"federation"`
	Region         string `json:"region"`
	Document       int64  `json:"document_version"`
	DocumentDigest string `json:"document_digest"` // the state_hash required in session.open
	// Constitution is omitted, like RegionRules, unless the client has the agent role or proves an agent's key.
	Constitution json.RawMessage `json:"constitution,omitempty"`
	// RegionRules is the proof of the active region.rules action, if any. Its data.layer contains the rules that this
	// region adds.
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

// FederationStatus describes the regions' progress toward agreeing on the next federation document.
type FederationStatus struct {
	Version   int64              `json:"version"` // active in this node's region
	Regions   []FederationRegion `json:"regions"`
	Proposals []Proposal         `json:"proposals"` // documents that operators have approved, sorted by digest
}

// FederationRegion describes a region's progress toward the next federation document, as seen by this node.
type FederationRegion struct {
	Region    string `json:"region"`
	Version   int64  `json:"version"`             // version active in the region; 0 if unknown
	Round     int64  `json:"round,omitempty"`     // round of the region's last vote
	Committed string `json:"committed,omitempty"` // digest of the document that the region has committed to
	Reason    string `json:"reason,omitempty"`    // why this node has no newer information
}

// Proposal is a federation document proposed to replace the active one. GET /v1/documents/{id} returns the document.
type Proposal struct {
	Version  int64    `json:"version"`
	Digest   string   `json:"digest"` // 64 hexadecimal digits
	Needed   int      `json:"needed"` // number of regions that must approve it
	Approved []string `json:"approved"`
	// Waits lists the regions whose approval may still be required: the regions that the document changes and, until
	// enough have approved it, all others. It is empty during the vote.
	Waits []string `json:"waits,omitempty"`
	// Refused explains why this node's region is not voting for the document.
	Refused string `json:"refused,omitempty"`
	// RequestedBy is the recovered region whose operators requested the document from this node.
	RequestedBy string `json:"requested_by,omitempty"`
}

// Adoption is a federation document with an operator's proof. In a single-region federation, the proof adopts the
// document (action federation.adopt). In a multi-region federation, it approves the document (federation.approve).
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
	// AheadMillis is how far log time was ahead of the region's clock at that time. It is 0 unless a clock was
	// previously set ahead.
	AheadMillis int64 `json:"ahead_ms,omitempty"`

	Machines []outcome.Numbering `json:"machines,omitempty"` // machines that sent its numbered records; at most 100
}

// MachinesMax is the maximum number of machines in an [AgentRecord] or a [Status].
const MachinesMax = 100

// RetryAfter parses a Retry-After header in either format defined by RFC 9110 §10.2.3. It returns 0 if text is invalid.
func RetryAfter(text string, now time.Time) time.Duration {
	if seconds, err := strconv.ParseUint(text, 10, 31); err == nil {
		return time.Duration(seconds) * time.Second
	}
	if at, err := http.ParseTime(text); err == nil {
		return max(at.Sub(now), 0)
	}
	return 0
}

// AgentLimits lists the limits of the rules that can apply to an agent.
type AgentLimits struct {
	Limits []outcome.LimitUsage `json:"limits"`
}
