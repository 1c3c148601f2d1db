package record

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/sdk/wire"
)

// Pending is a call that may run, until its result is reported. It is stored without a sync, because a decision
// must be fast. If the machine crashes between a call and its result, it may be lost.
type Pending struct {
	CLI string `json:"-"` // session of the CLI
	Key string `json:"-"` // see [pendingKey]

	Record       string          `json:"record"` // ID in the log
	At           string          `json:"at"`
	Agent        string          `json:"agent"`
	Tool         string          `json:"tool"`
	Input        string          `json:"input"`             // keyed digest, which shows if another hook changes it
	Session      string          `json:"session,omitempty"` // in the ledger, if that has the first step already
	Call         string          `json:"call,omitempty"`    // the CLI's ID of the call
	Owner        string          `json:"owner,omitempty"`   // see [Recorder.OwnCalls]
	Transcript   string          `json:"transcript,omitempty"`
	InputChanged bool            `json:"changed,omitempty"`       // another hook changed the input
	Overdue      bool            `json:"overdue,omitempty"`       // see [Recorder.queueDecision]
	Interrupted  bool            `json:"interrupted,omitempty"`   // see [Recorder.storeInterruption]
	TurnEnded    bool            `json:"turn_ended,omitempty"`    // its transcript has been searched for a refusal
	OtherRegion  bool            `json:"other_region,omitempty"`  // see [Recorder.QueueForOldRegion]
	Erased       bool            `json:"erased,omitempty"`        // see [Recorder.Erase]
	Private      bool            `json:"private,omitempty"`       // the result may quote a memory
	SendsOutput  bool            `json:"sends_output,omitempty"`  // even if the record is not a full one
	ViolatedRule string          `json:"violated_rule,omitempty"` // rule that denies the call or requires approval
	Tier         string          `json:"tier,omitempty"`          // see [store.Item.Tier]
	Data         outbox.StepData `json:"data"`                    // data of the transition to computing

	Noisy   *injection.NoisyTargets `json:"noisy,omitempty"`
	Charge  Charge                  `json:"charge,omitzero"`
	Payment PaymentNote             `json:"payment,omitzero"`

	Request     json.RawMessage `json:"request,omitempty"`      // approval request of a call submitted ahead
	Checked     []string        `json:"checked,omitempty"`      // the rules for which it was submitted ahead
	MatchDigest string          `json:"match_digest,omitempty"` // see [matchDigest]
	Arguments   []string        `json:"arguments,omitzero"`     // only at the gateway; see [argumentDigests]

	Model *wire.Inference     `json:"model,omitempty"` // only of a model call
	Lost  *wire.ModelResponse `json:"lost,omitempty"`  // recorded if the gateway is killed before the response ends
}

// ModelKey is the key of all pending calls of models. They outlast the end of a turn, because a response may.
const ModelKey = "model"

// pendingKey returns the key by which a result finds its call: a digest of the ID, or without one, of the tool and
// input.
func pendingKey(call *policy.Call) string {
	if call.ID == "" {
		return homefile.KeyOf("is:" + call.Tool + "\x00" + call.Input.Canonical())
	}
	return homefile.KeyOf("id:" + call.ID)
}

// belongsTo reports whether the call came from the given agent and owner process; see [Recorder.OwnCalls].
func (p *Pending) belongsTo(agentID, owner string) bool {
	return p.Agent == agentID && p.Owner == owner
}

// InLedger reports whether the call's first step has a session of its own: the region has accepted it ahead of the
// call, or [Recorder.queueDecision] has queued it.
func (p *Pending) InLedger() bool { return p.Session != "" }

// save inserts or updates the pending call.
func (p *Pending) save(tx *store.Tx) {
	row := store.Pending{Record: p.Record, Session: p.CLI, Key: p.Key, Call: homefile.Marshal(p)}
	// Until another integration has joined a gateway's call, an SDK can find it by its tool.
	if p.Arguments != nil && p.Data.Meta.Second == nil && !p.Overdue {
		row.Offered = p.Tool
	}
	tx.PutPending(row)
}

