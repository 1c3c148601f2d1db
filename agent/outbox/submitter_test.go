package outbox

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/sdk/wire"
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

func TestPauseFor_EndsWithTimeOrTermsOfRefusal(t *testing.T) {
	sub, _ := newSigningQueue(t, &store.Item{})
	check.NoError(t, homefile.WriteJSON(sub.admissionPath("bot"), admission{Agent: "bot", Terms: "current"}, false))
	later := time.Now().Add(PauseMax)

	for name, c := range map[string]struct {
		pause  store.Pause
		active bool
	}{
		"refusal under the current terms": {store.Pause{Until: later, Denies: true, Terms: "current"}, true},
		"refusal under old terms":         {store.Pause{Until: later, Denies: true, Terms: "old"}, false},
		"quota under old terms":           {store.Pause{Until: later, Terms: "old"}, true},
		"expired":                         {store.Pause{Until: time.Now().Add(-time.Second)}, false},
	} {
		t.Run(name, func(t *testing.T) {
			check.Equal(t, sub.pauseFor("bot", map[string]store.Pause{"bot": c.pause}) != nil, c.active)
		})
	}
}

func TestSkipRefusedQueues_SkipsOnlyWhileRefusalHolds(t *testing.T) {
	for name, c := range map[string]struct {
		revoked, final, termsChanged, skipped bool
	}{
		"final refusal":                 {final: true, skipped: true},
		"final refusal under old terms": {final: true, termsChanged: true},
		"refusal that is not final":     {},
		"revoked agent":                 {revoked: true, termsChanged: true, skipped: true},
	} {
		t.Run(name, func(t *testing.T) {
			registered := wire.Agent{AgentID: "bot", PublicKey: publicKeyOf("bot")}
			if c.revoked {
				registered.Revoked = 1
			}
			sub := (&fakeRegion{body: registered}).openOutbox(t, false).newSubmitter(false)
			defer sub.region.Close()

			pause := store.Pause{Denies: true, Final: c.final, Terms: sub.fetchAdmission(t.Context(), "bot").Terms}
			if c.termsChanged {
				pause.Terms = "old"
			}
			next := batch{queues: []*sessionQueue{{agent: "bot"}}, pauses: map[string]store.Pause{"bot": pause}}

			check.Equal(t, len(sub.skipRefusedQueues(t.Context(), next)) == 0, c.skipped)
			check.Equal(t, sub.paused["bot"] != nil, c.skipped)
		})
	}
}

func TestNextBatch_DropsExpiredPauses(t *testing.T) {
	sub, _ := newSigningQueue(t, &store.Item{})
	sub.pause("expired", errors.New("quota"), -time.Second)
	sub.pause("waiting", errors.New("quota"), PauseMax)

	check.NoError(t, sub.store.View(func(tx *store.Tx) { sub.nextBatch(tx) }))
	check.Equal(t, sub.paused["expired"] != nil, false)
	check.Equal(t, sub.paused["waiting"] != nil, true)
}
