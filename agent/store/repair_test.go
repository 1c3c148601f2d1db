package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/test/kit/check"
)

func wantRepair(t *testing.T, s *Store) {
	t.Helper()
	if loss, err := Repair(s.dir); loss == "" || err != nil {
		t.Fatalf("the repair says %q (%v), want that it replaces the store", loss, err)
	}
	check.NoError(t, s.Update(t.Context(), addItem))
}

func TestRepair_ReplacesStoreWithUnreadableTurn(t *testing.T) {
	s := openStore(t, t.TempDir())
	mustUpdate(t, s, func(tx *Tx) { tx.PutTurn(tx.Turn("s")) })
	if loss, err := Repair(s.dir); loss != "" || err != nil {
		t.Fatalf("the repair of a sound store says %q (%v), want nothing", loss, err)
	}

	mustUpdate(t, s, func(tx *Tx) { tx.exec(`UPDATE turns SET turn = '{'`) })
	if err := s.View(func(tx *Tx) { tx.Turn("s") }); !errors.Is(err, ErrDamaged) {
		t.Errorf("reading the turn: %v, want %v", err, ErrDamaged)
	}
	wantRepair(t, s)
}

func TestRepair_ReplacesStoreWithChangedSchema(t *testing.T) {
	for _, statement := range []string{
		"CREATE TRIGGER silent BEFORE INSERT ON outbox BEGIN SELECT RAISE(IGNORE); END",
		"DROP TABLE pauses; CREATE VIEW pauses AS SELECT 1",
		"DROP TABLE log",
	} {
		s := openStore(t, t.TempDir())
		check.NoError(t, s.Update(t.Context(), addItem))
		agent := openStore(t, s.dir)
		mustUpdate(t, agent, func(tx *Tx) { tx.exec(statement) })
		agent.Close()

		if err := s.Update(t.Context(), addItem); !errors.Is(err, ErrDamaged) {
			t.Errorf("writing after %q: %v, want %v", statement, err, ErrDamaged)
		}
		wantRepair(t, s)
	}
}

func TestRepair_ReplacesStoreWithDamagedIndex(t *testing.T) {
	s := openStore(t, t.TempDir())
	mustUpdate(t, s, func(tx *Tx) { check.NoError(t, tx.AddItem(&Item{Agent: "quokka"})) })
	s.Close()

	// The page of the index follows that of its table.
	data, err := os.ReadFile(s.path())
	check.NoError(t, err)
	data[bytes.LastIndex(data, []byte("quokka"))]++
	check.NoError(t, os.WriteFile(s.path(), data, homefile.FileMode))

	wantRepair(t, s)
}

func TestRepair_KeepsDamagedFile(t *testing.T) {
	s := openStore(t, t.TempDir())
	check.NoError(t, os.WriteFile(s.path(), []byte("garbage"), homefile.FileMode))
	if err := s.Update(t.Context(), addItem); !errors.Is(err, ErrDamaged) {
		t.Errorf("writing to garbage: %v, want %v", err, ErrDamaged)
	}

	for items := range 2 {
		loss, err := Repair(s.dir)
		kept, _ := filepath.Glob(s.path() + ".damaged-*")
		if listed, err := DamagedFiles(s.dir); err != nil || !slices.Equal(listed, kept) {
			t.Errorf("the damaged files are listed as %v (%v), want %v", listed, err, kept)
		}
		if err != nil || (loss != "") != (items == 0) || len(kept) != 1 {
			t.Errorf("repair %d says %q (%v) and keeps %v, want only the first to move a file", items+1, loss, err, kept)
		}
		check.NoError(t, s.Update(t.Context(), addItem))
	}
}

