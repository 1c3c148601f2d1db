// Package ledger stores a region's entries as the leaves of an RFC 6962 Merkle tree. It also stores the hashes of all
// complete subtrees, in the order of golang.org/x/mod/sumdb/tlog, which computes the tree.
//
// An entry's index never changes. Append writes through a [KV]: to undo an append, discard the KV and reopen the Log.
// Any RFC 6962 verifier can check the proofs.
//
// A ledger may be pruned: reads of pruned entries then go to an [Archive] or return [merkle.ErrPruned].
//
// The package does not interpret entries and does not decide which ones may be appended. A [Log] has one writer and no
// mutex. A [View] has no state, so it is as safe for concurrent use as its reader.
package ledger

import (
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/merkle"
)

var (
	// ErrEntryTooLarge is returned by Append for an entry of more than EntryBytesMax bytes.
	ErrEntryTooLarge = errors.New("entry exceeds 65535 bytes")
	// ErrFull is returned by Append at SizeMax entries.
	ErrFull = errors.New("ledger is full")
)

// KV receives what Append writes. *store.Txn implements it.
type KV interface {
	Set(key, value []byte)
}

// Log appends to the ledger. It holds the size and the right edge of the tree in memory, so Append reads no hashes. It
// is not safe for concurrent use.
type Log struct {
	edge       rightEdge
	firstEntry int64         // entries before it are appended as leaf hashes; see [Begin]
	key        []byte        // scratch
	hashes     []merkle.Hash // scratch
}

// rightEdge holds the hashes of the complete subtrees that form a tree of the given size. If bit i of size is set,
// hashByLevel[i] is the hash of subtree number size>>i − 1 of level i.
type rightEdge struct {
	size        int64
	hashByLevel [merkle.HeightMax + 1]merkle.Hash
}

// ReadHashes implements tlog.HashReader for the roots of the complete subtrees that form the tree, which are all that
// tlog needs to append an entry and to compute the root.
func (e *rightEdge) ReadHashes(indexes []int64) ([]merkle.Hash, error) {
	hashes := make([]merkle.Hash, len(indexes))
	for i, index := range indexes {
		level, n := tlog.SplitStoredHashIndex(index)

		// The edge has a hash on each level whose bit is set in the size, and it is the last hash of that level.
		if level > merkle.HeightMax || e.size>>uint(level)&1 == 0 || n != e.size>>uint(level)-1 {
			return nil, fmt.Errorf("hash %d of level %d is not on the right edge of %d entries", n, level, e.size)
		}
		hashes[i] = e.hashByLevel[level]
	}
	return hashes, nil
}

// push advances the Merkle tree's right edge by one entry, given the hashes that its append stores. The last of them is
// the hash of the largest subtree that the entry completes.
func (e *rightEdge) push(stored []merkle.Hash) {
	level := len(stored) - 1
	e.hashByLevel[level] = stored[level]
	e.size++
}

// Open opens the stored ledger for appending. It reads the size and the Merkle tree's right edge, checks them against
// the last entry, and checks that nothing follows that entry. If they do not match, the error is a *Corruption.
func Open(r store.Reader) (*Log, error) {
	view := View{Reader: r}
	size, err := view.Size()
	if err != nil {
		return nil, fmt.Errorf("opening the ledger: %w", err)
	}

	l := &Log{}
	if err := l.loadEdge(view, size); err != nil {
		return nil, fmt.Errorf("opening the ledger: %w", err)
	}

	// Neither an entry nor a hash may follow the last entry. During a snapshot import, the size can still be below the
	// index of the first entry to store.
	for _, surplus := range []struct {
		part Part
		key  []byte
	}{
		{PartEntry, appendNumberKey(nil, prefixEntry, max(size, l.firstEntry))},
		{PartHash, appendNumberKey(nil, prefixHash, tlog.StoredHashCount(size))},
	} {
		switch _, err := r.Get(surplus.key); {
		case err == nil:
			return nil, fmt.Errorf("opening the ledger: %w",
				&Corruption{surplus.part, size, fmt.Sprintf("present, but the size is %d", size)})
		case !errors.Is(err, store.ErrNotFound):
			return nil, fmt.Errorf("opening the ledger: %w", err)
		}
	}

	return l, nil
}

