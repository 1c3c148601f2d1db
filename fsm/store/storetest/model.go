package storetest

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/merkle"
)

const snapshotsMax = 4

// model runs the same operations on a store and on a map.
type model struct {
	backend     Backend
	store       store.Store
	state       map[string]string
	nextRecord  []uint64 // number of the next record of each series
	snapshots   []modelSnapshot
	reopenCount *int // total over all runs
}

type modelSnapshot struct {
	snap  store.Snapshot
	state map[string]string
}

// runModel applies random sequences of operations to a store and to a map, and checks that both agree.
func runModel(t *testing.T, backend Backend) {
	reopened := 0
	rapid.Check(t, func(t *rapid.T) {
		m := &model{
			backend:     backend,
			store:       must(backend.Open())(t),
			state:       map[string]string{},
			nextRecord:  make([]uint64, len(Series())),
			reopenCount: &reopened,
		}

		t.Repeat(map[string]func(*rapid.T){
			"commit":     m.commitRandom,
			"cut":        m.cutSeries,
			"refuse":     m.commitInvalid,
			"get":        m.checkGet,
			"scan":       m.checkScan,
			"snapshot":   m.openSnapshot,
			"read old":   m.checkSnapshots,
			"release":    m.closeSnapshot,
			"checkpoint": m.checkCheckpoint,
			"sync":       func(t *rapid.T) { requireNoError(t, m.store.Sync()) },
			"reopen":     m.reopen,
		})

		requireContents(t, m.store, m.state)
		m.closeSnapshots(t)
		requireNoError(t, m.store.Close())
	})

	if backend.Reopen != nil && reopened == 0 {
		t.Fatalf("no run reopened its store")
	}
}

// drawKey draws from few keys, so that writes often have the same key or neighboring ones.
func drawKey(t *rapid.T, label string) string {
	return rapid.StringMatching(`[a\x00\x{7f}]{1,3}`).Draw(t, label)
}

// drawAnyKey also draws keys in the range of a series: those of records, and others near them.
func drawAnyKey(t *rapid.T, label string) string {
	at := rapid.IntRange(-3, len(Series())-1).Draw(t, "series")
	if at < 0 {
		return drawKey(t, label)
	}
	key := Series()[at].AppendKey(nil, rapid.Uint64Range(0, 20).Draw(t, "number"))
	return string(append(key, 0)[:rapid.SampledFrom([]int{1, 5, 9, 9, 9, 9, 10}).Draw(t, "key length")])
}

// drawValue draws a value that is empty, short or large.
func drawValue(t *rapid.T) string {
	return strings.Repeat("v", rapid.SampledFrom([]int{0, 1, 2, 5000}).Draw(t, "length"))
}

// drawAppend draws a series and a write that appends its next record. at is the position of the series in [Series].
func (m *model) drawAppend(t *rapid.T) (at int, w store.Write) {
	at = rapid.IntRange(0, len(Series())-1).Draw(t, "series")
	series := Series()[at]
	value := drawValue(t)
	if series.ValueBytes > 0 {
		value = fmt.Sprintf("%0*d", series.ValueBytes, m.nextRecord[at])
	}
	return at, setWrite(string(series.AppendKey(nil, m.nextRecord[at])), value)
}

// commitRandom commits a random batch of appends, sets and deletes, and applies it to the model.
func (m *model) commitRandom(t *rapid.T) {
	var writes []store.Write
	for range rapid.IntRange(0, 12).Draw(t, "writes") {
		if rapid.Bool().Draw(t, "append") {
			at, w := m.drawAppend(t)
			writes = append(writes, w)
			m.state[string(w.Key)] = string(w.Value)
			m.nextRecord[at]++
			continue
		}

		key := drawKey(t, "key")
		if rapid.Bool().Draw(t, "delete") {
			writes = append(writes, deleteWrite(key))
			delete(m.state, key)
			continue
		}

		value := drawValue(t)
		writes = append(writes, setWrite(key, value))
		m.state[key] = value
	}

	requireNoError(t, m.store.Commit(writes))
}

// cutSeries cuts a series anywhere, and may append to it in the same transaction.
func (m *model) cutSeries(t *rapid.T) {
	at, w := m.drawAppend(t)
	series := Series()[at]
	last := m.nextRecord[at]
	if last == 0 {
		last = 15 // a new series may begin anywhere
	}

	first := rapid.Uint64Range(0, last).Draw(t, "first")
	m.nextRecord[at] = max(m.nextRecord[at], first)
	for n := range first {
		delete(m.state, string(series.AppendKey(nil, n)))
	}

	txn := store.NewTxn(m.store)
	child := txn.Child()
	child.Cut(series.AppendKey(nil, first))
	if rapid.Bool().Draw(t, "append") {
		key := series.AppendKey(nil, m.nextRecord[at])
		child.Set(key, w.Value)
		m.state[string(key)] = string(w.Value)
		m.nextRecord[at]++
	}
	child.Merge()
	requireNoError(t, m.store.Commit(txn.Writes()))
}

// missingKeyError returns the error that Get must return for a key that is not in the model.
func (m *model) missingKeyError(key string) error {
	for at, series := range Series() {
		if n, ok := series.Number([]byte(key)); ok && n < m.nextRecord[at] {
			return merkle.ErrPruned
		}
	}
	return store.ErrNotFound
}

