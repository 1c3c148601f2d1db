package certificate

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
)

// LevelsMax is the maximum number of federations on a path, including the root. A chain has one fewer anchor than it
// has levels.
const LevelsMax = 8

// AnchorChain is the upper part of a bundle. It links a certificate of the root federation to a certificate of a
// descendant. Parents serve it to their children. A chain with no anchors belongs to the root itself.
type AnchorChain struct {
	Certificate []byte           // the root's certificate
	Documents   []entry.Adoption // the root's federation documents; see [Bundle]
	Anchors     []Included       // from the root down; each contains the certificate that covers the next one
}

// Level is one ledger on the path from the root to an entry.
type Level struct {
	Child      string // the name under which the level above registered this federation; "" in the first level
	Checkpoint *checkpoint.Checkpoint
	Cosigners  []string // regions listed in the certificate, excluding the origin

	certificate []byte
}

// Path lists levels from the top down.
type Path []Level

// String returns the name of a ledger in a tree of federations, such as "world/a > acme > acme-inc/eu". From the root
// down, it lists each level's ledger, preceded by the name under which its parent registered it. No part can contain a
// space or ">".
func (p Path) String() string {
	var parts []string
	for _, l := range p {
		if l.Child != "" {
			parts = append(parts, l.Child)
		}
		parts = append(parts, l.Checkpoint.OriginLine)
	}
	return strings.Join(parts, " > ")
}

// Proves describes what level i of a verified path proves, and who verified its signatures. The path leads down a tree
// of federations to the ledger that has the entry. Each earlier level only has an anchor: an entry with its child's
// certificate.
func (p Path) Proves(i int) string {
	guarantee := "valid: the signers replayed the entry"
	verifiedBy := "verified here"
	if i < len(p)-1 {
		guarantee = fmt.Sprintf(
			"never rewritten: the anchor of %s extends its earlier ones, but does not prove validity", p[i+1].Child)
	}
	if i > 0 {
		verifiedBy = fmt.Sprintf("checked by the quorum of its parent %s, not here", p[i-1].Checkpoint.Federation())
	}

	signers := append([]string{p[i].Checkpoint.Region()}, p[i].Cosigners...)
	return fmt.Sprintf("signed by %s (%s); %s", strings.Join(signers, ", "), verifiedBy, guarantee)
}

// Path follows the chain down a tree of federations, and returns one level for each ledger. Each anchor must have been
// accepted and be included under the certificate above it. Path does not verify the root's certificate, so anyone can
// forge a chain that passes. Use [VerifyBundle] for verification.
func (c *AnchorChain) Path() (Path, error) {
	if len(c.Anchors) >= LevelsMax {
		return nil, fmt.Errorf("the path has %d levels, which exceeds the limit of %d: "+
			"register the federation closer to the root",
			len(c.Anchors)+1, LevelsMax)
	}

	root, err := readLevel("", c.Certificate)
	if err != nil {
		return nil, err
	}

	path := Path{root}
	for i, in := range c.Anchors {
		next, err := readAnchor(in, path[i].Checkpoint)
		if err != nil {
			return nil, fmt.Errorf("anchor %d: %w", i+1, err)
		}
		path = append(path, next)
	}

	return path, nil
}

// Extend returns the chain that leads one level further down a tree of federations, to a child. anchor is the parent's
// entry that contains the child's certificate. It must be included under the last checkpoint of [AnchorChain.Path].
func (c *AnchorChain) Extend(anchor Included) (*AnchorChain, error) {
	longer := &AnchorChain{c.Certificate, c.Documents, append(append([]Included{}, c.Anchors...), anchor)}
	if _, err := longer.Path(); err != nil {
		return nil, err
	}
	return longer, nil
}

// Bundle returns the bundle, the offline proof, for an entry that is included under the last checkpoint of
// [AnchorChain.Path]. It performs no validation.
func (c *AnchorChain) Bundle(entry Included) *Bundle {
	return &Bundle{Certificate: c.Certificate, Documents: c.Documents, Anchors: c.Anchors, Entry: entry}
}

