package ledger_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/merkle"
)

// TestVerify_LocatesCorruption damages a ledger in each way, and checks that Verify names the damage. Open must also detect damage at
// the end.
func TestVerify_LocatesCorruption(t *testing.T) {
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
			st := buildLedger(t, size)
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

func TestVerify_ReportsProgressAndCancels(t *testing.T) {
	const size = 2500
	view := ledger.View{Reader: buildLedger(t, size)}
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
