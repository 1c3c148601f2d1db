package region

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
)

const (
	stateName       = "state"
	snapshotsName   = "snapshots"
	attachmentsName = "attachments"
	pointerName     = "pointer"  // in snapshots/, like the following names
	swapName        = "swap"     // names the received snapshot that is being installed
	replacedName    = "replaced" // the old state during the installation
	incomingPrefix  = "incoming-"
	outgoingPrefix  = "outgoing-"
	outgoingMax     = 8 // snapshots that are sent at the same time
)

// snapshotStore is a raft.SnapshotStore whose snapshots are pointers to the state store on disk
// (docs/design/reasons.md#a-raft-snapshot-is-a-pointer). Only a snapshot that is being sent or received is a copy.
//
// The state may be newer than the pointer. The state machine skips Raft entries that it has already applied.
type snapshotStore struct {
	dir, stateDir string
	disk          *disk
	logger        *slog.Logger
	// copyState copies the current state into a new directory. The copy has applied at least the returned index.
	copyState func(dir string) (applied uint64, err error)
	verify    func(ctx context.Context, dir string, progress fsm.Progress) (applied uint64, err error)
	freeSpace func(dir string) (DiskSpace, error)
	// openCopied opens a file of a copy that is being sent. checkAttachments checks a received copy.
	openCopied       func(path string) (io.ReadCloser, error)
	checkAttachments func(dir string) error

	mu         sync.Mutex                   // guards the fields below
	current    *snapshotPointer             // nil before the first snapshot
	receiving  *snapshotReceiver            // nil unless a snapshot is being received
	incoming   map[string]*snapshotReceiver // by ID: being received, or being installed by Raft
	lastSerial int                          // makes IDs and directory names unique
	outgoing   map[*outgoingSnapshot]bool   // being sent
}

func snapshotID(p *snapshotPointer) string { return fmt.Sprintf("%d-%d", p.Term, p.Index) }

func (s *snapshotStore) path(name string) string { return filepath.Join(s.dir, name) }

// Create implements raft.SnapshotStore. Raft calls it both for a local snapshot ([snapshotSink.persist]) and for a
// received one ([snapshotSink.Write]). It writes nothing yet.
func (s *snapshotStore) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	if version != 1 {
		return nil, fmt.Errorf("unknown snapshot version %d", version)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastSerial++
	p := snapshotPointer{
		Index: index, Term: term, Configuration: configuration.Clone(), ConfigurationIndex: configurationIndex,
	}
	return &snapshotSink{store: s, pointer: p, id: fmt.Sprintf("%s-%d", snapshotID(&p), s.lastSerial)}, nil
}

// List implements raft.SnapshotStore. It returns at most one snapshot, the latest.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current == nil {
		return nil, nil
	}
	return []*raft.SnapshotMeta{s.current.meta(snapshotID(s.current), s.current.StateBytes)}, nil
}

// Open implements raft.SnapshotStore. For the ID of a received snapshot, it returns an *incomingSnapshot, which
// [replica.Restore] installs. Any other ID means the latest local snapshot, to be sent to another voter. That is only a
// pointer to the state on disk, so Open streams a copy of the current state.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	p, out, err := s.reserveOutgoing(id)
	if err != nil {
		return nil, nil, err
	}
	if out == nil {
		return p.meta(id, 0), &incomingSnapshot{id: id}, nil
	}

	// Do not hold mu while copying the state, because Restore locks the state first and then mu.
	if out.packer, err = s.packState(out.dir, p); err != nil {
		s.mu.Lock()
		delete(s.outgoing, out)
		s.mu.Unlock()
		return nil, nil, errors.Join(fmt.Errorf("open snapshot %s: %w", id, err), os.RemoveAll(out.dir))
	}

	return p.meta(snapshotID(p), out.size), out, nil
}

// reserveOutgoing returns the pointer (the metadata) of the latest snapshot, and registers that snapshot as being sent,
// which makes the log retain the entries after it. Raft also opens a received snapshot to install it. For such an ID,
// it returns that snapshot's pointer and registers nothing.
func (s *snapshotStore) reserveOutgoing(id string) (*snapshotPointer, *outgoingSnapshot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if r, ok := s.incoming[id]; ok {
		return &r.pointer, nil, nil
	}
	if s.current == nil {
		return nil, nil, fmt.Errorf("open snapshot %s: not found", id)
	}
	if len(s.outgoing) >= outgoingMax {
		return nil, nil, fmt.Errorf("open snapshot %s: %d are already being sent", id, len(s.outgoing))
	}

	s.lastSerial++
	p := *s.current
	out := &outgoingSnapshot{store: s, dir: s.path(fmt.Sprintf("%s%d", outgoingPrefix, s.lastSerial)), index: p.Index}
	if s.outgoing == nil {
		s.outgoing = make(map[*outgoingSnapshot]bool)
	}

	s.outgoing[out] = true
	return &p, out, nil
}

// packState copies the current state into dir, and returns that copy as the stream of the snapshot p. A snapshot has no
// data of its own: it only records that the state on disk has reached the index p.Applied. An older state is therefore
// an error.
func (s *snapshotStore) packState(dir string, p *snapshotPointer) (*packer, error) {
	applied, err := s.copyState(dir)
	if err != nil {
		return nil, fmt.Errorf("copy the state: %w", err)
	}
	if applied < p.Applied {
		return nil, fmt.Errorf("%w: state at %d, snapshot at %d", errBehindSnapshot, applied, p.Applied)
	}

	// A newer state is fine, because the receiver skips the entries that it already has. The stream promises only the
	// minimum, p.Applied.
	return newPacker(dir, p.Applied, s.openCopied)
}

