package region

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/test/kit/check"
)

func TestWatchedStore_ReportsStalledCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var reports []error
		take := func() []error {
			mu.Lock()
			defer mu.Unlock()
			taken := reports
			reports = nil
			return taken
		}

		log := newFakeLog()
		w := &watchedStore{backing: log, timeout: time.Second, onFailure: func(err error) {
			mu.Lock()
			defer mu.Unlock()
			reports = append(reports, err)
		}}

		for name, call := range map[string]func() error{
			"append":       func() error { return w.StoreLogs([]*raft.Log{{Index: 1}}) },
			"append one":   func() error { return w.StoreLog(&raft.Log{Index: 2}) },
			"write a term": func() error { return w.SetUint64([]byte(currentTermKey), 1) },
			"write a vote": func() error { return w.Set([]byte("LastVoteCand"), []byte("x")) },
		} {
			log.hang = make(chan struct{})
			take() // there is none yet
			done := make(chan error, 1)
			go func() { done <- call() }()
			<-time.After(999 * time.Millisecond)
			synctest.Wait()
			if early := take(); len(early) > 0 {
				t.Errorf("%s: reported before its limit", name)
			}

			<-time.After(2 * time.Millisecond)
			synctest.Wait()
			if late := take(); len(late) != 1 || !errors.Is(late[0], errStalled) {
				t.Errorf("%s: reported %v", name, late)
			}

			close(log.hang)
			if err := <-done; err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

func TestLogStore_ExitsGoroutineOnError(t *testing.T) {
	broken := errors.New("input/output error")
	for name, call := range map[string]func(*logStore){
		"the term": func(l *logStore) { _ = l.SetUint64([]byte(currentTermKey), 3) },
		"a read":   func(l *logStore) { _ = l.GetLog(9, &raft.Log{}) },
	} {
		t.Run(name, func(t *testing.T) {
			var reported error
			log := newFakeLog()
			log.err = broken
			log.readErr = broken
			l := newLogStore(&watchedStore{backing: log, timeout: time.Minute, onFailure: func(err error) { reported = err }},
				func() bool { return false }, func(bool) {})
			returned, ended := false, make(chan struct{})
			go func() {
				defer close(ended)
				call(l)
				returned = true
			}()

			<-ended
			if returned || !errors.Is(reported, broken) {
				t.Errorf("returned %v, reported %v", returned, reported)
			}
		})
	}
}

func TestLogStore_AlignWithSnapshot(t *testing.T) {
	entries := func(term uint64, from, to uint64) (logs []*raft.Log) {
		for i := from; i <= to; i++ {
			logs = append(logs, &raft.Log{Index: i, Term: term})
		}
		return logs
	}

	at := &snapshotPointer{Index: 10, Term: 3}
	for name, c := range map[string]struct {
		logs        []*raft.Log
		first, last uint64 // afterward
		term        uint64 // returned for the boundary
	}{
		"empty":                           {nil, 0, 0, 3},
		"fits":                            {entries(3, 1, 12), 1, 12, 3},
		"fits at its end":                 {entries(3, 5, 10), 5, 10, 3},
		"compacted just behind":           {entries(3, 11, 14), 11, 14, 3},
		"compacted further":               {entries(3, 13, 14), 13, 14, 3},
		"shorter, whether or not it fits": {entries(2, 1, 8), 0, 0, 3},
		"differs and is longer":           {entries(2, 1, 20), 11, 20, 3},
		"differs and ends there":          {entries(2, 4, 10), 0, 0, 3},
		"a gap over it":                   {slices.Concat(entries(2, 1, 5), entries(3, 15, 20)), 11, 20, 3}, // 11: the in-memory store has no gaps
	} {
		for kind, open := range map[string]func() LogBacking{
			"in memory":   func() LogBacking { return newFakeLog() },
			"in raft-wal": func() LogBacking { return openRaftLog(t, filepath.Join(t.TempDir(), raftName)) },
		} {
			if kind == "in raft-wal" && name == "a gap over it" {
				continue // raft-wal does not support them
			}
			t.Run(name+" "+kind, func(t *testing.T) { checkAlign(t, open(), at, c.logs, c.first, c.last, c.term) })
		}
	}
}

func checkAlign(t *testing.T, log LogBacking, at *snapshotPointer, logs []*raft.Log, wantFirst, wantLast, wantTerm uint64) {
	if len(logs) > 0 {
		if err := log.StoreLogs(logs); err != nil {
			t.Fatal(err)
		}
	}

	leading := false
	l := newLogStore(&watchedStore{backing: log, timeout: time.Minute, onFailure: func(err error) { t.Error(err) }},
		func() bool { return leading }, func(bool) {})
	for range 2 { // repeat it, as after a crash
		if err := l.alignWithSnapshot(at); err != nil {
			t.Fatal(err)
		}
	}

	first, _ := l.FirstIndex()
	last, _ := l.LastIndex()
	if len(logs) > 0 && wantFirst == 0 {
		if err := l.GetLog(logs[0].Index, &raft.Log{}); !errors.Is(err, raft.ErrLogNotFound) && logs[0].Index != at.Index {
			t.Errorf("an entry that differs is still there: %v", err)
		}
	} else if first != wantFirst || last != wantLast {
		t.Errorf("entries %d to %d, want %d to %d", first, last, wantFirst, wantLast)
	}

	var boundary raft.Log
	if err := l.GetLog(at.Index, &boundary); err != nil || boundary.Term != wantTerm {
		t.Errorf("the boundary's term is %d (%v), want %d", boundary.Term, err, wantTerm)
	}

	leading = true
	if err := l.GetLog(at.Index, &boundary); err == nil && boundary.Type == boundaryType {
		t.Error("a leader was given the boundary for an entry")
	}
}

func TestLogStore_ReportsStoredCommands(t *testing.T) {
	var told []bool
	l := newLogStore(&watchedStore{backing: newFakeLog(), timeout: time.Minute}, func() bool { return false }, func(c bool) {
		told = append(told, c)
	})
	for _, log := range []*raft.Log{
		{Index: 1, Type: raft.LogConfiguration},
		{Index: 2, Type: raft.LogNoop},
		{Index: 3, Type: raft.LogCommand},
	} {
		if err := l.StoreLog(log); err != nil {
			t.Fatal(err)
		}
	}

	if !slices.Equal(told, []bool{false, false, true}) {
		t.Errorf("stored was called with %v, want false twice and then true", told)
	}
}

// If a store allows no gaps, Raft removes all entries after it has installed a snapshot, but still acknowledges the
// entries after it. So the log must keep them.
func TestLogStore_KeepsEntriesAfterInstalledSnapshot(t *testing.T) {
	for name, c := range map[string]struct {
		term        uint64 // term of the log's entries
		length      uint64
		first, last uint64 // after Raft has removed everything
	}{
		"fits and is longer":    {3, 200, 101, 200},
		"differs and is longer": {2, 200, 101, 200},
		"fits and ends there":   {3, 100, 0, 0},
		"is shorter":            {2, 80, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			log := openRaftLog(t, filepath.Join(t.TempDir(), raftName))
			for i := uint64(1); i <= c.length; i++ {
				if err := log.StoreLog(&raft.Log{Index: i, Term: c.term}); err != nil {
					t.Fatal(err)
				}
			}

			l := newLogStore(&watchedStore{backing: log, timeout: time.Minute, onFailure: func(err error) { t.Error(err) }}, func() bool { return false }, func(bool) {})
			if err := l.onSnapshotInstalled(&snapshotPointer{Index: 100, Term: 3}); err != nil {
				t.Fatal(err)
			}

			// Do what Raft does next; see its removeOldLogs.
			if first, last, err := logRange(l); err != nil || last > 0 && l.DeleteRange(first, last) != nil {
				t.Fatal(err)
			}
			if first, last, err := logRange(l); err != nil || first != c.first || last != c.last {
				t.Errorf("entries %d to %d are left, want %d to %d: %v", first, last, c.first, c.last, err)
			}

			// A conflicting entry replaces the rest, this time completely.
			if c.last > 0 {
				if err := l.DeleteRange(101, c.last); err != nil {
					t.Fatal(err)
				}
			}

			if err := l.StoreLogs([]*raft.Log{{Index: 101, Term: 4}, {Index: 102, Term: 4}}); err != nil {
				t.Fatal(err)
			}
			if first, last, err := logRange(l); err != nil || first != 101 || last != 102 {
				t.Errorf("then entries %d to %d: %v", first, last, err)
			}
		})
	}
}

