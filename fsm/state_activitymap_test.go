package fsm

import (
	"bytes"
	"crypto/sha256"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// referenceRoot computes the RFC 6962 root of chunks from scratch.
func referenceRoot(chunks [][]byte) merkle.Hash {
	if len(chunks) == 1 {
		return sha256.Sum256(append([]byte{0}, chunks[0]...))
	}
	k := 1
	for 2*k < len(chunks) {
		k *= 2
	}
	left, right := referenceRoot(chunks[:k]), referenceRoot(chunks[k:])
	return sha256.Sum256(append(append([]byte{1}, left[:]...), right[:]...))
}

// TestActivityMap_MatchesPlainBitmap sets and clears bits at random. It compares the root, the paths and the stored
// records with a plain map.
func TestActivityMap_MatchesPlainBitmap(t *testing.T) {
	most := 0
	rapid.Check(t, func(t *rapid.T) {
		a, plain, st := &activityMap{}, []byte{}, store.NewMemory()
		var size, horizon int64
		for range rapid.IntRange(1, 20).Draw(t, "rounds") {
			for range rapid.IntRange(1, 30).Draw(t, "changes") {
				index := rapid.Int64Range(horizon, size).Draw(t, "index")
				if rapid.Bool().Draw(t, "next") {
					size += rapid.Int64Range(1, 3000).Draw(t, "distance")
					index = size
				}

				for int64(len(plain)) <= index/entry.ChunkEntries*entry.ChunkBytes {
					plain = append(plain, make([]byte, entry.ChunkBytes)...)
				}

				active := rapid.Bool().Draw(t, "active")
				a.set(index, active)
				plain[index/8] &^= 1 << (index % 8)
				if active {
					plain[index/8] |= 1 << (index % 8)
				}
				if a.isActive(index) != active {
					t.Fatalf("bit %d is not %v", index, active)
				}
			}

			txn := kv.NewTx(st, st)
			if rapid.Bool().Draw(t, "expire") {
				horizon = rapid.Int64Range(horizon, size).Draw(t, "horizon")
				a.discardBefore(txn, horizon)
				clear(plain[:horizon/8])
				plain[horizon/8] &^= 1<<(horizon%8) - 1
			}

			var chunks [][]byte
			for b := plain; len(b) > 0; b = b[entry.ChunkBytes:] {
				chunks = append(chunks, b[:entry.ChunkBytes])
			}

			most = max(most, len(chunks))
			root := a.root()
			if root != referenceRoot(chunks) {
				t.Fatalf("root %v of %d chunks", root, len(chunks))
			}

			at := rapid.IntRange(a.firstChunk, len(chunks)-1).Draw(t, "chunk")
			if err := merkle.CheckInclusion(a.auditPath(int64(at)*entry.ChunkEntries), int64(len(chunks)), root, int64(at), merkle.LeafHash(chunks[at])); err != nil {
				t.Fatal(err)
			}

			a.save(txn)
			if err := st.Commit(txn.Writes()); err != nil {
				t.Fatal(err)
			}

			again, err := loadActivityMap(st, horizon)
			if err != nil || again.root() != root || again.countActive() != a.countActive() {
				t.Fatalf("stored and read again it has %d bits: %v", again.countActive(), err)
			}

			for i, c := range chunks[a.firstChunk:] {
				if !bytes.Equal(again.chunks[i].bits[:], c) {
					t.Fatalf("chunk %d is read as %x", i, again.chunks[i].bits)
				}
			}
		}
	})

	if most < 9 {
		t.Errorf("the largest map had %d chunks", most)
	}
}
