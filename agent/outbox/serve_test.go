package outbox

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAwaitItems_DelaysOnlyReads(t *testing.T) {
	const sinceRound = 100 * time.Millisecond
	for _, test := range []struct {
		name         string
		idle         time.Duration
		read, change bool
		want         time.Duration
	}{
		{name: "a read after a pause", idle: lazyInterval, read: true},
		{name: "a read after a round", idle: sinceRound, read: true, want: lazyInterval - sinceRound},
		{name: "a change after a read", idle: sinceRound, read: true, change: true},
		{name: "nothing", want: refreshInterval},
	} {
		synctest.Test(t, func(t *testing.T) {
			box := New(nil, nil)
			box.Served.Store(true)
			if test.read {
				_ = box.SubmitSoon(t.Context()) // a service is only woken
			}
			if test.change {
				_ = box.SubmitNow(t.Context())
			}

			began := time.Now()
			box.awaitItems(t.Context(), refreshInterval, began.Add(lazyInterval-test.idle))
			if waited := time.Since(began); waited != test.want {
				t.Errorf("%s: the next round begins after %v, want %v", test.name, waited, test.want)
			}
		})
	}
}
