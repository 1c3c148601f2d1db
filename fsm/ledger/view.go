package ledger

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/merkle"
)

// View reads the ledger from a store or, if several reads must agree, from a snapshot. An index or a size beyond the
// ledger gives ErrOutOfRange. A missing or malformed record gives a *Corruption.
// A pruned part that the archive does not supply gives a *PrunedError.
type View struct {
	store.Reader
	Archive Archive // may be nil

	// KnownSize caches the number of entries in Reader; 0 means unknown. The stored size is slow to read, because every
	// commit adds a version of it to Pebble's memtable.
	KnownSize int64
}

// Size returns the number of entries.
func (v View) Size() (int64, error) {
	if v.KnownSize > 0 {
		return v.KnownSize, nil
	}
	return readSize(v.Reader)
}

// readSize returns the stored number of entries, which is 0 in a new store.
func readSize(g store.Getter) (int64, error) {
	b, err := g.Get([]byte{prefixSize})
	if errors.Is(err, store.ErrNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("reading the ledger's size: %w", err)
	}

	size, err := readNumber(b)
	if err != nil {
		return 0, &Corruption{PartSize, 0, err.Error()}
	}
	if size > merkle.SizeMax {
		return 0, &Corruption{PartSize, 0, fmt.Sprintf("%d entries exceeds the limit of %d", size, merkle.SizeMax)}
	}
	return size, nil
}

// checkHasSize returns an error unless 0 ≤ size ≤ the ledger's size.
func (v View) checkHasSize(size int64) error {
	ledgerSize, err := v.Size()
	if err != nil {
		return err
	}
	if size < 0 || size > ledgerSize {
		return fmt.Errorf("%d of %d entries: %w", size, ledgerSize, merkle.ErrOutOfRange)
	}
	return nil
}

// Entry returns the entry at index. If it is pruned, Entry reads it from the archive (the backup), if there is one.
func (v View) Entry(index int64) ([]byte, error) {
	entry, err := ReadEntry(v.Reader, index)
	if v.Archive == nil || !errors.Is(err, merkle.ErrPruned) {
		return entry, err
	}

	err = v.VisitEntries(index, index+1, func(archived []byte) bool {
		entry = append([]byte{}, archived...)
		return true
	})
	if err != nil {
		return nil, fmt.Errorf("reading entry %d: %w", index, err)
	}
	return entry, nil
}

// ReadEntry returns the entry at index from g, without falling back to the backup if it is pruned. If g is a
// *store.Txn, it also finds the uncommitted entries that were appended through it.
func ReadEntry(g store.Getter, index int64) ([]byte, error) {
	if index < 0 {
		return nil, fmt.Errorf("entry %d: %w", index, merkle.ErrOutOfRange)
	}

	entry, err := g.Get(appendNumberKey(nil, prefixEntry, index))
	if err == nil {
		return entry, nil
	}
	if errors.Is(err, merkle.ErrPruned) {
		// Replace the store's error with one that reports where the ledger starts.
		err = NewPrunedError(g)
	}
	if !errors.Is(err, store.ErrNotFound) {
		return nil, fmt.Errorf("reading entry %d: %w", index, err)
	}

	// A missing entry is corruption if the ledger should contain it, and otherwise out of range.
	size, err := readSize(g)
	if err != nil {
		return nil, err
	}
	if index < size {
		return nil, missingEntryError(index)
	}
	return nil, fmt.Errorf("entry %d of %d: %w", index, size, merkle.ErrOutOfRange)
}

// Entries returns the entries with from ≤ index < to, up to the end of the ledger. It stops before the total exceeds
// bytesMax bytes, but always returns the first entry. If from is the ledger's size, it returns none.
func (v View) Entries(from, to int64, bytesMax int) (entries [][]byte, err error) {
	size, err := v.Size()
	if err != nil {
		return nil, err
	}
	if from < 0 || from > size {
		return nil, fmt.Errorf("entries from %d of %d: %w", from, size, merkle.ErrOutOfRange)
	}

	to = min(to, size)
	if from >= to {
		return nil, nil
	}

	total := 0
	err = v.VisitEntries(from, to, func(entry []byte) bool {
		total += len(entry)
		if len(entries) > 0 && total > bytesMax {
			return false
		}
		entries = append(entries, append([]byte{}, entry...))
		return true
	})
	if err != nil {
		return nil, fmt.Errorf("reading entry %d: %w", from+int64(len(entries)), err)
	}
	return entries, nil
}

