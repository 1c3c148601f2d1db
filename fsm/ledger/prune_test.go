package ledger_test

import (
	"errors"
	"reflect"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/merkle"
)

const tileWidth = ledger.TileWidth

// copyAsStateSync builds a pruned copy of a ledger as state sync does, and periodically reopens it on the way.
func copyAsStateSync(tb testing.TB, full ledger.View, firstHash, first int64) *store.Memory {
	tb.Helper()
	st := store.NewMemory(ledger.Series()...)
	txn := store.NewTxn(st)
	size, err1 := full.Size()
	edge, err2 := full.Edge(firstHash)
	log, err := ledger.Begin(txn, firstHash, edge, first)
	requireNoError(tb, err, err1, err2)

	for i := firstHash; i < size; i++ {
		if i%(tileWidth/2) < 2 {
			requireNoError(tb, st.Commit(txn.Writes()))
			txn.Reset()
			log, err = ledger.Open(st)
			requireNoError(tb, err)
		}

		// Exactly one of the two is right at each index.
		leafErr := log.AppendLeaf(txn, merkle.LeafHash(entryOf(i)))
		if (leafErr == nil) != (i < first) {
			tb.Fatalf("appending only hash %d, with entries from %d on: %v", i, first, leafErr)
		}
		if leafErr != nil {
			_, err = log.Append(txn, entryOf(i))
			requireNoError(tb, err)
		}
	}

	requireNoError(tb, st.Commit(txn.Writes()))
	return st
}

func prune(st store.Store, firstHash, first int64) error {
	txn := store.NewTxn(st)
	if err := (ledger.View{Reader: st}).Prune(txn, firstHash, first); err != nil {
		return err
	}
	return st.Commit(txn.Writes())
}

// compareReadsAt runs every kind of read at index on v and on the unpruned ledger full. The results must be equal,
// except that v may return ErrPruned before its boundaries. It returns the number of reads that did.
func compareReadsAt(t *testing.T, v, full ledger.View, index, firstHash, first int64) (pruned int) {
	t.Helper()
	size, err := full.Size()
	requireNoError(t, err)

	upper := tlog.Tile{H: 8, L: 1, N: size / tileWidth / tileWidth, W: int(size / tileWidth % tileWidth)} // every client of tiles needs it
	tileAt := func(level int) tlog.Tile { return tlog.Tile{H: 8, L: level, N: index / tileWidth, W: 1} }
	for name, c := range map[string]struct {
		from int64
		read func(ledger.View) (any, error)
	}{
		"entry":       {first, func(v ledger.View) (any, error) { return v.Entry(index) }},
		"entries":     {first, func(v ledger.View) (any, error) { return v.Entries(index, index+tileWidth+2, 1<<20) }},
		"few entries": {first, func(v ledger.View) (any, error) { return v.Entries(index, size, 30) }},
		"entry tile":  {first, func(v ledger.View) (any, error) { return v.Tile(tileAt(-1)) }},
		"hash tile":   {firstHash, func(v ledger.View) (any, error) { return v.Tile(tileAt(0)) }},
		"upper tile":  {0, func(v ledger.View) (any, error) { return v.Tile(upper) }},
		"root":        {firstHash, func(v ledger.View) (any, error) { return v.Root(index) }},
		"inclusion":   {firstHash, func(v ledger.View) (any, error) { return v.InclusionProof(index, size) }},
		"consistency": {firstHash, func(v ledger.View) (any, error) { return v.ConsistencyProof(index, size) }},
	} {
		got, err := c.read(v)
		if prunedErr, ok := errors.AsType[*ledger.PrunedError](err); ok && index < c.from && prunedErr.First == first {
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

func TestPrune_ReadsMatchOrReturnErrPruned(t *testing.T) {
	const size = 7*tileWidth + 3
	full := ledger.View{Reader: buildLedger(t, size)}
	pruned := copyAsStateSync(t, full, 0, 0)

	for _, boundaries := range [][2]int64{{0, tileWidth}, {tileWidth, tileWidth}, {3 * tileWidth, 5 * tileWidth}, {7 * tileWidth, 7 * tileWidth}} {
		firstHash, first := boundaries[0], boundaries[1]
		requireNoError(t, prune(pruned, firstHash, first), prune(pruned, 0, 0))

		for _, st := range []store.Store{pruned, copyAsStateSync(t, full, firstHash, first)} {
			_, err := ledger.Open(st)
			requireNoError(t, err, ledger.View{Reader: st}.Verify(t.Context(), nil, nil))

			for _, index := range []int64{0, 1, 255, 256, 512, 700, 768, 769, 1279, 1280, 1791, 1792, size - 1} {
				if compareReadsAt(t, ledger.View{Reader: st}, full, index, firstHash, first) == 0 && index < first {
					t.Errorf("entry %d is still there, want none before %d", index, first)
				}
				compareReadsAt(t, ledger.View{Reader: st, Archive: full}, full, index, 0, 0)
			}
		}
	}
}

func TestPrune_RejectsInvalidBoundaries(t *testing.T) {
	st := copyAsStateSync(t, ledger.View{Reader: buildLedger(t, 3*tileWidth)}, 0, 0)
	for _, boundaries := range [][2]int64{{0, 3 * tileWidth}, {0, 100}, {100, tileWidth}, {2 * tileWidth, tileWidth}} {
		if err := prune(st, boundaries[0], boundaries[1]); !errors.Is(err, merkle.ErrOutOfRange) {
			t.Errorf("pruning hashes and entries before %d: %v, want ErrOutOfRange", boundaries, err)
		}
	}
	if _, err := ledger.Begin(store.NewTxn(st), tileWidth, nil, tileWidth); !errors.Is(err, merkle.ErrOutOfRange) {
		t.Errorf("beginning without an edge: %v, want ErrOutOfRange", err)
	}
}
