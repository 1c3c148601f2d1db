package govern

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/go/client"
)

// The log shows the user what agents did. It stays on this machine, because it has the text of calls. Each line is a
// JSON object with an id. The first line of a tool call has a time and the decision. Later lines with the same id add
// the result and the entries in the ledger.

// FileLog is the newest file of the log.
const FileLog = "log.ndjson"

const (
	logBytesMax = 8 << 20 // size at which a file is renamed
	logFilesMax = 4       // number of older files
	logLineMax  = 64 << 10
	logInputMax = 32 << 10 // largest input of a call
	logTextMax  = 4 << 10  // largest string in an input that is longer
	logIDLength = 8
	logIDDigits = "abcdefghijklmnopqrstuvwxyz234567"
	commandMax  = 500 // bytes of [LogLine.Command]
	errorMax    = 1 << 10
)

// Results of a tool call.
const (
	ResultDone    = "done"
	ResultFailed  = "failed"
	ResultUnknown = "unknown" // no result was reported, for example because the CLI ended
	ResultRefused = "refused" // the user refused the call in the agent CLI, so it did not run
	ResultBlocked = "blocked" // the agent CLI did not run the call
)

// ApprovalClick is the value of [LogLine.Approval] for a call that the user approved in the agent CLI.
const ApprovalClick = client.ApprovalClick

// LogLine is the log's record of a tool call.
type LogLine struct {
	ID           string             `json:"id"`
	At           string             `json:"at,omitempty"`
	Agent        string             `json:"agent,omitempty"` // agent CLI, such as "claude-code"
	Version      string             `json:"agent_version,omitempty"`
	Folder       string             `json:"folder,omitempty"`
	Project      string             `json:"project,omitempty"`
	Session      string             `json:"session,omitempty"` // session of the CLI
	Subagent     string             `json:"subagent,omitempty"`
	SubagentType string             `json:"subagent_type,omitempty"`
	Permissions  string             `json:"permission_mode,omitempty"` // permission mode of the CLI
	Tool         string             `json:"tool,omitempty"`
	Command      string             `json:"command,omitempty"` // call in one line
	Input        json.RawMessage    `json:"input,omitempty"`   // without secrets, and with long texts cut
	Declared     *guard.Declaration `json:"declared,omitempty"`
	Definition   string             `json:"definition,omitempty"` // digest of the tool's definition
	Model        *client.Inference  `json:"model,omitempty"`      // only of a model call
	Why          string             `json:"why,omitempty"`        // why it went to that backend
	Audit        *client.Audit      `json:"audit,omitempty"`
	Effects      []effect.Effect    `json:"effects,omitempty"`
	Main         *effect.Effect     `json:"main,omitempty"` // effect that the rule matched, otherwise the most severe one
	Decision     effect.Verdict     `json:"decision,omitempty"`
	Observed     bool               `json:"observed,omitempty"` // the decision was not enforced
	Rule         string             `json:"rule,omitempty"`
	Part         string             `json:"part,omitempty"` // part of the call that the rule matched
	Message      string             `json:"message,omitempty"`
	Waiting      string             `json:"waiting,omitempty"` // id for `bizra approve`: that of the first attempt
	Awaits       string             `json:"awaits,omitempty"`  // call id of a call that waits, or that a person decided about
	Micros       int64              `json:"took_us,omitempty"` // time of the decision

	Approval   string           `json:"approval,omitempty"`    // [ApprovalClick], or the call id that an approver signed
	Approver   string           `json:"approver,omitempty"`    // agent_id of the signer
	ApprovedBy string           `json:"approved_by,omitempty"` // the person who signed
	Standing   bool             `json:"standing,omitempty"`    // the approval is for the rule, in the whole project
	Result     string           `json:"result,omitempty"`
	Noise      string           `json:"noise,omitempty"`   // "red output", "repeated" or "reverted"
	Millis     int64            `json:"took_ms,omitempty"` // time from the decision to the result
	Ran        json.RawMessage  `json:"ran,omitempty"`     // input that ran, if another hook changed it
	Answer     *client.Answered `json:"answer,omitempty"`  // of a model
	Failure    string           `json:"failure,omitempty"` // why the model gave no answer
	Proofs     []Proof          `json:"proofs,omitempty"`
	Error      string           `json:"error,omitempty"` // error of the hook

	first []byte // first line; nil before the record is in the log
}

func newLogID() string { return strings.ToLower(rand.Text()[:logIDLength]) }

// log appends a line. Errors are ignored, because the outbox has the record that counts.
func (g *Governor) log(r *LogLine) {
	path := g.path(FileLog)
	if info, err := os.Stat(path); err == nil && info.Size() > logBytesMax {
		g.rotateLog()
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, fileMode) //nolint:gosec // the home's own log
	if err != nil {
		return
	}
	_, _ = f.Write(append(logLine(r), '\n')) // see above
	_ = f.Close()
}

// logLine encodes a record, and shortens it if it is too long.
func logLine(r *LogLine) []byte {
	if text := encode(r); len(text) <= logLineMax {
		return text
	}

	short := *r
	short.Input = nil
	short.Ran = nil
	for _, s := range []*string{
		&short.Folder, &short.Project, &short.Session, &short.Subagent, &short.SubagentType, &short.Permissions,
		&short.Tool,
		&short.Command, &short.Part, &short.Message, &short.Error,
	} {
		*s = format.Clip(*s, commandMax)
	}

	return encode(&short)
}

// logFile returns the path of a log file by its age. 0 is the newest.
func (g *Governor) logFile(age int) string {
	if age == 0 {
		return g.path(FileLog)
	}
	return g.path(fmt.Sprintf("log.%d.ndjson", age))
}

// rotateLog renames the log files, unless another process is doing so.
func (g *Governor) rotateLog() {
	l, err := acquire(context.Background(), g.path("log.lock"), 0)
	if err != nil {
		return
	}
	defer l.Close()

	if info, err := os.Stat(g.path(FileLog)); err != nil || info.Size() <= logBytesMax {
		return // another process has renamed it
	}

	for age := logFilesMax; age > 0; age-- {
		_ = os.Rename(g.logFile(age-1), g.logFile(age)) // a file may be missing
	}
}

// loggedInput returns an input for the log, without secrets and with long texts cut.
func loggedInput(input any) json.RawMessage {
	safe := secret.MaskValue(shortened(input, maskedBeyond*logTextMax)) // cut first, because masking is slower
	for _, limit := range []int{2 * logTextMax, logTextMax, logTextMax / 16} {
		if text := encode(shortened(safe, limit)); len(text) <= logInputMax {
			return text
		}
	}
	return nil
}

// shortened returns a copy of a JSON value in which strings have at most about limit bytes.
func shortened(v any, limit int) any {
	switch v := v.(type) {
	case string:
		return excerpt(v, limit)
	case []any:
		list := make([]any, len(v))
		for i := range v {
			list[i] = shortened(v[i], limit)
		}
		return list
	case map[string]any:
		object := make(map[string]any, len(v))
		for name, value := range v {
			object[name] = shortened(value, limit)
		}
		return object
	default:
		return v
	}
}

// encode is like marshal, but does not escape <, > and &, because commands often have them.
func encode(v any) json.RawMessage {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		panic(err)
	}
	return bytes.TrimSpace(b.Bytes())
}

// marshal returns JSON. The values in this package consist of strings, finite numbers and parsed JSON, so an error is a
// bug.
func marshal(v any) json.RawMessage {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return text
}
