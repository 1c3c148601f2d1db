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

// A snapshot is the state at a certified seal. With it and the entries since its horizon, a replica can continue
// without executing anything before it. It holds only what the checkpoint covers. The receiver derives all other
// records. Package snapshot has the file and verifies the certificate.

// SnapshotRecord is a record of the store that a snapshot holds.
type SnapshotRecord struct{ Key, Value []byte }

// KeptEntry returns the text of the entry in a record, if it is one of [View.KeptEntries].
func (r SnapshotRecord) KeptEntry() (text []byte, ok bool) {
	return r.Value, bytes.HasPrefix(r.Key, statePermanentEntry.Key(""))
}

// AtCertified calls read with the machine's newest certified seal and a view of the state at that seal, which it must
// not close. It returns [ErrNoSeal] if the machine no longer has that state, or if v does not know that certificate.
func (v *View) AtCertified(read func(sealed *View, seal *entry.Seal) error) error {
	certified, err := v.Attestation().Certified()
	if err != nil {
		return err
	}

	sealed, done, err := v.sealedStates.acquire(func(s *entry.Seal) bool { return s.Number == certified-1 })
	if err != nil {
		return err
	}
	return errors.Join(read(sealed.view, sealed.seal), done())
}

// Export visits the records of a snapshot of the view, in the order that [BeginImport] needs: the state, the sessions
// that have not expired, and the documents. A record is valid until visit returns.
func (v *View) Export(ctx context.Context, visit func(SnapshotRecord) error) error {
	asStored := func(key, value []byte) error { return visit(SnapshotRecord{key, value}) }
	if err := kv.ScanTable(ctx, v.snap, kv.State, asStored); err != nil {
		return err
	}

	if err := kv.ScanTable(ctx, v.snap, keySession, func(key, value []byte) error {
		index, err := kv.ParseIndex(value)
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

// BatchItemsMax is the most entries or leaf hashes in a [Batch].
const BatchItemsMax = 1 << 14

// Want is the part of a ledger that an [Import] needs next.
type Want struct {
	_     struct{} `cbor:",toarray"`
	From  int64    // index of the first leaf
	First int64    // before this index, leaf hashes are enough
	Size  int64    // of the certified ledger
	Edge  bool     // the import has no leaves yet, so it needs the edge, and accepts any From up to First
}

// Batch answers a [Want] with leaf hashes or with entries.
type Batch struct {
	_       struct{} `cbor:",toarray"`
	From    int64
	Edge    []merkle.Hash // of the tree before From; only if it was wanted
	Hashes  []merkle.Hash
	Entries [][]byte
	Proof   []merkle.Hash // that the certified tree begins with the one that ends with this batch
}

// BatchSource is a ledger from which an import can be fed, such as a [ledger.View].
type BatchSource interface {
	tlog.HashReader
	Size() (int64, error)
	FirstHash() (int64, error)
	Entries(from, to int64, bytesMax int) ([][]byte, error)
}

// ReadBatch answers an untrusted [Want] with about bytesMax bytes. It returns [merkle.ErrPruned] if the ledger no
// longer has that part, and [merkle.ErrOutOfRange] if it does not have it yet or if the want makes no sense.
func ReadBatch(source BatchSource, want Want, bytesMax int) (*Batch, error) {
	size, err := source.Size()
	if err != nil {
		return nil, err
	}
	if want.From < 0 || max(want.From, want.First) >= want.Size || want.Size > size {
		return nil, fmt.Errorf("leaves from %d to %d, of %d: %w", want.From, want.Size, size, merkle.ErrOutOfRange)
	}

	batch := &Batch{From: want.From}
	if want.Edge {
		if err := batch.readEdge(source, want.First); err != nil {
			return nil, err
		}
	}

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

// readEdge moves the batch to the beginning of a tile whose hashes the source has, at most to first.
func (b *Batch) readEdge(source BatchSource, first int64) error {
	oldest, err := source.FirstHash()
	if err != nil {
		return err
	}

	b.From = roundDownToGroup(max(min(max(b.From, oldest), first), 0))
	b.Edge, err = ledger.ReadEdge(source, b.From)
	return err
}

func (b *Batch) endIndex() int64 { return b.From + int64(len(b.Hashes)+len(b.Entries)) }
