package approval

import (
	"encoding/hex"
	"encoding/json"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/wire"
)

// ReadableMax is the size limit, in bytes, of a call that a person can be expected to read and approve.
const ReadableMax = attachment.TextBytesMax

// Manager manages the requests and approvals of a home. It uses one snapshot of the home's settings, and is safe for
// concurrent use.
type Manager struct {
	settings *settings.Settings
	store    *store.Store
	outbox   *outbox.Outbox
}

// NewManager returns the manager of a home. It keeps nothing in memory.
func NewManager(home *homedir.Home) *Manager {
	return &Manager{settings: home.Settings, store: home.Store, outbox: home.Outbox()}
}

// Request is a call that needs a person's approval before it runs.
type Request struct {
	ID   string `json:"id"`   // prefix of Call, for display
	Call string `json:"call"` // the call ID, which the approver signs; see [Manager.Identify]

	// The call ID covers these fields.
	AgentID      string          `json:"agent_id"`
	Conversation string          `json:"conversation,omitempty"` // see [policy.Owner.Approvals]
	User         string          `json:"user,omitempty"`         // digest of [policy.Call.User]
	Project      string          `json:"project"`
	Dir          string          `json:"dir"`
	Tool         string          `json:"tool"`
	ToolVersion  string          `json:"tool_version,omitempty"` // digest of its declaration and definition, if any
	Input        pci.Value       `json:"-"`
	Text         json.RawMessage `json:"input"`             // Input as it is stored
	Context      json.RawMessage `json:"context,omitempty"` // facts from the application
	Effects      []effect.Effect `json:"effects"`
	Disclosed    bool            `json:"disclosed,omitempty"` // the region gets the masked arguments
	Key          string          `json:"key,omitempty"`       // the idempotency key, if the region remembers it
	Repeat       bool            `json:"repeat,omitempty"`    // see [wire.RequestText.Repeat]

	At        string    `json:"at"`         // time of the first attempt
	ExpiresAt time.Time `json:"expires_at"` // when the local copy is deleted
	Rule      string    `json:"rule"`
	Message   string    `json:"message"` // of the rule

	Sent SentInput `json:"sent,omitzero"`

	// Origins says where the call's targets come from, or is "". The call ID does not cover it, so a local copy
	// authenticates it with a keyed digest.
	Origins       string `json:"origins,omitempty"`
	OriginsDigest string `json:"origins_digest,omitempty"`

	// RealProject is the current path of Dir's project, with symbolic links resolved. Standing approvals use it.
	RealProject string `json:"real_project,omitempty"`

	shown  attachment.Attachment // what an approver on another machine reads
	digest attachment.Digest
	seed   [32]byte // of the salts in [Request.Bind]
}

// Command returns the call in one line, without secrets.
func (req *Request) Command() string {
	return redact.Command(req.Tool, req.Dir, leaderanalysis.ExactArguments(req.Input))
}

// Arguments returns the whole input as named values, even if it is not an object.
func (req *Request) Arguments() []pci.Field {
	if req.Input.Kind() != pci.ObjectKind {
		return []pci.Field{{Name: "input", Value: req.Input}}
	}
	return req.Input.Fields()
}

// signedArguments returns the arguments that an approval is for, as JSON. It leaves out the description of a shell
// command, because agents word it differently each time.
func (req *Request) signedArguments() json.RawMessage {
	// JSON has the fields of a map in sorted order.
	fields := map[string]pci.Value{}
	for _, field := range req.Arguments() {
		fields[field.Name] = field.Value
	}

	// For other tools, a description is an argument like any other.
	if format.IsShell(req.Tool) {
		delete(fields, "description")
	}
	return homefile.Marshal(fields)
}

// Fingerprint returns a keyed digest of the unmasked call. It ignores the name of a workstation, which may change while
// the call waits, and the ID of a container, which differs among instances.
func (m *Manager) Fingerprint(req *Request) [32]byte {
	_, agent, _ := strings.Cut(req.AgentID, ".")
	if m.settings.IsStandalone() {
		agent = ""
	}

	fields := []any{
		agent, req.Conversation, req.Project, req.Dir, req.Tool, req.ToolVersion,
		int(req.Input.Kind()), req.signedArguments(), req.Context, req.Effects, req.Disclosed, req.Key,
	}
	if req.User != "" { // any other call keeps the ID that its stored request has
		fields = append(fields, req.User)
	}
	return m.settings.CallSalt(homefile.Marshal(fields))
}

// Identify computes the call ID of a request, and sets Call and ID. Both are "" if the input is larger than
// [ReadableMax].
//
// The call ID is the digest of the masked call, so approvers sign what they read. Its salt is the fingerprint, so a
// call that differs only in a masked value or in its conversation has another ID.
func (m *Manager) Identify(req *Request) {
	req.ID = ""
	req.Call = ""

	fingerprint := m.Fingerprint(req)
	req.seed = fingerprint

	// With an idempotency key, the salts depend on nothing else, so that the region recognizes the call in another
	// context.
	if req.Key != "" {
		req.seed = m.settings.CallSalt([]byte("key " + req.Key))
	}
	if len(req.Input.Canonical()) > ReadableMax {
		return
	}

	shown := wire.RequestText{
		Tool:    req.Tool,
		Dir:     secret.Mask(req.Dir),
		Context: policy.MaskContext(req.Context, req.Effects),
		Args:    policy.MaskArguments(req.signedArguments(), req.Effects),
		Repeat:  req.Repeat,
	}
	req.shown = attachment.Attachment{Salt: fingerprint, Text: string(homefile.Encode(shown))}

	digest, err := req.shown.Digest()
	if err != nil {
		return
	}

	// For a memory, the region derives the call ID from the proof, so use the same one.
	if call := m.memoryCallID(req); call != "" {
		pci.DecodeHex(digest.SHA256[:], call)
	}

	req.digest = digest
	req.Call = hex.EncodeToString(digest.SHA256[:])
	req.ID = wire.ShortID(req.Call)
}

// Step returns the step that submits an identified request to the region's inbox. data belongs to the call's first
// step.
func (req *Request) Step(data outbox.StepData) store.Step {
	req.Bind(&data)
	data.Request = req.digest.AppendCanonical(nil)
	data.Meta.Awaits = req.Call

	step := data.Step()
	if req.Disclosed {
		step.Attachments = append(step.Attachments, req.shown)
	}
	return step
}
