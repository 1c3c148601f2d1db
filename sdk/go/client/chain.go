package client

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// A Chain signs the steps of one session without waiting for their receipts and tracks which steps can safely be
// re-signed. It lets a client record each step exactly once, even if requests or responses are lost. It performs no I/O
// and is not safe for concurrent use. Most programs should use a [Recorder] instead. T is the caller's step identifier.
//
// The caller runs the following loop, with at most one request in flight per session:
//
//  1. If [Chain.Outdated] returns true, read the policy and the session, and call [Chain.Reset].
//  2. While [Chain.Available] is positive, call [Chain.Sign] with the oldest step that has no envelope. Sign just
//     before sending, because envelopes expire.
//  3. To survive a crash, sync the new envelopes to disk. After a crash, pass them to [Chain.Restore].
//  4. Send [Chain.Pending] in order, alone or with the envelopes of other sessions. If there is no response, resend
//     them.
//  5. Pass the results to [Chain.Settle] and act on each step's [StepStatus].
//
// The region remembers envelopes for limits.history_days. After that, an envelope whose receipt was lost is treated as
// [Dead], so its step is recorded twice rather than risk losing it.
type Chain[T any] interface {
	// Reset restarts the chain at tip, which is the zero Tip if the session is not open. Pending envelopes are
	// abandoned. They may still be recorded, so their steps must never be re-signed.
	Reset(tip wire.Tip)

	// Tip returns the latest node that the region is known to have. Store it to continue the chain with [Chain.Reset]
	// after a restart.
	Tip() wire.Tip

	// Ahead returns the node that the next step will build on. Its Head is "" if that step must open the session.
	Ahead() wire.Tip

	// Outdated reports whether the caller must reload the policy and the session's tip and call [Chain.Reset]. This
	// happens when the region adopts a federation document or another client modifies the session. Outdated returns
	// false while envelopes are pending.
	Outdated() bool

	// Available returns the number of additional steps that can be signed now. After the first response, it returns 0
	// until every envelope is settled. The batch size, at most [wire.BatchLinesMax], is halved after an unexpected
	// result and doubled after a batch with no unexpected results.
	Available() int

	// Pending returns the envelopes to send, in order. The slice is valid until the next call that changes the chain.
	Pending() []Link[T]

	// Sign adds state_hash to a step, signs it by calling sign, and appends it to the pending envelopes. The sign
	// function typically calls [Complete], and its errors are returned as is. On error, the chain is unchanged.
	//
	// The caller is responsible for data.previous and should set it only if it knows the result of the call at
	// [Chain.Ahead].
	Sign(s Step[T], sign func(*Payload) (*Proof, error)) (Link[T], error)

	// Restore appends an envelope that a previous process signed and may have sent. After [Chain.Reset], call it in
	// signing order for every envelope whose status was not saved. If the tip was not saved either, the chain recovers
	// it from the receipts.
	Restore(id T, submission []byte) error

	// Settle settles the pending envelopes and returns a settlement for each, in order. Only [Undecided] envelopes
	// remain pending. Rejections are reported in the settlements; see [StepStatus] for how to handle them.
	//
	// results[i] is the response to Pending()[i]; a missing or zero result means that there was no response. now is the
	// signer's current time, used only for envelopes rejected with [pci.RejectTimestampFuture].
	//
	// Steps are recorded in signing order, with one exception: a predicted denial can become [Dead] while later steps
	// are recorded.
	Settle(results []wire.ProofResult, now time.Time) []Settlement[T]
}

// NewChain returns the chain of a session that is not open yet. The first transition or a session.open opens it.
func NewChain[T any]() Chain[T] { return &stepChain[T]{} }

