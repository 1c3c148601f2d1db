package histories

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/testregion"
)

// Node serves a history of region a, as [client.Client] reads it from a node. It verifies nothing.
type Node struct {
	Last *federation.Document // active at the end
	View *fsm.View

	t         testing.TB
	unsigned  *entry.UnsignedCheckpoint
	note      []byte
	documents []entry.Adoption // as in a bundle
}

// record returns a node whose ledger has activated these versions. A quorum of the last one has certified it.
func record(t testing.TB, versions ...*fsmtest.Federation) *Node {
	t.Helper()
	region := testregion.New(t, versions[0], "a")
	node := &Node{t: t, documents: []entry.Adoption{unsigned(versions[0].Document)}}
	for _, next := range versions[1:] {
		node.documents = append(node.documents, adopt(region, next))
	}

	node.unsigned = region.Seal()
	node.note = region.Certify(node.unsigned)
	region.Apply(fsm.EncodeCertify(node.unsigned.Number, node.note))

	node.Last = region.Machine.ActiveDocument()
	node.View = region.View()
	if node.Last.Digest() != region.Document().Digest() {
		t.Fatalf("version %d is active, want %d", node.Last.Version, region.Document().Version)
	}
	return node
}

func unsigned(doc *federation.Document) entry.Adoption {
	return entry.Adoption{Version: doc.Version, Document: doc.Canonical()}
}

// adopt activates the next version, with the signatures that the state machine needs.
func adopt(region *testregion.Region, next *fsmtest.Federation) entry.Adoption {
	was := region.Fed
	region.Fed = next

	isRestart := len(next.Document.Regions) < len(was.Document.Regions)
	if len(was.Document.Regions) > 1 && !isRestart {
		adoption := decided(was, next, was.Document.RegionNames()...)
		decision := adoption.Decision
		region.Apply(fsm.EncodeDocumentStep(region.Now, &entry.DocumentStep{
			Step: entry.StepAdopt, Version: decision.Version, Round: decision.Round,
			Digest: decision.Digest, Endorsements: decision.Endorsements,
		}, adoption.Document))
		return adoption
	}

	key := "a-operator"
	if isRestart {
		key = "a-recovery"
	}
	adoption := signed(was, next, key)
	region.Apply(fsm.EncodeAdopt(region.Now, adoption.Proof.Canonical(), adoption.Document))
	return adoption
}

// claiming returns a node that says that its first document came after another one.
func (n *Node) claiming(was *federation.Document, adoption entry.Adoption) *Node {
	forged := *n
	forged.documents = []entry.Adoption{unsigned(was), adoption}
	return &forged
}

// signedBy returns a node whose certificate has only the first signatures, made with the keys of a federation.
func (n *Node) signedBy(keys *fsmtest.Federation, signatures int) *Node {
	forged := *n
	forged.note = checkpoint.OriginNote(n.note)

	lines := testregion.Cosign(n.t, keys, n.unsigned.Checkpoint())
	for _, name := range keys.Document.RegionNames()[1:signatures] {
		forged.note = append(forged.note, lines[name]...)
	}
	return &forged
}

func (n *Node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// Bundle returns the bundle of the last entry.
func (n *Node) Bundle() []byte {
	entry, err := n.View.IncludedEntry(n.unsigned.Size-1, n.unsigned.Size)
	n.must(err)

	text, err := (&certificate.Bundle{Certificate: n.note, Entry: entry, Documents: n.documents}).Marshal()
	n.must(err)
	return text
}

// Snapshot returns the file of a snapshot, with the node's certificate and adoptions in place of the recorded ones.
func (n *Node) Snapshot() []byte {
	var recorded bytes.Buffer
	n.must(snapshot.Write(n.t.Context(), &recorded, n.View))

	var file []byte
	for recorded.Len() > 0 {
		head := recorded.Next(1 + 2 + 4)
		key := recorded.Next(int(binary.BigEndian.Uint16(head[1:])))
		value := recorded.Next(int(binary.BigEndian.Uint32(head[3:])))

		switch kind := head[0]; kind {
		case 'H':
			file = appendFrame(file, kind, key, n.note)
			for _, adoption := range n.documents[1:] {
				file = appendFrame(file, 'A', nil, adoption.AppendCanonical(nil))
			}
		case 'R':
			file = appendFrame(file, kind, key, value)
		case 'E':
			sum := sha256.Sum256(file)
			file = appendFrame(file, kind, nil, sum[:])
		}
	}
	return file
}

func appendFrame(file []byte, kind byte, key, value []byte) []byte {
	file = binary.BigEndian.AppendUint16(append(file, kind), uint16(len(key))) //nolint:gosec // they are short
	file = binary.BigEndian.AppendUint32(file, uint32(len(value)))             //nolint:gosec // and so are these
	return slices.Concat(file, key, value)
}

// AdoptionText returns the adoption of a version.
func (n *Node) AdoptionText(_ context.Context, version int64) ([]byte, error) {
	for _, adoption := range n.documents[1:] {
		if adoption.Version == version {
			return adoption.AppendCanonical(nil), nil
		}
	}
	return nil, wire.ErrNotFound
}

// DocumentText returns the document with a digest.
func (n *Node) DocumentText(_ context.Context, digest string) ([]byte, error) {
	for _, adoption := range n.documents {
		if fmt.Sprintf("%x", federation.DigestOf(adoption.Document)) == digest {
			return adoption.Document, nil
		}
	}
	return nil, wire.ErrNotFound
}

// Federation names the ledger.
func (n *Node) Federation(context.Context) (*wire.Federation, error) {
	return &wire.Federation{Federation: n.Last.Name, Region: "a", Document: n.Last.Canonical()}, nil
}

// Checkpoint returns the only certificate.
func (n *Node) Checkpoint(context.Context) ([]byte, error) { return n.note, nil }

// Certificates lists no earlier certificates.
func (*Node) Certificates(context.Context, int64, int) (*wire.Certificates, error) {
	return &wire.Certificates{}, nil
}

// Tile returns a tile of the ledger.
func (n *Node) Tile(_ context.Context, tile tlog.Tile, _ string) ([]byte, error) {
	return n.View.Ledger().Tile(tile)
}

// Status says that the node is no voter, and that all its entries are certified.
func (*Node) Status(context.Context) (*wire.Status, error) { return &wire.Status{}, nil }

// EntryAttachments lists no attachments.
func (*Node) EntryAttachments(context.Context, int64, string) (*wire.EntryAttachments, error) {
	return &wire.EntryAttachments{}, nil
}

// Attachments returns none.
func (*Node) Attachments(context.Context, string, string) ([]attachment.Attachment, error) {
	return nil, nil
}

// Snapshots offers no snapshot to a backup.
func (*Node) Snapshots(context.Context, string) (*wire.Snapshots, error) {
	return &wire.Snapshots{}, nil
}

// SnapshotPart returns [wire.ErrNotFound].
func (*Node) SnapshotPart(context.Context, int64, int64, string) ([]byte, error) {
	return nil, wire.ErrNotFound
}