// loadEdge initializes l from a stored ledger of the given size. It loads the Merkle tree's right edge without the last
// entry, and then adds that entry, which verifies the stored hashes that the entry completes.
func (l *Log) loadEdge(view View, size int64) (err error) {
	if l.firstEntry, err = view.First(); err != nil {
		return err
	}

	// The ledger has no entry yet if it is empty, or if a snapshot import is still receiving the leaf hashes that
	// precede its first entry.
	hasEntry := size > l.firstEntry
	if hasEntry {
		size--
	}

	hashes, err := view.ReadHashes(subtreeIndexes(size))
	if err != nil {
		return err
	}
	l.edge = newRightEdge(size, hashes)
	if !hasEntry {
		return nil
	}

	last, err := view.Entry(size)
	if err != nil {
		return err
	}
	return view.verifyNextEntry(&l.edge, last)
}

// Size returns the number of entries.
func (l *Log) Size() int64 { return l.edge.size }

// Root returns the RFC 6962 root of all entries. The root of an empty ledger is the hash of the empty string.
func (l *Log) Root() (merkle.Hash, error) {
	root, err := tlog.TreeHash(l.edge.size, &l.edge)
	if err != nil {
		return merkle.Hash{}, fmt.Errorf("root of %d entries: %w", l.edge.size, err)
	}
	return root, nil
}

// Append writes an entry, and the hashes of the subtrees that it completes, to kv. It returns the entry's index. If it
// returns an error, such as ErrEntryTooLarge or ErrFull, it has written nothing.
func (l *Log) Append(kv KV, entry []byte) (int64, error) {
	index := l.edge.size
	switch {
	case len(entry) > merkle.EntryBytesMax:
		return 0, fmt.Errorf("appending %d bytes: %w", len(entry), ErrEntryTooLarge)
	case index >= merkle.SizeMax:
		return 0, fmt.Errorf("appending to %d entries: %w", index, ErrFull)
	case index < l.firstEntry:
		// A ledger that starts from a snapshot takes only leaf hashes up to there; see [Log.AppendLeaf].
		return 0, fmt.Errorf("appending entry %d before the first one, %d: %w",
			index, l.firstEntry, merkle.ErrOutOfRange)
	}

	l.key = appendNumberKey(l.key[:0], prefixEntry, index)
	kv.Set(l.key, entry)
	l.appendHashes(kv, merkle.LeafHash(entry))
	return index, nil
}

// AppendLeaf is like [Log.Append] but stores only an entry's leaf hash. A ledger that starts from a snapshot uses it
// for the old entries that it does not need; see [Begin]. Once the ledger has reached its first entry to store, it
// returns ErrOutOfRange.
func (l *Log) AppendLeaf(kv KV, leaf merkle.Hash) error {
	if l.edge.size >= l.firstEntry {
		return fmt.Errorf("appending only the hash of entry %d: %w", l.edge.size, merkle.ErrOutOfRange)
	}
	l.appendHashes(kv, leaf)
	return nil
}

// appendHashes writes a leaf hash, the hashes of the subtrees that it completes, and the new size to kv. It advances
// the right edge.
func (l *Log) appendHashes(kv KV, leaf merkle.Hash) {
	// Like tlog.StoredHashes, but without allocations: the leaf, then each subtree that it completes.
	index := l.edge.size
	l.hashes = append(l.hashes[:0], leaf)
	for level := 0; index>>level&1 == 1; level++ {
		l.hashes = append(l.hashes, tlog.NodeHash(l.edge.hashByLevel[level], l.hashes[level]))
	}

	first := tlog.StoredHashIndex(0, index)
	for i := range l.hashes {
		l.key = appendNumberKey(l.key[:0], prefixHash, first+int64(i))
		kv.Set(l.key, l.hashes[i][:])
	}

	l.edge.push(l.hashes)
	l.key = appendNumberKey(l.key[:0], prefixSize, l.edge.size)
	// The prefix alone is the key of the size, and the number after it is the value.
	kv.Set(l.key[:1], l.key[1:])
}
