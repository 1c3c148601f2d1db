package region

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

const (
	bootstrapScanMax   = 64 // a longer log is assumed to contain commands
	bootstrapIndexTerm = 1  // index and term of the first Raft entry
	// The latest logCacheEntries entries stay in memory for the followers and this node's state machine. Few are larger
	// than 512 KiB.
	logCacheEntries = 64
)

// watchedStore wraps a Raft store, and calls onFailure if an operation fails or exceeds the timeout. Without that, a
// leader whose disk hangs would keep sending heartbeats, and prevent a failover (hashicorp/raft#503).
type watchedStore struct {
	backing    LogBacking
	timeout    time.Duration
	onFailure  func(error)
	onAppended func(start time.Time) // may be nil
}

// watchCall runs one operation of the store, which op names in errors. It calls onFailure if the operation stalls or
// fails, because the content of the disk is then unknown. A missing entry or key is not a failure.
func watchCall[T any](w *watchedStore, op string, call func() (T, error)) (T, error) {
	stop := startWatchdog(w.timeout, func() {
		w.onFailure(fmt.Errorf("log store: %s: %w for %v", op, errStalled, w.timeout))
	})
	defer stop()

	value, err := call()
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) && !isKeyNotFound(err) {
		err = fmt.Errorf("log store: %s: %w", op, err)
		w.onFailure(err)
	}
	return value, err
}

// watch is [watchCall] for an operation that returns only an error.
func (w *watchedStore) watch(op string, call func() error) error {
	_, err := watchCall(w, op, func() (struct{}, error) { return struct{}{}, call() })
	return err
}

// isKeyNotFound reports whether err means that a stable store lacks a key. It compares the message, as Raft does,
// because the stores share no error value.
func isKeyNotFound(err error) bool { return err.Error() == "not found" }

func (w *watchedStore) FirstIndex() (uint64, error) {
	return watchCall(w, "first index", w.backing.FirstIndex)
}

func (w *watchedStore) LastIndex() (uint64, error) {
	return watchCall(w, "last index", w.backing.LastIndex)
}

func (w *watchedStore) GetLog(index uint64, log *raft.Log) error {
	return w.watch("read", func() error { return w.backing.GetLog(index, log) })
}

