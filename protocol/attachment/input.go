package attachment

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/bizra/bizra/pci"
)

// A call's input has exactly one of three forms: the arguments themselves, the [Digest] of an attachment that is sent
// with the proof, or a private input. The ledger entry alone therefore shows what the region has seen, and a relay
// cannot change that by dropping an attachment.

// InnerDigestMessage is the rejection detail for an input for which [HidesArguments] is true.
const InnerDigestMessage = "data.input must not contain a digest: send the whole input as one attachment, " +
	`or keep it private by signing {"digest": HEX, "ref": HEX} in its place`

// IsPrivate reports whether a tool call's input is {"digest": HEX, "ref": HEX}, the placeholder for arguments that the
// sender does not disclose. Only the sender knows how the two values are computed.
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

// PrivateFields returns the placeholder that a sender signs instead of a tool call's input a, to keep that input
// private. Its digest is [Attachment.Sum], and its ref identifies the salt. The result is suitable for [pci.FromGo].
func (a *Attachment) PrivateFields() map[string]any {
	const refBytes = 8

	sum := a.Sum()
	ref := sha256.Sum256(a.Salt[:])
	return map[string]any{"digest": hex.EncodeToString(sum[:]), "ref": hex.EncodeToString(ref[:refBytes])}
}

// Find returns the attachment that matches the digest in field, a value of payload.data. It returns nil if there is
// none, or if field is not a digest.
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

// HidesArguments reports whether text, the JSON of a tool call's input that was sent as an attachment, has a digest in
// place of some or all arguments. Such an input would count as disclosed, although nobody could read it.
func HidesArguments(text string) bool {
	input, err := pci.Parse([]byte(text), pci.Limits{BytesMax: SubmissionBytesMax})
	return err == nil && (IsPrivate(input) || len(DigestsIn(input)) > 0)
}

// CheckInput verifies that a proof was sent with the attachments that are needed to evaluate, look up or reconcile a
// call: those for input, directories, meta.conversation and meta.key, if these fields are digests. It also rejects an
// attached input that itself contains digests in place of arguments ([HidesArguments]). Any error is a [*pci.Reject].
func CheckInput(data pci.Value, attachments []Attachment) error {
	if slices.ContainsFunc(attachments, func(a Attachment) bool { return a.IsLossMarker() }) {
		return pci.Rejectf(pci.RejectSchema, "an attachment equals the marker of a lost input: use a random salt")
	}

	for _, name := range []string{"input", "directories"} {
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

	// Otherwise, a sender could give a tool an idempotency key that the audit log never shows.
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
		`attachments, or keep the input private by signing {"digest": HEX, "ref": HEX} without data.directories`, field)
}

// LossMarker returns what a store keeps for an entry whose input is permanently lost. A recovery or a repair adds it,
// so that audits can tell that loss from a later one. No proof signs it, so it is only the claim of whoever serves it.
func LossMarker() Attachment { return Attachment{Text: "The input of this call is lost."} }

// IsLossMarker reports whether a is the [LossMarker].
func (a *Attachment) IsLossMarker() bool {
	return a.Salt == [SaltBytes]byte{} && a.Text == LossMarker().Text
}
