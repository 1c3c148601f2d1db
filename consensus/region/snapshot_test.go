package region

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
)

func TestSnapshot_CatchesUpFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, withSmallSnapshots)
		c.start()
		l := c.awaitLeader(10 * time.Second)
		behind := c.others(l)[0]
		last := behind.current().Status().LastIndex
		c.crash(behind)
		c.proposeUntilSnapshot(l, "while away", last+30)
		opened := behind.stateOpenCount()
		c.restart(behind)
		c.awaitLeader(10 * time.Second)
		c.awaitConvergence(20 * time.Second)
		if behind.stateOpenCount() < opened+2 {
			t.Errorf("the state was opened %d times: no snapshot was received", behind.stateOpenCount()-opened)
		}
		if s := behind.current().Status(); s.SnapshotIndex == 0 {
			t.Error("it has no snapshot pointer")
		}

		c.crash(behind)
		c.restart(behind)
		c.awaitLeader(10 * time.Second)
		c.awaitConvergence(20 * time.Second)

		// The leader may be sending the snapshot again, because the crash interrupted the response.
		for _, n := range c.nodes {
			check.Eventually(t, 10*time.Second, "the pointer alone in the snapshot directory of "+string(n.id), func() bool {
				left, err := os.ReadDir(filepath.Join(n.dataDir, snapshotsName))
				return err == nil && len(left) == 1 && left[0].Name() == pointerName
			})
		}

		c.stop()
	})
}

// hashicorp/raft#697: a follower needs a snapshot, but its log differs from it. Without the boundary in logstore.go,
// the leader would send the snapshot forever. With raft-wal, the log also needs other changes: see logStore.
func TestSnapshot_CatchesUpDivergedFollowerWithoutLivelock(t *testing.T) {
	for name, onDisk := range logStoreKinds {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runDivergedFollower(t, onDisk) })
		})
	}
}

// logStoreKinds is for tests whose result depends on whether Raft's log store allows gaps. The one in memory does.
var logStoreKinds = map[string]bool{"in memory": false, "on disk": true}

func runDivergedFollower(t *testing.T, onDisk bool) {
	c := newCluster(t, 3, func(id raft.ServerID, cfg *Config) {
		withSmallSnapshots(id, cfg)
		if onDisk {
			cfg.OpenLog = nil
		}
	})

	c.net.resets = true // otherwise, data sent before the end of the cut would correct the follower
	c.start()
	old := c.awaitLeader(10 * time.Second)
	first := old.current().Status().LastIndex
	c.net.isolate(old.id, c.ids, true)

	// The isolated leader gets entries that are never committed. There are more of them than the next snapshot covers.
	for i := range 200 {
		go func() { _ = old.propose(5*time.Second, fmt.Sprintf("never committed %d", i)) }()
		<-time.After(2 * time.Millisecond)
	}

	own := old.current().Status().LastIndex
	l := c.awaitLeader(10 * time.Second)
	c.proposeUntilSnapshot(l, "committed", first+25)
	at := l.current().Status().SnapshotIndex
	if own <= at {
		t.Fatalf("the isolated leader's log goes to %d, the snapshot to %d: the test does not test", own, at)
	}

	opened := old.stateOpenCount()
	c.net.heal()
	entries := c.awaitConvergence(30 * time.Second)
	if slices.ContainsFunc(entries, func(e string) bool { return strings.HasPrefix(e, "never") }) {
		t.Error("an entry that was never committed is in the ledger")
	}
	if old.stateOpenCount() == opened {
		t.Errorf("it received no snapshot (its own log went to %d, the snapshot to %d): the test does not test",
			own, at)
	}

	for i := range 10 {
		if err := l.propose(time.Second, fmt.Sprintf("after %d", i)); err != nil {
			t.Fatal(err)
		}
	}

	c.awaitConvergence(5 * time.Second)
	<-time.After(3 * time.Second)
	if got := old.stateOpenCount() - opened; got > 2 {
		t.Errorf("it was sent the snapshot %d times", got)
	}

	// Its log now has a gap, which its snapshot pointer must cover at the next start.
	check.NoError(t, old.current().Close())
	c.restart(old)
	check.NoError(t, l.propose(time.Second, "after the restart"))
	c.awaitConvergence(20 * time.Second)
	c.stop()
}

