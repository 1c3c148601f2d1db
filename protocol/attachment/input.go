package attachment

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/bizra/bizra/pci"
)

// The input of a call has exactly one of three forms: the arguments themselves, the [Digest] of an attachment that is
// sent with the proof, or a private input. So the entry alone says what the region has seen, and no relay can change
// that by dropping an attachment.

// InnerDigestMessage is the detail of the rejection of an input that [HidesArguments].
const InnerDigestMessage = "data.input must not contain a digest: send the whole input as one attachment, " +
	`or keep it private by signing {"digest": HEX, "ref": HEX} in its place`

// IsPrivate reports whether an input is {"digest": HEX, "ref": HEX}, which replaces arguments that the sender keeps.
// Only the sender knows how the two values are computed.
func IsPrivate(input pci.Value) bool {
	if !strings.HasPrefix(input.Canonical(), `{"digest":`) {
		return false
	}

	isHex := func(value pci.Value) bool {
		text := value.String()
		return value.Kind() == pci.StringKind && text != "" && strings.Trim(text, "0123456789abcdef") == ""
	}
	fields := input.Fields()
	return len(fields) == 2 && fields[1].Name == "ref" && isHex(fields[0].Value) && isHex(fields[1].Value)
}

// PrivateFields returns the private input that replaces the text, in a form suitable for [pci.FromGo]. Its digest is
// [Attachment.Sum], and its ref identifies the salt.
func (a *Attachment) PrivateFields() map[string]any {
	const refBytes = 8

	sum := a.Sum()
	ref := sha256.Sum256(a.Salt[:])
	return map[string]any{"digest": hex.EncodeToString(sum[:]), "ref": hex.EncodeToString(ref[:refBytes])}
}

// Find returns the text whose digest is in a field of payload.data. It returns nil if there is none, or if the field is
// not a digest.
func Find(attachments []Attachment, field pci.Value) *Attachment {
	digest, isDigest := ParseDigest(field)
	if !isDigest {
		return nil
	}

	at := slices.IndexFunc(attachments, func(a Attachment) bool { return a.Sum() == digest.SHA256 })
	if at < 0 {
		return nil
	}
	return &attachments[at]
}

// HidesArguments reports whether the JSON of an attached input has a digest in place of some or all arguments. It would
// count as disclosed, although nobody could read it.
func HidesArguments(text string) bool {
	input, err := pci.Parse([]byte(text), pci.Limits{BytesMax: SubmissionBytesMax})
	return err == nil && (IsPrivate(input) || len(DigestsIn(input)) > 0)
}

// CheckInput verifies that a submission has the attachments without which a call could not be checked, found or
// reconciled, and that an attached input is whole. Any error is a [*pci.Reject].
func CheckInput(data pci.Value, attachments []Attachment) error {
	for _, name := range []string{"input", "folders"} {
		field := data.At(name)
		if _, isDigest := ParseDigest(field); !isDigest {
			continue
		}

		attached := Find(attachments, field)
		if attached == nil {
			return MissingError(name)
		}
		if name == "input" && HidesArguments(attached.Text) {
			return pci.Rejectf(pci.RejectSchema, "%s", InnerDigestMessage)
		}
	}

	// A sender could otherwise give a tool a key that the audit never shows.
	meta := data.At("meta")
	for _, name := range []string{"conversation", "key"} {
		field := meta.At(name)
		if _, isDigest := ParseDigest(field); isDigest && Find(attachments, field) == nil {
			return pci.Rejectf(pci.RejectSchema, "the attachment for data.meta.%s is missing: resend the proof with "+
				"its attachments", name)
		}
	}
	return nil
}

// MissingError returns the [*pci.Reject] for a field of payload.data whose attachment was not sent.
func MissingError(field string) error {
	return pci.Rejectf(pci.RejectSchema, "the attachment for data.%s is missing: resend the proof with its "+
		`attachments, or keep the input private by signing {"digest": HEX, "ref": HEX} without data.folders`, field)
}
