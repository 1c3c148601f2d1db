package api

import "github.com/invopop/jsonschema"

// forms has the types of JSON that other packages encode and decode by hand.
var forms = map[form]any{
	"envelope":    envelope{},
	"submission":  submission{},
	"attachments": attachmentList{},
	"bundle":      bundle{},
	"packed":      packedReceipt(""),
}

type packedReceipt string

func (packedReceipt) JSONSchema() *jsonschema.Schema {
	return &jsonschema.Schema{
		Type:            "string",
		ContentEncoding: "base64",
		Description:     "The values of a receipt without their names, only on request (docs/reference/http.md).",
	}
}

// payloadRef stands for the schema Payload of [payloadSchemas].
type payloadRef struct{}

// envelope is a signed proof (docs/spec/envelope.md).
type envelope struct {
	Version    string `json:"version" jsonschema:"enum=1.0.0"`
	EnvelopeID string `json:"envelope_id" jsonschema:"format=uuid"`
	Timestamp  string `json:"timestamp" jsonschema:"format=date-time" jsonschema_description:"in UTC, with at most 6 decimals"`
	Nonce      string `json:"nonce" jsonschema:"pattern=^[0-9a-f]{64}$"`
	Sender     struct {
		AgentType string `json:"agent_type" jsonschema:"enum=PAT,enum=SAT"`
		AgentID   string `json:"agent_id" jsonschema:"maxLength=256"`
		PublicKey string `json:"public_key" jsonschema:"pattern=^[0-9a-f]{64}$"`
	} `json:"sender"`
	Payload  payloadRef `json:"payload"`
	Metadata struct {
		IhsanScore float64 `json:"ihsan_score" jsonschema:"minimum=0,maximum=1" jsonschema_description:"send 1. A lower claim can only cause a denial"`
		SNRScore   float64 `json:"snr_score" jsonschema:"minimum=0,maximum=1" jsonschema_description:"send 1. A tool call with less than 0.95 requires approval"`
		Urgency    string  `json:"urgency" jsonschema:"enum=REAL_TIME,enum=BATCH"`
	} `json:"metadata"`
	Signature struct {
		Algorithm    string   `json:"algorithm" jsonschema:"enum=ed25519"`
		Value        string   `json:"value" jsonschema:"pattern=^[0-9a-f]{128}$"`
		SignedFields []string `json:"signed_fields" jsonschema_description:"version, envelope_id, timestamp, nonce, sender, payload, metadata"`
	} `json:"signature"`
}

// submission is an envelope with the attachments for the digests in it.
type submission struct {
	Proof       envelope           `json:"proof"`
	Attachments []saltedAttachment `json:"attachments"`
}

type attachmentList struct {
	Attachments []saltedAttachment `json:"attachments" jsonschema_description:"empty if the proof had none, or if they were erased"`
}

// saltedAttachment is an attachment of a proof (docs/spec/envelope.md).
type saltedAttachment struct {
	Salt string `json:"salt" jsonschema:"pattern=^[0-9a-f]{64}$"`
	Text string `json:"text"`
}

// bundle proves an entry of the ledger offline (docs/spec/protocol.md).
type bundle struct {
	Format       int              `json:"format" jsonschema:"enum=2"`
	Certificate  string           `json:"certificate" jsonschema_description:"a signed note that covers the entry"`
	Anchors      []map[string]any `json:"anchors,omitempty" jsonschema_description:"with wait=root: the entry and inclusion of each anchor, from the root down. The certificate is then the root's"`
	Documents    []map[string]any `json:"documents" jsonschema_description:"how earlier federation documents led to the one that the certificate names"`
	Constitution map[string]any   `json:"constitution,omitempty" jsonschema_description:"the constitution that the call's proof names"`
	Entry        map[string]any   `json:"entry"`
	Inclusion    struct {
		Index int64    `json:"index"`
		Path  []string `json:"path"`
	} `json:"inclusion" jsonschema_description:"the audit path from the entry to the attested root (RFC 6962)"`
	Approval map[string]any `json:"approval,omitempty" jsonschema_description:"the entry and inclusion of the approval.grant that the proof used"`
	Result   map[string]any `json:"result,omitempty" jsonschema_description:"the entry and inclusion of the step that ended the proof's tool call"`
	State    *struct {
		Chunk  string   `json:"chunk" jsonschema_description:"base64"`
		Path   []string `json:"path"`
		Record string   `json:"record" jsonschema_description:"base64"`
		Rest   string   `json:"rest"`
		Root   string   `json:"root"`
	} `json:"state,omitempty" jsonschema_description:"proves the session's state after the entry, and that no later entry changed it"`
	Attachments []saltedAttachment `json:"attachments,omitempty" jsonschema_description:"beside the proof"`
}
