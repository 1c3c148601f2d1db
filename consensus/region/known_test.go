package region

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/test/kit/check"
)

// hashicorp/raft #695: NetworkTransport can handle heartbeats outside the main thread. That can change the term while a
// leader appends an entry, which then has another leader's term. Two logs then differ at the same index and term. The
// test provokes that with a changed transport, and shows that the real one is safe.
func TestHeartbeatDoesNotMoveTheTermUnderTheLeader(t *testing.T) {
	for name, offered := range map[string]bool{"main thread": false, "the way that raft takes if it can": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { heartbeatOfTheNextTerm(t, offered) })
		})
	}
}

// besideTheMainThread is a transport that allows what the real one refuses.
type besideTheMainThread struct{ *transport }

func (b besideTheMainThread) SetHeartbeatHandler(handle func(raft.RPC)) {
	if r, err := b.peerTransport("b"); err == nil {
		r.trans.SetHeartbeatHandler(handle)
	}
}

func heartbeatOfTheNextTerm(t *testing.T, offered bool) {
	n := newMemNet(time.Millisecond)
	admit := func(raft.ServerID, any) error { return nil }
	ours := newTestTransport(transportConfig{Network: &memNode{n, "a"}, Admit: admit})
	other := newTestTransport(transportConfig{Network: &memNode{n, "b"}, Admit: admit})
	var transport raft.Transport = ours
	if offered {
		transport = besideTheMainThread{ours}
	}
	cfg := Config{Logger: slog.New(slog.DiscardHandler)}.withDefaults()
	log := newLogStore(&watchedStore{backing: newFakeLog(), timeout: time.Minute, onFailure: func(err error) { t.Error(err) }}, func() bool { return true }, func(bool) {})
	snapshots := raft.NewInmemSnapshotStore()
	alone := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}}}
	if err := raft.BootstrapCluster(cfg.raftConfig("a"), log, log, snapshots, transport, alone); err != nil {
		t.Fatal(err)
	}
	leader, err := raft.NewRaft(cfg.raftConfig("a"), countingFSM{}, log, log, snapshots, transport)
	if err != nil {
		t.Fatal(err)
	}
	check.Eventually(t, 10*time.Second, "a to lead", func() bool {
		return leader.Apply([]byte("first"), time.Second).Error() == nil
	})
	term := leader.CurrentTerm()

	heartbeat := &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte("b"), Addr: []byte("b")},
		Term:      term + 1,
	}
	var answer raft.AppendEntriesResponse
	if err := other.AppendEntries("a", "a", heartbeat, &answer); err != nil || answer.Term != term+1 {
		t.Fatalf("the heartbeat of b: %+v, %v", answer, err)
	}
	err = leader.Apply([]byte("second"), time.Second).Error()
	last, lookErr := log.LastIndex()
	var entry raft.Log
	if err := errors.Join(lookErr, log.GetLog(last, &entry)); err != nil {
		t.Fatal(err)
	}
	forged := entry.Term == term+1 && string(entry.Data) == "second"
	switch {
	case offered && !forged:
		t.Errorf("offered the way, raft appended %q in term %d (%v), which is right: the fault is gone, and so may its wrapper go",
			entry.Data, entry.Term, err)
	case !offered && (err == nil || forged):
		t.Errorf("a, which led in term %d, appended %q in term %d, which b leads: %v",
			term, entry.Data, entry.Term, err)
	}
	if err := errors.Join(leader.Shutdown().Error(), ours.Close(), other.Close()); err != nil {
		t.Error(err)
	}
}

// countingFSM applies nothing.
type countingFSM struct{}

func (countingFSM) Apply(*raft.Log) any                 { return nil }
func (countingFSM) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.New("none is asked for") }
func (countingFSM) Restore(r io.ReadCloser) error       { return r.Close() }

// hashicorp/raft #617: entries are committed while a snapshot is taken or sent. The log must not be truncated before
// followers have them.
func TestTruncationDuringASnapshotOutrunsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := &atomic.Int64{} // duration of a snapshot's verification, in milliseconds
		c := newCluster(t, 3, func(_ raft.ServerID, cfg *Config) {
			cfg.SnapshotEntries = 50
			cfg.TrailingEntries = 100
			cfg.SealInterval = 50 * time.Millisecond
			cfg.VerifyState = func(ctx context.Context, dir string, progress fsm.Progress) (uint64, error) {
				<-time.After(time.Duration(slow.Load()) * time.Millisecond)
				return verifyFake(ctx, dir, progress)
			}
		})
		c.start()
		l := c.leader(10 * time.Second)
		stop := c.stream(l)

		// Taking this snapshot lasts long, and many entries are committed meanwhile. Followers that keep up must not
		// need a snapshot.
		before := []int{c.others(l)[0].opens(), c.others(l)[1].opens()}
		var slept atomic.Bool
		l.fake().mu.Lock()
		l.fake().onSync = func() { slept.Store(true); <-time.After(4 * time.Second) }
		l.fake().mu.Unlock()
		from := l.current().Status().LastIndex
		check.Eventually(t, time.Minute, "a slow snapshot", func() bool {
			return l.current().Status().SnapshotIndex > from && slept.Load()
		})
		l.fake().mu.Lock()
		l.fake().onSync = nil
		l.fake().mu.Unlock()
		if went := l.current().Status().LastIndex - from; went < 400 {
			t.Errorf("only %d entries went by: the test does not test", went)
		}
		for i, o := range c.others(l) {
			if o.opens() != before[i] {
				t.Errorf("%s was sent a snapshot, and had missed nothing", o.id)
			}
		}

		// A follower that was down receives a snapshot for longer than the log normally keeps entries.
		away := c.others(l)[0]
		c.crash(away)
		gone := l.current().Status().LastIndex
		check.Eventually(t, time.Minute, "the log to be cut", func() bool {
			return l.current().Status().SnapshotIndex > gone+200
		})
		slow.Store(3000)
		opened, at := away.opens(), l.current().Status().LastIndex
		c.restart(away)
		check.Eventually(t, time.Minute, "it to catch up", func() bool {
			return away.current().Status().LastIndex+20 > l.current().Status().LastIndex
		})
		if went := l.current().Status().LastIndex - at; went < 300 {
			t.Errorf("only %d entries went by: the test does not test", went)
		}
		if got := away.opens() - opened; got < 2 || got > 3 { // one of them at the start
			t.Errorf("it was sent %d snapshots", got-1)
		}
		stop()
		c.agree(10 * time.Second)
		c.stop()
	})
}

