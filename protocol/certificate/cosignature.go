package certificate

import (
	"bytes"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/note"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

const (
	// LineBytesMax is the maximum size of a region's signature line: two names and 76 base64-encoded bytes.
	LineBytesMax = 256
	// unixSecondsMax is about the year 36800.
	unixSecondsMax = 1 << 40
)

// ErrCosignature indicates that a line is not the region's cosignature of the body.
var ErrCosignature = errors.New("invalid cosignature")

// CosignVerifier returns a verifier for a region's cosign key. The key's name is <federation>/<region>.
func CosignVerifier(name string, key [32]byte) (*torchwood.CosignatureVerifier, error) {
	v, err := torchwood.NewCosignatureVerifierFromKey(name, ed25519.PublicKey(key[:]))
	if err != nil {
		return nil, fmt.Errorf("cosign key of %q: %w", name, err)
	}
	return v, nil
}

// fixedTimeCosigner is a [note.Signer] that cosigns with a given timestamp. torchwood's own signer reads the clock.
type fixedTimeCosigner struct {
	note.Verifier
	key         pci.Signer
	unixSeconds int64
}

// Sign returns a cosignature/v1 of body (c2sp.org/tlog-cosignature): the timestamp in 8 big-endian bytes, followed by
// the Ed25519 signature.
func (s fixedTimeCosigner) Sign(body []byte) ([]byte, error) {
	signed, err := s.key.Sign(append(fmt.Appendf(nil, "cosignature/v1\ntime %d\n", s.unixSeconds), body...))
	return append(binary.BigEndian.AppendUint64(nil, uint64(s.unixSeconds)), signed[:]...), err //nolint:gosec // positive, see Cosign
}

// Cosign returns a region's cosignature of a checkpoint body, as a note signature line including the trailing newline.
// unixSeconds is the current time. A region can't cosign its own checkpoint. If the region has a generation number,
// because it joined later or was recovered, region must be <name>/<generation>, as in [federation.Document.OriginLine].
func Cosign(body []byte, region string, key pci.Signer, unixSeconds int64) ([]byte, error) {
	c, err := checkpoint.ParseBody(body)
	if err != nil {
		return nil, fmt.Errorf("cosign: %w", err)
	}
	if name, _, _ := strings.Cut(region, "/"); c.Region() == name {
		return nil, fmt.Errorf("cosign: region %q can't cosign its own checkpoint", region)
	}
	if unixSeconds < 1 || unixSeconds > unixSecondsMax {
		return nil, fmt.Errorf("cosign: time %d must be between 1 and %d seconds", unixSeconds, int64(unixSecondsMax))
	}

	v, err := CosignVerifier(checkpoint.OriginLine(c.Federation(), region), key.Public())
	if err != nil {
		return nil, err
	}

	signed, err := note.Sign(&note.Note{Text: string(body)}, fixedTimeCosigner{v, key, unixSeconds})
	if err != nil {
		return nil, fmt.Errorf("cosign a checkpoint of %q: %w", c.OriginLine, err)
	}

	// Strip the body and the empty line, which leaves the signature line.
	return signed[len(body)+1:], nil
}

// CheckCosignature verifies that line is the region's cosignature of body, and returns its timestamp. Any error wraps
// [ErrCosignature] or [ErrOtherDocument].
func CheckCosignature(body, line []byte, doc *federation.Document, region string) (unixSeconds int64, err error) {
	c, err := checkpoint.ParseBody(body)
	if err != nil {
		return 0, fmt.Errorf("%w: %w", ErrCosignature, err)
	}
	if err := CheckDocument(c, doc); err != nil {
		return 0, err
	}
	return checkCosignatureLine(c, body, line, doc, region)
}

// checkCosignatureLine verifies that line is region's cosignature of checkpoint c, whose text is body, and returns its
// timestamp in Unix seconds. The caller must have checked that c references the federation document doc. A region
// cannot cosign its own checkpoint.
func checkCosignatureLine(
	c *checkpoint.Checkpoint, body, line []byte, doc *federation.Document, region string,
) (int64, error) {
	r, known := doc.Region(region)
	if !known || region == c.Region() {
		return 0, fmt.Errorf("%w: %q is not another region in the federation document", ErrCosignature, region)
	}

	v, err := CosignVerifier(doc.OriginLine(region), r.CosignKey)
	if err != nil {
		return 0, err
	}

	n, err := openSignatureLine(body, line, v)
	if err != nil {
		return 0, fmt.Errorf("%w of region %q: %w", ErrCosignature, region, err)
	}

	at, err := torchwood.CosignatureTimestamp(n.Sigs[0])
	if err != nil || at < 1 || at > unixSecondsMax {
		return 0, fmt.Errorf("%w of region %q: time must be between 1 and %d seconds",
			ErrCosignature, region, int64(unixSecondsMax))
	}
	return at, nil
}

// openSignatureLine verifies that line is exactly one canonical signature line of body by v's key. It returns the note
// that the two form.
func openSignatureLine(body, line []byte, v note.Verifier) (*note.Note, error) {
	// A note's text ends at its last empty line, so additional lines could change what the signature covers.
	if len(line) > LineBytesMax || bytes.Count(line, []byte("\n")) != 1 {
		return nil, fmt.Errorf("must be a single line of at most %d bytes", LineBytesMax)
	}
	signed := slices.Concat(body, []byte("\n"), line)
	n, err := note.Open(signed, note.VerifierList(v))
	if err != nil {
		return nil, err
	}
	return n, checkpoint.CheckForm(signed, n)
}
