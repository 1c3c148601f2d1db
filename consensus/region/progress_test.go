package region

import (
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

// Nobody has warned the voter at its start. It must stop at the leader's first request, before it has caught up.
func TestCheckAcknowledged_StopsRolledBackVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		defer c.stop()

		leader := c.awaitLeader(10 * time.Second)
		reverted := c.others(leader)[0]
		c.awaitConvergence(10 * time.Second)
		copied := reverted.current().Status().LastIndex

		check.NoError(t, leader.propose(time.Second, "acknowledged"))
		c.awaitConvergence(10 * time.Second)
		c.crash(reverted)
		check.NoError(t, reverted.log.InmemStore.DeleteRange(copied+1, copied+10))
		check.NoError(t, os.RemoveAll(reverted.dataDir+"/"+stateName))

		c.restart(reverted)
		check.Eventually(t, 20*time.Second, "the voter to stop", func() bool { return reverted.current().Failed() != nil })
		if err := reverted.current().Failed(); !errors.Is(err, ErrOlderCopy) || !isClaimError(err) {
			t.Errorf("it stopped with %v, want ErrOlderCopy", err)
		}
		if err := reverted.log.InmemStore.GetLog(copied+1, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("reading the lost entry: %v, want that the voter has not taken it again", err)
		}
	})
}

func TestVoterProgress_RemembersCommittingAcknowledgment(t *testing.T) {
	request := func(term, commit uint64, entries int) *raft.AppendEntriesRequest {
		return &raft.AppendEntriesRequest{
			Term: term, PrevLogEntry: 4, LeaderCommitIndex: commit, Entries: make([]*raft.Log, entries),
		}
	}

	for name, c := range map[string]struct {
		next *raft.AppendEntriesRequest
		want uint64
	}{
		"committed":                 {request(2, 5, 0), 5},
		"committed with later ones": {request(2, 9, 0), 5},
		"not committed":             {request(2, 4, 0), 4},
		"committed in a later term": {request(4, 9, 0), 4}, // entry 5 may be another one now
	} {
		var progress voterProgress
		progress.recordAcknowledgment("voter", request(2, 4, 1))
		progress.recordAcknowledgment("voter", &raft.AppendEntriesRequest{Term: 2}) // a heartbeat

		if got := progress.acknowledgedIndexFor("voter", c.next); got != c.want {
			t.Errorf("%s: the voter must have entry %d, want %d", name, got, c.want)
		}
	}
}
