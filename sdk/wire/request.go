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

// ShortIDDigits is the length of the id of a call that people see and type.
const ShortIDDigits = 12

// ShortID returns the beginning of a call's id.
func ShortID(call string) string { return call[:min(len(call), ShortIDDigits)] }

// Request is a call that has asked for a person's approval. An agent shares its requests with its instances.
type Request struct {
	Call  string               `json:"call"`  // id of the call, 64 hexadecimal digits
	State outcome.RequestState `json:"state"` // waiting, approved, rejected or expired
	Until outcome.Time         `json:"until"` // when that state ends, by the region's clock
	Entry int64                `json:"entry"` // index of the entry that asked; a decision names it
	Asked outcome.Time         `json:"asked"`

	AgentID string `json:"agent_id"` // of the replica that asked
	Name    string `json:"name"`     // that its replicas share, or else its id
	Owner   string `json:"owner"`
	Session string `json:"session,omitempty"`

	Tool    string          `json:"tool,omitempty"`
	Effects []effect.Effect `json:"effects,omitempty"`
	Rules   []string        `json:"rules,omitempty"`   // all that ask; none if only the agent's machine does
	Message string          `json:"message,omitempty"` // of these rules
	By      []string        `json:"by,omitempty"`      // owner or team:NAME; the approver must satisfy all

	// Disclosed is true if the region received the call's input. Its approval then needs the SHA-256 of Bound.
	Disclosed   bool         `json:"disclosed,omitempty"`
	Bound       string       `json:"bound,omitempty"`       // JSON of the signed directories, input, resource and tool
	Attachments []Attachment `json:"attachments,omitempty"` // those of the input and the directories

	// Hidden is true if the caller may not see Bound, the attachments, the amounts, the text and the memory.
	Hidden  bool             `json:"hidden,omitempty"`
	Amounts map[string]int64 `json:"amounts,omitempty"` // in millionths, by argument
	Salt    string           `json:"salt,omitempty"`
	Text    string           `json:"text,omitempty"`   // missing if it was not sent or is erased, and on a read replica
	Memory  *RequestedMemory `json:"memory,omitempty"` // set if the call would store the text as a memory

	Approver string `json:"approver,omitempty"` // agent_id of who approved or rejected the call
	Decided  int64  `json:"decided,omitempty"`  // index of the entry that did
	Once     bool   `json:"once,omitempty"`     // the approval is for one use
	Reason   string `json:"reason,omitempty"`   // of the rejection, unless it is erased

	Equal *EqualCalls `json:"equal,omitempty"` // calls that have already run under this id; only in lists
}

// Attachment is a text with the salt of its digest.
type Attachment struct {
	Salt string `json:"salt"`
	Text string `json:"text"`
}

// RequestedMemory has what the id of a waiting memory covers besides its text.
type RequestedMemory struct {
	Scope    string       `json:"scope"`
	Replaces string       `json:"replaces,omitempty"`
	Sources  []string     `json:"sources,omitempty"`
	Until    outcome.Time `json:"until,omitzero"`
}

// Requests is one page of requests, sorted by agent. It can be empty although more follow.
type Requests struct {
	Requests []Request `json:"requests"`
	Next     string    `json:"next,omitempty"` // the `after` of the next page; missing on the last
}

// RequestText is the JSON in [Request.Text]. The agent wrote it, so escape it before you show it.
type RequestText struct {
	Tool    string          `json:"tool"`
	Dir     string          `json:"folder,omitempty"`
	Context json.RawMessage `json:"context,omitempty"`
	Args    json.RawMessage `json:"args,omitempty"` // with secrets masked

	Resource string `json:"-"` // data.resource of a disclosed call as JSON, or ""
}

// ErrNoText is returned for a request whose text was not sent, is erased, or is hidden from the caller.
var ErrNoText = errors.New("the region does not show the arguments of this call")

// NeedsTeam reports whether a rule demands the signature of a team. Such an approval must be for one use.
func (r *Request) NeedsTeam() bool {
	return slices.ContainsFunc(r.By, func(by string) bool { return strings.HasPrefix(by, effect.TeamPrefix) })
}

// Verify checks that the call's id is the digest of the text, if there is a text. An approver signs the id, so a node
// cannot show one call and get another approved.
func (r *Request) Verify() error {
	if r.Text == "" {
		return nil
	}

	text := attachment.Text{Text: r.Text}
	hasSalt := pci.DecodeHex(text.Salt[:], r.Salt)
	sum := text.Sum()
	call := hex.EncodeToString(sum[:])
	if m := r.Memory; m != nil {
		store := memory.Store{
			Scope: m.Scope, Text: sum, Replaces: m.Replaces, Sources: m.Sources, Until: int64(m.Until),
		}
		call = store.Call()
	}

	if !hasSalt || call != r.Call {
		return fmt.Errorf("the text of call %q does not match its id: do not approve it, and tell an operator",
			ShortID(r.Call))
	}
	return nil
}

// Details returns what the call would do, after [Request.Verify]. The arguments of a memory are its text and the fields
// of [RequestedMemory]. The error is [ErrNoText] without a text. After any other error, do not approve the call.
//
// The arguments and the directory of a disclosed call are the signed ones, whatever its text says.
func (r *Request) Details() (*RequestText, error) {
	if r.Text == "" {
		return nil, ErrNoText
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
		return nil, fmt.Errorf("the text of call %q does not describe a call of %.80q: do not approve it",
			ShortID(r.Call), r.Tool)
	}

	if r.Bound != "" {
		if err := r.readBound(&details); err != nil {
			return nil, fmt.Errorf("the signed input of call %q cannot be shown, so do not approve it: %w",
				ShortID(r.Call), err)
		}
	}
	return &details, nil
}

// readBound replaces what the request's text claims by what the approval would bind.
func (r *Request) readBound(details *RequestText) error {
	bound, err := pci.Parse([]byte(r.Bound), pci.Limits{})
	if err != nil || bound.At("tool").String() != r.Tool {
		return errors.New("it belongs to another call")
	}

	input, inputErr := r.resolve(bound.At("input"))
	folders, foldersErr := r.resolve(bound.At("folders"))
	if err := cmp.Or(inputErr, foldersErr); err != nil {
		return err
	}

	details.Args = input.AppendCanonical(nil)
	details.Dir = cmp.Or(folders.At("dir").String(), details.Dir)
	if resource := bound.At("resource"); resource.Kind() != pci.NullKind {
		details.Resource = resource.Canonical()
	}
	return nil
}

// resolve returns a signed field, or the JSON in its attachment if the field is a digest.
func (r *Request) resolve(field pci.Value) (_ pci.Value, err error) {
	if digest, isDigest := attachment.ParseDigest(field); isDigest {
		at := slices.IndexFunc(r.Attachments, func(a Attachment) bool {
			text := attachment.Text{Text: a.Text}
			return pci.DecodeHex(text.Salt[:], a.Salt) && text.Sum() == digest.SHA256
		})
		if at < 0 {
			return field, errors.New("an attachment is missing or erased")
		}
		field, err = pci.Parse([]byte(r.Attachments[at].Text), pci.Limits{BytesMax: attachment.SubmissionBytesMax})
	}

	// The sender could hold back such a part now, and send it with the approved call.
	if len(attachment.DigestsIn(field)) > 0 {
		return field, errors.New("it has digests in place of some values")
	}
	return field, err
}