// stepChain implements [Chain]. It is behind an interface because Go compiles the methods of a generic type again in
// every package that can reach it, which would be every importer of this package.
type stepChain[T any] struct {
	tip          wire.Tip // latest node that the region is known to have
	ahead        wire.Tip // node that the next step builds on
	links        []Link[T]
	sent         bool // the region may have seen the links, so nothing is signed until all are settled
	outdated     bool
	halvings     int  // the batch size is wire.BatchLinesMax >> halvings
	mispredicted bool // the current batch had an unexpected result
}

// Step is a step for [Chain.Sign].
type Step[T any] struct {
	ID      T
	Payload *Payload // a session.open or an action that builds on a head; must include data.session
	// Denied predicts that the region will deny the step. A denied step creates no node, so the next step has the same
	// parent. Base the prediction on the policy you sign with. A wrong prediction costs time but is otherwise harmless.
	Denied bool
}

// Link is a signed step that has not been settled yet.
type Link[T any] struct {
	ID         T
	Submission []byte // the envelope and its attachments

	digest, parent  string // parent is "" for a session.open
	signedAt        time.Time
	predictedDenied bool
}

// Digest returns the digest of the envelope, in hex.
func (l *Link[T]) Digest() string { return l.digest }

// HasAttachments reports whether the submission has more than the envelope.
func (l *Link[T]) HasAttachments() bool { return bytes.HasPrefix(l.Submission, []byte(`{"proof":`)) }

// StepStatus describes the outcome of submitting an envelope.
type StepStatus uint8

// Envelope statuses. All except Undecided are final and remove the envelope from the chain.
const (
	// Undecided means that the envelope may be in the ledger or may still be recorded. Resend the same bytes, after a
	// delay if the result is a temporary error. Never re-sign the step.
	Undecided StepStatus = iota
	// Recorded means that the step has a ledger entry. The receipt reports whether it was accepted or denied.
	Recorded
	// Dead means that the envelope was not recorded and never will be. Re-sign the step, unless it depends on a denied
	// step.
	Dead
	// Invalid means that the step has no entry and that a new envelope would also be rejected.
	Invalid
)

func (s StepStatus) String() string {
	return [...]string{"undecided", "recorded", "dead", "invalid"}[s]
}

// Settlement is the status of a step's envelope, with the region's response.
type Settlement[T any] struct {
	ID     T
	Status StepStatus
	// Inherited reports whether the step is undecided or dead only because an earlier step in the chain is. If so, its
	// own result is not meaningful.
	Inherited bool
	wire.ProofResult
}

func (c *stepChain[T]) Reset(tip wire.Tip) {
	*c = stepChain[T]{tip: tip, ahead: tip, halvings: c.halvings}
}

func (c *stepChain[T]) Tip() wire.Tip { return c.tip }

func (c *stepChain[T]) Ahead() wire.Tip { return c.ahead }

func (c *stepChain[T]) Outdated() bool { return c.outdated && len(c.links) == 0 }

func (c *stepChain[T]) Available() int {
	if c.sent || c.outdated {
		return 0
	}
	return max(wire.BatchLinesMax>>c.halvings-len(c.links), 0)
}

func (c *stepChain[T]) Pending() []Link[T] { return c.links }

func (c *stepChain[T]) Sign(s Step[T], sign func(*Payload) (*Proof, error)) (Link[T], error) {
	if c.Available() == 0 {
		return Link[T]{}, errors.New("sign step: the chain is full until its pending steps are settled")
	}

	p, state, err := c.attachToChain(s)
	if err != nil {
		return Link[T]{}, err
	}

	proof, err := sign(p)
	if err != nil {
		return Link[T]{}, err
	}

	l := newLink(s.ID, proof.Envelope, proof.Submission())
	l.predictedDenied = s.Denied
	if !s.Denied {
		c.ahead = wire.Tip{Head: l.digest, State: state}
	}

	c.links = append(c.links, l)
	return l, nil
}

