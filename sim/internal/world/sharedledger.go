package world

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"weak"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// snapshotsMax is how many recent snapshots of a ledger are kept although no copy uses them.
const snapshotsMax = 32

// sweepEvery is the number of new snapshots after which a ledger forgets those that were garbage collected.
const sweepEvery = 256

// ledgerKey contains everything that a copy depends on, except its input.
type ledgerKey struct {
	region        string
	own           [32]byte // digest of the federation document
	isReadReplica bool     // the state of a read replica, which also records certificates
}

// snapshotKey identifies a snapshot by hashes of its input: entries, checkpoints and documents in their order, and
// certificates in theirs. Certificates do not affect the rest, so it does not matter between which entries they
// arrived.
type snapshotKey struct{ fed, certified fingerprint }

// sharedLedger executes one region's ledger for all nodes that hold a copy. Copies with the same input share a
// snapshot. The first copy that applies new input computes the next snapshot.
type sharedLedger struct {
	memo *memo
	cfg  fsm.Config

	empty *snapshot

	mu        sync.Mutex // protects the fields below
	machine   *fsm.Machine
	live      *store.Memory                          // the machine's store
	at        *snapshot                              // the machine's state; nil after an error
	snapshots map[snapshotKey]weak.Pointer[snapshot] // a snapshot lives while a copy, a disk or recent refers to it
	recent    []*snapshot                            // oldest first
}

// snapshot is the state after a certain input.
type snapshot struct {
	key      snapshotKey
	st       *store.Memory // immutable
	view     func(store.Store) (*fsm.View, error)
	size     int64
	document *federation.Document // the active one
	access   int64                // see [fsm.View.AccessVersion]

	firstView atomic.Pointer[fsm.View] // from which later views are copied
}

func (m *memo) sharedLedger(cfg fsm.Config, isReadReplica bool) (*sharedLedger, error) {
	key := ledgerKey{cfg.Region, cfg.Own.Digest(), isReadReplica}
	m.mu.Lock()
	defer m.mu.Unlock()

	if l := m.ledgers[key]; l != nil {
		return l, nil
	}

	l := &sharedLedger{
		memo:      m,
		cfg:       cfg,
		empty:     &snapshot{st: store.NewMemory()},
		snapshots: map[snapshotKey]weak.Pointer[snapshot]{},
	}
	if err := l.moveTo(l.empty); err != nil {
		return nil, err
	}

	l.empty.view = l.machine.Viewer()
	m.ledgers[key] = l
	return l, nil
}

// moveTo replaces the machine by one with the state of a snapshot. The caller holds mu.
func (l *sharedLedger) moveTo(at *snapshot) error {
	if l.at == at {
		return nil
	}

	live, err := at.st.Clone()
	if err != nil {
		return err
	}

	machine, err := fsm.Open(live, l.cfg)
	if err != nil {
		return err
	}
	if l.machine != nil {
		if err := l.machine.Close(); err != nil {
			return errors.Join(err, machine.Close())
		}
	}

	l.machine = machine
	l.live = live
	l.at = at
	return nil
}

// errUnchanged is returned by functions passed to advance if they have not changed the state.
var errUnchanged = errors.New("the state has not changed")

// advance replaces a copy's snapshot by the one with the given key. It calls execute only if no copy has computed that
// before.
func (l *sharedLedger) advance(
	from *snapshot, key snapshotKey, kind string, execute func(*fsm.Machine) error,
) (*snapshot, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if to := l.snapshots[key].Value(); to != nil {
		l.memo.count(kind, 0, 1)
		return to, nil
	}
	if err := l.moveTo(from); err != nil {
		return from, err
	}

	err := execute(l.machine)
	if errors.Is(err, errUnchanged) {
		return from, nil
	}
	if err != nil {
		l.at = nil // the machine may have changed
		return from, err
	}

	st, err := l.live.Clone()
	if err != nil {
		return from, err
	}

	l.at = &snapshot{
		key:      key,
		st:       st,
		view:     l.machine.Viewer(),
		size:     l.machine.Size(),
		document: l.machine.ActiveDocument(),
		access:   l.machine.AccessVersion(),
	}
	surplus := max(0, len(l.recent)+1-snapshotsMax)
	l.recent = slices.Delete(l.recent, 0, surplus)
	l.recent = append(l.recent, l.at)

	l.snapshots[key] = weak.Make(l.at)
	if len(l.snapshots)%sweepEvery == 0 {
		maps.DeleteFunc(l.snapshots, func(_ snapshotKey, s weak.Pointer[snapshot]) bool { return s.Value() == nil })
	}

	l.memo.count(kind, 1, 0)
	return l.at, nil
}

// close must be called after all nodes have stopped.
func (m *memo) close() (err error) {
	for _, l := range m.ledgers {
		err = errors.Join(err, l.machine.Close())
	}
	return err
}

// sharedMirror is a node's mirror of another region's ledger.
type sharedMirror struct {
	ledger *sharedLedger
	mount  *mount
	dir    string

	mu      sync.Mutex
	at      *snapshot
	offered []byte // document for the next entries
}

var _ follow.MirrorReplica = (*sharedMirror)(nil)

// openMirror opens a copy at its position on disk.
func (m *memo) openMirror(on *mount, dir string, cfg fsm.Config) (follow.MirrorReplica, error) {
	if err := on.check(); err != nil {
		return nil, err
	}
	l, err := m.sharedLedger(cfg, false)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", follow.ErrMirrorUnusable, err)
	}
	return openShared(on, dir, l)
}

