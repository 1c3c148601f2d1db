package region

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/test/kit/check"
)

// The receiver rejects every snapshot of the first leader, but only that leader can tell whose disk is at fault.
func TestSender_GivesWayOnlyIfItsStateIsDamaged(t *testing.T) {
	check.E2E(t)

	for _, isDamaged := range []bool{true, false} {
		t.Run(fmt.Sprint("damaged=", isDamaged), func(t *testing.T) {
			var first atomic.Pointer[realNode]
			var selfChecks atomic.Int64
			c := newRealCluster(t, func(n *realNode, cfg *Config) {
				queryPeer := cfg.QueryPeer
				cfg.QueryPeer = func(ctx context.Context, id raft.ServerID) (Peer, error) {
					peer, err := queryPeer(ctx, id)
					peer.DiskLow = false
					return peer, err
				}
				cfg.VerifyState = func(ctx context.Context, dir string, progress fsm.Progress) (uint64, error) {
					if first.Load().current().IsLeader() && (isDamaged || selfChecks.Load() == 0) {
						return 0, errors.New("a record has changed")
					}
					return verifyRealState(ctx, dir, progress)
				}
				cfg.FindDamage = func(_ context.Context, dir string) error {
					selfChecks.Add(1)
					if isDamaged && n == first.Load() {
						return errors.New(filepath.Join(dir, "file"))
					}
					return nil
				}
			})

			leader := c.awaitLeader()
			first.Store(leader)
			away, _ := c.stopFollower(leader)
			agent := c.fed.Agent("agent-1", 0)
			var last int64
			for i := range 20 {
				last = c.mustOpenSessionWithReason(leader, agent, fmt.Sprint("s", i), "a reason").Index
			}
			c.releaseStaged(leader)

			check.NoError(t, c.newRegion(away).Start(t.Context()))
			c.checkAttachment(away, last, "a reason")

			want := ""
			if isDamaged {
				want = filepath.Join(leader.dataDir, stateName, "file")
			}
			check.Equal(t, leader.current().Status().StateDamage, want)
			check.Equal(t, selfChecks.Load(), 1)
			check.NoError(t, leader.current().Failed())
		})
	}
}

func TestStateDamage_SurvivesRestartUntilCleared(t *testing.T) {
	check.E2E(t)
	c := newRealCluster(t, func(*realNode, *Config) {})
	voter := c.awaitLeader()
	restart := func() string {
		check.NoError(t, voter.current().Close(), c.newRegion(voter).Start(t.Context()))
		return voter.current().Status().StateDamage
	}

	voter.current().RecordStateDamage("copy", errors.New("a record has changed"))
	check.Equal(t, restart(), "a record has changed")

	check.NoError(t, voter.current().ClearStateDamage())
	check.Equal(t, restart(), "")
}
