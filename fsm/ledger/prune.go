package ledger

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/merkle"
)

// A pruned ledger has three parts. Both boundaries are multiples of [TileWidth].
//
//	0 ── only the edge ── FirstHash ── only hashes ── First ── entries and hashes ── Size
//
// The edge replaces the first part in every later root and proof. The second part supplies consistency proofs for a
// verifier that has been offline, and last saw the ledger at such a size.

// PrunedError is a [merkle.ErrPruned] that reports where the replica's ledger starts.
type PrunedError struct {
	First int64 // index of the first entry that the replica has
	// Archive is the error from the archive, or nil if there is none. It is not wrapped, because an archive's failure
	// must not be mistaken for one of the store.
	Archive error
}

func (e *PrunedError) Error() string {
	text := fmt.Sprintf("pruned: this node only has entries from %d onward", e.First)
	if e.Archive != nil {
		return fmt.Sprintf("%s, and cannot use its archive: %v", text, e.Archive)
	}
	return text
}

// Unwrap returns [merkle.ErrPruned].
func (*PrunedError) Unwrap() error { return merkle.ErrPruned }

// pruneBoundary records where the entries and the hashes of a stored ledger start. It is zero if nothing was pruned.
type pruneBoundary struct {
	firstEntry int64         // index of the first stored entry
	firstHash  int64         // index of the first entry whose hashes are stored
	edge       []merkle.Hash // [View.Edge] of the first firstHash entries
}

// validate returns ErrOutOfRange unless the indexes from which a pruned ledger has hashes and entries are in order and
// multiples of [TileWidth]. The edge, the hashes that stand for the tree before firstHash, must have the length that
// this size implies.
func (b *pruneBoundary) validate() error {
	isOrdered := 0 <= b.firstHash && b.firstHash <= b.firstEntry && b.firstEntry <= merkle.SizeMax
	isTileAligned := b.firstEntry%TileWidth == 0 && b.firstHash%TileWidth == 0
	if !isOrdered || !isTileAligned || len(b.edge) != edgeLength(b.firstHash) {
		return fmt.Errorf("entries from %d and hashes from %d on, after an edge of %d hashes: %w",
			b.firstEntry, b.firstHash, len(b.edge), merkle.ErrOutOfRange)
	}
	return nil
}

// readPruneBoundary reads from which indexes the store has entries and hashes, and the right edge of the Merkle tree
// before those hashes. It returns the zero value if nothing was pruned, and a [*Corruption] if the record is malformed.
func readPruneBoundary(g store.Getter) (b pruneBoundary, err error) {
	record, err := g.Get([]byte{prefixStart})
	if errors.Is(err, store.ErrNotFound) {
		return b, nil
	}
	if err != nil {
		return b, fmt.Errorf("reading the ledger's first index: %w", err)
	}

	// The record is two numbers, which together are shorter than a hash, followed by the hashes of the edge.
	const numbersBytes = 2 * numberBytes
	if len(record)%tlog.HashSize != numbersBytes {
		return b, &Corruption{PartStart, 0, fmt.Sprintf("a record of %d bytes", len(record))}
	}

	first, err1 := readNumber(record[:numberBytes])
	firstHash, err2 := readNumber(record[numberBytes:numbersBytes])
	b = pruneBoundary{firstEntry: first, firstHash: firstHash, edge: splitHashes(record[numbersBytes:])}
	if err := errors.Join(err1, err2, b.validate()); err != nil {
		return pruneBoundary{}, &Corruption{PartStart, 0, err.Error()}
	}
	return b, nil
}

// write validates and stores the indexes at which the pruned ledger starts, and deletes the entries and hashes before
// them, in txn. It writes nothing if no entry is pruned.
func (b *pruneBoundary) write(txn *store.Txn) error {
	if err := b.validate(); err != nil || b.firstEntry == 0 {
		return err
	}

	record := appendNumber(appendNumber(nil, b.firstEntry), b.firstHash)
	for _, hash := range b.edge {
		record = append(record, hash[:]...)
	}

	txn.Set([]byte{prefixStart}, record)
	txn.Cut(appendNumberKey(nil, prefixEntry, b.firstEntry))
	txn.Cut(appendNumberKey(nil, prefixHash, tlog.StoredHashCount(b.firstHash)))
	return nil
}

// splitHashes splits concatenated hashes. The length of data must be a multiple of the hash size.
func splitHashes(data []byte) (hashes []merkle.Hash) {
	for hash := range slices.Chunk(data, tlog.HashSize) {
		hashes = append(hashes, merkle.Hash(hash))
	}
	return hashes
}

// NewPrunedError returns the [*PrunedError] for a read before the start of the ledger in g.
func NewPrunedError(g store.Getter) error {
	boundary, err := readPruneBoundary(g)
	if err != nil {
		return err
	}
	return &PrunedError{First: boundary.firstEntry}
}

// First returns the index of the first entry that the store has. Earlier ones are pruned, even if the archive (the
// backup) still has them.
func (v View) First() (int64, error) {
	boundary, err := readPruneBoundary(v.Reader)
	return boundary.firstEntry, err
}

