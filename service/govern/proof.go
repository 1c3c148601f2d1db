package govern

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// States of a session in the ledger.
const (
	stateComputing  = "computing"
	stateValidated  = "validated"
	stateSuspended  = "suspended"
	stateFailed     = "failed"
	stateTerminated = "terminated"
)

// Observations of a tool call, for the NTU of its session.
const (
	observedDone    = 1.0
	observedUnknown = 0.5 // no result was reported
	observedFlawed  = 0.5 // a model's answer was cut, or has a tool call with invalid arguments
	observedFailed  = 0.0
)

// Verdicts in proofs of calls that did not run.
const (
	verdictDenied   = "denied"
	verdictWithheld = "withheld"
)

// recordedBytesMax is the longest text in a full record. An envelope has little more room.
const recordedBytesMax = 32 << 10

const timeForm = "2006-01-02T15:04:05.000Z"

func timeText(t time.Time) string { return t.UTC().Format(timeForm) }

// Step is a transition of a session. Data is payload.data without the session.
type Step struct {
	To    string          `json:"to"`
	Data  json.RawMessage `json:"data"`
	Texts []detached.Text `json:"texts,omitempty"` // whose digests Data has already; they are too long for it

	spent *budget.Amount // data.spent of a step that is not in the outbox yet
}

// stepData is payload.data of a transition.
type stepData struct {
	To            string          `json:"to"`
	Operation     string          `json:"operation"`
	OperationType string          `json:"operation_type"`
	Intent        string          `json:"intent"`
	Task          string          `json:"task,omitempty"`
	Reason        string          `json:"reason,omitempty"`
	Input         any             `json:"input"`
	Effects       []effect.Effect `json:"effects,omitzero"` // nil if the step is not a tool call
	Approval      string          `json:"approval,omitempty"`
	Meta          map[string]any  `json:"meta"`
	Observation   *float64        `json:"observation,omitempty"`
	Spent         *budget.Amount  `json:"spent,omitempty"` // by a model call
}

func (d *stepData) step() Step { return Step{To: d.To, Data: marshal(d), spent: d.Spent} }

// recorded is a text in a proof, or its digest.
type recorded struct {
	Tool string          `json:"tool"`
	Text json.RawMessage `json:"text,omitempty"` // only in full records
	Sealed
}

// record returns a text as the configuration says: in full or as a digest. how describes the form. A private text may
// have the words of a memory.
func (g *Governor) record(tool string, text []byte, private bool) (r recorded, how string) {
	if g.Config.Record != RecordFull {
		return recorded{Tool: tool, Sealed: g.seal(text)}, RecordDigest
	}
	if private || len(text) <= recordedBytesMax && memoryMention().Match(text) {
		return recorded{Tool: tool, Sealed: g.seal(text)}, RecordDigest + ", because the text may have a memory"
	}

	v, err := pci.Parse(text, pci.Limits{BytesMax: recordedBytesMax, DepthMax: inputDepthMax})
	if err != nil { // the text is too long or not valid UTF-8
		return recorded{Tool: tool, Sealed: g.seal(text)}, RecordDigest + ", because the text does not fit into a proof"
	}

	canonical := v.AppendCanonical(nil)
	if secret.In(string(canonical)) || nodeRefuses(string(canonical)) {
		return recorded{Tool: tool, Sealed: g.seal(text)}, RecordDigest + ", because the text has a secret"
	}
	return recorded{Tool: tool, Text: canonical}, RecordFull
}

// fullTexts returns the members of payload.data that have a full text. They are sent beside the envelope, even if the
// configuration has changed since. All other texts are constants of this package.
func fullTexts(data pci.Value) (members []string) {
	if _, full := data.At("input").Get("text"); full {
		members = append(members, "input")
	}
	if _, full := data.At("meta", "output").Get("text"); full {
		members = append(members, "meta.output")
	}
	return members
}

// operationType returns the mildest operation type that covers the effects.
func operationType(effects []effect.Effect) string {
	does := func(verb effect.Verb) bool {
		return slices.ContainsFunc(effects, func(e effect.Effect) bool { return e.Does == verb })
	}
	switch {
	case does(effect.Run), does(effect.Send) && (does(effect.Write) || does(effect.Delete)):
		return "execute"
	case does(effect.Send):
		return "send"
	case does(effect.Delete):
		return "delete"
	case does(effect.Write):
		return "write"
	}

	return "read"
}

const (
	operationBytesMax = 200
	taskRead          = "lookup" // tasks with a known budget
	taskOther         = "transform"
)

// operationOf returns the name of a tool's use, such as "use_bash". The intent has the same words.
func operationOf(verb, tool string) string {
	name := verb + "_" + strings.ReplaceAll(plainName(tool), "-", "_")
	return strings.TrimRight(name[:min(len(name), operationBytesMax)], "_")
}

