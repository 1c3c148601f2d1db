package ledger_test

import (
	"context"
	"encoding/hex"
	"errors"
	"testing"

	"golang.org/x/mod/sumdb/tlog"
	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/merkle"
)

// TestLog_MatchesCertificateTransparencyVectors appends the leaves of the certificate-transparency project's reference tests
// (merkletree/merkle_tree_test.cc) and compares the roots given there.
func TestLog_MatchesCertificateTransparencyVectors(t *testing.T) {
	leaves := []string{
		"", "00", "10", "2021", "3031", "40414243", "5051525354555657", "606162636465666768696a6b6c6d6e6f",
	}
	roots := []string{
		"e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
		"6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d",
		"fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125",
		"aeb6bcfe274b70a14fb067a5e5578264db0fa9b51af5e0ba159158f329e06e77",
		"d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7",
		"4e3bbb1f7b478dcfe71fb631631519a3bca12c9aefca1612bfce4c13a86264d4",
		"76e67dadbcdf1e10e1b74ddc608abd2f98dfb16fbce75277b5232a127f2087ef",
		"ddb89be403809e325750d3d263cd78929c2942b7942a34b77e122c9594a74c8c",
		"5dc9da79a70659a9ad559cb701ded9a2ab9d823aad2f4960cfe370eff4604328",
	}

	txn := store.NewTxn(store.NewMemory())
	log, err := ledger.Open(store.NewMemory())
	if err != nil {
		t.Fatal(err)
	}
	if got := merkle.EmptyRoot(); hex.EncodeToString(got[:]) != roots[0] {
		t.Errorf("EmptyRoot is %x", got)
	}

	for i, want := range roots {
		if got, err := log.Root(); err != nil || hex.EncodeToString(got[:]) != want {
			t.Errorf("root of %d leaves is %x, %v, want %s", i, got, err, want)
		}
		if i == len(leaves) {
			break
		}

		leaf, err := hex.DecodeString(leaves[i])
		if err != nil {
			t.Fatal(err)
		}
		if index, err := log.Append(txn, leaf); err != nil || index != int64(i) {
			t.Fatalf("appending leaf %d: index %d, %v", i, index, err)
		}
	}
}

func TestLog_AppendEnforcesEntrySizeLimit(t *testing.T) {
	for _, test := range []struct {
		name  string
		entry []byte
		want  error
	}{
		{"largest", make([]byte, merkle.EntryBytesMax), nil},
		{"too large", make([]byte, merkle.EntryBytesMax+1), ledger.ErrEntryTooLarge},
		{"empty", nil, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			txn := store.NewTxn(store.NewMemory())
			log, err := ledger.Open(store.NewMemory())
			if err != nil {
				t.Fatal(err)
			}
			if _, err := log.Append(txn, []byte("first")); err != nil {
				t.Fatal(err)
			}

			root, err := log.Root()
			if err != nil {
				t.Fatal(err)
			}

			writes := len(txn.Writes())
			if _, err := log.Append(txn, test.entry); !errors.Is(err, test.want) {
				t.Fatalf("error is %v, want %v", err, test.want)
			}

			after, err := log.Root()
			if err != nil {
				t.Fatal(err)
			}
			if test.want != nil && (len(txn.Writes()) != writes || log.Size() != 1 || after != root) {
				t.Fatalf("a refused entry left %d writes and size %d", len(txn.Writes())-writes, log.Size())
			}
			if test.want == nil && log.Size() != 2 {
				t.Fatalf("size is %d", log.Size())
			}
		})
	}
}

// TestOpen_PropagatesStoreErrors checks that Open does not mistake a failing store for an empty one.
func TestOpen_PropagatesStoreErrors(t *testing.T) {
	st := store.NewMemory()
	if err := st.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := ledger.Open(st); !errors.Is(err, store.ErrClosed) {
		t.Fatalf("opening: %v", err)
	}
}

