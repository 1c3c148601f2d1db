package ledger_test

import (
	"bytes"
	"errors"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/merkle"
)

type archiveFunc func(tlog.Tile) ([]byte, error)

func (f archiveFunc) Tile(t tlog.Tile) ([]byte, error) { return f(t) }

// TestArchive_RejectsCorruptTiles has three levels of tiles, and an edge of which two hashes share a tile.
func TestArchive_RejectsCorruptTiles(t *testing.T) {
	const first = tileWidth*tileWidth + 3*tileWidth
	full := ledger.View{Reader: buildLedger(t, first+1)}
	st := copyAsStateSync(t, full, first, first)

	// The store has the partial tiles itself, so the second entry needs none of level 1 from the archive.
	for index, levelMax := range map[int64]int{5: 1, first - 2*tileWidth + 5: 0} {
		compareReadsAt(t, ledger.View{Reader: st, Archive: full}, full, index, 0, 0)

		for level := -1; level <= levelMax; level++ {
			for name, corrupt := range map[string]func([]byte) ([]byte, error){
				"changed": func(b []byte) ([]byte, error) { b[len(b)-1]++; return b, nil },
				"short":   func(b []byte) ([]byte, error) { return b[:len(b)-1], nil },
				"missing": func([]byte) ([]byte, error) { return nil, store.ErrNotFound },
			} {
				archive := archiveFunc(func(at tlog.Tile) ([]byte, error) {
					data, err := full.Tile(at)
					if at.L == level {
						return corrupt(data)
					}
					return data, err
				})
				if compareReadsAt(t, ledger.View{Reader: st, Archive: archive}, full, index, first, first) == 0 {
					t.Errorf("at entry %d, a %s tile of level %d was not noticed", index, name, level)
				}
			}
		}
	}
}

func FuzzArchive(f *testing.F) {
	full := ledger.View{Reader: buildLedger(f, 2*tileWidth+1)}
	st := copyAsStateSync(f, full, 2*tileWidth, 2*tileWidth)
	entries, err1 := full.Tile(tlog.Tile{H: 8, L: -1, W: tileWidth})
	hashes, err2 := full.Tile(tlog.Tile{H: 8, L: 1, W: 2})
	requireNoError(f, err1, err2)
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
