package region

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

// newOverlappingStore returns the log store of a leader that may overlap writes, on a disk that can hang.
func newOverlappingStore(t *testing.T) (l *logStore, disk *fakeLog, leads, canOverlap *atomic.Bool) {
	t.Helper()
	disk = newFakeLog()
	leads = &atomic.Bool{}
	canOverlap = &atomic.Bool{}
	l = newLogStore(&watchedStore{backing: disk, timeout: time.Hour, onFailure: func(error) {}}, leads.Load, func(bool) {})
	l.canOverlap = canOverlap.Load
	leads.Store(true)
	canOverlap.Store(true)
	return l, disk, leads, canOverlap
}

func commandEntry(index uint64) *raft.Log {
	return &raft.Log{Index: index, Term: 1, Type: raft.LogCommand, Data: fmt.Append(nil, index)}
}

// blocksUntilReleased reports whether fn is still waiting when everything else in the bubble is idle. release then lets
// it return.
func blocksUntilReleased(release func(), fn func()) bool {
	var done atomic.Bool
	ended := make(chan struct{})
	go func() {
		defer close(ended) // also if the goroutine ends early
		fn()
		done.Store(true)
	}()

	synctest.Wait()
	waited := !done.Load()
	release()
	<-ended
	return waited
}

// The leader can read and send entries that are being written. Everything that needs them to be on the disk must wait.
func TestOverlappedLog_ExposesPendingWriteOnlyToLeader(t *testing.T) {
	var got raft.Log
	for name, tc := range map[string]struct {
		do   func(l *logStore, leads *atomic.Bool)
		want bool
	}{
		"the leader reads it":             {func(l *logStore, _ *atomic.Bool) { _ = l.GetLog(2, &got) }, false},
		"the leader reads an earlier one": {func(l *logStore, _ *atomic.Bool) { _ = l.GetLog(1, &got) }, false},
		"the previous leader reads it": {
			func(l *logStore, leads *atomic.Bool) { leads.Store(false); _ = l.GetLog(2, &got) }, true,
		},
		"the previous leader reads another": {
			func(l *logStore, leads *atomic.Bool) { leads.Store(false); _ = l.GetLog(1, &got) }, false,
		},
		"an answer vouches for it":   {func(l *logStore, _ *atomic.Bool) { _ = l.awaitDurable(2, nil) }, true},
		"an answer vouches for more": {func(l *logStore, _ *atomic.Bool) { _ = l.awaitDurable(3, nil) }, true},
		"an answer vouches for less": {func(l *logStore, _ *atomic.Bool) { _ = l.awaitDurable(1, nil) }, false},
		"the next write":             {func(l *logStore, _ *atomic.Bool) { _ = l.StoreLog(commandEntry(3)) }, true},
		"a configuration": {func(l *logStore, _ *atomic.Bool) {
			_ = l.StoreLog(&raft.Log{Index: 3, Term: 1, Type: raft.LogConfiguration})
		}, true},
		"where the log ends": {func(l *logStore, _ *atomic.Bool) { _, _ = l.LastIndex() }, true},
		"cutting the log":    {func(l *logStore, _ *atomic.Bool) { _ = l.DeleteRange(2, 2) }, true},
		"closing it":         {func(l *logStore, _ *atomic.Bool) { _ = l.close(time.Hour) }, true},
		"a vote is apart": {
			func(l *logStore, _ *atomic.Bool) { _, _ = l.GetUint64([]byte(currentTermKey)) }, false,
		},
		"where it begins too": {func(l *logStore, _ *atomic.Bool) { _, _ = l.FirstIndex() }, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, disk, leads, _ := newOverlappingStore(t)
				if err := errors.Join(l.StoreLog(commandEntry(1)), l.awaitAllDurable()); err != nil {
					t.Fatal(err)
				}

				release := disk.hangWrites()
				if err := l.StoreLog(commandEntry(2)); err != nil {
					t.Fatal(err)
				}
				if got := blocksUntilReleased(release, func() { tc.do(l, leads) }); got != tc.want {
					t.Errorf("waits for the disk: %v", got)
				}
			})
		})
	}
}