func TestSnapshot_PersistSurvivesCrashAtEachStep(t *testing.T) {
	check.E2E(t)

	crashed := 0
	for stop := 1; ; stop++ {
		l := newSnapshotRig(t, t.TempDir(), "a", "b")
		if err := errors.Join(l.open(), l.persist()); err != nil {
			t.Fatal(err)
		}

		l.applyEntry("c")
		l.steps, l.crashAtStep = nil, stop
		err := l.persist()
		if err == nil {
			if l.steps[0] != "sync the state" || !strings.HasPrefix(l.steps[1], "write pointer") {
				t.Errorf("steps %q: the state must be durable before the pointer is written", l.steps)
			}
			break
		}

		crashed++
		l.restart()
		if p := l.snaps.latest(); p.Applied > l.state.s.Index || p.Index < 2 {
			t.Errorf("crash at step %d: pointer %+v, state at %d", stop, p, l.state.s.Index)
		}
	}

	if crashed < 4 {
		t.Errorf("%d crashes: the test does not test", crashed)
	}
}

// Raft takes a snapshot in two steps, Snapshot and Persist, and may install a received one in between. The pointer must
// not go back to an index before the gap that this leaves in the log.
func TestSnapshot_LocalDoesNotUndoReceived(t *testing.T) {
	stream, receivedIndex, _ := newSnapshotStream(t)
	l := newSnapshotRig(t, t.TempDir(), "a", "b")
	check.NoError(t, l.open(), l.persist())
	r := l.newReplica()
	localIndex := r.appliedIndex.Load()

	local, err := r.Snapshot()
	check.NoError(t, err)
	check.NoError(t, l.receiveAndRestore(r, receivedIndex, stream))
	wantErrorText(t, local.Persist(l.createSink(localIndex)), "a newer snapshot was received")

	l.restart()
	if got := l.snaps.latestIndex(); got != receivedIndex {
		t.Errorf("after a restart, the pointer is at %d, want %d", got, receivedIndex)
	}
}

// A replication that belongs to an ended leadership opens a snapshot for a dead voter, while this node installs a
// received one.
func TestSnapshot_OpenDoesNotDeadlockWithRestore(t *testing.T) {
	check.E2E(t)

	stream, index, _ := newSnapshotStream(t)
	l := newSnapshotRig(t, t.TempDir(), "a", "b")
	if err := errors.Join(l.open(), l.persist()); err != nil {
		t.Fatal(err)
	}

	r := l.newReplica()
	l.snaps.copyState = r.copyState

	// This is called for the received state, while the replica's lock is held.
	opened := make(chan struct{})
	r.openState = func() (StateMachine, error) {
		go func() {
			defer close(opened)
			if _, c, err := l.snaps.Open("any"); err == nil {
				_ = c.Close()
			}
		}()
		<-time.After(50 * time.Millisecond) // until Open has taken the locks that it can get
		return openFake(l.snaps.stateDir)
	}

	done := make(chan error, 1)
	go func() { done <- l.receiveAndRestore(r, index, stream) }()
	select {
	case err := <-done:
		if err != nil {
			t.Fatal(err)
		}
		<-opened
	case <-time.After(check.Patience):
		t.Fatal("Open and Restore wait for each other")
	}
}

// Raft truncates its log in one goroutine, and sends snapshots in others. This test is for the race detector.
func TestOutgoingSnapshot_RetainsLogConcurrently(t *testing.T) {
	const index = 7
	s := &snapshotStore{dir: t.TempDir(), current: &snapshotPointer{Index: index}}

	var running sync.WaitGroup
	for range outgoingMax {
		running.Go(func() {
			if _, _, err := s.reserveOutgoing("latest"); err != nil {
				t.Error(err)
			}
		})
		running.Go(func() {
			if first := s.oldestOutgoingIndex(); first != 0 && first != index {
				t.Errorf("the receivers need Raft entry %d, want none or %d", first, index)
			}
		})
	}
	running.Wait()

	if first := s.oldestOutgoingIndex(); first != index {
		t.Errorf("with all snapshots reserved, the receivers need Raft entry %d, want %d", first, index)
	}
}

