package calls

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
)

// Limits of a call's text fields, in bytes.
const (
	listedArgumentsMax = 4 << 10 // in a list
	listedValueMax     = 200     // of each argument, if all of them do not fit
	remarkBytesMax     = 1000    // of a description or a reason
	outputBytesMax     = 4 << 10
)

// Ref names an attachment, with everything by which an erasure can select it.
type Ref struct {
	Entry   int64
	Sum     []byte // SHA-256
	Session string
	Agent   string
}

// IsErasedBy reports whether one of the erasures covers the referenced attachment.
func (ref *Ref) IsErasedBy(erased *entry.ErasureSet) bool {
	var sum [32]byte
	copy(sum[:], ref.Sum)
	return erased.Covers(ref.Entry, ref.Session, ref.Agent, sum)
}

// FindText returns the text of the referenced attachment, or "" if it is not among the attachments.
func (ref *Ref) FindText(attachments []attachment.Attachment) string {
	at := slices.IndexFunc(attachments, func(candidate attachment.Attachment) bool {
		sum := candidate.Sum()
		return bytes.Equal(sum[:], ref.Sum)
	})
	if at < 0 {
		return ""
	}
	return attachments[at].Text
}

// ReadFunc returns the text of an attachment, or "" if the source does not have it or it is erased.
type ReadFunc func(*Ref) (text string, isErased bool, err error)

// ReadAttachments adds all fields that are in attachments. Those can be erased, so never store the row afterward.
func (r *Row) ReadAttachments(read ReadFunc) error {
	if err := r.ReadArguments(read); err != nil {
		return err
	}
	if _, err := r.ReadConversation(read); err != nil {
		return err
	}

	r.Context = format.Truncate(r.Context, listedArgumentsMax)
	if r.Entry == nil {
		return nil
	}

	for _, attached := range []struct {
		field    *string
		ref      *Ref
		bytesMax int
	}{
		{&r.Description, r.refInOwnEntry(r.DescriptionSum), remarkBytesMax},
		{&r.Key, r.refInOwnEntry(r.KeySum), nameBytesMax},
		{&r.Output, r.refInOwnEntry(r.OutputSum), outputBytesMax},
		{&r.Output, &Ref{r.ResultEntry, r.LaterOutputSum, r.Session, r.AgentID}, outputBytesMax},
		{&r.Reason, &Ref{Entry: r.Decided, Sum: r.ReasonSum, Agent: r.Approver}, remarkBytesMax},
	} {
		if attached.ref.Sum == nil {
			continue
		}

		text, _, err := read(attached.ref)
		if err != nil {
			return err
		}
		*attached.field = format.Truncate(text, attached.bytesMax)
	}
	return nil
}

// ReadConversation is like [Row.ReadAttachments] but reads only the conversation and the whole context. If their
// attachment is missing, state is [wire.ArgumentsErased] or [wire.ArgumentsUnavailable].
func (r *Row) ReadConversation(read ReadFunc) (state string, err error) {
	if r.ConversationSum == nil {
		return "", nil
	}
	r.ConversationDigest = hex.EncodeToString(r.ConversationSum)

	text, isErased, err := read(r.refInOwnEntry(r.ConversationSum))
	switch {
	case isErased:
		return wire.ArgumentsErased, err
	case text == "":
		return wire.ArgumentsUnavailable, err
	}

	conversation, _ := parseArguments(text) // any other text names no conversation
	r.Conversation = cmp.Or(SessionKey(conversation.At("name").String()), r.Conversation)
	if context, given := conversation.Get("context"); given {
		r.Context = context.Canonical()
	}
	return "", nil
}

// MatchesSession reports whether the row passes [wire.CallQuery.Session], for which it may read the conversation.
// If the row does not pass, missing is the state of [Row.ReadConversation].
func (r *Row) MatchesSession(session string, read ReadFunc) (matches bool, missing string, err error) {
	wanted := SessionKey(session)
	if wanted == "" || wanted == r.Session || wanted == r.Conversation {
		return true, "", nil
	}

	missing, err = r.ReadConversation(read)
	return wanted == r.Conversation || wire.HashedName(session) == r.Conversation, missing, err
}

