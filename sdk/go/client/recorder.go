package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/url"
	"os/exec"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// RecorderBacklogMax is the maximum number of actions that [Recorder.Add] queues before [Recorder.Flush] must be called
// to collect their results.
const RecorderBacklogMax = 4096

// idleRoundsMax limits the consecutive requests that record no step although the region responds, as happens if the
// signer's clock is wrong.
const idleRoundsMax = 4

var errNoVerdict = errors.New("the region accepted the proof, but did not allow the call")

// A Recorder records an agent's tool calls. Each call produces one proof, and its result is sent with the next call or
// by [Recorder.Close]. A Recorder is safe for concurrent use but runs one call at a time.
//
// The session uses the highest tier that the constitution allows. When session "s" is full, the recorder closes it and
// continues in "s.2". To stop the agent when its budget is exhausted instead, set [Action.Tier] on the first call.
//
// After an error, the recorder keeps unrecorded steps in memory only and records each of them exactly once on the next
// call. If the session expires after limits.history_days, the recorder reopens it.
type Recorder struct {
	client *Client
	signer Sender
	name   string // of the first session

	mu           sync.Mutex // held while an action runs
	known        Context
	chain        Chain[*step]
	queue        []*step // steps that are not done, oldest first
	added        []*step // actions whose results Flush has not returned yet
	lastAccepted *step   // latest accepted step; may be nil

	id        string // of the current session
	rollovers int    // number of full sessions before the current one
	tier      string // the tier that the caller chose, or ""
	budget    outcome.Budget
	closed    bool
}

// step is a step of a recorder's session.
type step struct {
	action    Action
	closing   bool           // it closes the session instead of making a call
	noResign  bool           // if its envelope is dead, it is dropped instead of re-signed
	runResult session.Result // how the call ended, once it has run

	head   string // of its latest envelope; "" if it must be signed
	result wire.ProofResult
	done   bool
}

// OpenSession returns a recorder for a session. It submits nothing; the first accepted call opens the session. If the
// session already exists, for example after a process restart, the recorder resumes it. If the sender has no AgentID,
// the ID registered for its key is used.
func (c *Client) OpenSession(ctx context.Context, id string, s Sender) (*Recorder, error) {
	if s.Key == nil || id == "" {
		return nil, errors.New("open session: an ID and a key are required")
	}
	if s.AgentID == "" {
		s.AgentID, _ = c.AgentOf(ctx, s.Key) // if the ID is wrong, the denial names the right one
	}
	if s.Directories == (Directories{}) {
		s.Directories = WorkingDirectories()
	}

	r := &Recorder{client: c, signer: s, name: id, id: id, chain: NewChain[*step]()}
	if err := r.reloadState(ctx); err != nil {
		return nil, fmt.Errorf("open session %s: %w", id, err)
	}
	return r, nil
}

