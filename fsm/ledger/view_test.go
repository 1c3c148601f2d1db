package ledger_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/merkle"
)

func TestView_ReadsSizeAndEntries(t *testing.T) {
	const size = 100
	st := buildLedger(t, size)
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

func TestView_RejectsOutOfRangeReads(t *testing.T) {
	view := ledger.View{Reader: buildLedger(t, 10)}
	for name, err := range map[string]error{
		"entry -1":                errorOf(view.Entry(-1)),
		"entry 10":                errorOf(view.Entry(10)),
		"entries from -1":         errorOf(view.Entries(-1, 5, 1)),
		"entries from 11":         errorOf(view.Entries(11, 12, 1)),
		"leaf hash 10":            errorOf(view.LeafHash(10)),
		"leaf hash -1":            errorOf(view.LeafHash(-1)),
		"leaf hash 2^63-1":        errorOf(view.LeafHash(1<<63 - 1)),
		"root of 11":              errorOf(view.Root(11)),
		"root of -1":              errorOf(view.Root(-1)),
		"inclusion of 5 in 5":     errorOf(view.InclusionProof(5, 5)),
		"inclusion of -1 in 5":    errorOf(view.InclusionProof(-1, 5)),
		"inclusion of 5 in 11":    errorOf(view.InclusionProof(5, 11)),
		"consistency of 6 with 5": errorOf(view.ConsistencyProof(6, 5)),
		"consistency with 11":     errorOf(view.ConsistencyProof(6, 11)),
		"consistency of -1":       errorOf(view.ConsistencyProof(-1, 5)),
		"tile of no width":        errorOf(view.Tile(tlog.Tile{H: 2, L: 0, N: 0, W: 0})),
		"tile too wide":           errorOf(view.Tile(tlog.Tile{H: 2, L: 0, N: 0, W: 5})),
		"tile not yet filled":     errorOf(view.Tile(tlog.Tile{H: 2, L: 0, N: 2, W: 3})),
		"tile beyond":             errorOf(view.Tile(tlog.Tile{H: 2, L: 0, N: 3, W: 1})),
		"tile far beyond":         errorOf(view.Tile(tlog.Tile{H: 2, L: 0, N: 1<<63 - 1, W: 1})),
		"tile of data":            errorOf(view.Tile(tlog.Tile{H: 2, L: -1, N: 0, W: 1})),
		"tile of a high level":    errorOf(view.Tile(tlog.Tile{H: 2, L: 63, N: 0, W: 1})),
		"tile of a huge level":    errorOf(view.Tile(tlog.Tile{H: 4, L: 1 << 62, N: 0, W: 1})),
		"tile of height 0":        errorOf(view.Tile(tlog.Tile{H: 0, L: 0, N: 0, W: 1})),
		"tile of height 30":       errorOf(view.Tile(tlog.Tile{H: 30, L: 0, N: 0, W: 1})),
	} {
		if !errors.Is(err, merkle.ErrOutOfRange) {
			t.Errorf("%s: %v, want %v", name, err, merkle.ErrOutOfRange)
		}
	}
}

func TestView_EntriesRespectsRangeAndByteLimit(t *testing.T) {
	view := ledger.View{Reader: buildLedger(t, 20)} // entries 0 to 9 have 7 bytes, the others 8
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

// TestReadEntry_SeesUncommittedEntriesOnlyInTxn checks that only the batch itself sees its entries before the commit.
func TestReadEntry_SeesUncommittedEntriesOnlyInTxn(t *testing.T) {
	st := buildLedger(t, 10)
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

// TestView_ReportsMissingRecordsAsCorruption checks that single reads distinguish damaged records from missing ones.
func TestView_ReportsMissingRecordsAsCorruption(t *testing.T) {
	st := buildLedger(t, 20)
	if err := st.Commit([]store.Write{
		{Key: numberKey('E', 5), Delete: true},
		{Key: numberKey('H', tlog.StoredHashIndex(3, 0)), Delete: true},
	}); err != nil {
		t.Fatal(err)
	}

	view := ledger.View{Reader: st}
	wantCorruption(t, "Entry", errorOf(view.Entry(5)), ledger.PartEntry, 5)
	wantCorruption(t, "Entries", errorOf(view.Entries(3, 9, 1000)), ledger.PartEntry, 5)
	wantCorruption(t, "Entries to the gap", errorOf(view.Entries(3, 6, 1000)), ledger.PartEntry, 5)
	wantCorruption(t, "Root", errorOf(view.Root(9)), ledger.PartHash, 7)
	wantCorruption(t, "InclusionProof", errorOf(view.InclusionProof(9, 12)), ledger.PartHash, 7)
	wantCorruption(t, "ConsistencyProof", errorOf(view.ConsistencyProof(9, 12)), ledger.PartHash, 7)
	wantCorruption(t, "Tile", errorOf(view.Tile(tlog.Tile{H: 3, L: 1, N: 0, W: 2})), ledger.PartHash, 7)
}

// FuzzChecks checks that neither function accepts a proof that the plain implementation would not produce.
func FuzzChecks(f *testing.F) {
	const size = 40
	d := generateEntries(size)
	root := referenceRoot(d)
	f.Add(int64(7), int64(size), concatHashes(referencePath(7, d)))
	f.Add(int64(13), int64(size), concatHashes(referenceProof(13, d)))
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
			leaf, oldRoot = merkle.LeafHash(d[n]), referenceRoot(d[:n])
		}
		if merkle.CheckInclusion(hashes, total, root, n, leaf) == nil &&
			(!inside || !bytes.Equal(concatHashes(hashes), concatHashes(referencePath(int(n), d)))) {
			t.Fatalf("a proof of %d in %d holds that is not the one", n, total)
		}
		if merkle.CheckConsistency(hashes, total, root, n, oldRoot) == nil && total == size &&
			(n > 0 && n < size && !bytes.Equal(concatHashes(hashes), concatHashes(referenceProof(int(n), d)))) {
			t.Fatalf("a proof of %d with %d holds that is not the one", n, total)
		}
	})
}

