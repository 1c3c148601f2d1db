package submit

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
)

func TestBacklog_RejectsOnlyFullAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := newTwoCoreCluster(t)
		follower := c.queues[1]

		var wg sync.WaitGroup
		var full, slow atomic.Int64
		const requests = 9
		for key := range requests {
			// Invalid proofs take room too.
			raw := c.newCallChain(fmt.Sprint("eve-", key), 10, hostileSteps)
			raw = append(raw, slices.Repeat([][]byte{[]byte("x")}, ProofsMax-len(raw)-1)...)
			wg.Go(func() {
				_, err := follower.Submit(t.Context(), raw)
				switch over, refused := errors.AsType[*region.OverloadedError](err); {
				case refused && strings.Contains(over.Error(), errAnalysisFull.Error()):
					full.Add(1)
				case refused && strings.Contains(over.Error(), errAnalysisSlow.Error()):
					slow.Add(1)
				default:
					t.Errorf("a hostile request ended with %v, want it refused as overloaded", err)
				}
			})
		}

		for i := range requests {
			mustCommit(t, follower, c.newCallChain(fmt.Sprint("ada-", i), 1, 1))
		}
		wg.Wait()

		proposed := len(slices.Concat(c.regions[0].proposedEntries()...))
		if full.Load() == 0 || slow.Load() == 0 || proposed != requests {
			t.Errorf("%d requests found no room, %d no time, and %d proofs were proposed; want some, some and %d",
				full.Load(), slow.Load(), proposed, requests)
		}
	})
}

func TestBacklog_ReplayDoesNotDelaySigner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := newTwoCoreCluster(t)
		ada := c.Fed.Agent("ada", startMillis)
		costly := signToolCalls(c.Fed, ada, 1, hostileSteps)
		mustCommit(t, c.queues[0], costly)

		var wg sync.WaitGroup
		wg.Go(func() { mustCommit(t, c.queues[0], costly) })
		synctest.Wait()

		if took := mustCommit(t, c.queues[0], signToolCalls(c.Fed, ada, 1, 1)); took > 3*timeSlice {
			t.Errorf("during a replay, the signer's call took %v", took)
		}
		wg.Wait()
	})
}

func TestBacklog_StepDoesNotOvertakeParent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := newTwoCoreCluster(t)
		call := signToolCalls(c.Fed, c.agent, 1, hostileSteps)
		tip := digestOf(t, call[0])
		closing := c.agent.Sign(action.SessionTransition, fsmtest.Transition("s", "terminated"), fmt.Sprintf("%x", tip))

		var wg sync.WaitGroup
		wg.Go(func() { mustCommit(t, c.queues[0], call) })
		synctest.Wait()
		mustCommit(t, c.queues[0], [][]byte{closing.Canonical()})
		wg.Wait()

		if c.regions[0].proposedEntries()[0][0].Digest() != tip {
			t.Error("the closing step was proposed before its call")
		}
	})
}
