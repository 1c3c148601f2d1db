package submit

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
)

func TestScheduler_SharesCPUTimeBetweenAccounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, analyzer := newTwoCoreCluster(t)
		var wg sync.WaitGroup
		for key := range 2 * pausedMax {
			raw := c.newCallChain(fmt.Sprint("eve-", key), 1, hostileSteps)
			wg.Go(func() { mustCommit(t, c.queues[0], raw) })
		}
		synctest.Wait()

		const calls = 200
		if took := mustCommit(t, c.queues[0], c.newCallChain("ada", calls, 1)); took > 2*calls*workStep+3*timeSlice {
			t.Errorf("%v of work took %v, want half of the core", calls*workStep, took)
		}
		if begun := analyzer.calls.Load() - calls; begun != pausedMax {
			t.Errorf("%d hostile analyses are in memory, want %d", begun, pausedMax)
		}
		wg.Wait()
	})
}
