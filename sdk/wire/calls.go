package wire

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
)

// EventTool is the [Call.Tool] of a row that [Call.IsEvent].
const EventTool = "federation"

// Values of [Call.Result]. They are reported by the sender and are not verified.
const (
	ResultDone     = "done" // the call succeeded
	ResultFailed   = "failed"
	ResultReturned = "returned" // the call ran, but its integration cannot see whether it succeeded
	ResultRefused  = "refused"  // declined by the user in the agent CLI
	ResultBlocked  = "blocked"  // the agent's program did not run the call
	ResultUnknown  = "unknown"  // the call ended without a reported result
)

// Values of [Call.ArgumentsState], which explains why a call's arguments are not shown.
const (
	ArgumentsPrivate     = "private"     // the agent did not send them to the region
	ArgumentsErased      = "erased"      // an operator erased them
	ArgumentsExpired     = "expired"     // a retention period has ended, and no archive has them
	ArgumentsUnavailable = "unavailable" // this node does not have the attachment; a voter may
)

// IDPrefixDigitsMin is the minimum length of an ID or digest prefix used to look up a call.
const IDPrefixDigitsMin = 6

// IsFinished reports whether result is the outcome of a call that ran. Later steps never change such a result.
func IsFinished(result string) bool {
	return result == ResultDone || result == ResultFailed || result == ResultReturned
}

// IsNotRun reports whether result indicates that the call did not run.
func IsNotRun(result string) bool { return result == ResultRefused || result == ResultBlocked }

