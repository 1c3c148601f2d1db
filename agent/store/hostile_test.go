package store

import (
	"bytes"
	"errors"
	"os"
	"syscall"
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
