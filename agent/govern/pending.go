package govern

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/sdk/wire"
)

// pendingCall is a call that may run, until its result is reported. It is stored without a sync, because a decision
// must be fast. If the machine crashes between a call and its result, it may be lost.
type pendingCall struct {
	CLI string `json:"-"` // session of the CLI
	Key string `json:"-"` // see [Call.pendingKey]

	Record     string          `json:"record"` // id in the log
	At         string          `json:"at"`
	Agent      string          `json:"agent"`
	Tool       string          `json:"tool"`
	Input      string          `json:"input"`             // keyed digest, which shows if another hook changes it
	Session    string          `json:"session,omitempty"` // in the ledger, if that has the first step already
	Call       string          `json:"call,omitempty"`    // the CLI's id of the call
	Owner      string          `json:"owner,omitempty"`   // see [Governor.OwnCalls]
	Transcript string          `json:"transcript,omitempty"`
	Changed    bool            `json:"changed,omitempty"` // another hook changed the input
	Overdue    bool            `json:"overdue,omitempty"` // it has a record; see [Governor.recordOverdue]
	Private    bool            `json:"private,omitempty"` // the result may have the words of a memory
	Against    string          `json:"against,omitempty"` // rule that forbids the call
	Tier       string          `json:"tier,omitempty"`    // see [store.Item.Tier]
	Noisy      *noisyTargets   `json:"noisy,omitempty"`
	Data       outbox.StepData `json:"data"` // data of the transition to computing

	Request   *approval.Request `json:"request,omitempty"`  // of a call that was submitted ahead
	Checked   []string          `json:"checked,omitempty"`  // the rules for which it was
	Gist      string            `json:"gist,omitempty"`     // only at the gateway; see [Governor.gist]
	Arguments []string          `json:"arguments,omitzero"` // only at the gateway; see [Governor.argumentDigests]

	Model  *wire.Inference     `json:"model,omitempty"` // only of a model call
	Sealed *wire.SaltedDigest  `json:"-"`               // digest of its request, once it is computed
	Lost   *wire.ModelResponse `json:"lost,omitempty"`  // recorded if the gateway is killed before the answer ends
}

// modelKey is the key of all pending calls of models. They outlast the end of a turn, because an answer may.
const modelKey = "model"

// pendingKey is equal for the calls with one id. If there is no id, it is equal for the calls with one input.
func (c *Call) pendingKey() string {
	if c.ID == "" {
		return homefile.KeyOf("is:" + c.Tool + "\x00" + c.Input.Canonical())
	}
	return homefile.KeyOf("id:" + c.ID)
}

// isOf reports whether an agent has asked about the call through a process; see [Governor.OwnCalls].
func (p *pendingCall) isOf(agentID, owner string) bool { return p.Agent == agentID && p.Owner == owner }

// inLedger reports whether the first step of the call was submitted ahead, for an approval or a limit.
func (p *pendingCall) inLedger() bool { return p.Session != "" }

func (p *pendingCall) save(tx *store.Tx) {
	row := store.Pending{Record: p.Record, Session: p.CLI, Key: p.Key, Call: homefile.Marshal(p)}
	if p.Arguments != nil && p.Data.Meta.Second == nil && !p.Overdue {
		row.Offered = p.Tool
	}
	tx.PutPending(row)
}

// decodePending leaves out the rows that another program has damaged. Their results are recorded as unjudged calls.
func decodePending(rows []store.Pending) (calls []*pendingCall) {
	for _, row := range rows {
		call := &pendingCall{CLI: row.Session, Key: row.Key}
		if json.Unmarshal(row.Call, call) == nil && call.Record == row.Record {
			calls = append(calls, call)
		}
	}
	return calls
}

// toolCallsIn is like decodePending, but leaves out the calls of models.
func toolCallsIn(rows []store.Pending) []*pendingCall {
	return decodePending(slices.DeleteFunc(rows, func(row store.Pending) bool { return row.Key == modelKey }))
}

