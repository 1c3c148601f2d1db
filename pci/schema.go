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

// reader reads an envelope in canonical form, in one pass. It is asked for the fields in the order of that form. So it
// can distinguish a missing field from an unknown one without a table. It keeps only the first fault.
type reader struct {
	canonical string
	pos       int    // of the next field's name, or of the brace that closes the object
	path      string // of the object, with a point at the end; empty for the envelope itself
	err       error
}

func (r *reader) fault(format string, args ...any) {
	if r.err == nil {
		r.err = Rejectf(RejectSchema, format, args...)
	}
}

// nextName returns the name of the next field, still escaped. ok is false at the end of the object, or after a fault.
func (r *reader) nextName() (name string, ok bool) {
	if r.err != nil || r.canonical[r.pos] == '}' {
		return "", false
	}
	return r.canonical[r.pos+1 : skipString(r.canonical, r.pos)-1], true
}

func (r *reader) unknown(name string) {
	r.fault("unknown envelope field %s%s", r.path, shortened(unescape(name)))
}

// find moves to the value of the next field if it has this name. It returns false if the field is missing, or after a
// fault.
func (r *reader) find(name string) bool {
	rest := r.canonical[r.pos:]
	n := len(name)
	isNext := len(rest) > n+2 && rest[0] == '"' && rest[1:1+n] == name && rest[1+n] == '"'
	if isNext && r.err == nil {
		r.pos += n + len(`"":`)
		return true
	}

	// The names are asked for in order, so nobody will ask for one that sorts before this one.
	if next, ok := r.nextName(); ok && next < name {
		r.unknown(next)
	}
	return false
}

// expect moves to the value of the next field, which must have this name and kind.
func (r *reader) expect(name string, kind Kind) bool {
	if !r.find(name) {
		r.fault("%s%s is required", r.path, name)
	} else if is := r.kind(); is != kind {
		r.fault("%s%s must be %v, not %v", r.path, name, kind, is)
	}
	return r.err == nil
}

// kind returns the kind of the value at the reader's position.
func (r *reader) kind() Kind { return valueAt(r.canonical[r.pos:]).kind }

// moveBehind moves to the field after a value that ends at end.
func (r *reader) moveBehind(end int) {
	r.pos = end
	if r.canonical[end] == ',' {
		r.pos++
	}
}

// want returns the next field, which must have this name and kind.
func (r *reader) want(name string, kind Kind) Value {
	if !r.expect(name, kind) {
		return Value{}
	}

	from := r.pos
	end := skip(r.canonical, from)
	r.moveBehind(end)
	return Value{kind: kind, text: r.canonical[from:end]}
}

func (r *reader) text(name string) string { return r.want(name, StringKind).String() }

// enter moves from the beginning of an object in the envelope to its first field.
func (r *reader) enter(path string) {
	if r.err == nil {
		r.pos++
		r.path = path
	}
}

// done refuses fields of the object that were not read, and returns the first fault.
func (r *reader) done() error {
	if next, ok := r.nextName(); ok {
		r.unknown(next)
	}
	return r.err
}

// leave is done for an object in the envelope. It moves to the envelope's next field.
func (r *reader) leave() {
	if r.done() == nil {
		r.path = ""
		r.moveBehind(r.pos + 1)
	}
}

// oneOf reads a string that must be a or b.
func (r *reader) oneOf(name, a, b string) string {
	switch s := r.text(name); {
	case s == a:
		return a
	case s == b:
		return b
	case r.err == nil && a == b:
		r.fault("%s%s must be %q, not %s", r.path, name, a, quote(s))
	case r.err == nil:
		r.fault("%s%s must be %s or %s, not %s", r.path, name, a, b, quote(s))
	}
	return ""
}

// hex32 reads 64 lowercase hex digits.
func (r *reader) hex32(name string) (b [32]byte) {
	if s := r.text(name); r.err == nil && !DecodeHex(b[:], s) {
		r.fault("%s%s must be 64 lowercase hex digits, not %s", r.path, name, quote(s))
	}
	return b
}

// score reads a number in [0,1].
func (r *reader) score(name string) float64 {
	v := r.want(name, NumberKind)
	f, ok := v.Float64()
	if r.err == nil && (!ok || f < 0 || f > 1) {
		r.fault("%s%s must be in [0,1], not %s", r.path, name, shortened(v.NumberText()))
	}
	return f
}

