package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/pci"
)

// resultTimeout limits how long [Recorder.Do] tries to record the result of an action. It also applies if the context
// has ended.
const resultTimeout = 30 * time.Second

// Observations of an action, from 0 to 1. The region measures an agent by them.
const (
	observedSuccess = 1.0
	observedFailure = 0.0
)

// AddedMax is the number of actions that [Recorder.Add] takes before [Recorder.Flush] must return their results.
const AddedMax = 4096

// idleRoundsMax is the number of requests in a row that may record nothing, although the region answers. A wrong clock
// causes them.
const idleRoundsMax = 4

// A Recorder records the work of one agent in one session. An allowed action costs two entries: the action and its
// result. A Recorder is safe for concurrent use, but runs one action at a time.
//
// After an error, the recorder keeps the steps that it could not record, and its next call records each of them exactly
// once. It keeps them in memory only. If its session expires after limits.history_days, it opens it again.
type Recorder struct {
	client *Client
	signer Sender
	id     string

	mu    sync.Mutex // held while an action runs
	known Context
	chain Chain[*step]
	queue []*step // steps that are not done, oldest first
	added []*step // actions whose results Flush has not returned yet
}

// step is a step of a recorder's session.
type step struct {
	payload *Payload
	own     bool  // it is no action of the agent; its texts are constants of this file, so they stay in the envelope
	once    bool  // it is not signed again
	call    *step // of a result: its action

	head   string // of its newest envelope; "" if it must be signed
	result ProofResult
	done   bool
}

