package fsm

import (
	"bytes"
	"fmt"
	"math/bits"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// activityMap tracks which session records are current (docs/design/reasons.md#the-ledger-commits-to-the-sessions). It
// has a bit for each entry of the ledger, which is set if the entry is the latest one that changed its session. The
// entry has the hash of the session's record, so the map and the ledger together commit to the state of every session.
// A step costs one set bit and one cleared bit, however many sessions there are. The root of the map is that of an
// RFC 6962 tree over its chunks. The bits before the horizon are zero.
type activityMap struct {
	firstChunk int // number of chunks[0]; hashes[level] begins at firstChunk>>level
	chunks     []activityChunk
	hashes     [][]merkle.Hash // by level, leaves first; a node without a sibling is repeated on the next level
	stale      []int           // chunks that changed since hashes were computed
	unsaved    []int           // chunks that changed since they were written
}

type activityChunk struct {
	bits           [entry.ChunkBytes]byte
	stale, unsaved bool
}

// loadActivityMap reads the activity map, the bitmap that marks the latest entry of each session. Its stored chunks
// must be contiguous from the one that contains horizon. The first call of [activityMap.root] computes their Merkle
// tree.
func loadActivityMap(r store.Reader, horizon int64) (*activityMap, error) {
	a := &activityMap{firstChunk: int(horizon / entry.ChunkEntries)}
	err := r.Scan([]byte{keyActivity}, []byte{keyActivity + 1}, func(key, value []byte) error {
		number := int64(a.firstChunk + len(a.chunks))
		if !bytes.Equal(key, kv.Numbered(keyActivity, number)) || len(value) != entry.ChunkBytes {
			return fmt.Errorf("%w: chunk %d of the activity map is missing or malformed", ErrDiverged, number)
		}

		// stale lists the chunks that are not hashed yet.
		a.stale = append(a.stale, len(a.chunks))
		a.chunks = append(a.chunks, activityChunk{bits: [entry.ChunkBytes]byte(value), stale: true})
		return nil
	})
	return a, err
}

// chunkOf returns the index in a.chunks of the chunk with an entry's bit. It is negative if that chunk is no longer
// stored.
func (a *activityMap) chunkOf(index int64) int { return int(index/entry.ChunkEntries) - a.firstChunk }

// discardBefore expires the sessions whose latest entry is before the index horizon. It clears the bits of those
// entries, and deletes the chunks of the bitmap that lie entirely before it.
func (a *activityMap) discardBefore(txn *kv.Tx, horizon int64) {
	if dropped := a.chunkOf(horizon); dropped > 0 {
		// Dropping chunks renumbers the rest, so save them first, and then rebuild the tree.
		a.save(txn)
		for slot := range dropped {
			txn.Delete(kv.Numbered(keyActivity, int64(a.firstChunk+slot)))
		}

		*a = activityMap{firstChunk: a.firstChunk + dropped, chunks: a.chunks[dropped:]}
		for slot := range a.chunks {
			a.chunks[slot].stale = true
			a.stale = append(a.stale, slot)
		}
	}

	for index := horizon - horizon%entry.ChunkEntries; index < horizon; index++ {
		a.set(index, false)
	}
}

// set sets or clears the bit that marks the entry at index as the latest one of its session. It grows the bitmap as
// needed, even to clear a bit.
func (a *activityMap) set(index int64, active bool) {
	slot := a.chunkOf(index)
	for len(a.chunks) <= slot {
		a.markChanged(len(a.chunks))
	}

	a.markChanged(slot)
	bit := byte(1) << (index % 8)
	if b := &a.chunks[slot].bits[index%entry.ChunkEntries/8]; active {
		*b |= bit
	} else {
		*b &^= bit
	}
}

// isActive reports whether the entry at index is the latest one of an unexpired session.
func (a *activityMap) isActive(index int64) bool {
	slot := a.chunkOf(index)
	return slot >= 0 && slot < len(a.chunks) && entry.ChunkBit(&a.chunks[slot].bits, index)
}

// markChanged queues a chunk of the bitmap for rehashing and saving. If slot is len(a.chunks), it appends the chunk.
func (a *activityMap) markChanged(slot int) {
	if slot == len(a.chunks) {
		a.chunks = append(a.chunks, activityChunk{})
	}
	c := &a.chunks[slot]
	if !c.stale {
		c.stale = true
		a.stale = append(a.stale, slot)
	}
	if !c.unsaved {
		c.unsaved = true
		a.unsaved = append(a.unsaved, slot)
	}
}

// save writes the chunks of the bitmap that changed since the last call to txn.
func (a *activityMap) save(txn *kv.Tx) {
	for _, slot := range a.unsaved {
		c := &a.chunks[slot]
		c.unsaved = false
		txn.Set(kv.Numbered(keyActivity, int64(a.firstChunk+slot)), c.bits[:])
	}
	a.unsaved = a.unsaved[:0]
}

// root returns the Merkle root over all chunks of the bitmap. It first rehashes the paths above the chunks that
// changed, which a.stale lists.
func (a *activityMap) root() merkle.Hash {
	switch {
	case len(a.chunks) == 0:
		return merkle.EmptyRoot()
	case len(a.stale) == 0:
		return a.hashes[len(a.hashes)-1][0]
	}

	// Go up from the leaves, and compute only the nodes above a changed chunk.
	slices.Sort(a.stale)
	changed := a.stale

	// Convert positions in a.chunks to leaf numbers. The chunks before firstChunk are all zero, and are not stored.
	for i := range changed {
		changed[i] += a.firstChunk
	}

	width := a.firstChunk + len(a.chunks)
	for level := 0; ; level++ {
		if level == len(a.hashes) {
			a.hashes = append(a.hashes, nil)
		}

		missing := width - a.width(level)
		a.hashes[level] = append(a.hashes[level], make([]merkle.Hash, missing)...)
		for _, i := range changed {
			a.hashes[level][i-(a.firstChunk>>level)] = a.computeNode(level, i)
		}

		if width == 1 {
			break
		}

		// Continue with the parents. Siblings have the same one, and the list stays sorted.
		for i := range changed {
			changed[i] /= 2
		}
		changed = slices.Compact(changed)
		width = (width + 1) / 2
	}

	a.stale = a.stale[:0]
	return a.hashes[len(a.hashes)-1][0]
}

// computeNode computes hash i on a level of the bitmap's Merkle tree from its children, or from the chunk on level 0.
func (a *activityMap) computeNode(level, i int) merkle.Hash {
	if level == 0 {
		chunk := &a.chunks[i-a.firstChunk]
		chunk.stale = false
		return tlog.RecordHash(chunk.bits[:])
	}

	// RFC 6962 promotes a node without a sibling unchanged.
	left := a.node(level-1, 2*i)
	if 2*i+1 == a.width(level-1) {
		return left
	}
	return tlog.NodeHash(left, a.node(level-1, 2*i+1))
}

// width returns the number of nodes on a level, including those that are not stored.
func (a *activityMap) width(level int) int { return (a.firstChunk >> level) + len(a.hashes[level]) }

// node returns hash i on a level of the bitmap's Merkle tree. The chunks before firstChunk are all zero and are not
// stored, so a hash that covers only those is computed.
func (a *activityMap) node(level, i int) merkle.Hash {
	if slot := i - (a.firstChunk >> level); slot >= 0 {
		return a.hashes[level][slot]
	}

	zeros := tlog.RecordHash(make([]byte, entry.ChunkBytes))
	for range level {
		zeros = tlog.NodeHash(zeros, zeros)
	}
	return zeros
}

// auditPath returns the RFC 6962 audit path of the bitmap's chunk that contains an entry's bit. Call root first: it
// updates the tree.
func (a *activityMap) auditPath(index int64) (path []merkle.Hash) {
	i := int(index / entry.ChunkEntries)
	for level := range len(a.hashes) - 1 {
		if sibling := i ^ 1; sibling < a.width(level) {
			path = append(path, a.node(level, sibling))
		}
		i /= 2
	}
	return path
}

// countActive returns the number of set bits.
func (a *activityMap) countActive() (n int64) {
	for i := range a.chunks {
		for _, b := range a.chunks[i].bits {
			n += int64(bits.OnesCount8(b))
		}
	}
	return n
}
