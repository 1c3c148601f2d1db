package record

import (
	"context"
	"errors"
	"time"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
)

// Result is the outcome of an allowed tool call.
type Result struct {
	Failed bool
	NotRun bool   // the application stopped the call
	Output []byte // what the tool returned, or its error; usually JSON
}

// resultReport is a reported result, with all that is too slow to compute while the store is locked.
type resultReport struct {
	call        *policy.Call
	dedupKey    string // see [dedupKeys]
	inputDigest string // see [Recorder.inputDigest]
	observation observation
	output      Text
	notRun      bool
	reevaluated *Attempt // the call with the input that ran; nil unless [errNeedsRuling] has asked for it

	warning string // [Recorder.storeResult] sets it
}

// errNeedsRuling aborts a transaction that finds no ruling for the input that ran.
var errNeedsRuling = errors.New("the call must be evaluated first")

// Finish records the result of a tool call durably, unless that is recorded already. It returns a warning if the agent
// seems to be in a loop.
//
// In the rare case that no attempt had the input that ran, Finish calls evaluate for the call's effects.
func (r *Recorder) Finish(
	ctx context.Context, call *policy.Call, result Result, evaluate func() (*policy.Ruling, *store.LogLine),
) (warning string, err error) {
	report := &resultReport{
		call:        call,
		dedupKey:    r.dedupKeysOf(call).result,
		inputDigest: r.inputDigest(call),
		observation: observeResult(call, result),
		output:      NewText(r.home.Settings, result.Output, false),
		notRun:      result.NotRun,
	}
	storeResult := func(tx *store.Tx) error { return r.storeResult(tx, report, result.Output) }

	err = r.home.Store.Update(ctx, storeResult)
	// Evaluating is too slow to do while the store is locked, so it happens between two transactions.
	if errors.Is(err, errNeedsRuling) {
		ruled, line := evaluate()
		report.reevaluated = r.newAttemptAfterRun(call, ruled, line)
		err = r.home.Store.Update(ctx, storeResult)
	}
	if err != nil {
		return "", err
	}
	return report.warning, nil
}

// newAttemptAfterRun returns the attempt of a call that has already run. Its line has no decision, because the agent
// got none.
func (r *Recorder) newAttemptAfterRun(call *policy.Call, ruled *policy.Ruling, line *store.LogLine) *Attempt {
	line.Decision = ""
	line.Rule = ""
	line.Message = ""
	line.Part = ""

	att := r.NewAttempt(call, ruled, line, time.Now())
	att.DigestInput()
	return att
}

// storeResult finds the call of a result and moves it to the outbox, unless the result is already recorded.
func (r *Recorder) storeResult(tx *store.Tx, report *resultReport, output []byte) error {
	call := report.call
	pending, isDuplicate := r.findCallOfResult(tx, report)
	if isDuplicate {
		tx.Sync() // the process that stored the result may have been killed before its sync
		return nil
	}

	if report.notRun && pending != nil {
		return r.completeNotRun(tx, pending, store.ResultBlocked, "the application did not run a tool call")
	}

	// Some CLIs omit the input of a failed call, and the gateway never has it. A missing input does not count as
	// changed.
	inputChanged := pending != nil && pending.Input != report.inputDigest && len(call.Input.Fields()) > 0
	if (pending == nil || inputChanged) && report.reevaluated == nil {
		return errNeedsRuling
	}

	// A step that is queued can't be corrected. So if another input ran, it is another call.
	if inputChanged && pending.isQueuedHere() {
		if err := r.completeNotRun(tx, pending, store.ResultBlocked, ""); err != nil {
			return err
		}
		pending = nil
	}

	// The record must describe the input that ran.
	line := &store.LogLine{Result: store.ResultDone}
	switch {
	case pending == nil:
		// The integration did not ask first, or the machine has crashed since.
		pending = report.reevaluated.Pending
		tx.Log(report.reevaluated.Line)
		report.reevaluated.addToEarlierCalls(tx, pending.Record)
	case inputChanged:
		pending.replaceInput(report.reevaluated.Pending)
		line.Ran = report.reevaluated.Line.Input
	}

	// Override the configured way to record the output: one that may quote a memory is never sent, and that of a
	// disclosed change is sent even without full records.
	switch {
	case pending.Private:
		report.output = NewText(r.home.Settings, output, true)
	case pending.SendsOutput && r.home.Config.Record != settings.RecordFull:
		report.output = newFullText(r.home.Settings, output, false)
	}

	turn := tx.Turn(call.Session)
	line.Wasted = report.observation.addTo(turn)
	line.Millis = pending.elapsedMillis()
	line.Approval = pending.Data.Approval
	if report.observation.failed {
		line.Result = store.ResultFailed
	}
	report.warning = loopWarning(turn, call.Tool)
	r.trustApprovedTargets(tx, pending)

	if call.ID != "" {
		tx.PutResponse(report.dedupKey, store.Response{Record: pending.Record})
	}
	return r.moveToOutbox(tx, turn, pending, line, pending.resultStep(line, report.output))
}

// trustApprovedTargets makes the untrusted targets of an approved call count as trusted, if it ran with the approved
// input. This waits until the call has run, because its repeats must have the effects that the person approved.
func (r *Recorder) trustApprovedTargets(tx *store.Tx, ran *Pending) {
	if ran.Noisy != nil && ran.Data.Approval != "" && !ran.InputChanged {
		ran.Noisy.Accept(tx, r.home.Settings)
	}
}

// findCallOfResult returns the pending call that a result belongs to, or nil. isDuplicate is true if there is none
// because the result is already recorded.
func (r *Recorder) findCallOfResult(tx *store.Tx, report *resultReport) (pending *Pending, isDuplicate bool) {
	call := report.call

	// The gateway reports only calls that it has passed. If one is no longer pending, a hook has reported it.
	if call.Event == policy.EventGateway {
		pending = r.findPending(tx, call, report.inputDigest)
		return pending, pending == nil
	}

	if call.ID == "" || tx.Response(report.dedupKey).Record == "" {
		return r.findPending(tx, call, report.inputDigest), false
	}

	// This result was reported before. It counts again only if the same call has been allowed again.
	pending = r.findByInput(pendingWithSameKey(tx, call), call, report.inputDigest)
	return pending, pending == nil
}

// isQueuedHere reports whether [Recorder.queueDecision] has sent the call's first step to the current region.
func (p *Pending) isQueuedHere() bool { return p.Overdue && p.Request == nil && !p.OtherRegion }

// replaceInput replaces everything that depends on the input with that of ran. Another hook changed the input after
// this one had evaluated the call.
func (p *Pending) replaceInput(ran *Pending) {
	p.InputChanged = true
	p.Private = p.Private || ran.Private
	p.Data.Input = ran.Data.Input
	p.Data.Directories = ran.Data.Directories
	p.Data.Attachments = ran.Data.Attachments
	p.Data.Meta.Record = ran.Data.Meta.Record
	p.Data.Meta.Conversation = ran.Data.Meta.Conversation
	p.Data.Meta.Key = ran.Data.Meta.Key
	p.SendsOutput = ran.SendsOutput
	p.Data.Effects = ran.Data.Effects
	p.Data.Targets = ran.Data.Targets
	p.Data.Cleared = ran.Data.Cleared
	p.Data.Amounts = ran.Data.Amounts

	p.ViolatedRule = ran.ViolatedRule
	if p.ViolatedRule != "" {
		p.Data.Approval = "" // a person approved another input
	}
}
