// Package attachment keeps free text out of envelopes, so that it can be erased later. An envelope itself cannot be
// erased: it becomes a ledger entry, which is permanent and is copied to other regions.
//
// The signed envelope contains a [Digest] in place of each [Attachment]. The text and its salt are sent alongside the
// envelope in a submission, which [Join] encodes and [Open] decodes and validates. Together, the text and the salt
// prove what was signed. The digest reveals only the text's length and entropy, because the salt prevents guessing.
//
// The caller chooses the salts. This package uses no randomness, because the state machine calls it.
package attachment

import (
	"crypto/sha256"
	"encoding/hex"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/bizra/bizra/pci"
)

// Attachment limits.
const (
	SaltBytes          = 32
	TextBytesMax       = 64 << 10
	RecordBytes        = 84        // stored by a voter per attachment, excluding the session and agent names
	PerProofMax        = 16        // attachments per envelope
	SubmissionBytesMax = 256 << 10 // encoded size of an envelope and its attachments
	submissionDepthMax = pci.DepthMax + 1
	entropyTolerance   = 0.0101 // two implementations may round to adjacent hundredths
	entropyHundredths  = 100
)

// Digest stands in for an attachment in payload.data.
type Digest struct {
	SHA256  [sha256.Size]byte // hash of the salt followed by the text
	Length  int64             // text length in code points, at least 1
	Entropy float64           // text entropy, from 0 to 1, rounded to two decimal places
}

// digestPrefix is how a digest starts in canonical JSON. Wherever it occurs, it starts an object: if the brace were
// inside a string, the quote would end that string, and a letter cannot follow a string.
const digestPrefix = `{"entropy":`

// ParseDigest parses v as the digest that stands in for an attachment in a proof. It returns false if v has any other
// form.
func ParseDigest(v pci.Value) (d Digest, ok bool) {
	rest, ok := strings.CutPrefix(v.Canonical(), digestPrefix)
	if !ok {
		return Digest{}, false
	}
	return parseDigestAfterPrefix(rest)
}

// DigestsIn returns the digests of all attachments in a payload.data value, at any depth. It runs in linear time.
func DigestsIn(data pci.Value) []Digest {
	_, candidates, ok := strings.Cut(data.Canonical(), digestPrefix)
	if !ok {
		return nil
	}

	// In canonical JSON, every digest starts with digestPrefix. It contains no nested object, so it ends before the
	// next candidate. Parsing no further keeps the time linear.
	var found []Digest
	for candidate := range strings.SplitSeq(candidates, digestPrefix) {
		if d, ok := parseDigestAfterPrefix(candidate); ok {
			found = append(found, d)
		}
	}
	return found
}

// parseDigestAfterPrefix parses an attachment's digest, {"entropy":…,"length":…,"sha256":"…"}, from the canonical JSON
// that follows [digestPrefix]. It ignores anything after the digest's closing brace.
func parseDigestAfterPrefix(text string) (digest Digest, ok bool) {
	// The first two cuts need no check. If a separator is missing, nothing is left for the last cut. If it belongs to
	// another object, the text before it does not parse as a number.
	entropy, text, _ := strings.Cut(text, `,"length":`)
	length, text, _ := strings.Cut(text, `,"sha256":"`)
	sum, _, closed := strings.Cut(text, `"}`)
	if !closed || !pci.DecodeHex(digest.SHA256[:], sum) {
		return Digest{}, false
	}

	var err error
	digest.Length, err = strconv.ParseInt(length, 10, 64)
	if err != nil || digest.Length < 1 || digest.Length > TextBytesMax {
		return Digest{}, false
	}

	digest.Entropy, err = strconv.ParseFloat(entropy, 64)
	if err != nil || digest.Entropy < 0 || digest.Entropy > 1 {
		return Digest{}, false
	}
	return digest, true
}

// BytesMax returns an upper bound on the length of the text, in bytes.
func (d Digest) BytesMax() int64 { return min(d.Length*utf8.UTFMax, TextBytesMax) }

// String returns "sha256:" followed by the hash in hexadecimal. The replicated state stores this string in place of the
// text.
func (d Digest) String() string { return "sha256:" + hex.EncodeToString(d.SHA256[:]) }

