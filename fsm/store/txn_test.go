package store_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/store"
)

// layer is a Txn with the content that it should have, including the layers below.
type layer struct {
	txn   *store.Txn
	state map[string]string
	wrote map[string]bool
}

// TestTxn_MatchesModel nests transactions at random and compares all reads with maps.
func TestTxn_MatchesModel(t *testing.T) {
	merged := 0
	rapid.Check(t, func(t *rapid.T) {
		base := store.NewMemory()
		state := map[string]string{"a": "base", "c": "base"}
		for k, v := range state {
			if err := base.Commit([]store.Write{{Key: []byte(k), Value: []byte(v)}}); err != nil {
				t.Fatal(err)
			}
		}

		stack := []*layer{{store.NewTxn(base), maps.Clone(state), map[string]bool{}}}
		top := func() *layer { return stack[len(stack)-1] }
		below := func() map[string]string {
			if len(stack) == 1 {
				return state
			}
			return stack[len(stack)-2].state
		}

		key := func(t *rapid.T) string { return rapid.StringMatching(`[a-e]{1,2}`).Draw(t, "key") }
		t.Repeat(map[string]func(*rapid.T){
			"set": func(t *rapid.T) {
				k, v := key(t), rapid.StringN(0, 40, 100).Draw(t, "value")
				b := []byte(v)
				top().txn.Set([]byte(k), b)
				clear(b)
				top().state[k], top().wrote[k] = v, true
			},
			"delete": func(t *rapid.T) {
				k := key(t)
				top().txn.Delete([]byte(k))
				delete(top().state, k)
				top().wrote[k] = true
			},
			"child": func(*rapid.T) {
				stack = append(stack, &layer{top().txn.Child(), maps.Clone(top().state), map[string]bool{}})
			},
			"merge": func(*rapid.T) {
				if len(stack) == 1 {
					return
				}
				child := top()
				child.txn.Merge()
				stack = stack[:len(stack)-1]
				top().state = child.state
				maps.Copy(top().wrote, child.wrote)
				merged++
			},
			"reset": func(*rapid.T) {
				top().txn.Reset()
				top().state, top().wrote = maps.Clone(below()), map[string]bool{}
			},
			"": func(t *rapid.T) {
				for _, l := range stack {
					checkLayer(t, l)
				}
			},
		})

		for len(stack) > 1 {
			child := top()
			child.txn.Merge()
			stack = stack[:len(stack)-1]
			top().state = child.state
		}

		if err := base.Commit(top().txn.Writes()); err != nil {
			t.Fatal(err)
		}

		for k, v := range top().state {
			if got, err := base.Get([]byte(k)); err != nil || string(got) != v {
				t.Fatalf("after the commit %q is %q, %v, want %q", k, got, err, v)
			}
		}
	})

	if merged == 0 {
		t.Fatal("no run merged")
	}
}

func checkLayer(t *rapid.T, l *layer) {
	for _, k := range []string{"a", "b", "c", "d", "e", "aa", "ab", "ba"} {
		got, err := l.txn.Get([]byte(k))
		want, ok := l.state[k]
		if ok != (err == nil) || string(got) != want || err != nil && !errors.Is(err, store.ErrNotFound) {
			t.Fatalf("Get(%q) = %q, %v, want %q, %v", k, got, err, want, ok)
		}
		for i := range got {
			got[i] = '!' // the slice belongs to the caller
		}
	}

	writes := l.txn.Writes()
	if len(writes) != len(l.wrote) {
		t.Fatalf("%d writes, want %d", len(writes), len(l.wrote))
	}

	for _, w := range writes {
		if v, ok := l.state[string(w.Key)]; w.Delete == ok || string(w.Value) != v {
			t.Fatalf("write of %q is %q delete=%v, want %q", w.Key, w.Value, w.Delete, v)
		}
	}
}

