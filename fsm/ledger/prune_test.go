package ledger_test

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/merkle"
)

const tile = ledger.TileWidth

func succeed(tb testing.TB, errs ...error) {
	tb.Helper()
	if err := errors.Join(errs...); err != nil {
		tb.Fatal(err)
	}
}

// joined copies a ledger as state sync does, and opens the copy again now and then.
func joined(tb testing.TB, full ledger.View, firstHash, first int64) *store.Memory {
	tb.Helper()
	st := store.NewMemory(ledger.Series()...)
	txn := store.NewTxn(st)
	size, err1 := full.Size()
	edge, err2 := full.Edge(firstHash)
	log, err := ledger.Begin(txn, firstHash, edge, first)
	succeed(tb, err, err1, err2)

	for i := firstHash; i < size; i++ {
		if i%(tile/2) < 2 {
			succeed(tb, st.Commit(txn.Writes()))
			txn.Reset()
			log, err = ledger.Open(st)
			succeed(tb, err)
		}

		// Exactly one of the two is right at each index.
		leafErr := log.AppendLeaf(txn, merkle.LeafHash(entryOf(i)))
		if (leafErr == nil) != (i < first) {
			tb.Fatalf("appending only hash %d, with entries from %d on: %v", i, first, leafErr)
		}
		if leafErr != nil {
			_, err = log.Append(txn, entryOf(i))
			succeed(tb, err)
		}
	}

	succeed(tb, st.Commit(txn.Writes()))
	return st
}

func prune(st store.Store, firstHash, first int64) error {
	txn := store.NewTxn(st)
	if err := (ledger.View{Reader: st}).Prune(txn, firstHash, first); err != nil {
		return err
	}
	return st.Commit(txn.Writes())
}

// compareAt reads everything about an index from two ledgers. An answer must be the same, or be ErrPruned before the
// borders. It returns how many were the latter.
func compareAt(t *testing.T, v, full ledger.View, index, firstHash, first int64) (pruned int) {
	t.Helper()
	size, err := full.Size()
	succeed(t, err)

	upper := tlog.Tile{H: 8, L: 1, N: size / tile / tile, W: int(size / tile % tile)} // every client of tiles needs it
	tileAt := func(level int) tlog.Tile { return tlog.Tile{H: 8, L: level, N: index / tile, W: 1} }
	for name, c := range map[string]struct {
		from int64
		read func(ledger.View) (any, error)
	}{
		"entry":       {first, func(v ledger.View) (any, error) { return v.Entry(index) }},
		"entries":     {first, func(v ledger.View) (any, error) { return v.Entries(index, index+tile+2, 1<<20) }},
		"few entries": {first, func(v ledger.View) (any, error) { return v.Entries(index, size, 30) }},
		"entry tile":  {first, func(v ledger.View) (any, error) { return v.Tile(tileAt(-1)) }},
		"hash tile":   {firstHash, func(v ledger.View) (any, error) { return v.Tile(tileAt(0)) }},
		"upper tile":  {0, func(v ledger.View) (any, error) { return v.Tile(upper) }},
		"root":        {firstHash, func(v ledger.View) (any, error) { return v.Root(index) }},
		"inclusion":   {firstHash, func(v ledger.View) (any, error) { return v.InclusionProof(index, size) }},
		"consistency": {firstHash, func(v ledger.View) (any, error) { return v.ConsistencyProof(index, size) }},
	} {
		got, err := c.read(v)
		if gone, ok := errors.AsType[*ledger.PrunedError](err); ok && index < c.from && gone.First == first {
			if errors.Is(err, store.ErrNotFound) {
				t.Fatalf("%s at %d: %v matches ErrNotFound", name, index, err)
			}
			pruned++
			continue
		}
		if want, _ := c.read(full); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%s at %d, with hashes from %d and entries from %d on: got %v, %v; want %v",
				name, index, firstHash, first, got, err, want)
		}
	}
	return pruned
}