// stream proposes about 200 proofs a second until it is stopped.
func (c *cluster) stream(l *node) (stop func()) {
	enough, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for i := 0; ; i++ {
			select {
			case <-enough:
				return
			case <-time.After(time.Millisecond):
			}
			if err := l.propose(5*time.Second, fmt.Sprintf("stream %d", i)); err != nil {
				c.t.Error(err)
				return
			}
		}
	}()

	return func() { close(enough); <-done }
}

// The log kept for a receiver has a limit, and nothing is kept that a conflict removes.
func TestLogKeptForAReceiver(t *testing.T) {
	data := make([]byte, sizeMarkBytes-logOverheadBytes)
	for name, c := range map[string]struct {
		needed, max         uint64 // first needed entry; number of entries that may be kept for it
		from, to            uint64 // the range that Raft removes
		wantFirst, wantLast uint64
	}{
		"nobody needs anything":  {0, 100, 1, 60, 61, 100},
		"what is needed is kept": {40, 100, 1, 60, 40, 100},
		"all of it is needed":    {1, 100, 1, 60, 1, 100},
		"needed further on":      {80, 100, 1, 60, 61, 100},
		"more than is kept":      {40, 60, 1, 60, 61, 100},
		"as much as is kept":     {41, 60, 1, 60, 41, 100},
		"a conflict at the end":  {40, 100, 30, 100, 1, 29},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLogStore(&watchedStore{backing: newFakeLog(), timeout: time.Minute}, func() bool { return true }, func(bool) {})
			outrun := uint64(0)
			l.oldestRetained = func() uint64 { return c.needed }
			l.spareBytes = func() uint64 { return c.max * sizeMarkBytes }
			l.onEarlyCompaction = func(n uint64) { outrun = n }
			for i := uint64(1); i <= 100; i++ {
				if err := l.StoreLog(&raft.Log{Index: i, Term: 1, Data: data}); err != nil {
					t.Fatal(err)
				}
			}

			if err := l.DeleteRange(c.from, c.to); err != nil {
				t.Fatal(err)
			}
			if first, last, err := span(l); err != nil || first != c.wantFirst || last != c.wantLast {
				t.Errorf("entries %d to %d are left, want %d to %d: %v", first, last, c.wantFirst, c.wantLast, err)
			}
			if gone := c.needed > 0 && c.needed < c.wantFirst; gone != (outrun == c.needed && gone) {
				t.Errorf("the log from %d on was needed and begins at %d: %d was reported",
					c.needed, c.wantFirst, outrun)
			}
		})
	}
}

// Raft writes its vote as two records. After a crash in between, the current term must not be stored with a candidate
// that did not get the vote. Otherwise, that candidate would get the vote after the restart, however old its log is.
func TestAVoteIsNeverTorn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type ballot struct {
			node raft.ServerID
			term uint64
		}
		c := newCluster(t, 3, nil)
		var mu sync.Mutex
		votes, between := map[ballot]string{}, 0 // votes that a crash after each write would leave
		for _, n := range c.nodes {
			n.log.wrote = func() {
				now, err1 := n.log.GetUint64([]byte(currentTermKey))
				term, err2 := n.log.GetUint64([]byte(voteTermKey))
				candidate, err3 := n.log.Get([]byte(voteCandidateKey))
				if errors.Join(err1, err2, err3) != nil {
					return // the vote is incomplete
				}

				mu.Lock()
				defer mu.Unlock()

				if term != now {
					between++
					return
				}

				b := ballot{n.id, term}
				if before, ok := votes[b]; ok && before != string(candidate) {
					t.Errorf("%s in term %d: its vote is %s's, and then %s's", b.node, b.term, before, candidate)
				}
				votes[b] = string(candidate)
			}
		}

		c.start()
		for range 4 {
			l := c.leader(10 * time.Second)
			c.net.isolate(l.id, c.ids, true)
			check.Eventually(t, 20*time.Second, "another leader", func() bool {
				return c.others(l)[0].current().IsLeader() || c.others(l)[1].current().IsLeader()
			})
			c.net.heal()
			c.agree(10 * time.Second)
		}

		c.stop()
		mu.Lock()
		defer mu.Unlock()

		if len(votes) < 5 || between == 0 {
			t.Errorf("%d votes, %d looks between the writes: the test does not test", len(votes), between)
		}
	})
}

func span(log raft.LogStore) (first, last uint64, err error) {
	if first, err = log.FirstIndex(); err == nil {
		last, err = log.LastIndex()
	}
	return first, last, err
}
