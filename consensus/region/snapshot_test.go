package region

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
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
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/test/kit/check"
)

// smallSnapshots makes snapshots frequent, and the log after them short.
func smallSnapshots(_ raft.ServerID, cfg *Config) {
	cfg.SnapshotEntries = 20
	cfg.TrailingEntries = 5
	cfg.SealInterval = 100 * time.Millisecond
}

// fill commits single proofs until a node has taken a snapshot beyond an index.
func (c *cluster) fill(n *node, name string, beyond uint64) {
	c.t.Helper()
	for i := 0; n.current().Status().SnapshotIndex <= beyond; i++ {
		if i > 1000 {
			c.t.Fatalf("no snapshot after %d proofs", i)
		}
		if err := n.propose(time.Second, fmt.Sprintf("%s %d", name, i)); err != nil {
			c.t.Fatal(err)
		}
		<-time.After(10 * time.Millisecond)
	}
}

func TestSnapshotBringsAFollowerUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, smallSnapshots)
		c.start()
		l := c.leader(10 * time.Second)
		behind := c.others(l)[0]
		last := behind.current().Status().LastIndex
		c.crash(behind)
		c.fill(l, "while away", last+30)
		opened := behind.opens()
		c.restart(behind)
		c.leader(10 * time.Second)
		c.agree(20 * time.Second)
		if behind.opens() < opened+2 {
			t.Errorf("the state was opened %d times: no snapshot was received", behind.opens()-opened)
		}
		if s := behind.current().Status(); s.SnapshotIndex == 0 {
			t.Error("it has no snapshot pointer")
		}

		c.crash(behind)
		c.restart(behind)
		c.leader(10 * time.Second)
		c.agree(20 * time.Second)

		// The leader may be sending the snapshot again, because the crash interrupted the answer.
		for _, n := range c.nodes {
			check.Eventually(t, 10*time.Second, "the pointer alone in the snapshot directory of "+string(n.id), func() bool {
				left, err := os.ReadDir(filepath.Join(n.home, snapshotsName))
				return err == nil && len(left) == 1 && left[0].Name() == pointerName
			})
		}

		c.stop()
	})
}

// hashicorp/raft #697: a follower needs a snapshot, but its log differs from it. Without the boundary in logstore.go,
// the leader would send the snapshot forever. With raft-wal, the log also needs other changes: see logStore.
func TestDivergedFollowerIsBroughtUpOnce(t *testing.T) {
	for name, onDisk := range logPlaces {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { divergedFollower(t, onDisk) })
		})
	}
}

// logPlaces is for tests whose result depends on whether Raft's log store allows gaps. The one in memory does.
var logPlaces = map[string]bool{"in memory": false, "on disk": true}

func divergedFollower(t *testing.T, onDisk bool) {
	c := newCluster(t, 3, func(id raft.ServerID, cfg *Config) {
		smallSnapshots(id, cfg)
		if onDisk {
			cfg.OpenLog = nil
		}
	})

	c.net.resets = true // otherwise, data sent before the end of the cut would correct the follower
	c.start()
	old := c.leader(10 * time.Second)
	first := old.current().Status().LastIndex
	c.net.isolate(old.id, c.ids, true)

	// The isolated leader gets entries that are never committed. There are more of them than the next snapshot covers.
	for i := range 200 {
		go func() { _ = old.propose(5*time.Second, fmt.Sprintf("never committed %d", i)) }()
		<-time.After(2 * time.Millisecond)
	}

	own := old.current().Status().LastIndex
	l := c.leader(10 * time.Second)
	c.fill(l, "committed", first+25)
	at := l.current().Status().SnapshotIndex
	if own <= at {
		t.Fatalf("the isolated leader's log goes to %d, the snapshot to %d: the test does not test", own, at)
	}

	opened := old.opens()
	c.net.heal()
	entries := c.agree(30 * time.Second)
	if slices.ContainsFunc(entries, func(e string) bool { return strings.HasPrefix(e, "never") }) {
		t.Error("an entry that was never committed is in the ledger")
	}
	if old.opens() == opened {
		t.Errorf("it received no snapshot (its own log went to %d, the snapshot to %d): the test does not test",
			own, at)
	}

	for i := range 10 {
		if err := l.propose(time.Second, fmt.Sprintf("after %d", i)); err != nil {
			t.Fatal(err)
		}
	}

	c.agree(5 * time.Second)
	<-time.After(3 * time.Second)
	if got := old.opens() - opened; got > 2 {
		t.Errorf("it was sent the snapshot %d times", got)
	}
	c.stop()
}

