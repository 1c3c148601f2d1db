package governtest

import (
	"database/sql"
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/agent/store"
)

// LogLines returns the records of the log, the oldest first.
func LogLines(t testing.TB, h *Home) []*store.LogLine {
	t.Helper()
	var all []*store.LogLine
	for r, err := range h.Store.Records() {
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, r)
	}
	slices.Reverse(all)
	return all
}

// OutboxLen returns the number of items in the outbox.
func OutboxLen(t testing.TB, h *Home) int {
	t.Helper()
	n, err := h.Outbox().Len()
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// WantRecords checks the log, in which each call is "command:decision:result", and the number of items in the outbox.
func WantRecords(t *testing.T, h *Home, items int, want ...string) {
	t.Helper()
	var got []string
	for _, r := range LogLines(t, h) {
		got = append(got, fmt.Sprintf("%s:%s:%s", r.Command, r.Decision, r.Result))
	}
	if !slices.Equal(got, want) || OutboxLen(t, h) != items {
		t.Errorf("the log has %q and the outbox %d items, want %q and %d", got, OutboxLen(t, h), want, items)
	}
}

// UpdateStore runs do in a transaction of the store.
func UpdateStore(t testing.TB, h *Home, do func(*store.Tx)) {
	t.Helper()
	noError(t, h.Store.Update(t.Context(), func(tx *store.Tx) error {
		do(tx)
		return nil
	}))
}

// SetPause stores a pause of the outbox, as after a refusal by the region.
func SetPause(t testing.TB, h *Home, pause store.Pause) {
	t.Helper()
	UpdateStore(t, h, func(tx *store.Tx) { tx.PutPause(pause) })
}

// FillOutbox adds items without steps to the outbox.
func FillOutbox(t testing.TB, h *Home, count int) {
	t.Helper()
	TamperWithStore(t, h, `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i < ?)
		INSERT INTO outbox SELECT NULL, 'ada-workstation.other', 'other', '{}', '[]' FROM n`, count)
}

// TamperWithStore changes the store as another program could.
func TamperWithStore(t testing.TB, h *Home, statement string, args ...any) {
	t.Helper()
	UpdateStore(t, h, func(*store.Tx) {}) // creates the file
	db, err := sql.Open("sqlite", h.Path(store.File))
	noError(t, err)
	_, err = db.ExecContext(t.Context(), statement, args...)
	noError(t, err, db.Close())
}

// CountPoints counts how often the store reaches a point from now on.
func CountPoints(h *Home, point string) *int {
	count := new(int)
	h.Store.Reached = func(reached string) {
		if reached == point {
			*count++
		}
	}
	return count
}
