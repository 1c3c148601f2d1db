package attachment

import (
	"bytes"
	"encoding/hex"

	"github.com/zeebo/blake3"

	"github.com/bizra/bizra/pci"
)

// A submission is what a sender gives to a node: either a bare envelope, or
//
//	{"proof": {…}, "attachments": [{"salt": "<64 hexadecimal digits>", "text": "…"}]}
//
// Nodes that only forward a submission do not parse it.

// Framing that [Join] writes before and after the envelope.
const (
	beforeEnvelope = `{"proof":`
	afterEnvelope  = `,"attachments":`
)

// fastPathBytesMax is the size up to which a submission stays within [SubmissionBytesMax] even if its canonical form
// escapes every byte. The parts of such a submission can be decoded separately, without checking the size of the whole.
const fastPathBytesMax = SubmissionBytesMax / len(`\u0000`)

// Join encodes a canonical envelope and its attachments as a submission, which is what a sender gives to a node:
// {"proof":…,"attachments":[…]}, or the bare envelope if there are no attachments.
func Join(envelope []byte, attachments []Attachment) []byte {
	if len(attachments) == 0 {
		return envelope
	}

	const overheadBytes = 128 // per attachment: the salt, the field names and some escapes
	size := len(envelope)
	for i := range attachments {
		size += len(attachments[i].Text) + overheadBytes
	}

	b := append(make([]byte, 0, size), beforeEnvelope...)
	b = append(b, envelope...)
	b = append(b, afterEnvelope...)
	b = AppendList(b, attachments)
	return append(b, '}')
}

// cutJoinedEnvelope is the fast path for a submission in the exact form that [Join] writes:
// {"proof":…,"attachments":[…]}. It returns the decoded envelope and the remaining bytes, which start at the
// "attachments" field. For a submission of any other form, or above [fastPathBytesMax], the envelope is nil.
func cutJoinedEnvelope(submission []byte) (e *pci.Envelope, rest []byte) {
	inside, isJoined := bytes.CutPrefix(submission, []byte(beforeEnvelope))

	// Escaping could take a larger submission over the size limit, which only the general path checks.
	if !isJoined || len(submission) > fastPathBytesMax {
		return nil, nil
	}

	e, rest = pci.CutEnvelope(inside)
	if !bytes.HasPrefix(rest, []byte(afterEnvelope)) {
		return nil, nil
	}
	return e, rest[len(","):]
}

// AppendList appends the attachments to b as a canonical JSON array and returns the extended buffer.
func AppendList(b []byte, attachments []Attachment) []byte {
	b = append(b, '[')
	for i := range attachments {
		if i > 0 {
			b = append(b, ',')
		}
		b = hex.AppendEncode(append(b, `{"salt":"`...), attachments[i].Salt[:])
		b = append(pci.AppendString(append(b, `","text":`...), attachments[i].Text), '}')
	}
	return append(b, ']')
}

// ReadList reads the "attachments" field of o. Errors are recorded in o.
func ReadList(o *pci.Object) []Attachment {
	var attachments []Attachment
	for _, e := range o.Array("attachments", PerProofMax) {
		element := o.Element("attachments", e)
		a := Attachment{Text: element.Text("text", TextBytesMax)}
		if !pci.DecodeHex(a.Salt[:], element.Text("salt", 2*SaltBytes)) {
			element.Failf("an attachment's salt must be %d lowercase hexadecimal digits", 2*SaltBytes)
		}
		_ = element.Done() // any error is also recorded in o
		attachments = append(attachments, a)
	}

	return attachments
}

// Split splits a submission, a bare envelope or {"proof":…,"attachments":[…]}, into its envelope, either as received or
// in canonical form, and its attachments. It validates neither; see [pci.Decode] and [Check]. Any error is a
// [*pci.Reject].
func Split(submission []byte) (envelope []byte, attachments []Attachment, err error) {
	if !hasAttachments(submission) {
		return submission, nil, nil
	}

	v, err := pci.Parse(submission, pci.Limits{BytesMax: SubmissionBytesMax, DepthMax: submissionDepthMax})
	if err != nil {
		return nil, nil, err
	}

	o := pci.ReadObject(v)
	proof, _ := o.Any("proof")
	if proof.Kind() != pci.ObjectKind {
		o.Failf(`a proof with attachments has the form {"proof": …, "attachments": […]}: ` +
			`the envelope must be an object`)
	}

	attachments = ReadList(o)
	if err := o.Done(); err != nil {
		return nil, nil, err
	}
	return proof.AppendCanonical(nil), attachments, nil
}

