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
	bootstrapScanMax   = 64 // a log with more entries has commands, whatever they are
	bootstrapIndexTerm = 1  // index and term of the first Raft entry
	// The latest logCacheEntries stay in memory for followers and this node's state machine. Few are longer than 512
	// KiB.
	logCacheEntries = 64
)

// watchedStore reports the first call of a log store that fails or takes too long. Without that, a leader whose disk
// hangs would continue to send heartbeats (hashicorp/raft #503).
type watchedStore struct {
	backing    LogBacking
	timeout    time.Duration
	onFailure  func(error)
	writeTimes *writeTimes // may be nil
}

// watchCall makes a call of the store. It reports a call that stalls, and an error after which the content of the disk
// is unknown.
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

// watch is [watchCall] for a call without a value.
func (w *watchedStore) watch(op string, call func() error) error {
	_, err := watchCall(w, op, func() (struct{}, error) { return struct{}{}, call() })
	return err
}

// isKeyNotFound compares the text, as Raft does, because the stores have no common error value.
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

func (w *watchedStore) StoreLogs(logs []*raft.Log) error {
	if w.writeTimes != nil {
		defer w.writeTimes.add(time.Now())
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

// logStore is the log that Raft uses. It adds three things to the watched store: a cache, writes that overlap with
// sending, and the last entry of the latest snapshot as a boundary entry, which has only a term. If a follower's log
// differed from a received snapshot, Raft asks for that term. With a wrong response, the leader would send the snapshot
// again and again (hashicorp/raft #697).
//
// Raft removes all entries after it has installed a snapshot, because raft-wal allows no gaps, but still believes that
// they exist and acknowledges them. So logStore keeps those after the snapshot. align has made sure that there is no
// gap.
type logStore struct {
	*overlappedLog
	cache    *raft.LogCache
	sizes    logSizes
	appends  appendNotifier
	isLeader func() bool
	// oldestRetained returns the first entry that a voter still needs after a snapshot, or 0 if no voter is catching
	// up. The log keeps at most spare bytes for that voter. If it has to remove more, it calls onEarlyCompaction.
	oldestRetained    func() uint64
	spareBytes        func() uint64
	onEarlyCompaction func(needed uint64)
	// limits of the Raft entries that are kept after a snapshot
	trailingEntries, trailingBytes uint64
	// slowestFollower returns the first entry that a follower in reach needs, or 0.
	slowestFollower func() uint64
	// noTrailing is set while the log is cut after pruning. It then keeps only what other voters need.
	noTrailing atomic.Bool
	// onStored is called after Raft entries were stored. commands reports whether one of them is a command.
	onStored func(commands bool)
	// onStoring is called before Raft entries are written. It must not block.
	onStoring func(logs []*raft.Log)

	voteTerm uint64 // term of the vote that Raft is writing

	boundary  atomic.Pointer[boundaryEntry]
	keepAfter atomic.Uint64 // when Raft removes all entries, keep those after this index; 0: keep none
}

type boundaryEntry struct{ index, term uint64 }

func newLogStore(w *watchedStore, isLeader func() bool, onStored func(commands bool)) *logStore {
	o := &overlappedLog{watchedStore: w, canOverlap: func() bool { return false }}
	cache, _ := raft.NewLogCache(logCacheEntries, o) // fails only without room for a Raft entry
	return &logStore{
		overlappedLog:     o,
		cache:             cache,
		isLeader:          isLeader,
		onStored:          onStored,
		onStoring:         func([]*raft.Log) {},
		oldestRetained:    func() uint64 { return 0 },
		slowestFollower:   func() uint64 { return 0 },
		spareBytes:        func() uint64 { return 0 },
		onEarlyCompaction: func(uint64) {},
	}
}

var _ raft.MonotonicLogStore = (*logStore)(nil)

// IsMonotonic implements raft.MonotonicLogStore: there must be no gaps.
func (*logStore) IsMonotonic() bool { return true }

// GetLog implements raft.LogStore. Raft panics if it cannot read its log. Instead, GetLog ends the goroutine, as a
// shutdown would. The region has already been told to stop.
func (l *logStore) GetLog(index uint64, log *raft.Log) error {
	err := l.cache.GetLog(index, log)
	if err == nil && !l.isLeader() {
		// The cache may have an entry that this former leader is still writing; see [overlappedLog].
		err = l.awaitDurable(index, nil)
	}

	switch {
	case err == nil && log.Type == boundaryType && l.isLeader():
		// The entry's attachments are unknown (see [attachmentLog.GetLog]), so the leader must send a snapshot.
		return raft.ErrLogNotFound
	case err == nil:
		return nil
	case !errors.Is(err, raft.ErrLogNotFound):
		runtime.Goexit()
	case l.isLeader():
		// Without the Raft entry, a leader sends a snapshot.
	default:
		if b := l.boundary.Load(); b != nil && b.index == index {
			*log = raft.Log{Index: b.index, Term: b.term, Type: boundaryType}
			return nil
		}
	}

	return err
}

func (l *logStore) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

func (l *logStore) StoreLogs(logs []*raft.Log) error {
	l.keepAfter.Store(0)
	l.onStoring(logs)
	if len(logs) > 0 {
		l.appends.notify(logs[len(logs)-1].Index)
	}

	if err := l.cache.StoreLogs(logs); err != nil {
		return errors.Join(err, l.awaitAllDurable()) // the cache keeps only the text of the error
	}
	l.sizes.add(logs)
	l.onStored(slices.ContainsFunc(logs, func(log *raft.Log) bool { return log.Type == raft.LogCommand }))
	return nil
}

// DeleteRange implements raft.LogStore. It may remove fewer entries than Raft asks for; see [logStore].
func (l *logStore) DeleteRange(first, last uint64) error {
	lastIndex, err := l.LastIndex()
	if err != nil {
		return err
	}

	// After a snapshot of its own, Raft never removes the last entry. A range that includes it has another reason.
	switch keepAfter := l.keepAfter.Load(); {
	case last < lastIndex:
		return l.deletePrefix(first, l.compactionLimit(last, lastIndex))
	case keepAfter > 0:
		l.keepAfter.Store(0)
		last = keepAfter
	}

	if first > last {
		return nil
	}
	return l.cache.DeleteRange(first, last)
}

// compactionLimit returns the last entry to remove. last is the one that Raft would remove.
func (l *logStore) compactionLimit(last, lastIndex uint64) uint64 {
	firstKept := l.firstTrailingIndex(l.trailingBytes, lastIndex)
	if l.noTrailing.Load() {
		firstKept = lastIndex
	}

	// A snapshot costs far more than some entries, so a follower that is only slow or restarts gets more room.
	if slowest := l.slowestFollower(); slowest > 0 &&
		slowest >= l.firstTrailingIndex(laggingFactor*l.trailingBytes, lastIndex) {
		firstKept = min(firstKept, slowest)
	}
	if last >= firstKept {
		last = max(firstKept, 1) - 1
	}

	// Without these Raft entries, a voter that receives a snapshot would need another one (hashicorp/raft #617).
	if needed := l.oldestRetained(); needed > 0 && needed <= last {
		if needed < l.sizes.firstIndexWithin(l.spareBytes()) {
			l.onEarlyCompaction(needed)
			return last
		}
		last = needed - 1
	}

	return last
}

// laggingFactor multiplies the limit on the trailing bytes while a follower in reach needs them.
const laggingFactor = 8

// firstTrailingIndex returns the first of the trailing entries, limited both by their bytes and by their number.
func (l *logStore) firstTrailingIndex(bytesMax, lastIndex uint64) uint64 {
	first := l.sizes.firstIndexWithin(bytesMax)
	if lastIndex >= l.trailingEntries {
		first = max(first, lastIndex-l.trailingEntries+1)
	}
	return first
}

// compactionBatchEntries is the number of Raft entries removed in one step. Nothing can be appended during a step, and
// there may be millions of entries after a voter has caught up.
const compactionBatchEntries = 8192

func (l *logStore) deletePrefix(first, last uint64) error {
	for ; first <= last; first += compactionBatchEntries {
		if err := l.cache.DeleteRange(first, min(last, first+compactionBatchEntries-1)); err != nil {
			return err
		}
	}
	l.sizes.dropMarksThrough(last)
	return nil
}

// onSnapshotInstalled adapts the log to a received snapshot, and protects the entries after it from Raft's next
// DeleteRange.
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

	l.onStored(true)
	return nil
}

// Raft's names for the parts of its last vote.
const (
	voteTermKey      = "LastVoteTerm"
	voteCandidateKey = "LastVoteCand"
)

// Set implements raft.StableStore. Raft writes a vote as two records, the term first. After a crash in between, the
// new term would be next to an old candidate. Raft would then vote for that candidate again without comparing logs.
// So Set writes the candidate first. Next to an old term it has no effect, because Raft's own term is higher.
func (l *logStore) Set(key, value []byte) error {
	err := l.watchedStore.Set(key, value)
	if err == nil && string(key) == voteCandidateKey {
		err = l.watchedStore.SetUint64([]byte(voteTermKey), l.voteTerm)
	}
	return err
}

// SetUint64 implements raft.StableStore. Raft panics if its term cannot be written; see GetLog.
func (l *logStore) SetUint64(key []byte, value uint64) error {
	if string(key) == voteTermKey {
		l.voteTerm = value // Set writes it after the candidate
		return nil
	}
	err := l.watchedStore.SetUint64(key, value)
	if err != nil && string(key) == currentTermKey {
		runtime.Goexit()
	}
	return err
}

// alignWithSnapshot makes the log match a snapshot. If the log has another term at the snapshot's last index, or no
// entry, then the entries up to there may never have been committed, and align removes them. Later entries stay: Raft
// overwrites them, and a running Raft has their last index in memory. align may be repeated.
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
	if err := l.cache.DeleteRange(first, p.Index); err != nil {
		return fmt.Errorf("remove Raft entries %d to %d, which differ from the snapshot: %w", first, p.Index, err)
	}
	return nil
}