// Fields returns the digest as it appears in payload.data, in a form suitable for [pci.FromGo].
func (d Digest) Fields() map[string]any {
	return map[string]any{"sha256": hex.EncodeToString(d.SHA256[:]), "length": d.Length, "entropy": d.Entropy}
}

// AppendCanonical appends the canonical JSON encoding of d to b and returns the extended buffer.
func (d Digest) AppendCanonical(b []byte) []byte {
	b = pci.AppendFloat(append(b, digestPrefix...), d.Entropy)
	b = strconv.AppendInt(append(b, `,"length":`...), d.Length, 10)
	b = hex.AppendEncode(append(b, `,"sha256":"`...), d.SHA256[:])
	return append(b, `"}`...)
}

// MarshalJSON returns the canonical form.
func (d Digest) MarshalJSON() ([]byte, error) { return d.AppendCanonical(nil), nil }

// Attachment is a piece of free text that is stored off-ledger, with the salt of its digest.
type Attachment struct {
	Salt [SaltBytes]byte
	Text string // valid UTF-8, not empty

	hashed *hashedText // set by [Open], because a leader needs the hash five times
}

// hashedText is an attachment's content at the time when it was hashed.
type hashedText struct {
	salt [SaltBytes]byte
	text string
	sum  [sha256.Size]byte
}

// Sum returns the SHA-256 hash of the salt followed by the text.
func (a *Attachment) Sum() [sha256.Size]byte {
	// The fields may have been changed since. Comparing a text with itself does not read it.
	if known := a.hashed; known != nil && known.salt == a.Salt && known.text == a.Text {
		return known.sum
	}

	salted := make([]byte, 0, 512) // most attachments fit on the stack
	salted = append(salted, a.Salt[:]...)
	salted = append(salted, a.Text...)
	return sha256.Sum256(salted)
}

// Remember is [Attachment.Sum], and spares later calls of that from hashing the text again.
func (a *Attachment) Remember() [sha256.Size]byte {
	a.hashed = &hashedText{a.Salt, a.Text, a.Sum()}
	return a.hashed.sum
}

// Digest returns what a proof contains in place of the attachment: its salted hash, its length and its entropy. It
// returns a [*pci.Reject] if the text is empty or too long.
func (a *Attachment) Digest() (Digest, error) {
	if a.Text == "" || len(a.Text) > TextBytesMax {
		return Digest{}, pci.Rejectf(pci.RejectSchema, "an attachment must be 1 to %d bytes, not %d",
			TextBytesMax, len(a.Text))
	}

	length, entropy := lengthAndEntropy(a.Text)
	return Digest{
		SHA256: a.Sum(), Length: int64(length),
		Entropy: math.Round(float64(entropy*entropyHundredths)) / entropyHundredths,
	}, nil
}

// Check verifies that each attachment matches a different digest in the proof's payload.data. A digest may have no
// attachment, because it may be withheld or erased. Any error is a [*pci.Reject].
func Check(data pci.Value, attachments []Attachment) error {
	if len(attachments) == 0 {
		return nil
	}
	if len(attachments) > PerProofMax {
		return pci.Rejectf(pci.RejectSchema, "the envelope has %d attachments, which exceeds the limit of %d",
			len(attachments), PerProofMax)
	}

	unmatched := DigestsIn(data)
	for i := range attachments {
		actual, err := attachments[i].Digest()
		if err != nil {
			return err
		}

		at := slices.IndexFunc(unmatched, func(d Digest) bool { return d.SHA256 == actual.SHA256 })
		if at < 0 {
			return pci.Rejectf(pci.RejectSchema, "attachment %d has digest %x, which payload.data does not "+
				"reference: hash the salt and text exactly as sent, and send each attachment once",
				i, actual.SHA256)
		}

		// The hash does not cover the signed length and entropy. Quotas are charged by that length, so a sender must
		// not be able to understate it.
		if signed := unmatched[at]; signed.Length != actual.Length ||
			math.Abs(signed.Entropy-actual.Entropy) > entropyTolerance {
			return pci.Rejectf(pci.RejectSchema,
				"attachment %d has length %d and entropy %.2f, but payload.data specifies %d and %.2f",
				i, actual.Length, actual.Entropy, signed.Length, signed.Entropy)
		}
		unmatched = slices.Delete(unmatched, at, at+1)
	}

	return nil
}