// Do requests authorization for a tool call and, if it is allowed, calls run. It returns the receipt for the region's
// decision. The next proof records whether run failed but not the error, which may contain secrets. After a
// cancellation, a timeout or a network error it records no result, because the tool may have completed its work.
//
// If the region denies the call, Do does not call run and returns a [*pci.Reject] along with a receipt that explains
// why. Otherwise it returns the error from run.
func (r *Recorder) Do(ctx context.Context, act Action, run func(context.Context) error) (*outcome.Receipt, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	call, err := r.newCall(act)
	if err == nil {
		err = r.drainQueue(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("record %q: %w", act.Tool, err)
	}

	err = r.authorize(ctx, call)
	if request, isRenewed := act.RenewRequest(call.result.Receipt); isRenewed {
		call = &step{action: request}
		err = r.authorize(ctx, call)
	}

	receipt := call.result.Receipt
	if receipt != nil && !receipt.Allowed() {
		return receipt, cmp.Or(receipt.Err(), errNoVerdict)
	}
	if err := cmp.Or(err, call.result.Err()); err != nil {
		return nil, fmt.Errorf("check whether %q may run: %w", act.Tool, err)
	}

	failure := run(ctx)
	if !isInterruption(failure) {
		call.runResult = resultOf(failure != nil)
	}
	return receipt, failure
}

// newCall returns the step for an action, and remembers the first tier that an action chooses. It fails if the recorder
// is closed or the tier is unknown.
func (r *Recorder) newCall(act Action) (*step, error) {
	if r.closed {
		return nil, fmt.Errorf("session %s has ended: open a new one", r.id)
	}
	if _, known := budget.ParseTier(act.Tier); !known && act.Tier != "" {
		return nil, fmt.Errorf("invalid tier %q: must be %s", act.Tier, budget.TierNames)
	}

	// Remember the tier, because this call may be denied, and a later one then opens the session.
	r.tier = cmp.Or(r.tier, act.Tier)
	return &step{action: act}, nil
}

// authorize submits a call and stores the region's decision in call.result. Without a decision the action does not run,
// so the call is never re-signed afterward.
func (r *Recorder) authorize(ctx context.Context, call *step) error {
	r.queue = append(r.queue, call)
	err := r.drainQueue(ctx)
	if _, refused := errors.AsType[*pci.Reject](err); refused || call.head == "" {
		// The region rejects the agent for now, or the call has no live envelope. Drop the call, because sending it
		// later would record an action that never ran.
		r.queue = nil
		if len(r.chain.Pending()) > 0 {
			r.chain.Reset(r.chain.Tip())
		}
	}

	call.noResign = true
	return err
}

// FinishedAction is an action that ran without prior authorization.
type FinishedAction struct {
	Action
	Failed bool
	Took   time.Duration
}

// Add queues a finished action for [Recorder.Flush] without sending anything. The region still evaluates the action and
// records it as denied if it should not have run. Use [Recorder.Do] for actions that must be authorized first.
//
// The error matches [ErrNoEffects] for a private shell command whose effects are neither declared nor derived.
func (r *Recorder) Add(finished FinishedAction) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	switch {
	case finished.Approval != "":
		return fmt.Errorf("add %q: only the region can check whether an approval is still valid: "+
			"call Do before running the action", finished.Tool)
	case len(r.added) >= RecorderBacklogMax:
		return fmt.Errorf("add %q: the recorder has already buffered %d actions: call Flush",
			finished.Tool, RecorderBacklogMax)
	}

	p, err := finished.Transition(r.id, session.Computing)
	if err == nil {
		_, err = p.WithEffects(r.signer, r.known) // fail now; the labels may change before the step is signed
	}
	if err != nil {
		return fmt.Errorf("add %q: %w", finished.Tool, err)
	}

	// Copy the input, slices and map, because the caller may modify them before the call is signed.
	if finished.Input != nil {
		finished.Input = p.Data.At("input")
	}
	finished.Effects = slices.Clone(finished.Effects)
	finished.Amounts = maps.Clone(finished.Amounts)
	finished.Cleared = slices.Clone(finished.Cleared)

	finished.result = resultOf(finished.Failed)
	finished.took = finished.Took
	call, err := r.newCall(finished.Action)
	if err != nil {
		return fmt.Errorf("add %q: %w", finished.Tool, err)
	}

	call.runResult = finished.result
	r.queue = append(r.queue, call)
	r.added = append(r.added, call)
	return nil
}

// Flush records the queued actions and their results, up to 512 per request, and returns the region's decision for
// each, in order. A denial is not an error. On error, Flush returns the decisions received so far; call it again
// without re-adding the actions.
func (r *Recorder) Flush(ctx context.Context) (decisions []wire.ProofResult, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err = r.drainQueue(ctx); err != nil {
		err = fmt.Errorf("record actions for session %s: %w", r.id, err)
	}

	for len(r.added) > 0 && r.added[0].done {
		decisions = append(decisions, r.added[0].result)
		r.added = r.added[1:]
	}
	return decisions, err
}

// Close records any queued actions and the last call's result, then closes the session. Nothing can be recorded
// afterward. The error wraps a [*pci.Reject] if the region denies the last step.
func (r *Recorder) Close(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	err := r.drainQueue(ctx)
	if err == nil {
		r.closed = true
		r.queue = append(r.queue, &step{closing: true})
		err = r.drainQueue(ctx)
	}
	if err != nil {
		return fmt.Errorf("end session %s: %w", r.id, err)
	}
	return nil
}