func concatHashes(hashes []merkle.Hash) (b []byte) {
	for _, h := range hashes {
		b = append(b, h[:]...)
	}
	return b
}

func TestView_InclusionProofsMatchRFC6962(t *testing.T) {
	const sizeMax = 130
	view, d := ledger.View{Reader: buildLedger(t, sizeMax)}, generateEntries(sizeMax)
	for size := int64(1); size <= sizeMax; size++ {
		root, err := view.Root(size)
		if err != nil || root != referenceRoot(d[:size]) {
			t.Fatalf("root of %d is %v, %v", size, root, err)
		}

		for index := range size {
			got, err := view.InclusionProof(index, size)
			if err != nil {
				t.Fatal(err)
			}
			if want := referencePath(int(index), d[:size]); fmt.Sprint([]merkle.Hash(got)) != fmt.Sprint(want) {
				t.Fatalf("proof of %d in %d is %v, want %v", index, size, got, want)
			}

			leaf, err := view.LeafHash(index)
			if err != nil || leaf != merkle.LeafHash(d[index]) {
				t.Fatalf("leaf hash of %d is %v, %v", index, leaf, err)
			}
			if err := merkle.CheckInclusion(got, size, root, index, leaf); err != nil {
				t.Fatal(err)
			}

			leaf[0] ^= 1
			if err := merkle.CheckInclusion(got, size, root, index, leaf); err == nil {
				t.Fatalf("the proof of %d in %d holds for another leaf", index, size)
			}
		}
	}
}

func TestView_ConsistencyProofsMatchRFC6962(t *testing.T) {
	const sizeMax = 70
	view, d := ledger.View{Reader: buildLedger(t, sizeMax)}, generateEntries(sizeMax)
	for size := range int64(sizeMax + 1) {
		for old := range size + 1 {
			got, err := view.ConsistencyProof(old, size)
			if err != nil {
				t.Fatal(err)
			}
			if old > 0 {
				if want := referenceProof(int(old), d[:size]); fmt.Sprint([]merkle.Hash(got)) != fmt.Sprint(want) {
					t.Fatalf("proof of %d with %d is %v, want %v", old, size, got, want)
				}
			}

			root, oldRoot := referenceRoot(d[:size]), referenceRoot(d[:old])
			if err := merkle.CheckConsistency(got, size, root, old, oldRoot); err != nil {
				t.Fatal(err)
			}

			oldRoot[31] ^= 1
			if err := merkle.CheckConsistency(got, size, root, old, oldRoot); err == nil {
				t.Fatalf("the proof of %d with %d holds for another old root", old, size)
			}
			if err := merkle.CheckConsistency(append(got, merkle.Hash{}), size, root, old, referenceRoot(d[:old])); err == nil {
				t.Fatalf("the proof of %d with %d holds with one hash too many", old, size)
			}
		}
	}
}
