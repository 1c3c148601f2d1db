// Package workload submits proofs to a region as agents do, records what was acknowledged, and checks later that nodes
// still have it. The demo, benchmarks and tests with real processes share it.
//
// It retries with identical bytes until the region has decided. It trusts no node: an inclusion proof is accepted only
// if its leaf is the hash of the entry computed from the signed envelope and the receipt.
package workload

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Acked is an acknowledged proof.
type Acked struct {
	Envelope *pci.Envelope
	Receipt  outcome.Receipt
	Sent     time.Time // first time
	At       time.Time // when the receipt arrived

	signer pci.Signer // may read the analysis in its entry; nil if the proof was signed elsewhere
}

// Record holds the acknowledged proofs. Its methods are safe for concurrent use.
type Record struct {
	mu      sync.Mutex
	acked   []Acked // by arrival of the receipt
	pending int     // sent and not decided yet
}

func (r *Record) sending(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pending += n
}

// Add adds proofs that were submitted in another way.
func (r *Record) Add(acked ...Acked) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.acked = append(r.acked, acked...)
}

// Acked returns all acknowledged proofs.
func (r *Record) Acked() []Acked {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.acked)
}

// Len returns the number of acknowledged proofs.
func (r *Record) Len() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.acked)
}

// Pending returns the number of proofs that were sent and are not decided yet.
func (r *Record) Pending() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pending
}

// FirstSentAfter returns the first acknowledged proof that was sent at a time or later.
func (r *Record) FirstSentAfter(t time.Time) (Acked, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.IndexFunc(r.acked, func(a Acked) bool { return !a.Sent.Before(t) })
	if i < 0 {
		return Acked{}, false
	}
	return r.acked[i], true
}

// Agent signs and submits proofs. Several agents can share a Record.
type Agent struct {
	Client *client.Client
	Signer client.Sender
	Known  client.Context // PolicyHash, Region and Document
	Record *Record
}

// Step is a proof to sign.
type Step struct {
	Action string
	Data   map[string]any
	Head   string // head of the session that it continues, or ""
}

func (s Step) payload() (*client.Payload, error) {
	data, err := pci.FromGo(s.Data)
	if err != nil {
		return nil, fmt.Errorf("sign %s: %w", s.Action, err)
	}
	return &client.Payload{Action: s.Action, Data: data}, nil
}

// Sign returns the envelope of a step.
func (a *Agent) Sign(s Step) (*pci.Envelope, error) {
	p, err := s.payload()
	if err != nil {
		return nil, err
	}
	proof, err := a.complete(p, s.Head)
	if err != nil {
		return nil, err
	}
	return proof.Envelope, nil
}

func (a *Agent) complete(p *client.Payload, head string) (*client.Proof, error) {
	known := a.Known
	signer := a.Signer
	known.StateHash = head
	// Without attachments, one submission is one entry of Raft's log.
	signer.Attachments = cmp.Or(signer.Attachments, client.AttachmentsPlain)
	return client.Complete(p, signer, known)
}

// Submit signs a step and submits it until it is decided. The error of a refused proof is a [*pci.Reject]; the receipt
// is returned as well if there is one. Refused proofs are not recorded. Like any client, it opens a session again if
// the region has a new document.
func (a *Agent) Submit(ctx context.Context, s Step) (Acked, error) {
	acked, err := a.submit(ctx, s)
	if acked.Receipt.Reason != session.ReasonOtherDocument {
		return acked, err
	}
	known, err := untilDecided(ctx, func() (client.Context, error) { return a.Client.Context(ctx) })
	if err != nil {
		return acked, err
	}
	a.Known.Document = known.Document
	return a.submit(ctx, s)
}

func (a *Agent) submit(ctx context.Context, s Step) (Acked, error) {
	env, err := a.Sign(s)
	if err != nil {
		return Acked{}, err
	}

	sent := time.Now()
	a.Record.sending(1)
	defer a.Record.sending(-1)

	r, err := untilDecided(ctx, func() (*outcome.Receipt, error) { return a.Client.Submit(ctx, env.Canonical()) })
	if err != nil {
		return Acked{}, err
	}

	acked := Acked{Envelope: env, Receipt: *r, Sent: sent, At: time.Now(), signer: a.Signer.Key}
	err = r.Err()
	if err == nil {
		a.Record.Add(acked)
	}
	return acked, err
}

// untilDecided repeats a request until it succeeds, or until repeating it is useless.
func untilDecided[T any](ctx context.Context, submit func() (T, error)) (T, error) {
	for {
		result, err := submit()
		_, rejected := errors.AsType[*pci.Reject](err)
		problem, answered := errors.AsType[*wire.Problem](err)
		final := rejected || (answered && !problem.Temporary())
		if err == nil || ctx.Err() != nil || final {
			return result, err
		}
	}
}

// SubmitAll submits several steps in one request until all are decided. It fails if one is refused.
func (a *Agent) SubmitAll(ctx context.Context, steps []Step) ([]Acked, error) {
	acked := make([]Acked, len(steps))
	encoded := make([][]byte, len(steps))
	sent := time.Now()
	for i, s := range steps {
		env, err := a.Sign(s)
		if err != nil {
			return nil, err
		}
		acked[i].Envelope = env
		acked[i].Sent = sent
		acked[i].signer = a.Signer.Key
		encoded[i] = env.Canonical()
	}

	a.Record.sending(len(steps))
	defer a.Record.sending(-len(steps))

	outcomes, err := untilDecided(ctx, func() ([]wire.ProofResult, error) { return a.Client.SubmitAll(ctx, encoded) })
	if err != nil {
		return nil, err
	}

	for i, o := range outcomes {
		if err := o.Err(); err != nil {
			return nil, fmt.Errorf("proof %d of %d: %w", i+1, len(steps), err)
		}
		acked[i].Receipt = *o.Receipt
		acked[i].At = time.Now()
	}

	a.Record.Add(acked...)
	return acked, nil
}

// OpenStep returns the step that opens a session.
func OpenStep(region, id string) Step {
	return Step{Action: action.SessionOpen, Data: map[string]any{"region": region, "session": id}}
}

// TransitionStep returns a step from a head to a state. A step to computing is a tool call that the default
// constitution allows.
func TransitionStep(id, to, head, reason string) Step {
	step := Step{Action: action.SessionTransition, Head: head, Data: map[string]any{
		"session": id, "to": to, "reason": reason, "input": map[string]any{"to": to},
	}}
	if to == "computing" {
		step.Data["tool"] = "load_step"
		step.Data["effects"] = []any{map[string]any{"does": "run", "what": "code", "where": "project"}}
	}
	return step
}

// RegisterStep returns the step with which an operator registers an agent of type PAT.
func RegisterStep(region, id string, key [32]byte) Step {
	return Step{Action: action.AgentRegister, Data: map[string]any{
		"region": region, "agent_id": id, "agent_type": pci.AgentPAT,
		"public_key": hex.EncodeToString(key[:]), "owner": id + "-team",
	}}
}

// RegisterAttendedStep is like [RegisterStep] for an agent that may keep its inputs private, as [CallStep] does.
func RegisterAttendedStep(region, id string, key [32]byte) Step {
	step := RegisterStep(region, id, key)
	step.Data["attended"] = true
	return step
}
