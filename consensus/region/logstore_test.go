package region

import (
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestStoreCallsHaveALimit(t *testing.T) {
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

func TestStoreErrorsEndRaftsGoroutineInsteadOfPanic(t *testing.T) {
	broken := errors.New("input/output error")
	for name, call := range map[string]func(*logStore){
		"the term": func(l *logStore) { _ = l.SetUint64([]byte(currentTermKey), 3) },
		"a read":   func(l *logStore) { _ = l.GetLog(9, &raft.Log{}) },
	} {
		t.Run(name, func(t *testing.T) {
			var reported error
			log := &brokenReads{fakeLog: newFakeLog(), err: broken}
			log.fakeLog.err = broken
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

type brokenReads struct {
	*fakeLog
	err error
}

func (b *brokenReads) GetLog(uint64, *raft.Log) error { return b.err }

func TestAlign(t *testing.T) {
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

func TestStoredTellsOfCommands(t *testing.T) {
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
