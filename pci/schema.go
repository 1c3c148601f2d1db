package pci

import (
	"strings"
	"time"

	"github.com/google/uuid"
)

// Fixed values of members.
const (
	Version            = "1.0.0"
	SignatureAlgorithm = "ed25519"

	AgentPAT        = "PAT"
	AgentSAT        = "SAT"
	UrgencyRealTime = "REAL_TIME"
	UrgencyBatch    = "BATCH"
)

// Limits of members, in bytes of unescaped UTF-8.
const (
	AgentIDBytesMax    = 256
	PolicyHashBytesMax = 128
)

// signedFields is the only allowed value of signature.signed_fields.
const signedFields = `["version","envelope_id","timestamp","nonce","sender","payload","metadata"]`

// reader reads the members of an object in the order of the canonical form. So it can distinguish a missing member from
// an unknown one without a table. It keeps only the first fault.
type reader struct {
	c    cursor
	path string // of the object, with a point at the end; empty for the envelope itself
	have bool   // the cursor is on a member that was not read yet
	from int    // the member read last is text[from:to], with its name
	to   int
	err  error
}

func newReader(v Value, path string) reader {
	r := reader{c: v.cursor(), path: path}
	r.have = r.c.next()
	return r
}

func (r *reader) fault(format string, args ...any) {
	if r.err == nil {
		r.err = Rejectf(RejectSchema, format, args...)
	}
}

// take returns the next member if it has this name. ok is false if it is missing, or after a fault.
func (r *reader) take(name string) (v Value, ok bool) {
	if r.err != nil || !r.have || r.c.name > name {
		return Value{}, false
	}
	if r.c.name < name {
		r.fault("%s%s is not a member of an envelope", r.path, shortened(unescape(r.c.name)))
		return Value{}, false
	}
	v = r.c.value()
	r.from, r.to = r.c.start, r.c.to
	r.have = r.c.next()
	return v, true
}

// want returns the next member, which must have this name and kind.
func (r *reader) want(name string, kind Kind) Value {
	v, ok := r.take(name)
	switch {
	case r.err != nil:
	case !ok:
		r.fault("%s%s is missing", r.path, name)
	case v.Kind() != kind:
		r.fault("%s%s must be %v, not %v", r.path, name, kind, v.Kind())
	}
	return v
}

func (r *reader) text(name string) string { return r.want(name, StringKind).String() }