func TestRepair_KeepsReadableRows(t *testing.T) {
	const lines, page = 200, 1024
	for name, damage := range map[string]func(data []byte){
		"header":   func(data []byte) { data[3] ^= 1 },
		"log page": func(data []byte) { clear(data[bytes.Index(data, []byte("line-100"))/page*page:][:page]) },
		"index":    func(data []byte) { data[bytes.LastIndex(data, []byte("quokka"))]++ },
	} {
		t.Run(name, func(t *testing.T) {
			s := openStore(t, t.TempDir())
			mustUpdate(t, s, func(tx *Tx) {
				for range 3 {
					check.NoError(t, tx.AddItem(&Item{Agent: "quokka"}))
				}
				tx.DeleteItem(3)
				tx.PutChain("s", []byte(`{"tip":"abc"}`))
				for i := range lines {
					tx.Log(&LogLine{ID: fmt.Sprint("line-", i), At: "then"})
				}
			})
			s.Close()

			data := check.Must(os.ReadFile(s.path()))
			damage(data)
			check.NoError(t, os.WriteFile(s.path(), data, homefile.FileMode))
			wantRepair(t, s)

			var numbers []uint64
			mustUpdate(t, s, func(tx *Tx) {
				for item := range tx.Items() {
					numbers = append(numbers, item.Seq)
				}
				check.Equal(t, string(tx.Chain("s")), `{"tip":"abc"}`)

				ends := tx.queryRow(`SELECT count(*) FROM log WHERE line ->> 'id' IN ('line-0', 'line-199')`)
				check.Equal(t, ends.number(0), 2)
			})
			check.Equal(t, numbers, []uint64{1, 2, 4})
			check.Equal(t, check.Must(Repair(s.dir)), "")
		})
	}
}

func TestRepair_KeepsItemsThatSQLiteCannotReach(t *testing.T) {
	const items, schemaFormatByte = 20, 47
	s := openStore(t, t.TempDir())
	var root int64
	mustUpdate(t, s, func(tx *Tx) {
		for range items {
			step := Step{To: "computing", Data: []byte(`"` + strings.Repeat("long ", 300) + `"`)}
			check.NoError(t, tx.AddItem(&Item{Version: ItemVersion, Agent: "ada", Step: step}))
		}
		root = tx.queryRow("SELECT rootpage FROM sqlite_schema WHERE name = 'outbox'").number(0)
	})
	s.Close()
	intact := check.Must(os.ReadFile(s.path()))

	for name, damage := range map[string]func(data []byte){
		"schema format": func(data []byte) { data[schemaFormatByte] ^= 1 },
		"schema":        func(data []byte) { data[bytes.Index(data, []byte("CREATE TABLE pauses"))] ^= 1 },
		"root page":     func(data []byte) { clear(data[(root-1)*pageBytes:][:pageBytes]) },
		"first block":   func(data []byte) { clear(data[:4*pageBytes]) },
	} {
		t.Run(name, func(t *testing.T) {
			s := openStore(t, t.TempDir())
			data := slices.Clone(intact)
			damage(data)
			check.NoError(t, os.WriteFile(s.path(), data, homefile.FileMode))
			check.Must(Repair(s.dir))

			readable := 0
			mustUpdate(t, s, func(tx *Tx) {
				for item := range tx.Items() {
					if tx.ReadStep(item); item.Step.To == "computing" {
						readable++
					}
				}
			})
			check.Equal(t, readable, items)
		})
	}
}

// writeBusyOutbox returns a closed store whose pages have old copies of deleted items, and the items that remain.
func writeBusyOutbox(t *testing.T) (s *Store, unsent []string) {
	s = openStore(t, t.TempDir())
	mustUpdate(t, s, func(tx *Tx) {
		for seq := 1; seq <= 60; seq++ {
			step := Step{To: "computing", Data: []byte(`"` + strings.Repeat("x", seq*7%90) + `"`)}
			check.NoError(t, tx.AddItem(&Item{Version: ItemVersion, Agent: "ada", Record: fmt.Sprint(seq), Step: step}))
		}
		for _, item := range slices.Collect(tx.Items()) {
			item.Problem = strings.Repeat("y", int(item.Seq)*13%200) // a longer row moves to another page
			tx.ReplaceItem(item)
		}
		for seq := uint64(1); seq <= 60; seq++ {
			if seq%3 == 0 {
				unsent = append(unsent, fmt.Sprint(seq))
			} else {
				tx.DeleteItem(seq)
			}
		}
		tx.PutChain("s", []byte(`{"tip":"abc"}`))
	})
	s.Close()
	return s, slices.Sorted(slices.Values(unsent))
}