// commitInvalid checks that the store rejects a commit whose last write is not a valid append or cut.
func (m *model) commitInvalid(t *rapid.T) {
	at, valid := m.drawAppend(t)
	invalid := rapid.SampledFrom([]store.Write{
		valid,
		deleteWrite(string(valid.Key)),
		setWrite(string(Series()[at].AppendKey(nil, m.nextRecord[at]+2)), string(valid.Value)),
		{Key: Series()[at].AppendKey(nil, m.nextRecord[at]+2), Cut: true},
		{Key: valid.Key, Cut: true, Delete: true},
		{Key: []byte("a"), Cut: true},
	})
	writes := []store.Write{setWrite(drawKey(t, "key"), "refused"), valid, invalid.Draw(t, "wrong")}
	requireErrorIs(t, m.store.Commit(writes), store.ErrNotAppended)
}

// checkGet compares Get of a random key with the model.
func (m *model) checkGet(t *rapid.T) {
	key := drawAnyKey(t, "key")
	got, err := m.store.Get([]byte(key))
	want, ok := m.state[key]
	if !ok {
		requireErrorIs(t, err, m.missingKeyError(key))
		return
	}

	requireNoError(t, err)
	if string(got) != want {
		t.Fatalf("Get(%q) has %d bytes, want %d", key, len(got), len(want))
	}
}

// checkScan compares Scan of a random range with the model.
func (m *model) checkScan(t *rapid.T) {
	var bounds [2][]byte
	for i := range bounds {
		if rapid.Bool().Draw(t, "bound") {
			bounds[i] = []byte(drawAnyKey(t, "bound"))
		}
	}

	var keys []string
	for _, key := range slices.Sorted(maps.Keys(m.state)) {
		if key >= string(bounds[0]) && (bounds[1] == nil || key < string(bounds[1])) {
			keys = append(keys, key)
		}
	}

	var got []string
	for _, r := range Records(t, m.store, bounds[0], bounds[1]) {
		got = append(got, string(r.Key))
		if string(r.Value) != m.state[string(r.Key)] {
			t.Fatalf("Scan has %d bytes under %q, want %d", len(r.Value), r.Key, len(m.state[string(r.Key)]))
		}
	}

	if !slices.Equal(got, keys) {
		t.Fatalf("Scan(%q, %q) visits %q, want %q", bounds[0], bounds[1], got, keys)
	}
}

// openSnapshot takes a snapshot of the store and a copy of the model. If too many are open, it first closes one.
func (m *model) openSnapshot(t *rapid.T) {
	if len(m.snapshots) == snapshotsMax {
		m.closeSnapshot(t)
	}
	m.snapshots = append(m.snapshots, modelSnapshot{must(m.store.Snapshot())(t), maps.Clone(m.state)})
}

// checkSnapshots checks that each open snapshot still has the state at which it was taken.
func (m *model) checkSnapshots(t *rapid.T) {
	for _, s := range m.snapshots {
		requireContents(t, s.snap, s.state)
	}
}

// closeSnapshot checks and closes a random open snapshot, if there is one.
func (m *model) closeSnapshot(t *rapid.T) {
	if len(m.snapshots) == 0 {
		return
	}
	i := rapid.IntRange(0, len(m.snapshots)-1).Draw(t, "snapshot")
	requireContents(t, m.snapshots[i].snap, m.snapshots[i].state)
	requireNoError(t, m.snapshots[i].snap.Close())
	m.snapshots = slices.Delete(m.snapshots, i, i+1)
}

// closeSnapshots checks and closes all open snapshots.
func (m *model) closeSnapshots(t *rapid.T) {
	for _, s := range m.snapshots {
		requireContents(t, s.snap, s.state)
		requireNoError(t, s.snap.Close())
	}
	m.snapshots = nil
}

// checkCheckpoint checks that a checkpoint opens with the model's state, and is independent of the store.
func (m *model) checkCheckpoint(t *rapid.T) {
	dir := m.backend.NewDir()
	requireNoError(t, m.store.Checkpoint(dir))
	copied := must(m.backend.OpenCheckpoint(dir))(t)
	requireContents(t, copied, m.state)

	// The store must not see what is appended to the copy, although they may share files.
	at, w := m.drawAppend(t)
	w.Value = bytes.Repeat([]byte{'c'}, max(Series()[at].ValueBytes, len(w.Value)))
	requireNoError(t, copied.Commit([]store.Write{w}))
	if got := must(copied.Get(w.Key))(t); !bytes.Equal(got, w.Value) {
		t.Fatalf("a record appended to a checkpoint reads as %d bytes, want %d", len(got), len(w.Value))
	}

	requireNoError(t, copied.Close())
	requireContents(t, m.store, m.state)
}

// reopen closes and reopens the store, if the backend supports that, and checks that nothing was lost.
func (m *model) reopen(t *rapid.T) {
	if m.backend.Reopen == nil {
		return
	}
	m.closeSnapshots(t)
	m.store = must(m.backend.Reopen(m.store))(t)
	*m.reopenCount++
	requireContents(t, m.store, m.state)
}