// readPending returns a call if it is still pending, and otherwise nil.
func readPending(tx *store.Tx, key, record string) *pendingCall {
	rows := slices.DeleteFunc(tx.PendingWithKey(key), func(row store.Pending) bool { return row.Record != record })
	if calls := decodePending(rows); len(calls) > 0 {
		return calls[0]
	}
	return nil
}

// pendingLike returns the pending calls with the session and the key of a call, oldest first.
func pendingLike(tx *store.Tx, call *Call) []*pendingCall {
	rows := tx.PendingWithKey(call.pendingKey())
	return decodePending(slices.DeleteFunc(rows, func(row store.Pending) bool { return row.Session != call.Session }))
}

// pendingToolCalls returns the pending tool calls of all sessions.
func (g *Governor) pendingToolCalls() ([]*pendingCall, error) {
	var rows []store.Pending
	err := g.Store.View(func(tx *store.Tx) { rows = tx.AllPending() })
	return toolCallsIn(rows), err
}

// findPending returns the pending call whose result is reported, or nil. input is the digest of the reported input.
//
// Another hook may have changed the input, or the report may not have it. If no call has the input, findPending returns
// the newest one with the id. Without an id, it returns the only pending call of the tool.
func (g *Governor) findPending(tx *store.Tx, call *Call, input string) *pendingCall {
	if candidates := pendingLike(tx, call); len(candidates) > 0 {
		return cmp.Or(g.withInput(candidates, call, input), candidates[len(candidates)-1])
	}
	if call.ID != "" {
		return nil
	}

	inSession := toolCallsIn(tx.PendingIn(call.Session))
	ofTool := slices.DeleteFunc(inSession, func(pending *pendingCall) bool { return pending.Tool != call.Tool })
	if len(ofTool) != 1 {
		return nil
	}
	return ofTool[0]
}

// withInput returns the newest candidate with an input, or nil. It prefers one of the same agent and process.
func (g *Governor) withInput(candidates []*pendingCall, call *Call, input string) (ofOthers *pendingCall) {
	agentID := g.AgentID(call.Agent)
	for _, pending := range slices.Backward(candidates) {
		if pending.Input != input {
			continue
		}
		if pending.isOf(agentID, g.owner) {
			return pending
		}
		ofOthers = cmp.Or(ofOthers, pending)
	}
	return ofOthers
}

// item returns the record of the call for the outbox.
func (p *pendingCall) item(kind string, step store.Step) *store.Item {
	return &store.Item{
		Kind:    kind,
		Agent:   p.Agent,
		Session: p.Session,
		Tool:    p.Tool,
		Record:  p.Record,
		Tier:    p.Tier,
		Step:    step,
	}
}

// finish moves a pending call to the outbox, and adds its result to the log and to its turn. Because one transaction
// does all that, a call is recorded exactly once.
func (g *Governor) finish(
	tx *store.Tx, turn *store.Turn, pending *pendingCall, result *store.LogLine, step store.Step,
) error {
	turn.Calls++
	if result.Result == store.ResultFailed {
		turn.Failed++
	} else if result.Result != store.ResultDone {
		turn.Unknown++
	}

	result.ID = pending.Record
	tx.Log(result)
	tx.DeletePending(pending.Key, pending.Record)
	tx.FinishEarlier(pending.Record, result.Result, pending.Changed)

	// The machine may have a new name by now. But a call in the ledger keeps the old one: its first step has
	// opened a session in the ledger, and only the agent that opened a session may continue it.
	item := pending.item(store.ItemCall, step)
	if !pending.inLedger() {
		item.Agent = settings.RenamedAgent(item.Agent, g.Config.Name)
	}
	return g.Outbox().Add(tx, turn, item)
}

// finishUnreported is [Governor.finish] for a call whose result nobody has reported.
func (g *Governor) finishUnreported(tx *store.Tx, pending *pendingCall, result, reason string) error {
	step := pending.unresolved(result, reason)
	return g.finish(tx, tx.Turn(pending.CLI), pending, &store.LogLine{Result: result}, step)
}
