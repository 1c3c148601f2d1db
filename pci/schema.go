package pci

import (
	"strings"
	"time"

	"github.com/google/uuid"
)

// Fixed field values.
const (
	Version            = "1.0.0"
	SignatureAlgorithm = "ed25519"

	AgentPAT        = "PAT"
	AgentSAT        = "SAT"
	UrgencyRealTime = "REAL_TIME"
	UrgencyBatch    = "BATCH"
)

// Field size limits, in bytes of unescaped UTF-8.
const (
	AgentIDBytesMax    = 256
	PolicyHashBytesMax = 128
)

// signedFields is the only allowed value of signature.signed_fields.
const signedFields = `["version","envelope_id","timestamp","nonce","sender","payload","metadata"]`

// envelopeReader reads a canonical envelope in one pass. Callers request the fields in sorted order, which lets it tell
// a missing field from an unknown one without a lookup table. It keeps only the first error, after which reads return
// zero values.
type envelopeReader struct {
	canonical string
	pos       int    // offset of the next field's name, or of the object's closing brace
	path      string // the current object in error messages, such as "sender."; empty at the top level
	err       error
}

// failf records a [RejectSchema] error, unless there already is one.
func (r *envelopeReader) failf(format string, args ...any) {
	if r.err == nil {
		r.err = Rejectf(RejectSchema, format, args...)
	}
}

// peekName returns the name of the next field, still escaped. ok is false at the end of the object, or after an error.
func (r *envelopeReader) peekName() (name string, ok bool) {
	if r.err != nil || r.canonical[r.pos] == '}' {
		return "", false
	}
	return r.canonical[r.pos+1 : skipString(r.canonical, r.pos)-1], true
}

func (r *envelopeReader) failUnknownField(name string) {
	r.failf("unknown envelope field %s%s", r.path, displayText(unescape(name)))
}

// seekField advances to the value of the next field if that field has the given name. It returns false if the field is
// missing, or after an error.
func (r *envelopeReader) seekField(name string) bool {
	rest := r.canonical[r.pos:]
	n := len(name)
	isNext := len(rest) > n+2 && rest[0] == '"' && rest[1:1+n] == name && rest[1+n] == '"'
	if isNext && r.err == nil {
		r.pos += n + len(`"":`)
		return true
	}

	// Fields are requested in sorted order, so one that sorts before name will never be requested: it is unknown.
	if next, ok := r.peekName(); ok && next < name {
		r.failUnknownField(next)
	}
	return false
}

// expectField advances to the value of the next field, which must have the given name and kind. It reports whether the
// reader is still free of errors.
func (r *envelopeReader) expectField(name string, kind Kind) bool {
	if !r.seekField(name) {
		r.failf("%s%s is required", r.path, name)
	} else if actual := r.peekKind(); actual != kind {
		r.failf("%s%s must be %v, not %v", r.path, name, kind, actual)
	}
	return r.err == nil
}

// peekKind returns the kind of the value at the reader's position.
func (r *envelopeReader) peekKind() Kind { return valueFromCanonical(r.canonical[r.pos:]).kind }

// advancePast moves to the field that follows the value ending at offset end, or to the closing brace.
func (r *envelopeReader) advancePast(end int) {
	r.pos = end
	if r.canonical[end] == ',' {
		r.pos++
	}
}

// readValue consumes the next field, which must have the given name and kind, and returns its value.
func (r *envelopeReader) readValue(name string, kind Kind) Value {
	if !r.expectField(name, kind) {
		return Value{}
	}

	from := r.pos
	end := skipValue(r.canonical, from)
	r.advancePast(end)
	return Value{kind: kind, text: r.canonical[from:end]}
}

func (r *envelopeReader) readString(name string) string {
	return r.readValue(name, StringKind).String()
}

// enterObject moves from an object's opening brace to its first field. path prefixes field names in error messages.
func (r *envelopeReader) enterObject(path string) {
	if r.err == nil {
		r.pos++
		r.path = path
	}
}

// finishObject rejects any unread field of the current object as unknown, and returns the reader's first error.
func (r *envelopeReader) finishObject() error {
	if next, ok := r.peekName(); ok {
		r.failUnknownField(next)
	}
	return r.err
}

