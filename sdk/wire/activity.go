package wire

import (
	"fmt"
	"time"

	"github.com/bizra/bizra/governance/effect"
)

// The values of [Call.Decision].
const (
	CallAllowed     = "allowed"     // no rule matched
	CallDenied      = "denied"      // by a rule or another check
	CallPending     = "waiting"     // pending approval; the call did not run
	CallApproved    = "approved"    // approved and then cleared to run
	CallUnused      = "unused"      // approved, but the agent has not run it
	CallRejected    = "rejected"    // rejected by an approver
	CallExpired     = "expired"     // the approval request timed out
	CallObserved    = "observed"    // ran despite a matching rule, because the hook is in audit mode or was modified
	CallUnchecked   = "unchecked"   // ran without the agent CLI requesting a decision
	CallUnevaluated = "unevaluated" // recorded without evaluating the rules; it may have run
)

// CallDecisions lists the values of [Call.Decision].
func CallDecisions() []string {
	return []string{
		CallAllowed, CallDenied, CallPending, CallApproved, CallUnused, CallRejected, CallExpired, CallObserved,
		CallUnchecked, CallUnevaluated,
	}
}

// Values of [Call.Result]. They are reported by the sender and are not verified.
const (
	ResultDone    = "done"
	ResultFailed  = "failed"
	ResultRefused = "refused" // declined by the user in the agent CLI
	ResultBlocked = "blocked" // the agent's program did not run the call
	ResultUnknown = "unknown" // the call ended without a reported result
)

// Values of [Call.ArgumentsState], which explains why a call's arguments are not shown.
const (
	ArgumentsPrivate     = "private"     // the agent did not send them to the region
	ArgumentsErased      = "erased"      // an operator erased them
	ArgumentsUnavailable = "unavailable" // this node does not have the attachment; a voter may

	// ArgumentsPartlyErased means that an operator erased the arguments, but an approval request or another attempt
	// still contains a copy.
	ArgumentsPartlyErased = "partly-erased"
)

// IDPrefixDigitsMin is the minimum length of an ID or digest prefix used to look up a call.
const IDPrefixDigitsMin = 6

// IsFinished reports whether result is the outcome of a call that ran. Later steps never change such a result.
func IsFinished(result string) bool { return result == ResultDone || result == ResultFailed }

// IsNotRun reports whether result indicates that the call did not run.
func IsNotRun(result string) bool { return result == ResultRefused || result == ResultBlocked }

// IsBlocked reports whether decision is a final denial.
func IsBlocked(decision string) bool {
	return decision == CallDenied || decision == CallRejected || decision == CallExpired
}

