// Package storetest tests that a store.Store provides the guarantees of package store. Only tests import it.
//
// It does not test crashes. Those tests require a crash-simulating file system, so each implementation has its own.
package storetest

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/store"
)

// Series returns the series of every store under test. Their keys are between other keys of these tests, and two series
// are adjacent.
func Series() []store.Series {
	return []store.Series{{Prefix: 'P'}, {Prefix: 'Q', ValueBytes: 3}, {Prefix: '{'}}
}

// Backend makes and opens stores of one implementation, all with [Series].
type Backend struct {
	// Open returns a new, empty store.
	Open func() (store.Store, error)
	// Reopen closes a store and opens it again in the same place. It is nil if a closed store is lost.
	Reopen func(store.Store) (store.Store, error)
	// OpenCheckpoint opens a directory that Checkpoint wrote.
	OpenCheckpoint func(dir string) (store.Store, error)
	// NewDir returns a path that does not exist, in a directory that exists.
	NewDir func() string
}

// Run runs all tests.
func Run(t *testing.T, b Backend) {
	t.Run("model", func(t *testing.T) { runModel(t, b) })
	for _, test := range []struct {
		name string
		run  func(*testing.T, Backend, store.Store)
	}{
		{"values", testValues},
		{"commit is whole", testCommitIsAtomic},
		{"series only grow", testSeriesAreAppendOnly},
		{"limits", testLimits},
		{"scan bounds", testScanBounds},
		{"scan ends", testScanStopsEarly},
		{"snapshot", testSnapshot},
		{"checkpoint", testCheckpoint},
		{"concurrent readers", testConcurrentReaders},
	} {
		t.Run(test.name, func(t *testing.T) {
			st := must(b.Open())(t)
			test.run(t, b, st)
			requireNoError(t, st.Close())
		})
	}

	t.Run("closed", func(t *testing.T) { testClosed(t, b) })
}

// fataler has the methods that *testing.T and *rapid.T share.
type fataler interface {
	Helper()
	Fatalf(format string, args ...any)
}

// must returns a function that returns v, or fails the test if err is not nil. Use it as must(f())(t).
func must[T any](v T, err error) func(fataler) T {
	return func(t fataler) T {
		t.Helper()
		requireNoError(t, err)
		return v
	}
}

func requireNoError(t fataler, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("unexpected error: %v", err)
	}
}

func requireErrorIs(t fataler, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("error is %v, want %v", err, want)
	}
}

func setWrite(key, value string) store.Write {
	return store.Write{Key: []byte(key), Value: []byte(value)}
}
func deleteWrite(key string) store.Write { return store.Write{Key: []byte(key), Delete: true} }

// Records returns copies of the records lower ≤ key < upper.
func Records(t fataler, r store.Reader, lower, upper []byte) (all []store.Write) {
	t.Helper()
	requireNoError(t, r.Scan(lower, upper, func(key, value []byte) error {
		if n := len(all); n > 0 && bytes.Compare(all[n-1].Key, key) >= 0 {
			return fmt.Errorf("the scan went from %q to %q", all[n-1].Key, key)
		}
		all = append(all, setWrite(string(key), string(value)))
		return nil
	}))
	return all
}

// requireContents fails the test unless Scan finds exactly the wanted records in r, and Get returns each of them.
func requireContents(t fataler, r store.Reader, want map[string]string) {
	t.Helper()
	got := map[string]string{}
	for _, w := range Records(t, r, nil, nil) {
		got[string(w.Key)] = string(w.Value)
	}

	if !maps.Equal(got, want) {
		t.Fatalf("holds %d keys %v, want %d keys %v", len(got), summarizeKeys(got), len(want), summarizeKeys(want))
	}

	for key, value := range want {
		if b := must(r.Get([]byte(key)))(t); string(b) != value {
			t.Fatalf("Get(%q) = %q, want %q", key, b, value)
		}
	}
}

// summarizeKeys formats the first 30 keys of m in sorted order, for a failure message.
func summarizeKeys(m map[string]string) string {
	keys := slices.Sorted(maps.Keys(m))
	return fmt.Sprintf("%.20q", keys[:min(len(keys), 30)])
}