// TestOutgoingSnapshot_SurvivesPackingAndPruning sends a store with packed and cut files. While the snapshot is on its
// way, the sender packs and then deletes every one of them.
func TestOutgoingSnapshot_SurvivesPackingAndPruning(t *testing.T) {
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	files := func(dir, pattern string) []string {
		list, err := filepath.Glob(filepath.Join(dir, pattern))
		must(err)
		return list
	}

	series := store.Series{Prefix: 'E'}
	options := pebblestore.Options{Series: []store.Series{series}}
	value := func(n uint64) []byte { return bytes.Repeat(fmt.Appendf(nil, "%10d", n), 200) }
	from, to := t.TempDir(), t.TempDir()
	sender, err := pebblestore.Open(from, options)
	must(err)
	grow := func(begin, first, end uint64) {
		var writes []store.Write
		for n := begin; n < end; n++ {
			writes = append(writes, store.Write{Key: series.AppendKey(nil, n), Value: value(n)})
		}
		must(sender.Commit(writes), sender.Tidy(t.Context()))
		must(sender.Commit([]store.Write{{Key: series.AppendKey(nil, first), Cut: true}}), sender.Tidy(t.Context()))
	}

	grow(0, 300, 1000)
	sent := files(from, "*values*")
	snaps := &snapshotStore{dir: t.TempDir(), current: &snapshotPointer{}, openCopied: openPlainFile}
	snaps.copyState = func(dir string) (uint64, error) { return 0, sender.Checkpoint(dir) }
	_, body, err := snaps.Open("newest")
	must(err)

	meanwhile := readerFunc(func([]byte) (int, error) {
		grow(1000, 1700, 2000)
		return 0, io.EOF
	})
	_, err = unpack(io.MultiReader(io.LimitReader(body, 100), meanwhile, body), to, &disk{}, 1<<30)
	must(err)
	if left := files(snaps.dir, "*"); len(left) > 0 {
		t.Errorf("after the last byte, the sender still has %v", left)
	}
	if slices.Contains(sent, files(from, "*values*")[0]) || len(files(to, "*.packed")) == 0 {
		t.Fatal("the sender has deleted nothing, or sent no packed file: the test tested nothing")
	}

	receiver, err := pebblestore.Open(to, options)
	must(err)
	for n := range uint64(1000) {
		got, err := receiver.Get(series.AppendKey(nil, n))
		if pruned := errors.Is(err, merkle.ErrPruned); pruned != (n < 300) || (!pruned && !bytes.Equal(got, value(n))) {
			t.Fatalf("record %d arrived as %.20q, %v; want all from 300 on", n, got, err)
		}
	}
	must(body.Close(), sender.Close(), receiver.Close())
}

// A snapshot of a hundred times as many entries must need the same steps and nearly the same bytes, and copy nothing.
func TestSnapshot_CostIsIndependentOfStateSize(t *testing.T) {
	const few, many = 10, 1000
	l := newSnapshotRig(t, t.TempDir())
	if err := l.open(); err != nil {
		t.Fatal(err)
	}

	var steps []string
	var bytes []int64
	for _, entries := range []int{few, many} {
		for len(l.state.s.Entries) < entries {
			l.applyEntry(fmt.Sprintf("entry %d of some length, so that it would show", len(l.state.s.Entries)))
		}

		l.steps = nil
		if err := l.persist(); err != nil {
			t.Fatal(err)
		}
		if steps == nil {
			steps = l.steps
		}
		if !slices.Equal(l.steps, steps) {
			t.Errorf("steps %q with %d entries, %q with %d", steps, few, l.steps, entries)
		}

		files, err := os.ReadDir(l.snaps.dir)
		if err != nil || len(files) != 1 {
			t.Fatalf("%v in the snapshot directory, %v", files, err)
		}

		size, err := dirSize(l.snaps.dir)
		if err != nil {
			t.Fatal(err)
		}
		bytes = append(bytes, size)
	}

	if l.state.copies != 0 || len(steps) < 4 || bytes[1] > bytes[0]+16 {
		t.Errorf("%d copies; %d bytes with %d entries, %d with %d; steps %q",
			l.state.copies, bytes[0], few, bytes[1], many, steps)
	}
}