func TestPrunedLedgerAnswersTheSameOrSaysSo(t *testing.T) {
	const size = 7*tile + 3
	full := ledger.View{Reader: build(t, size)}
	cut := joined(t, full, 0, 0)

	for _, borders := range [][2]int64{{0, tile}, {tile, tile}, {3 * tile, 5 * tile}, {7 * tile, 7 * tile}} {
		firstHash, first := borders[0], borders[1]
		succeed(t, prune(cut, firstHash, first), prune(cut, 0, 0))

		for _, st := range []store.Store{cut, joined(t, full, firstHash, first)} {
			_, err := ledger.Open(st)
			succeed(t, err, ledger.View{Reader: st}.Verify(t.Context(), nil, nil))

			for _, index := range []int64{0, 1, 255, 256, 512, 700, 768, 769, 1279, 1280, 1791, 1792, size - 1} {
				if compareAt(t, ledger.View{Reader: st}, full, index, firstHash, first) == 0 && index < first {
					t.Errorf("entry %d is still there, want none before %d", index, first)
				}
				compareAt(t, ledger.View{Reader: st, Archive: full}, full, index, 0, 0)
			}
		}
	}
}

func TestPruneRefusesWrongBorders(t *testing.T) {
	st := joined(t, ledger.View{Reader: build(t, 3*tile)}, 0, 0)
	for _, borders := range [][2]int64{{0, 3 * tile}, {0, 100}, {100, tile}, {2 * tile, tile}} {
		if err := prune(st, borders[0], borders[1]); !errors.Is(err, merkle.ErrOutOfRange) {
			t.Errorf("pruning hashes and entries before %d: %v, want ErrOutOfRange", borders, err)
		}
	}
	if _, err := ledger.Begin(store.NewTxn(st), tile, nil, tile); !errors.Is(err, merkle.ErrOutOfRange) {
		t.Errorf("beginning without an edge: %v, want ErrOutOfRange", err)
	}
}

type archiveFunc func(tlog.Tile) ([]byte, error)

func (f archiveFunc) Tile(t tlog.Tile) ([]byte, error) { return f(t) }

// TestArchiveIsNotTrusted has three levels of tiles, and an edge of which two hashes share a tile.
func TestArchiveIsNotTrusted(t *testing.T) {
	const first = tile*tile + 3*tile
	full := ledger.View{Reader: build(t, first+1)}
	st := joined(t, full, first, first)

	// The store has the partial tiles itself, so the second entry needs none of level 1 from the archive.
	for index, levelMax := range map[int64]int{5: 1, first - 2*tile + 5: 0} {
		compareAt(t, ledger.View{Reader: st, Archive: full}, full, index, 0, 0)

		for level := -1; level <= levelMax; level++ {
			for name, spoil := range map[string]func([]byte) ([]byte, error){
				"changed": func(b []byte) ([]byte, error) { b[len(b)-1]++; return b, nil },
				"short":   func(b []byte) ([]byte, error) { return b[:len(b)-1], nil },
				"missing": func([]byte) ([]byte, error) { return nil, store.ErrNotFound },
			} {
				archive := archiveFunc(func(at tlog.Tile) ([]byte, error) {
					data, err := full.Tile(at)
					if at.L == level {
						return spoil(data)
					}
					return data, err
				})
				if compareAt(t, ledger.View{Reader: st, Archive: archive}, full, index, first, first) == 0 {
					t.Errorf("at entry %d, a %s tile of level %d was not noticed", index, name, level)
				}
			}
		}
	}
}

func FuzzArchive(f *testing.F) {
	full := ledger.View{Reader: build(f, 2*tile+1)}
	st := joined(f, full, 2*tile, 2*tile)
	entries, err1 := full.Tile(tlog.Tile{H: 8, L: -1, W: tile})
	hashes, err2 := full.Tile(tlog.Tile{H: 8, L: 1, W: 2})
	succeed(f, err1, err2)
	f.Add(entries, hashes)
	f.Add([]byte{0xff}, hashes)

	f.Fuzz(func(t *testing.T, entries, hashes []byte) {
		archive := archiveFunc(func(at tlog.Tile) ([]byte, error) {
			if at.L < 0 {
				return entries, nil
			}
			return hashes, nil
		})
		got, err := ledger.View{Reader: st, Archive: archive}.Entry(5)
		if !errors.Is(err, merkle.ErrPruned) && !bytes.Equal(got, entryOf(5)) {
			t.Fatalf("entry 5 is %q, %v; want the true one, or ErrPruned", got, err)
		}
	})
}