// TestTxn_KeepsEarlierWritesValid checks that later writes do not change earlier results until the outermost Txn is reset.
func TestTxn_KeepsEarlierWritesValid(t *testing.T) {
	txn := store.NewTxn(store.NewMemory())
	child := txn.Child()
	for range 3 {
		txn.Set([]byte("a"), []byte("first"))
		writes := slices.Clone(txn.Writes())
		for i := range 10_000 {
			child.Set([]byte("a"), fmt.Appendf(nil, "value %d", i))
			child.Set(fmt.Appendf(nil, "b%d", i), make([]byte, 100))
			if i%2 == 0 {
				child.Reset()
			} else {
				child.Merge()
			}
		}

		if string(writes[0].Value) != "first" {
			t.Fatalf("a write changed to %q", writes[0].Value)
		}

		_ = append(writes[0].Value, "overrun"...)
		if got, _ := txn.Get([]byte("a")); string(got) != "value 9999" || len(txn.Writes()) != 5001 {
			t.Fatalf("a value is %q after another was appended to, of %d", got, len(txn.Writes()))
		}

		txn.Reset()
		if got, err := txn.Get([]byte("a")); !errors.Is(err, store.ErrNotFound) || len(txn.Writes()) != 0 {
			t.Fatalf("after Reset: %q, %v", got, err)
		}
	}
}

// TestTxn_ScanMatchesModel compares Scan of two nested transactions over a store with a map.
func TestTxn_ScanMatchesModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		base := store.NewMemory()
		parent := store.NewTxn(base)
		child := parent.Child()
		key := rapid.StringMatching("[ab]{1,3}")
		want := map[string]string{}
		for i, txn := range []*store.Txn{nil, parent, child} {
			for range rapid.IntRange(0, 8).Draw(t, "writes") {
				k, v := key.Draw(t, "key"), fmt.Sprint(i, len(want))
				w := store.Write{Key: []byte(k), Value: []byte(v), Delete: rapid.IntRange(0, 3).Draw(t, "deletes") == 0}
				want[k] = v
				if w.Delete {
					delete(want, k)
				}

				switch {
				case txn == nil:
					if err := base.Commit([]store.Write{w}); err != nil {
						t.Fatal(err)
					}
				case w.Delete:
					txn.Delete(w.Key)
				default:
					txn.Set(w.Key, w.Value)
				}
			}
		}

		lower, upper := key.Draw(t, "lower"), key.Draw(t, "upper")
		var wanted, got []string
		for _, k := range slices.Sorted(maps.Keys(want)) {
			if lower <= k && k < upper {
				wanted = append(wanted, k+"="+want[k])
			}
		}

		scan := func(visit func(k, v []byte) error) error {
			return child.Scan(base, []byte(lower), []byte(upper), visit)
		}
		if err := scan(func(k, v []byte) error { got = append(got, string(k)+"="+string(v)); return nil }); err != nil || !slices.Equal(got, wanted) {
			t.Fatalf("visited %q, want %q: %v", got, wanted, err)
		}

		visits := 0
		err := scan(func([]byte, []byte) error { visits++; return store.ErrStopScan })
		if err != nil || visits != min(1, len(wanted)) {
			t.Fatalf("a scan that ends at once visited %d of %d keys: %v", visits, len(wanted), err)
		}

		stop := errors.New("stop")
		if err := scan(func([]byte, []byte) error { return stop }); errors.Is(err, stop) != (len(wanted) > 0) {
			t.Fatalf("the visitor's error: %v of %d keys", err, len(wanted))
		}
		if err := base.Close(); err != nil { // fails if an iterator is still open
			t.Fatal(err)
		}
	})
}

func TestTxn_PropagatesStoreErrors(t *testing.T) {
	base := store.NewMemory()
	txn := store.NewTxn(base).Child()
	if err := base.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := txn.Get([]byte("a")); !errors.Is(err, store.ErrClosed) {
		t.Fatalf("error is %v, want %v", err, store.ErrClosed)
	}
}

func TestTxn_MergeWithoutParentPanics(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Fatal("Merge of a Txn without a parent did not panic")
		}
	}()
	store.NewTxn(store.NewMemory()).Merge()
}

// BenchmarkTxn does the work for one proof: a dozen reads and writes in a child, which is merged into the batch's
// transaction.
func BenchmarkTxn(b *testing.B) {
	const writesPerProof, proofsPerBatch = 12, 512
	txn := store.NewTxn(store.NewMemory())
	child := txn.Child()
	var key [33]byte
	value := make([]byte, 200)
	b.ReportAllocs()
	n := 0
	for b.Loop() {
		for i := range writesPerProof {
			binary.BigEndian.PutUint64(key[:], uint64(n)*writesPerProof+uint64(i))
			if _, err := child.Get(key[:]); !errors.Is(err, store.ErrNotFound) {
				b.Fatal(err)
			}
			child.Set(key[:], value)
		}

		child.Merge()
		n++
		if n%proofsPerBatch == 0 {
			txn.Reset()
		}
	}
}