func transition(to, operation, operationType string, input any, description string) *stepData {
	d := &stepData{
		To:            to,
		Operation:     operation,
		OperationType: operationType,
		Intent:        strings.ReplaceAll(operation, "_", " "),
		Input:         input,
		Meta:          map[string]any{"description": description},
	}
	if to == stateComputing {
		d.Task = taskOther
		if operationType == "read" {
			d.Task = taskRead
		}
	}

	return d
}

// runningCall is the note that stores a tool call until its result is reported.
type runningCall struct {
	Record     string   `json:"record"` // id in the log
	At         string   `json:"at"`
	Agent      string   `json:"agent"`
	Tool       string   `json:"tool"`
	Input      string   `json:"input"`             // keyed digest, which shows whether another hook changed the input
	Session    string   `json:"session,omitempty"` // session in the ledger, if it has the transition to computing already
	Call       string   `json:"call,omitempty"`    // the CLI's id of the call
	Owner      string   `json:"owner,omitempty"`   // see [Governor.OwnCalls]
	Transcript string   `json:"transcript,omitempty"`
	Changed    bool     `json:"changed,omitempty"` // another hook changed the input
	Overdue    bool     `json:"overdue,omitempty"` // the call is recorded without a result; see [Governor.recordOverdue]
	Private    bool     `json:"private,omitempty"` // the result may have the words of a memory
	Against    string   `json:"against,omitempty"` // rule that forbids the call
	Data       stepData `json:"data"`              // data of the transition to computing

	Request *ApprovalRequest `json:"request,omitempty"` // if the call has used a signed approval; with the input only at the gateway
	Gist    string           `json:"gist,omitempty"`    // only at the gateway; see [Governor.gist]

	Model *client.Inference `json:"model,omitempty"` // only of a model call
	Lost  *client.Answered  `json:"lost,omitempty"`  // what is recorded if the gateway is killed before the answer ends

	approved string // id of the call, if it has used a signed approval
}

func (g *Governor) inputDigest(c *Call) string {
	return g.keyed("input", string(c.Input.AppendCanonical(nil)))
}

// newRunningCall returns the note of a tool call and its judgment.
func (g *Governor) newRunningCall(c *Call, j *Judgment, r *LogLine, at time.Time) *runningCall {
	input, how := g.record(c.Tool, c.Input.AppendCanonical(nil), j.private)
	kind := operationType(j.Effects)
	if len(j.Effects) == 0 && !onlyReads(c, j) { // the guard found nothing, which is no evidence of a read
		kind = "execute"
	}
	d := transition(stateComputing, operationOf("use", c.Tool), kind, input, "A tool call of an agent, as its CLI reported it before it ran.")
	return g.noteOf(c, j, r, at, d, how)
}

// noteOf completes the first step of a call, and returns the call's note. how describes the form of the input.
func (g *Governor) noteOf(c *Call, j *Judgment, r *LogLine, at time.Time, d *stepData, how string) *runningCall {
	d.Effects = j.Effects
	m := d.Meta
	m["record"], m["at"], m["event"], m["cli"], m["cli_session"], m["person"] = how, timeText(at), c.Event, agentName(c.Agent), c.Session, g.Config.Person
	if host, err := os.Hostname(); err == nil {
		m["host"] = host
	}

	m["log"] = map[string]string{"id": r.ID, "digest": g.LogDigest(r)}
	m["judged_by"] = j.Policy // the envelope names the constitution in force when it is submitted, which may be a newer one
	if c.Folder != "" {
		m["folder"] = g.keyed("folder", filepath.Clean(c.Folder)) // equal folders have equal digests
	}

	for name, value := range map[string]string{
		"call":            c.ID,
		"cli_version":     r.Version,
		"subagent":        c.Subagent,
		"subagent_type":   c.SubagentType,
		"permission_mode": c.Permissions,
	} {
		if value != "" {
			m[name] = value
		}
	}

	c.describeTool(m)
	if g.Config.Mode == Observe {
		m["mode"] = Observe
	}

	return &runningCall{
		Record:     r.ID,
		At:         timeText(at),
		Agent:      g.AgentID(c.Agent),
		Tool:       c.Tool,
		Input:      g.inputDigest(c),
		Call:       c.ID,
		Transcript: c.Transcript,
		Against:    j.Rule,
		Private:    j.private,
		Owner:      g.owner,
		Data:       *d,
	}
}

// denied returns the step for a call that did not run. The region refuses it by the same rule.
func (n *runningCall) denied(j *Judgment) Step {
	d := n.Data
	d.Approval, d.Meta["verdict"], d.Meta["rule"] = "", verdictDenied, j.Rule
	return d.step()
}

// suspended returns a step that records the call, with more members of meta, and only suspends the session.
func (n *runningCall) suspended(reason string, observed *float64, meta map[string]any) Step {
	d := n.Data
	d.To = stateSuspended
	d.Task = ""
	d.Reason = reason
	d.Observation = observed
	maps.Copy(d.Meta, meta)
	return d.step()
}

