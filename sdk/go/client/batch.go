package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/wire"
)

// BatchRegion is the subset of [Client] that a [Batch] uses.
type BatchRegion interface {
	Context(ctx context.Context) (Context, error)
	Tip(ctx context.Context, session string) (wire.Tip, error)
	SubmitAll(ctx context.Context, envelopes [][]byte) ([]wire.ProofResult, error)
}

// Errors returned when a bare payload cannot be signed.
var (
	ErrNoKey   = errors.New("unsigned payload requires a signing key")
	ErrOffline = errors.New("no region is available")
)

// BatchResult is a proof with the region's response.
type BatchResult struct {
	wire.ProofResult // zero with [Batch.SignOnly]
	Submission       []byte
}

// Batch signs and submits a sequence of proofs in batched requests. It signs each session's steps without waiting for
// receipts and reports one result per proof, in input order. A denied step does not terminate its session: the next
// step builds on the last accepted one. A Batch stores nothing on disk and reports an exhausted quota instead of
// waiting.
//
// Set its fields before first use. A Batch must not be used after it returns an error.
type Batch struct {
	Region   BatchRegion // may be nil if SignOnly and Known are set
	Sender   Sender      // signs bare payloads
	Known    *Context    // if nil, fetched from the region
	SignOnly bool        // report the signed proofs without submitting them
	Report   func(BatchResult) error

	fetched  *Context              // read from the region; nil until it is needed
	chains   map[string]chain      // by session
	denials  map[string]*denialRun // by session, while its latest step is not accepted
	items    []*item               // not reported yet, in order; either all or none are chain steps
	signErr  *BatchItemError       // first step that could not be signed
	fatalErr error                 // sending or reporting has failed, which ends the batch
	added    int
	reported int
}

type chain = Chain[*item]

// item is one proof of a batch.
type item struct {
	BatchResult
	number        int      // position in the input, starting at 1
	step          *Payload // nil unless it is signed in a chain
	retriedPolicy bool     // it has been re-signed once after a policy mismatch
	done          bool     // its result is final

	effects    []effect.Effect // the cached result of [Sender.Effects]
	hasEffects bool
}

// withCachedEffects returns a copy of sender that derives the step's effects only once, even if the step is re-signed,
// because that may search the disk.
func (it *item) withCachedEffects(sender Sender) Sender {
	derive := sender.Effects
	if derive == nil {
		return sender
	}

	sender.Effects = func(
		tool string, input pci.Value, labels map[string][]string, tools effect.Declarations,
	) (_ []effect.Effect, err error) {
		if !it.hasEffects {
			it.effects, err = derive(tool, input, labels, tools)
			it.hasEffects = err == nil
		}
		return it.effects, err
	}
	return sender
}

// AddSigned adds a signed envelope, which is sent unchanged.
func (b *Batch) AddSigned(ctx context.Context, submission []byte) error {
	if err := b.flushChains(ctx); err != nil {
		return err
	}
	return b.add(ctx, &item{BatchResult: BatchResult{Submission: submission}})
}

// Add adds a bare payload. A step without a state_hash builds on the previous step in its session, or on the session's
// only tip. A tool call opens its session if necessary. Add returns [ErrNoKey] if the batch has no key. It may flush
// the batch, so it can also return any error from [Batch.Flush].
func (b *Batch) Add(ctx context.Context, p *Payload) error {
	switch {
	case b.Sender.Key == nil:
		return ErrNoKey
	case action.Of(p.Action).Name == "":
		return fmt.Errorf(`unknown action %.80q: a tool call has the form {"session": …, "tool": …, "input": …}`,
			p.Action)
	case p.Session() != "" && p.StateHash == nil:
		return b.addStep(ctx, &item{step: p})
	case p.BuildsOnHead() && p.StateHash == nil:
		return errors.New("payload must include state_hash or data.session")
	}

	proof, err := b.signPayload(ctx, p, b.Sender)
	if err != nil {
		return err
	}

	// The proof is not submitted, so the region cannot report it as the tip. Make later steps build on it.
	if b.SignOnly && p.Session() != "" {
		b.chainOf(p.Session()).Reset(wire.Tip{Head: fmt.Sprintf("%x", proof.Digest())})
	}
	return b.AddSigned(ctx, proof.Submission())
}

// Submit signs one step of a session and sends it.
func (b *Batch) Submit(ctx context.Context, p *Payload) error {
	err := b.addStep(ctx, &item{step: p})
	if err == nil {
		err = b.Flush(ctx)
	}
	if e, ok := errors.AsType[*BatchItemError](err); ok {
		return e.Err
	}
	return err
}

