package store

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// Results of a tool call.
const (
	ResultDone     = "done"
	ResultFailed   = "failed"
	ResultReturned = "returned" // the call ran, but its integration cannot see whether it succeeded
	ResultRefused  = "refused"  // the user refused the call in the agent CLI, so it did not run
	ResultBlocked  = "blocked"  // the agent CLI did not run the call
)

// LogLine is the log's record of a tool call.
type LogLine struct {
	ID           string              `json:"id"`
	At           string              `json:"at,omitempty"`
	Agent        string              `json:"agent,omitempty"` // agent CLI, such as "claude-code"
	Version      string              `json:"agent_version,omitempty"`
	Dir          string              `json:"dir,omitempty"`
	Project      string              `json:"project,omitempty"`
	Session      string              `json:"session,omitempty"`      // session of the CLI
	Conversation string              `json:"conversation,omitempty"` // if the application has named it
	Key          string              `json:"key,omitempty"`          // idempotency key
	Subagent     string              `json:"subagent,omitempty"`
	SubagentType string              `json:"subagent_type,omitempty"`
	Permissions  string              `json:"permission_mode,omitempty"` // permission mode of the CLI
	Tool         string              `json:"tool,omitempty"`
	Command      string              `json:"command,omitempty"` // call in one line
	Input        json.RawMessage     `json:"input,omitempty"`   // without secrets, and with long texts cut
	Declared     *effect.Declaration `json:"declared,omitempty"`
	Definition   string              `json:"definition,omitempty"` // digest of the tool's definition
	Model        *wire.Inference     `json:"model,omitempty"`      // only of a model call
	Why          string              `json:"why,omitempty"`        // why it went to that backend
	Audit        *wire.Audit         `json:"audit,omitempty"`
	Effects      []effect.Effect     `json:"effects,omitempty"`
	Targets      effect.Targets      `json:"targets,omitzero"`
	Main         *effect.Effect      `json:"main,omitempty"` // effect that the rule matched, or the most severe one
	Decision     effect.Verdict      `json:"decision,omitempty"`
	Observed     bool                `json:"observed,omitempty"` // the decision was not enforced
	Rule         string              `json:"rule,omitempty"`
	AuditRules   []string            `json:"audit_rules,omitempty"` // audit-mode rules that would have applied
	Part         string              `json:"part,omitempty"`        // part of the call that the rule matched
	Message      string              `json:"message,omitempty"`
	PendingID    string              `json:"waiting,omitempty"` // id for `bizra approve`
	Awaits       string              `json:"awaits,omitempty"`  // call id, if it waits or a person has decided
	Micros       int64               `json:"took_us,omitempty"` // time of the decision

	Approval   string              `json:"approval,omitempty"`    // ApprovalPrompt, or the call id that was signed
	Approver   string              `json:"approver,omitempty"`    // agent_id of the signer
	ApprovedBy string              `json:"approved_by,omitempty"` // the person who signed
	Standing   bool                `json:"standing,omitempty"`    // the approval is for the rule, in the whole project
	Result     string              `json:"result,omitempty"`
	Wasted     string              `json:"wasted,omitempty"`   // "failed check", "repeated" or "reverted"
	Millis     int64               `json:"took_ms,omitempty"`  // time from the decision to the result
	Ran        *Rewrite            `json:"ran,omitempty"`      // set if another hook changed the input
	Response   *wire.ModelResponse `json:"response,omitempty"` // of a model
	Failure    string              `json:"failure,omitempty"`  // why the model gave no response
	Proofs     []Proof             `json:"proofs,omitempty"`

	// Overruled is what this machine had decided about a call that the region then denied. The proof covers that.
	Overruled *Ruling `json:"overruled,omitempty"`
	Error     string  `json:"error,omitempty"` // error of the hook

	// Erased is set if the line's texts were removed. A first line then has a keyed digest of what remains as its Seal.
	Erased *Erased `json:"erased,omitempty"`
	Seal   string  `json:"seal,omitempty"`

	IsDamaged bool `json:"-"` // the stored line is not what was written

	first []byte // first line; nil before the record is in the log
}

