package approval

import (
	"encoding/json"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/go/client"
)

// SentInput says in which form the region receives the input of a request. The zero value is a private input.
type SentInput struct {
	Attached    bool   `json:"attached,omitempty"`
	Masked      bool   `json:"masked,omitempty"`
	Directories string `json:"folders,omitempty"` // canonical JSON, or ""
}

// Bind replaces the key, the input and the directories in a first step by those of its identified request. They are the
// same in every attempt and on every instance, because the region compares their digests with those of an approval or
// an earlier attempt. A private input stays as it is.
func (req *Request) Bind(data *outbox.StepData) {
	if req.Key != "" {
		data.Attachments = data.Find(data.Meta.Conversation)
		data.Meta.Key = data.AttachSalted(client.DeriveSalt(req.seed, req.Key))
	}
	if !req.Sent.Attached {
		return
	}

	input := json.RawMessage(req.Input.Canonical())
	if req.Input.Kind() == pci.ObjectKind {
		input = req.signedArguments()
	}
	if req.Sent.Masked {
		input = policy.MaskInput(req.Tool, parseOrNull(input))
	}

	data.Attachments = data.Find(data.Meta.Conversation, data.Meta.Key)
	data.Input = data.AttachSalted(client.DeriveSalt(req.seed, parseOrNull(input).Canonical()))
	data.Directories = data.AttachSalted(client.DeriveSalt(req.seed, req.Sent.Directories))
}

// Bound returns [attachment.BoundFields] of the request's call, and the working directory in them, which may be "".
func (req *Request) Bound() (fields, dir string) {
	data := outbox.StepData{Tool: req.Tool}
	req.Bind(&data)
	data.Attachments = nil

	fields = attachment.BoundFields(parseOrNull(homefile.Marshal(&data)))
	return fields, parseOrNull([]byte(req.Sent.Directories)).At("dir").String()
}

// parseOrNull parses JSON that this program has written. Anything else gives null.
func parseOrNull(text []byte) pci.Value {
	value, _ := pci.Parse(text, pci.Limits{BytesMax: redact.InputBytesMax, DepthMax: redact.InputDepthMax})
	return value
}
