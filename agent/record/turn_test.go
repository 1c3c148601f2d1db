package record

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/test/kit/check"
)

func TestEndAbandoned_SparesNewOwner(t *testing.T) {
	home := newHome(t)
	own, other := New(home), New(home)

	ctx, stop := context.WithCancel(t.Context())
	var others sync.WaitGroup
	defer others.Wait()
	defer stop()

	for range 4 {
		others.Go(func() {
			for ctx.Err() == nil {
				other.EndAbandoned(ctx)
			}
		})
	}

	for i := range check.ByTier(100, 2000) {
		l, err := own.OwnCalls(ctx)
		if err != nil {
			t.Fatal(err)
		}
		lost := homefile.IsMissing(home.Path(own.owner))
		check.NoError(t, l.Close())
		if lost {
			t.Fatalf("owner %d holds a deleted file", i)
		}
	}
}

func TestEndCallsOf_SparesOtherOwners(t *testing.T) {
	r := newRecorder(t)
	for _, c := range []struct{ owner, session string }{{"dead", "s"}, {"alive", "s"}, {"alive", "t"}} {
		call := refundCall(sdkEvent)
		call.Session = c.session
		pending := allowedAttempt(r, call).Pending
		pending.Owner = c.owner
		savePending(t, r, pending)
	}
	check.NoError(t, r.home.Store.Update(t.Context(), func(tx *store.Tx) error {
		turn := tx.Turn("t")
		turn.Allowed = 1
		tx.PutTurn(turn)
		return nil
	}))

	check.NoError(t, r.endCallsOf(t.Context(), "dead"))

	var owners []string
	for _, pending := range check.Must(r.pendingToolCalls()) {
		owners = append(owners, pending.Owner)
	}
	check.Equal(t, owners, []string{"alive", "alive"})
	check.NoError(t, r.home.Store.View(func(tx *store.Tx) {
		check.Equal(t, tx.Turn("t").Allowed, 1) // its turn goes on
	}))
}

func TestStoreOverdue_RecordsAndForgetsByAge(t *testing.T) {
	r := newRecorder(t)
	pending := allowedAttempt(r, refundCall(hookEvent)).Pending
	savePending(t, r, pending)
	began := check.Must(time.Parse(store.TimeLayout, pending.At))

	overdueAt := func(age time.Duration) (flags []bool) {
		r.StoreOverdue(t.Context(), began.Add(age))
		for _, left := range check.Must(r.pendingToolCalls()) {
			flags = append(flags, left.Overdue)
		}
		return flags
	}
	check.Equal(t, overdueAt(OverdueAfter), []bool{false})
	check.Equal(t, overdueAt(OverdueAfter+1), []bool{true})
	check.Equal(t, overdueAt(OverdueKept), []bool{true})
	check.Equal(t, overdueAt(OverdueKept+1), nil)
}