// testValues checks that the store copies keys and values, supports empty values, and applies the last write of a key
// in a commit.
func testValues(t *testing.T, _ Backend, st store.Store) {
	_, err := st.Get([]byte("a"))
	requireErrorIs(t, err, store.ErrNotFound)
	_, err = st.Get(nil)
	requireErrorIs(t, err, store.ErrNotFound)

	requireNoError(t, st.Commit(nil))
	key := []byte("a")
	value := []byte("one")
	requireNoError(t, st.Commit([]store.Write{{Key: key, Value: value}, setWrite("empty", "")}))

	// After Commit, the slices are the caller's again.
	key[0] = 'x'
	value[0] = 'x'
	requireContents(t, st, map[string]string{"a": "one", "empty": ""})

	got := must(st.Get([]byte("a")))(t)
	got[0] = 'x' // and so is what Get returned
	requireContents(t, st, map[string]string{"a": "one", "empty": ""})
	if b := must(st.Get([]byte("empty")))(t); b == nil {
		t.Fatalf("an empty value reads as nil")
	}

	requireNoError(t, st.Commit([]store.Write{
		setWrite("a", "1"), setWrite("a", "2"), deleteWrite("empty"), deleteWrite("absent"),
		setWrite("b", "3"), deleteWrite("b"), deleteWrite("c"), setWrite("c", "4"),
	}))
	requireContents(t, st, map[string]string{"a": "2", "c": "4"})
}

// testCommitIsAtomic checks that a commit with one invalid write changes nothing.
func testCommitIsAtomic(t *testing.T, _ Backend, st store.Store) {
	requireNoError(t, st.Commit([]store.Write{setWrite("a", "1")}))
	requireErrorIs(t, st.Commit([]store.Write{setWrite("a", "2"), setWrite("b", "2"), setWrite("", "2")}),
		store.ErrEmptyKey)
	requireContents(t, st, map[string]string{"a": "1"})
}

// testSeriesAreAppendOnly checks that the store rejects a whole commit if it overwrites, deletes or skips a record of a
// series, or has a key or value of the wrong length.
func testSeriesAreAppendOnly(t *testing.T, _ Backend, st store.Store) {
	variable := Series()[0]
	fixed := Series()[1]
	record := func(s store.Series, n uint64, value string) store.Write {
		return setWrite(string(s.AppendKey(nil, n)), value)
	}
	requireNoError(t, st.Commit([]store.Write{
		record(variable, 0, "zero"), record(fixed, 0, "000"), record(variable, 1, ""),
	}))
	want := map[string]string{
		string(variable.AppendKey(nil, 0)): "zero",
		string(variable.AppendKey(nil, 1)): "",
		string(fixed.AppendKey(nil, 0)):    "000",
	}

	for _, test := range []struct {
		says  string
		write store.Write
	}{
		{"record 1 exists", record(variable, 1, "one")},
		{"record 0 exists", record(fixed, 0, "000")},
		{"record 4 would leave a gap after the 3", record(variable, 4, "four")},
		{"record 0 cannot be deleted", deleteWrite(string(variable.AppendKey(nil, 0)))},
		{"record 9 cannot be deleted", deleteWrite(string(variable.AppendKey(nil, 9)))},
		{"record 1 has 2 bytes, and all must have 3", record(fixed, 1, "11")},
		{"record 1 has 0 bytes, and all must have 3", record(fixed, 1, "")},
		{"key 50 is not", setWrite("P", "")},
		{"key 5000000000000000030a is not", setWrite("P\x00\x00\x00\x00\x00\x00\x00\x03\n", "")},
	} {
		err := st.Commit([]store.Write{setWrite("a", "1"), record(variable, 2, "two"), test.write})
		requireErrorIs(t, err, store.ErrNotAppended)
		if !strings.Contains(err.Error(), test.says) {
			t.Fatalf("error %q does not say %q", err, test.says)
		}
		requireContents(t, st, want)
	}

	requireNoError(t, st.Commit([]store.Write{record(variable, 2, "two")}))
	want[string(variable.AppendKey(nil, 2))] = "two"
	requireContents(t, st, want)
}

