package store

import (
	"os"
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

	if homefile.Missing(s.path() + suffixShared) {
		t.Error("the store still uses the deleted file, want one that other processes share")
	}
	wantItems(t, s, 2)
}

// SQLite would apply the write-ahead log of a deleted store to the new one.
func TestStore_IsNotCreatedBesideOldWAL(t *testing.T) {
	s := openStore(t, t.TempDir())
	check.NoError(t, os.MkdirAll(s.path()+suffixWAL+"/child", homefile.DirMode))
	if err := s.Update(t.Context(), addItem); err == nil || !homefile.Missing(s.path()) {
		t.Errorf("got %v, want an error and no store", err)
	}

	check.NoError(t, os.RemoveAll(s.path()+suffixWAL), s.Update(t.Context(), addItem))
	wantItems(t, s, 1)
}
