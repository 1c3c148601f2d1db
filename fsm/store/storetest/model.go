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
	backend   Backend
	store     store.Store
	state     map[string]string
	counts    []uint64 // number of the next record of each series
	snapshots []modelSnapshot
	reopened  *int // number of times in all runs
}

type modelSnapshot struct {
	snap  store.Snapshot
	state map[string]string
}

func runModel(t *testing.T, backend Backend) {
	reopened := 0
	rapid.Check(t, func(t *rapid.T) {
		m := &model{
			backend:  backend,
			store:    must(backend.Open())(t),
			state:    map[string]string{},
			counts:   make([]uint64, len(Series())),
			reopened: &reopened,
		}

		t.Repeat(map[string]func(*rapid.T){
			"commit":     m.commit,
			"cut":        m.cut,
			"refuse":     m.refuse,
			"get":        m.get,
			"scan":       m.scan,
			"snapshot":   m.snapshot,
			"read old":   m.readOld,
			"release":    m.release,
			"checkpoint": m.checkpoint,
			"sync":       func(t *rapid.T) { noError(t, m.store.Sync()) },
			"reopen":     m.reopen,
		})

		wantAll(t, m.store, m.state)
		m.releaseAll(t)
		noError(t, m.store.Close())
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

func drawValue(t *rapid.T) string {
	return strings.Repeat("v", rapid.SampledFrom([]int{0, 1, 2, 5000}).Draw(t, "length"))
}

// drawAppend draws the next record of a series.
func (m *model) drawAppend(t *rapid.T) (at int, w store.Write) {
	at = rapid.IntRange(0, len(Series())-1).Draw(t, "series")
	series := Series()[at]
	value := drawValue(t)
	if series.ValueBytes > 0 {
		value = fmt.Sprintf("%0*d", series.ValueBytes, m.counts[at])
	}
	return at, set(string(series.AppendKey(nil, m.counts[at])), value)
}

func (m *model) commit(t *rapid.T) {
	var writes []store.Write
	for range rapid.IntRange(0, 12).Draw(t, "writes") {
		if rapid.Bool().Draw(t, "append") {
			at, w := m.drawAppend(t)
			writes = append(writes, w)
			m.state[string(w.Key)] = string(w.Value)
			m.counts[at]++
			continue
		}

		key := drawKey(t, "key")
		if rapid.Bool().Draw(t, "delete") {
			writes = append(writes, del(key))
			delete(m.state, key)
			continue
		}

		value := drawValue(t)
		writes = append(writes, set(key, value))
		m.state[key] = value
	}

	noError(t, m.store.Commit(writes))
}

// cut cuts a series anywhere, and may append to it in the same transaction.
func (m *model) cut(t *rapid.T) {
	at, w := m.drawAppend(t)
	series := Series()[at]
	last := m.counts[at]
	if last == 0 {
		last = 15 // a new series may begin anywhere
	}

	first := rapid.Uint64Range(0, last).Draw(t, "first")
	m.counts[at] = max(m.counts[at], first)
	for n := range first {
		delete(m.state, string(series.AppendKey(nil, n)))
	}

	txn := store.NewTxn(m.store)
	child := txn.Child()
	child.Cut(series.AppendKey(nil, first))
	if rapid.Bool().Draw(t, "append") {
		key := series.AppendKey(nil, m.counts[at])
		child.Set(key, w.Value)
		m.state[string(key)] = string(w.Value)
		m.counts[at]++
	}
	child.Merge()
	noError(t, m.store.Commit(txn.Writes()))
}

// absent returns the error of Get for a key that is not in the state.
func (m *model) absent(key string) error {
	for at, series := range Series() {
		if n, ok := series.Number([]byte(key)); ok && n < m.counts[at] {
			return merkle.ErrPruned
		}
	}
	return store.ErrNotFound
}

// refuse tries a commit whose last write is wrong.
func (m *model) refuse(t *rapid.T) {
	at, good := m.drawAppend(t)
	wrong := rapid.SampledFrom([]store.Write{
		good, del(string(good.Key)), set(string(Series()[at].AppendKey(nil, m.counts[at]+2)), string(good.Value)),
		{Key: Series()[at].AppendKey(nil, m.counts[at]+2), Cut: true},
		{Key: good.Key, Cut: true, Delete: true},
		{Key: []byte("a"), Cut: true},
	})
	writes := []store.Write{set(drawKey(t, "key"), "refused"), good, wrong.Draw(t, "wrong")}
	isError(t, m.store.Commit(writes), store.ErrNotAppended)
}

func (m *model) get(t *rapid.T) {
	key := drawAnyKey(t, "key")
	got, err := m.store.Get([]byte(key))
	want, ok := m.state[key]
	if !ok {
		isError(t, err, m.absent(key))
		return
	}

	noError(t, err)
	if string(got) != want {
		t.Fatalf("Get(%q) has %d bytes, want %d", key, len(got), len(want))
	}
}

// scan compares a range with the sorted keys.
func (m *model) scan(t *rapid.T) {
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

func (m *model) snapshot(t *rapid.T) {
	if len(m.snapshots) == snapshotsMax {
		m.release(t)
	}
	m.snapshots = append(m.snapshots, modelSnapshot{must(m.store.Snapshot())(t), maps.Clone(m.state)})
}

func (m *model) readOld(t *rapid.T) {
	for _, s := range m.snapshots {
		wantAll(t, s.snap, s.state)
	}
}

func (m *model) release(t *rapid.T) {
	if len(m.snapshots) == 0 {
		return
	}
	i := rapid.IntRange(0, len(m.snapshots)-1).Draw(t, "snapshot")
	wantAll(t, m.snapshots[i].snap, m.snapshots[i].state)
	noError(t, m.snapshots[i].snap.Close())
	m.snapshots = slices.Delete(m.snapshots, i, i+1)
}

func (m *model) releaseAll(t *rapid.T) {
	for _, s := range m.snapshots {
		wantAll(t, s.snap, s.state)
		noError(t, s.snap.Close())
	}
	m.snapshots = nil
}

func (m *model) checkpoint(t *rapid.T) {
	dir := m.backend.NewDir()
	noError(t, m.store.Checkpoint(dir))
	copied := must(m.backend.OpenCheckpoint(dir))(t)
	wantAll(t, copied, m.state)

	// The store must not see what is appended to the copy, although they may share files.
	at, w := m.drawAppend(t)
	w.Value = bytes.Repeat([]byte{'c'}, max(Series()[at].ValueBytes, len(w.Value)))
	noError(t, copied.Commit([]store.Write{w}))
	if got := must(copied.Get(w.Key))(t); !bytes.Equal(got, w.Value) {
		t.Fatalf("a record appended to a checkpoint reads as %d bytes, want %d", len(got), len(w.Value))
	}

	noError(t, copied.Close())
	wantAll(t, m.store, m.state)
}

func (m *model) reopen(t *rapid.T) {
	if m.backend.Reopen == nil {
		return
	}
	m.releaseAll(t)
	m.store = must(m.backend.Reopen(m.store))(t)
	*m.reopened++
	wantAll(t, m.store, m.state)
}