// Raft writes its vote as two records. After a crash in between, the current term must not be stored with a candidate
// that did not get the vote. Otherwise, that candidate would get the vote after the restart, however old its log is.
func TestLogStore_NeverTearsVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type ballot struct {
			node raft.ServerID
			term uint64
		}
		c := newCluster(t, 3, nil)
		var mu sync.Mutex
		votes, between := map[ballot]string{}, 0 // votes that a crash after each write would leave
		for _, n := range c.nodes {
			n.log.onStableWrite = func() {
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
			l := c.awaitLeader(10 * time.Second)
			c.net.isolate(l.id, c.ids, true)
			check.Eventually(t, 20*time.Second, "another leader", func() bool {
				return c.others(l)[0].current().IsLeader() || c.others(l)[1].current().IsLeader()
			})
			c.net.heal()
			c.awaitConvergence(10 * time.Second)
		}

		c.stop()
		mu.Lock()
		defer mu.Unlock()

		if len(votes) < 5 || between == 0 {
			t.Errorf("%d votes, %d looks between the writes: the test does not test", len(votes), between)
		}
	})
}

// After a snapshot, the log must be within both TrailingEntries and TrailingBytes.
func TestCompaction_LimitsTrailingBytes(t *testing.T) {
	const entryBytes = 256<<10 - logOverheadBytes // four for each mark
	for name, c := range map[string]struct {
		trailing, bytes, needed uint64
		wantFirst               uint64
	}{
		"entries bind":                        {10, 100 << 20, 0, 91},
		"bytes bind":                          {90, 4 << 20, 0, 86}, // marks at 1, 5, 9 … 97
		"all is within both":                  {100, 100 << 20, 0, 1},
		"bytes bind, but a receiver needs it": {90, 4 << 20, 40, 40},
		"and more of it than is kept for one": {90, 1 << 20, 40, 98},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLogStore(&watchedStore{backing: newFakeLog(), timeout: time.Minute}, func() bool { return true }, func(bool) {})
			l.trailingEntries = c.trailing
			l.trailingBytes = c.bytes
			l.spareBytes = func() uint64 { return 8 * c.bytes }
			l.oldestRetained = func() uint64 { return c.needed }
			for i := uint64(1); i <= 100; i++ {
				if err := l.StoreLog(&raft.Log{Index: i, Term: 1, Data: make([]byte, entryBytes)}); err != nil {
					t.Fatal(err)
				}
			}

			if err := l.DeleteRange(1, 99); err != nil {
				t.Fatal(err)
			}
			if first, last, err := logRange(l); err != nil || first != c.wantFirst || last != 100 {
				t.Errorf("entries %d to %d are left, want %d to 100: %v", first, last, c.wantFirst, err)
			}
		})
	}
}

