package wire

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// Values of [CallMeta.Verdict].
const (
	VerdictDenied      = outcome.VerdictDenied   // the call violated a rule and did not run
	VerdictWithheld    = outcome.VerdictWithheld // not run, without a penalty: an error, a limit, or a local rule
	VerdictNotEnforced = "not enforced"          // the call violated a rule but ran anyway
	VerdictPrompted    = "prompted"              // the agent CLI asks its user, and has reported no answer
)

// CallMeta is the data.meta object of a step that records a tool call or model call. Ledgers retain it forever, so
// fields are never renamed or redefined. The region does not verify any of these values. The fields are documented in
// docs/spec/protocol.md, under "The record of a call".
type CallMeta struct {
	Description string `json:"description,omitempty"`
	Record      string `json:"record,omitempty"` // format of data.input: "full", or "digest" with an optional reason

	// Who made the call, and where.
	At             string `json:"at,omitempty"`
	Event          string `json:"event,omitempty"`
	Call           string `json:"call,omitempty"`
	CLI            string `json:"cli,omitempty"`
	CLIVersion     string `json:"cli_version,omitempty"`
	CLISession     string `json:"cli_session,omitempty"`
	Subagent       string `json:"subagent,omitempty"`
	SubagentType   string `json:"subagent_type,omitempty"`
	PermissionMode string `json:"permission_mode,omitempty"`
	Person         string `json:"person,omitempty"`
	Host           string `json:"host,omitempty"`
	Dir            string `json:"dir,omitempty"` // keyed digest
	Log            LogRef `json:"log,omitzero"`

	// The digests of two erasable attachments: a [Conversation], and the call's idempotency key.
	Conversation json.RawMessage `json:"conversation,omitempty"`
	Key          json.RawMessage `json:"key,omitempty"`

	// The decision made on the agent's machine.
	EvaluatedBy string             `json:"evaluated_by,omitempty"` // hash of a constitution
	Mode        string             `json:"mode,omitempty"`
	Declared    *DeclaredTool      `json:"declared,omitempty"`
	Definition  string             `json:"definition,omitempty"`
	Second      *SecondIntegration `json:"second_integration,omitempty"`
	Verdict     string             `json:"verdict,omitempty"`
	Rule        string             `json:"rule,omitempty"`
	Fault       string             `json:"fault,omitempty"`
	Awaits      string             `json:"awaits,omitempty"`

	// The outcome of the call.
	Result       string          `json:"result,omitempty"`
	TookMillis   int64           `json:"took_ms,omitempty"`
	Wasted       string          `json:"wasted,omitempty"`
	InputChanged bool            `json:"input_changed,omitempty"`
	Output       json.RawMessage `json:"output,omitempty"`

	// Set only for model calls.
	Inference *ModelMeta      `json:"inference,omitempty"`
	Request   json.RawMessage `json:"request,omitempty"` // digest of an attachment, in a full record
	Response  string          `json:"response,omitempty"`
	Receipt   json.RawMessage `json:"receipt,omitempty"`
	Audit     *Audit          `json:"audit,omitempty"`

	// Set only in the placeholder for a record that the region did not accept.
	StandIn  bool   `json:"stand_in,omitempty"`
	Approval string `json:"approval,omitempty"`
}

// Conversation is the attachment in meta.conversation. It is the sender's claim.
type Conversation struct {
	Name    string          `json:"name,omitempty"`    // chosen by the application; see [HashedName]
	Context json.RawMessage `json:"context,omitempty"` // facts from the application, with secrets masked
}

// HashedName returns the replacement for a conversation's name that looks like a secret, which a node would refuse to
// store.
func HashedName(name string) string {
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("hashed-%x", sum[:12])
}

// LogRef identifies a call's line in its machine's local log.
type LogRef struct {
	ID     string `json:"id"`
	Digest string `json:"digest"`
}

// DeclaredTool summarizes a tool declaration.
type DeclaredTool struct {
	Does   string `json:"does"`
	Digest string `json:"digest"`
}

// SecondIntegration is the result from another integration that evaluated the same call.
type SecondIntegration struct {
	Event   string          `json:"event"`
	Effects []effect.Effect `json:"effects"`
}

// ModelMeta is the meta.inference object.
type ModelMeta struct {
	Inference
	*ModelResponse // nil until the response has ended
}