// FirstHash returns the index of the first entry whose hashes the store has. Roots and consistency proofs at this size
// or later do not need the archive (the backup).
func (v View) FirstHash() (int64, error) {
	boundary, err := readPruneBoundary(v.Reader)
	return boundary.firstHash, err
}

// Edge returns the right edge of the tree of the first size entries: the hashes of its partial tiles, lowest level
// first. Roots would need fewer hashes, but a client that follows the ledger by tiles needs all of these.
func (v View) Edge(size int64) ([]merkle.Hash, error) {
	if err := v.checkHasSize(size); err != nil {
		return nil, fmt.Errorf("edge: %w", err)
	}
	return ReadEdge(v, size)
}

// ReadEdge returns the right edge of the tree of the first size entries, from any source of stored hashes: the hashes
// of its partial tiles, lowest level first.
func ReadEdge(r tlog.HashReader, size int64) ([]merkle.Hash, error) {
	var indexes []int64
	for level := 0; size>>level > 0; level += TileHeight {
		count := size >> level
		for n := count - count%TileWidth; n < count; n++ {
			indexes = append(indexes, tlog.StoredHashIndex(level, n))
		}
	}
	return r.ReadHashes(indexes)
}

// edgeLength returns the number of hashes in the partial tiles of a tree of the given size, which form its right edge;
// see [View.Edge].
func edgeLength(size int64) (length int) {
	for count := size; count > 0; count /= TileWidth {
		length += int(count % TileWidth)
	}
	return length
}

// partialTile returns the hashes of the rightmost, partial tile at a tile level of the pruned part of the tree. They
// are stored in b.edge.
func (b *pruneBoundary) partialTile(level int) []merkle.Hash {
	count := b.firstHash >> (level * TileHeight)

	// The edge lists the lowest level first, so this level and those above it are its suffix.
	fromLevel := b.edge[len(b.edge)-edgeLength(count):]
	return fromLevel[:count%TileWidth]
}

// prunedTreeEdge returns the right edge of the tree of the first firstHash entries, computed from the stored partial
// tiles.
func (b *pruneBoundary) prunedTreeEdge() rightEdge {
	var roots []merkle.Hash
	for _, index := range subtreeIndexes(b.firstHash) {
		level, n := tlog.SplitStoredHashIndex(index)
		roots = append(roots, hashInTile(b.partialTile(level/TileHeight), level, n))
	}
	return newRightEdge(b.firstHash, roots)
}

// subtreeIndexes returns the stored hash indexes of the complete subtrees that form a tree, smallest first.
func subtreeIndexes(size int64) (indexes []int64) {
	for level := range merkle.HeightMax + 1 {
		if size>>level&1 == 1 {
			indexes = append(indexes, tlog.StoredHashIndex(level, size>>level-1))
		}
	}
	return indexes
}

// newRightEdge returns the right edge of a Merkle tree of the given size. hashes are the roots of the complete subtrees
// that form it, in the order of [subtreeIndexes].
func newRightEdge(size int64, hashes []merkle.Hash) rightEdge {
	e := rightEdge{size: size}
	for i, index := range subtreeIndexes(size) {
		level, _ := tlog.SplitStoredHashIndex(index)
		e.hashByLevel[level] = hashes[i]
	}
	return e
}

// Begin starts a pruned ledger in an empty store, for a snapshot import. edge is the Merkle tree's right edge at
// firstHash entries, and stands for all of them; see [View.Edge]. The caller continues with [Log.AppendLeaf] up to the
// entry first, and then with [Log.Append]. The arguments may be untrusted, because a later root covers the edge and all
// leaves. If they are inconsistent, the error is ErrOutOfRange.
func Begin(txn *store.Txn, firstHash int64, edge []merkle.Hash, first int64) (*Log, error) {
	boundary := pruneBoundary{firstEntry: first, firstHash: firstHash, edge: edge}
	if err := boundary.write(txn); err != nil {
		return nil, fmt.Errorf("initializing the ledger: %w", err)
	}

	txn.Set([]byte{prefixSize}, appendNumber(nil, firstHash))
	return &Log{edge: boundary.prunedTreeEdge(), firstEntry: first}, nil
}

// Prune deletes, in txn, the entries before first and the hashes of the entries before firstHash. Neither boundary ever
// moves back. Both must be multiples of [TileWidth], firstHash must not exceed first, and at least one entry must
// remain; otherwise the error is ErrOutOfRange. An open [Log] stays valid.
func (v View) Prune(txn *store.Txn, firstHash, first int64) error {
	boundary, err := readPruneBoundary(v.Reader)
	if err != nil {
		return err
	}

	boundary.firstEntry = max(boundary.firstEntry, first)
	boundary.firstHash = max(boundary.firstHash, firstHash)
	if err := v.checkHasSize(boundary.firstEntry + 1); err != nil {
		return fmt.Errorf("pruning: %w", err)
	}

	// Keep the right edge of the deleted part of the tree, which every later root and proof needs.
	if boundary.edge, err = v.Edge(boundary.firstHash); err != nil {
		return fmt.Errorf("pruning: %w", err)
	}
	return boundary.write(txn)
}

// TileStart returns the index of the first entry in the tile that contains index. A ledger is pruned only at such
// indexes.
func TileStart(index int64) int64 { return index - index%TileWidth }
