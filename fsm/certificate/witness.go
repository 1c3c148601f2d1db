package certificate

import (
	"bytes"
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/note"

	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
)

// ErrWitness means that a line is not a valid signature of an outside witness.
var ErrWitness = errors.New("not an outside witness's line")

// CheckWitness verifies that a line is the witness's signature of the certificate's body. The witness must not have the
// name of a region.
func CheckWitness(certificate, line []byte, witness note.Verifier, doc *federation.Document) error {
	_, body, err := readBody(certificate, doc)
	if err != nil {
		return err
	}

	for i := range doc.Regions {
		if witness.Name() == doc.Origin(doc.Regions[i].Name) {
			return fmt.Errorf("%w: %q is the name of a region", ErrWitness, witness.Name())
		}
	}

	if _, err := openLine(body, line, witness); err != nil {
		return fmt.Errorf("%w: %w", ErrWitness, err)
	}
	return nil
}

// WithWitnesses appends the lines of outside witnesses to a certificate, up to the limit of a note. Check the lines
// with [CheckWitness] first.
func WithWitnesses(certificate []byte, lines ...[]byte) []byte {
	room := signaturesMax - bytes.Count(certificate, []byte("\n— "))
	return append(bytes.Clone(certificate), bytes.Join(lines[:max(0, min(room, len(lines)))], nil)...)
}

// WithoutWitnesses removes the signatures whose keys are not in the document, and verifies the rest like [Verify].
func WithoutWitnesses(
	served []byte, doc *federation.Document,
) (certificate []byte, c *checkpoint.Checkpoint, cosigners []string, err error) {
	_, n, err := open(served, doc)
	if err != nil {
		return nil, nil, nil, err
	}
	n.UnverifiedSigs = nil
	if certificate, err = note.Sign(n); err != nil {
		return nil, nil, nil, fmt.Errorf("%w: %w", ErrCertificate, err)
	}
	c, cosigners, err = Verify(certificate, doc)
	return certificate, c, cosigners, err
}
