package checkpoint

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

const (
	// BodyBytesMax is the maximum size of a body: two 63-byte names, three base64 hashes and four numbers.
	BodyBytesMax = 512
	// numberMax is the largest integer that every JSON reader represents exactly. It limits times and document
	// versions.
	numberMax = 1 << 53
	bodyLines = 6
)

// ErrBody is wrapped by errors about a malformed checkpoint body.
var ErrBody = errors.New("malformed checkpoint")

// Checkpoint is a region's statement about its ledger at a given size.
type Checkpoint struct {
	OriginLine     string   // <federation>/<region>
	Size           int64    // number of entries, from 1 to merkle.SizeMax
	Root           [32]byte // RFC 6962 root hash of the entries
	State          [32]byte // state commitment after the last entry
	TimeMillis     int64    // log time of the last entry, Unix milliseconds
	Document       int64    // version of the active federation document, from 1
	DocumentDigest [32]byte
}

// OriginLine returns the origin line of a region's ledger, <federation>/<region>. This is also the name of the key that
// signs the ledger.
//
// Starting with the region's second generation, the origin line has a third part; see [federation.Document.OriginLine].
func OriginLine(federation, region string) string { return federation + "/" + region }

// RegionOf returns the region in an origin line, which names a ledger as <federation>/<region> or
// <federation>/<region>/<generation>.
func RegionOf(origin string) string {
	_, region, _ := strings.Cut(origin, "/")
	region, _, _ = strings.Cut(region, "/")
	return region
}

// Region returns the region in the origin line.
func (c *Checkpoint) Region() string {
	return RegionOf(c.OriginLine)
}

// Federation returns the federation in the origin line.
func (c *Checkpoint) Federation() string {
	name, _, _ := strings.Cut(c.OriginLine, "/")
	return name
}

// Body returns the text that regions sign, including the trailing newline. It has the three lines of
// c2sp.org/tlog-checkpoint, followed by the state commitment, the log time, and the federation document's version and
// digest.
func (c *Checkpoint) Body() []byte {
	b64 := base64.StdEncoding
	b := append(make([]byte, 0, BodyBytesMax), c.OriginLine...)
	b = strconv.AppendInt(append(b, '\n'), c.Size, 10)
	b = b64.AppendEncode(append(b, '\n'), c.Root[:])
	b = b64.AppendEncode(append(b, "\nstate "...), c.State[:])
	b = strconv.AppendInt(append(b, "\ntime "...), c.TimeMillis, 10)
	b = strconv.AppendInt(append(b, "\nfederation "...), c.Document, 10)
	b = b64.AppendEncode(append(b, ' '), c.DocumentDigest[:])
	return append(b, '\n')
}

// ParseBody parses a checkpoint body. It accepts only the encoding that [Checkpoint.Body] produces. Any error wraps
// [ErrBody].
func ParseBody(body []byte) (*Checkpoint, error) {
	if len(body) > BodyBytesMax {
		return nil, fmt.Errorf("%w: %d bytes exceeds the limit of %d", ErrBody, len(body), BodyBytesMax)
	}

	lines := strings.Split(string(body), "\n")
	if len(lines) != bodyLines+1 || lines[bodyLines] != "" {
		return nil, fmt.Errorf("%w: must have %d newline-terminated lines", ErrBody, bodyLines)
	}

	p := bodyParser{}
	c := &Checkpoint{
		OriginLine: p.parseOriginLine(lines[0]),
		Size:       p.parseNumber("size", lines[1], 1, merkle.SizeMax),
		Root:       p.parseHash("root", lines[2]),
	}

	c.State = p.parseHash("state", p.cutPrefix("state ", lines[3]))
	c.TimeMillis = p.parseNumber("time", p.cutPrefix("time ", lines[4]), 0, numberMax)
	version, digest, _ := strings.Cut(p.cutPrefix("federation ", lines[5]), " ")
	c.Document = p.parseNumber("federation", version, 1, numberMax)
	c.DocumentDigest = p.parseHash("federation", digest)
	if p.err != nil {
		return nil, p.err
	}

	// Each checkpoint has exactly one encoding, but strconv also accepts numbers such as "+7" and "07".
	if !bytes.Equal(c.Body(), body) {
		return nil, fmt.Errorf("%w: not in canonical form", ErrBody)
	}
	return c, nil
}

// bodyParser parses the lines of a checkpoint body. It keeps the first error, so the caller checks only once.
type bodyParser struct{ err error }

// failf records an error that wraps [ErrBody], unless there already is one.
func (p *bodyParser) failf(format string, args ...any) {
	if p.err == nil {
		p.err = fmt.Errorf("%w: "+format, append([]any{ErrBody}, args...)...)
	}
}

// parseOriginLine validates a checkpoint's first line, which names its ledger, and returns it unchanged. The line is
// <federation>/<region>, followed by /<generation> if the region joined later or was recovered. A generation is a
// version of the federation document, from 2.
func (p *bodyParser) parseOriginLine(line string) string {
	name, rest, _ := strings.Cut(line, "/")
	region, generation, hasGeneration := strings.Cut(rest, "/")
	if !federation.IsName(name) || !federation.IsName(region) {
		p.failf("origin %.140q is not <federation>/<region>", line)
	}

	// Body copies the origin line verbatim, so re-encoding in ParseBody would not catch a generation such as "02".
	if hasGeneration && strconv.FormatInt(p.parseNumber("generation", generation, 2, numberMax), 10) != generation {
		p.failf("generation %.30q is not in canonical form", generation)
	}
	return line
}

// cutPrefix returns line without prefix. It records an error if the prefix is missing.
func (p *bodyParser) cutPrefix(prefix, line string) string {
	rest, ok := strings.CutPrefix(line, prefix)
	if !ok {
		p.failf("a line must start with %q", prefix)
	}
	return rest
}

// parseNumber parses a decimal number from low to high inclusive, or records an error that names field.
func (p *bodyParser) parseNumber(field, text string, low, high int64) int64 {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < low || n > high {
		p.failf("%s %.30q is not a number from %d to %d", field, text, low, high)
	}
	return n
}

// parseHash parses a 32-byte hash in standard base64, or records an error that names field.
func (p *bodyParser) parseHash(field, text string) (h [32]byte) {
	b, ok := pci.DecodeBase64(text)
	if !ok || len(b) != len(h) {
		p.failf("%s %.60q is not a base64-encoded 32-byte hash", field, text)
		return h
	}
	return [32]byte(b)
}