// The log keeps more for a responsive follower, and after pruning it keeps nothing else.
func TestCompaction_RetainsEntriesForLaggingFollower(t *testing.T) {
	const entryBytes = 256<<10 - logOverheadBytes
	for name, c := range map[string]struct {
		pruned             bool
		lagging, wantFirst uint64
	}{
		"within the larger limit": {false, 70, 70},
		"beyond it":               {false, 69, 98},
		"pruned":                  {true, 0, 100},
		"pruned, but one lags":    {true, 90, 90},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLogStore(&watchedStore{backing: newFakeLog(), timeout: time.Minute}, func() bool { return true }, func(bool) {})
			l.trailingEntries = 100
			l.trailingBytes = 1 << 20
			l.slowestFollowerIndex = func() uint64 { return c.lagging }
			l.dropTrailing.Store(c.pruned)
			for i := uint64(1); i <= 100; i++ {
				check.NoError(t, l.StoreLog(&raft.Log{Index: i, Term: 1, Data: make([]byte, entryBytes)}))
			}

			check.NoError(t, l.DeleteRange(1, 99))
			if first, _, err := logRange(l); err != nil || first != c.wantFirst {
				t.Errorf("the log begins at %d, want %d: %v", first, c.wantFirst, err)
			}
		})
	}
}