// outgoingSnapshot is a copy of the state that is sent to another voter. Close removes it.
type outgoingSnapshot struct {
	*packer
	store *snapshotStore
	dir   string
	index uint64 // index of its pointer
	once  sync.Once
}

// Read reads the snapshot stream. At its end, Read removes the copy of the state without waiting for Close, because the
// receiver may verify for hours, and the copy's hard links keep deleted files on the disk.
func (o *outgoingSnapshot) Read(b []byte) (int, error) {
	n, err := o.packer.Read(b)
	if errors.Is(err, io.EOF) {
		_ = os.RemoveAll(o.dir) // Close tries again, and reports the error
	}
	return n, err
}

// Close removes the copy of the state that was being sent, and lets compaction drop the Raft entries that were kept for
// its receiver.
func (o *outgoingSnapshot) Close() error {
	err := o.packer.Close()
	o.once.Do(func() {
		o.store.mu.Lock()
		delete(o.store.outgoing, o)
		o.store.mu.Unlock()

		err = errors.Join(err, os.RemoveAll(o.dir))
	})
	return err
}

// incomingSnapshot is the reader that Raft passes to Restore for a received snapshot. It carries only the ID, because
// the data is already on disk.
type incomingSnapshot struct{ id string }

func (*incomingSnapshot) Read([]byte) (int, error) { return 0, io.EOF }
func (*incomingSnapshot) Close() error             { return nil }

// oldestOutgoingIndex returns the lowest index among the snapshots that are being sent, or 0 if there are none. Their
// receivers will need the log from there on.
func (s *snapshotStore) oldestOutgoingIndex() (oldest uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for o := range s.outgoing {
		if oldest == 0 || o.index < oldest {
			oldest = o.index
		}
	}
	return oldest
}

// snapshotSink is the raft.SnapshotSink for one snapshot. Raft uses it from one goroutine.
type snapshotSink struct {
	store   *snapshotStore
	pointer snapshotPointer
	id      string

	receivedID []byte // what Raft has written: the ID of a received snapshot
	done       bool   // persist or Close has succeeded
}

func (s *snapshotSink) ID() string { return s.id }

// persist takes a snapshot of this node's state, which has applied at least the given index. It copies nothing, and
// only writes a pointer, a record that the state on disk has reached that index. It syncs the state first, because Raft
// may then compact its log (docs/design/reasons.md#a-raft-snapshot-is-a-pointer).
func (s *snapshotSink) persist(applied uint64, sync func() error) error {
	if err := s.store.disk.crashPoint("sync the state"); err != nil {
		return err
	}
	if err := sync(); err != nil {
		return fmt.Errorf("sync the state to disk: %w", err)
	}

	size, err := dirSize(s.store.stateDir)
	if err != nil {
		return err
	}

	s.pointer.Applied = applied
	s.pointer.StateBytes = size
	if err := s.store.setPointer(&s.pointer); err != nil {
		return err
	}

	s.done = true
	return nil
}

// setPointer durably makes p the latest snapshot. A snapshot is only this small record, which points to the state on
// disk.
func (s *snapshotStore) setPointer(p *snapshotPointer) error {
	if err := s.disk.writePointer(s.path(pointerName), p); err != nil {
		return fmt.Errorf("write the snapshot pointer: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = p
	return nil
}

// Write implements raft.SnapshotSink. What Raft writes is not the snapshot's data, but the ID under which a
// [snapshotReceiver] has stored and verified it.
func (s *snapshotSink) Write(b []byte) (int, error) {
	if len(s.receivedID)+len(b) > snapshotNameBytesMax {
		return 0, errors.New("the name of a received snapshot is too long")
	}
	s.receivedID = append(s.receivedID, b...)
	return len(b), nil
}

const snapshotNameBytesMax = 128

// Close implements raft.SnapshotSink. A local snapshot is already done. A received one was stored outside of Raft, so
// the sink adopts its ID, which Raft then passes to [snapshotStore.Open].
func (s *snapshotSink) Close() error {
	if s.done {
		return nil
	}
	if err := s.store.markHandedToRaft(string(s.receivedID)); err != nil {
		return err
	}
	s.id = string(s.receivedID)
	s.done = true
	return nil
}

func (*snapshotSink) Cancel() error { return nil }

// dirSize returns the total size of the files in a directory, without the content of subdirectories.
func dirSize(dir string) (int64, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return 0, nil // a state machine without files
	}
	if err != nil {
		return 0, fmt.Errorf("measure %s: %w", dir, err)
	}

	var total int64
	for _, e := range entries {
		if info, err := e.Info(); err == nil { // a file may have been deleted in the meantime
			total += info.Size()
		}
	}

	return total, nil
}

// isTemporaryName reports whether a file in snapshots/ is temporary, and so useless after a restart.
func isTemporaryName(name string) bool {
	return strings.HasPrefix(name, incomingPrefix) || strings.HasPrefix(name, outgoingPrefix) ||
		strings.HasSuffix(name, tempSuffix) || name == replacedName
}

// latest returns the pointer of the latest snapshot, or nil if there is none.
func (s *snapshotStore) latest() *snapshotPointer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current
}

// latestIndex returns the last Raft index that a snapshot covers, or 0.
func (s *snapshotStore) latestIndex() uint64 {
	if p := s.latest(); p != nil {
		return p.Index
	}
	return 0
}
