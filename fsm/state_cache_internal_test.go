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

// countingGetter counts reads that reach the store.
type countingGetter struct {
	store.Getter
	reads int
}

func (c *countingGetter) Get(key []byte) ([]byte, error) {
	c.reads++
	return c.Getter.Get(key)
}

// TestRecordCache_MatchesStore reads and commits more random keys than the cache holds, and compares it with the store.
func TestRecordCache_MatchesStore(t *testing.T) {
	seed := check.Seed(t)
	r := rand.New(rand.NewPCG(seed, 1))
	st := store.NewMemory()
	under := &countingGetter{Getter: st}
	cache := newRecordCache(under)
	cache.tree.recordsMax = 100 // few of the reads are for nodes of the tree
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

		cache.applyWrites(writes)
		if len(cache.state.young) > cacheRecordsMax || len(cache.state.old) > cacheRecordsMax {
			t.Fatalf("it holds %d and %d records", len(cache.state.young), len(cache.state.old))
		}
		if len(cache.tree.young) > cache.tree.recordsMax || len(cache.tree.old) > cache.tree.recordsMax {
			t.Fatalf("it holds %d and %d nodes", len(cache.tree.young), len(cache.tree.old))
		}

		k := key()
		want, wantErr := st.Get(k)
		got, err := cache.Get(k)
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

	if under.reads > reads*3/4 || misses == 0 || len(cache.state.old) == 0 || len(cache.tree.old) == 0 {
		t.Errorf("of %d reads, %d for nothing, %d reached the store; %d records are old",
			reads, misses, under.reads, len(cache.state.old))
	}
}

// TestRecordCache_IsBoundedInBytes: the cache counts the bytes of large records correctly, also after they are
// overwritten or deleted.
func TestRecordCache_IsBoundedInBytes(t *testing.T) {
	const recordBytes = 64 << 10
	cache := newRecordCache(store.NewMemory())
	bytesOf := func(m map[string][]byte) (n int) {
		for k, v := range m {
			n += len(k) + len(v)
		}
		return n
	}

	rotated := false
	for i := range 3000 {
		key := fmt.Appendf([]byte{kv.State}, "%d", i%700)
		cache.applyWrites([]store.Write{{Key: key, Value: make([]byte, recordBytes+i), Delete: i%7 == 0}})
		if got := bytesOf(cache.state.young); got != cache.state.youngBytes {
			t.Fatalf("%d bytes are held, %d counted", got, cache.state.youngBytes)
		}
		rotated = rotated || len(cache.state.old) > 0
		if cache.state.youngBytes > cacheBytesMax+2*recordBytes || bytesOf(cache.state.old) > cacheBytesMax+2*recordBytes {
			t.Fatalf("%d and %d bytes are held", cache.state.youngBytes, bytesOf(cache.state.old))
		}
	}

	if !rotated {
		t.Error("nothing grew old")
	}
}
