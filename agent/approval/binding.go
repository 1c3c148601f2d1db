package approval

import (
	"encoding/json"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// SentInput says in which form the region receives the input of a request. The zero value is a private input.
type SentInput struct {
	Attached    bool   `json:"attached,omitempty"`
	Masked      bool   `json:"masked,omitempty"`
	Directories string `json:"directories,omitempty"` // canonical JSON, or ""
}

// Bind replaces the idempotency key, the input and the directories in a call's first step with those of the request,
// which must be identified. It derives their salts from the request, so that the digests are the same in every attempt
// and on every instance: the region compares them with those of an approval or an earlier attempt.
func (req *Request) Bind(data *outbox.StepData) {
	if req.Key != "" {
		data.Attachments = data.Find(data.Meta.Conversation)
		data.Meta.Key = data.AttachSalted(client.DeriveSalt(req.seed, req.Key))
	}

	// The region does not receive a private input, so that stays as it is.
	if !req.Sent.Attached {
		return
	}

	input := json.RawMessage(req.Input.Canonical())
	if req.Input.Kind() == pci.ObjectKind {
		input = req.signedArguments()
	}
	if req.Sent.Masked {
		input = policy.MaskInput(req.Tool, parseOrNull(input), req.Effects)
	}

	// Drop the attachments that are being replaced.
	data.Attachments = data.Find(data.Meta.Conversation, data.Meta.Key)
	data.Input = data.AttachSalted(client.DeriveSalt(req.seed, parseOrNull(input).Canonical()))
	data.Directories = data.AttachSalted(client.DeriveSalt(req.seed, req.Sent.Directories))
}

// LinkKeyOf returns the link key that all calls with the same tool and arguments share.
func LinkKeyOf(call *policy.Call) string { return wire.LinkKeyPrefix + call.ContentDigest("") }

// BindRandomKey puts a new link key into the first step of an attempt. No other call has that key, so the region need
// not see the step before the call runs.
func (m *Manager) BindRandomKey(att *record.Attempt) {
	request := m.NewRequest(att)
	request.Key = wire.LinkKeyPrefix + store.NewID()
	request.Input = att.Call.KeyedInput()
	m.Identify(request)

	request.Bind(&att.Pending.Data)
	att.Pending.Payment.Key = request.Key
}

// BoundFields returns the fields of the call that an approval is bound to ([attachment.BoundFields]), and the working
// directory in them, which may be "".
func (req *Request) BoundFields() (fields, dir string) {
	data := outbox.StepData{Tool: req.Tool}
	req.Bind(&data)
	data.Attachments = nil

	fields = attachment.BoundFields(parseOrNull(homefile.Marshal(&data)))
	return fields, parseOrNull([]byte(req.Sent.Directories)).At("dir").String()
}

// parseOrNull parses JSON that this program has written. It returns null if the text is invalid or too large.
func parseOrNull(text []byte) pci.Value {
	value, _ := pci.Parse(text, pci.Limits{BytesMax: redact.InputBytesMax, DepthMax: redact.InputDepthMax})
	return value
}
