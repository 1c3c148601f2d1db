package pci

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"
)

// Draft is an unsigned envelope. AgentType, AgentID, Action and Data are required. Regions also require PolicyHash.
type Draft struct {
	EnvelopeID string    // a UUID; empty means a random one
	Timestamp  time.Time // truncated to microseconds; zero means now
	Nonce      [32]byte  // must never repeat; zero means a random one
	AgentType  string    // AgentPAT or AgentSAT
	AgentID    string
	Action     string
	Data       Value // an object, see [FromGo]
	PolicyHash string
	StateHash  string
	IhsanScore float64 // in [0,1]
	SNRScore   float64 // in [0,1]
	Urgency    string  // empty means UrgencyRealTime
}

// withDefaults returns d with its unset ID, nonce, timestamp and urgency filled in. It uses the local clock and
// randomness.
func (d Draft) withDefaults() (Draft, error) {
	if d.EnvelopeID == "" {
		id, err := uuid.NewRandom()
		if err != nil {
			return d, fmt.Errorf("generating envelope ID: %w", err)
		}
		d.EnvelopeID = id.String()
	}

	if d.Nonce == ([32]byte{}) {
		if _, err := rand.Read(d.Nonce[:]); err != nil {
			return d, fmt.Errorf("generating nonce: %w", err)
		}
	}

	if d.Timestamp.IsZero() {
		d.Timestamp = time.Now()
	}
	if d.Urgency == "" {
		d.Urgency = UrgencyRealTime
	}
	return d, nil
}

// Sign signs a draft, filling in the ID, nonce, timestamp and urgency if they are unset. If the draft does not satisfy
// the schema, it returns a [*Reject] with code [RejectSchema].
func Sign(d Draft, key Signer) (*Envelope, error) {
	d, err := d.withDefaults()
	if err != nil {
		return nil, err
	}

	// AppendString would silently replace invalid UTF-8, and the signer would sign something other than the draft.
	for _, s := range []string{d.EnvelopeID, d.AgentType, d.AgentID, d.Action, d.PolicyHash, d.StateHash, d.Urgency} {
		if !utf8.ValidString(s) {
			return nil, Rejectf(RejectSchema, "%s is not valid UTF-8", quoteTruncated(s))
		}
	}

	before, after := d.canonicalParts(key.Public())
	digest := digestOfParts(before, after)
	signature, err := key.Sign(digest[:])
	if err != nil {
		return nil, err // already says which signer failed
	}

	canonical := insertSignature(before, signature, after)
	if err := checkCanonical(canonical); err != nil { // it may be too long or too deep
		return nil, fmt.Errorf("the draft is not a valid envelope: %w", err)
	}
	e, err := parseEnvelope(canonical, &digest)
	if err != nil {
		return nil, fmt.Errorf("the draft is not a valid envelope: %w", err)
	}
	return e, nil
}

// insertSignature builds a complete canonical envelope: it appends the "signature" field to data, the first part from
// [Draft.canonicalParts], and then the second part.
func insertSignature(data []byte, signature [64]byte, after []byte) []byte {
	data = append(data, `,"signature":{"algorithm":"`+SignatureAlgorithm+`"`...)
	data = append(data, `,"signed_fields":`+signedFields+`,"value":"`...)
	data = hex.AppendEncode(data, signature[:])
	data = append(data, `"}`...)
	return append(data, after...)
}

// canonicalParts returns the draft's canonical form, split where the "signature" field belongs. The digest covers both
// parts.
func (d Draft) canonicalParts(publicKey [32]byte) (before, after []byte) {
	b := make([]byte, 0, 1024+len(d.Data.text))
	b = AppendString(append(b, `{"envelope_id":`...), d.EnvelopeID)
	b = AppendFloat(append(b, `,"metadata":{"ihsan_score":`...), d.IhsanScore)
	b = AppendFloat(append(b, `,"snr_score":`...), d.SNRScore)
	b = AppendString(append(b, `,"urgency":`...), d.Urgency)
	b = hex.AppendEncode(append(b, `},"nonce":"`...), d.Nonce[:])
	b = AppendString(append(b, `","payload":{"action":`...), d.Action)
	b = d.Data.AppendCanonical(append(b, `,"data":`...))
	b = AppendString(append(b, `,"policy_hash":`...), d.PolicyHash)
	b = AppendString(append(b, `,"state_hash":`...), d.StateHash)
	b = AppendString(append(b, `},"sender":{"agent_id":`...), d.AgentID)
	b = AppendString(append(b, `,"agent_type":`...), d.AgentType)
	b = hex.AppendEncode(append(b, `,"public_key":"`...), publicKey[:])
	b = append(b, `"}`...)

	after = append(make([]byte, 0, 64), `,"timestamp":"`...)
	after = d.Timestamp.UTC().Truncate(time.Microsecond).AppendFormat(after, time.RFC3339Nano)
	after = append(after, `","version":"`+Version+`"}`...)
	return b, after
}