// A follower that is far behind gets a snapshot while proofs are committed and the voters change: one is added,
// promoted, and another is removed. The follower must then know the current voters.
func TestSnapshot_DuringMembershipChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := 500 * time.Millisecond // duration of a snapshot's verification
		c := newCluster(t, 5, func(id raft.ServerID, cfg *Config) {
			withSmallSnapshots(id, cfg)
			cfg.TrailingEntries = 40
			cfg.VerifyState = func(ctx context.Context, dir string, progress fsm.Progress) (uint64, error) {
				<-time.After(slow)
				return verifyFake(ctx, dir, progress)
			}
		})
		c.start()
		l := c.awaitLeader(10 * time.Second)
		behind, removed := c.others(l)[0], c.others(l)[1]
		gone := l.current().Status().LastIndex
		c.crash(behind)
		c.proposeUntilSnapshot(l, "while away", gone+100)
		stop := c.proposeInBackground(l)

		opened, from := behind.stateOpenCount(), l.current().Status().LastIndex
		c.restart(behind)
		added := c.newNode("node-6")
		voters := slices.Clone(c.ids)
		c.nodes[added.id] = added
		if err := c.newRegion(added).StartAsAdded(context.Background(), voters); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		r := l.current()
		check.NoError(t, r.AddNonvoter(ctx, added.id))
		check.Eventually(t, time.Minute, "the promotion", func() bool { return r.AddVoter(ctx, added.id) == nil })
		check.NoError(t, r.RemoveServer(ctx, removed.id))
		c.ids = append(c.ids, added.id)
		check.Eventually(t, time.Minute, "both to catch up", func() bool {
			last := l.current().Status().LastIndex
			return behind.current().Status().LastIndex+20 > last && added.current().Status().LastIndex+20 > last
		})
		stop()
		if went := l.current().Status().LastIndex - from; went < 100 {
			t.Errorf("only %d entries went by: the test does not test", went)
		}
		if behind.stateOpenCount() < opened+2 || added.stateOpenCount() < 2 {
			t.Errorf("%s opened %d states, %s %d: no snapshot was received",
				behind.id, behind.stateOpenCount()-opened, added.id, added.stateOpenCount())
		}
		if err := removed.current().Close(); err != nil {
			t.Error(err)
		}
		c.ids = slices.DeleteFunc(c.ids, func(id raft.ServerID) bool { return id == removed.id })
		delete(c.nodes, removed.id)
		c.awaitConvergence(20 * time.Second)
		for _, n := range []*node{behind, added} {
			var votes []raft.ServerID
			for _, s := range n.current().Configuration().Servers {
				if s.Suffrage == raft.Voter {
					votes = append(votes, s.ID)
				}
			}

			slices.Sort(votes)
			if want := slices.Sorted(slices.Values(c.ids)); !slices.Equal(votes, want) {
				t.Errorf("%s knows the voters %v, they are %v", n.id, votes, want)
			}
			if there, _ := exists(filepath.Join(n.dataDir, snapshotsName, pointerName)); !there {
				t.Errorf("%s has no snapshot", n.id)
			}
		}
		// The follower that caught up must count: without two of the others, there is only a majority with it.
		var away []*node
		for _, n := range c.others(l) {
			if n != behind && n != added {
				away = append(away, n)
			}
		}
		for _, n := range away {
			c.crash(n)
		}
		if err := l.propose(5*time.Second, "by those that were brought up"); err != nil {
			t.Error(err)
		}
		for _, n := range away {
			c.restart(n)
		}
		c.awaitConvergence(20 * time.Second)
		c.stop()
	})
}

// A few large entries must cause a snapshot like many small ones, and the log must stay within its limit of bytes.
func TestSnapshot_IsTriggeredByLogBytes(t *testing.T) {
	check.E2E(t)

	synctest.Test(t, func(t *testing.T) {
		const snapshotBytes, trailingBytes = 4 << 20, 2 << 20
		c := newCluster(t, 3, func(_ raft.ServerID, cfg *Config) {
			cfg.SnapshotBytes, cfg.TrailingBytes = snapshotBytes, trailingBytes
		})
		c.start()
		l := c.awaitLeader(10 * time.Second)
		text := strings.Repeat("x", 40<<10)
		for i := range 500 { // 20 MB
			if err := l.propose(5*time.Second, fmt.Sprint(i, text)); err != nil {
				t.Fatal(err)
			}
		}

		c.awaitConvergence(10 * time.Second)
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

func TestSnapshotStore_RejectsInvalidSnapshots(t *testing.T) {
	l := newSnapshotRig(t, t.TempDir(), "a", "b")
	check.NoError(t, l.open())

	wantErrorText(t, errorOf(l.snaps.Create(2, 1, 1, raft.Configuration{}, 1, nil)), "unknown snapshot version 2")
	check.ErrorIs(t, l.createSink(2).persist(2, func() error { return errCrash }), errCrash)
	wantErrorText(t, l.createSink(2).persist(3, l.state.Sync), "refers to the state at 3")
	wantErrorText(t, errorOf(l.createSink(2).Write(make([]byte, snapshotNameBytesMax+1))), "is too long")
	wantErrorText(t, l.createSink(2).Close(), "not found")
	wantErrorText(t, l.snaps.swapState("unknown"), "not found")

	// None of those has become the latest snapshot.
	_, _, err := l.snaps.Open("any")
	wantErrorText(t, err, "not found")
}

func TestSnapshotStore_LimitsWhatItSends(t *testing.T) {
	l := newSnapshotRig(t, t.TempDir(), "a", "b")
	check.NoError(t, l.open(), l.persist())

	l.state.s.Index--
	_, _, err := l.snaps.Open("any")
	check.ErrorIs(t, err, errBehindSnapshot)
	l.state.s.Index++

	for range outgoingMax {
		_, stream, err := l.snaps.Open("any")
		check.NoError(t, err)
		t.Cleanup(func() { check.NoError(t, stream.Close()) })
	}
	_, _, err = l.snaps.Open("any")
	wantErrorText(t, err, "are already being sent")
}
