package checkpoint

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// Signature types of c2sp.org/signed-note.
const (
	signatureTypeLog    = 1
	signatureTypeCosign = 4
)

// CheckQuorum verifies the signatures on a certificate for c and returns the cosigning regions. The certificate must
// contain the body, the signature of the origin, exactly quorum-1 cosignatures sorted by region, and nothing else. Only
// the regions' names and keys are read from the federation document doc; the caller must check that the checkpoint
// references that document.
func (c *Checkpoint) CheckQuorum(certificate []byte, doc *federation.Document) (cosigners []string, err error) {
	body := c.Body()
	rest, ok := strings.CutPrefix(string(certificate), string(body)+"\n")
	if !ok {
		return nil, fmt.Errorf("note text is not the body of a checkpoint of %q", c.OriginLine)
	}

	signatures := strings.Count(rest, "\n")
	quorum := federation.Quorum(len(doc.Regions))
	if signatures != quorum || !strings.HasSuffix(rest, "\n") {
		return nil, fmt.Errorf("found %d signatures, expected %d", signatures, quorum)
	}

	var signers []string
	for line := range strings.Lines(rest) {
		name, _, _ := strings.Cut(strings.TrimPrefix(line, "— "), " ")
		region, known := doc.Region(RegionOf(name))
		isFirst := len(signers) == 0
		switch {
		case !known || name != doc.OriginLine(region.Name):
			return nil, fmt.Errorf("signature from %.140q, which is not a region in the federation document", name)
		// Requiring this order gives a certificate a single encoding, and keeps a region from counting twice.
		case isFirst != (name == c.OriginLine), len(signers) > 1 && region.Name <= signers[len(signers)-1]:
			return nil, fmt.Errorf("the signature from %q must come first, followed by the others sorted by name",
				c.OriginLine)
		case !verifyLine(line, name, region, isFirst, body):
			return nil, fmt.Errorf("invalid signature from %q for %q at size %d", name, c.OriginLine, c.Size)
		}

		signers = append(signers, region.Name)
	}

	return signers[1:], nil
}

// verifyLine reports whether line is a valid signature of body by region, whose keys have the given name. The origin
// signs with its log key (c2sp.org/signed-note). Any other region signs with its cosign key, and includes a timestamp
// (c2sp.org/tlog-cosignature).
func verifyLine(line, name string, region *federation.Region, isOrigin bool, body []byte) bool {
	signatureType := byte(signatureTypeCosign)
	key := region.CosignKey
	timeBytes := 8
	if isOrigin {
		signatureType = signatureTypeLog
		key = region.LogKey
		timeBytes = 0
	}

	// A signature line holds the key ID, a timestamp if it is a cosignature, and the signature.
	const idBytes = 4
	encoded, named := strings.CutPrefix(line, "— "+name+" ")
	data, ok := pci.DecodeBase64(strings.TrimSuffix(encoded, "\n"))
	if !named || !ok || len(data) != idBytes+timeBytes+ed25519.SignatureSize {
		return false
	}

	// The key ID is the start of SHA-256(name ‖ "\n" ‖ signature type ‖ public key).
	id := sha256.Sum256(slices.Concat([]byte(name), []byte{'\n', signatureType}, key[:]))
	if !slices.Equal(data[:idBytes], id[:idBytes]) {
		return false
	}

	if !isOrigin {
		body = fmt.Appendf(nil, "cosignature/v1\ntime %d\n%s", binary.BigEndian.Uint64(data[idBytes:]), body)
	}
	return ed25519.Verify(key[:], body, data[idBytes+timeBytes:])
}
