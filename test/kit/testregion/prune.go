package testregion

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
)

// HashDays is a number of days after which hashes have expired under [fsmtest.ShortHistory].
const HashDays = 26

// NewShortHistory returns a region of four that has a short history, and admits any agent without a quota.
func NewShortHistory(t testing.TB, name string) *Region {
	t.Helper()
	return New(t, fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Unlimited, fsmtest.ShortHistory), name)
}

// CertifyNextDay leaps to the next day, opens sessions, and certifies them. The region is one of [NewShortHistory].
func (r *Region) CertifyNextDay(sessions int) *entry.UnsignedCheckpoint {
	r.t.Helper()
	r.Now += fsmtest.DayMillis
	agent := r.Fed.Agent("daily", r.Now)
	for range sessions {
		id := fmt.Sprint("s", r.Machine.Size())
		r.Accept(agent.Sign(action.SessionOpen, map[string]any{"region": r.Name, "session": id}, ""))
	}

	unsigned := r.Seal()
	r.Apply(fsm.EncodeCertify(unsigned.Number, r.Certify(unsigned)))
	return unsigned
}

// PruneAllHashes lets days pass, and prunes even the hashes of all present entries. It returns the latest checkpoint.
func (r *Region) PruneAllHashes() (newest *entry.UnsignedCheckpoint) {
	r.t.Helper()
	size := r.Machine.Size()
	r.CertifyNextDay(ledger.TileWidth)
	for range HashDays {
		newest = r.CertifyNextDay(1)
	}

	must(r.t, r.Machine.Prune(r.t.Context(), newest.Size))
	if first, err := r.View().Ledger().FirstHash(); err != nil || first <= size {
		r.t.Fatalf("hashes begin at entry %d (%v), want after %d", first, err, size)
	}
	return newest
}
