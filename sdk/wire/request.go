package wire

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

// ShortIDDigits is the length of an abbreviated call ID.
const ShortIDDigits = 12

// ShortID returns the abbreviated form of a call ID.
func ShortID(call string) string { return call[:min(len(call), ShortIDDigits)] }

// RequestName returns the name under which people approve a request: its short call ID, a hyphen, and the index of its
// entry. An agent chooses the ID and can reuse it for other arguments, but each request has an entry of its own.
//
// If entry is 0, the region has not confirmed the request. The result is then only the ID, which cannot be approved.
func RequestName(call string, entry int64) string {
	if entry == 0 {
		return ShortID(call)
	}
	return fmt.Sprintf("%s-%d", ShortID(call), entry)
}

// Request is an approval request for a call. All instances of an agent share its requests.
type Request struct {
	Call  string               `json:"call"`  // call ID, 64 hexadecimal digits
	State outcome.RequestState `json:"state"` // waiting, approved, rejected or expired
	Until outcome.Time         `json:"until"` // when the state expires, by the region's clock
	Entry int64                `json:"entry"` // index of the requesting entry, which a decision refers to
	Asked outcome.Time         `json:"asked"`

	AgentID string `json:"agent_id"` // ID of the requesting instance
	Name    string `json:"name"`     // name shared by the agent's instances, or its ID
	Owner   string `json:"owner"`
	Session string `json:"session,omitempty"`

	Retries int64  `json:"retries,omitempty"` // entry of an equal call, if the tool acts only once for both
	Repeats int64  `json:"repeats,omitempty"` // entry of an equal call, if the tool may act again
	Key     string `json:"key,omitempty"`     // idempotency key of a repeat; omitted if hidden or erased

	Tool    string          `json:"tool,omitempty"`
	Effects []effect.Effect `json:"effects,omitempty"`
	Rules   []string        `json:"rules,omitempty"`   // rules requiring approval; empty if only local rules do
	Message string          `json:"message,omitempty"` // message from those rules
	By      []string        `json:"by,omitempty"`      // owner or team:NAME; the approver must satisfy all

	// These are set only if several people must sign. Each then satisfies one value of By.
	Signed  []outcome.Signature `json:"signed,omitempty"`  // the valid signatures so far
	Missing []string            `json:"missing,omitempty"` // a value of By for each signature that is still needed

	// Disclosed reports whether the region received the call's input. If so, an approval must include the SHA-256
	// digest of Bound.
	Disclosed   bool         `json:"disclosed,omitempty"`
	Bound       string       `json:"bound,omitempty"`       // JSON of the signed directories, input, resource and tool
	Attachments []Attachment `json:"attachments,omitempty"` // attachments for the input and directories

	// Hidden reports that the caller is not authorized to see Bound, the attachments, the amounts, the text, or the
	// memory.
	Hidden  bool             `json:"hidden,omitempty"`
	Amounts map[string]int64 `json:"amounts,omitempty"` // in millionths, by argument
	Salt    string           `json:"salt,omitempty"`
	Text    string           `json:"text,omitempty"`   // omitted if not sent or erased, and on read replicas
	Memory  *RequestedMemory `json:"memory,omitempty"` // set if the call would store the text as a memory

	Approver   string `json:"approver,omitempty"`    // agent_id that approved or rejected the call
	ApprovedBy string `json:"approved_by,omitempty"` // that approver's owner, or an operator's name
	Decided    int64  `json:"decided,omitempty"`     // index of the decision's entry
	Once       bool   `json:"once,omitempty"`        // the approval is single-use
	Reason     string `json:"reason,omitempty"`      // reason for the rejection, unless erased

	Equal *EqualCalls `json:"equal,omitempty"` // calls that already ran under this ID; set only in lists
}

// Attachment holds an attachment's text and the salt for its digest.
type Attachment struct {
	Salt string `json:"salt"`
	Text string `json:"text"`
}

// RequestedMemory holds the fields, other than the text, that the ID of a pending memory covers.
type RequestedMemory struct {
	Scope    string       `json:"scope"`
	Replaces string       `json:"replaces,omitempty"`
	Sources  []string     `json:"sources,omitempty"`
	Until    outcome.Time `json:"until,omitzero"`
}

// Requests is one page of approval requests, sorted by agent. A page can be empty even if more pages follow.
type Requests struct {
	Requests []Request `json:"requests"`
	Next     string    `json:"next,omitempty"` // `after` value for the next page; omitted on the last page
}

// RequestText is the decoded form of [Request.Text]. It is untrusted input from the agent and must be escaped before
// display.
type RequestText struct {
	Tool    string          `json:"tool"`
	Dir     string          `json:"dir,omitempty"`
	Context json.RawMessage `json:"context,omitempty"`
	Args    json.RawMessage `json:"args,omitempty"` // with secrets masked

	// Repeat says that the agent's machine has recently allowed an equal payment, which the region cannot match with
	// this one by an idempotency key.
	Repeat bool `json:"repeat,omitempty"`

	Resource string `json:"-"` // data.resource of a disclosed call as JSON, or ""
}

