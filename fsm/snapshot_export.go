package fsm

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// A snapshot is the state at a certified checkpoint. With it and the entries since its horizon, a replica can continue
// without replaying earlier entries. It holds only what the checkpoint covers. The receiver derives all other records.
// Package snapshot defines the file format and verifies the certificate.

// SnapshotRecord is a record of the store that a snapshot holds.
type SnapshotRecord struct{ Key, Value []byte }

// PermanentEntry returns the canonical form of the entry in the record, if it is one of [View.PermanentEntries].
func (r SnapshotRecord) PermanentEntry() (text []byte, ok bool) {
	return r.Value, bytes.HasPrefix(r.Key, statePermanentEntry.Key(""))
}

// WithCertifiedView calls read with the latest checkpoint that a quorum of regions has certified, and a view of the
// state at that checkpoint. read must not close that view. It returns [ErrNoCheckpoint] if the machine no longer has
// that state, or if v does not know that certificate.
func (v *View) WithCertifiedView(read func(sealed *View, unsigned *entry.UnsignedCheckpoint) error) error {
	certified, err := v.Attestation().CertifiedCheckpointCount()
	if err != nil {
		return err
	}

	isCertified := func(s *entry.UnsignedCheckpoint) bool { return s.Number == certified-1 }
	sealed, done, err := v.sealedStates.acquire(isCertified)
	if err != nil {
		return err
	}
	return errors.Join(read(sealed.view, sealed.unsigned), done())
}

// Export visits the records of a snapshot of the view, in the order that [BeginImport] needs: the state, the sessions
// that have not expired, and the federation documents. A record is valid until visit returns.
func (v *View) Export(ctx context.Context, visit func(SnapshotRecord) error) error {
	asStored := func(key, value []byte) error { return visit(SnapshotRecord{key, value}) }
	if err := kv.ScanTable(ctx, v.snap, kv.State, asStored); err != nil {
		return err
	}

	if err := kv.ScanTable(ctx, v.snap, keySession, func(key, value []byte) error {
		index, err := kv.ParseIndex(value)

		// A session has expired if its latest entry is before the horizon.
		if err != nil || index < v.Horizon() {
			return err
		}

		record, err := v.snap.Get(kv.Numbered(keyRecord, index))
		if err != nil {
			return fmt.Errorf("read the record of session %q: %w", key[1:], err)
		}
		return asStored(kv.Numbered(keyRecord, index), record)
	}); err != nil {
		return err
	}

	return v.Documents().Export(ctx, asStored)
}

// BatchItemsMax is the maximum number of entries or leaf hashes in a [Batch].
const BatchItemsMax = 1 << 14

// BatchRequest is a request for the part of a ledger that an [Import] needs next.
type BatchRequest struct {
	_     struct{} `cbor:",toarray"`
	From  int64    // index of the first leaf
	First int64    // before this index, leaf hashes are enough
	Size  int64    // of the certified ledger
	Edge  bool     // the import is empty: it needs [Batch.Edge], and accepts any From up to First
}

// Batch is the response to a [BatchRequest]. It contains either leaf hashes or entries.
type Batch struct {
	_       struct{} `cbor:",toarray"`
	From    int64
	Edge    []merkle.Hash // right edge of the Merkle tree before From; only if requested
	Hashes  []merkle.Hash
	Entries [][]byte
	Proof   []merkle.Hash // consistency proof from the end of this batch to the certified tree
}

// BatchSource is a ledger from which an import can be fed, such as a [ledger.View].
type BatchSource interface {
	tlog.HashReader
	Size() (int64, error)
	FirstHash() (int64, error)
	Entries(from, to int64, bytesMax int) ([][]byte, error)
}

// ReadBatch returns the part of a ledger that a snapshot import requests next, in about bytesMax bytes, with a
// consistency proof to the size in the untrusted request. It returns [merkle.ErrPruned] if the ledger no longer has
// that part, and [merkle.ErrOutOfRange] if it does not have it yet or the request is invalid.
func ReadBatch(source BatchSource, want BatchRequest, bytesMax int) (*Batch, error) {
	size, err := source.Size()
	if err != nil {
		return nil, err
	}
	if want.From < 0 || max(want.From, want.First) >= want.Size || want.Size > size {
		return nil, fmt.Errorf("leaves from %d to %d, of %d: %w", want.From, want.Size, size, merkle.ErrOutOfRange)
	}

	batch := &Batch{From: want.From}

	// For its first batch, the import needs the right edge of the Merkle tree, which stands for all earlier entries.
	if want.Edge {
		if err := batch.readEdge(source, want.First); err != nil {
			return nil, err
		}
	}

	// Before the entry want.First, the import needs only leaf hashes.
	if batch.From < want.First {
		indexes := make([]int64, min(want.First-batch.From, BatchItemsMax, int64(max(bytesMax/tlog.HashSize, 1))))
		for i := range indexes {
			indexes[i] = tlog.StoredHashIndex(0, batch.From+int64(i))
		}
		batch.Hashes, err = source.ReadHashes(indexes)
	} else {
		batch.Entries, err = source.Entries(batch.From, min(batch.From+BatchItemsMax, want.Size), bytesMax)
	}
	if err != nil {
		return nil, err
	}

	batch.Proof, err = tlog.ProveTree(want.Size, batch.endIndex(), source)
	return batch, err
}

// readEdge chooses the leaf at which a snapshot import starts, and sets b.Edge to the Merkle tree's right edge there.
// It moves b.From up to the oldest hash that source has, caps it at first (the first entry that the import needs), and
// rounds it down to a tile boundary.
func (b *Batch) readEdge(source BatchSource, first int64) error {
	oldest, err := source.FirstHash()
	if err != nil {
		return err
	}

	b.From = roundDownToGroup(max(min(max(b.From, oldest), first), 0))
	b.Edge, err = ledger.ReadEdge(source, b.From)
	return err
}

// endIndex returns the index after the batch's last leaf.
func (b *Batch) endIndex() int64 { return b.From + int64(len(b.Hashes)+len(b.Entries)) }
