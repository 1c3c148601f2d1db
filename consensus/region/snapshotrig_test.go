package region

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

// snapshotRig is a snapshot store with a fake state, without Raft.
type snapshotRig struct {
	t           *testing.T
	dataDir     string
	snaps       *snapshotStore
	state       *fakeState
	steps       []string
	crashAtStep int // number of the step that fails; 0 for none
}

func openPlainFile(path string) (io.ReadCloser, error) { return os.Open(path) }

func (l *snapshotRig) applyEntry(e string) {
	l.state.s.Index++
	l.state.s.Term = 1
	l.state.s.Entries = append(l.state.s.Entries, []byte(e))
}

// open opens the snapshot store and the state, as a node's start does.
func (l *snapshotRig) open() error {
	l.snaps = &snapshotStore{
		dir:       filepath.Join(l.dataDir, snapshotsName),
		stateDir:  filepath.Join(l.dataDir, stateName),
		verify:    verifyFake,
		logger:    slog.New(slog.DiscardHandler),
		freeSpace: func(string) (DiskSpace, error) { return DiskSpace{1 << 40, 1 << 20}, nil },

		openCopied:       openPlainFile,
		checkAttachments: func(string) error { return nil },

		disk: &disk{hook: func(step string) error {
			l.steps = append(l.steps, step)
			if l.crashAtStep > 0 && len(l.steps) >= l.crashAtStep {
				return errCrash
			}
			return nil
		}},
	}

	l.snaps.copyState = func(dir string) (uint64, error) { return l.state.s.Index, l.state.Checkpoint(dir) }
	if err := openSnapshots(l.snaps); err != nil {
		return err
	}

	state, err := openFake(filepath.Join(l.dataDir, stateName))
	if err != nil {
		return err
	}
	if l.state == nil {
		l.state = state
	}
	return nil
}

// restart drops everything that is only in memory, and opens the rig again.
func (l *snapshotRig) restart() {
	l.t.Helper()
	l.state = nil
	l.crashAtStep = 0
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

func (l *snapshotRig) createSink(index uint64) *snapshotSink {
	s, err := l.snaps.Create(1, index, 1, raft.Configuration{Servers: []raft.Server{{ID: "node-1", Address: "node-1"}}}, 1, nil)
	if err != nil {
		l.t.Fatal(err)
	}
	return s.(*snapshotSink)
}

// persist takes a snapshot of the rig's state.
func (l *snapshotRig) persist() error {
	s := l.createSink(l.state.s.Index)
	if err := s.persist(l.state.s.Index, l.state.Sync); err != nil {
		return err
	}
	return s.Close()
}

// readStream returns the rig's state as a snapshot stream.
func (l *snapshotRig) readStream() []byte {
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

// receiveAndSwap receives a snapshot and installs it.
func (l *snapshotRig) receiveAndSwap(index uint64, stream []byte) error {
	return l.receiveAndInstall(index, stream, l.snaps.swapState)
}

// receiveAndRestore receives a snapshot, and installs it through a replica, as Raft does.
func (l *snapshotRig) receiveAndRestore(r *replica, index uint64, stream []byte) error {
	return l.receiveAndInstall(index, stream, func(id string) error { return r.Restore(&incomingSnapshot{id: id}) })
}

// newReplica returns a replica that has loaded the rig's state from disk. It has no log and no attachments.
func (l *snapshotRig) newReplica() *replica {
	l.t.Helper()
	r := &replica{
		decoder:          newProofDecoder(),
		snapshots:        l.snaps,
		openState:        func() (StateMachine, error) { return openFake(l.snaps.stateDir) },
		syncAttachments:  func() error { return nil },
		onOpened:         func(StateMachine) error { return nil },
		setAsideOldState: func(StateMachine) error { return nil },
		addAttachmentsTo: func(string) error { return nil },
		alignLog:         func(*snapshotPointer) error { return nil },
		onConfiguration:  func(raft.Configuration) {},
		failure:          func() error { return nil },
		fail:             func(err error) { l.t.Error(err) },
	}
	if err := r.loadState(); err != nil {
		l.t.Fatal(err)
	}
	return r
}

// receiveAndInstall receives a snapshot like the transport and passes it to Raft's sink. It calls install with the
// snapshot's ID.
func (l *snapshotRig) receiveAndInstall(index uint64, stream []byte, install func(id string) error) error {
	servers := raft.Configuration{Servers: []raft.Server{{ID: "node-1", Address: "node-1"}}}
	name, release, err := l.snaps.receive(context.Background(), "node-1", &raft.InstallSnapshotRequest{
		Term: 1, LastLogIndex: index, LastLogTerm: 1,
		Configuration: raft.EncodeConfiguration(servers), ConfigurationIndex: 1, Size: int64(len(stream)),
	}, bytes.NewReader(stream))
	if err != nil {
		return err
	}
	defer release()

	s := l.createSink(index)
	if _, err := s.Write([]byte(name)); err != nil {
		return err
	}
	if err := s.Close(); err != nil {
		return err
	}
	return install(s.ID())
}

func newSnapshotRig(t *testing.T, dataDir string, entries ...string) *snapshotRig {
	t.Helper()
	l := &snapshotRig{t: t, dataDir: dataDir}
	state, err := openFake(filepath.Join(dataDir, stateName))
	if err != nil {
		t.Fatal(err)
	}

	l.state = state
	for _, e := range entries {
		l.applyEntry(e)
	}
	return l
}

// newSnapshotStream returns the snapshot stream of another voter, the index of its pointer, and its ledger entries.
func newSnapshotStream(t *testing.T) (stream []byte, index uint64, entries []string) {
	t.Helper()
	l := newSnapshotRig(t, t.TempDir(), "a", "b", "c", "d", "e")
	if err := errors.Join(l.open(), l.persist()); err != nil {
		t.Fatal(err)
	}
	index = l.state.s.Index
	l.applyEntry("f") // now the state is newer than the pointer
	return l.readStream(), index, l.state.entries()
}