// lab is a snapshot store with a fake state, without Raft.
type lab struct {
	t     *testing.T
	home  string
	snaps *snapshotStore
	state *fakeState
	steps []string
	stop  int // number of the step that fails; 0 for none
}

var errCrash = errors.New("crashed by the test")

func newLab(t *testing.T, home string, entries ...string) *lab {
	t.Helper()
	l := &lab{t: t, home: home}
	state, err := openFake(filepath.Join(home, stateName))
	if err != nil {
		t.Fatal(err)
	}

	l.state = state
	for _, e := range entries {
		l.add(e)
	}
	return l
}

func (l *lab) add(e string) {
	l.state.s.Index++
	l.state.s.Term = 1
	l.state.s.Entries = append(l.state.s.Entries, []byte(e))
}

// open does the same as a start.
func (l *lab) open() error {
	l.snaps = &snapshotStore{
		dir:       filepath.Join(l.home, snapshotsName),
		stateDir:  filepath.Join(l.home, stateName),
		verify:    verifyFake,
		logger:    slog.New(slog.DiscardHandler),
		freeSpace: func(string) (DiskSpace, error) { return DiskSpace{1 << 40, 1 << 20}, nil },
		disk: &disk{hook: func(step string) error {
			l.steps = append(l.steps, step)
			if l.stop > 0 && len(l.steps) >= l.stop {
				return errCrash
			}
			return nil
		}},
	}

	l.snaps.copyState = func(dir string) (uint64, error) { return l.state.s.Index, l.state.Checkpoint(dir) }
	if err := openSnapshots(l.snaps); err != nil {
		return err
	}

	state, err := openFake(filepath.Join(l.home, stateName))
	if err != nil {
		return err
	}
	if l.state == nil {
		l.state = state
	}
	return nil
}

// restart drops everything that is only in memory, and opens the lab again.
func (l *lab) restart() {
	l.t.Helper()
	l.state = nil
	l.stop = 0
	l.steps = nil
	if err := l.open(); err != nil {
		l.t.Fatalf("start after the crash: %v", err)
	}
	if p := l.snaps.latest(); p != nil && l.state.s.Index < p.Applied {
		l.t.Fatalf("start after the crash: state at %d, pointer at %d", l.state.s.Index, p.Applied)
	}

	names, err := os.ReadDir(l.snaps.dir)
	if err != nil {
		l.t.Fatal(err)
	}

	for _, n := range names {
		if n.Name() != pointerName {
			l.t.Errorf("start after the crash leaves %s", n.Name())
		}
	}
}

func (l *lab) create(index uint64) *snapshotSink {
	s, err := l.snaps.Create(1, index, 1, raft.Configuration{Servers: []raft.Server{{ID: "node-1", Address: "node-1"}}}, 1, nil)
	if err != nil {
		l.t.Fatal(err)
	}
	return s.(*snapshotSink)
}

// persist takes a snapshot of the lab's state.
func (l *lab) persist() error {
	s := l.create(l.state.s.Index)
	if err := s.persist(l.state.s.Index, l.state.Sync); err != nil {
		return err
	}
	return s.Close()
}

// stream returns the lab's state as a snapshot stream.
func (l *lab) stream() []byte {
	l.t.Helper()
	meta, r, err := l.snaps.Open("any")
	if err != nil {
		l.t.Fatal(err)
	}

	b, err := io.ReadAll(r)
	if err = errors.Join(err, r.Close()); err != nil {
		l.t.Fatal(err)
	}
	if int64(len(b)) != meta.Size {
		l.t.Fatalf("a stream of %d bytes announced as %d", len(b), meta.Size)
	}
	return b
}

// receive receives a snapshot and installs it.
func (l *lab) receive(index uint64, stream []byte) error {
	return l.take(index, stream, l.snaps.swapState)
}

