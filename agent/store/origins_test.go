package store

import (
	"testing"
	"time"
)

func TestOrigins_AreEvictedByAgeAndSize(t *testing.T) {
	began := time.Now()
	mustUpdate(t, openStore(t, t.TempDir()), func(tx *Tx) {
		use := func(name string, after time.Duration, want string) {
			t.Helper()
			tx.Origins(name).Put(0, []byte(name))
			tx.Origins(name).MarkUsed(began.Add(after))

			kept := ""
			for _, other := range "abcd" {
				kept += string(tx.Origins(string(other)).Get(0))
			}
			if kept != want {
				t.Errorf("after the use of %s at %v, the store has %q, want %q", name, after, kept, want)
			}
		}

		use("a", 0, "a")
		use("b", time.Second, "ab")
		use("a", time.Hour, "ab")
		use("c", OriginsTTL+time.Minute, "ac")
		if got, want := tx.originsBytes(), int64(2*(originRowBytes+1)); got != want {
			t.Errorf("two conversations count as %d bytes, want %d", got, want)
		}

		tx.setState(stateOriginsBytes, originsBytesMax)
		use("d", OriginsTTL+2*time.Minute, "cd")
		if !tx.Origins("a").WasEvicted() || tx.Origins("b").WasEvicted() || tx.Origins("c").WasEvicted() {
			t.Error("want a marker for a, which made room, and none for b, which expired, or for c, which is kept")
		}

		tx.ForgetOrigins(began.Add(OriginsTTL + 2*time.Hour))
		if tx.Origins("a").WasEvicted() {
			t.Error("the marker of a has not expired")
		}
	})
}