// newEnvelope checks text in canonical form against the schema. It computes the digest, unless the caller has it.
func newEnvelope(canonical []byte, digest *[32]byte) (*Envelope, error) {
	r := reader{canonical: string(canonical)}
	if kind := r.kind(); kind != ObjectKind {
		return nil, Rejectf(RejectSchema, "an envelope must be an object, not %v", kind)
	}
	r.enter("")

	envelope := &Envelope{canonical: canonical}
	envelope.EnvelopeID = r.text("envelope_id")
	if r.err == nil && (len(envelope.EnvelopeID) != 36 || uuid.Validate(envelope.EnvelopeID) != nil) {
		r.fault("envelope_id must be a 36-character UUID, not %s", quote(envelope.EnvelopeID))
	}
	envelope.metadata(&r)
	envelope.Nonce = r.hex32("nonce")
	envelope.payload(&r)
	envelope.sender(&r)

	// The digest covers everything before and after the signature.
	before := r.pos
	if r.find("signature") {
		envelope.signature(&r)
	}
	after := r.pos

	envelope.Timestamp = r.text("timestamp")
	envelope.Version = r.oneOf("version", Version, Version)
	if err := r.done(); err != nil {
		return nil, err
	}

	micros, ok := parseTimestamp(envelope.Timestamp)
	if !ok {
		return nil, Rejectf(RejectSchema,
			"timestamp must be RFC 3339 with Z and at most 6 decimals, such as 2026-03-02T12:00:00.000001Z, not %s",
			quote(envelope.Timestamp))
	}
	envelope.micros = micros

	if digest != nil {
		envelope.digest = *digest
	} else {
		envelope.digest = digestOf(canonical[:before], canonical[after:])
	}
	return envelope, nil
}

func (e *Envelope) metadata(r *reader) {
	r.expect("metadata", ObjectKind)
	r.enter("metadata.")
	e.Metadata.IhsanScore = r.score("ihsan_score")
	e.Metadata.SNRScore = r.score("snr_score")
	e.Metadata.Urgency = r.oneOf("urgency", UrgencyRealTime, UrgencyBatch)
	r.leave()
}

func (e *Envelope) payload(r *reader) {
	r.expect("payload", ObjectKind)
	r.enter("payload.")
	e.Payload.Action = r.text("action")
	e.Payload.Data = r.want("data", ObjectKind)
	e.Payload.PolicyHash = r.text("policy_hash")
	if n := len(e.Payload.PolicyHash); n > PolicyHashBytesMax {
		r.fault("payload.policy_hash is %d bytes, which exceeds the limit of %d", n, PolicyHashBytesMax)
	}

	e.Payload.StateHash = r.text("state_hash")
	var b [32]byte
	if s := e.Payload.StateHash; r.err == nil && s != "" && !DecodeHex(b[:], s) {
		r.fault("payload.state_hash must be 64 lowercase hex digits or empty, not %s", quote(s))
	}
	r.leave()
}

func (e *Envelope) sender(r *reader) {
	r.expect("sender", ObjectKind)
	r.enter("sender.")
	e.Sender.AgentID = r.text("agent_id")
	if n := len(e.Sender.AgentID); n > AgentIDBytesMax {
		r.fault("sender.agent_id is %d bytes, which exceeds the limit of %d", n, AgentIDBytesMax)
	}
	if strings.ContainsFunc(e.Sender.AgentID, func(c rune) bool { return c == ':' || isControl(c) }) {
		r.fault("sender.agent_id must not contain control characters or ':', got %s", quote(e.Sender.AgentID))
	}

	e.Sender.AgentType = r.oneOf("agent_type", AgentPAT, AgentSAT)
	e.Sender.PublicKey = r.hex32("public_key")
	r.leave()
}

// signature reads the value of the field signature. If it is null or its value is malformed, e.Signature stays nil.
func (e *Envelope) signature(r *reader) {
	switch kind := r.kind(); {
	case kind == NullKind:
		r.moveBehind(r.pos + len("null"))
		return
	case kind != ObjectKind:
		r.fault("signature must be an object, not %v", kind)
	}

	r.enter("signature.")
	r.oneOf("algorithm", SignatureAlgorithm, SignatureAlgorithm)
	if f := r.want("signed_fields", ArrayKind); r.err == nil && f.text != signedFields {
		r.fault("signature.signed_fields must be %s", signedFields)
	}

	var s Signature
	if DecodeHex(s.Value[:], r.text("value")) {
		e.Signature = &s
	}
	r.leave()
}

// isControl reports whether a code point is a control character.
func isControl(c rune) bool { return c < 0x20 || (0x7f <= c && c < 0xa0) }

// shortened returns a short, harmless text as it is, and [quote] of any other.
func shortened(s string) string {
	const bareBytesMax = 32
	if len(s) <= bareBytesMax && plainLen([]byte(s)) == len(s) {
		return s
	}
	return quote(s)
}

// parseTimestamp parses RFC 3339 with Z and at most six decimals. It returns microseconds since 1970.
func parseTimestamp(s string) (micros int64, ok bool) {
	const form, decimalsMax = "2006-01-02T15:04:05Z", 6

	// time.Parse would also accept more decimals, an hour of one digit, a time zone and a comma.
	if len(s) < len(form) || len(s) > len(form)+len(".")+decimalsMax {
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
