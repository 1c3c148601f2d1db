package checkpoint

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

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

// OriginNote returns the checkpoint note in a certificate: its body and its first signature, which is the origin's.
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