// VisitEntries visits the entries from ≤ index < to, until visit returns false. It reads pruned ones from the archive
// (the backup), and the rest from the store. The range must be in the ledger and not empty. The bytes of an entry are
// only valid during its visit.
func (v View) VisitEntries(from, to int64, visit func(entry []byte) bool) error {
	pruned, err := v.newPrunedReader()
	if err != nil {
		return err
	}

	for from < pruned.firstEntry {
		tile, err := pruned.readEntryTile(from / TileWidth)
		if err != nil {
			return err
		}
		for _, entry := range tile[from%TileWidth:] {
			from++
			if !visit(entry) || from == to {
				return nil
			}
		}
	}

	return v.visitStoredEntries(from, to, visit)
}

// visitStoredEntries visits the entries from ≤ index < to, none of which may be pruned, until visit returns false. It
// returns a [*Corruption] if an entry is missing.
func (v View) visitStoredEntries(from, to int64, visit func(entry []byte) bool) error {
	lower := appendNumberKey(nil, prefixEntry, from)
	upper := appendNumberKey(nil, prefixEntry, to)
	err := v.Scan(lower, upper, func(key, entry []byte) error {
		if !isNumberKey(key, prefixEntry, from) {
			return missingEntryError(from)
		}
		if !visit(entry) {
			// End the range here, so that the rest does not count as missing.
			to = from
			return store.ErrStopScan
		}

		from++
		return nil
	})
	if err == nil && from < to {
		return missingEntryError(from)
	}
	return err
}

// LeafHash returns the stored leaf hash of entry index.
func (v View) LeafHash(index int64) (merkle.Hash, error) {
	if index < 0 || index >= merkle.SizeMax {
		return merkle.Hash{}, fmt.Errorf("entry %d: %w", index, merkle.ErrOutOfRange)
	}
	if err := v.checkHasSize(index + 1); err != nil {
		return merkle.Hash{}, err
	}
	return v.readHash(tlog.StoredHashIndex(0, index))
}

// Root returns the RFC 6962 root of the first size entries.
func (v View) Root(size int64) (merkle.Hash, error) {
	if err := v.checkHasSize(size); err != nil {
		return merkle.Hash{}, fmt.Errorf("root: %w", err)
	}
	root, err := tlog.TreeHash(size, v)
	if err != nil {
		return merkle.Hash{}, fmt.Errorf("root of %d entries: %w", size, err)
	}
	return root, nil
}

// InclusionProof returns the RFC 6962 audit path of entry index in the tree of the first size entries.
func (v View) InclusionProof(index, size int64) (tlog.RecordProof, error) {
	if err := v.checkHasSize(size); err != nil {
		return nil, fmt.Errorf("inclusion proof: %w", err)
	}
	if index < 0 || index >= size {
		return nil, fmt.Errorf("inclusion proof of entry %d in %d: %w", index, size, merkle.ErrOutOfRange)
	}

	proof, err := tlog.ProveRecord(size, index, v)
	if err != nil {
		return nil, fmt.Errorf("inclusion proof of entry %d in %d: %w", index, size, err)
	}
	return proof, nil
}

// ConsistencyProof returns the RFC 6962 proof that the first oldSize entries are a prefix of the first size entries.
// For oldSize 0 it is empty.
func (v View) ConsistencyProof(oldSize, size int64) (tlog.TreeProof, error) {
	if err := v.checkHasSize(size); err != nil {
		return nil, fmt.Errorf("consistency proof: %w", err)
	}
	if oldSize < 0 || oldSize > size {
		return nil, fmt.Errorf("consistency proof of %d with %d: %w", oldSize, size, merkle.ErrOutOfRange)
	}
	if oldSize == 0 {
		return tlog.TreeProof{}, nil
	}

	proof, err := tlog.ProveTree(size, oldSize, v)
	if err != nil {
		return nil, fmt.Errorf("consistency proof of %d with %d: %w", oldSize, size, err)
	}
	return proof, nil
}

// tileHeightMax limits how much one call of Tile reads.
const tileHeightMax = 12

// TileHeight is the height of tiles in c2sp.org/tlog-tiles: 256 hashes or entries each.
const TileHeight = 8

// TileWidth is the number of hashes or entries in a full tile.
const TileWidth = 1 << TileHeight

// entryLengthBytes is the size of the length before each entry in a tile.
const entryLengthBytes = 2