// NamesConversation returns a test of whether a text could be the attachment of a conversation with a name.
func NamesConversation(name string) func(text []byte) bool {
	sieve := NewSieve(&wire.CallQuery{Session: name})
	return func(text []byte) bool {
		if !sieve.Passes(sieve.Mark(text)) {
			return false
		}

		row := Row{Call: wire.Call{Entry: new(int64)}, ConversationSum: []byte{}}
		matches, _, _ := row.MatchesSession(name, func(*Ref) (string, bool, error) { return string(text), false, nil })
		return matches
	}
}

// ReadArguments is like [Row.ReadAttachments] but reads only the arguments.
func (r *Row) ReadArguments(read ReadFunc) error {
	if r.InputSum == nil {
		return nil
	}
	r.InputDigest = hex.EncodeToString(r.InputSum)

	text, isErased, err := read(r.refInOwnEntry(r.InputSum))
	if isErased {
		r.ArgumentsState = wire.ArgumentsErased
	}
	if text == "" {
		return err
	}

	// An agent can attach a text that is not JSON. It is then shown as a string.
	input, err := parseArguments(text)
	if err != nil {
		r.ArgumentsState = ""
		r.ArgumentsInvalid = true
		r.Arguments = string(pci.AppendString(nil, text))
		return nil //nolint:nilerr // see above
	}
	r.setArguments(input)
	return nil
}

// refInOwnEntry returns a reference to the attachment with the given digest in the call's own entry.
func (r *Row) refInOwnEntry(sum []byte) *Ref {
	return &Ref{Entry: *r.Entry, Sum: sum, Session: r.Session, Agent: r.AgentID}
}

// setArguments sets the command of a shell call, and the arguments of any other.
func (r *Row) setArguments(input pci.Value) {
	r.ArgumentsState = ""

	// A machine's log has its own summary of every call, and the row keeps that as its command.
	command := ""
	if !r.IsInLocalLog() {
		command = format.CommandOf(r.Tool, input)
		r.Command = command
	}

	text := input.Canonical()
	isEmpty := input.Kind() == pci.NullKind || text == "{}" || text == `""`
	if command == "" && !isEmpty {
		r.Arguments = text
	}
}

// Shorten limits the arguments of a call for a list. It shortens each value first, so that a long one hides no other.
func Shorten(call *wire.Call) {
	if len(call.Arguments) <= listedArgumentsMax {
		return
	}
	call.ArgumentsTruncated = true

	input, _ := parseArguments(call.Arguments) // it was encoded from a value
	if input.Kind() == pci.ObjectKind {
		call.Arguments = withShortValues(input)
	}
	call.Arguments = format.Truncate(call.Arguments, listedArgumentsMax)
}

// withShortValues returns the JSON of an object in which each long value is replaced by a truncated string. Once the
// text exceeds half of listedArgumentsMax, it omits the remaining fields and adds one that counts them.
func withShortValues(input pci.Value) string {
	text := []byte{'{'}
	fields := input.Fields()
	for i, field := range fields {
		if i > 0 {
			text = append(text, ',')
		}
		if len(text) > listedArgumentsMax/2 {
			text = fmt.Appendf(text, `"…":"%d more"`, len(fields)-i)
			break
		}
		text = append(pci.AppendString(text, field.Name), ':')

		if len(field.Value.Canonical()) <= listedValueMax {
			text = field.Value.AppendCanonical(text)
		} else {
			text = pci.AppendString(text, format.Truncate(scalarText(field.Value), listedValueMax))
		}
	}
	return string(append(text, '}'))
}

// scalarText returns a string without its quotes, and the JSON of any other value.
func scalarText(value pci.Value) string {
	if value.Kind() == pci.StringKind {
		return value.String()
	}
	return value.Canonical()
}

// parseArguments parses the JSON text of an attachment, which may be as large as a whole submission.
func parseArguments(text string) (pci.Value, error) {
	return pci.Parse([]byte(text), pci.Limits{BytesMax: attachment.SubmissionBytesMax})
}

// textOrSum returns a field's text, truncated, if it is in the ledger itself. If the field is a digest, it returns the
// SHA-256 of the attachment instead.
func textOrSum(field pci.Value) (text string, sum []byte) {
	if digest, isAttached := attachment.ParseDigest(field); isAttached {
		return "", digest.SHA256[:]
	}
	return format.Truncate(field.String(), remarkBytesMax), nil
}
