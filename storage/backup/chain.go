package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/certificate"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/sdk/go/audit"
)

// chain checks the federation documents of a ledger, from the first to the one in force. An operator or a quorum of the
// regions must have signed each next document, so a dishonest node cannot replace the keys that verify certificates.
type chain struct {
	ctx      context.Context
	source   *mirror
	trusted  *federation.Document // the caller's; nil: none
	passed   bool                 // the ledger has had the trusted document in force
	document *federation.Document // in force; nil before the first entry
	versions certificate.Chain
	texts    map[[32]byte][]byte // of documents that came in force, by digest
}

// resume continues with the document that was in force at the end of the backup.
func (c *chain) resume(digest [32]byte) (err error) {
	c.document, err = c.load(digest)
	if err != nil || c.trusted == nil {
		return err
	}
	_, err = c.source.dir.read(documentsName, documentFile(c.trusted.Digest()))
	c.passed = err == nil
	return nil
}

func (c *chain) text(digest [32]byte) ([]byte, error) {
	text, err := c.source.DocumentText(c.ctx, fmt.Sprintf("%x", digest))
	if err == nil && federation.DigestOf(text) != digest {
		err = fmt.Errorf("%w: the text of federation document %x has another digest", audit.ErrNotValid, digest)
	}
	return text, err
}

func (c *chain) load(digest [32]byte) (*federation.Document, error) {
	text, err := c.text(digest)
	if err != nil {
		return nil, err
	}
	c.texts[digest] = text
	return federation.Parse(text)
}

// take reads an entry. If the entry puts a document in force, take checks that document. If it names another document
// or a report, take copies it. Parsing is slow, so take skips entries whose text cannot name a document.
func (c *chain) take(index int64, text []byte) error {
	if !mayNameDocument(index, text) {
		return nil
	}

	e, err := fsm.ParseEntry(text)
	if err != nil {
		return fmt.Errorf("%w: entry %d: %w", audit.ErrNotValid, index, err)
	}

	digest, adopts := e.PutsInForce()
	if !adopts {
		return c.copyNamed(e)
	}

	next, err := c.load(digest)
	if err != nil {
		return err
	}

	switch {
	case c.document == nil:
	case e.Kind == fsm.EntryGenesis:
		err = errors.New("the ledger has a second genesis entry")
	default:
		_, err = c.versions.Next(c.trusted, c.document, e.Adoption(next.Canonical()))
	}

	if err != nil {
		return fmt.Errorf("%w: entry %d puts federation document %x in force: %w",
			audit.ErrNotValid, e.Index, digest, err)
	}

	c.document = next
	if c.trusted != nil && c.trusted.Digest() == digest {
		c.passed = true
	}
	return nil
}

func mayNameDocument(index int64, data []byte) bool {
	if index == 0 {
		return true
	}

	return bytes.Contains(data, []byte(action.FederationAdopt)) ||
		bytes.Contains(data, []byte(action.FederationApprove)) ||
		bytes.Contains(data, []byte(action.RegionRecover)) ||
		bytes.Contains(data, []byte(`"kind":"`+fsm.EntryDocument))
}

// copyNamed copies the proposed document or the report that an entry names. Without it, nobody can execute the entry
// again.
func (c *chain) copyNamed(e *fsm.Entry) error {
	digest, ok := e.NeedsDocument()
	if !ok {
		return nil
	}
	text, err := c.text(digest)
	if err != nil {
		return err
	}
	return put(c.source.dir.path(namedName, documentFile(digest)), text)
}

// finish checks that the certificate names the document in force, and that this one comes from the trusted one.
func (c *chain) finish(now *checkpoint.Checkpoint) error {
	if c.document == nil || c.document.Digest() != now.DocumentDigest {
		return fmt.Errorf("%w: the certificate of %d entries names federation document %x, which is not in force there",
			audit.ErrNotValid, now.Size, now.DocumentDigest)
	}
	if c.trusted != nil && !c.passed {
		return fmt.Errorf("%w: your federation document, version %d with digest %x, was never in force in this ledger",
			audit.ErrNotValid, c.trusted.Version, c.trusted.Digest())
	}
	return nil
}
