package govern

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/bizra/bizra/agent/store"
)

// After records the result of a call durably. The call has the input that ran, which may differ from the one that
// [Governor.Before] judged. A repeat with the same id and input changes nothing, so an integration may try again after
// an error. [Explain] turns the error into advice.
func (g *Governor) After(ctx context.Context, call *Call, result Result) error {
	if err := call.check(); err != nil {
		return err
	}

	return g.report(ctx, call, func(ctx context.Context, current *Governor) error {
		declared := withDeclaration(current.Tools(), call)
		err := current.after(ctx, declared, result)

		// This comes second, so that a call which is judged afterward is not rated by its own result. The gateway has
		// no input here, and calls [Governor.Read].
		if call.Event != EventGateway {
			err = cmp.Or(err, current.learnResult(ctx, declared, result))
		}
		if err != nil {
			return err
		}
		return current.Outbox().SubmitNow(ctx)
	})
}

// resultReport is a reported result, with all that is too slow to compute while the store is locked.
type resultReport struct {
	call   *Call
	key    string // see [callKeys]
	input  string // digest
	seen   observation
	output recorded
	ran    *attempt // the call with the input that ran; nil unless [errNeedsJudging] has asked for it

	// [Governor.storeResult] sets these.
	finished *pendingCall // nil for a repeat
	warning  string
}

// errNeedsJudging ends a transaction that finds no decision about the input that ran. That is rare.
var errNeedsJudging = errors.New("the call must be judged first")

func (g *Governor) after(ctx context.Context, call *Call, result Result) error {
	if call.ID != "" {
		g.approved.forget(call.Session, call.ID)
	}

	report := &resultReport{
		call:   call,
		key:    g.keysOf(call).result,
		input:  g.inputDigest(call),
		seen:   observe(call, result),
		output: g.record(result.Output, false),
	}
	storeResult := func(tx *store.Tx) error { return g.storeResult(tx, report, result.Output) }

	err := g.Store.Update(ctx, storeResult)
	if errors.Is(err, errNeedsJudging) {
		report.ran = g.judgeAfterward(call)
		err = g.Store.Update(ctx, storeResult)
	}
	if err != nil || report.finished == nil {
		return err
	}

	if report.warning != "" && result.Warn != nil {
		result.Warn(report.warning)
	}
	return nil
}

// judgeAfterward finds the effects of a call that has run. Its line has no decision, because the agent got none.
func (g *Governor) judgeAfterward(call *Call) *attempt {
	att := &attempt{call: call, began: time.Now()}
	att.line, att.ruled = g.judge(call, att.began)
	att.line.Decision = ""
	att.line.Rule = ""
	att.line.Message = ""
	att.line.Part = ""
	att.pending = g.newPendingCall(att)
	return att
}

// storeResult finds the call of a result and finishes it, unless the result is recorded already.
func (g *Governor) storeResult(tx *store.Tx, report *resultReport, output []byte) error {
	call := report.call
	pending, repeated := g.callOfResult(tx, report)
	if repeated {
		tx.Sync() // the process that stored the result may have been killed before its sync
		return nil
	}

	// Some CLIs omit the input of a failed call, and the gateway never has it. That is no change.
	inputChanged := pending != nil && pending.Input != report.input && len(call.Input.Fields()) > 0
	if (pending == nil || inputChanged) && report.ran == nil {
		return errNeedsJudging
	}

	line := &store.LogLine{Result: store.ResultDone}
	switch {
	case pending == nil:
		// The integration did not ask first, or the machine has crashed since.
		pending = report.ran.pending
		tx.Log(report.ran.line)
		report.ran.keepAsEarlier(tx, pending.Record)
	case inputChanged:
		pending.correct(report.ran.pending)
		line.Ran = report.ran.line.Input
	}

	if pending.Private {
		report.output = g.record(output, true)
	}

	turn := tx.Turn(call.Session)
	line.Wasted = report.seen.addTo(turn)
	line.Millis = pending.millis()
	line.Approval = pending.Data.Approval
	if report.seen.failed {
		line.Result = store.ResultFailed
	}
	report.warning = loopWarning(turn, call.Tool)
	report.finished = pending
	g.acceptTargets(tx, pending)

	if call.ID != "" {
		tx.PutAnswer(report.key, store.Answer{Record: pending.Record})
	}
	return g.finish(tx, turn, pending, line, pending.withResult(line, report.output))
}

// callOfResult returns the pending call that a result belongs to, or nil. repeated is true if there is none because the
// result is recorded already.
func (g *Governor) callOfResult(tx *store.Tx, report *resultReport) (pending *pendingCall, repeated bool) {
	call := report.call

	// The gateway reports only calls that it has passed. If one is no longer pending, a hook was faster.
	if call.Event == EventGateway {
		pending = g.findPending(tx, call, report.input)
		return pending, pending == nil
	}

	if call.ID == "" || tx.Answer(report.key).Record == "" {
		return g.findPending(tx, call, report.input), false
	}

	// This result was reported before. It counts again only if the same call has been allowed again.
	pending = g.withInput(pendingLike(tx, call), call, report.input)
	return pending, pending == nil
}

// correct takes over the input that ran. Another hook changed it after this one had judged the call.
func (p *pendingCall) correct(ran *pendingCall) {
	p.Changed = true
	p.Private = p.Private || ran.Private
	p.Data.Input = ran.Data.Input
	p.Data.Folders = ran.Data.Folders
	p.Data.Texts = ran.Data.Texts
	p.Data.Meta.Record = ran.Data.Meta.Record
	p.Data.Effects = ran.Data.Effects
	p.Data.Targets = ran.Data.Targets
	p.Data.Cleared = ran.Data.Cleared
	p.Data.Amounts = ran.Data.Amounts

	p.Against = ran.Against
	if p.Against != "" {
		p.Data.Approval = "" // a person approved another input
	}
}