// flushChains sends the queued steps and forgets the chains, before a proof that is not part of a chain is added. That
// proof may depend on the steps, and may change their sessions.
func (b *Batch) flushChains(ctx context.Context) (err error) {
	if !b.SignOnly && (len(b.items) == 0 || b.items[0].step != nil) {
		err = b.Flush(ctx)
		clear(b.chains)
	}
	return err
}

// addStep queues a step that will be signed in its chain. It first flushes any queued signed envelopes, because the
// queue holds only one kind of item.
func (b *Batch) addStep(ctx context.Context, it *item) error {
	if len(b.items) > 0 && b.items[0].step == nil {
		if err := b.Flush(ctx); err != nil {
			return err
		}
	}
	return b.add(ctx, it)
}

// add numbers and queues an item. It flushes if the queue fills a request, or at once with SignOnly.
func (b *Batch) add(ctx context.Context, it *item) error {
	b.added++
	it.number = b.added
	b.items = append(b.items, it)
	if b.SignOnly || len(b.items) >= wire.BatchLinesMax {
		return b.Flush(ctx)
	}
	return nil
}

// chainOf returns a session's chain, which it creates on first use.
func (b *Batch) chainOf(session string) chain {
	if b.chains == nil {
		b.chains = map[string]chain{}
	}
	if b.chains[session] == nil {
		b.chains[session] = NewChain[*item]()
	}
	return b.chains[session]
}

// Flush sends the queued proofs and reports their results. If a step cannot be signed, Flush sends the preceding steps
// and returns a [*BatchItemError], which matches [ErrOffline] if the step requires a tip and Region is nil.
func (b *Batch) Flush(ctx context.Context) error {
	for len(b.items) > 0 && b.fatalErr == nil {
		b.signSteps(ctx)
		err := b.sendSigned(ctx)
		if err != nil {
			// Keep only the items with a result, so that those are still reported.
			b.items = slices.DeleteFunc(b.items, func(it *item) bool { return !it.done })
		}

		for len(b.items) > 0 && b.items[0].done && b.fatalErr == nil {
			b.fatalErr = b.Report(b.items[0].BatchResult)
			b.reported++
			b.items = b.items[1:]
		}

		if err != nil {
			if b.reported > 0 {
				err = fmt.Errorf("after %d proofs were processed: %w", b.reported, err)
			}
			b.fatalErr = fmt.Errorf("%w (signed envelopes are safe to resubmit: "+
				"`bizra submit --sign-only` prints them)", err)
		}
	}

	if b.fatalErr == nil && b.signErr != nil {
		return b.signErr
	}
	return b.fatalErr
}

// signSteps signs the queued steps for which their chains have room. If a step cannot be signed, it records the error
// in b.signErr, and drops that step and all later unsigned ones.
func (b *Batch) signSteps(ctx context.Context) {
	b.items = slices.DeleteFunc(b.items, func(it *item) bool {
		if it.Submission != nil || it.done {
			return false
		}
		if b.signErr != nil && it.number > b.signErr.Number {
			return true
		}

		err := b.signStep(ctx, it)
		if err != nil {
			b.signErr = &BatchItemError{Number: it.number, Err: err}
		}
		return err != nil
	})
}

// signStep signs a step at the end of its session's chain. If the chain has no room, the step stays unsigned.
func (b *Batch) signStep(ctx context.Context, it *item) (err error) {
	steps := b.chainOf(it.step.Session())
	// An empty tip makes the code below read the session again.
	if steps.Outdated() {
		steps.Reset(wire.Tip{})
	}

	// Denials come in runs, and each one invalidates all steps that were signed on top of it. So after a denial, only
	// one step is pending at a time.
	denied := b.denials[it.step.Session()]
	if steps.Available() == 0 || (denied != nil && len(steps.Pending()) > 0) {
		return nil
	}

	// The chain does not know the session's tip yet. If the session does not exist, a tool call opens it.
	if it.step.BuildsOnHead() && steps.Ahead().Head == "" {
		if b.Region == nil {
			return fmt.Errorf("signing this step requires the head of session %s, but %w",
				it.step.Session(), ErrOffline)
		}
		tip, err := b.Region.Tip(ctx, it.step.Session())
		opens := it.step.IsCall() && errors.Is(err, wire.ErrNotFound)
		if err != nil && !opens {
			return err
		}
		steps.Reset(tip)
	}

	step := Step[*item]{ID: it, Payload: it.step}
	if denied != nil {
		if problem := denied.checkMisattributedResult(it.step, steps.Ahead()); problem != nil {
			it.ProofResult = wire.ProofResult{Problem: problem}
			it.done = true
			return nil //nolint:nilerr // the problem is the result of this item, and the batch continues
		}
		if step.Payload, err = denied.rebase(it.step, steps.Ahead()); err != nil {
			return err
		}
	}

	sender := it.withCachedEffects(b.Sender)
	link, err := steps.Sign(step, func(p *Payload) (*Proof, error) { return b.signPayload(ctx, p, sender) })
	it.Submission = link.Submission

	// With SignOnly no receipt comes, so the chain goes on as if the step were accepted.
	if b.SignOnly {
		steps.Reset(steps.Ahead())
	}
	return err
}