// forget deletes a call that is in the ledger, so that no result can complete it. It also deletes the tip of the call's
// session, unless the outbox still needs it.
func (p *Pending) forget(tx *store.Tx) {
	tx.DeletePending(p.Key, p.Record)
	if !tx.HasItems(p.Agent, p.Session) {
		tx.DeleteChain(p.Session)
	}
}

// ageAt returns how far the call is from now, in either direction, because the clock may have been set back.
func (p *Pending) ageAt(now time.Time) time.Duration {
	began, _ := time.Parse(store.TimeLayout, p.At) // an invalid time is long ago
	return now.Sub(began).Abs()
}

// decodePending decodes stored calls. It skips the rows that another program has damaged, whose results are then
// recorded as unevaluated calls.
func decodePending(rows []store.Pending) (calls []*Pending) {
	for _, row := range rows {
		call := &Pending{CLI: row.Session, Key: row.Key}
		if json.Unmarshal(row.Call, call) == nil && call.Record == row.Record {
			calls = append(calls, call)
		}
	}
	return calls
}

// decodeToolCalls is like [decodePending], but skips model calls.
func decodeToolCalls(rows []store.Pending) []*Pending {
	return decodePending(slices.DeleteFunc(rows, func(row store.Pending) bool { return row.Key == ModelKey }))
}

// PendingModelCalls returns the pending calls of models.
func PendingModelCalls(tx *store.Tx) []*Pending { return decodePending(tx.PendingWithKey(ModelKey)) }

// readPending returns a call if it is still pending, and otherwise nil.
func readPending(tx *store.Tx, key, record string) *Pending {
	rows := slices.DeleteFunc(tx.PendingWithKey(key), func(row store.Pending) bool { return row.Record != record })
	if calls := decodePending(rows); len(calls) > 0 {
		return calls[0]
	}
	return nil
}

// IsRunning reports whether the attempt's call is still pending under logID. It is false if the store cannot be read.
func (r *Recorder) IsRunning(att *Attempt, logID string) (running bool) {
	_ = r.home.Store.View(func(tx *store.Tx) { running = readPending(tx, att.Pending.Key, logID) != nil })
	return running
}

// pendingWithSameKey returns the pending calls with the session and the key of a call, oldest first.
func pendingWithSameKey(tx *store.Tx, call *policy.Call) []*Pending {
	inOtherSession := func(row store.Pending) bool {
		return row.Session != call.Session && row.Session != store.ErasedSession(call.Session)
	}
	return decodePending(slices.DeleteFunc(tx.PendingWithKey(pendingKey(call)), inOtherSession))
}

// pendingToolCalls returns the pending tool calls of all sessions.
func (r *Recorder) pendingToolCalls() ([]*Pending, error) {
	var rows []store.Pending
	err := r.home.Store.View(func(tx *store.Tx) { rows = tx.AllPending() })
	return decodeToolCalls(rows), err
}

// findPending returns the pending call whose result is reported, or nil. input is the digest of the reported input.
//
// Another hook may have changed the input, or the report may not have it. If no call has the input, findPending returns
// the latest one with the ID. Without an ID, it returns the only pending call of the tool, or the only one that is not
// overdue.
func (r *Recorder) findPending(tx *store.Tx, call *policy.Call, input string) *Pending {
	if candidates := pendingWithSameKey(tx, call); len(candidates) > 0 {
		return cmp.Or(r.findByInput(candidates, call, input), candidates[len(candidates)-1])
	}
	if call.ID != "" {
		return findSubagentCall(tx, call)
	}

	inSession := decodeToolCalls(tx.PendingIn(call.Session))
	ofTool := slices.DeleteFunc(inSession, func(pending *Pending) bool { return pending.Tool != call.Tool })
	if len(ofTool) > 1 {
		ofTool = slices.DeleteFunc(ofTool, func(pending *Pending) bool { return pending.Overdue })
	}
	if len(ofTool) != 1 {
		return nil
	}
	return ofTool[0]
}