// hasAttachments reports whether a submission wraps its envelope, rather than being a bare one. Most are bare, so it
// checks only the first field's name instead of parsing. No envelope has a field named "proof" or "attachments".
func hasAttachments(submission []byte) bool {
	rest, ok := bytes.CutPrefix(trimLeadingSpace(submission), []byte{'{'})
	rest = trimLeadingSpace(rest)
	return ok && (bytes.HasPrefix(rest, []byte(`"proof"`)) || bytes.HasPrefix(rest, []byte(`"attachments"`)))
}

func trimLeadingSpace(b []byte) []byte { return bytes.TrimLeft(b, " \t\r\n") }

// Open decodes a submission: a signed envelope, and the attachments that were sent with it. It decodes the envelope as
// [pci.Decode] does and checks the attachments with [Check] and [CheckInput]. It does not verify the signature. Any
// error is a [*pci.Reject].
//
// The attachments remember their hashes, so compare them by their fields, not with ==.
func Open(submission []byte) (*pci.Envelope, []Attachment, error) {
	e, attachments, err := decodeParts(submission)
	for i := range attachments {
		attached := &attachments[i]
		attached.Remember()
	}

	if err == nil {
		err = Check(e.Payload.Data, attachments)
	}
	if err == nil {
		err = CheckInput(e.Payload.Data, attachments)
	}
	if err != nil {
		return nil, nil, err
	}
	return e, attachments, nil
}

// decodeParts decodes a submission into its signed envelope and its attachments, without checking them against each
// other. It is equivalent to [Split] followed by [pci.Decode], but parses the output of [Join] only once.
func decodeParts(submission []byte) (*pci.Envelope, []Attachment, error) {
	e, rest := cutJoinedEnvelope(submission)
	if e != nil {
		// rest is `"attachments":[…]}`, so an opening brace makes it an object.
		attachments, err := ParseList(append([]byte{'{'}, rest...))
		if err == nil {
			return e, attachments, nil
		}
	}

	// The general path also handles every failure of the fast path, so that both report the same errors.
	envelope, attachments, err := Split(submission)
	if err != nil {
		return nil, nil, err
	}

	e, err = pci.Decode(envelope)
	return e, attachments, err
}

// Envelope decodes only the envelope of a submission, which may also have attachments, using decode, which is
// [pci.Decode] or [pci.Inspect]. It may not detect errors in the attachments. For any submission that [Open] accepts,
// both return the same envelope.
func Envelope(submission []byte, decode func([]byte) (*pci.Envelope, error)) (*pci.Envelope, error) {
	// Fast path: the output of Join has a signed, canonical envelope, for which both decoders give the same result.
	e, _ := cutJoinedEnvelope(submission)
	if e != nil {
		return e, nil
	}

	envelope, _, err := Split(submission)
	if err != nil {
		return nil, err
	}
	return decode(envelope)
}

// JoinedDigest returns the [pci.Envelope.Digest] of the signed envelope in a submission produced by [Join], without
// decoding it. Senders use it to match receipts to submissions. The result is meaningless for any other input, so nodes
// must not use it.
func JoinedDigest(submission []byte) (digest [32]byte, ok bool) {
	envelope, joined := bytes.CutPrefix(submission, []byte(beforeEnvelope))
	if joined {
		end := bytes.LastIndex(envelope, []byte(afterEnvelope))
		envelope = envelope[:max(end, 0)]
	}

	// The digest covers the envelope without its signature, which the timestamp follows. Search from the end: these
	// fields follow the payload, whose data may have fields of the same names.
	signatureAt := bytes.LastIndex(envelope, []byte(`,"signature":`))
	timestampAt := bytes.LastIndex(envelope, []byte(`,"timestamp":`))
	if signatureAt < 0 || timestampAt < signatureAt {
		return digest, false
	}

	signed := append(make([]byte, 0, 2<<10), pci.DigestPrefix...)
	signed = append(signed, envelope[:signatureAt]...)
	signed = append(signed, envelope[timestampAt:]...)
	return blake3.Sum256(signed), true
}

// ParseList parses a JSON object of the form {"attachments": […]}.
func ParseList(text []byte) ([]Attachment, error) {
	v, err := pci.Parse(text, pci.Limits{BytesMax: SubmissionBytesMax})
	if err != nil {
		return nil, err
	}
	o := pci.ReadObject(v)
	attachments := ReadList(o)
	return attachments, o.Done()
}
