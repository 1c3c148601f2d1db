package callindex

import (
	"context"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

func walBytes(x *Index) int64 { return check.Must(os.Stat(x.path + "-wal")).Size() }

func TestShrink_TruncatesWALAfterBuild(t *testing.T) {
	check.E2E(t)

	l := newBusyLedger(t, 50, entriesAtATime/(50*4), func(*busyLedger) {})
	x := newActiveIndex(t)
	indexed, err := x.catchUp(t.Context(), l, -1, func(err error) { t.Error(err) })
	if err != nil || indexed <= entriesAtATime || walBytes(x) != 0 {
		t.Errorf("after %d entries (%v) the log has %d bytes, want none", indexed, err, walBytes(x))
	}
}

func TestShrink_TruncatesWALWhenIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newBusyLedger(t, 1, 1, func(*busyLedger) {})
		x := newActiveIndex(t)

		var following sync.WaitGroup
		defer following.Wait()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		following.Go(func() { x.Follow(ctx, l, func(err error) { t.Error(err) }) })

		<-time.After(shrinkAfter - time.Second)
		before := walBytes(x)
		<-time.After(2 * time.Second)
		if after := walBytes(x); before == 0 || after != 0 {
			t.Errorf("the log has %d bytes and then %d, want some and then none", before, after)
		}
	})
}

func TestPruneBefore_ShrinksFileWithoutSweep(t *testing.T) {
	const calls, days = 200, 5
	x := newActiveIndex(t)
	for day := range int64(days) {
		check.NoError(t, x.Write(t.Context(), func(w *Writer) error { return addDay(w, day, calls) }))
	}

	// So many further entries make a sweep too costly.
	x.entries.Store(2 * calls * days * sweepShare)
	check.NoError(t, x.Shrink(t.Context()))
	before := check.Must(os.Stat(x.path)).Size()

	check.NoError(t, x.PruneBefore(t.Context(), 2*calls*(days-1)))
	if after := check.Must(os.Stat(x.path)).Size() + walBytes(x); after > before*3/4 {
		t.Errorf("the files have %d of their %d bytes, want at most three quarters", after, before)
	}
}