// Call is the row of one ledger entry with a verdict: a tool call, or an action of a program that uses an SDK. Entries
// are never merged, so a call that was held and then allowed has two rows.
//
// A region sees only what agents sign. Dir, Project, and Part are available only on the agent's own machine.
type Call struct {
	ID     string `json:"id"`     // index of the call's entry, or an ID in the local log
	Number int64  `json:"number"` // increases with each indexed call; see [CallQuery.After]
	Entry  *int64 `json:"entry,omitempty"`
	Digest string `json:"digest,omitempty"` // digest of its proof

	// Entries lists the call's own entry with those of its request, its approval or rejection, and its result.
	Entries []int64 `json:"entries,omitempty"`

	Generation string `json:"generation,omitempty"` // ID of the generation that appended Entry; "" for the first

	// At is the time of the call's entry, by the region's clock. In the local log, it is the time of the call.
	At      string `json:"at"`
	Claimed string `json:"claimed,omitempty"` // time reported by the agent, if it differs by a minute or more

	AgentID string `json:"agent_id"`
	// Agent is the name that the region recorded, which the agent's instances share. A self-registered agent has none.
	// In the local log, it is the program, such as "claude-code".
	Agent    string `json:"agent,omitempty"`
	Subagent string `json:"subagent,omitempty"`
	Person   string `json:"person,omitempty"` // the agent's registered owner
	Host     string `json:"host,omitempty"`
	Session  string `json:"session,omitempty"` // session in the ledger
	// Conversation is the application's name for its session, as reported by the agent. It is erasable, unless it is
	// the session ID of an agent CLI.
	Conversation string `json:"conversation,omitempty"`
	// ConversationDigest is the SHA-256 of the attachment with the conversation and the context, if there is one.
	ConversationDigest string `json:"conversation_digest,omitempty"`

	Dir     string          `json:"dir,omitempty"`
	Project string          `json:"project,omitempty"`
	Tool    string          `json:"tool,omitempty"`
	Command string          `json:"command,omitempty"` // one-line form of the call
	Effects []effect.Effect `json:"effects"`           // signed by the agent or added by the region
	// Main is the effect that the rule matched, or the most severe effect if no rule matched.
	Main *effect.Effect `json:"main,omitempty"`
	// Established is the most severe effect that the region itself found. It is omitted if Main is of the same kind.
	Established *effect.Effect `json:"established,omitempty"`
	// Targets holds the counts from which the measured SNR is computed.
	Targets effect.Targets `json:"targets,omitzero"`

	// Additional inputs to the region's rules. The leader's analysis overrides the values reported by the agent.
	Cleared []string         `json:"cleared,omitempty"` // IDs of the conditions that the leader found false
	Amounts map[string]int64 `json:"amounts,omitempty"` // in millionths, by argument

	// ClaimedCleared has the IDs of the conditions that only the agent reports as false.
	ClaimedCleared []string `json:"claimed_cleared,omitempty"`

	// These fields can be erased, so they are not indexed. They are read from the attachments on each query.
	Arguments   string `json:"arguments,omitempty"` // JSON; set only if the call has no command
	Description string `json:"description,omitempty"`
	Reason      string `json:"reason,omitempty"`  // reason for the approval or rejection
	Context     string `json:"context,omitempty"` // JSON; facts from the application
	Key         string `json:"key,omitempty"`     // idempotency key that the tool received
	Output      string `json:"output,omitempty"`  // JSON; what the tool returned, as reported by the agent

	// PartialMatch is set if a search has found its text only as a partial match. It is the word around that.
	PartialMatch string `json:"partial_match,omitempty"`

	InputDigest string `json:"input_digest,omitempty"` // SHA-256 of the attachment with the arguments, if they have one

	// ArgumentsState explains why the arguments are missing: private, erased, expired or unavailable.
	ArgumentsState     string `json:"arguments_state,omitempty"`
	ArgumentsTruncated bool   `json:"arguments_truncated,omitempty"` // lists truncate the arguments to 4 KiB
	// ArgumentsInvalid is set if the input is not strictly valid JSON. Arguments then has its text as one string.
	ArgumentsInvalid bool `json:"arguments_invalid,omitempty"`

	// PolicyVersion is the version of the federation document whose constitution the region applied.
	PolicyVersion int64  `json:"policy_version,omitempty"`
	Policy        string `json:"policy,omitempty"` // the first 16 digits of that constitution's hash

	AuditRules []string `json:"audit_rules,omitempty"` // audit-mode rules that would have denied or held the call

	// Verdict is the state machine's decision. In the local log, it is the guard's until the call has an entry.
	Verdict outcome.Verdict `json:"verdict,omitempty"`

	Rule string `json:"rule,omitempty"` // rule or check that decided the call
	// OtherRules lists the further rules that denied the call or required approval. "*" stands for any number of them.
	OtherRules []string `json:"other_rules,omitempty"`
	// ClaimedRule is the rule that the agent reports from its own machine, if no rule of the region decided the call,
	// or if another one holds it.
	ClaimedRule string `json:"claimed_rule,omitempty"`

	Gate    Gate   `json:"gate,omitempty"` // gate that denied the call, unless a rule did
	Message string `json:"message,omitempty"`
	Part    string `json:"part,omitempty"` // part of the command that the rule matched
	// Approver is "prompt" if the agent CLI's prompt let the call run, and otherwise the signer's agent_id.
	Approver string `json:"approver,omitempty"`
	// ApprovedBy is the person whose key signed the approval or the rejection, such as "ada@workstation".
	ApprovedBy string `json:"approved_by,omitempty"`
	// AlsoApprovedBy lists those who signed before, if the call needed several approvers.
	AlsoApprovedBy []outcome.Signature `json:"also_approved_by,omitempty"`
	ApprovedAt     outcome.Time        `json:"approved_at,omitempty"` // of the last signature; only in an audit

	Standing bool  `json:"standing,omitempty"` // the approval covers the rule for the whole project
	Grant    int64 `json:"grant,omitempty"`    // index of the entry with the approval that the call used

	// These describe the approval request that the call made, repeated or used.
	Request      string               `json:"request,omitempty"` // call ID
	RequestEntry int64                `json:"request_entry,omitempty"`
	RequestState outcome.RequestState `json:"request_state,omitempty"` // not set for an allowed call
	Approve      string               `json:"approve,omitempty"`       // its approval ID, while it is pending
	Expires      string               `json:"expires,omitempty"`       // when it expires unless it is decided
	Decided      int64                `json:"decided,omitempty"`       // index of the entry that decided or ended it

	Retries int64 `json:"retries,omitempty"` // entry of an equal call, if the tool acts only once for both
	Repeats int64 `json:"repeats,omitempty"` // entry of an equal call, if the tool may act again

	Equal *EqualCalls `json:"equal,omitempty"` // other calls that ran under the same ID; omitted in lists

	ResultEntry int64 `json:"result_entry,omitempty"` // index of a later entry that reported the result

	// Result is done, failed, returned, refused, blocked or unknown. It is empty if none was reported.
	Result     string `json:"result,omitempty"`
	TookMillis int64  `json:"took_ms,omitempty"`
	Attested   bool   `json:"attested"`            // a quorum of regions has verified the call
	Changed    bool   `json:"changed,omitempty"`   // the local log differs from the proof
	Unchecked  string `json:"unchecked,omitempty"` // why the local log could not be compared with the proof

	// For a model call, the tool is "model". For an audit of a response, it is "audit".
	Inference      *Inference     `json:"inference,omitempty"`
	Response       *ModelResponse `json:"response,omitempty"`        // omitted until the response ends
	ResponseDigest string         `json:"response_digest,omitempty"` // digest of the proof that contains Response
	Audit          *Audit         `json:"audit,omitempty"`
}