// Chain returns the part of the bundle that leads from the root federation's certificate to the certificate that covers
// the entry.
func (b *Bundle) Chain() *AnchorChain { return &AnchorChain{b.Certificate, b.Documents, b.Anchors} }

// Marshal returns the chain, which links a root federation's certificate to a descendant's, as canonical JSON. It
// returns an error if [ParseAnchorChain] would reject the result.
func (c *AnchorChain) Marshal() ([]byte, error) {
	text := append(c.appendCertificateAndDocuments(c.appendAnchors([]byte("{")), nil), '}')
	if _, err := ParseAnchorChain(text); err != nil {
		return nil, fmt.Errorf("encode anchor chain: %w", err)
	}
	return text, nil
}

// ParseAnchorChain parses the chain of entries that links a root federation's certificate to a descendant's. The chain
// becomes part of a bundle, so it has the same limits. It does not verify the chain; see [AnchorChain.Path].
func ParseAnchorChain(data []byte) (*AnchorChain, error) {
	v, err := pci.Parse(data, pci.Limits{BytesMax: BundleBytesMax, DepthMax: bundleDepthMax})
	if err != nil {
		return nil, err
	}
	o := pci.ReadObject(v)
	c := readAnchorChain(o)
	if err := o.Done(); err != nil {
		return nil, err
	}
	return c, nil
}

// readAnchor verifies an anchor under the parent's checkpoint: its inclusion proof, its position and its signature. It
// returns the child's level of the path, parsed from that certificate.
func readAnchor(in Included, parent *checkpoint.Checkpoint) (Level, error) {
	if err := in.verifyInclusion(parent); err != nil {
		return Level{}, err
	}

	e, err := in.parseEntry(parent)
	if err != nil {
		return Level{}, err
	}

	child, certificate, ok := entry.ReadAnchor(e)
	if !ok {
		return Level{}, errors.New("the entry is not an accepted anchor")
	}
	if err := e.Envelope.Verify(); err != nil {
		return Level{}, err
	}
	return readLevel(child, certificate)
}

// cosignerLine matches the start of a signature line. Its groups are the signer's federation and region.
var cosignerLine = regexp.MustCompile(`^— ([a-z0-9.-]+)/([a-z0-9.-]{1,63})(?:/[0-9]{1,16})? `)

// readLevel parses a certificate of the named child federation, as one level of a path through a tree of federations.
// It checks that the origin signs first, followed by other regions of its federation in sorted order. It does not
// verify their signatures: the caller lacks the child's keys, and relies on the parent's check.
func readLevel(child string, certificate []byte) (Level, error) {
	c, err := checkpoint.ParseUnverified(certificate)
	if err != nil {
		return Level{}, fmt.Errorf("%w: %w", ErrCertificate, err)
	}

	level := Level{Child: child, Checkpoint: c, certificate: certificate}
	previousCosigner := ""

	// The signature lines follow the body and an empty line.
	signatures := string(certificate[len(c.Body())+1:])
	originLine, cosignerLines, _ := strings.Cut(signatures, "\n")
	if !strings.HasPrefix(originLine, "— "+c.OriginLine+" ") {
		return Level{}, fmt.Errorf("%w: the first signature is not from %s", ErrCertificate, c.OriginLine)
	}

	for line := range strings.Lines(cosignerLines) {
		m := cosignerLine.FindStringSubmatch(line)
		if len(m) < 3 || m[1] != c.Federation() || m[2] == c.Region() || m[2] <= previousCosigner {
			return Level{}, fmt.Errorf(
				"%w: the cosigners of %s must be other regions of its federation, sorted and unique",
				ErrCertificate, c.OriginLine)
		}
		level.Cosigners = append(level.Cosigners, m[2])
		previousCosigner = m[2]
	}

	return level, nil
}
