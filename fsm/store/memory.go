package store

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/fxamacker/cbor/v2"
	"github.com/tidwall/btree"

	"github.com/bizra/bizra/protocol/merkle"
)

// memoryDegree is the fan-out of the tree. Wide nodes make reads faster, but a node that is shared with a snapshot is
// copied as a whole at its first change.
const memoryDegree = 32

// Memory is a Store in memory, for tests and simulation. Sync does nothing, and a crash loses everything. Its
// Checkpoint is a file that OpenMemory reads.
type Memory struct {
	series []Series
	mu     sync.RWMutex
	spans  []Span     // guarded by mu; one for each series; replaced, never modified
	tree   opaqueTree // guarded by mu; nil once closed
	// frozen is guarded by mu; an immutable copy of tree, or nil if a Commit has changed tree since.
	frozen        opaqueTree
	openSnapshots atomic.Int64 // number of open snapshots; increased only under mu
	closed        bool         // guarded by mu
}

// opaqueTree holds a *btree.BTreeG[memoryItem]. With that type in a field, Go would compile the tree's methods again in
// every package that can reach [Memory].
type opaqueTree any

// unwrapTree returns the B-tree in hidden, or nil if there is none. The tree's type is hidden only to save compile
// time; see [opaqueTree].
func unwrapTree(hidden opaqueTree) *btree.BTreeG[memoryItem] {
	tree, _ := hidden.(*btree.BTreeG[memoryItem])
	return tree
}

// memoryItem is a record. Its slices must not change once it is in a tree.
type memoryItem struct{ key, value []byte }

func newMemoryTree() *btree.BTreeG[memoryItem] {
	less := func(a, b memoryItem) bool { return bytes.Compare(a.key, b.key) < 0 }
	return btree.NewBTreeGOptions(less, btree.Options{NoLocks: true, Degree: memoryDegree})
}

// NewMemory returns an empty store. Records of series can only be appended.
//
// It is not inlined, because each caller's package would then compile the tree's methods again.
//
//go:noinline
func NewMemory(series ...Series) *Memory {
	return &Memory{series: series, spans: make([]Span, len(series)), tree: newMemoryTree()}
}

// Get implements Store.
func (m *Memory) Get(key []byte) ([]byte, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return memoryGet(unwrapTree(m.tree), m.series, m.spans, key)
}

// memoryGet implements Get for [Memory] and its snapshots. tree is nil once the reader is closed. series are the
// append-only key ranges, and spans the records that each still has. For a record that was truncated from one, it
// returns [merkle.ErrPruned].
func memoryGet(tree *btree.BTreeG[memoryItem], series []Series, spans []Span, key []byte) ([]byte, error) {
	if tree == nil {
		return nil, ErrClosed
	}
	item, ok := tree.Get(memoryItem{key: key})
	if ok {
		return append(make([]byte, 0, len(item.value)), item.value...), nil
	}

	if at := FindSeries(series, key); at >= 0 {
		if n, ok := series[at].Number(key); ok && n < spans[at].First {
			return nil, merkle.ErrPruned
		}
	}
	return nil, ErrNotFound
}

// Commit implements Store. It validates all writes before it applies any, which makes it atomic.
func (m *Memory) Commit(writes []Write) error {
	if err := CheckWrites(writes); err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	if m.closed {
		return ErrClosed
	}
	if len(writes) == 0 {
		return nil
	}

	// spans has the range of records in each append-only series. Work on a copy, because snapshots share m.spans, and
	// CheckAppends modifies its argument even if it fails.
	spans := slices.Clone(m.spans)
	if err := CheckAppends(m.series, spans, writes); err != nil {
		return err
	}

	m.spans = spans
	m.frozen = nil // the next snapshot needs a new copy of the tree
	for i := range writes {
		w := &writes[i]
		if w.Cut {
			m.deleteBefore(w.Key)
			continue
		}
		if w.Delete {
			unwrapTree(m.tree).Delete(memoryItem{key: w.Key})
			continue
		}
		unwrapTree(m.tree).Set(memoryItem{key: bytes.Clone(w.Key), value: bytes.Clone(w.Value)})
	}

	return nil
}

// deleteBefore truncates an append-only series: it deletes the records with the same first byte as key that precede
// key. The caller must hold mu.
func (m *Memory) deleteBefore(key []byte) {
	var obsolete []memoryItem
	unwrapTree(m.tree).Ascend(memoryItem{key: key[:1]}, func(item memoryItem) bool {
		if bytes.Compare(item.key, key) >= 0 {
			return false
		}
		obsolete = append(obsolete, item)
		return true
	})

	for _, item := range obsolete {
		unwrapTree(m.tree).Delete(item)
	}
}

// Sync implements Store. There is nothing to make durable.
func (m *Memory) Sync() error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.closed {
		return ErrClosed
	}
	return nil
}

// Scan implements Store. It scans a snapshot, so that visit can use the store.
func (m *Memory) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	snap, err := m.Snapshot()
	if err != nil {
		return err
	}
	return errors.Join(snap.Scan(lower, upper, visit), snap.Close())
}