// leaveObject finishes a nested object, such as "sender", and moves to the envelope's next top-level field.
func (r *envelopeReader) leaveObject() {
	if r.finishObject() == nil {
		r.path = ""
		r.advancePast(r.pos + 1)
	}
}

// readOneOf reads a string field that must equal a or b. For a field with one valid value, pass that value twice.
func (r *envelopeReader) readOneOf(name, a, b string) string {
	switch s := r.readString(name); {
	case s == a:
		return a
	case s == b:
		return b
	case r.err == nil && a == b:
		r.failf("%s%s must be %q, not %s", r.path, name, a, quoteTruncated(s))
	case r.err == nil:
		r.failf("%s%s must be %s or %s, not %s", r.path, name, a, b, quoteTruncated(s))
	}
	return ""
}

// readHex32 reads 64 lowercase hex digits.
func (r *envelopeReader) readHex32(name string) (b [32]byte) {
	if s := r.readString(name); r.err == nil && !DecodeHex(b[:], s) {
		r.failf("%s%s must be 64 lowercase hex digits, not %s", r.path, name, quoteTruncated(s))
	}
	return b
}

// readScore reads a number in [0,1].
func (r *envelopeReader) readScore(name string) float64 {
	v := r.readValue(name, NumberKind)
	f, ok := v.Float64()
	if r.err == nil && (!ok || f < 0 || f > 1) {
		r.failf("%s%s must be in [0,1], not %s", r.path, name, displayText(v.NumberText()))
	}
	return f
}

// parseEnvelope checks canonical JSON against the envelope schema and returns the envelope, which retains canonical. It
// computes the digest unless the caller passes it. A missing signature is not an error.
func parseEnvelope(canonical []byte, digest *[32]byte) (*Envelope, error) {
	reader := envelopeReader{canonical: string(canonical)}
	if kind := reader.peekKind(); kind != ObjectKind {
		return nil, Rejectf(RejectSchema, "an envelope must be an object, not %v", kind)
	}
	reader.enterObject("")

	// The fields must be read in sorted order.
	envelope := &Envelope{canonical: canonical}
	envelope.EnvelopeID = reader.readString("envelope_id")

	// uuid.Validate alone would also accept braces, a URN prefix, or no hyphens.
	if reader.err == nil && (len(envelope.EnvelopeID) != 36 || uuid.Validate(envelope.EnvelopeID) != nil) {
		reader.failf("envelope_id must be a 36-character UUID, not %s", quoteTruncated(envelope.EnvelopeID))
	}
	envelope.readMetadata(&reader)
	envelope.Nonce = reader.readHex32("nonce")
	envelope.readPayload(&reader)
	envelope.readSender(&reader)

	// The digest covers everything before and after the signature.
	signatureStart := reader.pos
	if reader.seekField("signature") {
		envelope.readSignature(&reader)
	}
	signatureEnd := reader.pos

	envelope.Timestamp = reader.readString("timestamp")
	envelope.Version = reader.readOneOf("version", Version, Version)
	if err := reader.finishObject(); err != nil {
		return nil, err
	}

	micros, ok := parseTimestamp(envelope.Timestamp)
	if !ok {
		return nil, Rejectf(RejectSchema,
			"timestamp must be RFC 3339 with Z and at most 6 decimals, such as 2026-03-02T12:00:00.000001Z, not %s",
			quoteTruncated(envelope.Timestamp))
	}
	envelope.timestampMicros = micros

	if digest != nil {
		envelope.digest = *digest
	} else {
		envelope.digest = digestOfParts(canonical[:signatureStart], canonical[signatureEnd:])
	}
	return envelope, nil
}

// readMetadata reads and validates the "metadata" object.
func (e *Envelope) readMetadata(r *envelopeReader) {
	r.expectField("metadata", ObjectKind)
	r.enterObject("metadata.")
	e.Metadata.IhsanScore = r.readScore("ihsan_score")
	e.Metadata.SNRScore = r.readScore("snr_score")
	e.Metadata.Urgency = r.readOneOf("urgency", UrgencyRealTime, UrgencyBatch)
	r.leaveObject()
}

