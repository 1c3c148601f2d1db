package record

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/protocol/outcome"
)

// Result is the outcome of an allowed tool call.
type Result struct {
	Failed      bool
	Uncertain   bool   // without Failed, the call may still have failed
	NotRun      bool   // the application stopped the call
	Interrupted bool   // the integration has stopped waiting for the tool
	Output      []byte // what the tool returned, or its error; usually JSON

	UncheckedWarning string // [Recorder.Finish] returns it if the guard has never seen the call
	IfErased         func() // [Recorder.Finish] calls it if the call was erased while it ran; it may be nil
}

// resultReport is a reported result, with all that is too slow to compute while the store is locked.
type resultReport struct {
	call        *policy.Call
	dedupKey    string // see [dedupKeys]
	inputDigest string // see [Recorder.inputDigest]
	observation observation
	output      Text
	result      Result
	name        string   // see [Result.name]
	reevaluated *Attempt // the call with the input that ran; nil unless [errNeedsRuling] has asked for it

	// [Recorder.storeResult] sets these.
	warning  string
	isErased bool
}

// errNeedsRuling aborts a transaction that finds no ruling for the input that ran.
var errNeedsRuling = errors.New("the call must be evaluated first")

// Finish records the result of a tool call durably, unless that is recorded already. It returns a warning if the agent
// seems to be in a loop, or [Result.UncheckedWarning].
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
		result:      result,
		name:        result.name(),
	}
	storeResult := func(tx *store.Tx) error { return r.storeResult(tx, report) }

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

	if report.isErased && result.IfErased != nil {
		result.IfErased()
	}
	return report.warning, nil
}

// newAttemptAfterRun returns the attempt of a call that has already run. Its line has no decision, because the agent
// got none, but names the rule that would have applied.
func (r *Recorder) newAttemptAfterRun(call *policy.Call, ruled *policy.Ruling, line *store.LogLine) *Attempt {
	line.Decision = ""
	line.Message = ""
	line.Part = ""

	att := r.NewAttempt(call, ruled, line, time.Now())
	att.Pending.At = "" // nobody knows when it began
	att.DigestInput()
	return att
}

// storeResult finds the call of a result and moves it to the outbox, unless the result is already recorded.
func (r *Recorder) storeResult(tx *store.Tx, report *resultReport) error {
	call := report.call
	pending, isDuplicate := r.findCallOfResult(tx, report)
	if isDuplicate {
		tx.Sync() // the process that stored the result may have been killed before its sync
		return nil
	}

	report.isErased = pending != nil && pending.Erased
	if report.result.NotRun && pending != nil {
		return r.completeNotRun(tx, pending, store.ResultBlocked, "the application did not run a tool call")
	}

	// Some CLIs omit the input of a failed call, and the gateway never has it. A missing input does not count as
	// changed. Nor does that of an erased call, whose line is sealed.
	inputChanged := pending != nil && !pending.Erased && pending.Input != report.inputDigest &&
		len(call.Input.Fields()) > 0
	if (pending == nil || inputChanged) && report.reevaluated == nil {
		return errNeedsRuling
	}

	// An entry cannot be corrected. If another call ran in its place, that gets its own entry, and otherwise the change
	// is ignored.
	if inputChanged && pending.InLedger() {
		inputChanged = !report.reevaluated.isSameCallAs(pending)
	}

	// The record must describe the input that ran.
	switch {
	case pending == nil:
		// The integration did not ask first, or the machine has crashed since.
		pending = report.reevaluated.logAsNewCall(tx)
		report.warning = report.result.UncheckedWarning
		tx.AfterCommit(func() { store.AddUnrecorded(r.home.Dir, call.Agent, -1) })
	case inputChanged && pending.InLedger():
		if err := r.completeNotRun(tx, pending, store.ResultBlocked, ""); err != nil {
			return err
		}
		report.reevaluated.takeOverFrom(pending)
		pending = report.reevaluated.logAsNewCall(tx)
	case inputChanged:
		pending.replaceInput(report.reevaluated.Pending)
	}

	line := &store.LogLine{Result: report.name}
	if inputChanged {
		line.Ran = report.reevaluated.toRewrite()
		pending.Data.Meta.Log.Digest = extendLogDigest(r.home.Settings, pending.Data.Meta.Log.Digest, line.Ran)
	}

	// A command that times out again and again is a loop too. Its late result is not another call.
	turn := tx.Turn(call.Session)
	if pending.Erased {
		turn = tx.Turn(pending.CLI) // it may have lost its name
	}
	if !pending.Interrupted {
		line.Wasted = report.observation.addTo(turn)
		report.warning = cmp.Or(report.warning, loopWarning(turn, call.Tool))
	}
	if report.name == "" {
		tx.PutTurn(turn)
		return r.storeInterruption(tx, pending, line)
	}

	// Override the configured way to record the output: one that may quote a memory is never sent, and that of a
	// disclosed change is sent even without full records.
	switch {
	case pending.Private:
		report.output = NewText(r.home.Settings, report.result.Output, true)
	case pending.SendsOutput && r.home.Config.Record != settings.RecordFull:
		report.output = newFullText(r.home.Settings, report.result.Output, false)
	}

	line.Millis = pending.elapsedMillis()
	line.Approval = pending.Data.Approval
	r.trustApprovedTargets(tx, pending)

	if call.ID != "" {
		tx.PutResponse(report.dedupKey, store.Response{Record: pending.Record})
	}
	return r.moveToOutbox(tx, turn, pending, line, pending.resultStep(line, report.output))
}

