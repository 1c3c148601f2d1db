package ledger_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/merkle"
)

func numberKey(prefix byte, n int64) []byte {
	return binary.BigEndian.AppendUint64([]byte{prefix}, uint64(n))
}

func TestViewReads(t *testing.T) {
	const size = 100
	st := build(t, size)
	view := ledger.View{Reader: st}
	if n, err := view.Size(); err != nil || n != size {
		t.Fatalf("size is %d, %v", n, err)
	}

	for i := range int64(size) {
		if b, err := view.Entry(i); err != nil || !bytes.Equal(b, entryOf(i)) {
			t.Fatalf("entry %d is %q, %v", i, b, err)
		}
	}
}

func TestViewRefusesWhatIsOutside(t *testing.T) {
	view := ledger.View{Reader: build(t, 10)}
	for name, err := range map[string]error{
		"entry -1":                err1(view.Entry(-1)),
		"entry 10":                err1(view.Entry(10)),
		"entries from -1":         err1(view.Entries(-1, 5, 1)),
		"entries from 11":         err1(view.Entries(11, 12, 1)),
		"leaf hash 10":            err1(view.LeafHash(10)),
		"leaf hash -1":            err1(view.LeafHash(-1)),
		"leaf hash 2^63-1":        err1(view.LeafHash(1<<63 - 1)),
		"root of 11":              err1(view.Root(11)),
		"root of -1":              err1(view.Root(-1)),
		"inclusion of 5 in 5":     err1(view.InclusionProof(5, 5)),
		"inclusion of -1 in 5":    err1(view.InclusionProof(-1, 5)),
		"inclusion of 5 in 11":    err1(view.InclusionProof(5, 11)),
		"consistency of 6 with 5": err1(view.ConsistencyProof(6, 5)),
		"consistency with 11":     err1(view.ConsistencyProof(6, 11)),
		"consistency of -1":       err1(view.ConsistencyProof(-1, 5)),
		"tile of no width":        err1(view.Tile(tlog.Tile{H: 2, L: 0, N: 0, W: 0})),
		"tile too wide":           err1(view.Tile(tlog.Tile{H: 2, L: 0, N: 0, W: 5})),
		"tile not yet filled":     err1(view.Tile(tlog.Tile{H: 2, L: 0, N: 2, W: 3})),
		"tile beyond":             err1(view.Tile(tlog.Tile{H: 2, L: 0, N: 3, W: 1})),
		"tile far beyond":         err1(view.Tile(tlog.Tile{H: 2, L: 0, N: 1<<63 - 1, W: 1})),
		"tile of data":            err1(view.Tile(tlog.Tile{H: 2, L: -1, N: 0, W: 1})),
		"tile of a high level":    err1(view.Tile(tlog.Tile{H: 2, L: 63, N: 0, W: 1})),
		"tile of a huge level":    err1(view.Tile(tlog.Tile{H: 4, L: 1 << 62, N: 0, W: 1})),
		"tile of height 0":        err1(view.Tile(tlog.Tile{H: 0, L: 0, N: 0, W: 1})),
		"tile of height 30":       err1(view.Tile(tlog.Tile{H: 30, L: 0, N: 0, W: 1})),
	} {
		if !errors.Is(err, merkle.ErrOutOfRange) {
			t.Errorf("%s: %v, want %v", name, err, merkle.ErrOutOfRange)
		}
	}
}

func err1[T any](_ T, err error) error { return err }

func TestEntries(t *testing.T) {
	view := ledger.View{Reader: build(t, 20)} // entries 0 to 9 have 7 bytes, the others 8
	for _, test := range []struct {
		from, to  int64
		bytesMax  int
		last, num int64
	}{
		{0, 20, 1 << 20, 19, 20},
		{0, 1000, 1 << 20, 19, 20},
		{3, 5, 1 << 20, 4, 2},
		{3, 9, 21, 5, 3},
		{3, 9, 20, 4, 2},
		{3, 9, 7, 3, 1},
		{3, 9, 0, 3, 1},
		{3, 9, -1, 3, 1},
		{5, 5, 100, 0, 0},
		{5, 3, 100, 0, 0},
		{20, 30, 100, 0, 0},
	} {
		got, err := view.Entries(test.from, test.to, test.bytesMax)
		if err != nil || int64(len(got)) != test.num {
			t.Errorf("entries %d to %d, %d bytes: %d of them, %v, want %d",
				test.from, test.to, test.bytesMax, len(got), err, test.num)
			continue
		}

		for i, b := range got {
			if !bytes.Equal(b, entryOf(test.from+int64(i))) {
				t.Errorf("entries %d to %d: number %d is %q", test.from, test.to, i, b)
			}
		}
	}
}

// TestReadsThroughTxn checks that only the batch itself sees its entries before the commit.
func TestReadsThroughTxn(t *testing.T) {
	st := build(t, 10)
	log, err := ledger.Open(st)
	if err != nil {
		t.Fatal(err)
	}

	txn := store.NewTxn(st)
	child := txn.Child()
	if _, err := log.Append(child, entryOf(10)); err != nil {
		t.Fatal(err)
	}

	for _, g := range []store.Getter{child, txn} {
		child.Merge()
		if b, err := ledger.ReadEntry(g, 10); err != nil || !bytes.Equal(b, entryOf(10)) {
			t.Fatalf("entry %q, %v", b, err)
		}
	}

	if _, err := ledger.ReadEntry(st, 10); !errors.Is(err, merkle.ErrOutOfRange) {
		t.Fatalf("the store has the entry before the commit: %v", err)
	}
}

