package checkpoint

import (
	"bytes"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/mod/sumdb/note"

	"github.com/bizra/bizra/pci"
)

// NoteBytesMax is the maximum size of a checkpoint note: a body and one signature line.
const NoteBytesMax = BodyBytesMax + 512

// ErrNote is wrapped by errors about a note that is not a valid checkpoint of the expected origin.
var ErrNote = errors.New("invalid checkpoint note for origin")

// Verifier returns a verifier for the log key, with which a region signs its own checkpoints (signature type 0x01). The
// key's name is origin, the checkpoint's first line, such as "acme/eu".
func Verifier(origin string, logKey [32]byte) (note.Verifier, error) {
	vkey, err := note.NewEd25519VerifierKey(origin, logKey[:])
	if err != nil {
		return nil, fmt.Errorf("log key of %q: %w", origin, err)
	}
	v, err := note.NewVerifier(vkey)
	if err != nil {
		return nil, fmt.Errorf("log key of %q: %w", origin, err)
	}
	return v, nil
}

// noteSigner is a [note.Signer] that signs with key, under the name and key hash of its verifier.
type noteSigner struct {
	note.Verifier
	key pci.Signer
}

func (s noteSigner) Sign(msg []byte) ([]byte, error) {
	sig, err := s.key.Sign(msg)
	return sig[:], err
}

// Sign returns the checkpoint note: the body followed by a signature line from the region's log key. It returns an
// error if [ParseBody] would reject the checkpoint.
func Sign(c *Checkpoint, log pci.Signer) ([]byte, error) {
	body := c.Body()
	if _, err := ParseBody(body); err != nil {
		return nil, fmt.Errorf("sign a checkpoint: %w", err)
	}

	v, err := Verifier(c.OriginLine, log.Public())
	if err != nil {
		return nil, fmt.Errorf("sign a checkpoint: %w", err)
	}

	signed, err := note.Sign(&note.Note{Text: string(body)}, noteSigner{v, log})
	if err != nil {
		return nil, fmt.Errorf("sign a checkpoint of %q: %w", c.OriginLine, err)
	}
	return signed, nil
}

// CheckForm returns an error if a note contains signature lines other than the verified ones, or a signature that is
// not in standard base64. On its own, [note.Open] ignores lines from unknown keys, duplicate lines from the same key,
// and trailing bits after a signature.
func CheckForm(signed []byte, n *note.Note) error {
	if len(n.UnverifiedSigs) > 0 {
		return fmt.Errorf("signature from unexpected key %q", n.UnverifiedSigs[0].Name)
	}

	for _, s := range n.Sigs {
		if _, ok := pci.DecodeBase64(s.Base64); !ok {
			return fmt.Errorf("the signature from %q is not in standard padded base64", s.Name)
		}
	}

	// Without signers, note.Sign only encodes the note again. note.Open has dropped any duplicate lines, so the result
	// differs if there were some.
	if reencoded, err := note.Sign(n); err != nil || !bytes.Equal(reencoded, signed) {
		return errors.New("duplicate signature line")
	}
	return nil
}

// Signers returns the regions listed in a certificate, in order, starting with the one whose ledger it covers. It omits
// witnesses outside the federation, and does not verify any signatures.
func Signers(certificate string) []string {
	regions := []string{}

	// A certificate starts with <federation>/<region>, and a region's signature line with "— <federation>/<region>".
	federation, _, _ := strings.Cut(certificate, "/")
	for line := range strings.Lines(certificate) {
		if rest, ok := strings.CutPrefix(line, "— "+federation+"/"); ok {
			regions = append(regions, rest[:strings.IndexAny(rest+" ", " /")])
		}
	}
	return regions
}

// Open parses a signed checkpoint of the ledger named origin, such as "acme/eu", and verifies its signature with that
// region's log key. Any error wraps [ErrNote] or [ErrBody].
func Open(signed []byte, origin string, logKey [32]byte) (*Checkpoint, error) {
	if len(signed) > NoteBytesMax {
		return nil, fmt.Errorf("%w: %d bytes exceeds the limit of %d", ErrNote, len(signed), NoteBytesMax)
	}

	v, err := Verifier(origin, logKey)
	if err != nil {
		return nil, err
	}

	n, err := note.Open(signed, note.VerifierList(v))
	if err != nil {
		return nil, fmt.Errorf("%w %q: %w", ErrNote, origin, err)
	}
	if err := CheckForm(signed, n); err != nil {
		return nil, fmt.Errorf("%w %q: %w", ErrNote, origin, err)
	}

	c, err := ParseBody([]byte(n.Text))
	if err != nil {
		return nil, err
	}

	// A region could sign a checkpoint of another ledger with its own key.
	if c.OriginLine != origin {
		return nil, fmt.Errorf("%w %q: the body belongs to %q", ErrNote, origin, c.OriginLine)
	}
	return c, nil
}