// attachToChain returns a copy of a step's payload that builds on the end of the chain, and the session state that the
// step leads to. The state is "" for a rollback, because it is unknown.
func (c *stepChain[T]) attachToChain(next Step[T]) (_ *Payload, state string, err error) {
	payload := *next.Payload
	switch {
	case payload.Action == action.SessionOpen:
		return &payload, session.Init.String(), nil
	case !payload.BuildsOnHead():
		return nil, "", fmt.Errorf("sign step: action %s is not a session step", payload.Action)
	case c.ahead.Head == "" && payload.Action != action.SessionTransition:
		return nil, "", errors.New("sign step: session is not open")
	}

	// [Complete] replaces an empty head by the digest of the federation document.
	payload.StateHash = new(c.ahead.Head)

	// A branch or a merge keeps its parent's state.
	if payload.Action == action.SessionBranch || payload.Action == action.SessionMerge {
		return &payload, c.ahead.State, nil
	}

	if payload.IsCall() {
		return &payload, session.Computing.String(), nil
	}
	return &payload, payload.Data.At("to").String(), nil
}

func (c *stepChain[T]) Restore(id T, submission []byte) error {
	envelope, _, err := attachment.Split(submission)
	if err != nil {
		return fmt.Errorf("restore signed step: %w", err)
	}

	env, err := pci.Inspect(envelope)
	if err != nil {
		return fmt.Errorf("restore signed step: %w", err)
	}

	c.links = append(c.links, newLink(id, env, submission))
	c.sent = true
	return nil
}

// newLink returns the link for a signed envelope.
func newLink[T any](id T, env *pci.Envelope, submission []byte) Link[T] {
	digest := env.Digest()
	l := Link[T]{
		ID:         id,
		Submission: submission,
		digest:     hex.EncodeToString(digest[:]),
		signedAt:   time.UnixMicro(env.TimestampMicros()),
	}

	// In every step but a session's first, state_hash is the digest of the parent's proof.
	if env.Payload.Action != action.SessionOpen {
		l.parent = env.Payload.StateHash
	}
	return l
}

func (c *stepChain[T]) Settle(results []wire.ProofResult, now time.Time) []Settlement[T] {
	settlements := make([]Settlement[T], len(c.links))
	neverNode := make(map[string]bool, len(c.links))
	var undecided []Link[T]

	for i, link := range c.links {
		var result wire.ProofResult
		if i < len(results) {
			result = results[i]
		}
		status, inherited := c.statusInBatch(&link, result, neverNode, now)
		settlements[i] = Settlement[T]{ID: link.ID, Status: status, Inherited: inherited, ProofResult: result}

		if status == Undecided {
			neverNode[link.digest] = false
			undecided = append(undecided, link)
			continue
		}

		// A refusal can have an entry too, but only an accepted step makes a node that others can build on.
		accepted := status == Recorded && result.Receipt.Accepted()
		neverNode[link.digest] = !accepted
		if accepted {
			c.advanceTip(&link, result.Receipt)
		}

		// A wrong prediction wastes the envelopes that were signed after it, so the next batch is smaller.
		predictedAccepted := !link.predictedDenied
		if status != Recorded || accepted != predictedAccepted {
			c.mispredicted = true
		}
	}

	c.links = slices.Clip(undecided)
	c.sent = len(undecided) > 0
	if len(undecided) == 0 {
		c.endBatch()
	}
	return settlements
}

// statusInBatch returns a link's status, given its own result and what happened to its parent in the same batch. It may
// mark the chain as outdated. neverNode has the digest of every earlier link of the batch, with true if that link can
// no longer be accepted. For inherited, see [Settlement.Inherited].
func (c *stepChain[T]) statusInBatch(
	link *Link[T], result wire.ProofResult, neverNode map[string]bool, now time.Time,
) (status StepStatus, inherited bool) {
	status = c.stepStatus(link, result, now)
	if status == Recorded || status == Invalid {
		return status, false
	}

	parentNeverNode, parentInBatch := neverNode[link.parent]
	if parentNeverNode {
		// No copy of this envelope can be accepted any more, so it is safe to sign the step again.
		return Dead, true
	}
	if !isParentNotTip(result) {
		return status, false
	}
	if parentInBatch {
		// The parent may have got its entry after this refusal, and a delayed copy of this envelope may
		// follow it. Signing again could then record the step twice. Only a refusal in a later request
		// proves that the parent is no longer a tip.
		return Undecided, true
	}

	// If the region refuses the latest tip that we know, another client has changed the session. If it refuses a first
	// transition, the session exists already or the federation document has changed.
	buildsOnKnownTip := link.parent == c.tip.Head || link.parent == "" || c.tip.Head == ""
	if status == Dead && buildsOnKnownTip {
		c.outdated = true
	}
	return status, false
}

