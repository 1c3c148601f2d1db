package record

import (
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRecorder_ReportsDamagedStore(t *testing.T) {
	home := newHome(t)
	r := New(home)
	damageStore(t, home)

	_, _, err := r.CompareLog(noProofs)
	check.ErrorIs(t, err, store.ErrDamaged)
	_, err = r.StoreAudit(t.Context(), "bot", &wire.Audit{})
	check.ErrorIs(t, err, store.ErrDamaged)
}

func TestWithhold_StoresDenialOnceStoreWorksAgain(t *testing.T) {
	home := newHome(t)
	r := New(home)
	repair := damageStore(t, home)

	call := &policy.Call{Agent: "bot", Session: "s", ID: "c", Tool: "Read"}
	ruled, began := &policy.Ruling{Verdict: effect.Allow}, time.Now()
	att := r.NewAttempt(call, ruled, NewLine(call, ruled, began), began)
	check.ErrorIs(t, r.Withhold(t.Context(), att, "no reason"), store.ErrDamaged)

	repair()
	home.Outbox().Served.Store(true) // the record stays in the outbox
	r.StoreLateDenials(t.Context())
	var lines []*store.LogLine
	for line, err := range home.Store.Records() {
		check.NoError(t, err)
		lines = append(lines, line)
	}
	if len(lines) != 1 {
		t.Fatalf("the log has %s, want one denial", homefile.Marshal(lines))
	}
	check.Equal(t, lines[0].Decision, effect.Deny)
	if lines[0].Error == "" {
		t.Error("the logged denial has no error, want its fault")
	}
}

func TestStoreLateDenials_AddsNoRecordAfterItsGap(t *testing.T) {
	r := newRecorder(t)
	repair := damageStore(t, r.home)
	r.StoreFault(t.Context(), allowedAttempt(r, refundCall(hookEvent)), effect.Deny, store.ErrDamaged)
	repair()

	countItems := func() (items int) {
		check.NoError(t, r.home.Store.View(func(tx *store.Tx) { items = len(slices.Collect(tx.Items())) }))
		return items
	}
	New(r.home).StoreGaps(t.Context()) // as another process would
	withGap := countItems()

	r.StoreLateDenials(t.Context())
	check.Equal(t, countItems(), withGap)
	for line := range r.home.Store.Records() {
		check.Equal(t, line.Decision, effect.Deny)
		return
	}
	t.Error("the log lacks the denial")
}
