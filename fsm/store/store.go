// Package store defines the ordered key-value store of the state machine. It provides the interfaces, the transaction
// [Txn] and an in-memory implementation. fsm/store/pebblestore is the on-disk implementation. fsm/store/storetest tests
// both.
//
// A store guarantees that:
//   - A Commit is atomic. Once it returns, every later read sees it.
//   - After a crash, the store has the first n commits, for some n. It has everything that was committed before the
//     last Sync.
//   - A Snapshot and a Scan see the state at the moment when they began.
//
// A [Series] is an append-only part of the key space. A store rejects changes to its records, and may keep them in
// files. The oldest records of a series can be truncated; see [Write].
//
// A Commit may not be durable when it returns. After a crash, the node replays Raft's log from the applied index, which
// each Commit contains. Writers that need an order among themselves must use their own mutexes.
package store

import (
	"errors"
	"fmt"
)

// Limits of every Store. A Commit that exceeds one changes nothing and returns ErrTooLarge.
const (
	KeyBytesMax    = 1 << 10   // one key
	ValueBytesMax  = 16 << 20  // one value
	CommitBytesMax = 512 << 20 // keys and values of one Commit
)

var (
	// ErrNotFound is returned by Get if there is no such key.
	ErrNotFound = errors.New("key not found")
	// ErrClosed is returned by every method of a store after its Close, and of a snapshot after its own.
	ErrClosed = errors.New("store is closed")
	// ErrInUse is returned by Close while snapshots are open or scans run. The store stays open.
	ErrInUse = errors.New("store has open snapshots")
	// ErrTooLarge is returned by Commit if a key, a value or all of them together exceed a limit.
	ErrTooLarge = errors.New("write exceeds a store limit")
	// ErrEmptyKey is returned by Commit for an empty key.
	ErrEmptyKey = errors.New("empty key")
	// ErrStopScan is returned by the visitor of a Scan to end it early, without an error.
	ErrStopScan = errors.New("enough records")
)

// Getter reads single keys.
type Getter interface {
	// Get returns a copy of the value, which the caller may keep and change, or ErrNotFound or ErrPruned.
	Get(key []byte) ([]byte, error)
}

// Reader reads one state of a store.
type Reader interface {
	Getter
	// Scan calls visit with the records lower ≤ key < upper, in the order of bytes.Compare. A nil bound is open. It
	// sees the state at the moment of the call, and visit may use the store. The arguments of visit are valid until it
	// returns, and must not be changed. Scan ends with the first error of visit, and returns it unless it is
	// ErrStopScan.
	Scan(lower, upper []byte, visit func(key, value []byte) error) error
}

// Write is one change of a Commit. Deleting an absent key is not an error.
type Write struct {
	Key, Value []byte
	Delete     bool
	// Cut truncates the series of Key so that it starts at that record. Get returns ErrPruned for earlier ones, and
	// Scan skips them. A cut before the first record does nothing. A cut beyond the next record is rejected, unless the
	// series is new, in which case it sets where appending starts. Open snapshots and checkpoints keep their records.
	Cut bool
}

// Store is an ordered key-value store. All methods may be called from several goroutines.
type Store interface {
	Reader
	// Commit applies all writes or none. If a key appears twice, the later write wins. Readers see the commit when it
	// returns, but it may not be durable yet. The caller may reuse the slices afterward.
	Commit(writes []Write) error
	// Sync returns when all commits that returned before it are durable.
	Sync() error
	Snapshot() (Snapshot, error)
	// Checkpoint writes a durable copy of the store, with all commits so far, into dir. dir must not exist, and its
	// parent must. If the file system supports hard links, the copy shares files with the store.
	Checkpoint(dir string) error
	// Close closes the store. While snapshots are open or scans run, it returns ErrInUse and changes nothing.
	Close() error
}

// Snapshot reads the state of a store at the moment when it was made. The caller must close it.
type Snapshot interface {
	Reader
	// AllowCuts lets the store delete records that are cut while the snapshot is open. The snapshot may then find them
	// pruned. It is for long-lived snapshots, which would otherwise keep a cut from freeing disk space.
	AllowCuts()
	Close() error
}

// CheckWrites returns the error that Commit must return if the writes exceed a limit, or nil.
func CheckWrites(writes []Write) error {
	total := 0
	for i := range writes {
		w := &writes[i]
		switch {
		case len(w.Key) == 0:
			return fmt.Errorf("write %d of %d: %w", i, len(writes), ErrEmptyKey)
		case len(w.Key) > KeyBytesMax:
			return fmt.Errorf("write %d of %d: key of %d bytes exceeds the limit of %d: %w",
				i, len(writes), len(w.Key), KeyBytesMax, ErrTooLarge)
		case len(w.Value) > ValueBytesMax:
			return fmt.Errorf("write %d of %d: value of %d bytes exceeds the limit of %d: %w",
				i, len(writes), len(w.Value), ValueBytesMax, ErrTooLarge)
		}

		total += len(w.Key) + len(w.Value)
		if total > CommitBytesMax {
			return fmt.Errorf("%d writes exceed the total limit of %d bytes: %w",
				len(writes), CommitBytesMax, ErrTooLarge)
		}
	}

	return nil
}