// isInterruption reports whether a tool's error says that it has stopped waiting, and not that its work has failed.
func isInterruption(err error) bool {
	timeout, hasTimeout := errors.AsType[net.Error](err)
	_, isRequest := errors.AsType[*url.Error](err)
	_, isSocket := errors.AsType[*net.OpError](err)
	exit, isExit := errors.AsType[*exec.ExitError](err)
	return errors.Is(err, context.Canceled) || errors.Is(err, io.ErrUnexpectedEOF) || isRequest || isSocket ||
		(hasTimeout && timeout.Timeout()) || (isExit && !exit.Exited())
}

func resultOf(failed bool) session.Result {
	if failed {
		return session.ResultFailed
	}
	return session.ResultDone
}

// drainQueue signs and sends the queued steps until none is left. It stops with an error if a step cannot be recorded
// now, or after idleRoundsMax rounds without progress.
func (r *Recorder) drainQueue(ctx context.Context) error {
	for idle := 1; len(r.queue) > 0; idle++ {
		if err := r.prepareChain(ctx); err != nil {
			return err
		}

		before := len(r.queue)
		var deadErr error
		err := r.signQueued()
		if err == nil {
			deadErr, err = r.sendPending(ctx)
		}

		r.queue = slices.DeleteFunc(r.queue, func(s *step) bool { return s.done })
		if len(r.queue) < before {
			idle = 0
		}
		if err != nil {
			return err
		}
		if idle >= idleRoundsMax {
			return cmp.Or(deadErr, errors.New("the region did not record any of the steps"))
		}
	}
	return nil
}

// prepareChain reloads the chain if it is outdated. If the next call does not fit in the session, it queues a step that
// closes the session. Once that is recorded, it rolls over to the next session.
func (r *Recorder) prepareChain(ctx context.Context) error {
	if r.chain.Outdated() {
		if err := r.reloadState(ctx); err != nil {
			return err
		}
	}

	// This is a loop because an earlier process may have filled the next session too.
	for len(r.chain.Pending()) == 0 && !r.queue[0].closing && r.needsRollover() {
		if r.chain.Tip().State != session.Terminated.String() {
			r.queue = slices.Insert(r.queue, 0, &step{closing: true})
			return nil
		}

		// Session "s" continues in "s.2", then "s.3". The name is truncated if the suffix would not fit.
		suffix := fmt.Sprintf(".%d", r.rollovers+2)
		next := r.name[:min(len(r.name), session.IDBytesMax-len(suffix))] + suffix
		if err := r.enterSession(ctx, next); err != nil {
			return err
		}
		r.rollovers++
	}
	return nil
}

// needsRollover reports whether the session will be full once its pending calls are accepted, and must continue in a
// new one. A tier that somebody chose is meant to stop the agent, so such a session never rolls over.
func (r *Recorder) needsRollover() bool {
	isHighest := r.tier == "" && r.budget.Tier == r.known.tierMax
	return isHighest && r.budget.Calls+int64(len(r.chain.Pending())) >= r.budget.Tier.Calls()
}

// signQueued signs the queued steps that have no envelope, oldest first, until the chain or the session is full. If a
// step cannot be signed, it fails that step and returns the error.
func (r *Recorder) signQueued() error {
	for _, next := range r.queue {
		if next.head != "" {
			continue
		}

		ahead := r.chain.Ahead()
		isTerminated := ahead.State == session.Terminated.String()

		var err error
		switch {
		case r.chain.Available() == 0, !next.closing && r.needsRollover():
			return nil
		case next.closing && (isTerminated || ahead.Head == ""):
			// There is nothing to close: the session has already ended, or was never opened.
			next.done = true
		case isTerminated:
			err = fmt.Errorf("session %s was terminated: open a new one", r.id)
		default:
			err = r.signStep(next)
		}

		if err != nil {
			next.done = true
			next.result = wire.ProofResult{Problem: badRequest(err.Error())}
			return err
		}
	}
	return nil
}

