package sim

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// longestWaitUntil submits a proof to each region five times a second, until done is true. It returns the longest time
// for which a client has then waited for its certificate.
func (w *testbed) longestWaitUntil(t *testing.T, done func() bool) time.Duration {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	var clients sync.WaitGroup
	var mu sync.Mutex
	var longest time.Duration
	for ; !done(); <-time.After(200 * time.Millisecond) {
		for _, region := range w.Regions() {
			leader := w.Leader(region)
			began := time.Now()
			receipt, err := w.Submit(submit.WithWaitingClient(ctx), leader)
			check.NoError(t, err)

			clients.Go(func() {
				if err := awaitCertificate(ctx, leader.Running(), receipt.Index+1); err != nil {
					t.Errorf("wait for entry %d of region %s: %v", receipt.Index, region, err)
				}

				mu.Lock()
				defer mu.Unlock()
				longest = max(longest, time.Since(began))
			})
		}
	}

	clients.Wait()
	return longest
}

// longestWaitDuringChange is longestWaitUntil for the time in which the regions change their federation document.
func (w *testbed) longestWaitDuringChange(t *testing.T, change func(*federation.Document)) time.Duration {
	t.Helper()
	next := w.Fed.Next(change).Document
	w.approveIn(t, next, "a", "b", "c")
	w.ActivateDocument(next)

	isBehind := func(n *world.Node) bool { return n.Running().Document().Version < next.Version }
	lastBehind := time.Now()
	return w.longestWaitUntil(t, func() bool {
		if slices.ContainsFunc(w.All(), isBehind) {
			lastBehind = time.Now()
		}
		return time.Since(lastBehind) > 2*time.Second
	})
}

// The regions adopt a document at slightly different times, which depend on the phases of their timers. So the test
// makes several changes.
func TestDocumentChange_DelaysCertificatesAtMostTwoSeconds(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *testbed, *federation.Document){
		"policy": func(_ *testing.T, _ *testbed, d *federation.Document) { d.Constitution.Limits.MemoriesPerOwner++ },
		"keys": func(t *testing.T, w *testbed, d *federation.Document) {
			check.NoError(t, w.RenewKeys(d, "a", w.Nodes("a")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTestbed(t, fewerVotersInFirstTier, func(t *testing.T, w *testbed) {
				w.warmUp(t)
				began := time.Now()
				usual := w.longestWaitUntil(t, func() bool { return time.Since(began) > 2*time.Second })

				for i := range check.ByTier(3, 12) {
					<-time.After(time.Duration(i) * 370 * time.Millisecond)
					longest := w.longestWaitDuringChange(t, func(d *federation.Document) { change(t, w, d) })
					if longest > usual+2*time.Second {
						t.Errorf("during change %d, a client waited %v, and otherwise at most %v", i+1, longest, usual)
					}
				}
			})
		})
	}
}