// ReadCallMeta decodes the meta object in a step's payload.data. It never fails: because any agent can write meta, a
// field of the wrong type is treated as missing and does not affect other fields.
func ReadCallMeta(data pci.Value) CallMeta { return CallMetaOf(data.At("meta")) }

// CallMetaOf is like [ReadCallMeta] but takes the value of data.meta.
func CallMetaOf(value pci.Value) CallMeta {
	const usualFields = 32
	var meta CallMeta
	for _, field := range value.AppendFields(make([]pci.Field, 0, usualFields)) {
		if field.Value.Kind() == pci.StringKind {
			meta.setStringField(field.Name, field.Value.String())
		} else {
			meta.setNonStringField(field.Name, field.Value)
		}
	}
	return meta
}

// setStringField sets the field with a JSON name, if it is a string field. It avoids reflection, because a node reads
// the meta of each entry for its index.
func (m *CallMeta) setStringField(name, value string) {
	switch name {
	case "description":
		m.Description = value
	case "record":
		m.Record = value
	case "at":
		m.At = value
	case "event":
		m.Event = value
	case "call":
		m.Call = value
	case "cli":
		m.CLI = value
	case "cli_version":
		m.CLIVersion = value
	case "cli_session":
		m.CLISession = value
	case "subagent":
		m.Subagent = value
	case "subagent_type":
		m.SubagentType = value
	case "permission_mode":
		m.PermissionMode = value
	case "person":
		m.Person = value
	case "host":
		m.Host = value
	case "dir":
		m.Dir = value
	case "evaluated_by":
		m.EvaluatedBy = value
	case "mode":
		m.Mode = value
	case "definition":
		m.Definition = value
	case "verdict":
		m.Verdict = value
	case "rule":
		m.Rule = value
	case "fault":
		m.Fault = value
	case "awaits":
		m.Awaits = value
	case "result":
		m.Result = value
	case "wasted":
		m.Wasted = value
	case "response":
		m.Response = value
	case "approval":
		m.Approval = value
	}
}

// setNonStringField sets the field with a JSON name from a value that is not a string. It ignores unknown names.
func (m *CallMeta) setNonStringField(name string, value pci.Value) {
	switch name {
	case "log":
		m.Log = LogRef{ID: value.At("id").String(), Digest: value.At("digest").String()}
	case "declared":
		m.Declared = decodeObject[DeclaredTool](value)
	case "second_integration":
		m.Second = decodeObject[SecondIntegration](value)
	case "took_ms":
		m.TookMillis, _ = value.Int64()
	case "input_changed":
		m.InputChanged = value.Bool()
	case "output":
		m.Output = value.AppendCanonical(nil)
	case "conversation":
		m.Conversation = value.AppendCanonical(nil)
	case "key":
		m.Key = value.AppendCanonical(nil)
	case "inference":
		m.Inference = readModelMeta(value)
	case "request":
		m.Request = value.AppendCanonical(nil)
	case "receipt":
		m.Receipt = value.AppendCanonical(nil)
	case "audit":
		m.Audit = decodeObject[Audit](value)
	case "stand_in":
		m.StandIn = value.Bool()
	}
}

// readModelMeta decodes meta.inference, or returns nil if that is not an object.
func readModelMeta(value pci.Value) *ModelMeta {
	if value.Kind() != pci.ObjectKind {
		return nil
	}

	// Unmarshal skips a field of the wrong type, and decodes the others.
	model := ModelMeta{ModelResponse: &ModelResponse{}}
	_ = json.Unmarshal(value.AppendCanonical(nil), &model)

	// Only the step that ends the call has a duration, and with it a response.
	if _, endsCall := value.Get("took_ms"); !endsCall {
		model.ModelResponse = nil
		return &model
	}

	// A cost that is no number is unknown, not zero. One that is too large for an integer must not be zero either.
	const costMax = 1 << 53
	model.Cost = nil
	if cost, isNumber := value.At("cost").Float64(); isNumber {
		model.Cost = new(int64(min(max(cost, 0), costMax)))
	}
	return &model
}

// decodeObject returns nil unless the value is an object of the right form.
func decodeObject[T any](value pci.Value) *T {
	var decoded T
	if value.Kind() != pci.ObjectKind || json.Unmarshal(value.AppendCanonical(nil), &decoded) != nil {
		return nil
	}
	return &decoded
}