// done refuses members that were not read, and returns the first fault.
func (r *reader) done() error {
	if r.err == nil && r.have {
		r.fault("%s%s is not a member of an envelope", r.path, shortened(unescape(r.c.name)))
	}
	return r.err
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

// hex32 reads 64 lower-case hex digits.
func (r *reader) hex32(name string) (b [32]byte) {
	if s := r.text(name); r.err == nil && !DecodeHex(b[:], s) {
		r.fault("%s%s must be 64 lower-case hex digits, not %s", r.path, name, quote(s))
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

// newEnvelope checks text in canonical form against the schema.
func newEnvelope(canonical []byte, kind Kind) (*Envelope, error) {
	if kind != ObjectKind {
		return nil, Rejectf(RejectSchema, "an envelope must be an object, not %v", kind)
	}
	e := &Envelope{canonical: canonical}
	text := string(canonical)
	r := newReader(Value{kind: ObjectKind, text: text}, "")
	e.EnvelopeID = r.text("envelope_id")
	if r.err == nil && (len(e.EnvelopeID) != 36 || uuid.Validate(e.EnvelopeID) != nil) {
		r.fault("envelope_id must be a UUID in its form of 36 characters, not %s", quote(e.EnvelopeID))
	}
	e.metadata(&r)
	e.Nonce = r.hex32("nonce")
	e.payload(&r)
	e.sender(&r)
	before, after := len(text), len(text)
	if v, ok := r.take("signature"); ok {
		// The member sender precedes it, so also remove the comma.
		before, after = r.from-1, r.to
		e.signature(&r, v)
	}
	e.Timestamp = r.text("timestamp")
	e.Version = r.oneOf("version", Version, Version)
	if err := r.done(); err != nil {
		return nil, err
	}
	micros, ok := parseTimestamp(e.Timestamp)
	if !ok {
		return nil, Rejectf(RejectSchema, "timestamp must be RFC 3339 with Z and at most 6 decimals, such as 2026-03-02T12:00:00.000001Z, not %s", quote(e.Timestamp))
	}
	e.micros = micros
	e.digest = digestOf(canonical[:before], canonical[after:])
	return e, nil
}

func (e *Envelope) metadata(outer *reader) {
	r := newReader(outer.want("metadata", ObjectKind), "metadata.")
	r.err = outer.err
	e.Metadata.IhsanScore = r.score("ihsan_score")
	e.Metadata.SNRScore = r.score("snr_score")
	e.Metadata.Urgency = r.oneOf("urgency", UrgencyRealTime, UrgencyBatch)
	outer.err = r.done()
}

func (e *Envelope) payload(outer *reader) {
	r := newReader(outer.want("payload", ObjectKind), "payload.")
	r.err = outer.err
	e.Payload.Action = r.text("action")
	e.Payload.Data = r.want("data", ObjectKind)
	e.Payload.PolicyHash = r.text("policy_hash")
	if n := len(e.Payload.PolicyHash); n > PolicyHashBytesMax {
		r.fault("payload.policy_hash has %d bytes, at most %d are allowed", n, PolicyHashBytesMax)
	}
	e.Payload.StateHash = r.text("state_hash")
	var b [32]byte
	if s := e.Payload.StateHash; r.err == nil && s != "" && !DecodeHex(b[:], s) {
		r.fault("payload.state_hash must be 64 lower-case hex digits or empty, not %s", quote(s))
	}
	outer.err = r.done()
}

func (e *Envelope) sender(outer *reader) {
	r := newReader(outer.want("sender", ObjectKind), "sender.")
	r.err = outer.err
	e.Sender.AgentID = r.text("agent_id")
	if n := len(e.Sender.AgentID); n > AgentIDBytesMax {
		r.fault("sender.agent_id has %d bytes, at most %d are allowed", n, AgentIDBytesMax)
	}
	if strings.ContainsFunc(e.Sender.AgentID, func(c rune) bool { return c == ':' || isControl(c) }) {
		r.fault("sender.agent_id must be without control characters and ':', not %s", quote(e.Sender.AgentID))
	}
	e.Sender.AgentType = r.oneOf("agent_type", AgentPAT, AgentSAT)
	e.Sender.PublicKey = r.hex32("public_key")
	outer.err = r.done()
}

// signature reads the member signature. If it is null or its value is malformed, e.Signature stays nil.
func (e *Envelope) signature(outer *reader, v Value) {
	if v.Kind() == NullKind {
		return
	}
	if v.Kind() != ObjectKind {
		outer.fault("signature must be an object, not %v", v.Kind())
		return
	}
	r := newReader(v, "signature.")
	r.err = outer.err
	r.oneOf("algorithm", SignatureAlgorithm, SignatureAlgorithm)
	if f := r.want("signed_fields", ArrayKind); r.err == nil && f.text != signedFields {
		r.fault("signature.signed_fields must be %s", signedFields)
	}
	var s Signature
	if DecodeHex(s.Value[:], r.text("value")) {
		e.Signature = &s
	}
	outer.err = r.done()
}

// isControl reports whether a code point is a control character.
func isControl(c rune) bool { return c < 0x20 || 0x7f <= c && c < 0xa0 }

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
	// time.Parse would also accept a comma, more decimals, a time zone and an hour of one digit.
	if len(s) < len(form) || len(s) > len(form)+1+decimalsMax || s[13] != ':' || s[len(s)-1] != 'Z' || strings.Contains(s, ",") {
		return 0, false
	}
	t, err := time.Parse(time.RFC3339, s)
	if err != nil {
		return 0, false
	}
	return t.UnixMicro(), true
}
