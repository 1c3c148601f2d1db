package region

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

// After a failed response, Raft reads no more responses but may send another request. With Raft's own pipeline, that
// would block forever.
func TestPipeline_ClosesAfterFailedResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet(time.Millisecond)
		admit := func(raft.ServerID, any) error { return nil }
		a := newTestTransport(transportConfig{Network: &memNode{n, "a"}, Admit: admit})
		b := newTestTransport(transportConfig{Network: &memNode{n, "b"}, Admit: admit})
		stop := make(chan struct{})
		go func() {
			for {
				select {
				case rpc := <-b.Consumer():
					rpc.Respond(&raft.AppendEntriesResponse{Success: false}, nil)
				case <-stop:
					return
				}
			}
		}()

		p, err := a.AppendEntriesPipeline("b", "b")
		if err != nil {
			t.Fatal(err)
		}

		request := &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte("a"), Addr: []byte("a")}, Term: 1,
			Entries: []*raft.Log{{Index: 1, Term: 1}},
		}
		ended := make(chan error, 1)
		go func() {
			for {
				if _, err := p.AppendEntries(request, &raft.AppendEntriesResponse{}); err != nil {
					ended <- err
					return
				}
			}
		}()

		if answer := <-p.Consumer(); answer.Response().Success {
			t.Fatal("the answer should have failed")
		}

		select {
		case err := <-ended:
			t.Log(err)
		case <-time.After(time.Minute):
			t.Error("a request waits for an answer that nobody takes")
		}

		close(stop)
		if err := errors.Join(p.Close(), a.Close(), b.Close()); err != nil {
			t.Fatal(err)
		}
	})
}

// A failed read ends Raft's replication goroutine, which then cannot stop the goroutine that reads the responses.
func TestPipeline_EndsAfterFailedReadOfLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, withoutSeals)
		c.start()
		leader := c.awaitLeader(10 * time.Second)
		check.NoError(t, leader.propose(time.Second, "one"))
		c.awaitConvergence(time.Second)

		// An empty range clears the cache, so the next request to a follower must read the disk.
		check.NoError(t, leader.current().logs.cache.DeleteRange(0, 0))
		broken := errors.New("input/output error")
		leader.log.mu.Lock()
		leader.log.readErr = broken
		leader.log.mu.Unlock()
		check.Eventually(t, 2*pipelinePauseMax, "the leader to stop", func() bool {
			return errors.Is(leader.current().Failed(), broken)
		})

		check.NoError(t, leader.current().Close())
		c.stop()
	})
}

// A leader sends new entries and commit indexes immediately, and resends a known commit index a few times a second.
func TestPipeline_ThrottlesRedundantRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet(time.Millisecond)
		admit := func(raft.ServerID, any) error { return nil }
		a := newTestTransport(transportConfig{Network: &memNode{n, "a"}, Admit: admit})
		b := newTestTransport(transportConfig{Network: &memNode{n, "b"}, Admit: admit})
		p, err := a.AppendEntriesPipeline("b", "b")
		if err != nil {
			t.Fatal(err)
		}

		var received atomic.Int64
		stop := make(chan struct{})
		go func() {
			for {
				select {
				case rpc := <-b.Consumer():
					received.Add(1)
					rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
				case <-p.Consumer():
				case <-stop:
					return
				}
			}
		}()

		sends := func(commit uint64, entries ...*raft.Log) int64 {
			before := received.Load()
			request := &raft.AppendEntriesRequest{
				RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte("a"), Addr: []byte("a")}, Term: 1,
				PrevLogEntry: 8, PrevLogTerm: 1, LeaderCommitIndex: commit, Entries: entries,
			}
			if _, err := p.AppendEntries(request, &raft.AppendEntriesResponse{}); err != nil {
				t.Fatal(err)
			}
			<-time.After(50 * time.Millisecond)
			return received.Load() - before
		}

		repeated := int64(0)
		for range 100 {
			repeated += sends(7)
		}

		if repeated != 20 {
			t.Errorf("an idle leader sent %d requests in 5 s, want 20", repeated)
		}
		if sends(8) != 1 {
			t.Error("a new commit index was not sent at once")
		}
		if sends(8, &raft.Log{Index: 9, Term: 1}) != 1 {
			t.Error("an entry was not sent at once")
		}

		close(stop)
		if err := errors.Join(p.Close(), a.Close(), b.Close()); err != nil {
			t.Fatal(err)
		}
	})
}