// Call is an action that an agent performed or attempted: a tool call, or an action of a program that uses an SDK. A
// single Call covers the approval request, the decision, the call itself, and its result.
//
// A region sees only what agents sign. Dir, Project, Command, and Part are available only on the agent's own machine.
type Call struct {
	ID     string `json:"id"`     // index of the call's entry, or an ID in the local log
	Number int64  `json:"number"` // increases with each indexed call; see [ActivityQuery.After]
	Entry  *int64 `json:"entry,omitempty"`
	Digest string `json:"digest,omitempty"` // digest of its proof

	// Entries lists the call's ledger entries in order: its latest 100 approval requests, the decision, the call, and
	// its result.
	Entries []int64 `json:"entries,omitempty"`

	Generation string `json:"generation,omitempty"` // ID of the generation that appended Entry; "" for the first

	// At is the time the call ran, as reported by the agent. If that time is missing or implausible, At is the time the
	// call was recorded.
	At string `json:"at"`
	// RecordedAt is the time the region recorded the call, by the region's clock. The agent cannot influence it.
	RecordedAt string `json:"recorded,omitempty"`
	Claimed    string `json:"claimed,omitempty"` // time reported by the agent; set only if implausible

	AgentID  string `json:"agent_id"`
	Agent    string `json:"agent,omitempty"` // program, such as "claude-code"
	Subagent string `json:"subagent,omitempty"`
	Person   string `json:"person,omitempty"` // person responsible for the agent
	Host     string `json:"host,omitempty"`
	Session  string `json:"session,omitempty"` // session in the ledger
	// Conversation is the application's name for its session, as reported by the agent.
	Conversation string `json:"conversation,omitempty"`

	Dir     string          `json:"folder,omitempty"`
	Project string          `json:"project,omitempty"`
	Tool    string          `json:"tool,omitempty"`
	Command string          `json:"command,omitempty"` // one-line form of the call
	Effects []effect.Effect `json:"effects"`           // signed by the agent or added by the region
	// Main is the effect that the rule matched, or the most severe effect if no rule matched.
	Main *effect.Effect `json:"main,omitempty"`
	// Targets holds the counts from which the measured SNR is computed.
	Targets effect.Targets `json:"targets,omitzero"`

	// Additional inputs to the region's rules. The leader's analysis overrides the values reported by the agent.
	Cleared []string         `json:"cleared,omitempty"` // IDs of the conditions that evaluated to false
	Amounts map[string]int64 `json:"amounts,omitempty"` // in millionths, by argument

	// These fields can be erased, so they are not indexed. They are read from the attachments on each query.
	Arguments   string `json:"arguments,omitempty"` // JSON; set only if the call has no command
	Description string `json:"description,omitempty"`
	Reason      string `json:"reason,omitempty"` // reason for the rejection

	// ArgumentsState explains why the arguments are missing: private, erased, partly-erased, or unavailable.
	ArgumentsState string  `json:"arguments_state,omitempty"`
	ArgumentsCut   bool    `json:"arguments_cut,omitempty"` // lists truncate the arguments to 4 KiB
	CopyEntries    []int64 `json:"copy_entries,omitempty"`  // entries that still contain partly erased arguments

	// PolicyVersion is the version of the federation document whose constitution the region applied.
	PolicyVersion int64  `json:"policy_version,omitempty"`
	Policy        string `json:"policy,omitempty"` // the first 16 digits of that constitution's hash

	Trials []string `json:"trials,omitempty"` // audit-mode rules that would have denied the call or required approval

	Decision string `json:"decision"`
	Rule     string `json:"rule,omitempty"` // rule or check that decided the call
	Gate     Gate   `json:"gate,omitempty"` // gate that denied the call, unless a rule did
	Message  string `json:"message,omitempty"`
	Part     string `json:"part,omitempty"` // part of the command that the rule matched
	// Approver is "click" if the call was approved in the agent CLI, and otherwise the signer's agent_id.
	Approver string `json:"approver,omitempty"`
	// ApprovedBy is the person whose key signed the approval or the rejection, such as "ada@laptop".
	ApprovedBy string `json:"approved_by,omitempty"`
	Standing   bool   `json:"standing,omitempty"`  // the approval covers the rule for the whole project
	Approve    string `json:"approve,omitempty"`   // argument for `bizra approve`, if approval is pending
	Request    string `json:"request,omitempty"`   // call ID, if the call requested or used an approval
	Expires    string `json:"expires,omitempty"`   // when the approval request expires
	Rejection  int64  `json:"rejection,omitempty"` // index of the entry that rejected the call
	Grant      int64  `json:"grant,omitempty"`     // index of the entry that approved the call

	Equal *EqualCalls `json:"equal,omitempty"` // other calls that ran under the same ID; omitted in lists

	ResultEntry int64 `json:"result_entry,omitempty"` // index of a later entry that reported the result

	Result     string `json:"result,omitempty"` // done, failed, refused, blocked or unknown; empty if not reported
	TookMillis int64  `json:"took_ms,omitempty"`
	Attested   bool   `json:"attested"`          // a quorum of regions has verified the call
	Changed    bool   `json:"changed,omitempty"` // the local log differs from the proof

	// For a model call, the tool is "model". For an audit of a response, it is "audit".
	Inference      *Inference     `json:"inference,omitempty"`
	Response       *ModelResponse `json:"answered,omitempty"`      // omitted until the response ends
	ResponseDigest string         `json:"answer_digest,omitempty"` // digest of the proof that contains Response
	Audit          *Audit         `json:"audit,omitempty"`
}

// MayHaveRun reports whether the call was cleared to run or ran without clearance. Only these calls can have a result.
func (c *Call) MayHaveRun() bool {
	return !IsBlocked(c.Decision) && c.Decision != CallPending && c.Decision != CallUnused
}

