package wire

import (
	"fmt"
	"time"

	"github.com/bizra/bizra/governance/effect"
)

// The values of [Call.Decision].
const (
	CallAllowed     = "allowed"   // no rule matched
	CallDenied      = "denied"    // by a rule or another check
	CallPending     = "waiting"   // for a person's approval; the call did not run
	CallApproved    = "approved"  // by a person, and then cleared to run
	CallUnused      = "unused"    // a person approved it, but the agent has not run it
	CallRejected    = "rejected"  // by a person, after it waited
	CallExpired     = "expired"   // it waited, and nobody decided in time
	CallObserved    = "observed"  // it ran although a rule matched, because the hook only observes or was changed
	CallUnchecked   = "unchecked" // it ran, and the agent CLI had not asked
	CallUnevaluated = "unjudged"  // the region recorded it without applying the rules; it may have run
)

// CallDecisions lists the values of [Call.Decision].
func CallDecisions() []string {
	return []string{
		CallAllowed, CallDenied, CallPending, CallApproved, CallUnused, CallRejected, CallExpired, CallObserved,
		CallUnchecked, CallUnevaluated,
	}
}

// The values of [Call.Result]. They are the sender's word.
const (
	ResultDone    = "done"
	ResultFailed  = "failed"
	ResultRefused = "refused" // by a person, in the agent CLI
	ResultBlocked = "blocked" // the agent's program did not run the call
	ResultUnknown = "unknown" // the call has ended, and no result was reported
)

// The values of [Call.ArgumentsState]: why a call has no arguments to show.
const (
	ArgumentsPrivate     = "private"     // the agent did not send them to the region
	ArgumentsErased      = "erased"      // an operator has erased them
	ArgumentsUnavailable = "unavailable" // this node does not have the attachment; a voter may

	// ArgumentsPartlyErased means that an operator has erased them, but a request or another attempt still has a copy.
	ArgumentsPartlyErased = "partly-erased"
)

// IDPrefixDigitsMin is the shortest prefix of an id or a digest that finds a call.
const IDPrefixDigitsMin = 6

// IsFinished reports whether a result says how a call ran. No later step changes such a result.
func IsFinished(result string) bool { return result == ResultDone || result == ResultFailed }

// IsNotRun reports whether a result says that the call did not run.
func IsNotRun(result string) bool { return result == ResultRefused || result == ResultBlocked }

// IsBlocked reports whether a decision is a final no.
func IsBlocked(decision string) bool {
	return decision == CallDenied || decision == CallRejected || decision == CallExpired
}

