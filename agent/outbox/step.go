package outbox

import (
	"crypto/rand"
	"encoding/json"
	"slices"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/wire"
)

// States of a session in the ledger.
const (
	StateComputing  = "computing"
	StateSuspended  = "suspended"
	StateTerminated = "terminated"
)

// StepData is payload.data of a transition, with its attachments.
type StepData struct {
	To           string           `json:"to"`
	Reason       string           `json:"reason,omitempty"`
	Tool         string           `json:"tool,omitempty"`
	Input        json.RawMessage  `json:"input,omitempty"`
	Directories  json.RawMessage  `json:"directories,omitempty"`
	Effects      []effect.Effect  `json:"effects,omitzero"` // nil if the step is not a tool call
	Targets      effect.Targets   `json:"targets,omitzero"`
	Cleared      []string         `json:"cleared,omitempty"`      // ids of the conditions that were false
	Amounts      map[string]int64 `json:"amounts,omitempty"`      // in millionths, by argument
	Conversation string           `json:"conversation,omitempty"` // keyed tag
	Request      json.RawMessage  `json:"request,omitempty"`      // digest of a call that requires approval
	Approval     string           `json:"approval,omitempty"`
	Meta         wire.CallMeta    `json:"meta,omitzero"`
	Spent        *budget.Amount   `json:"spent,omitempty"` // by a model call

	Attachments []attachment.Attachment `json:"attachments,omitempty"` // not part of the payload; see [StepData.Attach]
}

// Attach adds an erasable attachment to the step, and returns its digest. It returns nil if the text is empty or too
// long.
func (data *StepData) Attach(text string) json.RawMessage {
	attachment := attachment.Attachment{Text: text}
	_, _ = rand.Read(attachment.Salt[:]) // it never fails
	return data.AttachSalted(attachment)
}

// AttachSalted is [StepData.Attach] for a text that has its salt.
func (data *StepData) AttachSalted(attachment attachment.Attachment) json.RawMessage {
	digest, err := attachment.Digest()
	if err != nil {
		return nil
	}
	data.Attachments = append(slices.Clip(data.Attachments), attachment)
	return digest.AppendCanonical(nil)
}

// Find returns the attachments whose digests are in some fields of the step.
func (data *StepData) Find(fields ...json.RawMessage) (found []attachment.Attachment) {
	for _, field := range fields {
		digest, _ := pci.Parse(field, pci.Limits{}) // a missing field names no attachment
		if text := attachment.Find(data.Attachments, digest); text != nil {
			found = append(found, *text)
		}
	}
	return found
}

// Step encodes the data for the outbox.
func (data *StepData) Step() store.Step {
	payload := *data
	payload.Attachments = nil
	return store.Step{
		To:          data.To,
		Data:        homefile.Marshal(&payload),
		Attachments: slices.Clip(data.Attachments),
		Spent:       data.Spent,
	}
}

// ClosingStep returns the step that ends a session in the ledger. The turn may be nil.
func ClosingStep(turn *store.Turn) store.Step {
	data := StepData{To: StateTerminated}
	if turn != nil {
		data.Input = homefile.Marshal(map[string]int{
			"denied": turn.Denied, "withheld": turn.Withheld, "failed": turn.Failed, "unknown": turn.Unknown,
		})
	}
	return data.Step()
}

// notRunStep returns the step that ends the session of a [store.ItemInDoubt], if the region has accepted its call.
func notRunStep(denial store.Step) store.Step {
	original, _ := pci.Parse(denial.Data, pci.Limits{}) // an error loses only the log reference and the time
	originalMeta := wire.ReadCallMeta(original)

	meta := wire.CallMeta{Log: originalMeta.Log, At: originalMeta.At, Result: store.ResultBlocked}
	return (&StepData{To: StateTerminated, Meta: meta}).Step()
}

// ranAnywayStep returns a step that records the result in an item as a call of its own; see [store.Item.Effects].
func ranAnywayStep(item *store.Item) store.Step {
	original, _ := pci.Parse(item.Step.Data, pci.Limits{}) // an error loses only the meta
	meta := wire.ReadCallMeta(original)
	meta.Verdict = wire.VerdictNotEnforced

	// An erasure of the call's conversation would not find this step, so it gets no attachments.
	data := StepData{
		To:      StateSuspended,
		Reason:  "a call ran before the region denied it",
		Tool:    item.Tool,
		Effects: item.Effects,
		Meta:    meta,
	}
	return data.Step()
}

// callResult is the result of a call, which the next step of its session reports.
type callResult struct {
	Result string `json:"result"`           // done, failed, or "" if nobody has reported either
	Flawed bool   `json:"flawed,omitempty"` // a model response is truncated, or has invalid tool arguments
}

// observedFlawed is what the NTU of a session observes for a flawed model response.
const observedFlawed = 0.5

// parseCallResult returns the result in the data of a step. It is zero unless the call has completed or failed.
func parseCallResult(data pci.Value) callResult {
	meta := wire.ReadCallMeta(data)
	switch meta.Result {
	case store.ResultFailed:
		return callResult{Result: meta.Result}
	case store.ResultDone:
		replied := meta.Inference != nil && meta.Inference.ModelResponse != nil
		isFlawed := replied && (meta.Inference.Truncated || meta.Inference.BadArguments)
		return callResult{Result: meta.Result, Flawed: isFlawed}
	default:
		return callResult{}
	}
}

// ResultNone is the result of a call that was not allowed to run.
const ResultNone = "none"

// ResultIn returns the result of a call according to its step's metadata, or "" if that has none.
func ResultIn(meta *wire.CallMeta) string {
	stopped := meta.Verdict == wire.VerdictDenied || meta.Verdict == wire.VerdictWithheld
	if meta.Result == "" && stopped {
		return ResultNone
	}
	return meta.Result
}
