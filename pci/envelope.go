package pci

import (
	"bytes"

	"github.com/zeebo/blake3"
)

// DigestPrefix begins the input of every digest of this package. No other BLAKE3 digest can be mistaken for one.
const DigestPrefix = "bizra-pci-v1:"

// usualBytes is enough for [DigestPrefix] and most envelopes, which can then be hashed without a heap allocation.
const usualBytes = 2 << 10

// Envelope is a decoded envelope that satisfies the schema. Its fields must not change: the digest would stay the same.
type Envelope struct {
	Version    string // "1.0.0"
	EnvelopeID string // a UUID, as received
	Timestamp  string // RFC 3339 with Z, as received
	Nonce      [32]byte
	Sender     Sender
	Payload    Payload
	Metadata   Metadata
	Signature  *Signature // nil only from Inspect

	canonical []byte
	digest    [32]byte
	micros    int64
}

// Sender names the agent and the key it signs with.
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

// Metadata has the sender's claims about its own work.
type Metadata struct {
	IhsanScore float64 // in [0,1]
	SNRScore   float64 // in [0,1]
	Urgency    string  // REAL_TIME or BATCH
}

// Signature is the sender's Ed25519 signature over the digest.
type Signature struct {
	Value [64]byte
}

// Decode decodes an envelope. It accepts any spacing, order of fields and escapes, and is strict otherwise. The error
// is a [*Reject]: with [RejectSignature] if the signature is missing, null or not 128 lower-case hex digits, and with
// [RejectSchema] for any other fault. Decode does not verify the signature; see [Envelope.Verify].
func Decode(wire []byte) (*Envelope, error) {
	e, err := Inspect(wire)
	if err != nil {
		return nil, err
	}
	return e.signed()
}

// DecodeCanonical is [Decode] for text in canonical form. It refuses any other text with [RejectSchema].
func DecodeCanonical(b []byte) (*Envelope, error) { return DecodeShared(bytes.Clone(b)) }

// DecodeShared is [DecodeCanonical], but [Envelope.Canonical] returns b itself, so the caller must not change b
// afterward. The envelope's strings do not refer to b: keeping one does not keep a larger buffer in memory.
func DecodeShared(b []byte) (*Envelope, error) {
	if err := checkCanonical(b); err != nil {
		return nil, err
	}

	e, err := newEnvelope(b, nil)
	if err != nil {
		return nil, err
	}
	return e.signed()
}

// CutEnvelope is [DecodeCanonical] for an envelope at the start of a longer text. It also returns the text after it.
// If there is no valid envelope, it returns nil and the whole text.
func CutEnvelope(text []byte) (e *Envelope, rest []byte) {
	end := valueEnd(text[:min(len(text), EnvelopeBytesMax)], 0, DepthMax)
	if end == notCanonical {
		return nil, text
	}

	e, err := newEnvelope(bytes.Clone(text[:end]), nil)
	if err != nil || e.Signature == nil {
		return nil, text
	}
	return e, text[end:]
}

// checkCanonical refuses a text that is not canonical JSON within the limits of an envelope.
func checkCanonical(text []byte) error {
	canonical, err := canonicalOf(text, Limits{})
	if err != nil {
		return err
	}
	if !bytes.Equal(text, canonical) {
		at := difference(text, canonical)
		return Rejectf(RejectSchema, "the envelope must be in canonical form; it differs at byte %d", at)
	}
	return nil
}

// Inspect is [Decode] for an envelope that may be unsigned. If the signature is missing, null or malformed, the
// envelope has a nil Signature. It can show an envelope before it is signed or after it was refused.
func Inspect(wire []byte) (*Envelope, error) {
	canonical, err := canonicalOf(wire, Limits{})
	if err != nil {
		return nil, err
	}
	return newEnvelope(bytes.Clone(canonical), nil)
}

func (e *Envelope) signed() (*Envelope, error) {
	if e.Signature == nil {
		return nil, e.unsigned()
	}
	return e, nil
}

func (e *Envelope) unsigned() error {
	return Rejectf(RejectSignature, "signature must be an object whose value is 128 lower-case hex digits")
}

// Canonical returns the canonical form with the signature. The caller must not change it.
func (e *Envelope) Canonical() []byte { return e.canonical }

// Digest returns the digest that is signed: BLAKE3-256 of [DigestPrefix] and the canonical form without the field
// signature.
func (e *Envelope) Digest() [32]byte { return e.digest }

// TimestampMicros returns the timestamp in microseconds since 1970.
func (e *Envelope) TimestampMicros() int64 { return e.micros }

// MarshalJSON returns the canonical form.
func (e *Envelope) MarshalJSON() ([]byte, error) { return bytes.Clone(e.canonical), nil }

// difference returns the index of the first byte that differs.
func difference(a, b []byte) int {
	n := min(len(a), len(b))
	for i := range n {
		if a[i] != b[i] {
			return i
		}
	}
	return n
}

// digestOf computes the digest of an envelope from its canonical form before and after the field signature.
func digestOf(before, after []byte) [32]byte {
	var room [usualBytes]byte
	text := append(room[:0], DigestPrefix...)
	text = append(text, before...)
	text = append(text, after...)
	return blake3.Sum256(text)
}

// DigestOf returns the digest of any JSON value: BLAKE3-256 of [DigestPrefix] and the value's canonical form.
func DigestOf(v Value) [32]byte {
	var room [usualBytes]byte
	return blake3.Sum256(v.AppendCanonical(append(room[:0], DigestPrefix...)))
}
