package workload

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Walk is a session that an agent continues with the steps of [CallStep]. It signs them as a chain, so one request can
// have many. After an error it is of no further use.
type Walk struct {
	ID    string
	Calls Calls // if set, the session makes these calls instead
	agent *Agent
	chain client.Chain[*Acked]
	steps int // signed
}

// Walk returns a session that was just opened and has this head.
func (a *Agent) Walk(id, head string) *Walk {
	w := &Walk{ID: id, agent: a, chain: client.NewChain[*Acked]()}
	w.chain.Reset(wire.Tip{Head: head, State: "init"})
	return w
}

// longOpenStep opens a session with the highest budget, as the SDK does.
func longOpenStep(region, id string) Step {
	step := OpenStep(region, id)
	step.Data["tier"] = "mega"
	return step
}

// Open opens a session.
func (a *Agent) Open(ctx context.Context, id string) (*Walk, error) {
	acked, err := a.Submit(ctx, longOpenStep(a.Known.Region, id))
	if err != nil {
		return nil, fmt.Errorf("open session %s: %w", id, err)
	}
	return a.Walk(id, acked.Receipt.Head), nil
}

// OpenAll opens several sessions in one request.
func (a *Agent) OpenAll(ctx context.Context, ids []string) ([]*Walk, error) {
	steps := make([]Step, len(ids))
	for i, id := range ids {
		steps[i] = longOpenStep(a.Known.Region, id)
	}

	acked, err := a.SubmitAll(ctx, steps)
	if err != nil {
		return nil, fmt.Errorf("open %d sessions: %w", len(ids), err)
	}

	walks := make([]*Walk, len(ids))
	for i, id := range ids {
		walks[i] = a.Walk(id, acked[i].Receipt.Head)
	}
	return walks, nil
}

// Nodes returns the number of nodes in the session.
func (w *Walk) Nodes() int64 { return int64(w.steps) + 1 }

// Step continues the session by one step.
func (w *Walk) Step(ctx context.Context) (Acked, error) {
	acked, err := StepAll(ctx, 1, w)
	if err != nil {
		return Acked{}, err
	}
	return acked[0], nil
}

// StepAll continues every session by a number of steps, in one request of the first session's agent.
func StepAll(ctx context.Context, steps int, walks ...*Walk) ([]Acked, error) {
	a := walks[0].agent
	a.Record.sending(steps * len(walks))
	defer a.Record.sending(-steps * len(walks))

	acked, err := Continue(ctx, steps, walks, func(envelopes [][]byte) ([]wire.ProofResult, error) {
		return untilDecided(ctx, func() ([]wire.ProofResult, error) {
			if len(envelopes) > 1 {
				return a.Client.SubmitAll(ctx, envelopes)
			}
			r, err := a.Client.Submit(ctx, envelopes[0])
			return []wire.ProofResult{{Receipt: r}}, err
		})
	})

	a.Record.Add(acked...)
	return acked, err
}

// repeatPause is the time before undecided steps are sent again.
const repeatPause = 50 * time.Millisecond

// Continue signs a number of steps for every session, and sends them in one request. It repeats the envelopes that stay
// undecided. It fails unless every step is accepted and [CheckGated] agrees. send returns one result for each envelope.
func Continue(
	ctx context.Context, steps int, walks []*Walk, send func(envelopes [][]byte) ([]wire.ProofResult, error),
) ([]Acked, error) {
	acked := make([]Acked, steps*len(walks))
	sent := time.Now()
	for i := range acked {
		acked[i].Sent = sent
		if err := walks[i/steps].sign(&acked[i]); err != nil {
			return nil, err
		}
	}

	for round := 0; ; round++ {
		var envelopes [][]byte
		for _, w := range walks {
			for _, l := range w.chain.Pending() {
				envelopes = append(envelopes, l.Submission)
			}
		}

		if len(envelopes) == 0 {
			return acked, nil
		}
		if round > 0 {
			if err := periodic.Sleep(ctx, repeatPause); err != nil {
				return nil, err
			}
		}

		results, err := send(envelopes)
		if err != nil {
			return nil, fmt.Errorf("continue session %s: %w", walks[0].ID, err)
		}

		for _, w := range walks {
			n := len(w.chain.Pending())
			if err := w.take(results[:n]); err != nil {
				return nil, fmt.Errorf("a step of session %s: %w", w.ID, err)
			}
			results = results[n:]
		}
	}
}

// sign signs the next step, which will be acknowledged in a.
func (w *Walk) sign(a *Acked) error {
	step := CallStep
	if w.Calls != nil {
		step = w.Calls.Step
	}

	p, err := step(w.ID, w.steps, "").payload()
	if err != nil {
		return err
	}

	w.steps++
	a.signer = w.agent.Signer.Key
	_, err = w.chain.Sign(client.Step[*Acked]{ID: a, Payload: p}, func(p *client.Payload) (*client.Proof, error) {
		proof, err := w.agent.complete(p, "")
		if err == nil {
			a.Envelope = proof.Envelope
		}
		return proof, err
	})

	return err
}

// take settles the pending steps. A real client would wait or sign again after some refusals, but a test must notice
// them.
func (w *Walk) take(results []wire.ProofResult) error {
	now := time.Now()
	for _, s := range w.chain.Settle(results, now) {
		temporary := s.Problem != nil && s.Problem.Temporary()
		switch {
		case s.Status == client.Undecided && (s.Inherited || temporary):
			continue
		case s.Err() != nil:
			return s.Err()
		case s.Status != client.Recorded:
			return errors.New("its receipt names no entry, or another proof")
		}

		if err := CheckGated(&s.Receipt.Details); err != nil {
			return err
		}

		s.ID.Receipt = *s.Receipt
		s.ID.At = now
	}

	return nil
}