// OpenSession opens a session and returns a recorder for it. If the session exists already, the recorder continues it,
// for example after a restart of the process. A sender without an AgentID gets the one that the region has for its key.
// The error wraps a [*pci.Reject] if the region denies the opening, for example because it does not know the agent.
func (c *Client) OpenSession(ctx context.Context, id string, s Sender) (*Recorder, error) {
	if s.Key == nil {
		return nil, errors.New("open a session: no key was given")
	}
	if s.AgentID == "" {
		s.AgentID, _ = c.AgentOf(ctx, s.Key) // a wrong id gets a refusal that names the right one
	}

	p, err := Opening(id)
	if err != nil {
		return nil, err
	}

	r := &Recorder{client: c, signer: s, id: id, queue: []*step{{payload: p, own: true}}}
	err = r.refresh(ctx)
	if err == nil {
		err = r.record(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("open session %s: %w", id, err)
	}
	return r, nil
}

// Do asks the region whether an action may run, runs it, and records whether it failed. It returns the receipt of the
// region's decision.
//
// If the region refuses the action, Do does not call run, and the error is a [*pci.Reject]. The receipt then says what
// to change. Otherwise Do returns the error of run, joined with another error if it could not record the result.
func (r *Recorder) Do(ctx context.Context, act Action, run func(context.Context) error) (*Receipt, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	p, err := act.Transition(r.id, session.Computing)
	if err == nil {
		err = r.record(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("record %q: %w", act.Operation, err)
	}

	call := &step{payload: p}
	err = r.ask(ctx, call)
	receipt := call.result.Receipt
	if receipt != nil && !receipt.Accepted() {
		err = receipt.Err()
		return receipt, err
	}
	if err := cmp.Or(err, call.result.Err()); err != nil {
		return nil, fmt.Errorf("ask whether %q may run: %w", act.Operation, err)
	}

	began := time.Now()
	failure := run(ctx)

	// Record the result even if the context has ended meanwhile.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resultTimeout)
	defer cancel()

	result, err := r.resultOf(call, reasonOf(failure != nil), time.Since(began))
	if err == nil {
		r.queue = append(r.queue, result)
		err = r.record(ctx)
	}
	if err != nil {
		return receipt, errors.Join(failure, fmt.Errorf("record the result of %q: %w", act.Operation, err))
	}
	return receipt, failure
}

// ask gets the region's decision about an action. Without one the action does not run, so it is not signed again.
func (r *Recorder) ask(ctx context.Context, call *step) error {
	r.queue = append(r.queue, call)
	err := r.record(ctx)
	if _, refused := errors.AsType[*pci.Reject](err); refused || call.head == "" {
		// The region refuses the agent for now. If the envelope were repeated later, it would record an action that
		// never ran.
		r.queue = slices.DeleteFunc(r.queue, func(s *step) bool { return s.payload.Builds() })
		for _, opening := range r.queue {
			opening.head = ""
		}
		if len(r.chain.Pending()) > 0 {
			r.chain.Reset(r.chain.Tip())
		}
	}

	call.once = true
	return err
}

// Finished is an action that has run without asking the region.
type Finished struct {
	Action
	Failed bool
	Took   time.Duration
}

// Add adds a finished action to those that [Recorder.Flush] records. It sends nothing. The region still judges the
// action, and records it as refused if it should not have run. Use [Recorder.Do] for an action that must not run
// without the region's consent.
//
// The error matches [ErrNoEffects] for a shell command whose effects are neither declared nor derived.
func (r *Recorder) Add(f Finished) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	switch {
	case f.Approval != "":
		return fmt.Errorf("add %q: only the region knows whether an approval is still valid: "+
			"ask it with Do before the action runs", f.Operation)
	case r.chain.Tip().State == session.Terminated.String():
		return fmt.Errorf("add %q: session %s has ended: open a new one", f.Operation, r.id)
	case len(r.added) >= AddedMax:
		return fmt.Errorf("add %q: the recorder holds %d actions already: call Flush", f.Operation, AddedMax)
	}

	p, err := f.Transition(r.id, session.Computing)
	if err == nil {
		_, err = p.WithEffects(r.signer, r.known) // fail now; the labels may change before the step is signed
	}

	call := &step{payload: p}
	var result *step
	if err == nil {
		result, err = r.resultOf(call, reasonOf(f.Failed), f.Took)
	}
	if err != nil {
		return fmt.Errorf("add %q: %w", f.Operation, err)
	}

	r.queue = append(r.queue, call, result)
	r.added = append(r.added, call)
	return nil
}

// Flush records the added actions with their results, up to 256 in one request. It returns the region's decision about
// each action, in order. A refused action is no error. After an error, Flush returns the decisions so far: call it
// again, and do not add the actions again.
func (r *Recorder) Flush(ctx context.Context) (decisions []ProofResult, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err = r.record(ctx); err != nil {
		err = fmt.Errorf("record the actions of session %s: %w", r.id, err)
	}

	for len(r.added) > 0 && r.added[0].done {
		decisions = append(decisions, r.added[0].result)
		r.added = r.added[1:]
	}
	return decisions, err
}

// Close records what was added, and ends the session. Nothing can be recorded in it afterward.
// The error wraps a [*pci.Reject] if the region denies the last step.
func (r *Recorder) Close(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	p, err := ownAction("close_session", "Ends the session.").Transition(r.id, session.Terminated)
	if err == nil {
		err = r.record(ctx)
	}
	if err == nil && r.chain.Tip().State != session.Terminated.String() {
		r.queue = append(r.queue, &step{payload: p, own: true})
		err = r.record(ctx)
	}
	if err != nil {
		return fmt.Errorf("end session %s: %w", r.id, err)
	}
	return nil
}

// reasonOf returns the reason in the result of an action. It is not the action's error, which may contain secrets.
func reasonOf(failed bool) string {
	if failed {
		return "the action failed"
	}
	return ""
}

// resultOf returns the step that ends an action. failure is "" for a success, otherwise the reason.
func (r *Recorder) resultOf(call *step, failure string, took time.Duration) (*step, error) {
	to := session.Validated
	data := ownAction("record_result", "Records what came of the action.").data()
	data["input"] = map[string]any{"took_ms": took.Milliseconds()}
	data["observation"] = observedSuccess
	if failure != "" {
		to = session.Failed
		data["observation"] = observedFailure
		data["reason"] = failure
	}
	p, err := transition(r.id, to, data)
	return &step{payload: p, own: true, call: call}, err
}

// record sends requests until the queue is empty, or a step cannot be recorded now.
func (r *Recorder) record(ctx context.Context) error {
	for idle := 1; len(r.queue) > 0; idle++ {
		if r.chain.Outdated() {
			if err := r.refresh(ctx); err != nil {
				return err
			}
		}

		before := len(r.queue)
		var died error
		err := r.sign()
		if err == nil {
			died, err = r.send(ctx)
		}

		r.queue = slices.DeleteFunc(r.queue, func(s *step) bool { return s.done })
		if len(r.queue) < before {
			idle = 0
		}
		if err != nil {
			return err
		}
		if idle >= idleRoundsMax {
			return cmp.Or(died, errors.New("the region records none of the steps"))
		}
	}
	return nil
}

// sign signs the oldest steps without an envelope. It drops a step that cannot be signed.
func (r *Recorder) sign() error {
	for _, next := range r.queue {
		if next.head != "" {
			continue
		}
		if err := r.endOpenAction(next); err != nil {
			return err
		}

		var err error
		switch ahead := r.chain.Ahead(); {
		case r.chain.Room() == 0:
			return nil
		case !next.payload.Builds() && ahead.Head != "": // the session is open already
			next.done = true
		case next.call != nil && next.call.done && next.call.result.Err() != nil: // a refused action has no result
			next.done = true
		case next.call != nil && next.call.head != ahead.Head:
			err = errors.New("another client has continued the session since the action began")
		case ahead.State == session.Terminated.String():
			err = fmt.Errorf("session %s is terminated: open another one", r.id)
		default:
			err = r.signStep(next)
		}

		if err != nil {
			next.done = true
			next.result = ProofResult{Problem: badRequest(err.Error())}
			return err
		}
	}
	return nil
}

// endOpenAction signs a result before the next step, if an earlier action has none: its process ended, or it never
// got the region's decision.
func (r *Recorder) endOpenAction(next *step) error {
	isComputing := r.chain.Ahead().State == session.Computing.String()
	isResult := next.call != nil
	if !isComputing || isResult || !next.payload.Builds() || r.chain.Room() == 0 {
		return nil
	}

	unknown, err := r.resultOf(nil, "no result was recorded", 0)
	if err != nil {
		return err
	}
	return r.signStep(unknown)
}

func (r *Recorder) signStep(s *step) error {
	signer := r.signer
	if s.own {
		signer.Texts = TextsPlain
	}

	_, err := r.chain.Sign(Step[*step]{ID: s, Payload: s.payload}, func(p *Payload) (*Proof, error) {
		return Complete(p, signer, r.known)
	})
	if err == nil {
		s.head = r.chain.Ahead().Head
	}
	return err
}

// send sends the pending steps and takes their results. died is the refusal of the first step that must be signed
// again. The error says why the recorder cannot go on now.
func (r *Recorder) send(ctx context.Context) (died, err error) {
	var lines [][]byte
	for _, l := range r.chain.Pending() {
		lines = append(lines, l.Submission)
	}

	results, err := r.client.SubmitAll(ctx, lines)
	for _, settled := range r.chain.Take(results, time.Now()) {
		s := settled.ID
		s.result = settled.ProofResult
		if settled.Follows {
			s.result = ProofResult{}
		}

		switch settled.Status {
		case Recorded, Invalid:
			s.done = true
			if s.own {
				err = cmp.Or(err, settled.Err())
			}
		case Dead:
			s.head = ""
			s.done = s.once
			died = cmp.Or(died, settled.Err())
		case Undecided:
			if !settled.Follows {
				err = cmp.Or(err, settled.Err())
			}
		}
	}

	return died, err
}

// refresh reads the policy and the session's tip.
func (r *Recorder) refresh(ctx context.Context) error {
	known, err := r.client.Context(ctx)
	if err != nil {
		return err
	}

	tip, err := r.client.Tip(ctx, r.id)
	if err != nil && !errors.Is(err, ErrNotFound) {
		return err
	}

	r.known = known
	r.chain.Reset(tip)

	// A session that has expired is opened again.
	opensNext := len(r.queue) > 0 && !r.queue[0].payload.Builds()
	if errors.Is(err, ErrNotFound) && !opensNext {
		return r.queueOpening()
	}
	return nil
}

func (r *Recorder) queueOpening() error {
	payload, err := Opening(r.id)
	if err == nil {
		r.queue = slices.Insert(r.queue, 0, &step{payload: payload, own: true})
	}
	return err
}