// Call is one action of an agent, or one that it was not allowed to do: a tool call, or an action of a program that
// uses an SDK. Its request for approval, the decision, the call itself and its result are one Call.
//
// A region knows only what agents sign. It does not know Dir, Project, Command and Part: only the agent's own
// machine has them.
type Call struct {
	ID     string `json:"id"`     // index of the call's entry, or an id in the log of this machine
	Number int64  `json:"number"` // grows with each call that the index gets; see [ActivityQuery.After]
	Entry  *int64 `json:"entry,omitempty"`
	Digest string `json:"digest,omitempty"` // digest of its proof

	// all ledger entries of the call, in order: its latest 100 requests, the decision, the call and its result
	Entries []int64 `json:"entries,omitempty"`

	Generation string `json:"generation,omitempty"` // id of the generation that appended Entry; "" for the first one

	// At is when the call ran, as the agent claims. If it claims no time, or one that is not plausible, At is when the
	// call was recorded.
	At string `json:"at"`
	// when the region recorded it, by its clock; the agent cannot choose this time
	RecordedAt string `json:"recorded,omitempty"`
	Claimed    string `json:"claimed,omitempty"` // the time that the agent claims, only if it is not plausible

	AgentID  string `json:"agent_id"`
	Agent    string `json:"agent,omitempty"` // program, such as "claude-code"
	Subagent string `json:"subagent,omitempty"`
	Person   string `json:"person,omitempty"` // who is responsible for the agent
	Host     string `json:"host,omitempty"`
	Session  string `json:"session,omitempty"` // session in the ledger
	// the name that the application gave to its session, as the agent claims
	Conversation string `json:"conversation,omitempty"`

	Dir     string          `json:"folder,omitempty"`
	Project string          `json:"project,omitempty"`
	Tool    string          `json:"tool,omitempty"`
	Command string          `json:"command,omitempty"` // the call in one line
	Effects []effect.Effect `json:"effects"`           // those that the agent signed, and those that the region added
	// the effect that the rule matched; without a rule, the most severe one
	Main *effect.Effect `json:"main,omitempty"`
	// the counts from which its measured SNR follows
	Targets effect.Targets `json:"targets,omitzero"`

	// What the region's rules evaluated beside the effects. The leader's analysis overrides the agent's word.
	Cleared []string         `json:"cleared,omitempty"` // ids of the conditions that were false
	Amounts map[string]int64 `json:"amounts,omitempty"` // in millionths, by argument

	// These texts can be erased, so no index stores them. They are read from the attachments for each query.
	Arguments   string `json:"arguments,omitempty"` // JSON; only of a call without a command
	Description string `json:"description,omitempty"`
	Reason      string `json:"reason,omitempty"` // of its rejection

	// why there are none: private, erased, partly-erased or unavailable
	ArgumentsState string  `json:"arguments_state,omitempty"`
	ArgumentsCut   bool    `json:"arguments_cut,omitempty"` // a list has only their first 4 KiB
	CopyEntries    []int64 `json:"copy_entries,omitempty"`  // the entries that still have partly erased arguments

	// the version of the federation document whose constitution the region applied
	PolicyVersion int64  `json:"policy_version,omitempty"`
	Policy        string `json:"policy,omitempty"` // the first 16 digits of that constitution's hash

	Trials []string `json:"trials,omitempty"` // the rules on trial that would have denied the call, or asked

	Decision string `json:"decision"`
	Rule     string `json:"rule,omitempty"` // or the check that refused the call
	Gate     Gate   `json:"gate,omitempty"` // that refused the call, unless a rule did
	Message  string `json:"message,omitempty"`
	Part     string `json:"part,omitempty"` // part of the command that the rule matched
	// "click" if approved in the agent CLI, otherwise the agent_id of the signer
	Approver string `json:"approver,omitempty"`
	// ApprovedBy is the person whose key signed the approval or the rejection, such as "ada@laptop".
	ApprovedBy string `json:"approved_by,omitempty"`
	Standing   bool   `json:"standing,omitempty"`  // that person approved the rule for the whole project, not this call
	Approve    string `json:"approve,omitempty"`   // argument for `bizra approve`, if the call waits
	Request    string `json:"request,omitempty"`   // id of the call, if it asked for or used an approval
	Expires    string `json:"expires,omitempty"`   // when its wait ends
	Rejection  int64  `json:"rejection,omitempty"` // index of the entry with which a person rejected it
	Grant      int64  `json:"grant,omitempty"`     // index of the entry with which a person approved it

	Equal *EqualCalls `json:"equal,omitempty"` // other calls that ran under the same id; not in lists

	ResultEntry int64 `json:"result_entry,omitempty"` // index of a later entry that reported the result

	Result     string `json:"result,omitempty"` // done, failed, refused, blocked or unknown; empty if not reported
	TookMillis int64  `json:"took_ms,omitempty"`
	Attested   bool   `json:"attested"`          // a quorum of the regions has checked the call
	Changed    bool   `json:"changed,omitempty"` // the log of this machine says something else than the proof

	// A call of a model has the tool "model", and an audit of a response has the tool "audit".
	Inference      *Inference     `json:"inference,omitempty"`
	Response       *ModelResponse `json:"answered,omitempty"`      // missing until the response has ended
	ResponseDigest string         `json:"answer_digest,omitempty"` // digest of the proof that has Response
	Audit          *Audit         `json:"audit,omitempty"`
}

// MayHaveRun reports whether the call was cleared to run, or ran without that. Only such a call can have a result.
func (c *Call) MayHaveRun() bool {
	return !IsBlocked(c.Decision) && c.Decision != CallPending && c.Decision != CallUnused
}