// The log kept for a receiver has a limit, and nothing is kept that a conflict removes.
func TestCompaction_RetainsEntriesForSnapshotReceiver(t *testing.T) {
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
			if first, last, err := logRange(l); err != nil || first != c.wantFirst || last != c.wantLast {
				t.Errorf("entries %d to %d are left, want %d to %d: %v", first, last, c.wantFirst, c.wantLast, err)
			}
			if gone := c.needed > 0 && c.needed < c.wantFirst; gone != (outrun == c.needed && gone) {
				t.Errorf("the log from %d on was needed and begins at %d: %d was reported",
					c.needed, c.wantFirst, outrun)
			}
		})
	}
}

// A voter that was down for long gets a snapshot, and not the entries that the others have pruned.
func TestCompaction_OnDemandLeavesNoOldEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		defer c.stop()

		leader := c.awaitLeader(10 * time.Second)
		down := c.others(leader)[0]
		c.crash(down)
		for i := range 20 {
			check.NoError(t, leader.propose(time.Second, fmt.Sprint("pruned ", i)))
		}

		<-time.After(2 * catchUpIdleMax)
		check.NoError(t, leader.current().CompactLog(t.Context()))
		if first, last, err := logRange(leader.current().logs); err != nil || first != last {
			t.Errorf("the log has the entries %d to %d, want only the last: %v", first, last, err)
		}

		opened := down.stateOpenCount()
		c.restart(down)
		c.awaitConvergence(30 * time.Second)
		if snapshots := down.stateOpenCount() - opened - 1; snapshots != 1 {
			t.Errorf("the voter received %d snapshots, want 1", snapshots)
		}
	})
}

// hashicorp/raft#617: entries are committed while a snapshot is taken or sent. The log must not be truncated before
// followers have them.
func TestCompaction_KeepsEntriesNeededDuringSnapshot(t *testing.T) {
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
		l := c.awaitLeader(10 * time.Second)
		stop := c.proposeInBackground(l)

		// Taking this snapshot lasts long, and many entries are committed meanwhile. Followers that keep up must not
		// need a snapshot.
		before := []int{c.others(l)[0].stateOpenCount(), c.others(l)[1].stateOpenCount()}
		var slept atomic.Bool
		l.fakeState().mu.Lock()
		l.fakeState().onSync = func() { slept.Store(true); <-time.After(4 * time.Second) }
		l.fakeState().mu.Unlock()
		from := l.current().Status().LastIndex
		check.Eventually(t, time.Minute, "a slow snapshot", func() bool {
			return l.current().Status().SnapshotIndex > from && slept.Load()
		})
		l.fakeState().mu.Lock()
		l.fakeState().onSync = nil
		l.fakeState().mu.Unlock()
		if went := l.current().Status().LastIndex - from; went < 400 {
			t.Errorf("only %d entries went by: the test does not test", went)
		}
		for i, o := range c.others(l) {
			if o.stateOpenCount() != before[i] {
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
		opened, at := away.stateOpenCount(), l.current().Status().LastIndex
		c.restart(away)
		check.Eventually(t, time.Minute, "it to catch up", func() bool {
			return away.current().Status().LastIndex+20 > l.current().Status().LastIndex
		})
		if went := l.current().Status().LastIndex - at; went < 300 {
			t.Errorf("only %d entries went by: the test does not test", went)
		}
		if got := away.stateOpenCount() - opened; got < 2 || got > 3 { // one of them at the start
			t.Errorf("it was sent %d snapshots", got-1)
		}
		stop()
		c.awaitConvergence(10 * time.Second)
		c.stop()
	})
}

// logRange returns the first and the last index of a log.
func logRange(log raft.LogStore) (first, last uint64, err error) {
	if first, err = log.FirstIndex(); err == nil {
		last, err = log.LastIndex()
	}
	return first, last, err
}
