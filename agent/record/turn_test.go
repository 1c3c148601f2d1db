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
	check.Equal(t, overdueAt(OverdueKept+1), nil)
}

func TestStoreOverdue_KeepsOnlyLatestCalls(t *testing.T) {
	r := newRecorder(t)
	calls := make([]*Pending, overdueMax+2)
	for i := range calls {
		calls[i] = allowedAttempt(r, refundCall(hookEvent)).Pending
		calls[i].Overdue = true
	}
	savePending(t, r, calls...)

	r.StoreOverdue(t.Context(), time.Now())
	check.Equal(t, len(check.Must(r.pendingToolCalls())), len(calls)) // they may all be running

	r.StoreOverdue(t.Context(), time.Now().Add(2*OverdueAfter))
	kept := check.Must(r.pendingToolCalls())
	check.Equal(t, len(kept), overdueMax)
	check.Equal(t, kept[0].Record, calls[2].Record)
}
