package region

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

func TestRead_SeesAcknowledgedProofsAndSharesBarriers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.awaitLeader(10 * time.Second)
		var wg sync.WaitGroup
		var mu sync.Mutex
		reads := 0
		before := l.current().Status().LastIndex
		for i := range 32 {
			wg.Add(1)
			go func() {
				defer wg.Done()

				proof := fmt.Sprintf("proof %d", i)
				if err := l.propose(5*time.Second, proof); err != nil {
					t.Error(err)
					return
				}

				err := l.current().Read(context.Background(), func(s StateMachine) error {
					if !slices.Contains(s.(*fakeState).entries(), proof) {
						return fmt.Errorf("%q is acknowledged and not seen", proof)
					}
					return nil
				})
				if err != nil {
					t.Error(err)
				}

				mu.Lock()
				reads++
				mu.Unlock()
			}()
		}

		wg.Wait()
		if reads != 32 {
			t.Errorf("%d reads", reads)
		}
		if used := l.current().Status().LastIndex - before - 32; used > 16 {
			t.Errorf("beside 32 proofs, 32 reads took %d log entries: nothing was shared", used)
		}
		c.stop()
	})
}

// A leader that is deposed and reelected during a read has its role again, but the other leader may have acknowledged
// proofs in between.
func TestRead_FailsIfTermChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		defer c.stop()

		reader := c.awaitLeader(10 * time.Second)
		other := c.others(reader)[0]
		transfer := func(from, to *node) {
			check.NoError(t, from.current().LeadershipTransfer(t.Context(), to.id))
			check.Equal(t, c.awaitLeader(10*time.Second).id, to.id)
		}

		err := reader.current().Read(t.Context(), func(StateMachine) error {
			transfer(reader, other)
			transfer(other, reader)
			return nil
		})
		check.ErrorIs(t, err, ErrNotLeader)

		// The next read lies within one term.
		check.NoError(t, reader.current().Read(t.Context(), func(StateMachine) error { return nil }))
	})
}
