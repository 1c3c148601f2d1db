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

// snapshotStore is a raft.SnapshotStore whose snapshots are pointers to the state store on disk. Only a snapshot that
// is being sent or received is a copy.
//
// The state may be newer than the pointer. The state machine skips Raft entries that it has already applied.
type snapshotStore struct {
	dir, stateDir string
	disk          *disk
	logger        *slog.Logger
	// copyState copies the current state into a new directory. The copy has at least the returned index.
	copyState func(dir string) (applied uint64, err error)
	verify    func(ctx context.Context, dir string, progress fsm.Progress) (applied uint64, err error)
	freeSpace func(dir string) (DiskSpace, error)

	mu        sync.Mutex                   // guards what follows
	current   *snapshotPointer             // nil before the first snapshot
	receiving *snapshotReceiver            // nil if none is
	incoming  map[string]*snapshotReceiver // being received, or being installed by Raft
	serial    int
	outgoing  map[*outgoingSnapshot]bool // being sent
}

func snapshotID(p *snapshotPointer) string { return fmt.Sprintf("%d-%d", p.Term, p.Index) }

func (s *snapshotStore) path(name string) string { return filepath.Join(s.dir, name) }

// Create implements raft.SnapshotStore, for a snapshot of this node's state (sink.persist) and for a received one
// (sink.Write).
func (s *snapshotStore) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	if version != 1 {
		return nil, fmt.Errorf("unknown snapshot version %d", version)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.serial++
	p := snapshotPointer{
		Index: index, Term: term, Configuration: configuration.Clone(), ConfigurationIndex: configurationIndex,
	}
	return &snapshotSink{store: s, pointer: p, id: fmt.Sprintf("%s-%d", snapshotID(&p), s.serial)}, nil
}

func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current == nil {
		return nil, nil
	}
	return []*raft.SnapshotMeta{s.current.meta(snapshotID(s.current), s.current.StateBytes)}, nil
}

// Open implements raft.SnapshotStore. For a received snapshot it returns an *incomingSnapshot, which Restore
// installs. Otherwise it returns a copy of the current state with the latest pointer, whichever one was requested.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	p, out, err := s.reserveOutgoing(id)
	if err != nil {
		return nil, nil, err
	}
	if out == nil {
		return p.meta(id, 0), &incomingSnapshot{id: id}, nil
	}

	// Do not hold mu here, because Restore locks the state first and then mu.
	if out.packer, err = s.packState(out.dir, p); err != nil {
		s.mu.Lock()
		delete(s.outgoing, out)
		s.mu.Unlock()
		return nil, nil, errors.Join(fmt.Errorf("open snapshot %s: %w", id, err), os.RemoveAll(out.dir))
	}

	return p.meta(snapshotID(p), out.size), out, nil
}

// reserveOutgoing finds the pointer. Unless the snapshot was received, it also reserves a copy to send.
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

	s.serial++
	p := *s.current
	out := &outgoingSnapshot{store: s, dir: s.path(fmt.Sprintf("%s%d", outgoingPrefix, s.serial)), index: p.Index}
	if s.outgoing == nil {
		s.outgoing = make(map[*outgoingSnapshot]bool)
	}

	s.outgoing[out] = true
	return &p, out, nil
}

func (s *snapshotStore) packState(dir string, p *snapshotPointer) (*packer, error) {
	applied, err := s.copyState(dir)
	if err != nil {
		return nil, fmt.Errorf("copy the state: %w", err)
	}
	if applied < p.Applied {
		return nil, fmt.Errorf("%w: state at %d, snapshot at %d", errBehindSnapshot, applied, p.Applied)
	}
	return newPacker(dir, p.Applied)
}

// outgoingSnapshot is a copy of the state that is sent to another voter. Close removes it.
type outgoingSnapshot struct {
	*packer
	store *snapshotStore
	dir   string
	index uint64 // index of its pointer
	once  sync.Once
}

// Read removes the copy at its end. The receiver may verify it for hours, and it keeps pruned files on the disk.
func (o *outgoingSnapshot) Read(b []byte) (int, error) {
	n, err := o.packer.Read(b)
	if errors.Is(err, io.EOF) {
		_ = os.RemoveAll(o.dir) // Close tries again, and reports the error
	}
	return n, err
}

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

// incomingSnapshot is the reader that Raft passes to Restore for a received snapshot. It has only the name.
type incomingSnapshot struct{ id string }

func (*incomingSnapshot) Read([]byte) (int, error) { return 0, io.EOF }
func (*incomingSnapshot) Close() error             { return nil }

// oldestOutgoingIndex returns the first Raft entry that the receivers of outgoing snapshots will need, or 0.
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

// snapshotSink creates one snapshot. Raft uses it from one goroutine.
type snapshotSink struct {
	store   *snapshotStore
	pointer snapshotPointer
	id      string

	receivedID []byte // name of a received snapshot
	done       bool
}

func (s *snapshotSink) ID() string { return s.id }

// persist creates a snapshot of this node's state. It makes the state durable and then writes the pointer. After
// that, Raft may truncate its log.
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

// setPointer durably makes p the current pointer.
func (s *snapshotStore) setPointer(p *snapshotPointer) error {
	if err := s.disk.writePointer(s.path(pointerName), p); err != nil {
		return fmt.Errorf("write the snapshot pointer: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = p
	return nil
}

// Write implements raft.SnapshotSink. Raft writes the name of a snapshot that [snapshotReceiver] has stored and
// verified.
func (s *snapshotSink) Write(b []byte) (int, error) {
	if len(s.receivedID)+len(b) > snapshotNameBytesMax {
		return 0, errors.New("the name of a received snapshot is too long")
	}
	s.receivedID = append(s.receivedID, b...)
	return len(b), nil
}

const snapshotNameBytesMax = 128

// Close implements raft.SnapshotSink. It takes the ID of the received snapshot.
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

// isLeftover reports whether a file in snapshots/ is useless after a restart.
func isLeftover(name string) bool {
	return strings.HasPrefix(name, incomingPrefix) || strings.HasPrefix(name, outgoingPrefix) ||
		strings.HasSuffix(name, tempSuffix) || name == replacedName
}

func (s *snapshotStore) latest() *snapshotPointer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current
}

// latestIndex returns the last Raft entry that a snapshot covers, or 0.
func (s *snapshotStore) latestIndex() uint64 {
	if p := s.latest(); p != nil {
		return p.Index
	}
	return 0
}
