package record

import (
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestStoreToolCall_SharesOnlyNamedPendingCall(t *testing.T) {
	r := newRecorder(t)
	first := allowedAttempt(r, refundCall(hookEvent)).Pending
	storeSharing := func(record string) error {
		second := allowedAttempt(r, refundCall("begin"))
		second.SharedRecord = record
		return r.StoreToolCall(t.Context(), second, effect.Allow, "")
	}
	check.ErrorIs(t, storeSharing(first.Record), ErrOvertaken) // it is not pending

	savePending(t, r, first)
	check.ErrorIs(t, storeSharing("another record"), ErrOvertaken)
	check.NoError(t, storeSharing(first.Record))
}

func TestStoreToolCall_DeduplicatesOnlyRunningCallOfSameSender(t *testing.T) {
	for name, c := range map[string]struct {
		change      func(first *Pending)
		wantPending int
	}{
		"a repeat":        {func(*Pending) {}, 1},
		"another agent":   {func(p *Pending) { p.Agent = "other" }, 2},
		"another process": {func(p *Pending) { p.Owner = "other" }, 2},
		"an overdue call": {func(p *Pending) { p.Overdue = true }, 2},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRecorder(t)
			first, second := allowedAttempt(r, refundCall(hookEvent)), allowedAttempt(r, refundCall(hookEvent))
			c.change(first.Pending)

			check.NoError(t, r.StoreToolCall(t.Context(), first, effect.Allow, ""))
			check.NoError(t, r.StoreToolCall(t.Context(), second, effect.Allow, ""))
			check.Equal(t, len(check.Must(r.pendingToolCalls())), c.wantPending)
		})
	}
}