// take receives a snapshot like the transport and passes it to Raft's sink. It calls install with the snapshot's ID.
func (l *lab) take(index uint64, stream []byte, install func(id string) error) error {
	servers := raft.Configuration{Servers: []raft.Server{{ID: "node-1", Address: "node-1"}}}
	name, release, err := l.snaps.receive(context.Background(), "node-1", &raft.InstallSnapshotRequest{
		Term: 1, LastLogIndex: index, LastLogTerm: 1,
		Configuration: raft.EncodeConfiguration(servers), ConfigurationIndex: 1, Size: int64(len(stream)),
	}, bytes.NewReader(stream))
	if err != nil {
		return err
	}
	defer release()

	s := l.create(index)
	if _, err := s.Write([]byte(name)); err != nil {
		return err
	}
	if err := s.Close(); err != nil {
		return err
	}
	return install(s.ID())
}

func sender(t *testing.T) (stream []byte, index uint64, entries []string) {
	t.Helper()
	l := newLab(t, t.TempDir(), "a", "b", "c", "d", "e")
	if err := errors.Join(l.open(), l.persist()); err != nil {
		t.Fatal(err)
	}
	index = l.state.s.Index
	l.add("f") // now the state is newer than the pointer
	return l.stream(), index, l.state.entries()
}

// Each step of receiving and installing a snapshot is interrupted once. The next start must find the complete old or
// new state, with the matching pointer.
func TestCrashWhileReceiving(t *testing.T) {
	check.E2E(t)

	stream, index, sent := sender(t)
	crashed := 0
	before := 0
	after := 0
	for stop := 1; ; stop++ {
		home := t.TempDir()
		l := newLab(t, home, "a", "b")
		if err := errors.Join(l.open(), l.persist()); err != nil {
			t.Fatal(err)
		}

		first := *l.snaps.latest()
		own := l.state.entries()
		l.steps, l.stop = nil, stop
		err := l.receive(index, stream)
		at := strings.Join(l.steps, ", ")
		if err == nil {
			t.Logf("%d steps: %s", len(l.steps), at)
			break
		}
		if !errors.Is(err, errCrash) {
			t.Fatalf("step %d: %v", stop, err)
		}

		crashed++
		l.restart()
		switch got, p := l.state.entries(), l.snaps.latest(); {
		case slices.Equal(got, own) && p.Index == first.Index:
			before++
			if after > 0 {
				t.Errorf("crash at %s: the old state is back", at)
			}
		case slices.Equal(got, sent) && p.Index == index:
			after++
		default:
			t.Errorf("crash at %s: entries %q, pointer %+v", at, got, p)
		}

		// Afterward, the snapshot can be received as usual.
		if err := l.receive(index, stream); err != nil {
			t.Errorf("crash at %s: receive again: %v", at, err)
		}
	}

	if crashed < 15 || before == 0 || after == 0 {
		t.Errorf("%d crashes led to %d old and %d new states: the test does not test", crashed, before, after)
	}
}

// The same for a crash during a start that completes an interrupted installation.
func TestCrashWhileFinishingASwap(t *testing.T) {
	check.E2E(t)

	stream, index, sent := sender(t)
	crashed := 0
	for first := 1; ; first++ {
		for second := 1; ; second++ {
			l := newLab(t, t.TempDir(), "a", "b")
			if err := errors.Join(l.open(), l.persist()); err != nil {
				t.Fatal(err)
			}

			l.steps, l.stop = nil, first
			if l.receive(index, stream) == nil {
				if crashed < 50 {
					t.Errorf("%d crashes: the test does not test", crashed)
				}
				return
			}

			l.state = nil
			l.steps = nil
			l.stop = second
			if l.open() == nil {
				break
			}

			crashed++
			l.restart()
			if got := l.state.entries(); len(got) != 2 && !slices.Equal(got, sent) {
				t.Fatalf("crashes at steps %d and %d: entries %q", first, second, got)
			}
		}
	}
}