// advanceTip moves the tip to the node of an accepted link, unless a newer node is known. That can happen because
// a repeated envelope gets its first receipt, however old that is.
func (c *stepChain[T]) advanceTip(link *Link[T], receipt *outcome.Receipt) {
	isNewer := *receipt.Index > c.tip.Index || link.parent == c.tip.Head
	if c.tip.Head == "" || isNewer {
		c.tip = wire.Tip{Head: receipt.Head, State: receipt.State, Index: *receipt.Index}
	}
}

// halvingsMax leaves room for two steps in a batch, such as a call and the closing of its session.
const halvingsMax = 8

// endBatch prepares the next batch once all links are settled. It halves the batch size after a misprediction and
// doubles it otherwise, and continues from the confirmed tip.
func (c *stepChain[T]) endBatch() {
	if c.mispredicted {
		c.halvings = min(c.halvings+1, halvingsMax)
	} else {
		c.halvings = max(c.halvings-1, 0)
	}
	c.ahead = c.tip
	c.mispredicted = false
}

// futureMax is how long a chain waits for an envelope whose timestamp is in the future because the clock was wrong. If
// the clock has been set back by more, the envelope counts as dead: the session will have moved on before the region
// would accept it.
const futureMax = 10 * time.Minute

// stepStatus classifies an envelope by its own result, assuming that its parent was recorded before the request. It
// marks the chain as outdated if the policy or the federation document has changed.
func (c *stepChain[T]) stepStatus(link *Link[T], result wire.ProofResult, now time.Time) StepStatus {
	code, decided := codeOf(result)
	switch {
	case !decided, result.Receipt != nil && checkDigest(result.Receipt, link.digest) != nil:
		// There is no decision, or the receipt is for another proof and says nothing about this one.
		return Undecided
	case code == pci.RejectPolicyMismatch, code == pci.RejectStateMismatch && link.parent == "":
		// Re-signing fixes these denials, so their ledger entries do not count as a record of the step.
		c.outdated = true
		return Dead
	case result.Receipt != nil && result.Receipt.Index != nil:
		return Recorded
	}

	switch code {
	case pci.RejectStateMismatch, pci.RejectTimestampStale, pci.RejectNonceReplay:
		return Dead
	case pci.RejectTimestampFuture:
		if link.signedAt.Sub(now) > futureMax {
			return Dead
		}
		return Undecided
	case pci.Success, pci.RejectRateLimited, pci.RejectInternalError, pci.RejectRoleViolation:
		// A delayed copy may still be accepted.
		return Undecided
	default:
		return Invalid
	}
}

// codeOf returns the reject code of a receipt or a problem, or false if no gate has decided.
func codeOf(result wire.ProofResult) (pci.Code, bool) {
	switch {
	case result.Receipt != nil:
		return result.Receipt.Code, true
	case result.Problem != nil && result.Problem.Code != nil:
		return *result.Problem.Code, true
	}
	return 0, false
}

// isParentNotTip reports whether the region denied a step, without a ledger entry, because its parent was not a tip at
// that moment.
func isParentNotTip(result wire.ProofResult) bool {
	return result.Receipt != nil && result.Receipt.Code == pci.RejectStateMismatch && result.Receipt.Index == nil
}
