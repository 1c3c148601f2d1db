package lake

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/lake/table"
)

// The properties of a table. They change in the same commit as the rows.
const (
	propertyFormat      = "bizra.format" // see [Format]
	propertyOrigin      = "bizra.origin"
	propertySize        = "bizra.size"
	propertyCertificate = "bizra.certificate"

	// This has a line for each federation document that was active, with the signatures that adopted it.
	propertyDocuments = "bizra.documents"
)

// ErrInvalid is wrapped by every error that shows a fault in a table.
var ErrInvalid = errors.New("the table is not valid")

// ErrOtherLedger means that the source's ledger does not begin with the entries of the table.
var ErrOtherLedger = errors.New("the ledger does not extend the table")

// ErrOtherFormat means that another release has written a table, whose columns this one cannot derive.
var ErrOtherFormat = errors.New("the table has another format version")

// checkFormat returns [ErrOtherFormat] unless a table has this release's [Format].
func checkFormat(t *table.Table) error {
	if format := t.Properties()[propertyFormat]; format != Format {
		return fmt.Errorf("%w, %.20q instead of %q", ErrOtherFormat, format, Format)
	}
	return nil
}

var errBehind = errors.New("the table is newer than the node or backup")

// A signed is a certificate whose signatures may not have been verified yet.
type signed struct {
	checkpoint.Checkpoint
	note []byte
}

func parseSigned(note []byte) (signed, error) {
	c, err := checkpoint.ParseUnverified(note)
	if err != nil {
		return signed{}, fmt.Errorf("%w: certificate: %w", audit.ErrInvalid, err)
	}
	return signed{*c, note}, nil
}

func newest(ctx context.Context, source audit.Source) (signed, error) {
	note, err := source.Checkpoint(ctx)
	if errors.Is(err, wire.ErrNotFound) {
		err = fmt.Errorf(
			"there is no certificate yet: try again in a moment, or run `bizra status` to see what is missing: %w",
			err)
	} else if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		err = fmt.Errorf("no node is responding: start one with `bizra dev`, "+
			"or specify another with --node or BIZRA_NODE (%w)",
			op)
	}

	if err != nil {
		return signed{}, err
	}
	return parseSigned(note)
}

func (s *signed) tree() tlog.Tree { return tlog.Tree{N: s.Size, Hash: s.Root} }

// name returns the name of the origin's table. No region has "_" in its name, so a generation cannot take the table of
// another region.
func (s *signed) name() table.Name {
	namespace, rest, _ := strings.Cut(s.OriginLine, "/")
	return table.Name{Namespace: namespace, Table: strings.ReplaceAll(rest, "/", "_")}
}

// continues checks that the source's ledger begins with the entries of a table. s is the source's certificate, and has
// is the table's.
func (s *signed) continues(ctx context.Context, source audit.Source, has signed) (err error) {
	switch {
	case has.Size == 0, s.tree() == has.tree():
		return nil
	case s.Size < has.Size && s.TimeMillis <= has.TimeMillis:
		// Log time never goes back, so a shorter ledger with a later time is another one.
		return fmt.Errorf("%w: it has %d entries, but the source has only %d. Choose an up-to-date source. If the "+
			"region has lost entries, keep this lake and export to a new one",
			errBehind, has.Size, s.Size)
	case s.Size > has.Size:
		err = audit.NewTiles(ctx, source, "", s.tree()).CheckExtends(has.tree())
		if !errors.Is(err, audit.ErrInvalid) {
			return err
		}
	}
	return fmt.Errorf("%w: the %d entries of %s do not start with the table's %d entries. If the region was "+
		"restored or re-created (for example, by running `bizra dev` in a new directory), export to a new lake. "+
		"Otherwise, keep this lake as evidence and run `bizra ledger audit`",
		ErrOtherLedger, s.Size, s.OriginLine, has.Size)
}

// A chain passes the federation documents of a ledger to the light client, so neither a node nor a writer of the table
// can replace the keys that verify certificates.
type chain struct {
	trusted *federation.Document // the user's, or nil
	light   *certificate.Client
	active  *federation.Document // the last one
	lines   []byte               // the value of propertyDocuments
}

// readProperties returns a table's certificate and documents. It verifies the one under the others. A new table has a
// certificate of size 0.
func readProperties(
	name table.Name, properties map[string]string, trusted *federation.Document,
) (has signed, c *chain, err error) {
	c = &chain{trusted: trusted, light: certificate.NewClient(trusted)}
	if properties[propertySize] == "0" {
		return has, c, nil
	}

	for line := range strings.Lines(properties[propertyDocuments]) {
		adoption, err := certificate.ParseAdoption([]byte(line))
		if err == nil {
			err = c.add(adoption)
		}
		if err != nil {
			return has, nil, fmt.Errorf("%w: property %s: %w", ErrInvalid, propertyDocuments, err)
		}
	}

	has, err = parseSigned([]byte(properties[propertyCertificate]))
	if err == nil {
		err = c.verify(has)
	}
	matchesTable := func() bool {
		return has.name() == name && has.OriginLine == properties[propertyOrigin] &&
			strconv.FormatInt(has.Size, 10) == properties[propertySize]
	}
	if err == nil && !matchesTable() {
		err = fmt.Errorf("it covers %d entries of %s, which does not match the table's name or properties",
			has.Size, has.OriginLine)
	}
	if err != nil {
		return has, nil, fmt.Errorf("%w: property %s: %w", ErrInvalid, propertyCertificate, err)
	}
	return has, c, nil
}

func (c *chain) add(a *entry.Adoption) error {
	next, err := a.Parse()
	switch {
	case err != nil:
	case c.active == nil:
		err = c.light.Begin(next)
	default:
		err = c.light.Adopt(a)
	}
	if err != nil {
		return fmt.Errorf("version %d of the federation document: %w", a.Version, err)
	}

	c.active = next
	c.lines = append(a.AppendCanonical(c.lines), '\n')
	return nil
}

// take adds the document that an entry activates.
func (c *chain) take(ctx context.Context, source audit.Source, e *entry.Entry) error {
	digest, _ := e.Activates()
	text, err := source.DocumentText(ctx, fmt.Sprintf("%x", digest))
	if err != nil {
		return fmt.Errorf("get the federation document referenced by entry %d: %w", e.Index, err)
	}

	switch {
	case federation.DigestOf(text) != digest:
		err = errors.New("its federation document does not match the digest")
	case e.Kind == entry.KindGenesis:
		err = c.add(&entry.Adoption{Document: text})
	default:
		err = c.add(e.Adoption(text))
	}

	if err != nil {
		return fmt.Errorf("%w: entry %d: %w", audit.ErrInvalid, e.Index, err)
	}
	return nil
}

// verify verifies a certificate under the active document.
func (c *chain) verify(s signed) error {
	if c.active == nil {
		return errors.New("no federation document is active")
	}
	if err := certificate.CheckDocument(&s.Checkpoint, c.active); err != nil {
		return err
	}

	// Before the user's document, a certificate only shows that the table is consistent: see [chain.vouched].
	light := c.light
	if !light.Reached() {
		light = certificate.NewClient(c.active)
	}
	_, err := light.Verify(s.note)
	return err
}

// vouched returns an error unless the user's document, if there is one, leads to the active one.
func (c *chain) vouched() error {
	if c.trusted == nil || c.light.Reached() {
		return nil
	}
	return fmt.Errorf("your federation document (version %d, digest %x) was never active in these entries, which "+
		"end at version %d with digest %x: pass a version that was active",
		c.trusted.Version, c.trusted.Digest(), c.active.Version, c.active.Digest())
}
