package govern

import (
	"cmp"
	"context"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/guard/origin"
)

// Result is the outcome of an allowed call.
type Result struct {
	Failed bool
	// Uncertain means that the integration cannot see whether the call succeeded, unless Failed is set.
	Uncertain bool
	// Interrupted means that the integration has stopped waiting, so the call has no result yet. It overrides Failed.
	Interrupted bool
	NotRun      bool   // the application stopped the call; set Failed too
	Output      []byte // what the tool returned, or its error; usually JSON
	// Warn receives a text for the agent and its user if the agent seems to be in a loop, and another if the result
	// contains a reported injection pattern. It may be nil.
	Warn func(text string)

	UncheckedWarning string // goes to Warn if [Governor.Before] has never seen the call

	Unread bool // the agent has read more than Output, which the integration could not pass on
}

// After records the result of a call durably. The call has the input that ran, which may differ from the one that
// [Governor.Before] evaluated. A repeat with the same ID and input changes nothing, so an integration may try again
// after an error. [record.ExplainFault] turns the error into advice.
func (g *Governor) After(ctx context.Context, call *policy.Call, result Result) error {
	if err := call.Validate(); err != nil {
		return err
	}

	// If the settings cannot be read, the tracker misses a result that the agent has read, so note the gap.
	hasSettings := false
	defer func() {
		if !hasSettings {
			g.tracker.NoteGap(call.Owner().Name)
		}
	}()

	return g.runLogged(ctx, call, func(ctx context.Context, p *pipeline) error {
		hasSettings = true
		declared := p.evaluator.Declare(call)
		analysis := g.analyses.take(declared)
		isErased, err := p.recordResult(ctx, declared, result)

		// This comes second, so that a call which is evaluated afterward is not rated by its own result. The gateway
		// has no input here, and calls [Governor.TrackOutput].
		if isErased {
			p.tracker.NoteGap(call.Owner().Name) // the tracker would quote the call
		} else if call.Event != policy.EventGateway {
			err = cmp.Or(err, p.trackResult(ctx, declared, analysis.traced, result))
		}
		if err != nil {
			return err
		}

		// Records of reads are batched, because a submission costs about as much as the rest of a call.
		if analysis.isRead {
			return p.home.Outbox().SubmitSoon(ctx)
		}
		return p.home.Outbox().SubmitNow(ctx)
	})
}

// recordResult stores a call's result. From then on, a repeat of the call needs a new approval.
func (p *pipeline) recordResult(ctx context.Context, call *policy.Call, result Result) (isErased bool, _ error) {
	if call.ID != "" {
		p.gate.ForgetRunningCalls(call.Session, call.ID)
	}

	evaluate := func() (*policy.Ruling, *store.LogLine) { return p.evaluate(call, p.factsOf(call), time.Now()) }
	outcome := record.Result{
		Failed:           result.Failed,
		Uncertain:        result.Uncertain,
		Interrupted:      result.Interrupted,
		NotRun:           result.NotRun,
		Output:           result.Output,
		UncheckedWarning: result.UncheckedWarning,
		IfErased:         func() { isErased = true },
	}
	warning, err := p.recorder.Finish(ctx, call, outcome, evaluate)
	result.warn(warning)
	return isErased, err
}

// trackResult notes the untrusted input in a result. traced is what the guard found before the call ran, or nil.
func (p *pipeline) trackResult(ctx context.Context, call *policy.Call, traced *origin.Call, result Result) error {
	if traced == nil {
		traced = p.evaluator.Trace(call, p.home.Dir)
	}

	if result.Unread {
		p.tracker.NoteGap(call.Owner().Name)
	}

	warning, err := p.tracker.AddResult(ctx, call.Owner().Name, traced, result.Output)
	result.warn(warning)
	return err
}

// warn passes a nonempty text to [Result.Warn], if that is set.
func (r *Result) warn(text string) {
	if text != "" && r.Warn != nil {
		r.Warn(text)
	}
}

// AfterGatewayCall is [Governor.After] for the gateway, which knows only the ID of the call; it has no Tool and no
// Input. It does nothing unless the gateway has passed the call and no other integration reports its result.
func (g *Governor) AfterGatewayCall(ctx context.Context, call policy.Call, result Result) error {
	pending, err := g.recorder.FindGatewayCall(&call)
	if pending == nil {
		return err
	}

	// The digest stands for the input. That is enough to notice a loop.
	call.Tool = pending.Tool
	call.Input, err = policy.ParseInput(homefile.Marshal(pending.Input))
	if err != nil {
		return err
	}
	return g.After(ctx, &call, result)
}

// TrackOutput notes a result that [Governor.After] does not get together with its input, as at the gateway. It records
// nothing, and a repeat changes nothing.
func (g *Governor) TrackOutput(ctx context.Context, call *policy.Call, output []byte) error {
	if err := call.Validate(); err != nil {
		return err
	}
	return g.runTracked(ctx, call, func(ctx context.Context, p *pipeline) error {
		return p.trackResult(ctx, p.evaluator.Declare(call), nil, Result{Output: output})
	})
}
