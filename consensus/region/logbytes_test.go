package region

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

// After a snapshot, the log must be within both TrailingEntries and TrailingBytes.
func TestLogIsCutByBytes(t *testing.T) {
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
			if first, last, err := span(l); err != nil || first != c.wantFirst || last != 100 {
				t.Errorf("entries %d to %d are left, want %d to 100: %v", first, last, c.wantFirst, err)
			}
		})
	}
}

// The log keeps more for a follower in reach, and after pruning it keeps nothing else.
func TestLogKeptForAFollowerThatLags(t *testing.T) {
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
			l.slowestFollower = func() uint64 { return c.lagging }
			l.noTrailing.Store(c.pruned)
			for i := uint64(1); i <= 100; i++ {
				check.NoError(t, l.StoreLog(&raft.Log{Index: i, Term: 1, Data: make([]byte, entryBytes)}))
			}

			check.NoError(t, l.DeleteRange(1, 99))
			if first, _, err := span(l); err != nil || first != c.wantFirst {
				t.Errorf("the log begins at %d, want %d: %v", first, c.wantFirst, err)
			}
		})
	}
}

// A voter that was down for long gets a snapshot, and not the entries that the others have pruned.
func TestCutLogLeavesNoOldEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		defer c.stop()

		leader := c.leader(10 * time.Second)
		down := c.others(leader)[0]
		c.crash(down)
		for i := range 20 {
			check.NoError(t, leader.propose(time.Second, fmt.Sprint("pruned ", i)))
		}

		<-time.After(2 * catchUpIdleMax)
		check.NoError(t, leader.current().CutLog(t.Context()))
		if first, last, err := span(leader.current().logs); err != nil || first != last {
			t.Errorf("the log has the entries %d to %d, want only the last: %v", first, last, err)
		}

		opened := down.opens()
		c.restart(down)
		c.agree(30 * time.Second)
		if snapshots := down.opens() - opened - 1; snapshots != 1 {
			t.Errorf("the voter received %d snapshots, want 1", snapshots)
		}
	})
}

// A few large entries must cause a snapshot like many small ones, and the log must stay within its limit of bytes.
func TestLargeEntriesMakeASnapshotDue(t *testing.T) {
	check.E2E(t)

	synctest.Test(t, func(t *testing.T) {
		const snapshotBytes, trailingBytes = 4 << 20, 2 << 20
		c := newCluster(t, 3, func(_ raft.ServerID, cfg *Config) {
			cfg.SnapshotBytes, cfg.TrailingBytes = snapshotBytes, trailingBytes
		})
		c.start()
		l := c.leader(10 * time.Second)
		text := strings.Repeat("x", 40<<10)
		for i := range 500 { // 20 MB
			if err := l.propose(5*time.Second, fmt.Sprint(i, text)); err != nil {
				t.Fatal(err)
			}
		}

		c.agree(10 * time.Second)
		for _, n := range c.nodes {
			check.Eventually(t, 10*time.Second, "snapshots at "+string(n.id), func() bool {
				return n.current().Status().SnapshotIndex > 100
			})
			first, err1 := n.log.FirstIndex()
			last, err2 := n.log.LastIndex()
			if err := errors.Join(err1, err2); err != nil {
				t.Fatal(err)
			}

			bytes := 0
			for i := first; i <= last; i++ {
				var log raft.Log
				if err := n.log.GetLog(i, &log); err != nil {
					t.Fatal(err)
				}
				bytes += len(log.Data)
			}

			if bytes > snapshotBytes+trailingBytes+2*sizeMarkBytes {
				t.Errorf("the log of %s takes %d bytes, entries %d to %d", n.id, bytes, first, last)
			}
		}

		c.stop()
	})
}
