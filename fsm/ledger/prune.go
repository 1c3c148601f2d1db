package ledger

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/merkle"
)

// A pruned ledger has three parts. Both borders are multiples of [TileWidth].
//
//	0 ── only the edge ── FirstHash ── only hashes ── First ── entries and hashes ── Size
//
// The edge stands for the first part in every later root and proof. The second part proves to somebody who was away
// that the ledger extends the one that they saw.

// PrunedError is an [merkle.ErrPruned] that says where the replica's ledger begins.
type PrunedError struct {
	First int64 // index of the first entry that the replica has
	// Archive says why the archive did not help, or is nil if there is none. It is not wrapped, because a fault of the
	// archive must not pass for one of the store.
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

// start says where a stored ledger begins. It is zero if nothing was pruned.
type start struct {
	first     int64
	firstHash int64
	edge      []merkle.Hash // of the first firstHash entries
}

func (s *start) check() error {
	ordered := 0 <= s.firstHash && s.firstHash <= s.first && s.first <= merkle.SizeMax
	wholeTiles := s.first%TileWidth == 0 && s.firstHash%TileWidth == 0
	if !ordered || !wholeTiles || len(s.edge) != edgeLength(s.firstHash) {
		return fmt.Errorf("entries from %d and hashes from %d on, after an edge of %d hashes: %w",
			s.first, s.firstHash, len(s.edge), merkle.ErrOutOfRange)
	}
	return nil
}

func readStart(g store.Getter) (s start, err error) {
	record, err := g.Get([]byte{prefixStart})
	if errors.Is(err, store.ErrNotFound) {
		return s, nil
	}
	if err != nil {
		return s, fmt.Errorf("reading the ledger's first index: %w", err)
	}

	const numbersBytes = 2 * numberBytes
	if len(record)%tlog.HashSize != numbersBytes {
		return s, &Corruption{PartStart, 0, fmt.Sprintf("a record of %d bytes", len(record))}
	}

	first, err1 := readNumber(record[:numberBytes])
	firstHash, err2 := readNumber(record[numberBytes:numbersBytes])
	s = start{first: first, firstHash: firstHash, edge: splitHashes(record[numbersBytes:])}
	if err := errors.Join(err1, err2, s.check()); err != nil {
		return start{}, &Corruption{PartStart, 0, err.Error()}
	}
	return s, nil
}

// write records the start, and cuts both series there.
func (s *start) write(txn *store.Txn) error {
	if err := s.check(); err != nil || s.first == 0 {
		return err
	}

	record := appendNumber(appendNumber(nil, s.first), s.firstHash)
	for _, hash := range s.edge {
		record = append(record, hash[:]...)
	}

	txn.Set([]byte{prefixStart}, record)
	txn.Cut(appendNumberKey(nil, prefixEntry, s.first))
	txn.Cut(appendNumberKey(nil, prefixHash, tlog.StoredHashCount(s.firstHash)))
	return nil
}

// splitHashes splits data, whose length is a multiple of that of a hash.
func splitHashes(data []byte) (hashes []merkle.Hash) {
	for hash := range slices.Chunk(data, tlog.HashSize) {
		hashes = append(hashes, merkle.Hash(hash))
	}
	return hashes
}

// Pruned returns the [*PrunedError] for a read before the start of the ledger in g.
func Pruned(g store.Getter) error {
	s, err := readStart(g)
	if err != nil {
		return err
	}
	return &PrunedError{First: s.first}
}

// First returns the index of the first entry that the store has. The archive does not count.
func (v View) First() (int64, error) {
	s, err := readStart(v.Reader)
	return s.first, err
}

// FirstHash returns the index of the first entry whose hashes the store has. Roots and consistency proofs need no
// archive from this size on.
func (v View) FirstHash() (int64, error) {
	s, err := readStart(v.Reader)
	return s.firstHash, err
}

// Edge returns the right edge of the tree of the first size entries: the hashes of its partial tiles, lowest level
// first. Roots would need fewer hashes, but a client that follows the ledger by tiles needs all of these.
func (v View) Edge(size int64) ([]merkle.Hash, error) {
	if err := v.has(size); err != nil {
		return nil, fmt.Errorf("edge: %w", err)
	}
	return ReadEdge(v, size)
}

// ReadEdge is [View.Edge] for any source of stored hashes.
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

// edgeLength returns the number of hashes in [View.Edge].
func edgeLength(size int64) (length int) {
	for count := size; count > 0; count /= TileWidth {
		length += int(count % TileWidth)
	}
	return length
}

// partialTile returns the hashes of the edge on one level of tiles.
func (s *start) partialTile(level int) []merkle.Hash {
	count := s.firstHash >> (level * TileHeight)
	fromLevel := s.edge[len(s.edge)-edgeLength(count):]
	return fromLevel[:count%TileWidth]
}

// tree returns the tree of the first firstHash entries.
func (s *start) tree() edge {
	var roots []merkle.Hash
	for _, index := range subtreeIndexes(s.firstHash) {
		level, n := tlog.SplitStoredHashIndex(index)
		roots = append(roots, hashInTile(s.partialTile(level/TileHeight), level, n))
	}
	return newEdge(s.firstHash, roots)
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

// newEdge arranges the hashes of [subtreeIndexes] by level.
func newEdge(size int64, hashes []merkle.Hash) edge {
	e := edge{size: size}
	for i, index := range subtreeIndexes(size) {
		level, _ := tlog.SplitStoredHashIndex(index)
		e.hash[level] = hashes[i]
	}
	return e
}

// Begin starts a pruned ledger in an empty store, from the [View.Edge] of firstHash entries. The caller goes on with
// [Log.AppendLeaf] up to the entry first, and then with [Log.Append]. The arguments may be untrusted: a later root
// covers the edge and all leaves. If they do not fit each other, the error is ErrOutOfRange.
func Begin(txn *store.Txn, firstHash int64, edge []merkle.Hash, first int64) (*Log, error) {
	s := start{first: first, firstHash: firstHash, edge: edge}
	if err := s.write(txn); err != nil {
		return nil, fmt.Errorf("initializing the ledger: %w", err)
	}

	txn.Set([]byte{prefixSize}, appendNumber(nil, firstHash))
	return &Log{edge: s.tree(), first: first}, nil
}

// Prune adds to txn the deletion of the entries before first, and of the hashes of those before firstHash. Neither
// border moves back. They must be multiples of [TileWidth], in order, and leave an entry; else the error is
// ErrOutOfRange. An open [Log] stays valid.
func (v View) Prune(txn *store.Txn, firstHash, first int64) error {
	s, err := readStart(v.Reader)
	if err != nil {
		return err
	}

	s.first = max(s.first, first)
	s.firstHash = max(s.firstHash, firstHash)
	if err := v.has(s.first + 1); err != nil {
		return fmt.Errorf("pruning: %w", err)
	}
	if s.edge, err = v.Edge(s.firstHash); err != nil {
		return fmt.Errorf("pruning: %w", err)
	}
	return s.write(txn)
}

// TileStart returns the first entry of the tile that has an entry. A ledger is cut only there.
func TileStart(index int64) int64 { return index - index%TileWidth }
