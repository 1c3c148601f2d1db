package record

import (
	"cmp"
	"encoding/json"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/attachment"
)

// Attempt is one request to evaluate a call. A call that waits for approval, or is repeated, has several attempts.
type Attempt struct {
	Call    *policy.Call
	Ruling  *policy.Ruling
	Line    *store.LogLine // first line in the log
	Pending *Pending       // has the call's first step, also if the call is denied
	Began   time.Time

	// WriteAhead says that the call may run only after the region has committed it, even if no rule applies.
	WriteAhead bool

	// Package approval sets these.
	Awaits       ApprovalRequest // nil unless the attempt is denied until a person approves it
	Refused      bool            // the ledger has a step of the attempt that did not let it run
	isCounted    bool            // in [store.Unrecorded]
	Ticket       *Ticket         // nil unless the region has allowed the attempt's step
	SharedRecord string          // record of the first integration's call, whose approval or count covers this attempt

	settings       *settings.Settings
	unusedSessions []unusedSession
	inDoubtSession string // see [Attempt.DenyInDoubt]
	overBudget     bool
}

// RegionKey returns the key by which the region compares the attempt with earlier calls, or "".
func (att *Attempt) RegionKey() string { return cmp.Or(att.Call.Key, att.Ruling.LinkKey) }

// ApprovalRequest is the request of an attempt whose approval is pending. It is stored in the attempt's transaction.
type ApprovalRequest interface {
	// IsSent reports whether the request is in the region or on its way there.
	IsSent(tx *store.Tx) bool
	// AddSession notes that the attempt's session waits for a request that is sent. It reports whether the attempt
	// needs a record, because it is the first one in that session.
	AddSession(tx *store.Tx) bool
	// Queue notes that the request is on its way, and returns its ID and its step. denied is the call's first step.
	Queue(tx *store.Tx, denied outbox.StepData) (id string, step store.Step)
}

// Ticket has what a tool's bundle needs besides the ledger. It is never stored, because the region may erase the
// attachments.
type Ticket struct {
	Entry       int64
	Digest      string                  // of the proof
	Earlier     int64                   // the entry that the call retries or repeats, or 0
	Attachments []attachment.Attachment // the input and the idempotency key, if the region has them
}

// unusedSession is a session in the ledger whose call does not run. It must still be closed.
type unusedSession struct{ agent, id string }

// NewLine returns the log line that records a call's ruling, without its input. The result gets a second line.
func NewLine(call *policy.Call, ruled *policy.Ruling, at time.Time) *store.LogLine {
	var auditRules []string
	for _, rule := range ruled.AuditRules {
		auditRules = append(auditRules, rule.Name)
	}

	return &store.LogLine{
		ID:           store.NewID(),
		At:           store.FormatTime(at),
		Agent:        settings.AgentName(call.Agent),
		Version:      call.AgentVersion,
		Dir:          call.Dir,
		Project:      ruled.Project,
		Session:      call.Session,
		Conversation: call.Conversation,
		Key:          call.Key,
		Subagent:     call.Subagent,
		SubagentType: call.SubagentType,
		Permissions:  call.Permissions,
		Tool:         call.Tool,
		Declared:     call.Declared,
		Definition:   call.Definition,
		Effects:      ruled.Effects,
		Targets:      ruled.Targets,
		Main:         ruled.Main,
		Decision:     ruled.Verdict,
		Rule:         ruled.Rule,
		Message:      ruled.Explanation(),
		AuditRules:   auditRules,
		Part:         ruled.Part,
	}
}

// NewToolLine is [NewLine] for a ruling of [policy.Evaluator.Evaluate]. It has the call's input, without secrets.
func NewToolLine(call *policy.Call, ruled *policy.Ruling, at time.Time) *store.LogLine {
	line := NewLine(call, ruled, at)
	line.Input = redact.MaskedInput(ruled.Arguments)
	line.Command = redact.WithHiddenParts(redact.Command(call.Tool, call.Dir, ruled.Arguments), ruled.Findings)
	return line
}

// NewAttempt returns the attempt of a call. It stores nothing. The line must be complete, because the call's step gets
// its digest. A private input is not in the step yet; see [Attempt.DigestInput].
func (r *Recorder) NewAttempt(call *policy.Call, ruled *policy.Ruling, line *store.LogLine, began time.Time) *Attempt {
	att := &Attempt{Call: call, Ruling: ruled, Line: line, Began: began, settings: r.home.Settings}
	att.Pending = r.newPending(att)
	return att
}

// DigestInput adds the digests of the call's input to the pending call.
func (att *Attempt) DigestInput() {
	call := att.Call
	pending := att.Pending
	// A disclosed input has its digest already.
	if pending.Data.Input == nil {
		pending.Data.Input = att.privateInputDigest()
	}
	pending.MatchDigest = matchDigest(att.settings, call.Dir, call.Tool, call.Input)

	// An SDK may see the gateway's call with added defaults, and finds it by these digests.
	if call.Event == policy.EventGateway {
		pending.Arguments = argumentDigests(att.settings, call.Input, nil)
	}
}

// privateInputDigest returns a salted digest of the call's input. It is data.input in a step that does not disclose it.
func (att *Attempt) privateInputDigest() json.RawMessage {
	return homefile.Marshal(att.settings.SaltedDigest(att.Call.Input.AppendCanonical(nil)))
}

// Overrule replaces the verdict as [policy.Ruling.Overrule] does, and updates the log line and its digest in the step.
func (att *Attempt) Overrule(verdict effect.Verdict, rule, remark string) {
	att.Ruling.Overrule(verdict, rule, remark)

	att.Line.Decision = verdict
	att.Line.Rule = rule
	att.Line.Part = ""
	att.Line.Message = att.Ruling.Message
	att.Pending.ViolatedRule = rule
	att.Pending.Data.Meta.Log.Digest = logDigest(att.settings, att.Line)
}

// MarkDenied changes the log line to a denial, and leaves the ruling as it is, which only requires approval.
func (att *Attempt) MarkDenied() {
	att.Line.Decision = effect.Deny
	att.Pending.Data.Meta.Log.Digest = logDigest(att.settings, att.Line)
}

// DenyInDoubt denies a call whose first step was submitted in a session, without a receipt. The record of the denial
// goes into that session, so that the ledger shows that the call did not run, whether or not it has the step.
func (att *Attempt) DenyInDoubt(session, rule, remark string) {
	att.KeepSubmittedRuling()
	att.Overrule(effect.Deny, rule, remark)
	att.Refused = true
	att.inDoubtSession = session
}

// KeepSubmittedRuling saves the log line's decision before it is overruled. The step that was already submitted has a
// digest of that decision, so [Recorder.Compare] needs it.
func (att *Attempt) KeepSubmittedRuling() {
	line := att.Line
	line.Overruled = &store.Ruling{Decision: line.Decision, Rule: line.Rule, Message: line.Message, Part: line.Part}
}

// AbandonSession notes a session that the attempt has opened in the ledger, although its call does not run there. The
// session is closed when the attempt is stored.
func (att *Attempt) AbandonSession(agentID, session string) {
	att.unusedSessions = append(att.unusedSessions, unusedSession{agent: agentID, id: session})
}