// Snapshot implements Store.
func (m *Memory) Snapshot() (Snapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.closed {
		return nil, ErrClosed
	}

	// All snapshots between two commits share one copy-on-write copy of the tree.
	if m.frozen == nil {
		m.frozen = unwrapTree(m.tree).Copy()
	}

	m.openSnapshots.Add(1)
	s := &memorySnapshot{openSnapshots: &m.openSnapshots, series: m.series, spans: m.spans}
	s.tree.Store(unwrapTree(m.frozen))
	return s, nil
}

// Clone returns an independent store with the same content. It copies a part of the tree only when that part changes.
func (m *Memory) Clone() (*Memory, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return nil, ErrClosed
	}
	return &Memory{series: m.series, spans: m.spans, tree: unwrapTree(m.tree).Copy()}, nil
}

// Close implements Store.
func (m *Memory) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.closed {
		return ErrClosed
	}
	if n := m.openSnapshots.Load(); n > 0 {
		return fmt.Errorf("closing the store: %w (%d)", ErrInUse, n)
	}

	m.closed = true
	m.tree = nil
	m.frozen = nil
	return nil
}

// memorySnapshot is a [Snapshot] of a [Memory].
type memorySnapshot struct {
	series        []Series
	spans         []Span
	openSnapshots *atomic.Int64                            // the store's counter
	tree          atomic.Pointer[btree.BTreeG[memoryItem]] // nil once closed
}

// Identity returns equal values for snapshots of a [Memory] between which nothing was written. For other readers it
// returns nil. The simulator uses it to recognize a state that it has already seen.
func Identity(r Reader) any {
	if snap, ok := r.(*memorySnapshot); ok {
		return snap.tree.Load()
	}
	return nil
}

func (s *memorySnapshot) Get(key []byte) ([]byte, error) {
	return memoryGet(s.tree.Load(), s.series, s.spans, key)
}

// Scan implements [Reader]. It needs no lock, because the snapshot's tree never changes.
func (s *memorySnapshot) Scan(lower, upper []byte, visit func(key, value []byte) error) (err error) {
	tree := s.tree.Load()
	if tree == nil {
		return ErrClosed
	}

	tree.Ascend(memoryItem{key: lower}, func(item memoryItem) bool {
		if upper != nil && bytes.Compare(item.key, upper) >= 0 {
			return false
		}
		err = visit(item.key, item.value)
		return err == nil
	})

	if errors.Is(err, ErrStopScan) {
		return nil
	}
	return err
}

// AllowCuts implements Snapshot. It does nothing, because there is no disk space to free.
func (*memorySnapshot) AllowCuts() {}

func (s *memorySnapshot) Close() error {
	if s.tree.Swap(nil) == nil {
		return ErrClosed
	}
	s.openSnapshots.Add(-1)
	return nil
}

// memoryFile is the file of a checkpoint: a CBOR array of all records, each an array of key and value. A cut
// has no key, and the key of the first record as its value.
const memoryFile = "memory.cbor"

// Checkpoint implements Store. It writes all records to one file in the new directory dir, but does not sync it.
func (m *Memory) Checkpoint(dir string) error {
	frozen, err := m.Clone()
	if err != nil {
		return err
	}

	// For each truncated append-only series, first write where it starts, as a record without a key.
	records := [][2][]byte{}
	for i, span := range frozen.spans {
		if span.First > 0 {
			records = append(records, [2][]byte{nil, m.series[i].AppendKey(nil, span.First)})
		}
	}

	if err := frozen.Scan(nil, nil, func(key, value []byte) error {
		records = append(records, [2][]byte{key, value}) // the records of a tree never change
		return nil
	}); err != nil {
		return err
	}

	b, err := cbor.Marshal(records)
	if err == nil {
		err = os.Mkdir(dir, 0o700)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, memoryFile), b, 0o600)
	}
	if err != nil {
		return fmt.Errorf("writing the checkpoint: %w", err)
	}
	return nil
}

// OpenMemory loads the checkpoint in dir into a new store with the given append-only series. The store does not write
// to dir.
func OpenMemory(dir string, series ...Series) (*Memory, error) {
	b, err := os.ReadFile(filepath.Join(dir, memoryFile)) // #nosec G304 -- the caller names the directory it owns
	mode, errMode := cbor.DecOptions{MaxArrayElements: math.MaxInt32}.DecMode()
	var records [][2][]byte
	err = errors.Join(err, errMode)
	if err == nil {
		err = mode.Unmarshal(b, &records)
	}

	m := NewMemory(series...)
	for i := 0; i < len(records) && err == nil; i++ {
		w := Write{Key: records[i][0], Value: records[i][1]}

		// A record without a key says where a truncated series starts; see memoryFile.
		if len(w.Key) == 0 {
			w = Write{Key: w.Value, Cut: true}
		}
		err = m.Commit([]Write{w})
	}

	if err != nil {
		return nil, fmt.Errorf("reading the checkpoint in %s: %w", dir, err)
	}
	return m, nil
}