// EqualCalls describes the approved calls that an agent and its instances have run under one ID. Calls with the same ID
// have the same tool, arguments, and conversation. Only the latest 100 are counted.
type EqualCalls struct {
	Count int64 `json:"count"`
	// NotRun is the number of additional calls that were cleared but, according to their agent, did not run.
	NotRun int64 `json:"not_run,omitempty"`

	At    string `json:"at,omitempty"`    // when the latest call that ran (or else the latest call) was recorded
	Entry int64  `json:"entry,omitempty"` // index of that call

	// Unknown reports that there may be other calls, because the node's call index is disabled or behind, or because
	// the region's keys were replaced. In the latter case, At is set.
	Unknown bool `json:"unknown,omitempty"`
}

// Activity is a page of calls, latest first. In a text search, a page can be empty even if more pages follow.
type Activity struct {
	Calls []Call `json:"calls"`
	Next  int64  `json:"next,omitempty"` // `before` value for the next page; 0 on the last page

	// Unsearched is the number of calls that a text search may have missed because this node does not have their
	// arguments.
	Unsearched int64 `json:"unsearched,omitempty"`

	Behind     *IndexLag `json:"behind,omitempty"`      // set if the index is behind the ledger
	FirstEntry int64     `json:"first_entry,omitempty"` // first available entry, if earlier ones were pruned
}

// IndexLag describes how far a node's index is behind the ledger.
type IndexLag struct {
	Entries   int64 `json:"entries"` // number of recent entries that may be missing from the response
	AgeMillis int64 `json:"age_ms"`  // age of the oldest missing entry, in milliseconds
}

// Headers that carry the [IndexLag] in every response served from an index that is behind.
const (
	HeaderIndexBehind = "X-Bizra-Index-Behind"
	HeaderIndexAge    = "X-Bizra-Index-Age-Ms"
)

// String returns a human-readable description of the lag.
func (l IndexLag) String() string {
	age := time.Duration(l.AgeMillis) * time.Millisecond
	return fmt.Sprintf("These results are %v old: the node's index is behind the ledger (entries not yet indexed: %d).",
		age.Round(time.Second), l.Entries)
}

// AgentCalls counts one agent's calls that match a query.
type AgentCalls struct {
	AgentID string `json:"agent_id"`
	Person  string `json:"person,omitempty"`
	Calls   int64  `json:"calls"`
	Denied  int64  `json:"denied"`
	Pending int64  `json:"waiting"`
	Last    string `json:"last"` // time of the latest call
}

// CallCount is the number of calls in one interval with the same agent, decision, rule, labels, and audit-mode rules.
type CallCount struct {
	At       string        `json:"at"` // start of the interval
	AgentID  string        `json:"agent_id"`
	Decision string        `json:"decision"`
	Rule     string        `json:"rule,omitempty"`
	Labels   effect.Labels `json:"labels,omitempty"` // labels of all the call's effects
	Trials   string        `json:"trials,omitempty"` // space-separated names of audit-mode rules
	Calls    int64         `json:"calls"`
}

// AverageScores holds the average FATE scores of the accepted and denied tool calls in one interval. Each is in the
// range [0, 1]. An average includes only the calls for which that score was measured, and is nil if there are none.
type AverageScores struct {
	At             string   `json:"at"` // start of the interval
	Calls          int64    `json:"calls"`
	Composite      float64  `json:"composite"`
	Fidelity       *float64 `json:"fidelity" jsonschema:"nullable"`
	Accountability *float64 `json:"accountability" jsonschema:"nullable"`
	Transparency   *float64 `json:"transparency" jsonschema:"nullable"`
	Ethics         *float64 `json:"ethics" jsonschema:"nullable"`
	Reputation     *float64 `json:"reputation" jsonschema:"nullable"` // of the agents that made the calls
}

// ActivityQuery is a filter for calls. Fields with zero values are ignored.
type ActivityQuery struct {
	Since, Until time.Time // when the call ran; Since is inclusive, Until exclusive
	Agent        string    // agent_id or program
	Person       string
	Decision     string // one of [CallDecisions]
	Effect       string // effect keywords, such as "delete" or "production"; all must match
	By           string // "click" or the agent_id of the approver
	Tool         string
	Rule         string // rule that decided the call, or would have in audit mode
	Session      string // ledger session or conversation
	Result       string
	Text         string // words to find in the command, arguments, or other text; "ord*" matches a prefix
	Before       int64  // only calls that ran before the one with this number
	// After selects calls with a greater number, in ascending order. This includes old calls that arrive late.
	After int64
	Limit int // defaults to 100

	RecordedSince time.Time // only calls indexed at or after this time, regardless of when they ran
}
