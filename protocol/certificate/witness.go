package certificate

import (
	"bytes"
	"errors"
	"fmt"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/note"

	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// ErrWitness indicates that a line is not a valid signature by an external witness.
var ErrWitness = errors.New("invalid external witness signature")

// CheckWitness verifies that a line is a signature of the certificate's body by witness, a cosigner outside the
// federation. The witness must not have the name of a region.
func CheckWitness(certificate, line []byte, witness note.Verifier, doc *federation.Document) error {
	_, body, err := readBody(certificate, doc)
	if err != nil {
		return err
	}

	for i := range doc.Regions {
		if witness.Name() == doc.OriginLine(doc.Regions[i].Name) {
			return fmt.Errorf("%w: %q is the name of a region", ErrWitness, witness.Name())
		}
	}

	if _, err := openSignatureLine(body, line, witness); err != nil {
		return fmt.Errorf("%w: %w", ErrWitness, err)
	}
	return nil
}

// WithWitnesses appends external witness signature lines to a certificate, up to the limit for a note. Verify the lines
// with [CheckWitness] first.
func WithWitnesses(certificate []byte, lines ...[]byte) []byte {
	room := signaturesMax - bytes.Count(certificate, []byte("\n— "))
	return append(bytes.Clone(certificate), bytes.Join(lines[:max(0, min(room, len(lines)))], nil)...)
}

// stripWitnesses returns a certificate, as a peer served it, without the signatures of keys that are not in the
// federation document, such as those of outside witnesses. It returns an error unless the remaining signatures form a
// quorum; see [Policy].
func stripWitnesses(served []byte, point *checkpoint.Checkpoint, doc *federation.Document) ([]byte, error) {
	if len(served) > NoteBytesMax {
		return nil, fmt.Errorf("%w: %d bytes exceeds the limit of %d", ErrCertificate, len(served), NoteBytesMax)
	}

	policy, err := Policy(doc, point.Region())
	if err != nil {
		return nil, err
	}

	_, signed, err := torchwood.VerifyCheckpoint(served, policy)
	if err != nil {
		return nil, fmt.Errorf("%w of %q at size %d: %w", ErrCertificate, point.OriginLine, point.Size, err)
	}
	if signed.Text != string(point.Body()) {
		return nil, fmt.Errorf("%w: its text contains more than the checkpoint's body", ErrCertificate)
	}

	// Without signers, note.Sign only encodes the note again with the signatures that it has.
	signed.UnverifiedSigs = nil
	certificate, err := note.Sign(signed)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCertificate, err)
	}
	return certificate, nil
}