// signPayload completes and signs a payload. It refuses memory actions.
func (b *Batch) signPayload(ctx context.Context, p *Payload, sender Sender) (*Proof, error) {
	// Guarded agents may run `bizra submit`, which does not know which project's memories they may change.
	if p.Action == action.MemoryStore || p.Action == action.MemoryForget {
		return nil, fmt.Errorf("%s cannot be signed here: use `bizra memory`, its agent tools, or an SDK", p.Action)
	}

	known, err := b.signingContext(ctx)
	if err != nil {
		return nil, err
	}
	return Complete(p, sender, known)
}

// signingContext returns [Batch.Known], or else the context that it reads from the region and caches.
func (b *Batch) signingContext(ctx context.Context) (Context, error) {
	if b.Known != nil {
		return *b.Known, nil
	}

	if b.fetched == nil {
		// A [Client] can authenticate with the sender's key, which the region may require for the constitution.
		fetch := b.Region.Context
		if client, isClient := b.Region.(*Client); isClient {
			fetch = func(ctx context.Context) (Context, error) { return client.signingContext(ctx, b.Sender) }
		}

		known, err := fetch(ctx)
		if err != nil {
			return known, err
		}
		b.fetched = &known
	}

	return *b.fetched, nil
}

// sendSigned submits the signed items that are not done, stores their results, and settles their chains. With SignOnly,
// it only marks the items as done.
func (b *Batch) sendSigned(ctx context.Context) error {
	var sent []*item
	var lines [][]byte
	for _, it := range b.items {
		it.done = it.done || b.SignOnly
		if it.Submission != nil && !it.done {
			sent = append(sent, it)
			lines = append(lines, it.Submission)
		}
	}

	if len(lines) == 0 {
		return nil
	}

	results, err := b.Region.SubmitAll(ctx, lines)
	bySession := map[string][]wire.ProofResult{}
	for i, result := range results {
		it := sent[i]
		it.ProofResult = result
		it.done = true
		if it.step != nil {
			bySession[it.step.Session()] = append(bySession[it.step.Session()], result)
		}
	}

	if err != nil {
		return err
	}

	for session, results := range bySession {
		b.settleChain(session, results)
	}
	return nil
}

// settleChain passes a session's results to its chain. If a step's result is not final, for example because it was
// caused by an earlier step, the step is queued to be resent or re-signed.
func (b *Batch) settleChain(session string, results []wire.ProofResult) {
	var undecided *wire.ProofResult // of the first step that the region did not decide
	isRetrying := false             // an earlier step will be resent or re-signed

	steps := b.chains[session]
	for _, settled := range steps.Settle(results, time.Now()) {
		it := settled.ID
		mayUseNewPolicy := b.Known == nil && it.step.PolicyHash == nil && !it.retriedPolicy

		switch {
		case settled.Status == Undecided && !settled.Inherited:
			// A batch does not wait. It reports this result, and reads the session's tip again for later steps.
			undecided = &settled.ProofResult
			delete(b.chains, session)
		case settled.Status == Undecided && undecided == nil:
			// The step arrived before its parent had an entry. Send the same bytes again.
			it.done = false
		case settled.Status == Undecided && undecided.Problem != nil:
			// The earlier step's problem explains more than this step's own refusal.
			it.ProofResult = *undecided
		case settled.Status == Dead && settled.Inherited, settled.Status == Invalid && isRetrying:
			// The parent was not accepted, so re-sign the step on the last accepted one. An invalid step is also queued
			// again behind a retried one, because it carries the result of the call before it.
			it.Submission = nil
			it.done = false
		case settled.Status == Dead && mayMeanNewPolicy(settled.ProofResult) && mayUseNewPolicy:
			// The policy has changed. Read it again and re-sign the step, but only once. Effects depend on the policy.
			it.Submission = nil
			it.done = false
			it.retriedPolicy = true
			it.hasEffects = false
			b.fetched = nil
		}

		// Denials must be tracked in input order, so stop at the first step whose result is still open.
		isRetrying = isRetrying || !it.done
		if !isRetrying {
			b.trackDenial(it, steps.Tip())
		}
	}
}

// mayMeanNewPolicy reports whether a step may have been denied because the policy changed after it was signed. A call
// opens its session by referencing the federation document, so with an outdated one it finds no session.
func mayMeanNewPolicy(result wire.ProofResult) bool {
	isSessionUnknown := result.Receipt != nil && result.Receipt.Reason == session.ReasonSessionUnknown
	return isSessionUnknown || pci.CodeOf(result.Err()) == pci.RejectPolicyMismatch
}