// storeInterruption queues the decision of a call that has begun to run, but has no result. One may still come.
func (r *Recorder) storeInterruption(tx *store.Tx, pending *Pending, line *store.LogLine) error {
	if pending.Interrupted {
		return nil
	}

	line.ID = pending.Record
	line.Approval = pending.Data.Approval
	tx.Log(line)

	pending.Interrupted = true
	pending.Data.Meta.InputChanged = pending.InputChanged
	if pending.OtherRegion {
		pending.save(tx)
		return nil
	}
	return r.queueDecision(tx, pending)
}

// logAsNewCall adds the attempt of a call that has already run to the log, and returns its pending call.
func (att *Attempt) logAsNewCall(tx *store.Tx) *Pending {
	tx.Log(att.Line)
	att.addToEarlierCalls(tx, att.Pending.Record)
	return att.Pending
}

// toRewrite describes the attempt as the call that ran in place of another one.
func (att *Attempt) toRewrite() *store.Rewrite {
	return &store.Rewrite{
		Command: att.Line.Command,
		Input:   att.Line.Input,
		Effects: att.Line.Effects,
		Main:    att.Line.Main,
		Rule:    att.Line.Rule,
	}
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

	reported := tx.Response(report.dedupKey).Record
	if call.ID == "" || reported == "" {
		return r.findPending(tx, call, report.inputDigest), false
	}

	// A proxy leaves the result to the hook that shares its call. But only the proxy gets one after a timeout.
	if shared := readPending(tx, pendingKey(call), reported); shared != nil && shared.Interrupted {
		return shared, false
	}

	// This result was reported before. It counts again only if the same call has been allowed again.
	pending = r.findByInput(pendingWithSameKey(tx, call), call, report.inputDigest)
	return pending, pending == nil
}

// isSameCallAs reports whether the attempt does the same as a pending call, although their inputs differ.
func (att *Attempt) isSameCallAs(pending *Pending) bool {
	// Claude Code writes the user's answer into the input of these tools.
	if pending.Tool == "AskUserQuestion" || pending.Tool == "ExitPlanMode" {
		return true
	}

	// The digest ignores the description of a command, but also its directory, which the effects may depend on.
	ran := att.Pending
	return ran.MatchDigest == pending.MatchDigest && slices.Equal(ran.Data.Effects, pending.Data.Effects)
}

// takeOverFrom makes the attempt the call that ran in place of original, which is in the ledger.
func (att *Attempt) takeOverFrom(original *Pending) {
	ran := att.Pending
	ran.InputChanged = true
	ran.At = original.At
	if original.promptCovers(ran) {
		ran.Data.Approval = outcome.ApprovalPrompt
	}

	// The region has counted the original toward its limits, and must not count this call as well.
	if original.Request != nil {
		ran.Data.To = outbox.StateSuspended
		ran.Data.Reason = "the input of an allowed call was changed"
	}

	if original.OtherRegion {
		ran.OtherRegion = true
		att.Line.Error = "not in any ledger, because the call began before a change of region"
	}
}

// promptCovers reports whether the call's prompt was also about ran, the input that another hook put in its place. An
// agent CLI shows that input at its prompt, but with the rule that matched the original.
func (p *Pending) promptCovers(ran *Pending) bool {
	return p.isPrompted() && p.ViolatedRule == ran.ViolatedRule
}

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

	if ran.ViolatedRule != "" && !p.promptCovers(ran) {
		p.Data.Approval = "" // it was for another input
	}
	p.ViolatedRule = ran.ViolatedRule
}