// Rewrite is the call that ran, if its input changed after the decision, usually by another hook. Its fields take
// the place of those in the first [LogLine].
type Rewrite struct {
	Command string          `json:"command"`
	Input   json.RawMessage `json:"input,omitempty"`
	Effects []effect.Effect `json:"effects,omitempty"`
	Main    *effect.Effect  `json:"main,omitempty"`
	Rule    string          `json:"rule,omitempty"`
}

// NewID returns a random id for a call in the log.
func NewID() string { return strings.ToLower(rand.Text()[:logIDLength]) }

// TimeLayout is the layout of times in the log and in proofs. Such times sort as strings.
const TimeLayout = "2006-01-02T15:04:05.000Z"

// FormatTime returns a time in [TimeLayout].
func FormatTime(t time.Time) string { return t.UTC().Format(TimeLayout) }

// DayOf returns the date of a time in [TimeLayout].
func DayOf(at string) string {
	day, _, _ := strings.Cut(at, "T")
	return day
}

// Limits of the log.
const (
	LineBytesMax = 64 << 10
	ErrorMax     = 1 << 10 // bytes of an error's text
	IDDigits     = "abcdefghijklmnopqrstuvwxyz234567"
	logIDLength  = 8
)

// Encode returns the line as JSON, shortened if it is too long.
func (l *LogLine) Encode() []byte {
	if data := homefile.Encode(l); len(data) <= LineBytesMax {
		return data
	}

	short := *l
	short.Input = nil
	short.Ran = nil
	for _, field := range []*string{
		&short.Dir, &short.Project, &short.Session, &short.Conversation, &short.Subagent, &short.SubagentType,
		&short.Permissions, &short.Tool, &short.Command, &short.Part, &short.Message, &short.Error,
	} {
		*field = format.Truncate(*field, redact.CommandMax)
	}
	return homefile.Encode(&short)
}

// First returns the first line of the call as the log has it, or will have it.
func (l *LogLine) First() []byte {
	if l.first == nil {
		return l.Encode()
	}
	return l.first
}

// parseLine returns a line without an ID if it is unreadable.
func parseLine(stored []byte) *LogLine {
	data, isIntact := cutChecksum(string(stored))
	line := &LogLine{first: []byte(data), IsDamaged: !isIntact}
	if json.Unmarshal(line.first, line) != nil {
		return &LogLine{first: stored, IsDamaged: true}
	}
	return line
}

// add adds what a later line says. It leaves the fields of the first line alone, because the proof has their digest.
func (l *LogLine) add(later *LogLine) {
	l.Approval = cmp.Or(later.Approval, l.Approval)
	l.Approver = cmp.Or(later.Approver, l.Approver)
	l.ApprovedBy = cmp.Or(later.ApprovedBy, l.ApprovedBy)
	l.Result = cmp.Or(later.Result, l.Result)
	l.Millis = cmp.Or(later.Millis, l.Millis)
	l.Error = cmp.Or(later.Error, l.Error)
	l.Wasted = cmp.Or(later.Wasted, l.Wasted)
	l.Response = cmp.Or(later.Response, l.Response)
	l.Failure = cmp.Or(later.Failure, l.Failure)
	l.Ran = cmp.Or(later.Ran, l.Ran)
	l.Proofs = append(l.Proofs, later.Proofs...)
	l.IsDamaged = l.IsDamaged || later.IsDamaged

	if personRefused := later.Decision == effect.Deny && l.Decision == effect.Ask; personRefused {
		l.Decision = effect.Deny
	}
}

// Ruling has the fields of a [LogLine] that describe its decision.
type Ruling struct {
	Decision effect.Verdict `json:"decision"`
	Rule     string         `json:"rule,omitempty"`
	Message  string         `json:"message,omitempty"`
	Part     string         `json:"part,omitempty"`
}