func openShared(on *mount, dir string, l *sharedLedger) (*sharedMirror, error) {
	on.disk.mu.Lock()
	durable, ok := on.disk.mirrors[dir]
	on.disk.mu.Unlock()
	if ok && durable.ledger != l {
		return nil, fmt.Errorf("%w: the ledger was executed under a different federation document",
			follow.ErrMirrorUnusable)
	}
	return &sharedMirror{ledger: l, mount: on, dir: dir, at: cmp.Or(durable.at, l.empty)}, nil
}

// mirrorPosition is the durable position of a copy.
type mirrorPosition struct {
	ledger *sharedLedger
	at     *snapshot
}

func (c *sharedMirror) ApplyParsed(parsed []*entry.Entry, entries [][]byte) (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if err := c.mount.check(); err != nil {
		return err
	}

	// Any of the entries may need the offered document, so they are applied together.
	if c.offered != nil && len(entries) > 0 {
		return c.apply(parsed, entries)
	}

	// There is a snapshot after each entry, because other copies receive the same entries in other batches.
	before := c.at
	for i := range entries {
		if err := c.apply(parsed[i:i+1], entries[i:i+1]); err != nil {
			c.at = before // a real copy applies all of a batch or nothing
			return err
		}
	}

	return nil
}

// apply moves the mirror to the snapshot after the entries and the offered document. The caller holds mu.
func (c *sharedMirror) apply(parsed []*entry.Entry, entries [][]byte) (err error) {
	key := c.at.key.fed
	if c.offered != nil {
		key = c.ledger.memo.extend(key, "document", c.offered)
	}

	for _, e := range entries {
		key = c.ledger.memo.extend(key, "entry", e)
	}

	next := snapshotKey{fed: key, certified: c.at.key.certified}
	c.at, err = c.ledger.advance(c.at, next, memoReexecution, func(m *fsm.Machine) error {
		if c.offered != nil {
			if err := m.OfferDocument(c.offered); err != nil {
				return err
			}
		}
		return m.ApplyParsed(parsed, entries)
	})
	if err == nil {
		c.offered = nil
	}
	return err
}

func (c *sharedMirror) ApplyCheckpoint(unsigned *entry.UnsignedCheckpoint) (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.mount.check(); err != nil {
		return err
	}

	input := binary.BigEndian.AppendUint64(unsigned.Body(), uint64(unsigned.Number)) //nolint:gosec // never negative
	key := c.ledger.memo.extend(c.at.key.fed, "seal", input)
	c.at, err = c.ledger.advance(c.at, snapshotKey{key, c.at.key.certified}, memoStateHash, func(m *fsm.Machine) error {
		return m.ApplyCheckpoint(unsigned)
	})
	return err
}

func (c *sharedMirror) OfferDocument(canonical []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.offered = canonical
	return nil
}

func (c *sharedMirror) OwnDocumentDigest() (digest [32]byte, ok bool) {
	return c.ledger.cfg.Own.Digest(), true
}

func (c *sharedMirror) Size() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.at.size
}

func (c *sharedMirror) View() (*fsm.View, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if first := c.at.firstView.Load(); first != nil {
		return first.Reopen(c.at.st)
	}

	v, err := c.at.view(c.at.st)
	if err != nil {
		return nil, err
	}
	c.at.firstView.Store(new(*v))
	return v, nil
}

func (c *sharedMirror) Check(ctx context.Context) error {
	c.mu.Lock()
	at := c.at
	c.mu.Unlock()
	return fsm.Check(ctx, at.st, c.ledger.cfg, func(string, int64, int64) {})
}

// Close implements [follow.MirrorReplica]. It makes the position durable, unless the node has crashed.
func (c *sharedMirror) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.mount.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if !c.mount.dead.Load() {
		d.mirrors[c.dir] = mirrorPosition{c.ledger, c.at}
	}
	return nil
}

// sharedState is a read replica's state, shared with the other read replicas of its region. One that is not at the same
// snapshot as the others can prove only what was sealed since, like a node that has just started.
type sharedState struct {
	*sharedMirror
	lastCertificate []byte // last recorded certificate; used only by the goroutine that changes the state
}

// openReadReplicaState opens a read replica's state at its position on disk.
func (m *memo) openReadReplicaState(on *mount, dir string, cfg fsm.Config) (node.ReadReplicaState, error) {
	if err := on.check(); err != nil {
		return nil, err
	}

	cfg.Observer = nil // it belongs to one node, and the machine to all
	l, err := m.sharedLedger(cfg, true)
	if err != nil {
		return nil, err
	}

	c, err := openShared(on, dir, l)
	if err != nil {
		return nil, err
	}
	return &sharedState{sharedMirror: c}, nil
}

func (s *sharedState) Certify(signed []byte) (err error) {
	if bytes.Equal(s.lastCertificate, signed) {
		return nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if err := s.mount.check(); err != nil {
		return err
	}

	key := s.ledger.memo.extend(s.at.key.certified, "certificate", signed)
	s.at, err = s.ledger.advance(s.at, snapshotKey{s.at.key.fed, key}, memoCertified, func(m *fsm.Machine) error {
		done, err := m.ApplyCertificate(signed)
		if err == nil && (!done.Accepted() || done.Repeated) {
			return errUnchanged
		}
		return err
	})
	if err == nil && s.at.key.certified == key {
		s.lastCertificate = signed
	}
	return err
}

func (s *sharedState) AccessVersion() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.at.access
}

func (s *sharedState) ActiveDocument() *federation.Document {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.at.document
}

func (s *sharedState) ProveCertified(sessionID string) (*entry.SessionProof, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.moveTo(s.at); err != nil {
		return nil, err
	}
	return l.machine.ProveCertified(sessionID)
}
