package record

import (
	"testing"
	"time"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/test/kit/check"
)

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
	check.Equal(t, overdueAt(OverdueKept+1), []bool{true}) // its decision still waits in the outbox

	check.NoError(t, r.home.Store.Update(t.Context(), func(tx *store.Tx) error {
		tx.DeleteItem(1)
		return nil
	}))
	check.Equal(t, overdueAt(OverdueKept+1), nil)
}
