package store

import (
	"slices"
	"testing"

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
