package region

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/test/kit/check"
)

// newSlowVerificationCluster returns a cluster in which the verification of a snapshot takes slow milliseconds.
func newSlowVerificationCluster(t *testing.T, slow *atomic.Int64) *cluster {
	t.Helper()
	return newCluster(t, 3, func(_ raft.ServerID, cfg *Config) {
		cfg.SnapshotEntries = 50
		cfg.TrailingEntries = 100
		cfg.SealInterval = 50 * time.Millisecond
		cfg.VerifyState = func(ctx context.Context, dir string, progress fsm.Progress) (uint64, error) {
			progress("ledger", 1, 2)
			select {
			case <-time.After(time.Duration(slow.Load()) * time.Millisecond):
			case <-ctx.Done():
				return 0, ctx.Err()
			}
			return verifyFake(ctx, dir, progress)
		}
	})
}

// While a voter receives and verifies a snapshot, many more entries are committed than the log normally keeps. The
// voter must still catch up with this one snapshot, and not need another one each time.
func TestSnapshotReceiver_CatchesUpWithOneSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := &atomic.Int64{}
		c := newSlowVerificationCluster(t, slow)
		c.start()
		l := c.awaitLeader(10 * time.Second)
		stop := c.proposeInBackground(l)
		away := c.others(l)[0]
		c.crash(away)
		gone := l.current().Status().LastIndex
		check.Eventually(t, time.Minute, "the log to be cut", func() bool {
			return l.current().Status().SnapshotIndex > gone+200
		})

		slow.Store(8_000)
		opened, from := away.stateOpenCount(), l.current().Status().LastIndex
		c.restart(away)
		check.Eventually(t, time.Minute, "the voter to catch up", func() bool {
			return away.current().Status().LastIndex+20 > l.current().Status().LastIndex
		})
		if went := l.current().Status().LastIndex - from; went < 1000 {
			t.Errorf("only %d entries went by: the test does not test", went)
		}
		if got := away.stateOpenCount() - opened - 1; got != 1 {
			t.Errorf("it was sent %d snapshots, want 1", got)
		}
		// The entries that were kept for the voter must be removed after it has caught up.
		check.Eventually(t, 2*catchUpIdleMax, "the log to be short again", func() bool {
			first, err := l.current().logs.FirstIndex()
			return err == nil && first+1000 > l.current().Status().LastIndex
		})
		stop()
		c.awaitConvergence(time.Minute)
		c.stop()
	})
}

// A voter must continue to vote while it verifies a snapshot. Together with another voter, it can elect a leader.
func TestSnapshotReceiver_VotesDuringVerification(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := &atomic.Int64{}
		c := newSlowVerificationCluster(t, slow)
		c.start()
		l := c.awaitLeader(10 * time.Second)
		away, third := c.others(l)[0], c.others(l)[1]
		c.crash(away)
		gone := l.current().Status().LastIndex
		c.proposeUntilSnapshot(l, "while away", gone+200)
		slow.Store(time.Hour.Milliseconds())
		c.restart(away)
		verifying := func() bool { return strings.Contains(away.current().Status().Receiving, "ledger, 1 of 2") }
		check.Eventually(t, time.Minute, "the snapshot to be verified", verifying)

		slow.Store(0) // for later snapshots
		c.crash(l)
		check.Eventually(t, 10*time.Second, "the third voter to be elected", third.current().IsLeader)
		if !verifying() {
			t.Errorf("the voter had ended to verify the snapshot, and says %q: the test does not test",
				away.current().Status().Receiving)
		}
		// The new leader sends its own snapshot, which cancels the old leader's.
		check.Eventually(t, time.Minute, "the voter to catch up", func() bool {
			return slices.Equal(away.fakeState().entries(), third.fakeState().entries())
		})
		if s := away.current().Status(); s.Receiving != "" {
			t.Errorf("after it caught up, its status says: %s", s.Receiving)
		}
		c.restart(l)
		c.awaitConvergence(time.Minute)
		c.stop()
	})
}

func TestSnapshotReceiver_RejectsDamagedStream(t *testing.T) {
	stream, index, _ := newSnapshotStream(t)
	poisoned := newSnapshotRig(t, t.TempDir(), "poison")
	if err := errors.Join(poisoned.open(), poisoned.persist()); err != nil {
		t.Fatal(err)
	}

	flipped := slices.Clone(stream)
	flipped[len(flipped)-40] ^= 1
	for name, bad := range map[string][]byte{
		"short":           stream[:len(stream)-1],
		"half":            stream[:len(stream)/2],
		"long":            append(slices.Clone(stream), 0),
		"bit flipped":     flipped,
		"not a snapshot":  []byte("GET / HTTP/1.1\r\n\r\n                                  "),
		"wrong state":     poisoned.readStream(),
		"nothing of it":   nil,
		"no files":        stream[:streamHeaderBytes],
		"claims too much": append([]byte(streamMagic), append([]byte{0, 0, 0, 0, 0, 0, 1, 0}, stream[streamHeaderBytes:]...)...),
	} {
		t.Run(name, func(t *testing.T) {
			l := newSnapshotRig(t, t.TempDir(), "a", "b")
			if err := l.open(); err != nil {
				t.Fatal(err)
			}
			if err := l.receiveAndSwap(index, bad); err == nil {
				t.Error("it was taken")
			}
			if left, err := os.ReadDir(l.snaps.dir); err != nil || len(left) > 0 {
				t.Errorf("it left %v (%v)", left, err)
			}
		})
	}
}

func TestSnapshotStore_KeepsStateAfterRejectedTransfer(t *testing.T) {
	stream, index, _ := newSnapshotStream(t)
	for want, prepare := range map[string]func(*snapshotStore){
		"a leader in term 2 is already sending": func(s *snapshotStore) { s.receiving = &snapshotReceiver{term: 2} },
		"snapshot claims index 5 but has index 4": func(s *snapshotStore) {
			s.verify = func(context.Context, string, fsm.Progress) (uint64, error) { return 4, nil }
		},
		"read the free space": func(s *snapshotStore) {
			s.freeSpace = func(dir string) (DiskSpace, error) { return FreeSpace(filepath.Join(dir, "missing")) }
		},
		"no such file or directory": func(s *snapshotStore) { check.NoError(t, os.Remove(s.dir)) },
	} {
		l := newSnapshotRig(t, t.TempDir(), "a", "b")
		check.NoError(t, l.open(), l.state.Sync())
		prepare(l.snaps)
		wantErrorText(t, l.receiveAndSwap(index, stream), want)

		l.restart()
		if got := l.state.entries(); !slices.Equal(got, []string{"a", "b"}) {
			t.Errorf("%s: the ledger is %q, want the old one", want, got)
		}
	}
}