// IsEvent reports whether the row is not a call, but a change of the rules or a restore of the region. The log lists
// these between the calls.
func (c *Call) IsEvent() bool { return c.Verdict == "" }

// ChargedEntry returns the entry that counted an allowed call toward its limits: that of its first attempt if it is a
// retry, and otherwise its own. It returns 0 for any other call. A sum of payments must take each such entry once.
func (c *Call) ChargedEntry() int64 {
	if c.Verdict != outcome.Allowed || c.Entry == nil {
		return 0
	}
	return cmp.Or(c.Retries, *c.Entry)
}

// MayHaveRun reports whether the region did not stop the call, or its sender reports that it ran anyway.
func (c *Call) MayHaveRun() bool {
	return c.Verdict == outcome.Allowed || c.Verdict == outcome.Recorded || IsFinished(c.Result)
}

// IsStopped reports whether the region did not allow the call, or its sender reports that it did not run. A report can
// only add calls to those that the region stopped.
func (c *Call) IsStopped() bool {
	return c.Verdict == outcome.Denied || c.Verdict == outcome.Held || IsNotRun(c.Result)
}

// SetApprover records who has decided the call's request. An operator may have no name in the ledger, so an empty
// person does not replace the one that is known for the same approver.
func (c *Call) SetApprover(approver, person string) {
	isSameApprover := approver != "" && approver == c.Approver
	if person != "" || !isSameApprover {
		c.ApprovedBy = person
	}
	c.Approver = approver
}

// HasOpenRequest reports whether the state of the call's approval request may have changed without an entry for it, as
// when its approver is revoked.
func (c *Call) HasOpenRequest() bool {
	isOpen := c.RequestState == outcome.RequestPending || c.RequestState == outcome.RequestApproved
	return isOpen && c.Request != "" && c.RequestEntry != 0
}

// UpdateRequest gives a call the current state of its request. current is zero if the region has none for the call ID.
func (c *Call) UpdateRequest(current *Request) {
	switch {
	case current.State == "" && c.RequestState == outcome.RequestPending:
		c.RequestState = ""
	case current.Entry == c.RequestEntry && current.State != c.RequestState:
		c.RequestState = current.State
		c.Decided = current.Decided
		c.SetApprover(current.Approver, current.ApprovedBy)
	default: // its approval was used, or the request is a later one
		return
	}

	c.Approve = ""
	if c.RequestState == outcome.RequestPending {
		c.Approve = RequestName(c.Request, c.RequestEntry)
	}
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

// CallPage is a page of calls, latest first. In a search by text or conversation, a page can be empty even if more
// pages follow.
type CallPage struct {
	Calls []Call `json:"calls"`
	Next  int64  `json:"next,omitempty"` // `before` value for the next page; 0 on the last page

	// Unsearched is the number of calls that a search by text or conversation may have missed because this node does
	// not have their attachments.
	Unsearched int64 `json:"unsearched,omitempty"`
	// Expired is the same for attachments that have expired without an archive.
	Expired int64 `json:"expired,omitempty"`

	// Partial is the number of partial matches that the page leaves out, and PartialCalls has the first of them; see
	// [CallQuery.Partial].
	Partial      int64  `json:"partial,omitempty"`
	PartialCalls []Call `json:"partial_calls,omitempty"`

	Behind     *IndexLag `json:"behind,omitempty"`      // set if the index is behind the ledger
	FirstEntry int64     `json:"first_entry,omitempty"` // first available entry, if earlier ones were pruned
}

// Results returns the values of [CallQuery.Result].
func Results() []string {
	return []string{ResultDone, ResultFailed, ResultReturned, ResultRefused, ResultBlocked}
}

// CheckOutcome fails if the query has a misspelled verdict or result, which would match no call.
func (q *CallQuery) CheckOutcome() error {
	for verdict := range strings.SplitSeq(q.Verdict, ",") {
		if q.Verdict != "" && !outcome.Verdict(verdict).Valid() {
			return fmt.Errorf("unknown verdict %.40q: must be one of %s",
				verdict, strings.Join(outcome.Verdicts(), ", "))
		}
	}
	if q.Result != "" && !slices.Contains(Results(), q.Result) {
		return fmt.Errorf("unknown result %.40q: must be one of %s", q.Result, strings.Join(Results(), ", "))
	}
	return nil
}

// PartialCallsMax limits [CallPage.PartialCalls].
const PartialCallsMax = 10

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
	Held    int64  `json:"held"`
	Last    string `json:"last"` // time of the latest call
}