func TestCrashWhilePersisting(t *testing.T) {
	check.E2E(t)

	crashed := 0
	for stop := 1; ; stop++ {
		l := newLab(t, t.TempDir(), "a", "b")
		if err := errors.Join(l.open(), l.persist()); err != nil {
			t.Fatal(err)
		}

		l.add("c")
		l.steps, l.stop = nil, stop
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

func TestStartRefusesAStateBehindItsSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, smallSnapshots)
		c.start()
		l := c.leader(10 * time.Second)
		c.fill(l, "proof", 25)
		n := c.others(l)[0]
		check.Eventually(t, 10*time.Second, "a snapshot", func() bool { return n.current().Status().SnapshotIndex > 0 })
		c.crash(n)

		// Use the state of an older backup.
		if err := os.Remove(filepath.Join(n.home, stateName, fakeFile)); err != nil {
			t.Fatal(err)
		}
		if err := c.prepare(n).Start(t.Context()); !errors.Is(err, errBehindSnapshot) {
			t.Errorf("start says %v", err)
		}

		n.region = nil
		c.stop()
	})
}

func TestDamagedSnapshotIsRefused(t *testing.T) {
	stream, index, _ := sender(t)
	poisoned := newLab(t, t.TempDir(), "poison")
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
		"wrong state":     poisoned.stream(),
		"nothing of it":   nil,
		"no files":        stream[:streamHeaderBytes],
		"claims too much": append([]byte(streamMagic), append([]byte{0, 0, 0, 0, 0, 0, 1, 0}, stream[streamHeaderBytes:]...)...),
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t, t.TempDir(), "a", "b")
			if err := l.open(); err != nil {
				t.Fatal(err)
			}
			if err := l.receive(index, bad); err == nil {
				t.Error("it was taken")
			}
			if left, err := os.ReadDir(l.snaps.dir); err != nil || len(left) > 0 {
				t.Errorf("it left %v (%v)", left, err)
			}
		})
	}
}

// If the disk fails during the installation of a snapshot, the replica stops. The next start completes the
// installation.
func TestSwapThatFailsIsFinishedAtTheNextStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, smallSnapshots)
		c.start()
		l := c.leader(10 * time.Second)
		behind := c.others(l)[0]
		last := behind.current().Status().LastIndex
		c.crash(behind)
		c.fill(l, "while away", last+30)
		r := c.prepare(behind)
		failed := 0
		r.disk.hook = func(step string) error {
			if strings.HasPrefix(step, "rename incoming") && strings.HasSuffix(step, "to "+stateName) {
				failed++
				return errCrash
			}
			return nil
		}

		c.net.heal()
		if err := r.Start(t.Context()); err != nil {
			t.Fatal(err)
		}

		check.Eventually(t, 20*time.Second, "the replica to stop", func() bool {
			return errors.Is(r.Failed(), errCrash)
		})
		if failed != 1 {
			t.Errorf("the swap failed %d times", failed)
		}
		if err := l.propose(time.Second, "goes on"); err != nil {
			t.Error(err)
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}

		c.restart(behind)
		c.leader(10 * time.Second)
		c.agree(20 * time.Second)
		c.stop()
	})
}

// A follower takes its own snapshot while it receives one from the leader. Raft reads the applied index at once, but
// writes the pointer only after the received snapshot is installed. The pointer must not go back to an index before the
// gap in the log.
func TestAnOwnSnapshotDoesNotUndoAReceivedOne(t *testing.T) {
	for name, onDisk := range logPlaces {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { ownSnapshotWhileReceiving(t, onDisk) })
		})
	}
}