// LinkKeyPrefix begins a key that a guard has made up, so that the region recognizes equal payments. No tool has it.
const LinkKeyPrefix = "link-"

// ErrNoText is returned for a request whose text was not sent, is erased, or is hidden from the caller.
var ErrNoText = errors.New("the arguments of this call are not available from the region")

// NeedsTeam reports whether a rule requires a team's signature. Team approvals must be single-use.
func (r *Request) NeedsTeam() bool {
	return slices.ContainsFunc(r.By, func(by string) bool { return strings.HasPrefix(by, effect.TeamPrefix) })
}

// Verify checks that the call ID is the digest of the request's text, if present. An approver signs the ID, so a node
// cannot display another text.
func (r *Request) Verify() error {
	if r.Text == "" {
		return nil
	}

	attached := attachment.Attachment{Text: r.Text}
	hasSalt := pci.DecodeHex(attached.Salt[:], r.Salt)
	sum := attached.Sum()
	call := hex.EncodeToString(sum[:])
	// The ID of a memory also covers its other fields.
	if m := r.Memory; m != nil {
		store := memory.Store{
			Scope: m.Scope, Text: sum, Replaces: m.Replaces, Sources: m.Sources, Until: int64(m.Until),
		}
		call = store.Call()
	}

	if !hasSalt || call != r.Call {
		return fmt.Errorf("the content of call %q does not match its ID: do not approve it, and notify an operator",
			ShortID(r.Call))
	}
	return nil
}

// Details verifies the request with [Request.Verify] and returns what the call would do. For a memory, the arguments
// are its text and the fields of [RequestedMemory]. Details returns [ErrNoText] if the request has neither a text
// nor a signed input. If it returns any other error, do not approve the call.
//
// For a disclosed call, Details returns the signed arguments and directory, regardless of the request's text.
func (r *Request) Details() (*RequestText, error) {
	// An approval covers the signed input, so that is enough to show, although it has no context.
	if r.Text == "" {
		details := &RequestText{Tool: r.Tool}
		if r.Bound == "" || r.applyBoundInput(details) != nil {
			return nil, ErrNoText
		}
		return details, nil
	}
	if err := r.Verify(); err != nil {
		return nil, err
	}

	if r.Memory != nil && r.Bound == "" {
		args, err := json.Marshal(struct {
			Text string `json:"text"`
			*RequestedMemory
		}{r.Text, r.Memory})
		return &RequestText{Tool: effect.MemoryTool, Args: args}, err
	}

	var details RequestText
	if err := json.Unmarshal([]byte(r.Text), &details); err != nil || details.Tool != r.Tool {
		return nil, fmt.Errorf("the content of call %q does not describe a call to %.80q: do not approve it",
			ShortID(r.Call), r.Tool)
	}

	if r.Bound != "" {
		if err := r.applyBoundInput(&details); err != nil {
			return nil, fmt.Errorf("the signed input of call %q cannot be shown, so do not approve it: %w",
				ShortID(r.Call), err)
		}
	}
	return &details, nil
}

// applyBoundInput replaces the arguments and directory that the request's text claims with those in Bound, which the
// approval would sign.
func (r *Request) applyBoundInput(details *RequestText) error {
	bound, err := pci.Parse([]byte(r.Bound), pci.Limits{})
	if err != nil || bound.At("tool").String() != r.Tool {
		return errors.New("input belongs to a different call")
	}

	input, inputErr := r.resolveField(bound.At("input"))
	dirs, dirsErr := r.resolveField(bound.At("directories"))
	if err := cmp.Or(inputErr, dirsErr); err != nil {
		return err
	}

	details.Args = input.AppendCanonical(nil)
	details.Dir = cmp.Or(dirs.At("dir").String(), details.Dir)
	if resource := bound.At("resource"); resource.Kind() != pci.NullKind {
		details.Resource = resource.Canonical()
	}
	return nil
}

// resolveField returns a signed field, or the JSON in its attachment if the field is a digest.
func (r *Request) resolveField(field pci.Value) (pci.Value, error) {
	if _, isDigest := attachment.ParseDigest(field); !isDigest {
		return field, nil
	}

	text, err := r.findAttachment(field)
	if err != nil {
		return field, err
	}
	return pci.Parse([]byte(text), pci.Limits{BytesMax: attachment.SubmissionBytesMax})
}

// findAttachment returns the text of the attachment whose digest is in a signed field.
func (r *Request) findAttachment(field pci.Value) (string, error) {
	digest, _ := attachment.ParseDigest(field) // no attachment has the zero digest
	for _, attached := range r.Attachments {
		candidate := attachment.Attachment{Text: attached.Text}
		if pci.DecodeHex(candidate.Salt[:], attached.Salt) && candidate.Sum() == digest.SHA256 {
			return candidate.Text, nil
		}
	}
	return "", errors.New("an attachment is missing or erased")
}