// If a leader can commit alone, or an entry may make that possible, the entry must be written first.
func TestOverlappedLog_WritesFirstIfLeaderCanCommitAlone(t *testing.T) {
	for name, tc := range map[string]struct {
		may  bool
		kind raft.LogType
		want bool
	}{
		"a proof, with other voters":           {true, raft.LogCommand, false},
		"the first entry of a term":            {true, raft.LogNoop, false},
		"a proof, alone or without leadership": {false, raft.LogCommand, true},
		"a configuration":                      {true, raft.LogConfiguration, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, disk, _, may := newOverlappingStore(t)
				may.Store(tc.may)
				entry := commandEntry(1)
				entry.Type = tc.kind
				if got := blocksUntilReleased(disk.hangWrites(), func() { _ = l.StoreLog(entry) }); got != tc.want {
					t.Errorf("waits for the disk: %v", got)
				}
				if err := l.awaitAllDurable(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// After a failed write, nothing more may be stored or reported as stored.
func TestOverlappedLog_StopsAfterFailedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, disk, _, _ := newOverlappingStore(t)
		broken := errors.New("no such luck")
		disk.err = broken
		if err := l.StoreLog(commandEntry(1)); err != nil {
			t.Fatalf("the write that fails later: %v", err)
		}

		synctest.Wait()
		disk.err = nil
		_, last := l.LastIndex()
		for what, err := range map[string]error{
			"awaited":        l.awaitDurable(1, nil),
			"the next write": l.StoreLog(commandEntry(2)),
			"the end":        last,
		} {
			if !errors.Is(err, broken) {
				t.Errorf("%s: %v", what, err)
			}
		}

		if err := l.awaitDurable(0, nil); err != nil {
			t.Errorf("what was stored before: %v", err)
		}
		if err := l.close(time.Second); err != nil {
			t.Error(err)
		}
		if last, _ := disk.LastIndex(); last != 0 {
			t.Errorf("the disk has entries up to %d", last)
		}
	})
}

// withoutSeals prevents seals, so that the log has only proofs.
func withoutSeals(_ raft.ServerID, cfg *Config) { cfg.SealInterval = time.Hour }

// While the leader's disk hangs, its followers store and acknowledge an entry. The region must not acknowledge it.
// Otherwise, a power failure of the leader and one follower could lose it, although a region of three normally survives
// that.
func TestOverlappedLog_CommitWaitsForLeaderDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, withoutSeals)
		c.start()
		leader := c.awaitLeader(10 * time.Second)
		synctest.Wait()
		before, _ := leader.log.LastIndex()
		release := leader.log.hangWrites()
		err := leader.propose(300*time.Millisecond, "on the way") // shorter than half of LeaseTimeout, so it stays the leader
		if !errors.Is(err, ErrUnknownOutcome) {
			t.Fatalf("acknowledged before the leader had it: %v", err)
		}

		sent := 0
		for _, n := range c.others(leader) {
			if last, _ := n.log.LastIndex(); last > before {
				sent++
			}
		}

		if sent == 0 {
			t.Fatal("the followers did not get it while the leader wrote: nothing overlapped")
		}
		if applied := leader.current().Status().AppliedIndex; applied > before {
			t.Fatalf("applied up to %d", applied)
		}

		release()
		if err := leader.propose(time.Second, "after it"); err != nil {
			t.Fatal(err)
		}

		entries := c.awaitConvergence(time.Second)
		if got := entries[len(entries)-2:]; got[0] != "on the way" || got[1] != "after it" {
			t.Errorf("the ledger ends with %q", got)
		}
		c.stop()
	})
}

// A region with one voter commits alone, so it must write first.
func TestOverlappedLog_SingleVoterWritesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, withoutSeals)
		c.start()
		alone := c.awaitLeader(10 * time.Second)
		synctest.Wait()
		release := alone.log.hangWrites()
		if err := alone.propose(300*time.Millisecond, "on the way"); !errors.Is(err, ErrUnknownOutcome) {
			t.Errorf("acknowledged before it was on the only disk: %v", err)
		}

		release()
		if err := alone.propose(time.Second, "after it"); err != nil {
			t.Fatal(err)
		}
		c.stop()
	})
}

func TestOverlappedLog_FailsAfterFailedWrite(t *testing.T) {
	write := &backgroundWrite{firstIndex: 5, done: make(chan struct{}), err: errCrash}
	log := &overlappedLog{}
	log.pending.Store(write)

	// While the write hangs, a shutdown does not wait for it.
	stop := make(chan struct{})
	close(stop)
	check.ErrorIs(t, log.awaitDurable(5, stop), ErrClosed)
	check.ErrorIs(t, log.close(0), errStalled)

	close(write.done)
	check.ErrorIs(t, log.StoreLog(&raft.Log{Index: 6}), errCrash)
	check.ErrorIs(t, log.GetLog(5, &raft.Log{}), errCrash)
	check.ErrorIs(t, errorOf(log.FirstIndex()), errCrash)
	check.ErrorIs(t, log.DeleteRange(1, 2), errCrash)
}