// readPayload reads and validates the "payload" object. It does not look inside "data", whose fields depend on the
// action.
func (e *Envelope) readPayload(r *envelopeReader) {
	r.expectField("payload", ObjectKind)
	r.enterObject("payload.")
	e.Payload.Action = r.readString("action")
	e.Payload.Data = r.readValue("data", ObjectKind)
	e.Payload.PolicyHash = r.readString("policy_hash")
	if n := len(e.Payload.PolicyHash); n > PolicyHashBytesMax {
		r.failf("payload.policy_hash is %d bytes, which exceeds the limit of %d", n, PolicyHashBytesMax)
	}

	e.Payload.StateHash = r.readString("state_hash")
	var b [32]byte
	if s := e.Payload.StateHash; r.err == nil && s != "" && !DecodeHex(b[:], s) {
		r.failf("payload.state_hash must be 64 lowercase hex digits or empty, not %s", quoteTruncated(s))
	}
	r.leaveObject()
}

// readSender reads and validates the "sender" object.
func (e *Envelope) readSender(r *envelopeReader) {
	r.expectField("sender", ObjectKind)
	r.enterObject("sender.")
	e.Sender.AgentID = r.readString("agent_id")
	if n := len(e.Sender.AgentID); n > AgentIDBytesMax {
		r.failf("sender.agent_id is %d bytes, which exceeds the limit of %d", n, AgentIDBytesMax)
	}
	if strings.ContainsFunc(e.Sender.AgentID, func(c rune) bool { return c == ':' || isControl(c) }) {
		r.failf("sender.agent_id must not contain control characters or ':', got %s", quoteTruncated(e.Sender.AgentID))
	}

	e.Sender.AgentType = r.readOneOf("agent_type", AgentPAT, AgentSAT)
	e.Sender.PublicKey = r.readHex32("public_key")
	r.leaveObject()
}

// readSignature reads the value of the "signature" field, at which r is positioned. If the signature is null, or its
// "value" is not valid hex, e.Signature stays nil.
func (e *Envelope) readSignature(r *envelopeReader) {
	switch kind := r.peekKind(); {
	case kind == NullKind:
		r.advancePast(r.pos + len("null"))
		return
	case kind != ObjectKind:
		r.failf("signature must be an object, not %v", kind)
	}

	r.enterObject("signature.")
	r.readOneOf("algorithm", SignatureAlgorithm, SignatureAlgorithm)
	if f := r.readValue("signed_fields", ArrayKind); r.err == nil && f.text != signedFields {
		r.failf("signature.signed_fields must be %s", signedFields)
	}

	// Malformed digits are not a schema error: docs/spec/envelope.md requires RejectSignature for them, which
	// callers return for a nil Signature.
	var s Signature
	if DecodeHex(s.Value[:], r.readString("value")) {
		e.Signature = &s
	}
	r.leaveObject()
}

// isControl reports whether c is a C0 or C1 control character, or DEL.
func isControl(c rune) bool { return c < 0x20 || (0x7f <= c && c < 0xa0) }

// displayText formats untrusted text for an error message. It returns s unchanged if s is short and needs no escaping,
// and [quoteTruncated] of s otherwise.
func displayText(s string) string {
	const bareBytesMax = 32
	if len(s) <= bareBytesMax && plainLen([]byte(s)) == len(s) {
		return s
	}
	return quoteTruncated(s)
}

// parseTimestamp parses an RFC 3339 timestamp that ends in Z and has at most six decimals. It returns microseconds
// since the Unix epoch.
func parseTimestamp(s string) (micros int64, ok bool) {
	const layout, decimalsMax = "2006-01-02T15:04:05Z", 6

	// time.Parse alone would also accept more decimals, a one-digit hour, a zone offset and a decimal comma.
	if len(s) < len(layout) || len(s) > len(layout)+len(".")+decimalsMax {
		return 0, false
	}
	hasFullHour := s[len("2006-01-02T15")] == ':'
	if !hasFullHour || !strings.HasSuffix(s, "Z") || strings.Contains(s, ",") {
		return 0, false
	}

	t, err := time.Parse(time.RFC3339, s)
	if err != nil {
		return 0, false
	}
	return t.UnixMicro(), true
}
