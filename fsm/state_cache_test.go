package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/prefixtree"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/test/kit/check"
)

// counted counts reads that reach the store.
type counted struct {
	store.Getter
	reads int
}

func (c *counted) Get(key []byte) ([]byte, error) {
	c.reads++
	return c.Getter.Get(key)
}

// TestHotIsExact reads and commits more random keys than the cache holds, and compares it with the store.
func TestHotIsExact(t *testing.T) {
	seed := check.Seed(t)
	r := rand.New(rand.NewPCG(seed, 1))
	st := store.NewMemory()
	under := &counted{Getter: st}
	h := newRecordCache(under)
	h.tree.recordsMax = 100 // few of the reads are for nodes of the tree
	const keys, rounds = 3 * cacheRecordsMax, 60_000
	reads, misses := 0, 0
	key := func() []byte {
		n := r.IntN(keys)
		if r.IntN(2) == 0 {
			n = r.IntN(100) // some are used more than others
		}

		prefix := byte(kv.State)
		if r.IntN(10) == 0 {
			prefix = documents.Tables()[0]
		} else if r.IntN(10) == 0 {
			prefix = prefixtree.KeyPrefix
		}

		return fmt.Appendf([]byte{prefix}, "%d", n)
	}

	for range rounds {
		var writes []store.Write
		for range r.IntN(4) {
			w := store.Write{Key: key(), Value: fmt.Appendf(nil, "%d", r.Uint32()), Delete: r.IntN(5) == 0}
			writes = append(writes, w)
		}

		if err := st.Commit(writes); err != nil {
			t.Fatal(err)
		}

		h.applyWrites(writes)
		if len(h.state.young) > cacheRecordsMax || len(h.state.old) > cacheRecordsMax {
			t.Fatalf("it holds %d and %d records", len(h.state.young), len(h.state.old))
		}
		if len(h.tree.young) > h.tree.recordsMax || len(h.tree.old) > h.tree.recordsMax {
			t.Fatalf("it holds %d and %d nodes", len(h.tree.young), len(h.tree.old))
		}

		k := key()
		want, wantErr := st.Get(k)
		got, err := h.Get(k)
		if !bytes.Equal(got, want) || !errors.Is(err, wantErr) {
			t.Fatalf("%s is %q, %v; the store has %q, %v", k, got, err, want, wantErr)
		}

		for i := range got {
			got[i] ^= 0xff // what is returned is the caller's
		}

		reads++
		if errors.Is(err, store.ErrNotFound) {
			misses++
		}
	}

	if under.reads > reads*3/4 || misses == 0 || len(h.state.old) == 0 || len(h.tree.old) == 0 {
		t.Errorf("of %d reads, %d for nothing, %d reached the store; %d records are old",
			reads, misses, under.reads, len(h.state.old))
	}
}

// TestHotIsBoundedInBytes: the cache counts the bytes of large records correctly, also after they are overwritten or
// deleted.
func TestHotIsBoundedInBytes(t *testing.T) {
	const recordBytes = 64 << 10
	h := newRecordCache(store.NewMemory())
	bytesOf := func(m map[string][]byte) (n int) {
		for k, v := range m {
			n += len(k) + len(v)
		}
		return n
	}

	turned := false
	for i := range 3000 {
		key := fmt.Appendf([]byte{kv.State}, "%d", i%700)
		h.applyWrites([]store.Write{{Key: key, Value: make([]byte, recordBytes+i), Delete: i%7 == 0}})
		if got := bytesOf(h.state.young); got != h.state.youngBytes {
			t.Fatalf("%d bytes are held, %d counted", got, h.state.youngBytes)
		}
		turned = turned || len(h.state.old) > 0
		if h.state.youngBytes > cacheBytesMax+2*recordBytes || bytesOf(h.state.old) > cacheBytesMax+2*recordBytes {
			t.Fatalf("%d and %d bytes are held", h.state.youngBytes, bytesOf(h.state.old))
		}
	}

	if !turned {
		t.Error("nothing grew old")
	}
}
