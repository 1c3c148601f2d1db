package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
)

// verifyCertificate verifies the node's certificate, starting from both the caller's document and the backup's
// document. It writes nothing.
func (r *run) verifyCertificate(
	ctx context.Context, claimed *checkpoint.Checkpoint,
) (verified certificate.Verified, err error) {
	anchors, err := r.trustedDocuments(claimed)
	if err != nil {
		return verified, err
	}

	for _, anchor := range anchors {
		if claimed.Document < anchor.Version {
			return verified, fmt.Errorf("%w: the trusted federation document (version %d, digest %x) was never "+
				"active in this ledger, which ends at version %d",
				audit.ErrInvalid, anchor.Version, anchor.Digest(), claimed.Document)
		}

		light := certificate.NewClient(anchor)
		err := light.Follow(ctx, r.Source, claimed.Document)
		if errors.Is(err, certificate.ErrAdoption) || errors.Is(err, wire.ErrNotFound) {
			return verified, invalidf("the node did not prove that its federation "+
				"document descends from version %d: %w",
				anchor.Version, err)
		}
		if err != nil {
			return verified, err
		}

		if verified, err = light.Verify(r.served); err != nil {
			return verified, invalidf("latest certificate (%d entries): %w",
				claimed.Size, err)
		}
	}
	return verified, nil
}

// trustedDocuments returns the documents that a run trusts. There is at least one.
func (r *run) trustedDocuments(claimed *checkpoint.Checkpoint) (anchors []*federation.Document, err error) {
	if r.Document != nil {
		anchors = append(anchors, r.Document)
	}

	var digest [32]byte
	switch {
	case r.was == nil && r.Document == nil:
		digest = claimed.DocumentDigest // the first run has only the node's word
	case r.was != nil && (r.Document == nil || r.Document.Version < r.was.Document):
		digest = r.was.DocumentDigest // an old document of the caller must not revive keys that the backup saw retired
	default:
		return anchors, nil
	}

	text, err := r.documents.text(digest)
	if r.was != nil && errors.Is(err, wire.ErrNotFound) {
		return nil, fmt.Errorf("%s %w, or belongs to another ledger: neither the backup nor the node has its "+
			"federation document %x. If this is the right node, move the file out of the backup, and run the "+
			"backup again", r.Dir.path(checkpointName), ErrDamaged, digest)
	}
	if err != nil {
		return nil, err
	}
	doc, err := federation.Parse(text)
	return append(anchors, doc), err
}

// documentCopier copies the federation documents and lock reports that certified entries name.
type documentCopier struct {
	ctx       context.Context
	source    *nodeSource
	activated map[[32]byte][]byte // the documents that became active, by digest
}

func (d *documentCopier) text(digest [32]byte) ([]byte, error) {
	text, err := d.source.DocumentText(d.ctx, fmt.Sprintf("%x", digest))
	if err == nil && federation.DigestOf(text) != digest {
		err = invalidf("federation document %x does not match its digest", digest)
	}
	return text, err
}

// copyNamedDocument reads a certified entry, and fetches the document or the report that it names. Without that, nobody
// can execute the entry again. Parsing is slow, so take skips entries whose text cannot name a document.
func (d *documentCopier) copyNamedDocument(index int64, data []byte) error {
	if !mayNameDocument(index, data) {
		return nil
	}

	e, err := entry.Parse(data)
	if err != nil {
		return invalidf("entry %d: %w", index, err)
	}
	digest, names := e.RequiredDocument()
	if !names {
		return nil
	}

	text, err := d.text(digest)
	if err != nil {
		return err
	}
	if _, adopts := e.Activates(); adopts {
		d.activated[digest] = text
		return nil
	}
	return replaceFile(d.source.dir.path(namedName, documentFile(digest)), text)
}

func mayNameDocument(index int64, data []byte) bool {
	if index == 0 {
		return true
	}

	return bytes.Contains(data, []byte(action.FederationAdopt)) ||
		bytes.Contains(data, []byte(action.FederationApprove)) ||
		bytes.Contains(data, []byte(action.RegionRecover)) ||
		bytes.Contains(data, []byte(`"kind":"`+entry.KindDocument))
}
