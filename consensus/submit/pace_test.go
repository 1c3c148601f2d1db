package submit

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/region"
)

// TestPace_LimitsCommitRate offers twice as many proofs as the leader may commit, without waiting for responses.
func TestPace_LimitsCommitRate(t *testing.T) {
	const pace, seconds = 10, 15
	for name, route := range map[string]struct{ node, batch int }{
		"at the leader":          {0, 1},
		"in batches":             {0, 8},
		"through a follower":     {1, 4},
		"through a read replica": {3, 4},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newTestCluster(t, 3, 1, func(cfg *Config) { cfg.Pace = func() float64 { return pace } })
				c.setLeader(0)
				raw := c.newProofs(route.batch)
				allowed := pace * seconds / proofCost(raw[0]) / float64(route.batch) // submissions

				var committed atomic.Int64
				var clients sync.WaitGroup
				tick := time.Tick(seconds * time.Second / time.Duration(2*allowed))
				for range int(2 * allowed) {
					<-tick
					clients.Go(func() {
						if submitPaced(t.Context(), t, c.queues[route.node], raw) {
							committed.Add(1)
						}
					})
				}
				if !submitPaced(WithSource(t.Context(), "modest"), t, c.queues[0], raw[:1]) {
					t.Error("the flood keeps another sender out")
				}
				clients.Wait()

				share := float64(committed.Load()) / allowed
				if share < 0.9 || share > 1.25 {
					t.Errorf("%d submissions were committed, want about %.0f", committed.Load(), allowed)
				}
			})
		})
	}
}

// submitPaced reports whether proofs were committed. The response must come soon, and a rejection must have a retry
// time.
func submitPaced(ctx context.Context, t *testing.T, q *Queue, raw [][]byte) bool {
	t.Helper()
	ctx, cancel := context.WithTimeout(ctx, pacedQueueTime)
	defer cancel()

	_, err := q.Submit(ctx, raw)
	over, overloaded := errors.AsType[*region.OverloadedError](err)
	if err != nil && (!overloaded || over.RetryAfter <= 0) {
		t.Errorf("the error is %v, want overload with a time", err)
	}
	return err == nil
}

func TestPace_IsNotUsedUpByForgedProofs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 1, 0, func(cfg *Config) { cfg.Pace = func() float64 { return 1 } })
		c.setLeader(0)
		raw := c.newProofs(1)

		for range 20 {
			submitPaced(t.Context(), t, c.queues[0], [][]byte{withBadSignature(raw[0])})
		}
		if !submitPaced(t.Context(), t, c.queues[0], raw) {
			t.Error("a proof was refused after forged ones")
		}
	})
}

func TestPace_AdmitsSingleProofBehindLargeSubmission(t *testing.T) {
	const pace, batch = 100, 512
	q := &Queue{admittedProofs: batch}

	if err := q.checkPace(&source{}, 1, pace); err != nil {
		t.Errorf("one proof of another sender got %v, want it admitted", err)
	}
	if q.checkPace(&source{proofs: batch}, 1, pace) == nil {
		t.Error("one more proof of the same sender was admitted, want overload")
	}
}
