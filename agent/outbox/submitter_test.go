package outbox

import (
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/test/kit/check"
)

// TestPause_FollowsUnreachableRegionAndIsBounded checks that an item waits for a while if no node responded.
func TestPause_FollowsUnreachableRegionAndIsBounded(t *testing.T) {
	o := newOutbox(t)
	sub := o.newSubmitter(false)
	defer sub.region.Close()
	check.NoError(t, o.store.Update(t.Context(), func(tx *store.Tx) error { return o.CloseSession(tx, tx.Turn("s"), "a.b", "s") }))

	began := time.Now()
	check.NoError(t, o.SubmitNow(t.Context()))
	var pause store.Pause
	check.NoError(t, o.store.View(func(tx *store.Tx) { pause = tx.Pauses()[""] }))
	if pause.Until.Before(began.Add(pauseUnreachable)) {
		t.Fatalf("the pause is %+v, want at least %v", pause, pauseUnreachable)
	}
	if time.Until(pause.Until) > pauseUnreachable {
		t.Fatalf("the pause is %+v, want at most %v", pause, pauseUnreachable)
	}

	// A pause of a year comes from a wrong clock.
	for length, obeyed := range map[time.Duration]bool{PauseMax: true, 365 * 24 * time.Hour: false} {
		pause.Until = time.Now().Add(length)
		check.NoError(t, sub.updateStore(t.Context(), func(tx *store.Tx) { tx.PutPause(pause) }))

		err := sub.submitAll(t.Context())
		check.ErrorIs(t, err, ErrUndecided)
		if strings.Contains(err.Error(), "next attempt in") != obeyed {
			t.Errorf("with a pause of %v: %v, want it obeyed: %v", length, err, obeyed)
		}
	}
}

func TestUpdateStore_RejectsReplacedStore(t *testing.T) {
	sub, _ := newSigningQueue(t, &store.Item{})
	check.NoError(t, sub.updateStore(t.Context(), func(tx *store.Tx) { sub.storeID = tx.StoreID() }))
	check.NoError(t, sub.updateStore(t.Context(), func(*store.Tx) {}))

	sub.storeID = "a deleted store"
	check.ErrorIs(t, sub.updateStore(t.Context(), func(*store.Tx) {}), ErrReplaced)
}

func TestNextBatch_ForgetsQueuesOfReplacedStore(t *testing.T) {
	sub, _ := newSigningQueue(t, &store.Item{})
	check.NoError(t, sub.store.Update(t.Context(), func(tx *store.Tx) error {
		return sub.CloseSession(tx, tx.Turn("s"), "bot", "s")
	}))
	nextQueue := func() *sessionQueue {
		check.NoError(t, sub.store.View(func(tx *store.Tx) { sub.nextBatch(tx) }))
		return sub.queues["s"]
	}

	first := nextQueue()
	if nextQueue() != first {
		t.Error("the queue was restored again from the same store, want it kept")
	}

	sub.storeID = "a deleted store"
	if nextQueue() == first {
		t.Error("the queue of a deleted store was kept, want a new one")
	}
}