// testLimits checks that the store accepts the largest key and value, and rejects larger keys, values and commits.
func testLimits(t *testing.T, _ Backend, st store.Store) {
	key := bytes.Repeat([]byte{'k'}, store.KeyBytesMax+1)
	value := make([]byte, store.ValueBytesMax+1)
	requireNoError(t, st.Commit([]store.Write{{Key: key[1:], Value: value[1:]}}))
	if got := must(st.Get(key[1:]))(t); len(got) != store.ValueBytesMax {
		t.Fatalf("the largest value reads as %d bytes", len(got))
	}

	requireErrorIs(t, st.Commit([]store.Write{{Key: key}}), store.ErrTooLarge)
	requireErrorIs(t, st.Commit([]store.Write{{Key: key[1:], Value: value}}), store.ErrTooLarge)
	var many []store.Write
	for range store.CommitBytesMax / store.ValueBytesMax {
		many = append(many, store.Write{Key: key[1:], Value: value[1:]})
	}

	requireErrorIs(t, st.Commit(many), store.ErrTooLarge)
	requireNoError(t, st.Commit([]store.Write{{Key: key[1:], Delete: true}}))
	requireContents(t, st, map[string]string{})
}

// testScanBounds checks that Scan includes its lower bound, excludes its upper bound, and treats nil as unbounded.
func testScanBounds(t *testing.T, _ Backend, st store.Store) {
	requireNoError(t, st.Commit([]store.Write{
		setWrite("\x00", "0"), setWrite("b", "1"), setWrite("b\x00", "2"), setWrite("d", "3"),
		setWrite("\xff\xff", "4"),
	}))
	for _, test := range []struct {
		lower, upper []byte
		want         string
	}{
		{nil, nil, "01234"},
		{[]byte{}, nil, "01234"},
		{[]byte("b"), nil, "1234"},
		{[]byte("a"), []byte("c"), "12"},
		{[]byte("b\x00"), []byte("d"), "2"},
		{nil, []byte("b"), "0"},
		{nil, []byte{}, ""},
		{[]byte("b"), []byte("b"), ""},
		{[]byte("d"), []byte("b"), ""},
		{[]byte("e"), []byte("f"), ""},
		{[]byte("\xff\xff\x00"), nil, ""},
	} {
		got := ""
		for _, r := range Records(t, st, test.lower, test.upper) {
			got += string(r.Value)
		}
		if got != test.want {
			t.Fatalf("[%q, %q) has %q, want %q", test.lower, test.upper, got, test.want)
		}
	}
}

// testScanStopsEarly checks that Scan stops at the visitor's first error, and returns it unless it is ErrStopScan.
func testScanStopsEarly(t *testing.T, _ Backend, st store.Store) {
	requireNoError(t, st.Commit([]store.Write{
		setWrite("A", ""), setWrite(string(Series()[0].AppendKey(nil, 0)), ""), setWrite("a", ""),
	}))
	results := map[error]error{store.ErrStopScan: nil, store.ErrTooLarge: store.ErrTooLarge}
	for end, want := range results { //detlint:allow any order
		for last := range 3 {
			visited := 0
			requireErrorIs(t, st.Scan(nil, nil, func(_, _ []byte) error {
				visited++
				if visited > last {
					return end
				}
				return nil
			}), want)

			if visited != last+1 {
				t.Fatalf("the scan visited %d records, although number %d returned %q", visited, last+1, end)
			}
		}
	}
}

// testSnapshot checks that snapshots and scans do not see later commits, and that the store cannot be closed while they
// are open.
func testSnapshot(t *testing.T, _ Backend, st store.Store) {
	requireNoError(t, st.Commit([]store.Write{setWrite("a", "1"), setWrite("b", "1")}))
	snap := must(st.Snapshot())(t)
	seen := ""
	requireNoError(t, st.Scan(nil, nil, func(key, value []byte) error {
		seen += string(key) + string(value)
		requireErrorIs(t, st.Close(), store.ErrInUse)
		return st.Commit([]store.Write{setWrite("a", "2"), deleteWrite("b"), setWrite("c", "2")})
	}))

	if seen != "a1b1" {
		t.Fatalf("a scan sees %q, want a1b1 as at its start", seen)
	}

	requireNoError(t, st.Sync())
	old := map[string]string{"a": "1", "b": "1"}
	now := map[string]string{"a": "2", "c": "2"}
	requireContents(t, snap, old)
	requireContents(t, st, now)
	_, err := snap.Get([]byte("c"))
	requireErrorIs(t, err, store.ErrNotFound)
	requireErrorIs(t, st.Close(), store.ErrInUse)
	requireNoError(t, snap.Close())
	_, err = snap.Get([]byte("a"))
	requireErrorIs(t, err, store.ErrClosed)
	requireErrorIs(t, snap.Scan(nil, nil, nil), store.ErrClosed)
	requireErrorIs(t, snap.Close(), store.ErrClosed)
	requireContents(t, st, now)
}

