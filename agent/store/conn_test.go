package store

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/test/kit/check"
)

func TestStore_FailsIfJournalIsPipe(t *testing.T) {
	s := openStore(t, t.TempDir())
	check.NoError(t, s.Update(t.Context(), addItem))
	s.Close()

	check.NoError(t, syscall.Mkfifo(s.path()+suffixJournal, homefile.FileMode))
	if s.View(func(*Tx) {}) == nil || s.Update(t.Context(), addItem) == nil {
		t.Error("a transaction succeeded with a pipe as its journal, want an error")
	}

	check.NoError(t, os.Remove(s.path()+suffixJournal))
	wantItems(t, s, 1)
}

func TestStore_ReconnectsIfSharedMemoryIsDeleted(t *testing.T) {
	s := openStore(t, t.TempDir())
	check.NoError(t, s.Update(t.Context(), addItem))
	check.NoError(t, os.Remove(s.path()+suffixShared))
	check.NoError(t, s.Update(t.Context(), addItem))

	if homefile.IsMissing(s.path() + suffixShared) {
		t.Error("the store still uses the deleted file, want one that other processes share")
	}
	wantItems(t, s, 2)
}

// SQLite would apply the write-ahead log of a deleted store to the new one.
func TestStore_IsNotCreatedBesideOldWAL(t *testing.T) {
	s := openStore(t, t.TempDir())
	check.NoError(t, os.MkdirAll(s.path()+suffixWAL+"/child", homefile.DirMode))
	if err := s.Update(t.Context(), addItem); err == nil || !homefile.IsMissing(s.path()) {
		t.Errorf("got %v, want an error and no store", err)
	}

	check.NoError(t, os.RemoveAll(s.path()+suffixWAL), s.Update(t.Context(), addItem))
	wantItems(t, s, 1)
}

func TestStore_WaitsOnlyOnceForForeignLock(t *testing.T) {
	s := openStore(t, t.TempDir())
	check.NoError(t, s.Update(t.Context(), addItem))
	wantWait := func(when, want string) {
		t.Helper()
		var got int64
		check.NoError(t, s.View(func(tx *Tx) { got = tx.queryRow("PRAGMA busy_timeout").number(0) }))
		if fmt.Sprint(got) != want {
			t.Errorf("%s, a statement waits for %d ms, want %s", when, got, want)
		}
	}

	foreign := check.Must(open(s.path(), ""))
	check.NoError(t, foreign.exec("BEGIN IMMEDIATE"))
	check.NoError(t, s.conn.exec("PRAGMA busy_timeout = 0")) // this skips the first wait
	if err := s.Update(t.Context(), addItem); err == nil || !strings.Contains(err.Error(), "another program") {
		t.Errorf("a write to a locked file returned %v, want an error about another program", err)
	}
	wantWait("while the file is locked", busyAgainMillis)

	foreign.close()
	check.NoError(t, s.Update(t.Context(), addItem))
	wantWait("after a successful write", busyMillis)
	wantItems(t, s, 2)
}