// EqualCalls describes the approved calls that an agent and its instances have run under one id. Calls with the same id
// have the same tool, arguments and conversation. Only the latest 100 are counted.
type EqualCalls struct {
	Count int64 `json:"count"`
	// further calls that were cleared to run, but did not, as their agent reports
	NotRun int64 `json:"not_run,omitempty"`

	At    string `json:"at,omitempty"`    // when the region recorded the latest that ran, or else the latest of all
	Entry int64  `json:"entry,omitempty"` // index of that call

	// there may be others: the node's call index is off or behind, or the region got new keys, and then at is set
	Unknown bool `json:"unknown,omitempty"`
}

// Activity is a page of calls, newest first. A page of a search for words can be empty although more follow.
type Activity struct {
	Calls []Call `json:"calls"`
	Next  int64  `json:"next,omitempty"` // the `before` of the next page; 0 on the last

	// the number of calls that a search for words may have missed, because this node lacks their arguments
	Unsearched int64 `json:"unsearched,omitempty"`

	Behind     *IndexLag `json:"behind,omitempty"`      // set if the index lacks the latest entries
	FirstEntry int64     `json:"first_entry,omitempty"` // the list begins here, because the node has pruned
}

// IndexLag says how old a response from a node's index is.
type IndexLag struct {
	Entries   int64 `json:"entries"` // how many of the ledger's latest entries the response may lack
	AgeMillis int64 `json:"age_ms"`  // how long ago the oldest of them was recorded
}

// Every response from an index that is behind has its [IndexLag] in these headers.
const (
	HeaderIndexBehind = "X-Bizra-Index-Behind"
	HeaderIndexAge    = "X-Bizra-Index-Age-Ms"
)

// String returns a sentence for people.
func (l IndexLag) String() string {
	age := time.Duration(l.AgeMillis) * time.Millisecond
	return fmt.Sprintf("This answer is %v old: the node's index still lacks the newest %d of the ledger's entries.",
		age.Round(time.Second), l.Entries)
}

// AgentCalls counts the calls of one agent that a query selects.
type AgentCalls struct {
	AgentID string `json:"agent_id"`
	Person  string `json:"person,omitempty"`
	Calls   int64  `json:"calls"`
	Denied  int64  `json:"denied"`
	Pending int64  `json:"waiting"`
	Last    string `json:"last"` // time of the latest call
}

// CallCount is the number of calls in one time step with the same agent, decision, rule, labels and trials.
type CallCount struct {
	At       string        `json:"at"` // start of the time step
	AgentID  string        `json:"agent_id"`
	Decision string        `json:"decision"`
	Rule     string        `json:"rule,omitempty"`
	Labels   effect.Labels `json:"labels,omitempty"` // of all effects of the call
	Trials   string        `json:"trials,omitempty"` // names of rules on trial, with spaces between them
	Calls    int64         `json:"calls"`
}

// AverageScores are averages over the tool calls that FATE scored in one time step, accepted or denied. Each is from 0
// to 1. A score counts only the calls in which it was measured, and is nil if there are none.
type AverageScores struct {
	At             string   `json:"at"` // start of the time step
	Calls          int64    `json:"calls"`
	Composite      float64  `json:"composite"`
	Fidelity       *float64 `json:"fidelity" jsonschema:"nullable"`
	Accountability *float64 `json:"accountability" jsonschema:"nullable"`
	Transparency   *float64 `json:"transparency" jsonschema:"nullable"`
	Ethics         *float64 `json:"ethics" jsonschema:"nullable"`
	Reputation     *float64 `json:"reputation" jsonschema:"nullable"` // of the agents that made the calls
}

// ActivityQuery selects calls. A zero field does not restrict the result.
type ActivityQuery struct {
	Since, Until time.Time // when the call ran; Since is inclusive, Until exclusive
	Agent        string    // agent_id or program
	Person       string
	Decision     string // one of [CallDecisions]
	Effect       string // words of effects, such as "delete" or "production"; the call must have all of them
	By           string // "click" or the agent_id of the approver
	Tool         string
	Rule         string // that decided, or would have decided on trial
	Session      string // a session of the ledger, or a conversation
	Result       string
	Text         string // words of the command, the arguments or another text; "ord*" matches words with this prefix
	Before       int64  // only calls that ran before the one with this number
	// only calls with a greater number, in the order of their numbers; this includes old calls that arrive late
	After int64
	Limit int // 0: 100

	RecordedSince time.Time // only calls that reached the index from this time on, whenever they ran
}
