package region

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// overlappedLog lets a leader send entries to the other voters while it is still writing them to its own disk
// (docs/design/reasons.md#a-leader-sends-while-it-writes). To Raft, a write appears to complete immediately. Two rules
// make that safe:
//   - Raft sees another voter's acknowledgment only after the entries are on this disk too ([awaitLocalWrite]). A
//     leader without other voters needs no acknowledgment, and does not overlap.
//   - A deposed leader cannot read an entry before it is on its disk ([logStore.GetLog]), so it acknowledges no entry
//     that it may lose.
//
// Every other operation on the log first waits for the pending write.
type overlappedLog struct {
	*watchedStore
	canOverlap func() bool // this node is the leader, and needs another voter to commit
	pending    atomic.Pointer[backgroundWrite]
}

// writesFirst is implemented by a [LogBacking] that may require Raft entries to be written before they are sent.
type writesFirst interface{ WritesFirst() bool }

// backgroundWrite is an append that runs while Raft sends its entries. A failed one stays pending, so that nothing is
// written after it.
type backgroundWrite struct {
	firstIndex uint64
	done       chan struct{} // closed when the write has ended
	err        error         // valid when done is closed
}

// awaitDurable waits until all entries up to index are on the disk, which a leader writes in the background. It returns
// an error if their write has failed, and ErrClosed if stop is closed first.
func (o *overlappedLog) awaitDurable(index uint64, stop <-chan struct{}) error {
	w := o.pending.Load()
	if w == nil || index < w.firstIndex {
		return nil
	}
	select {
	case <-w.done:
		return w.err
	case <-stop:
		return ErrClosed
	}
}

// awaitAllDurable waits for the pending write, if there is one, and returns its error.
func (o *overlappedLog) awaitAllDurable() error { return o.awaitDurable(^uint64(0), nil) }

// StoreLogs implements raft.LogStore. It waits for the previous write. On a leader that cannot commit alone, it then
// starts this write in the background and returns, so that Raft replicates the entries while they are written. Raft
// calls it from one goroutine.
func (o *overlappedLog) StoreLogs(logs []*raft.Log) error {
	if err := o.awaitAllDurable(); err != nil {
		return err
	}

	// Write a configuration synchronously, because it may allow this node to commit without any acknowledgment.
	isConfiguration := func(l *raft.Log) bool { return l.Type == raft.LogConfiguration }
	if len(logs) == 0 || !o.canOverlap() || slices.ContainsFunc(logs, isConfiguration) {
		return o.watchedStore.StoreLogs(logs)
	}

	w := &backgroundWrite{firstIndex: logs[0].Index, done: make(chan struct{})}
	o.pending.Store(w)
	go func() {
		w.err = o.watchedStore.StoreLogs(logs)

		// A failed write stays pending, so that every later operation returns its error.
		if w.err == nil {
			o.pending.Store(nil)
		}
		close(w.done)
	}()

	return nil
}

func (o *overlappedLog) StoreLog(log *raft.Log) error { return o.StoreLogs([]*raft.Log{log}) }

// GetLog implements raft.LogStore. If the entry is still being written, it waits for that.
func (o *overlappedLog) GetLog(index uint64, log *raft.Log) error {
	if err := o.awaitDurable(index, nil); err != nil {
		return err
	}
	return o.watchedStore.GetLog(index, log)
}

// FirstIndex implements raft.LogStore. It waits for the pending write, which Raft believes to be complete.
func (o *overlappedLog) FirstIndex() (uint64, error) {
	if err := o.awaitAllDurable(); err != nil {
		return 0, err
	}
	return o.watchedStore.FirstIndex()
}

// LastIndex implements raft.LogStore. It waits for the pending write, which Raft believes to be complete.
func (o *overlappedLog) LastIndex() (uint64, error) {
	if err := o.awaitAllDurable(); err != nil {
		return 0, err
	}
	return o.watchedStore.LastIndex()
}

// DeleteRange implements raft.LogStore. It waits for the pending write, which Raft believes to be complete.
func (o *overlappedLog) DeleteRange(first, last uint64) error {
	if err := o.awaitAllDurable(); err != nil {
		return err
	}
	return o.watchedStore.DeleteRange(first, last)
}

// close waits for the pending write, and closes the underlying store. After the timeout, it leaves the store open and
// returns an error.
func (o *overlappedLog) close(timeout time.Duration) error {
	if !finishesWithin(timeout, func() { _ = o.awaitAllDurable() }) { // a failed write was already reported
		return fmt.Errorf("close the Raft log: a write did not complete within %v: %w", timeout, errStalled)
	}
	return closeNamed("the Raft log", o.backing)
}
