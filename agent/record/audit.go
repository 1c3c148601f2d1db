package record

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/wire"
)

// ToolAudit is the tool name in the record of an audit.
const ToolAudit = "audit"

// StoreAudit records the verdict about a model's receipt, in a session of its own. It returns the ID of the record in
// the log.
func (r *Recorder) StoreAudit(ctx context.Context, agent string, verdict *wire.Audit) (id string, err error) {
	// Return an error here, because encoding the record would panic.
	if _, err := json.Marshal(verdict); err != nil {
		return "", fmt.Errorf("failed to record the audit: %w", err)
	}

	began := time.Now()
	call := &policy.Call{Agent: agent, Session: "audits", Tool: ToolAudit, Event: "response audit"}
	ruled := &policy.Ruling{Verdict: effect.Allow, Effects: []effect.Effect{}}
	line := NewLine(call, ruled, began)
	line.Audit = verdict

	pending := r.NewAttempt(call, ruled, line, began).Pending
	data := pending.suspendedStepData("a response was audited")
	data.Meta.Audit = verdict
	data.Meta.Result = store.ResultDone

	return line.ID, r.RunLogged(ctx, call, func(ctx context.Context) error {
		err := r.home.Store.Update(ctx, func(tx *store.Tx) error {
			tx.Log(line)
			return r.Complete(tx, pending, &store.LogLine{Result: store.ResultDone}, data.Step())
		})
		if err != nil {
			return err
		}
		return r.endTurn(ctx, Session{Agent: agent, ID: call.Session})
	})
}
