package audit

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
)

// Analyzer replays the leader's analysis of a tool call. It is implemented by Engine in package guard/leaderanalysis.
type Analyzer interface {
	Replay(
		policy *constitution.Policy, data pci.Value, attachments []attachment.Attachment, signedMicros int64,
		recorded *outcome.Analysis,
	) (result string, err error)
}

// Calls holds an audit's tool call statistics, excluding calls covered by earlier audits.
type Calls struct {
	Analyses      map[string]int64 `json:"analyses"`       // calls, by the result of [Analyzer.Replay]
	SignedEffects int64            `json:"signed_effects"` // signed by the calls' senders
	AddedEffects  int64            `json:"added_effects"`  // from the leader's analyses and the declared tools
}

// replayAnalyses replays the leader's analysis of each call in entries, and returns how many of the entries may now be
// applied. It stops early at a call that needs a different policy. It runs before the entries are applied, so that a
// later audit does not resume after a false analysis.
func (a *audit) replayAnalyses(ctx context.Context, entries []*entry.Entry) (covered int, err error) {
	if a.cfg.Analyzer == nil {
		return len(entries), nil
	}

	type analyzed struct {
		*entry.Entry
		result string
		err    error
	}
	var calls []*analyzed
	var jobs []func()

	policy := a.machine.Policy()
	covered = len(entries)
	for i, entry := range entries {
		// If the call was analyzed under another policy, an earlier entry of this batch must activate that, so apply
		// those entries first. If the call is the first entry, pass it on, and the state machine rejects it.
		hasOtherRules := policy == nil || (entry.Analysis != nil && entry.Analysis.Policy != policy.ID)
		if IsAnalyzed(entry) && hasOtherRules {
			covered = max(i, 1)
			break
		}

		var attachments []attachment.Attachment
		if attachments, err = a.readAttachments(ctx, entry); err != nil {
			err = fmt.Errorf("audit: %w", err)
			break
		}
		if IsAnalyzed(entry) {
			call := &analyzed{Entry: entry}
			calls = append(calls, call)
			jobs = append(jobs, func() {
				call.result, call.err = a.cfg.Analyzer.Replay(policy, entry.Envelope.Payload.Data, attachments,
					entry.Envelope.TimestampMicros(), entry.Analysis)
			})
		}
	}
	runAll(jobs, a.cfg.Workers)

	// The earliest fault is reported, as if there were one worker.
	for _, call := range calls {
		if call.err != nil {
			return 0, invalidf("entry %d: %w", call.Index, call.err)
		}

		if a.report.Calls == nil {
			a.report.Calls = &Calls{Analyses: map[string]int64{}}
		}
		a.report.Calls.Analyses[call.result]++
		a.report.Calls.SignedEffects += int64(len(effect.ReadList(pci.ReadObject(call.Envelope.Payload.Data))))
		a.report.Calls.AddedEffects += int64(len(call.Outcome.Added))
	}
	return covered, err
}

// runAll runs jobs on several goroutines. One for each job would have to grow its stack each time.
func runAll(jobs []func(), workers int) {
	var next atomic.Int64
	work := func() {
		for i := next.Add(1); i <= int64(len(jobs)); i = next.Add(1) {
			jobs[i-1]()
		}
	}

	var others sync.WaitGroup
	for range min(workers, len(jobs)) - 1 {
		others.Go(work)
	}
	work()
	others.Wait()
}

// readAttachments returns the source's attachments of the next entry, and notes whether its input is among them.
func (a *audit) readAttachments(ctx context.Context, e *entry.Entry) ([]attachment.Attachment, error) {
	attachments, err := a.attachments.Of(ctx, e)

	// A source that refuses attachments, as a read replica does, has not lost them.
	if err == nil && a.attachments.isServed {
		a.inputs.Add(e, attachments)
	}
	return attachments, err
}

// IsAnalyzed reports whether the entry is a transition to computing, which the leader analyzes. A step to any other
// state is not analyzed.
func IsAnalyzed(entry *entry.Entry) bool {
	if entry.Envelope == nil || entry.Envelope.Payload.Action != action.SessionTransition {
		return false
	}

	to, given := entry.Envelope.Payload.Data.Get("to")
	return !given || to.String() == "computing"
}