// TestLog_MatchesModel randomly appends, resets, commits and reopens, and compares the ledger with a list of entries.
func TestLog_MatchesModel(t *testing.T) {
	dropped := 0
	rapid.Check(t, func(t *rapid.T) {
		st := store.NewMemory()
		log, err := ledger.Open(st)
		if err != nil {
			t.Fatal(err)
		}

		var committed, all [][]byte
		txn := store.NewTxn(st)
		child := txn.Child()
		add := func(t *rapid.T) {
			before, size := *log, log.Size()
			drop := rapid.IntRange(0, 3).Draw(t, "drop") == 0
			var some [][]byte
			for range rapid.IntRange(1, 9).Draw(t, "entries") {
				data := rapid.SliceOfN(rapid.Byte(), 0, 20).Draw(t, "entry")
				if _, err := log.Append(child, data); err != nil {
					t.Fatal(err)
				}
				some = append(some, data)
			}

			if drop {
				child.Reset()
				*log = before
				if log.Size() != size {
					t.Fatalf("size is %d after a drop, want %d", log.Size(), size)
				}
				dropped++
				return
			}

			child.Merge()
			all = append(all, some...)
		}

		t.Repeat(map[string]func(*rapid.T){
			"append": add,
			"commit": func(t *rapid.T) {
				if err := st.Commit(txn.Writes()); err != nil {
					t.Fatal(err)
				}
				txn.Reset()
				committed = all
			},
			"reopen": func(t *rapid.T) {
				txn.Reset()
				all = committed
				if log, err = ledger.Open(st); err != nil {
					t.Fatal(err)
				}
			},
			"": func(t *rapid.T) {
				root, err := log.Root()
				if err != nil || log.Size() != int64(len(all)) || root != referenceRoot(all) {
					t.Fatalf("size %d, root %v, %v; want %d entries", log.Size(), root, err, len(all))
				}
			},
		})

		if err := (ledger.View{Reader: st}).Verify(context.Background(), nil, nil); err != nil {
			t.Fatal(err)
		}
	})

	if dropped == 0 {
		t.Fatal("no run dropped what it appended")
	}
}

func TestLog_FillsToMaximumSize(t *testing.T) {
	// Set up the right edge for a large size without the entries before it. All hashes are the same, which is enough to
	// test large indexes.
	const size = merkle.SizeMax - 3
	st := store.NewMemory()
	var writes []store.Write
	put := func(prefix byte, n int64, value []byte) {
		writes = append(writes, store.Write{Key: numberKey(prefix, n), Value: value})
	}
	last := []byte("last")
	leaf := tlog.RecordHash(last)
	for level := range 41 {
		if (size-1)>>level&1 == 1 {
			put('H', tlog.StoredHashIndex(level, (size-1)>>level-1), make([]byte, 32))
		}
	}

	put('E', size-1, last)
	put('H', tlog.StoredHashIndex(0, size-1), leaf[:])
	writes = append(writes, store.Write{Key: []byte("L"), Value: numberKey('x', size)[1:]})
	if err := st.Commit(writes); err != nil {
		t.Fatal(err)
	}

	log, err := ledger.Open(st)
	if err != nil {
		t.Fatal(err)
	}

	txn := store.NewTxn(st)
	for i := size; i < merkle.SizeMax; i++ {
		if index, err := log.Append(txn, entryOf(i)); err != nil || index != i {
			t.Fatalf("index %d, %v, want %d", index, err, i)
		}
	}

	if _, err := log.Append(txn, nil); !errors.Is(err, ledger.ErrFull) {
		t.Fatalf("appending to a full ledger: %v", err)
	}

	root, err := log.Root()
	if err != nil {
		t.Fatal(err)
	}
	if err := st.Commit(txn.Writes()); err != nil {
		t.Fatal(err)
	}

	view := ledger.View{Reader: st}
	if again, err := view.Root(merkle.SizeMax); err != nil || again != root {
		t.Fatalf("the stored root is %v, %v, want %v", again, err, root)
	}
	if log, err = ledger.Open(st); err != nil || log.Size() != merkle.SizeMax {
		t.Fatalf("opening a full ledger: %v", err)
	}
}

func BenchmarkAppend(b *testing.B) {
	const entryBytes, batch = 1200, 512
	txn := store.NewTxn(store.NewMemory())
	log, err := ledger.Open(store.NewMemory())
	if err != nil {
		b.Fatal(err)
	}

	data := make([]byte, entryBytes)
	b.ReportAllocs()
	b.SetBytes(entryBytes)
	n := int64(0)
	for b.Loop() {
		n++
		if _, err := log.Append(txn, data); err != nil {
			b.Fatal(err)
		}
		if n%batch == 0 {
			txn.Reset()
		}
	}
}
