package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/certificate"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
)

// Limits of an adoption: a document, and a proof or the signatures of a quorum.
const (
	adoptionBytesMax = federation.DocumentBytesMax + 1<<20
	adoptionDepthMax = pci.DepthMax + 2
)

// feedBytes is the size of the batches that [Feed] reads.
const feedBytes = 1 << 20

// Import begins to import an untrusted file into an empty store. It writes nothing before it has verified the
// certificate, starting from cfg.Own. If that document is newer than the snapshot, it asks cfg.Document for the
// versions between them, and checks their digests. After an error, such as [ErrInvalid], discard the store.
func Import(ctx context.Context, st store.Store, cfg fsm.Config, file io.Reader) (*fsm.Import, error) {
	r := newReader(file)
	info, err := r.verifyHeader(ctx, cfg)
	if err != nil {
		return nil, err
	}

	imp, err := fsm.BeginImport(ctx, st, cfg, info.Certificate, info.sealNumber, r.records)
	if err != nil {
		return nil, err
	}
	if want, _ := imp.Next(); want.First != info.First() {
		return nil, fmt.Errorf("%w: it claims to begin at entry %d, not at %d", ErrInvalid, info.First(), want.First)
	}
	return imp, nil
}

// verifyHeader reads a file up to its first record, and verifies its certificate.
func (r *reader) verifyHeader(ctx context.Context, cfg fsm.Config) (*Info, error) {
	if cfg.Own == nil {
		return nil, errors.New("import a snapshot: there is no federation document to verify it with")
	}

	info, err := r.header()
	if err != nil {
		return nil, err
	}

	documents := trust{cfg: cfg, info: &info, doc: cfg.Own}
	for {
		if err := errors.Join(r.next(), ctx.Err()); err != nil {
			return nil, err
		}
		if r.kind != frameAdoption {
			break
		}
		if err := documents.adopt(r.value); err != nil {
			return nil, fmt.Errorf("%w: its chain of documents: %w", ErrInvalid, err)
		}
	}
	if err := documents.verify(); err != nil {
		return nil, fmt.Errorf("%w: its certificate: %w", ErrInvalid, err)
	}
	return &info, nil
}

// Verify verifies only the certificate of the folder's snapshot of a size, as [Import] does.
func (f *Folder) Verify(ctx context.Context, size int64, cfg fsm.Config) error {
	file, err := f.Open(size)
	if err != nil {
		return err
	}
	_, err = newReader(file).verifyHeader(ctx, cfg)
	return errors.Join(err, file.Close())
}

// Feed gives an import all that it wants from one source, and finishes it.
func Feed(ctx context.Context, imp *fsm.Import, source fsm.BatchSource, progress fsm.Progress) error {
	for {
		want, more := imp.Next()
		if !more {
			return imp.Finish(ctx, progress)
		}

		batch, err := fsm.ReadBatch(source, want, feedBytes)
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		if err := imp.Add(batch); err != nil {
			return err
		}

		done, total := imp.Progress()
		progress("import", done, total)
	}
}

// trust leads from the node's own document to that of a snapshot.
type trust struct {
	cfg   fsm.Config
	info  *Info
	chain certificate.Chain
	doc   *federation.Document // the version that trust has reached
	last  fsm.Adoption         // of the file, so far
}

// adopt takes the next adoption of the file. Only one after the node's own document needs to be verified.
func (t *trust) adopt(text []byte) error {
	value, err := pci.Parse(text, pci.Limits{BytesMax: adoptionBytesMax, DepthMax: adoptionDepthMax})
	if err != nil {
		return err
	}

	object := pci.ReadObject(value)
	adoption := fsm.ReadAdoption(object)
	if err := object.Done(); err != nil {
		return err
	}
	if adoption.Version <= t.last.Version || adoption.Version > t.info.Document {
		return fmt.Errorf("version %d is out of order", adoption.Version)
	}

	t.last = adoption
	if adoption.Version > t.cfg.Own.Version {
		t.doc, err = t.chain.Next(t.cfg.Own, t.doc, &adoption)
	}
	return err
}

// verify verifies the certificate with the document that it names.
func (t *trust) verify() error {
	// A new region is in no document that has a certificate yet, if the quorum needs that region.
	for t.doc.Version > t.info.Document {
		if err := t.stepBack(); err != nil {
			return err
		}
	}

	_, _, err := certificate.Verify(t.info.Certificate, t.doc)
	return err
}

// stepBack passes trust to the previous document, whose digest the present one has.
func (t *trust) stepBack() error {
	text := t.last.Document
	if federation.DigestOf(text) != t.doc.Previous && t.cfg.Document != nil {
		text, _ = t.cfg.Document(t.doc.Previous)
	}
	if federation.DigestOf(text) != t.doc.Previous {
		return fmt.Errorf("it is older than this node's document, and version %d is missing", t.doc.Version-1)
	}

	// What an earlier generation signed may have been lost, or a lie.
	region, known := t.doc.Region(t.cfg.Region)
	if known && region.Generation == t.doc.Version && t.info.Size > region.Keeps.Entries {
		return fmt.Errorf("it has entries that generation %d of the region did not keep", region.Generation)
	}

	var err error
	t.doc, err = federation.Parse(text)
	return err
}
