package wire

import (
	"encoding/json"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
)

// Values of [CallMeta.Verdict].
const (
	VerdictDenied      = "denied"       // a rule is against the call, and it did not run
	VerdictWithheld    = "withheld"     // it did not run, and that costs no reputation: a fault, a limit, a local rule
	VerdictNotEnforced = "not enforced" // a rule is against the call, but it ran
)

// CallMeta is data.meta in the steps that record a call of a tool or a model. Ledgers keep it forever, so a field
// never changes its name or its meaning. The region checks none of these claims. docs/reference/protocol.md explains
// each field, under "The record of a call".
type CallMeta struct {
	Description string `json:"description,omitempty"`
	Record      string `json:"record,omitempty"` // form of data.input: "full", or "digest" and perhaps why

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
	Dir            string `json:"folder,omitempty"` // keyed digest
	Log            LogRef `json:"log,omitzero"`

	// How the agent's machine decided.
	EvaluatedBy string             `json:"judged_by,omitempty"` // hash of a constitution
	Mode        string             `json:"mode,omitempty"`
	Declared    *DeclaredTool      `json:"declared,omitempty"`
	Definition  string             `json:"definition,omitempty"`
	Second      *SecondIntegration `json:"second_integration,omitempty"`
	Verdict     string             `json:"verdict,omitempty"`
	Rule        string             `json:"rule,omitempty"`
	Fault       string             `json:"fault,omitempty"`
	Awaits      string             `json:"awaits,omitempty"`

	// What came of the call.
	Result       string          `json:"result,omitempty"`
	TookMillis   int64           `json:"took_ms,omitempty"`
	Wasted       string          `json:"wasted,omitempty"`
	InputChanged bool            `json:"input_changed,omitempty"`
	Output       json.RawMessage `json:"output,omitempty"`

	// Only for models.
	Inference *ModelMeta      `json:"inference,omitempty"`
	Request   json.RawMessage `json:"request,omitempty"` // digest of an attachment, in a full record
	Response  string          `json:"answer,omitempty"`
	Receipt   json.RawMessage `json:"receipt,omitempty"`
	Audit     *Audit          `json:"audit,omitempty"`

	// Only in the stand-in for a record that the region did not take.
	StandIn  bool   `json:"stand_in,omitempty"`
	Approval string `json:"approval,omitempty"`
}

// LogRef names the line of a call in the log of its machine.
type LogRef struct {
	ID     string `json:"id"`
	Digest string `json:"digest"`
}

// DeclaredTool sums up the declaration of a tool.
type DeclaredTool struct {
	Does   string `json:"does"`
	Digest string `json:"digest"`
}

// SecondIntegration is what another integration found when it evaluated the same call.
type SecondIntegration struct {
	Event   string          `json:"event"`
	Effects []effect.Effect `json:"effects"`
}

// ModelMeta is meta.inference.
type ModelMeta struct {
	Inference
	*ModelResponse // nil until the response has ended
}

// ReadCallMeta reads the meta in the payload.data of a step. It never fails: any agent can write meta, so a field of
// the wrong type counts as missing, and spoils no other field.
func ReadCallMeta(data pci.Value) CallMeta { return CallMetaOf(data.At("meta")) }

// CallMetaOf is [ReadCallMeta] for the value of data.meta.
func CallMetaOf(value pci.Value) CallMeta {
	const usualFields = 32
	var meta CallMeta
	for _, field := range value.AppendFields(make([]pci.Field, 0, usualFields)) {
		if field.Value.Kind() == pci.StringKind {
			meta.setString(field.Name, field.Value.String())
		} else {
			meta.setOther(field.Name, field.Value)
		}
	}
	return meta
}

// setString avoids reflection, because a node reads the meta of each entry for its index.
func (m *CallMeta) setString(name, value string) {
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
	case "folder":
		m.Dir = value
	case "judged_by":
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
	case "answer":
		m.Response = value
	case "approval":
		m.Approval = value
	}
}

func (m *CallMeta) setOther(name string, value pci.Value) {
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

func readModelMeta(value pci.Value) *ModelMeta {
	if value.Kind() != pci.ObjectKind {
		return nil
	}

	// Unmarshal skips a field of the wrong type, and decodes the others.
	model := ModelMeta{ModelResponse: &ModelResponse{}}
	_ = json.Unmarshal(value.AppendCanonical(nil), &model)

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
