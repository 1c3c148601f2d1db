package store

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/test/kit/check"
)

func openStore(t *testing.T, dir string) *Store {
	s := New(dir)
	t.Cleanup(s.Close)
	return s
}

func mustUpdate(t *testing.T, s *Store, do func(*Tx)) {
	t.Helper()
	check.NoError(t, s.Update(t.Context(), func(tx *Tx) error {
		do(tx)
		return nil
	}))
}

func addItem(tx *Tx) error { return tx.AddItem(&Item{Agent: "a", Serial: tx.NextSerial("a")}) }

func wantItems(t *testing.T, s *Store, count int) {
	t.Helper()
	var items []*Item
	check.NoError(t, s.View(func(tx *Tx) { items = slices.Collect(tx.Items()) }))
	if len(items) != count {
		t.Fatalf("the outbox has %d items, want %d", len(items), count)
	}
	for i, item := range items {
		if item.Serial.Number != int64(i+1) {
			t.Errorf("item %d has the serial %d, want no gap and no repeat", i+1, item.Serial.Number)
		}
	}
}

func TestUpdate_SerializesConcurrentWriters(t *testing.T) {
	for _, sharedFolder := range []bool{false, true} {
		dir := filepath.Join(t.TempDir(), "a ?#%20 b")
		first := openStore(t, dir)
		if sharedFolder {
			mustUpdate(t, first, func(*Tx) {})
			check.NoError(t, first.conn.configure(true))
		}

		const processes, goroutines = 3, 5
		var writers sync.WaitGroup
		for range processes {
			s := openStore(t, dir)
			for range goroutines {
				writers.Go(func() {
					if err := s.Update(t.Context(), addItem); err != nil {
						t.Error(err)
					}
				})
			}
		}
		writers.Wait()

		wantItems(t, first, processes*goroutines)
		if hasWAL := !homefile.Missing(first.path() + suffixWAL); hasWAL && sharedFolder {
			t.Error("a shared folder has a write-ahead log, want a rollback journal")
		}
	}
}

func TestUpdate_IsBusyOnlyDuringAnotherWrite(t *testing.T) {
	s := openStore(t, t.TempDir())
	ended, cancel := context.WithCancel(t.Context())
	cancel()

	const writes = 32
	for range writes {
		check.NoError(t, s.Update(ended, addItem))
	}
	wantItems(t, s, writes)

	mustUpdate(t, s, func(*Tx) {
		if err := s.Update(ended, addItem); !errors.Is(err, durable.ErrBusy) {
			t.Errorf("got %v during another write, want ErrBusy", err)
		}
	})
}

func TestUpdate_RollsBackOnError(t *testing.T) {
	s := openStore(t, t.TempDir())
	for _, fail := range []func(*Tx) error{
		func(tx *Tx) error { return tx.AddItem(&Item{Tool: strings.Repeat("x", ItemBytesMax)}) },
		func(tx *Tx) error { tx.exec("DELETE FROM nowhere"); return nil },
	} {
		if s.Update(t.Context(), func(tx *Tx) error { return errors.Join(addItem(tx), fail(tx)) }) == nil {
			t.Error("the transaction was committed, want an error")
		}
	}

	check.NoError(t, s.Update(t.Context(), addItem))
	wantItems(t, s, 1)
}

// Commits share a sync, and its failure too.
func TestSync_IsSharedByCommits(t *testing.T) {
	s := openStore(t, t.TempDir())
	commitTwo := func() {
		for range 2 {
			_, err := s.commit(t.Context(), addItem)
			check.NoError(t, err)
		}
	}
	failingSync := func(number uint64) error {
		wal := s.path() + suffixWAL
		check.NoError(t, os.Rename(wal, wal+".away"), os.Mkdir(wal, homefile.DirMode))
		defer func() { check.NoError(t, os.Remove(wal), os.Rename(wal+".away", wal)) }()
		return s.sync(number)
	}

	commitTwo()
	check.NoError(t, s.sync(1))
	if err := failingSync(2); err != nil {
		t.Errorf("the second commit got %v, want that it needs no sync of its own", err)
	}

	commitTwo()
	third := failingSync(3)
	if fourth := s.sync(4); !errors.Is(third, ErrNotSynced) || !errors.Is(fourth, ErrNotSynced) {
		t.Errorf("a failed sync gave its commits %v and %v, want %v", third, fourth, ErrNotSynced)
	}
	check.NoError(t, s.Update(t.Context(), addItem))
}

