package submit

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// TestNoProofIsForgotten: no timer wakes the queue, so each event must start the next step. Senders arrive in bursts,
// send bad proofs and give up, and commits take different times. All others must get an answer at the first attempt.
func TestNoProofIsForgotten(t *testing.T) {
	seed := check.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	raw := proofsOf("agent", batchProofsMax+1)
	for range 30 {
		synctest.Test(t, func(t *testing.T) {
			r := alone()
			r.on(func(_ context.Context, call int) error {
				<-time.After(time.Duration(call*7%10) * time.Millisecond)
				return nil
			})
			q := queueOver(r, Config{workers: 1 + rng.IntN(4), retryTimeout: time.Nanosecond})
			q.verifyBatch = func(batch []*pci.Envelope) []error {
				<-time.After(time.Duration(len(batch)) * 30 * time.Microsecond)
				return make([]error, len(batch))
			}
			var wg sync.WaitGroup
			for i := range 30 {
				proofs, timeout := raw[:[]int{1, 1, 1, 2, batchProofsMin + 1, len(raw)}[rng.IntN(6)]], time.Hour
				switch rng.IntN(5) {
				case 0:
					proofs = [][]byte{[]byte("not a proof")}
				case 1:
					timeout = time.Duration(rng.IntN(3000)) * time.Microsecond
				}

				wg.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					defer cancel()
					began := time.Now()
					_, err := q.submit(ctx, sourceName{fmt.Sprint(i % 7), true}, proofs, nil)
					if _, overloaded := errors.AsType[*region.OverloadedError](err); err != nil && !overloaded && ctx.Err() == nil || time.Since(began) > time.Second {
						t.Errorf("submission %d with %d proofs: %v after %v", i, len(proofs), err, time.Since(began))
					}
				})

				<-time.After(time.Duration(rng.IntN(3)) * time.Millisecond)
			}

			wg.Wait()
			<-time.After(time.Second) // for the commits that nobody waits for
			if len(r.sizes()) == 0 {
				t.Error("nothing was proposed")
			}
		})
	}
}