// withheld returns the step for a call that did not run because the hook failed. No rule forbids it.
func (n *runningCall) withheld(fault error) Step {
	return n.suspended("the hook could not handle a tool call", nil, map[string]any{
		"verdict": verdictWithheld,
		"fault":   format.Clip(fault.Error(), errorMax),
	})
}

// results returns the steps that record a finished call. The first step is the call, unless it is in the ledger
// already. The last is its result.
func (n *runningCall) results(c *Call, logged *LogLine, output recorded, how string) []Step {
	observed := observedDone
	to := stateValidated
	result := logged.Result
	if result == ResultFailed {
		observed = observedFailed
		to = stateFailed
	}
	if n.forbidden() {
		return []Step{n.suspended("a tool call ran although a rule is against it", &observed,
			map[string]any{
				"verdict": "not enforced",
				"rule":    n.Against,
				"result":  result,
				"output":  output,
				"took_ms": n.millis(),
			})}
	}

	r := transition(to, operationOf("return", n.Tool), "read", output, "What a tool call of an agent returned, as its CLI reported it.")
	r.Observation = &observed
	r.Meta["event"], r.Meta["record"], r.Meta["result"], r.Meta["took_ms"] = c.Event, how, result, n.millis()
	if result == ResultFailed {
		r.Reason = "the tool failed"
	}
	if logged.Noise != "" {
		r.Meta["noise"] = logged.Noise
	}
	if n.Changed {
		r.Meta["input_changed"] = true // after this hook had judged the call
	}
	if n.Session != "" {
		return []Step{n.outcome(r, result), closing(nil)}
	}

	n.Data.Observation = &observed
	return []Step{n.Data.step(), r.step()}
}

// outcome returns the step with the result of a call that is in the ledger already. The step names the call's line in
// the log, because the call's own proof has no result to compare with.
func (n *runningCall) outcome(d *stepData, result string) Step {
	d.Meta["log"], d.Meta["at"], d.Meta["result"] = n.Data.Meta["log"], n.At, result
	return d.step()
}

// millis returns the time since the call was judged.
func (n *runningCall) millis() int64 {
	began, err := time.Parse(timeForm, n.At)
	if err != nil {
		return 0
	}
	return max(time.Since(began).Milliseconds(), 0)
}

// forbidden reports whether a rule forbids the call, nobody approved it, and the ledger does not have it yet.
// Such a call may still run: the hook may only observe, another hook may change the input, or the CLI may not ask.
// The region would refuse a transition to computing, as if the call had not run.
func (n *runningCall) forbidden() bool {
	return n.Against != "" && n.Data.Approval == "" && n.Session == ""
}

// ending returns what is known about a call without a reported result.
func (n *runningCall) ending(refused RefusalFinder) (result, reason string) {
	if refused != nil {
		result = refused(n.Transcript, n.Call)
	}
	switch result {
	case ResultRefused:
		return ResultRefused, "the person refused a tool call in the agent CLI"
	case ResultBlocked:
		return ResultBlocked, "the agent CLI did not run a tool call"
	}
	return ResultUnknown, "no result of a tool call was reported: the person refused it, or the CLI ended"
}

// unresolved returns the step for a call without a reported result. It may have run or not, so the step only suspends
// the session.
func (n *runningCall) unresolved(result, reason string) Step {
	if n.Session != "" {
		return n.outcome(closingData(nil), result)
	}
	return n.suspended(reason, new(observedUnknown), map[string]any{"result": result})
}

// closing returns the step that ends a session in the ledger.
func closing(t *turn) Step { return closingData(t).step() }

func closingData(t *turn) *stepData {
	counts := map[string]int{}
	if t != nil {
		counts = map[string]int{"denied": t.Denied, "withheld": t.Withheld, "failed": t.Failed, "unknown": t.Unknown}
	}
	return transition(stateTerminated, "close_session", "session", counts, "Ends the session of an agent's turn.")
}

// detour returns the state that a session needs a step of its own for, before it can change from one state to another.
// It returns "" if there is none, which is the usual case: data.via names the states in between.
func detour(from, to string) string {
	switch {
	case from == stateComputing && to != stateValidated && to != stateFailed:
		return stateFailed // a call without a result counts as failed
	case from != stateComputing && to == stateValidated:
		return stateComputing // the call is in another ledger
	}
	return ""
}

// moveSession returns the step of a detour.
func moveSession(to string) Step {
	s := transition(to, "move_session", "session", map[string]string{"to": to}, "Leads the session from one tool call to the next.")
	s.Observation = new(observedDone)
	if to == stateFailed {
		s.Reason = "a call has no result"
		s.Observation = new(observedUnknown)
	} else {
		s.OperationType = "read" // the only type that a step to computing may have without effects
	}
	return s.step()
}