// CallingAgents lists the agents whose calls match a query, those with the most calls first.
type CallingAgents struct {
	Agents   []AgentCalls `json:"agents"`
	Complete bool         `json:"complete"` // if false, only the latest calls were counted, or some were not searched
}

// CallCount is the number of calls in one interval with the same agent, verdict, rule, labels, and audit-mode rules.
type CallCount struct {
	At         string          `json:"at"` // start of the interval
	AgentID    string          `json:"agent_id"`
	Verdict    outcome.Verdict `json:"verdict"`
	Rule       string          `json:"rule,omitempty"`
	Labels     effect.Labels   `json:"labels,omitempty"`      // labels of all the call's effects
	AuditRules string          `json:"audit_rules,omitempty"` // space-separated names of audit-mode rules
	Calls      int64           `json:"calls"`
}

// AverageScores holds the average FATE scores of the accepted and denied tool calls in one interval. Each is in the
// range [0, 1]. An average includes only the calls for which that score was measured, and is nil if there are none.
type AverageScores struct {
	At             string   `json:"at"` // start of the interval
	Calls          int64    `json:"calls"`
	Composite      *float64 `json:"composite" jsonschema:"nullable"` // where the region measured ethics
	Fidelity       *float64 `json:"fidelity" jsonschema:"nullable"`
	Accountability *float64 `json:"accountability" jsonschema:"nullable"`
	Transparency   *float64 `json:"transparency" jsonschema:"nullable"`
	Ethics         *float64 `json:"ethics" jsonschema:"nullable"`
	Reputation     *float64 `json:"reputation" jsonschema:"nullable"` // of the agents that made the calls
}

// CallQuery is a filter for calls. Fields with zero values are ignored.
type CallQuery struct {
	Since, Until time.Time // see [Call.At]; Since is inclusive, Until exclusive
	Agent        string    // agent_id, name or program
	Person       string
	Verdict      string // one or more of [outcome.Verdicts], separated by commas
	Effect       string // effect keywords, such as "delete" or "production"; all must match
	By           string // "prompt" or the agent_id of the approver
	Tool         string // as in a rule: in any case, and with * at the end for a prefix
	Rule         string // rule that applied to the call, or would have in audit mode
	Session      string // ledger session or conversation
	// LedgerSession is like Session, but never names a conversation. A search for it reads no attachments.
	LedgerSession string
	Dir           string // the call ran in this directory or below it; only for the log of a machine
	Result        string
	Text          string // whole words or values in the command, arguments or context; see calls.ParseTerms
	// Partial also selects the calls that have Text only as a part of a word, in another Unicode form, percent-encoded,
	// or in a result, a reason, a description, a key or the conversation's name.
	Partial bool
	Before  int64 // only calls before the one with this number
	// After selects calls with a greater number, in ascending order. This includes old calls that arrive late.
	After int64
	// ByTime makes After the opposite of Before: it selects the calls after that one in time, oldest first.
	ByTime bool
	Limit  int // defaults to 100
}

// Approvers returns the IDs and the names of all who have approved or rejected the call. Some may be "".
func (c *Call) Approvers() []string {
	all := []string{c.Approver, c.ApprovedBy}
	for _, other := range c.AlsoApprovedBy {
		all = append(all, other.Approver, other.ApprovedBy)
	}
	return all
}

// IsInLocalLog reports whether the call comes from a machine's log. Its Command is then only a summary for display.
func (c *Call) IsInLocalLog() bool {
	return c.ID != "" && (c.Entry == nil || c.ID != strconv.FormatInt(*c.Entry, 10))
}