// testCheckpoint checks that a checkpoint has exactly the earlier commits and is independent of the store, even if the
// store is empty.
func testCheckpoint(t *testing.T, backend Backend, st store.Store) {
	want := map[string]string{}
	var writes []store.Write
	for i := range 3000 { // enough for several files where there are files
		key := fmt.Sprintf("key-%04d", i)
		value := fmt.Sprintf("%0400d", i)
		want[key] = value
		writes = append(writes, setWrite(key, value))
	}
	requireNoError(t, st.Commit(writes))
	dir := backend.NewDir()
	requireNoError(t, st.Checkpoint(dir))
	if err := st.Checkpoint(dir); err == nil {
		t.Fatalf("a second checkpoint into the same directory went through")
	}
	requireNoError(t, st.Commit([]store.Write{setWrite("later", "1"), deleteWrite("key-0000")}))
	copied := must(backend.OpenCheckpoint(dir))(t)
	requireContents(t, copied, want)
	requireNoError(t, copied.Commit([]store.Write{setWrite("other", "1")}))
	if _, err := st.Get([]byte("other")); !errors.Is(err, store.ErrNotFound) {
		t.Fatalf("a write to the checkpoint shows in the store: %v", err)
	}
	requireNoError(t, copied.Close())

	empty := must(backend.Open())(t)
	dir = backend.NewDir()
	requireNoError(t, empty.Checkpoint(dir))
	requireNoError(t, empty.Close())
	copied = must(backend.OpenCheckpoint(dir))(t)
	requireContents(t, copied, map[string]string{})
	requireNoError(t, copied.Close())
}

// testConcurrentReaders commits pairs of equal values while others read. No reader may see half a commit.
func testConcurrentReaders(t *testing.T, _ Backend, st store.Store) {
	const rounds, readers = 300, 4
	requireNoError(t, st.Commit([]store.Write{setWrite("a", "0"), setWrite("b", "0")}))
	errs := make(chan error, readers)
	stop := make(chan struct{})
	for range readers {
		go func() {
			for {
				select {
				case <-stop:
					errs <- nil
					return
				default:
				}
				if err := checkPairIsEqual(st); err != nil {
					errs <- err
					return
				}
			}
		}()
	}

	for i := range rounds {
		v := fmt.Sprint(i + 1)
		requireNoError(t, st.Commit([]store.Write{setWrite("a", v), setWrite("b", v)}))
	}

	close(stop)
	for range readers {
		requireNoError(t, <-errs)
	}
}

// checkPairIsEqual returns an error unless the keys "a" and "b" have the same value in a new snapshot.
func checkPairIsEqual(st store.Store) error {
	snap, err := st.Snapshot()
	if err != nil {
		return err
	}

	a, err := snap.Get([]byte("a"))
	if err != nil {
		return err
	}

	b, err := snap.Get([]byte("b"))
	if err != nil {
		return err
	}
	if !bytes.Equal(a, b) {
		return fmt.Errorf("a snapshot holds a=%s and b=%s", a, b)
	}
	return snap.Close()
}

// testClosed checks that every method of a closed store returns ErrClosed.
func testClosed(t *testing.T, b Backend) {
	st := must(b.Open())(t)
	requireNoError(t, st.Commit([]store.Write{setWrite("a", "1")}))
	requireNoError(t, st.Close())
	for _, call := range []struct {
		name string
		do   func() error
	}{
		{"Get", func() error { _, err := st.Get([]byte("a")); return err }},
		{"Scan", func() error { return st.Scan(nil, nil, nil) }},
		{"Commit", func() error { return st.Commit([]store.Write{setWrite("a", "1")}) }},
		{"empty Commit", func() error { return st.Commit(nil) }},
		{"Sync", st.Sync},
		{"Snapshot", func() error { _, err := st.Snapshot(); return err }},
		{"Checkpoint", func() error { return st.Checkpoint(b.NewDir()) }},
		{"Close", st.Close},
	} {
		t.Run(call.name, func(t *testing.T) { requireErrorIs(t, call.do(), store.ErrClosed) })
	}
}
