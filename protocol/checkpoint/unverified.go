package checkpoint

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"golang.org/x/mod/sumdb/note"
)

// CertificateBytesMax is the maximum size of a certificate, which has up to 100 signature lines of at most 250 bytes
// each.
const CertificateBytesMax = 32 << 10

// UnverifiedBody returns the signed text of a certificate without verifying any signatures.
func UnverifiedBody(signed []byte) ([]byte, error) {
	if len(signed) > CertificateBytesMax {
		return nil, fmt.Errorf("certificate of %d bytes exceeds the limit of %d", len(signed), CertificateBytesMax)
	}

	// Without verifiers, note.Open always fails. If the note is well formed, the error contains it.
	_, err := note.Open(signed, note.VerifierList())
	var unverified *note.UnverifiedNoteError
	if !errors.As(err, &unverified) {
		return nil, fmt.Errorf("read a certificate: %w", err)
	}
	return []byte(unverified.Note.Text), nil
}

// OriginNote strips the cosignatures from a certificate. It returns the checkpoint's body and its first signature,
// which is by the origin.
func OriginNote(certificate []byte) []byte {
	body, lines, _ := bytes.Cut(certificate, []byte("\n\n"))
	line, _, _ := bytes.Cut(lines, []byte("\n"))
	return slices.Concat(body, []byte("\n\n"), line, []byte("\n"))
}

// ParseUnverified returns the checkpoint in a signed note or certificate without verifying any signatures.
func ParseUnverified(signed []byte) (*Checkpoint, error) {
	body, err := UnverifiedBody(signed)
	if err != nil {
		return nil, err
	}
	return ParseBody(body)
}

// ParseVerified returns the checkpoint in a certificate that the caller has verified. It is cheaper than
// [ParseUnverified], because it does not check the form of the signature lines.
func ParseVerified(certificate []byte) (*Checkpoint, error) {
	// The body ends at the first blank line. Without one, it is empty here, and ParseBody fails.
	bodyBytes := bytes.Index(certificate, []byte("\n\n")) + 1
	return ParseBody(certificate[:bodyBytes])
}

// DocumentVersion returns the version of the federation document that a certificate references, or 0 for an empty
// certificate. The caller must have verified it. Every node calls it for every certificate, so it parses only that
// line.
func DocumentVersion(certificate []byte) int64 {
	_, line, _ := bytes.Cut(certificate, []byte("\nfederation "))
	number, _, _ := bytes.Cut(line, []byte(" "))
	version, _ := strconv.ParseInt(string(number), 10, 64) // or 0
	return version
}