func (w *watchedStore) StoreLog(log *raft.Log) error { return w.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore. It also records how long the write took, so that a leader can detect a slow disk.
func (w *watchedStore) StoreLogs(logs []*raft.Log) error {
	if w.onAppended != nil {
		defer w.onAppended(time.Now())
	}
	return w.watch("append", func() error { return w.backing.StoreLogs(logs) })
}

func (w *watchedStore) DeleteRange(first, last uint64) error {
	return w.watch("truncate", func() error { return w.backing.DeleteRange(first, last) })
}

func (w *watchedStore) Set(key, value []byte) error {
	return w.watch("write a vote", func() error { return w.backing.Set(key, value) })
}

func (w *watchedStore) Get(key []byte) ([]byte, error) {
	return watchCall(w, "read a vote", func() ([]byte, error) { return w.backing.Get(key) })
}

func (w *watchedStore) SetUint64(key []byte, value uint64) error {
	return w.watch("write the term", func() error { return w.backing.SetUint64(key, value) })
}

func (w *watchedStore) GetUint64(key []byte) (uint64, error) {
	return watchCall(w, "read the term", func() (uint64, error) { return w.backing.GetUint64(key) })
}

// logStore is the raft.LogStore and raft.StableStore that Raft uses. It adds a cache and the compaction policy to
// [overlappedLog], and works around two problems that follow the installation of a snapshot:
//   - If the follower's log conflicted with the snapshot, Raft looks up the term of the snapshot's last entry in the
//     log. Without it, the leader would resend the snapshot forever (hashicorp/raft#697). GetLog therefore returns a
//     boundary entry, which has only that index and term.
//   - Raft deletes the whole log, because raft-wal allows no gaps, but still acknowledges the entries after the
//     snapshot. DeleteRange therefore keeps those. alignWithSnapshot has ensured that there is no gap.
type logStore struct {
	*overlappedLog
	cache    *raft.LogCache
	sizes    logSizes
	appends  appendNotifier
	isLeader func() bool
	// oldestRetained returns the first index that a voter still needs after a snapshot, or 0 if no voter is catching
	// up. The log retains at most spareBytes for that voter. If it must remove more, it calls onEarlyCompaction.
	oldestRetained    func() uint64
	spareBytes        func() uint64
	onEarlyCompaction func(needed uint64)
	// trailingEntries and trailingBytes limit the entries that are kept after a snapshot.
	trailingEntries, trailingBytes uint64
	// slowestFollowerIndex returns the first index that a responsive follower needs, or 0.
	slowestFollowerIndex func() uint64
	// dropTrailing is set during [Region.CompactLog]. The log then keeps only what other voters need.
	dropTrailing atomic.Bool
	// onStored is called after entries were stored. Its argument says whether one of them is a command.
	onStored func(commands bool)
	// onStoring is called before entries are written. It must not block.
	onStoring func(logs []*raft.Log)

	voteTerm uint64 // term of the vote that Raft is writing

	boundary  atomic.Pointer[boundaryEntry]
	keepAfter atomic.Uint64 // when Raft deletes the whole log, keep the entries after this index; 0: keep none
}

// boundaryEntry is the position of the last entry that a snapshot covers; see [logStore].
type boundaryEntry struct{ index, term uint64 }

// newLogStore returns a logStore that neither overlaps writes nor retains entries until the caller sets its callbacks
// and limits.
func newLogStore(w *watchedStore, isLeader func() bool, onStored func(commands bool)) *logStore {
	o := &overlappedLog{watchedStore: w, canOverlap: func() bool { return false }}
	cache, _ := raft.NewLogCache(logCacheEntries, o) // fails only if the capacity is not positive
	return &logStore{
		overlappedLog:        o,
		cache:                cache,
		isLeader:             isLeader,
		onStored:             onStored,
		onStoring:            func([]*raft.Log) {},
		oldestRetained:       func() uint64 { return 0 },
		slowestFollowerIndex: func() uint64 { return 0 },
		spareBytes:           func() uint64 { return 0 },
		onEarlyCompaction:    func(uint64) {},
	}
}

var _ raft.MonotonicLogStore = (*logStore)(nil)

// IsMonotonic implements raft.MonotonicLogStore. It tells Raft that the log must have no gaps.
func (*logStore) IsMonotonic() bool { return true }

// GetLog implements raft.LogStore. On a follower, it may return a boundary entry: a stub with only the index and the
// term of an entry that a snapshot covers. If the store fails, GetLog does not return: it ends the calling goroutine.
func (l *logStore) GetLog(index uint64, log *raft.Log) error {
	err := l.cache.GetLog(index, log)
	if err == nil && !l.isLeader() {
		// A leader writes in the background ([overlappedLog]). Once deposed, it must not acknowledge an entry that is
		// only in the cache.
		err = l.awaitDurable(index, nil)
	}

	switch {
	case err == nil && log.Type == boundaryType && l.isLeader():
		// Part of the entry, its attachments, is gone (see [attachmentLog.GetLog]), so the leader must send a snapshot
		// instead.
		return raft.ErrLogNotFound
	case err == nil:
		return nil
	case !errors.Is(err, raft.ErrLogNotFound):
		// Raft would panic on this error. End its goroutine instead, as a shutdown would. watchedStore has already told
		// the region to stop.
		runtime.Goexit()
	case l.isLeader():
		// A leader cannot replicate a boundary entry. ErrLogNotFound makes it send a snapshot.
	default:
		// A follower needs the term of the snapshot's last entry to accept the next one (hashicorp/raft#697).
		if b := l.boundary.Load(); b != nil && b.index == index {
			*log = raft.Log{Index: b.index, Term: b.term, Type: boundaryType}
			return nil
		}
	}

	return err
}

func (l *logStore) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore. It also wakes the replication pipelines that pause while the log is idle, and
// records the size of the entries.
func (l *logStore) StoreLogs(logs []*raft.Log) error {
	// keepAfter protects entries only from the DeleteRange that directly follows a received snapshot.
	l.keepAfter.Store(0)
	l.onStoring(logs)
	if len(logs) > 0 {
		l.appends.notify(logs[len(logs)-1].Index)
	}

	if err := l.cache.StoreLogs(logs); err != nil {
		return errors.Join(err, l.awaitAllDurable()) // adds the cause, of which the cache keeps only the message
	}
	l.sizes.add(logs)
	l.onStored(slices.ContainsFunc(logs, func(log *raft.Log) bool { return log.Type == raft.LogCommand }))
	return nil
}

// DeleteRange implements raft.LogStore. Raft calls it to compact the log after a local snapshot, to clear the log after
// a received snapshot, and to remove a conflicting suffix. In the first two cases, it may remove fewer entries than
// requested.
func (l *logStore) DeleteRange(first, last uint64) error {
	lastIndex, err := l.LastIndex()
	if err != nil {
		return err
	}

	switch keepAfter := l.keepAfter.Load(); {
	case last < lastIndex:
		// Only a compaction leaves the last entry in place, because raftConfig sets TrailingLogs to 1.
		return l.deletePrefix(first, l.compactionLimit(last, lastIndex))
	case keepAfter > 0:
		// Raft is clearing the log after a received snapshot, whose index is keepAfter. Keep the later entries, because
		// Raft will still acknowledge them.
		l.keepAfter.Store(0)
		last = keepAfter
	}

	if first > last {
		return nil
	}
	return l.cache.DeleteRange(first, last)
}

// compactionLimit returns the last index that a compaction may remove. last is the one that Raft has requested, and
// lastIndex is the end of the log. It keeps the trailing entries, and more for voters that lag.
func (l *logStore) compactionLimit(last, lastIndex uint64) uint64 {
	firstKept := l.firstTrailingIndex(l.trailingBytes, lastIndex)
	if l.dropTrailing.Load() {
		firstKept = lastIndex
	}

	// A snapshot costs far more than some entries, so a follower that is merely slow or restarting gets a larger limit.
	if slowest := l.slowestFollowerIndex(); slowest > 0 &&
		slowest >= l.firstTrailingIndex(laggingFactor*l.trailingBytes, lastIndex) {
		firstKept = min(firstKept, slowest)
	}
	if last >= firstKept {
		last = max(firstKept, 1) - 1
	}

	// Keep the entries that follow a snapshot which a voter is receiving or catching up from. It would otherwise need
	// another one (hashicorp/raft#617).
	if needed := l.oldestRetained(); needed > 0 && needed <= last {
		// Give up on that voter if its entries exceed the spare disk space.
		if needed < l.sizes.firstIndexWithin(l.spareBytes()) {
			l.onEarlyCompaction(needed)
			return last
		}
		last = needed - 1
	}

	return last
}

// laggingFactor multiplies the limit on the trailing bytes while a responsive follower needs those entries.
const laggingFactor = 8

// firstTrailingIndex returns the first index of the longest log suffix that has at most bytesMax bytes and at most
// trailingEntries entries. It returns 0 if neither limit applies.
func (l *logStore) firstTrailingIndex(bytesMax, lastIndex uint64) uint64 {
	first := l.sizes.firstIndexWithin(bytesMax)
	if lastIndex >= l.trailingEntries {
		first = max(first, lastIndex-l.trailingEntries+1)
	}
	return first
}

// compactionBatchEntries is the number of entries that are deleted in one step. Appends are blocked during a step, and
// there may be millions of entries to delete after a voter has caught up.
const compactionBatchEntries = 8192

// deletePrefix deletes the entries from first to last at the start of the log, in batches.
func (l *logStore) deletePrefix(first, last uint64) error {
	for ; first <= last; first += compactionBatchEntries {
		if err := l.cache.DeleteRange(first, min(last, first+compactionBatchEntries-1)); err != nil {
			return err
		}
	}
	l.sizes.dropMarksThrough(last)
	return nil
}

// onSnapshotInstalled aligns the log with a received snapshot, and protects the entries after the snapshot from the
// DeleteRange that follows. Raft clears the whole log then, but still acknowledges those entries.
func (l *logStore) onSnapshotInstalled(p *snapshotPointer) error {
	if err := l.alignWithSnapshot(p); err != nil {
		return err
	}

	last, err := l.LastIndex()
	if err != nil {
		return err
	}
	if last > p.Index {
		l.keepAfter.Store(p.Index)
	}

	l.onStored(true /* commands */)
	return nil
}

// Raft's keys for the two parts of its last vote.
const (
	voteTermKey      = "LastVoteTerm"
	voteCandidateKey = "LastVoteCand"
)

// Set implements raft.StableStore. When Raft writes the candidate of a vote, Set also writes the vote's term, which
// [logStore.SetUint64] has held back.
func (l *logStore) Set(key, value []byte) error {
	// Raft writes a vote as two records, the term first. A crash in between would pair the new term with an old
	// candidate, who would then get the vote without a comparison of logs. So write the candidate first. Paired with an
	// old term it has no effect, because Raft's current term is higher.
	err := l.watchedStore.Set(key, value)
	if err == nil && string(key) == voteCandidateKey {
		err = l.watchedStore.SetUint64([]byte(voteTermKey), l.voteTerm)
	}
	return err
}

// SetUint64 implements raft.StableStore. It holds back the term of a vote until [logStore.Set] has written the
// candidate, so that a crash cannot pair the new term with an old candidate.
func (l *logStore) SetUint64(key []byte, value uint64) error {
	if string(key) == voteTermKey {
		l.voteTerm = value // Set writes it after the candidate
		return nil
	}
	err := l.watchedStore.SetUint64(key, value)
	if err != nil && string(key) == currentTermKey {
		// Raft would panic if it could not write its term. End its goroutine instead, as GetLog does.
		runtime.Goexit()
	}
	return err
}

// alignWithSnapshot removes the entries up to a snapshot's index if they conflict with the snapshot. It also remembers
// that index and its term as the boundary entry, which GetLog returns when the log lacks the real one. It is
// idempotent.
func (l *logStore) alignWithSnapshot(p *snapshotPointer) error {
	l.boundary.Store(&boundaryEntry{p.Index, p.Term})
	first, err := l.FirstIndex()
	if err != nil {
		return err
	}
	if first == 0 || first > p.Index {
		return nil
	}

	var entry raft.Log
	err = l.cache.GetLog(p.Index, &entry)
	if err == nil && entry.Term == p.Term {
		return nil
	}
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		return err
	}

	// The log lacks the snapshot's last entry, or has another term there, so the entries up to it may never have been
	// committed. Later entries stay: Raft overwrites them, and a running Raft has their last index in memory.
	if err := l.cache.DeleteRange(first, p.Index); err != nil {
		return fmt.Errorf("remove Raft entries %d to %d, which differ from the snapshot: %w", first, p.Index, err)
	}
	return nil
}
