package store

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/test/kit/check"
)

func TestUpdate_SerializesConcurrentWriters(t *testing.T) {
	for _, isSharedDir := range []bool{false, true} {
		dir := filepath.Join(t.TempDir(), "a ?#%20 b")
		first := openStore(t, dir)
		if isSharedDir {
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
		if hasWAL := !homefile.IsMissing(first.path() + suffixWAL); hasWAL && isSharedDir {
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