func ownSnapshotWhileReceiving(t *testing.T, onDisk bool) {
	var behind *node
	received := 0
	c := newCluster(t, 3, nil)
	c.tune = func(id raft.ServerID, cfg *Config) {
		cfg.SnapshotBytes, cfg.TrailingBytes = 1<<20, 1<<20 // smaller than the defaults
		if onDisk {
			cfg.OpenLog = nil
		}
		cfg.VerifyState = func(ctx context.Context, dir string, progress fsm.Progress) (uint64, error) {
			if n := behind; n != nil && n.id == id { // like onApplied when a snapshot is due
				received++
				n.current().snapshotDue.Store(true)
				periodic.Wake(n.current().maintenanceCh)
				<-time.After(20 * time.Millisecond)
			}
			return verifyFake(ctx, dir, progress)
		}
	}

	c.start()
	l := c.leader(10 * time.Second)
	write := func(name string, count int) {
		for i := range count {
			if err := l.propose(time.Second, fmt.Sprintf("%s %d %s", name, i, strings.Repeat("x", 40<<10))); err != nil {
				t.Fatal(err)
			}
		}
	}

	write("before", 10)
	c.agree(time.Second)
	behind = c.others(l)[0]
	c.net.isolate(behind.id, c.ids, true)
	write("while away", 200)
	c.net.heal()
	c.agree(time.Minute)
	write("after", 10)
	c.agree(time.Second)
	first, err := behind.current().logs.FirstIndex()
	if s := behind.current().Status(); err != nil || received == 0 || first < 2 || s.SnapshotIndex+1 < first {
		t.Errorf("%d snapshots were received; the pointer is at %d, and the log begins at %d (%v)",
			received, s.SnapshotIndex, first, err)
	}
	if err := behind.current().Close(); err != nil {
		t.Fatal(err)
	}
	if err := c.prepare(behind).Start(t.Context()); err != nil {
		t.Errorf("start again: %v", err)
	}
	c.stop()
}

// A replication that belongs to an ended leadership opens a snapshot for a dead voter, while this node installs a
// received one.
func TestASnapshotIsOpenedWhileAnotherIsPutInPlace(t *testing.T) {
	check.E2E(t)

	stream, index, _ := sender(t)
	l := newLab(t, t.TempDir(), "a", "b")
	if err := errors.Join(l.open(), l.persist()); err != nil {
		t.Fatal(err)
	}

	opened := make(chan struct{})
	first := true
	r := &replica{
		decoder:         newProofDecoder(),
		syncAttachments: func() error { return nil },
		snapshots:       l.snaps,
		onOpened:        func(StateMachine) error { return nil },
		onReplacing:     func(StateMachine) error { return nil },
		onCopied:        func(string) error { return nil },
		alignLog:        func(*snapshotPointer) error { return nil },
		onConfiguration: func(raft.Configuration) {},
		failure:         func() error { return nil },
		fail:            func(err error) { t.Error(err) },
		openState: func() (StateMachine, error) {
			if !first { // the received state is being opened; the replica's lock is held
				go func() {
					defer close(opened)
					if _, c, err := l.snaps.Open("any"); err == nil {
						_ = c.Close()
					}
				}()
				<-time.After(50 * time.Millisecond) // until Open has taken the locks that it can get
			}

			first = false
			return openFake(filepath.Join(l.home, stateName))
		},
	}
	if err := r.loadState(); err != nil {
		t.Fatal(err)
	}

	l.snaps.copyState = r.copyState
	done := make(chan error, 1)
	go func() {
		done <- l.take(index, stream, func(id string) error { return r.Restore(&incomingSnapshot{id: id}) })
	}()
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

func TestReplacedStateIsSetAside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(id raft.ServerID, cfg *Config) {
			smallSnapshots(id, cfg)
			cfg.LosesEntries = func(fsm.ViewOpener) (bool, error) { return true, nil }
			cfg.SetAside = func(dir string) error {
				return os.Rename(dir, filepath.Join(cfg.DataDir, fmt.Sprint("aside-", time.Now().UnixNano())))
			}
		})
		c.start()
		defer c.stop()

		l := c.leader(10 * time.Second)
		behind := c.others(l)[0]
		last := behind.current().Status().LastIndex
		c.crash(behind)
		c.fill(l, "while away", last+30)

		// The second start removes leftovers, and must spare the old state.
		c.restart(behind)
		c.agree(20 * time.Second)
		c.crash(behind)
		c.restart(behind)
		c.agree(20 * time.Second)

		if files, err := filepath.Glob(filepath.Join(behind.home, "aside-*", "*")); len(files) == 0 {
			t.Errorf("the home has no old state after a snapshot (%v)", err)
		}
	})
}

// Raft truncates its log in one goroutine, and sends snapshots in others. This test is for the race detector.
func TestLogIsTruncatedWhileSnapshotsAreSent(t *testing.T) {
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