// TestStore_SurvivesTornWriteAheadLog copies the files as a crash within the second transaction may leave them.
func TestStore_SurvivesTornWriteAheadLog(t *testing.T) {
	s := openStore(t, t.TempDir())
	read := func(suffix string) []byte {
		data, err := os.ReadFile(s.path() + suffix)
		check.NoError(t, err)
		return data
	}
	check.NoError(t, s.Update(t.Context(), addItem))
	committed := len(read(suffixWAL))
	check.NoError(t, s.Update(t.Context(), addItem))

	wal := read(suffixWAL)
	for _, size := range []int{committed + 1, (committed + len(wal)) / 2, len(wal) - 1} {
		crashed := openStore(t, t.TempDir())
		check.NoError(t, os.WriteFile(crashed.path(), read(""), homefile.FileMode))
		check.NoError(t, os.WriteFile(crashed.path()+suffixWAL, wal[:size], homefile.FileMode))
		wantItems(t, crashed, 1)
	}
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

func TestScrub_RemovesDeletedDataFromDisk(t *testing.T) {
	s := openStore(t, t.TempDir())
	const calls = 100
	mustUpdate(t, s, func(tx *Tx) {
		for i := range calls {
			text := homefile.Marshal(strings.Repeat("quokka", 1+i*i%900))
			check.NoError(t, tx.AddItem(&Item{Step: Step{Data: text}}))
			tx.PutPending(Pending{Key: strconv.Itoa(i), Call: text})
			tx.PutPending(Pending{Key: strconv.Itoa(i), Record: "runs"})
			tx.PutChain(strconv.Itoa(i), text)
		}
	})
	s.Close() // moves the texts to the main file

	mustUpdate(t, s, func(tx *Tx) {
		for i := range calls {
			tx.DeleteItem(uint64(i + 1))
			tx.DeletePending(strconv.Itoa(i), "")
			tx.PutChain(strconv.Itoa(i), []byte("tip"))
		}
	})
	check.NoError(t, s.Scrub(t.Context()))

	for _, suffix := range []string{"", suffixWAL} {
		if data, err := os.ReadFile(s.path() + suffix); err != nil || bytes.Contains(data, []byte("quokka")) {
			t.Errorf("%s has a submitted text (%v), want none", File+suffix, err)
		}
	}
	mustUpdate(t, s, func(tx *Tx) {
		if pending, chains := len(tx.AllPending()), len(tx.ChainSessions()); pending != calls || chains != calls {
			t.Errorf("%d pending calls and %d chains are left, want %d each", pending, chains, calls)
		}
	})
}

func TestStore_DeletesOldestLinesAndResponses(t *testing.T) {
	mustUpdate(t, openStore(t, t.TempDir()), func(tx *Tx) {
		tx.exec("INSERT INTO log VALUES (1, ''), (?, '')", int64(logBytesMax))
		tx.Log(&LogLine{ID: "new"})
		if lines := tx.lines(""); len(lines) != 2 || tx.LogIsComplete() {
			t.Errorf("the log has %v, want all but the oldest line", lines)
		}

		tx.PutResponse("old", Response{Record: "r"})
		tx.PutResponse("kept", Response{Record: "r"})
		tx.exec("INSERT INTO answers (rowid, key, record, said) VALUES (?, '', '', '')", int64(answersKept))
		tx.PutResponse("new", Response{Record: "r"})
		if old, kept := tx.Response("old"), tx.Response("kept"); old.Record != "" || kept.Record == "" {
			t.Errorf("the two oldest answers are %v and %v, want only the second", old, kept)
		}
	})
}

func TestReadLog(t *testing.T) {
	s := openStore(t, t.TempDir())
	cursor := ""
	read := func(limit int, want ...string) {
		t.Helper()
		var got []string
		next, err := s.ReadLog(cursor, limit, func(line *LogLine) error {
			got = append(got, line.ID)
			return nil
		})
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("after %q the log has %v (%v), want %v", cursor, got, err, want)
		}
		cursor = next
	}

	read(10)
	s.Log(&LogLine{ID: "a"})
	s.Log(&LogLine{ID: "b"})
	read(1, "a")
	read(10, "b")
	read(10)

	// The new store has another line at the cursor, and a damaged one.
	check.NoError(t, os.Remove(s.path()))
	s.Log(&LogLine{ID: "c"})
	s.Log(&LogLine{ID: "d"})
	mustUpdate(t, s, func(tx *Tx) { tx.exec(`INSERT INTO log VALUES (NULL, '{"id":"x","at":"2026-12-2')`) })
	s.Log(&LogLine{ID: "e"})
	read(10, "c", "d", "e")
}

func TestRecords_JoinsLinesAcrossPages(t *testing.T) {
	s := openStore(t, t.TempDir())
	mustUpdate(t, s, func(tx *Tx) {
		tx.Log(&LogLine{ID: "a", At: "then", Command: "ls"})
		for i := range linesAtATime {
			tx.Log(&LogLine{ID: "a", Command: "forged", Proofs: []Proof{{To: strconv.Itoa(i)}}})
		}
	})

	var got []string
	for record, err := range s.Records() {
		check.NoError(t, err)
		got = append(got, record.Command, record.Proofs[0].To, strconv.Itoa(len(record.Proofs)))
	}
	if want := []string{"ls", "0", strconv.Itoa(linesAtATime)}; !slices.Equal(got, want) {
		t.Errorf("command, first proof and number of proofs are %v, want %v", got, want)
	}
}

func TestSync_FailureEmptiesWriteAheadLog(t *testing.T) {
	s := openStore(t, t.TempDir())
	addDurably := func(tx *Tx) error {
		tx.Sync()
		return addItem(tx)
	}
	check.NoError(t, s.Update(t.Context(), addDurably))
	s.failed = s.synced
	s.syncErr = ErrNotSynced

	check.NoError(t, s.Update(t.Context(), addDurably))
	log, err := os.ReadFile(s.path() + suffixWAL)
	if err != nil || len(log) > 0 {
		t.Errorf("after a failed sync and a commit, the write-ahead log has %d bytes (%v), want none", len(log), err)
	}
	wantItems(t, s, 2)
}