// previousResult returns the result of the call that the next step builds on, or [session.NotReported] if this recorder
// did not make that call.
func (r *Recorder) previousResult() session.Result {
	parent := r.lastAccepted
	if pending := r.chain.Pending(); len(pending) > 0 {
		parent = pending[len(pending)-1].ID
	}

	if parent == nil || parent.head != r.chain.Ahead().Head {
		return session.NotReported
	}
	return parent.runResult
}

// signStep signs a step at the end of the chain, with the result of the call before it, and sets the step's head.
func (r *Recorder) signStep(next *step) error {
	act := next.action
	act.Previous = r.previousResult()

	// This step opens the session, so it chooses the tier.
	if r.chain.Ahead().Head == "" {
		act.Tier = cmp.Or(r.tier, budget.Mega.String())
	}

	to := session.Computing
	if next.closing {
		to = session.Terminated
	}
	payload, err := act.Transition(r.id, to)
	if err != nil {
		return err
	}

	_, err = r.chain.Sign(Step[*step]{ID: next, Payload: payload}, func(p *Payload) (*Proof, error) {
		return Complete(p, r.signer, r.known)
	})
	if err == nil {
		next.head = r.chain.Ahead().Head
	}
	return err
}

// sendPending submits the pending envelopes and updates their steps from the results. deadErr is the denial of the
// first step whose envelope is dead. err says why the recorder cannot continue now.
func (r *Recorder) sendPending(ctx context.Context) (deadErr, err error) {
	var lines [][]byte
	for _, l := range r.chain.Pending() {
		lines = append(lines, l.Submission)
	}

	results, err := r.client.SubmitAll(ctx, lines)
	for _, settled := range r.chain.Settle(results, time.Now()) {
		s := settled.ID
		s.result = settled.ProofResult

		// The result was caused by an earlier step, and says nothing about this one.
		if settled.Inherited {
			s.result = wire.ProofResult{}
		}

		switch settled.Status {
		case Recorded, Invalid:
			s.done = true
			r.applyReceipt(s)

			// The caller reads the denial of a call from its result, but Close has only the error.
			if s.closing {
				err = cmp.Or(err, settled.Err())
			}
		case Dead:
			s.head = ""
			s.done = s.noResign
			deadErr = cmp.Or(deadErr, settled.Err())
		case Undecided:
			if !settled.Inherited {
				err = cmp.Or(err, settled.Err())
			}
		}
	}

	return deadErr, err
}

// applyReceipt updates the latest accepted step and the session's budget, if the settled step is now the tip.
func (r *Recorder) applyReceipt(settled *step) {
	// A lost receipt arrives after those of later steps, so only that of the tip counts.
	receipt := settled.result.Receipt
	if receipt == nil || !receipt.Accepted() || receipt.Head != r.chain.Tip().Head {
		return
	}

	r.lastAccepted = settled
	if receipt.Budget != nil {
		r.budget = *receipt.Budget
	}
}

// reloadState reads the policy and the current session from the region, and resets the chain to the session's tip.
func (r *Recorder) reloadState(ctx context.Context) error {
	known, err := r.client.signingContext(ctx, r.signer)
	if err != nil {
		return err
	}

	r.known = known
	return r.enterSession(ctx, r.id)
}

// enterSession reads a session, and makes it the current one. If it does not exist or has expired, the next call opens
// it.
func (r *Recorder) enterSession(ctx context.Context, id string) error {
	found, err := r.client.Session(ctx, id)
	if errors.Is(err, wire.ErrNotFound) {
		r.id = id
		r.budget = outcome.Budget{Tier: r.known.tierMax}
		r.chain.Reset(wire.Tip{})
		return nil
	}
	if err != nil {
		return err
	}

	// A full session that has ended has no tip, but the recorder can roll over from it.
	tip, err := onlyTip(id, found)
	if len(found.Tips) == 0 && found.Budget.Calls >= r.known.tierMax.Calls() {
		tip = found.Last
	} else if err != nil {
		return err
	}

	r.id = id
	r.budget = found.Budget
	r.chain.Reset(tip)
	return nil
}
