package store

import (
	"bytes"
	"errors"
	"slices"
)

// Txn is a set of writes over a Getter, which may be another Txn. Reads see the transaction's own writes first. The
// store changes only when the caller commits the result of [Txn.Writes]. Only one goroutine at a time may use a Txn.
// While a child has writes, its parent must not be written.
//
// Merge and Reset empty a Txn, and it can be used again.
type Txn struct {
	base   Getter
	parent *Txn           // nil unless this is a child, in which case it equals base
	writes []Write        // one for each key, and cuts. Their bytes never change, so a parent can take them over.
	index  map[string]int // positions in writes, without the cuts
}

// NewTxn returns an empty transaction over base.
func NewTxn(base Getter) *Txn { return &Txn{base: base, index: map[string]int{}} }

// Child returns an empty transaction over t. t does not see its writes until Merge.
func (t *Txn) Child() *Txn { return &Txn{base: t, parent: t, index: map[string]int{}} }

// Get returns a copy of a value, or ErrNotFound.
func (t *Txn) Get(key []byte) ([]byte, error) {
	for txn := t; ; txn = txn.parent {
		if i := txn.findWrite(key); i >= 0 {
			w := &txn.writes[i]
			if w.Delete {
				return nil, ErrNotFound
			}
			return append(make([]byte, 0, len(w.Value)), w.Value...), nil
		}
		if txn.parent == nil {
			return txn.base.Get(key)
		}
	}
}

// findWrite returns the position of key's write in t.writes, or -1. It ignores cuts, which truncate a key range instead
// of writing their key, and the writes of parents.
func (t *Txn) findWrite(key []byte) int {
	if i, ok := t.index[string(key)]; ok {
		return i
	}
	return -1
}

// Set writes a copy of value.
func (t *Txn) Set(key, value []byte) { t.setOrDelete(key, append([]byte{}, value...), false) }

// Delete deletes a key. It may be absent.
func (t *Txn) Delete(key []byte) { t.setOrDelete(key, nil, true) }

// Cut truncates the append-only series of key so that it begins at that record; see [Write]. Reads see the cut only
// after the commit.
func (t *Txn) Cut(key []byte) { t.appendWrite(Write{Key: bytes.Clone(key), Cut: true}) }

// setOrDelete records a write of key, replacing any earlier one in t. It copies key but not value.
func (t *Txn) setOrDelete(key, value []byte, isDelete bool) {
	if i := t.findWrite(key); i >= 0 {
		t.writes[i].Value = value
		t.writes[i].Delete = isDelete
		return
	}
	t.appendWrite(Write{Key: bytes.Clone(key), Value: value, Delete: isDelete})
}

// appendWrite appends a write of a key that t has not written before, or a cut (a truncation).
func (t *Txn) appendWrite(w Write) {
	if !w.Cut {
		t.index[string(w.Key)] = len(t.writes)
	}
	t.writes = append(t.writes, w)
}

// Merge moves the writes of a child into its parent. It panics if t is not a child, because its writes would be lost.
func (t *Txn) Merge() {
	if t.parent == nil {
		panic("store: Merge of a Txn that has no parent")
	}

	for _, w := range t.writes {
		// A cut truncates the records before its key, so it does not replace a write of that key.
		if i := t.parent.findWrite(w.Key); i >= 0 && !w.Cut {
			t.parent.writes[i] = w
			continue
		}
		t.parent.appendWrite(w)
	}

	t.Reset()
}

// Writes returns t's own writes, in the order in which their keys were first written. The caller must not change them.
// They are valid until t changes.
func (t *Txn) Writes() []Write { return t.writes }

// Reset discards all writes of t. If t is the outermost Txn, its children must be empty.
func (t *Txn) Reset() {
	used := len(t.writes)
	clear(t.writes)
	t.writes = t.writes[:0]
	clear(t.index)
	if cap(t.writes) > reusableCapacity(used) {
		t.writes = nil
		t.index = map[string]int{}
	}
}

// reusableCapacity returns the largest capacity that a Txn may keep for reuse after it has used this many elements. A
// Txn that was large only once therefore releases its memory.
func reusableCapacity(used int) int { return max(reusableCapacityMin, 8*used) }

const reusableCapacityMin = 64

// Scan is like [Reader.Scan] but merges the uncommitted writes of t and its parents into the records of base, the
// reader under the outermost Txn. visit must not write to the range.
func (t *Txn) Scan(base Reader, lower, upper []byte, visit func(key, value []byte) error) error {
	pending := t.writesBetween(lower, upper)

	// visitPendingUpTo visits and consumes the pending writes up to and including key, or all of them if key is nil. It
	// reports whether one of them overwrites or deletes the record with that key.
	visitPendingUpTo := func(key []byte) (replaced bool, err error) {
		for len(pending) > 0 {
			next := pending[0]
			if key != nil && bytes.Compare(next.Key, key) > 0 {
				break
			}

			pending = pending[1:]
			replaced = bytes.Equal(next.Key, key)
			if next.Delete {
				continue
			}
			if err := visit(next.Key, next.Value); err != nil {
				return replaced, err
			}
		}
		return replaced, nil
	}

	// base.Scan turns ErrStopScan into nil, so remember it. Otherwise the remaining writes would still be visited.
	stopped := false
	err := base.Scan(lower, upper, func(key, value []byte) error {
		replaced, err := visitPendingUpTo(key)
		if err == nil && !replaced {
			err = visit(key, value)
		}
		stopped = errors.Is(err, ErrStopScan)
		return err
	})
	if err != nil || stopped {
		return err
	}

	if _, err := visitPendingUpTo(nil); !errors.Is(err, ErrStopScan) {
		return err
	}
	return nil
}

// writesBetween returns the latest write of each key in a range, from t and its parents, sorted by key. It omits cuts
// (truncations), which take effect only at the commit.
func (t *Txn) writesBetween(lower, upper []byte) []Write {
	var writes []Write
	for txn := t; txn != nil; txn = txn.parent {
		for _, w := range txn.writes {
			if !w.Cut && bytes.Compare(w.Key, lower) >= 0 && (upper == nil || bytes.Compare(w.Key, upper) < 0) {
				writes = append(writes, w)
			}
		}
	}

	// A child's writes come before its parent's, so the stable sort and Compact keep the latest write of each key.
	slices.SortStableFunc(writes, func(a, b Write) int { return bytes.Compare(a.Key, b.Key) })
	return slices.CompactFunc(writes, func(a, b Write) bool { return bytes.Equal(a.Key, b.Key) })
}