func listRecords(t *testing.T, s *Store) (records []string) {
	t.Helper()
	check.NoError(t, s.View(func(tx *Tx) {
		for item := range tx.Items() {
			if item.Record != "" {
				records = append(records, item.Record)
			}
		}
	}))
	return slices.Sorted(slices.Values(records))
}

func TestRepair_KeepsEachUnsentItemOnceAfterDamageToAPageHeader(t *testing.T) {
	const tableLeaf, headerAndPointerBytes = 13, 12
	source, unsent := writeBusyOutbox(t)
	intact := check.Must(os.ReadFile(source.path()))

	var offsets []int
	for start := pageBytes; start < len(intact); start += pageBytes {
		page := intact[start:][:pageBytes]
		if page[0] == tableLeaf && bytes.Contains(page, []byte(`"agent":"ada"`)) {
			for i := range headerAndPointerBytes {
				offsets = append(offsets, start+i)
			}
		}
	}
	if len(offsets) < 3*headerAndPointerBytes {
		t.Fatalf("the outbox has %d header bytes, want at least three pages", len(offsets))
	}

	for _, offset := range offsets[:check.ByTier(1, 3)*headerAndPointerBytes] {
		for bit := range check.ByTier(2, 8) {
			s := openStore(t, t.TempDir())
			data := slices.Clone(intact)
			data[offset] ^= 1 << bit
			check.NoError(t, os.WriteFile(s.path(), data, homefile.FileMode))
			check.Must(Repair(s.dir))

			if got := listRecords(t, s); !slices.Equal(got, unsent) {
				t.Errorf("bit %d of byte %d in page %d: the outbox has %v, want %v",
					bit, offset%pageBytes, offset/pageBytes+1, got, unsent)
			}
			s.Close()
		}
	}
}

func TestRepair_KeepsTwoItemsWithOneNumber(t *testing.T) {
	s := openStore(t, t.TempDir())
	mustUpdate(t, s, func(tx *Tx) {
		for _, record := range []string{"a", "b", "c"} {
			check.NoError(t, tx.AddItem(&Item{Version: ItemVersion, Agent: "ada", Record: record}))
		}
	})
	s.Close()

	// A cell has its size in two bytes, and then its number.
	data := check.Must(os.ReadFile(s.path()))
	page := data[bytes.Index(data, []byte(`"record":"a"`))/pageBytes*pageBytes:]
	number := &page[binary.BigEndian.Uint16(page[8:])+2]
	check.Equal(t, *number, 1)
	*number = 3
	check.NoError(t, os.WriteFile(s.path(), data, homefile.FileMode))

	check.Must(Repair(s.dir))
	check.Equal(t, listRecords(t, s), []string{"a", "b", "c"})
}

func TestRepair_KeepsChainThatSQLiteCannotReach(t *testing.T) {
	s, _ := writeBusyOutbox(t)
	data := check.Must(os.ReadFile(s.path()))
	data[bytes.Index(data, []byte("CREATE TABLE pauses"))] ^= 1
	check.NoError(t, os.WriteFile(s.path(), data, homefile.FileMode))

	check.Must(Repair(s.dir))
	mustUpdate(t, s, func(tx *Tx) { check.Equal(t, string(tx.Chain("s")), `{"tip":"abc"}`) })
}

func TestRepair_SurvivesCrash(t *testing.T) {
	for _, point := range []string{"recovered", "set-aside"} {
		t.Run(point, func(t *testing.T) {
			s, unsent := writeBusyOutbox(t)
			data := check.Must(os.ReadFile(s.path()))
			data[3] ^= 1
			check.NoError(t, os.WriteFile(s.path(), data, homefile.FileMode))

			crashed := openStore(t, t.TempDir())
			s.Reached = func(reached string) {
				if reached == point {
					check.NoError(t, os.CopyFS(crashed.dir, os.DirFS(s.dir)))
				}
			}
			check.Must(s.replaceFile(filepath.Join(s.dir, damagedPrefix+"1")))

			check.Must(Repair(crashed.dir))
			check.Equal(t, listRecords(t, crashed), unsent)
			check.Equal(t, len(check.Must(DamagedFiles(crashed.dir))), 1)
		})
	}
}
