package modelcall

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// After records the outcome of a request durably. It does so even if the context has ended, as it has if the client
// went away. It writes its error to the log.
func (m *Meter) After(ctx context.Context, ticket *Ticket, response Response) error {
	facts := ticket.request.countUsage(&response)
	facts.TookMillis = time.Since(ticket.began).Milliseconds()
	if !response.FirstToken.IsZero() {
		facts.FirstTokenMillis = new(response.FirstToken.Sub(ticket.began).Milliseconds())
	}
	defer m.reservations.settle(ticket.ID, *spentBy(facts))

	current, err := m.home.Current()
	if err != nil {
		return err
	}

	recorder := record.New(current)
	event := &policy.Call{Agent: ticket.request.Agent, Session: ticket.request.Session, Tool: effect.ModelTool}
	return recorder.RunLogged(context.WithoutCancel(ctx), event, func(ctx context.Context) error {
		result := ticket.describe(current, &response, facts)
		err := current.Store.Update(ctx, func(tx *store.Tx) error {
			// The reservation ends at the moment when the sums have the response, so no request counts both or neither.
			tx.AfterCommit(func() { m.reservations.release(ticket.ID) })
			return result.recordCall(tx, recorder, ticket.pending)
		})
		if err != nil {
			return err
		}
		return current.Outbox().SubmitNow(ctx)
	})
}

// outcome is the outcome of a request, in the form in which it is recorded.
type outcome struct {
	facts   *wire.ModelResponse
	result  string
	failure string

	request, response record.Text
	receipt           string // a peer's, or ""
}

// describe computes the digests of a request and its response. It adds that of the request to the pending call.
func (t *Ticket) describe(current *homedir.Home, response *Response, facts *wire.ModelResponse) *outcome {
	// If the request has a memory, the response may repeat it.
	private := current.Config.Record == settings.RecordFull && redact.MentionsMemory(string(t.request.Body))

	result := &outcome{
		facts:    facts,
		result:   response.result(),
		failure:  format.Truncate(secret.Mask(response.Error), store.ErrorMax),
		response: textOf(current, response.Body, private),
	}
	if t.digest == nil {
		result.request = textOf(current, t.request.Body, private)
		t.setDigest(result.request.Digest)
	}
	facts.Request = *t.digest
	facts.Response = result.response.Digest

	// One submission must have room for all three attachments.
	receiptSize := len(pci.AppendString(nil, string(response.Receipt)))
	if receiptSize <= receiptEscapedMax {
		result.receipt = string(response.Receipt)
		if receiptSize > receiptEscapedMax-2*len(result.request.Full) {
			result.request = record.Text{Obstacle: policy.ObstacleSize}
		}
	}
	return result
}

// result returns the result for the log. After an interruption, the provider may have completed the response.
func (a *Response) result() string {
	switch {
	case a.Error != "":
		return store.ResultFailed
	case a.Interrupted:
		return store.ResultReturned
	default:
		return store.ResultDone
	}
}

// receiptEscapedMax limits a receipt as a string of canonical JSON. Otherwise a peer could make the proof of its
// response too long to submit.
const receiptEscapedMax = 160 << 10

// textOf is like [record.NewText], but also takes a stream of events.
func textOf(current *homedir.Home, text []byte, private bool) record.Text {
	kept := record.Text{Digest: current.SaltedDigest(text)}
	if current.Config.Record != settings.RecordFull {
		return kept
	}

	fits := len(text) <= policy.RecordedBytesMax
	if fits && secret.KindInJSON(text) != "" {
		kept.Obstacle = policy.ObstacleSecret
		return kept
	}

	// A stream of events is not JSON, so it is recorded as one string.
	if fits && !json.Valid(text) {
		text = homefile.Encode(string(text))
	}

	full := record.NewText(current.Settings, text, private)
	full.Digest = kept.Digest
	return full
}

// stepData returns the data of the step with the response.
func (o *outcome) stepData(pending *record.Pending) *outbox.StepData {
	data := pending.FinalStepData()
	data.Spent = spentBy(o.facts)
	data.Meta.TookMillis = o.facts.TookMillis
	data.Meta.Inference = &wire.ModelMeta{Inference: *pending.Model, ModelResponse: o.facts}
	data.Meta.Response = record.ResponseDigest(o.facts)
	data.Meta.Output = data.Attach(o.response.Full)
	data.Meta.Receipt = data.Attach(o.receipt)

	// The request is not data.input, because the leader would take a conversation for the arguments of a tool.
	data.Meta.Request = data.Attach(o.request.Full)
	data.Meta.Record = record.DigestRecordNote(o.request.Obstacle)
	if data.Meta.Request != nil {
		data.Meta.Record = settings.RecordFull
	}
	record.NoteOutputObstacle(&data.Meta, o.response.Obstacle)

	data.Meta.Result = o.result
	return data
}

// recordCall records a model call. The monitor does not see it, because it looks for loops of tools.
func (o *outcome) recordCall(tx *store.Tx, recorder *record.Recorder, pending *record.Pending) error {
	data := o.stepData(pending)
	line := &store.LogLine{Result: data.Meta.Result, Millis: o.facts.TookMillis, Response: o.facts, Failure: o.failure}
	return recorder.Complete(tx, pending, line, data.Step())
}

// Recover records the requests that a killed gateway left without a response. They count as interrupted, and as if they
// had used all that they could. A service calls it before its gateway starts.
func Recover(ctx context.Context, home *homedir.Home) error {
	recorder := record.New(home)
	err := home.Store.Update(ctx, func(tx *store.Tx) error {
		for _, pending := range record.PendingModelCalls(tx) {
			if pending.Model == nil || pending.Lost == nil { // another program wrote it
				continue
			}

			const failure = "the service stopped before the response was complete"
			lost := &outcome{facts: pending.Lost, result: store.ResultReturned, failure: failure}
			if err := lost.recordCall(tx, recorder, pending); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("failed to record model calls left over from the previous run of the service: %w", err)
	}
	return nil
}
