package ledger

import (
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/protocol/merkle"
)

// Archive serves the tiles of a ledger from outside its store. A [View] does not trust it, and verifies every tile
// against the store's hashes. It must be safe for concurrent use.
type Archive interface {
	// Tile returns a full tile of height [TileHeight], in the format of [View.Tile]. The error matches
	// [merkle.ErrPruned] if the archive is intact but starts after that tile.
	Tile(t tlog.Tile) ([]byte, error)
}

// Rejecter is an [Archive] that wants to know which of its tiles fail verification.
type Rejecter interface {
	Reject(t tlog.Tile)
}

// Local returns the view without its archive, the backup from which it would otherwise read pruned entries and hashes.
func (v View) Local() View { return View{Reader: v.Reader} }

// prunedReader reads pruned entries and hashes from the stored edge and the archive. It lives for one call of a [View],
// and caches the hash tiles that it has verified.
type prunedReader struct {
	pruneBoundary
	view          View
	verifiedTiles map[tlog.Tile][]merkle.Hash
}

// newPrunedReader returns a reader for the pruned part of the ledger, as far as it is pruned now.
func (v View) newPrunedReader() (*prunedReader, error) {
	boundary, err := readPruneBoundary(v.Reader)
	return &prunedReader{pruneBoundary: boundary, view: v, verifiedTiles: map[tlog.Tile][]merkle.Hash{}}, err
}

// readHash returns the pruned hash with the given stored hash index, which it computes from the tile that covers it.
func (r *prunedReader) readHash(index int64) (merkle.Hash, error) {
	level, n := tlog.SplitStoredHashIndex(index)

	// Only the hashes of entries before firstHash are pruned, so the store should still have this one.
	if completingEntry(level, n) >= r.firstHash {
		return merkle.Hash{}, corruptHashError(completingEntry(level, n), index, "missing")
	}

	// lowest is the first hash below this one on the tile's lowest level.
	lowest := n << (level % TileHeight)
	hashes, err := r.readHashTile(level/TileHeight, lowest/TileWidth)
	if err != nil {
		return merkle.Hash{}, err
	}
	return hashInTile(hashes, level, n), nil
}

// hashInTile returns hash n at a level of the tree, given the tile that covers it. A tile stores only its lowest level,
// so the hash is the root over a run of 2^height of the tile's hashes.
func hashInTile(tile []merkle.Hash, level int, n int64) merkle.Hash {
	height := level % TileHeight
	lowest := n << height
	return subtreeHash(tile[lowest%TileWidth:][:1<<height])
}

// readHashTile returns the hashes of a tile in the pruned part of the tree, the first firstHash entries. level counts
// tiles, not tree levels. The store keeps the partial tiles on the right edge of that part. A full tile is fetched from
// the archive (the backup) and verified.
func (r *prunedReader) readHashTile(level int, number int64) ([]merkle.Hash, error) {
	levelAbove := (level + 1) * TileHeight
	if fullTiles := r.firstHash >> levelAbove; number == fullTiles {
		return r.partialTile(level), nil
	}

	tile := tlog.Tile{H: TileHeight, L: level, N: number, W: TileWidth}
	if hashes, ok := r.verifiedTiles[tile]; ok {
		return hashes, nil
	}

	data, err := r.fetchTile(tile)
	if err != nil {
		return nil, err
	}
	if len(data) != TileWidth*tlog.HashSize {
		return nil, r.mismatchError(tile)
	}

	// The archive is untrusted. The root of a full tile is a hash in the tile above, so the recursion verifies every
	// tile against the stored edge.
	hashes := splitHashes(data)
	want, err := r.readHash(tlog.StoredHashIndex(levelAbove, number))
	if err != nil {
		return nil, err
	}
	if subtreeHash(hashes) != want {
		return nil, r.mismatchError(tile)
	}

	r.verifiedTiles[tile] = hashes
	return hashes, nil
}

// readEntryTile fetches a tile of pruned entries from the archive (the backup), verifies it against the ledger's
// hashes, and returns its [TileWidth] entries.
func (r *prunedReader) readEntryTile(number int64) ([][]byte, error) {
	// Level -1 denotes a tile of entries, each preceded by its length.
	tile := tlog.Tile{H: TileHeight, L: -1, N: number, W: TileWidth}
	data, err := r.fetchTile(tile)
	if err != nil {
		return nil, err
	}

	entries := make([][]byte, TileWidth)
	leaves := make([]merkle.Hash, TileWidth)
	for i := range entries {
		if len(data) < entryLengthBytes {
			return nil, r.mismatchError(tile)
		}
		end := entryLengthBytes + int(binary.BigEndian.Uint16(data))
		if len(data) < end {
			return nil, r.mismatchError(tile)
		}

		entries[i] = data[entryLengthBytes:end]
		leaves[i] = merkle.LeafHash(entries[i])
		data = data[end:]
	}

	// The archive is untrusted, so the entries must hash to the root of their subtree in the ledger.
	want, err := r.view.readHash(tlog.StoredHashIndex(TileHeight, number))
	if err != nil {
		return nil, err
	}
	if subtreeHash(leaves) != want {
		return nil, r.mismatchError(tile)
	}
	return entries, nil
}

// fetchTile returns an unverified tile from the archive, the backup that has the pruned part of the ledger. Any error
// is a [*PrunedError], which includes the archive's error unless it simply lacks the tile.
func (r *prunedReader) fetchTile(tile tlog.Tile) ([]byte, error) {
	if r.view.Archive == nil {
		return nil, &PrunedError{First: r.firstEntry}
	}

	data, err := r.view.Archive.Tile(tile)
	if errors.Is(err, merkle.ErrPruned) {
		return nil, &PrunedError{First: r.firstEntry}
	}
	if err != nil {
		return nil, &PrunedError{First: r.firstEntry, Archive: err}
	}
	return data, nil
}

// mismatchError returns the error for a tile from the archive (the backup) that fails verification. It is not a
// [*Corruption], because the store is not at fault.
func (r *prunedReader) mismatchError(tile tlog.Tile) error {
	if archive, ok := r.view.Archive.(Rejecter); ok {
		archive.Reject(tile)
	}
	return &PrunedError{First: r.firstEntry, Archive: fmt.Errorf("%s does not match the ledger", tile.Path())}
}

// subtreeHash returns the Merkle root over hashes, whose number must be a power of two.
func subtreeHash(hashes []merkle.Hash) merkle.Hash {
	if len(hashes) == 1 {
		return hashes[0]
	}
	half := len(hashes) / 2
	return tlog.NodeHash(subtreeHash(hashes[:half]), subtreeHash(hashes[half:]))
}