// TestTiles reads all tiles with tlog's client, which verifies them against the root.
func TestTiles(t *testing.T) {
	const size, height = 700, 3
	view := ledger.View{Reader: build(t, size)}
	root, err := view.Root(size)
	if err != nil {
		t.Fatal(err)
	}

	reader := &tileReader{view: view, height: height}
	hashes := tlog.TileHashReader(tlog.Tree{N: size, Hash: root}, reader)
	for i := range int64(size) {
		got, err := hashes.ReadHashes([]int64{tlog.StoredHashIndex(0, i)})
		if err != nil || got[0] != merkle.LeafHash(entryOf(i)) {
			t.Fatalf("leaf %d by tiles is %v, %v", i, got, err)
		}
	}

	if reader.tiles < size {
		t.Fatalf("only %d tiles were read", reader.tiles)
	}
}

type tileReader struct {
	view   ledger.View
	height int
	tiles  int
}

func (r *tileReader) Height() int                     { return r.height }
func (r *tileReader) SaveTiles([]tlog.Tile, [][]byte) {}

func (r *tileReader) ReadTiles(tiles []tlog.Tile) (data [][]byte, err error) {
	for _, tile := range tiles {
		b, err := r.view.Tile(tile)
		if err != nil {
			return nil, err
		}
		data = append(data, b)
		r.tiles++
	}
	return data, nil
}

// TestCorruption damages a ledger in each way, and checks that Verify names the damage. Open must also detect damage at
// the end.
func TestCorruption(t *testing.T) {
	const size = 50
	set := func(key, value []byte) []store.Write { return []store.Write{{Key: key, Value: value}} }
	drop := func(key []byte) []store.Write { return []store.Write{{Key: key, Delete: true}} }
	hash := func(level int, n int64) []byte { return numberKey('H', tlog.StoredHashIndex(level, n)) }
	for _, test := range []struct {
		name   string
		damage []store.Write
		part   ledger.Part
		index  int64
		open   bool // Open detects it, too
	}{
		{"size too small", set([]byte("L"), numberKey(0, size-1)[1:]), ledger.PartEntry, size - 1, true},
		{"size too large", set([]byte("L"), numberKey(0, size+1)[1:]), ledger.PartEntry, size, true},
		{"size malformed", set([]byte("L"), []byte{1}), ledger.PartSize, 0, true},
		{"size huge", set([]byte("L"), numberKey(0, 1<<62)[1:]), ledger.PartSize, 0, true},
		{"size negative", set([]byte("L"), numberKey(0, -1)[1:]), ledger.PartSize, 0, true},
		{"no size", drop([]byte("L")), ledger.PartEntry, 0, true},
		{"entry changed", set(numberKey('E', 20), entryOf(21)), ledger.PartHash, 20, false},
		{"entry missing", drop(numberKey('E', 20)), ledger.PartEntry, 20, false},
		{"first entry missing", drop(numberKey('E', 0)), ledger.PartEntry, 0, false},
		{"last entry missing", drop(numberKey('E', size-1)), ledger.PartEntry, size - 1, true},
		{"last entry changed", set(numberKey('E', size-1), nil), ledger.PartHash, size - 1, true},
		{"entry too large", set(numberKey('E', 20), make([]byte, merkle.EntryBytesMax+1)), ledger.PartEntry, 20, false},
		{"entry too much", set(numberKey('E', size+5), nil), ledger.PartEntry, size, false},
		{"stray key among entries", set(append(numberKey('E', 20), 0), nil), ledger.PartEntry, 21, false},
		{"leaf hash changed", set(hash(0, 20), make([]byte, 32)), ledger.PartHash, 20, false},
		{"leaf hash missing", drop(hash(0, 20)), ledger.PartHash, 20, false},
		{"hash cut", set(hash(0, 20), make([]byte, 31)), ledger.PartHash, 20, false},
		{"inner hash changed", set(hash(2, 5), make([]byte, 32)), ledger.PartHash, 23, false},
		{"inner hash missing", drop(hash(2, 5)), ledger.PartHash, 23, false},
		{"last hash changed", set(hash(1, 24), make([]byte, 32)), ledger.PartHash, size - 1, true},
		{"edge hash missing", drop(hash(5, 0)), ledger.PartHash, 31, true},
		{"edge hash cut", set(hash(5, 0), nil), ledger.PartHash, 31, true},
		{"hash too much", set(hash(0, size), make([]byte, 32)), ledger.PartHash, size, true},
		{"stray key among hashes", set([]byte("H"), nil), ledger.PartHash, 0, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			st := build(t, size)
			view := ledger.View{Reader: st}
			if err := view.Verify(t.Context(), nil, nil); err != nil {
				t.Fatalf("before the damage: %v", err)
			}
			if err := st.Commit(test.damage); err != nil {
				t.Fatal(err)
			}

			wantCorruption(t, "Verify", view.Verify(t.Context(), nil, nil), test.part, test.index)
			if _, err := ledger.Open(st); test.open {
				wantCorruption(t, "Open", err, test.part, test.index)
			} else if err != nil {
				t.Errorf("Open: %v", err)
			}

			if err := st.Close(); err != nil {
				t.Errorf("an iterator was left open: %v", err)
			}
		})
	}
}

