package ledger

import (
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/protocol/merkle"
)

// Archive has the tiles of a ledger outside of its store. A [View] does not trust it: whatever it gives is verified
// against the store's hashes. It must be safe for concurrent use.
type Archive interface {
	// Tile returns a full tile of height [TileHeight], in the form of [View.Tile]. The error matches [merkle.ErrPruned]
	// if the archive is sound, but begins later.
	Tile(t tlog.Tile) ([]byte, error)
}

// Local returns the view without its archive.
func (v View) Local() View { return View{Reader: v.Reader} }

// prunedReader reads what lies before the start of a ledger, for one call of a view.
type prunedReader struct {
	pruneBoundary
	view          View
	verifiedTiles map[tlog.Tile][]merkle.Hash // verified
}

func (v View) newPrunedReader() (*prunedReader, error) {
	boundary, err := readPruneBoundary(v.Reader)
	return &prunedReader{pruneBoundary: boundary, view: v, verifiedTiles: map[tlog.Tile][]merkle.Hash{}}, err
}

// readHash returns a stored hash that the store has cut.
func (r *prunedReader) readHash(index int64) (merkle.Hash, error) {
	level, n := tlog.SplitStoredHashIndex(index)
	if completingEntry(level, n) >= r.firstHash {
		return merkle.Hash{}, corruptHashError(completingEntry(level, n), index, "missing")
	}

	lowest := n << (level % TileHeight)
	hashes, err := r.readHashTile(level/TileHeight, lowest/TileWidth)
	if err != nil {
		return merkle.Hash{}, err
	}
	return hashInTile(hashes, level, n), nil
}

// hashInTile returns hash n of a level of the tree. Its tile has only the lowest of its levels, so the hash is the root
// over some neighbors there.
func hashInTile(tile []merkle.Hash, level int, n int64) merkle.Hash {
	height := level % TileHeight
	lowest := n << height
	return subtreeHash(tile[lowest%TileWidth:][:1<<height])
}

// readHashTile returns a verified tile of the tree of the first firstHash entries.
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

	// The root of a full tile is in the tile above. So every tile is verified against the edge in the end.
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

// readEntryTile returns the verified entries of a tile before the first entry.
func (r *prunedReader) readEntryTile(number int64) ([][]byte, error) {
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

	want, err := r.view.readHash(tlog.StoredHashIndex(TileHeight, number))
	if err != nil {
		return nil, err
	}
	if subtreeHash(leaves) != want {
		return nil, r.mismatchError(tile)
	}
	return entries, nil
}

func (r *prunedReader) fetchTile(tile tlog.Tile) ([]byte, error) {
	if r.view.Archive == nil {
		return nil, &PrunedError{First: r.first}
	}

	data, err := r.view.Archive.Tile(tile)
	if errors.Is(err, merkle.ErrPruned) {
		return nil, &PrunedError{First: r.first}
	}
	if err != nil {
		return nil, &PrunedError{First: r.first, Archive: err}
	}
	return data, nil
}

func (r *prunedReader) mismatchError(tile tlog.Tile) error {
	return &PrunedError{First: r.first, Archive: fmt.Errorf("%s does not match the ledger", tile.Path())}
}

// subtreeHash returns the root over hashes, whose number is a power of two.
func subtreeHash(hashes []merkle.Hash) merkle.Hash {
	if len(hashes) == 1 {
		return hashes[0]
	}
	half := len(hashes) / 2
	return tlog.NodeHash(subtreeHash(hashes[:half]), subtreeHash(hashes[half:]))
}
