package pci

import (
	"bytes"

	"github.com/zeebo/blake3"
)

// DigestPrefix is the domain separator prepended to the input of every digest in this package, so that no other BLAKE3
// digest can be mistaken for one.
const DigestPrefix = "bizra-pci-v1:"

// typicalEnvelopeBytes sizes a stack buffer that fits [DigestPrefix] and most envelopes, so that hashing them needs no
// heap allocation.
const typicalEnvelopeBytes = 2 << 10

// Envelope is a decoded envelope that satisfies the schema. Its fields must not be modified, because the digest is not
// recomputed.
type Envelope struct {
	Version    string // "1.0.0"
	EnvelopeID string // a UUID, as received
	Timestamp  string // RFC 3339 with Z, as received
	Nonce      [32]byte
	Sender     Sender
	Payload    Payload
	Metadata   Metadata
	Signature  *Signature // nil only if returned by Inspect

	canonical       []byte
	digest          [32]byte
	timestampMicros int64
}

// Sender identifies the agent and its signing key.
type Sender struct {
	AgentType string // PAT or SAT
	AgentID   string // at most 256 bytes, without control characters and ':'
	PublicKey [32]byte
}

// Payload describes what the agent did.
type Payload struct {
	Action     string
	Data       Value  // an object; its fields depend on the action
	PolicyHash string // the policy that the agent acted under, at most 128 bytes
	StateHash  string // the head that the agent acted on, 64 hex digits or empty
}

// Metadata holds the sender's claims about its own work.
type Metadata struct {
	IhsanScore float64 // in [0,1]
	SNRScore   float64 // in [0,1]
	Urgency    string  // REAL_TIME or BATCH
}

// Signature is the sender's Ed25519 signature over the digest.
type Signature struct {
	Value [64]byte
}

// Decode decodes an envelope. It accepts any whitespace, field order and string escapes, but is otherwise strict. Any
// error is a [*Reject]. Its code is [RejectSignature] if the signature is missing, null or not 128 lowercase hex
// digits, and [RejectSchema] otherwise. Decode does not verify the signature; see [Envelope.Verify].
func Decode(wire []byte) (*Envelope, error) {
	e, err := Inspect(wire)
	if err != nil {
		return nil, err
	}
	return e.requireSignature()
}

// DecodeCanonical is like [Decode] but rejects non-canonical input with [RejectSchema].
func DecodeCanonical(b []byte) (*Envelope, error) { return DecodeShared(bytes.Clone(b)) }

// DecodeShared is like [DecodeCanonical] but does not copy b. [Envelope.Canonical] returns b itself, so the caller must
// not modify b afterward. The envelope's strings do not alias b, so retaining one does not pin a larger buffer in
// memory.
func DecodeShared(b []byte) (*Envelope, error) {
	if err := checkCanonical(b); err != nil {
		return nil, err
	}

	// Without a precomputed digest, parseEnvelope computes it.
	e, err := parseEnvelope(b, nil)
	if err != nil {
		return nil, err
	}
	return e.requireSignature()
}

// CutEnvelope is like [DecodeCanonical] but decodes an envelope at the start of text, and also returns the remaining
// bytes. That lets a caller decode an envelope inside larger JSON without parsing it twice. If text does not start with
// a valid envelope, it returns nil, text.
func CutEnvelope(text []byte) (e *Envelope, rest []byte) {
	end := valueEnd(text[:min(len(text), EnvelopeBytesMax)], 0, DepthMax)
	if end == notCanonical {
		return nil, text
	}

	e, err := parseEnvelope(bytes.Clone(text[:end]), nil)
	if err != nil || e.Signature == nil {
		return nil, text
	}
	return e, text[end:]
}

// checkCanonical returns a [*Reject] unless text is canonical JSON within the envelope limits.
func checkCanonical(text []byte) error {
	canonical, err := toCanonical(text, Limits{})
	if err != nil {
		return err
	}
	if !bytes.Equal(text, canonical) {
		at := firstDifference(text, canonical)
		return Rejectf(RejectSchema, "the envelope must be in canonical form; it differs at byte %d", at)
	}
	return nil
}

// Inspect is like [Decode] but accepts unsigned envelopes. If the signature is missing, null or malformed, the
// envelope's Signature is nil. Use it to display an envelope before it is signed or after it is rejected.
func Inspect(wire []byte) (*Envelope, error) {
	canonical, err := toCanonical(wire, Limits{})
	if err != nil {
		return nil, err
	}
	return parseEnvelope(bytes.Clone(canonical), nil)
}

// requireSignature returns e if it has a well-formed signature, and a [*Reject] otherwise. It does not verify the
// signature.
func (e *Envelope) requireSignature() (*Envelope, error) {
	if e.Signature == nil {
		return nil, e.missingSignatureError()
	}
	return e, nil
}

func (e *Envelope) missingSignatureError() error {
	return Rejectf(RejectSignature, "signature must be an object whose value is 128 lowercase hex digits")
}

// Canonical returns the canonical form, including the signature. The caller must not modify the result.
func (e *Envelope) Canonical() []byte { return e.canonical }

// Digest returns the signed digest: the BLAKE3-256 hash of [DigestPrefix] followed by the canonical form without the
// "signature" field.
func (e *Envelope) Digest() [32]byte { return e.digest }

// TimestampMicros returns the timestamp in microseconds since the Unix epoch.
func (e *Envelope) TimestampMicros() int64 { return e.timestampMicros }

// MarshalJSON returns the canonical form.
func (e *Envelope) MarshalJSON() ([]byte, error) { return bytes.Clone(e.canonical), nil }

// firstDifference returns the index of the first byte at which a and b differ, or the shorter length if one is a prefix
// of the other.
func firstDifference(a, b []byte) int {
	n := min(len(a), len(b))
	for i := range n {
		if a[i] != b[i] {
			return i
		}
	}
	return n
}

// digestOfParts computes an envelope's digest from the parts of its canonical form before and after the "signature"
// field.
func digestOfParts(before, after []byte) [32]byte {
	var buf [typicalEnvelopeBytes]byte
	text := append(buf[:0], DigestPrefix...)
	text = append(text, before...)
	text = append(text, after...)
	return blake3.Sum256(text)
}

// DigestOf returns the digest of any JSON value: BLAKE3-256 of [DigestPrefix] and the value's canonical form.
func DigestOf(v Value) [32]byte {
	var buf [typicalEnvelopeBytes]byte
	return blake3.Sum256(v.AppendCanonical(append(buf[:0], DigestPrefix...)))
}