// findSubagentCall returns the pending call with the ID and the subagent of a result, in any session, or nil. After
// /clear, Claude Code reports a subagent's result under the new session.
func findSubagentCall(tx *store.Tx, call *policy.Call) *Pending {
	for _, pending := range slices.Backward(decodePending(tx.PendingWithKey(pendingKey(call)))) {
		if call.Subagent != "" && pending.Data.Meta.Subagent == call.Subagent {
			return pending
		}
	}
	return nil
}

// findByInput returns the latest candidate with an input, or nil. It prefers one of the same agent and process.
func (r *Recorder) findByInput(candidates []*Pending, call *policy.Call, input string) (fallback *Pending) {
	agentID := r.home.AgentID(call.Agent)
	for _, pending := range slices.Backward(candidates) {
		if pending.Input != input {
			continue
		}
		if pending.belongsTo(agentID, r.owner) {
			return pending
		}
		fallback = cmp.Or(fallback, pending)
	}
	return fallback
}

// outboxItem returns the record of the call for the outbox.
func (p *Pending) outboxItem(kind string, step store.Step) *store.Item {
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

// Complete moves a pending call to the outbox, and adds its result to the log and to its turn. Because one transaction
// does all that, a call is recorded exactly once. The error may match [outbox.ErrFull].
func (r *Recorder) Complete(tx *store.Tx, pending *Pending, result *store.LogLine, step store.Step) error {
	return r.moveToOutbox(tx, tx.Turn(pending.CLI), pending, result, step)
}

// moveToOutbox is [Recorder.Complete] for a turn that the caller has already loaded.
func (r *Recorder) moveToOutbox(
	tx *store.Tx, turn *store.Turn, pending *Pending, result *store.LogLine, step store.Step,
) error {
	turn.Calls++
	if result.Result == store.ResultFailed {
		turn.Failed++
	} else if !wire.IsFinished(result.Result) {
		turn.Unknown++
	}

	result.ID = pending.Record
	if pending.Erased {
		result = result.WithoutTexts(store.Erased{})
	}
	tx.Log(result)
	tx.DeletePending(pending.Key, pending.Record)
	tx.FinishEarlier(pending.Record, result.Result, pending.InputChanged)
	if result.Result == store.ResultRefused || result.Result == store.ResultBlocked {
		pending.forgetPayment(tx)
	}

	// The result must not tell the current region about a call of the previous one.
	if pending.OtherRegion {
		pending.forget(tx)
		tx.PutTurn(turn)
		tx.Sync()
		return nil
	}

	// The machine may have a new name by now. But a call in the ledger keeps the old one: its first step has
	// opened a session in the ledger, and only the agent that opened a session may continue it.
	item := pending.outboxItem(store.ItemCall, step)
	if pending.Erased {
		outbox.RemoveTexts(item)
	}
	if !pending.InLedger() {
		item.Agent = settings.AgentIDOnMachine(item.Agent, r.home.Config.Name)
	}

	// The region may deny a queued decision, although its call has run.
	if pending.Overdue && wire.IsFinished(result.Result) {
		item.Effects = pending.Data.Effects
	}
	return r.home.Outbox().Add(tx, turn, item)
}

// completeNotRun is [Recorder.Complete] for a call that is known not to have run. Its step only suspends the session,
// unless the ledger already has the call.
func (r *Recorder) completeNotRun(tx *store.Tx, pending *Pending, result, reason string) error {
	data := pending.suspendedStepData(reason)
	if pending.InLedger() {
		data = pending.FinalStepData()
	}

	data.Meta.Result = result
	return r.Complete(tx, pending, &store.LogLine{Result: result}, data.Step())
}