// Tile returns a tile in the format of c2sp.org/tlog-tiles: its hashes in sequence. A tile of level −1 has entries
// instead, each after its length in two bytes, at most 16 MiB together; its height must be TileHeight. If the ledger is
// too short to fill the tile to its width, the error is ErrOutOfRange.
func (v View) Tile(t tlog.Tile) ([]byte, error) {
	level := max(t.L, 0)
	if !isValidTile(t) {
		return nil, fmt.Errorf("tile H=%d L=%d N=%d W=%d: %w", t.H, t.L, t.N, t.W, merkle.ErrOutOfRange)
	}

	size, err := v.Size()
	if err != nil {
		return nil, err
	}

	// The tile's hashes, or entries, must all exist on its lowest tree level.
	first := t.N << uint(t.H)
	if first+int64(t.W) > size>>uint(t.H*level) {
		return nil, fmt.Errorf("tile %s of %d entries: %w", t.Path(), size, merkle.ErrOutOfRange)
	}
	if t.L == -1 {
		return v.encodeEntryTile(first, first+int64(t.W))
	}

	b, err := tlog.ReadTileData(t, v)
	if err != nil {
		return nil, fmt.Errorf("tile %s: %w", t.Path(), err)
	}
	return b, nil
}

// isValidTile reports whether a tile's height, level, width and number are in range.
func isValidTile(t tlog.Tile) bool {
	if t.H < 1 || t.H > tileHeightMax {
		return false
	}

	// Level -1 denotes a tile of entries instead of hashes.
	if t.L == -1 && t.H != TileHeight {
		return false
	}

	validLevel := t.L >= -1 && t.L <= merkle.HeightMax/t.H // a product could overflow
	validWidth := t.W >= 1 && t.W <= 1<<uint(t.H)
	validNumber := t.N >= 0 && t.N <= merkle.SizeMax>>uint(t.H)
	return validLevel && validWidth && validNumber
}

// encodeEntryTile returns the entries from ≤ index < to as an entry bundle of c2sp.org/tlog-tiles: each entry is
// preceded by its length in two big-endian bytes.
func (v View) encodeEntryTile(from, to int64) ([]byte, error) {
	entries, err := v.Entries(from, to, math.MaxInt)
	if err != nil {
		return nil, err
	}

	bytesTotal := 0
	for _, e := range entries {
		bytesTotal += entryLengthBytes + len(e)
	}

	b := make([]byte, 0, bytesTotal)
	for i, e := range entries {
		if len(e) > merkle.EntryBytesMax {
			detail := fmt.Sprintf("%d bytes exceeds the limit of %d", len(e), merkle.EntryBytesMax)
			return nil, &Corruption{Part: PartEntry, Index: from + int64(i), Detail: detail}
		}
		b = append(binary.BigEndian.AppendUint16(b, uint16(len(e))), e...) // #nosec G115 -- checked above
	}

	return b, nil
}

// ReadHashes implements tlog.HashReader over the stored hashes. It recovers a pruned hash from the right edge of the
// pruned part, which stays in the store, or from the archive (the backup).
func (v View) ReadHashes(indexes []int64) ([]merkle.Hash, error) {
	var pruned *prunedReader
	hashes := make([]merkle.Hash, len(indexes))
	for i, index := range indexes {
		hash, err := v.readUnprunedHash(index)
		if errors.Is(err, merkle.ErrPruned) {
			// Unless the reader is a snapshot, the ledger can be pruned further between two reads. Reload the boundary
			// if this hash lies beyond it.
			if pruned == nil || index >= tlog.StoredHashCount(pruned.firstHash) {
				if pruned, err = v.newPrunedReader(); err != nil {
					return nil, err
				}
			}
			hash, err = pruned.readHash(index)
		}
		if err != nil {
			return nil, err
		}
		hashes[i] = hash
	}
	return hashes, nil
}

// readHash returns the hash at a stored hash index, which must exist at the ledger's size.
func (v View) readHash(index int64) (merkle.Hash, error) {
	hashes, err := v.ReadHashes([]int64{index})
	if err != nil {
		return merkle.Hash{}, err
	}
	return hashes[0], nil
}

// readUnprunedHash returns the hash at one of tlog's stored hash indexes, from the store only. If the hash is pruned,
// the error matches [merkle.ErrPruned]. If it is missing or malformed, the error is a [*Corruption].
func (v View) readUnprunedHash(index int64) (merkle.Hash, error) {
	b, err := v.Get(appendNumberKey(nil, prefixHash, index))
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return merkle.Hash{}, fmt.Errorf("reading stored hash %d: %w", index, err)
	}
	if err != nil || len(b) != tlog.HashSize {
		level, n := tlog.SplitStoredHashIndex(index)
		return merkle.Hash{}, corruptHashError(completingEntry(level, n), index,
			fmt.Sprintf("%d bytes, want %d", len(b), tlog.HashSize))
	}
	return merkle.Hash(b), nil
}

// completingEntry returns the index of the entry whose append stored hash n of a level: the last entry below that hash.
func completingEntry(level int, n int64) int64 { return (n+1)<<uint(level) - 1 }