func wantCorruption(t *testing.T, who string, err error, part ledger.Part, index int64) {
	t.Helper()
	var c *ledger.Corruption
	if !errors.As(err, &c) || c.Part != part || c.Index != index {
		t.Errorf("%s: %v, want %s of entry %d", who, err, part, index)
	}
}

// TestCorruptReads checks that single reads distinguish damaged records from missing ones.
func TestCorruptReads(t *testing.T) {
	st := build(t, 20)
	if err := st.Commit([]store.Write{
		{Key: numberKey('E', 5), Delete: true},
		{Key: numberKey('H', tlog.StoredHashIndex(3, 0)), Delete: true},
	}); err != nil {
		t.Fatal(err)
	}

	view := ledger.View{Reader: st}
	wantCorruption(t, "Entry", err1(view.Entry(5)), ledger.PartEntry, 5)
	wantCorruption(t, "Entries", err1(view.Entries(3, 9, 1000)), ledger.PartEntry, 5)
	wantCorruption(t, "Entries to the gap", err1(view.Entries(3, 6, 1000)), ledger.PartEntry, 5)
	wantCorruption(t, "Root", err1(view.Root(9)), ledger.PartHash, 7)
	wantCorruption(t, "InclusionProof", err1(view.InclusionProof(9, 12)), ledger.PartHash, 7)
	wantCorruption(t, "ConsistencyProof", err1(view.ConsistencyProof(9, 12)), ledger.PartHash, 7)
	wantCorruption(t, "Tile", err1(view.Tile(tlog.Tile{H: 3, L: 1, N: 0, W: 2})), ledger.PartHash, 7)
}

func TestVerifyProgressAndCancel(t *testing.T) {
	const size = 2500
	view := ledger.View{Reader: build(t, size)}
	var seen []string
	visited := int64(0)
	err := view.Verify(t.Context(), func(i int64, entry []byte) error {
		if i != visited || !bytes.Equal(entry, entryOf(i)) {
			t.Fatalf("visited entry %d, %q after %d others", i, entry, visited)
		}
		visited++
		return nil
	}, func(done, total int64) { seen = append(seen, fmt.Sprintf("%d/%d", done, total)) })
	if want := "0/2500 1024/2500 2048/2500 2500/2500"; err != nil || strings.Join(seen, " ") != want || visited != size {
		t.Errorf("progress is %v, %v, want %s; %d entries were visited", seen, err, want, visited)
	}

	ctx, cancel := context.WithCancel(t.Context())
	err = view.Verify(ctx, nil, func(done, _ int64) {
		if done > 0 {
			cancel()
		}
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("a canceled Verify returns %v", err)
	}
	if err := view.Verify(t.Context(), func(int64, []byte) error { return errStop }, nil); !errors.Is(err, errStop) {
		t.Errorf("the visitor's error became %v", err)
	}
}

var errStop = errors.New("stop")

// FuzzChecks checks that neither function accepts a proof that the plain implementation would not produce.
func FuzzChecks(f *testing.F) {
	const size = 40
	d := entries(size)
	root := mth(d)
	f.Add(int64(7), int64(size), flat(path(7, d)))
	f.Add(int64(13), int64(size), flat(proof(13, d)))
	f.Add(int64(0), int64(0), []byte{})
	f.Add(int64(1)<<62, int64(1<<63-1), make([]byte, 64*32))
	f.Add(int64(1), merkle.SizeMax, make([]byte, 40*32))
	f.Fuzz(func(t *testing.T, n, total int64, b []byte) {
		hashes := make([]merkle.Hash, len(b)/32)
		for i := range hashes {
			copy(hashes[i][:], b[i*32:])
		}

		leaf, oldRoot := merkle.Hash{}, merkle.Hash{}
		inside := n >= 0 && n < size
		if inside {
			leaf, oldRoot = merkle.LeafHash(d[n]), mth(d[:n])
		}
		if merkle.CheckInclusion(hashes, total, root, n, leaf) == nil &&
			(!inside || !bytes.Equal(flat(hashes), flat(path(int(n), d)))) {
			t.Fatalf("a proof of %d in %d holds that is not the one", n, total)
		}
		if merkle.CheckConsistency(hashes, total, root, n, oldRoot) == nil && total == size &&
			(n > 0 && n < size && !bytes.Equal(flat(hashes), flat(proof(int(n), d)))) {
			t.Fatalf("a proof of %d with %d holds that is not the one", n, total)
		}
	})
}

func flat(hashes []merkle.Hash) (b []byte) {
	for _, h := range hashes {
		b = append(b, h[:]...)
	}
	return b
}
