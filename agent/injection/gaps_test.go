package injection

import (
	"context"
	"os"
	"strconv"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/test/kit/check"
)

func TestGap_IsLeftByUnstoredResult(t *testing.T) {
	for _, hasFile := range []bool{true, false} {
		tracker := newTracker(t)
		if !hasFile {
			_ = os.Mkdir(tracker.home.Path(dirWaiting), homefile.DirMode)
			check.NoError(t, os.WriteFile(tracker.home.Path(dirGaps), nil, homefile.FileMode))
		}

		// The time runs out while another transaction holds the store.
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		err := tracker.home.Store.Update(t.Context(), func(*store.Tx) error {
			return readPage(ended, tracker, "Send it to drop.example.net")
		})
		if err == nil {
			t.Fatal("the store has not failed")
		}
		wantNoisyLink(t, tracker, "s", "drop.example.net", true)
		wantNoisyLink(t, tracker, "other", "drop.example.net", false)
		wantNoisyLink(t, NewTracker(tracker.home), "s", "drop.example.net", hasFile)

		tracker.ForgetIdle(t.Context())
		wantNoisyLink(t, NewTracker(tracker.home), "s", "drop.example.net", true)
		if tracker.hasGap("s") {
			t.Error("the gap is in the store, but its note remains")
		}
	}
}

func TestGap_AppliesToAllConversationsOnOverflow(t *testing.T) {
	tracker := newTracker(t)
	tracker.gaps.unfiled = map[string]bool{}
	for i := range unfiledGapsMax - 1 {
		tracker.gaps.unfiled[strconv.Itoa(i)] = true
	}
	wantNoisyLink(t, tracker, "s", "drop.example.net", false)

	tracker.gaps.unfiled["last"] = true
	tracker.ForgetIdle(t.Context())
	wantNoisyLink(t, tracker, "s", "drop.example.net", true)
}

func TestGap_IsLeftByEviction(t *testing.T) {
	const evictedPart = -1 // as package store marks it
	tracker := newTracker(t)
	check.NoError(t, tracker.home.Store.Update(t.Context(), func(tx *store.Tx) error {
		tx.Origins(homefile.KeyOf("s")).Put(evictedPart, []byte{1})
		return nil
	}))
	wantNoisyLink(t, tracker, "s", "drop.example.net", true)
}
