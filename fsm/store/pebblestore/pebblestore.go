// Package pebblestore is the store.Store on disk. It appends the records of series to files, and keeps all others in
// Pebble. See docs/design/reasons.md#immutable-records-are-in-files.
//
// A Commit does not fsync. It appends to the files, and then applies one atomic batch to Pebble, which also has the new
// number of records of each series. Pebble has no write-ahead log. Before it writes a table, the store syncs the files,
// so Pebble never counts records that the files lack. After a crash, the store contains the first n commits, for some
// n.
//
// After each flush, the store deletes the files whose records were cut and that no open snapshot can read. It also
// packs full files with zstd. A crash or a full disk during this work loses nothing.
//
// The store provides the guarantees of package store. Only one process at a time can use a directory. If Pebble reports
// an error after which the content of the disk is uncertain, the store fails: it calls Options.OnFatal once, every
// later call returns ErrFailed, and the disk stays as it is. The node then stops. No acknowledged proof is lost,
// because the Raft log contains them all.
//
// The store does not repair anything. Open finds files of a series that are missing, and plain ones that are too short.
// Reads detect corruption, because each record has a checksum. Both errors name the file. An older or forged file with
// valid checksums is found only by fsm.Check, which compares the ledger's hashes.
package pebblestore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/internal/filelimit"
)

// BusyMemTableBytes is the size of a memtable for a region's own state. A busy region fills 16 MiB in a second, and
// most of these records are overwritten or deleted within seconds. Mirrors of other regions have smaller memtables.
const BusyMemTableBytes = 64 << 20

const (
	cacheBytesDefault = 32 << 20
	cacheBytesMin     = 1 << 20
	// Commits stall when memTablesMax memtables wait for the disk. Pebble takes the memory for memtables from its
	// cache. So the cache is larger than CacheBytes by memTablesCached memtables. Otherwise a busy store would have no
	// cache left.
	memTableBytesDefault = 16 << 20
	memTableBytesMin     = 1 << 20
	memTableBytesMax     = 1 << 30
	memTablesMax         = 3
	memTablesCached      = 2
	// compactionsMax is the maximum number of concurrent compactions.
	compactionsMax = 2
	// Session ids are random, so each compaction of level 0 rewrites the whole level below it. With Pebble's defaults,
	// that happens after every second flush and rewrites up to 64 MiB. These values make it every sixth flush and 8
	// MiB.
	level0CompactAt, level0StallAt = 12, 36
	baseLevelBytesMax              = 8 << 20
	// bloomBitsPerKey gives 1% false positives.
	bloomBitsPerKey = 10
	// tableBytesMax limits the size of a table's filter, which is one block with 1.25 bytes for each key, to about 1
	// MiB. A Get also reads the filters of the last level, so several of them must fit into the cache.
	tableBytesMin, tableBytesMax = 2 << 20, 32 << 20
	// openFilesMax is Pebble's own default for the number of open tables.
	openFilesMax = 1000
	// recordOverheadBytes is the maximum overhead of a write in a Pebble batch: its kind and two lengths.
	recordOverheadBytes = 1 + 2*5
	// flushDelayMax is the longest time between a commit and its flush. A region can be recovered from the disk of a
	// killed voter only with the state that was flushed.
	flushDelayMax = 10 * time.Second
	// unflushedBytesMax is the number of appended bytes after which a flush starts.
	unflushedBytesMax = 64 << 20
	// manifestBytesMax limits Pebble's manifest, which grows with each flush. Its default is 128 MiB.
	manifestBytesMax = 256 << 10
)

var (
	// ErrLocked is returned by Open if another store, in this process or another one, uses the directory.
	ErrLocked = errors.New("store directory is in use")
	// ErrFailed is returned by every call after an error that leaves the content of the disk uncertain.
	ErrFailed = errors.New("store failed: on-disk state is unknown")
	// ErrDamaged is returned by the call that finds a table or a file of a series missing, too short or changed.
	ErrDamaged = errors.New("store is damaged")
)

// Options configures Open. The zero value selects the defaults.
type Options struct {
	// CacheBytes is the size of the block cache without memtables; 0 means 32 MiB.
	CacheBytes int64
	// MemTableBytes is the maximum size of a memtable, 1 MiB to 1 GiB; 0 means 16 MiB. There are at most three. In a
	// larger memtable, more records are overwritten or deleted before they reach the disk, which saves compactions.
	MemTableBytes int64
	// Series are kept in files. They are a part of the store's format, so they must always be the same.
	Series []store.Series
	// ReadOnly opens an existing store without changing the disk. Commit and Sync then fail.
	ReadOnly bool
	// NoPacking leaves new files uncompressed. It is for measuring write volume and the cost of packing.
	NoPacking bool
	// FS is the file system. If it is nil, the store uses the operating system's and logs warnings about slow disks.
	FS vfs.FS
	// NoSlowDiskWarnings avoids the ticker that Pebble runs for each file that it writes.
	NoSlowDiskWarnings bool
	// Logger gets Pebble's messages; nil means slog.Default().
	Logger *slog.Logger
	// OnFatal may be nil. It is called once when the store fails. Pebble may hold mutexes during the call, so it must
	// return soon and must not call the store.
	OnFatal func(error)

	test testOptions
}

// testOptions are only for tests.
type testOptions struct {
	segmentBytes int64 // the size of every segment, and in place of unflushedBytesMax
	withWAL      bool  // Pebble has a write-ahead log
	withoutSync  bool  // the files of series are not synced before Pebble makes a table
}

func (o Options) withDefaults() Options {
	o.CacheBytes = cmp.Or(o.CacheBytes, cacheBytesDefault)
	o.MemTableBytes = cmp.Or(o.MemTableBytes, memTableBytesDefault)
	o.FS = cmp.Or(o.FS, vfs.Default)
	o.Logger = cmp.Or(o.Logger, slog.Default())
	if o.OnFatal == nil {
		o.OnFatal = func(error) {}
	}
	return o
}

func (o Options) validate() error {
	if o.CacheBytes < cacheBytesMin {
		return fmt.Errorf("CacheBytes: %d is below the minimum of %d", o.CacheBytes, cacheBytesMin)
	}
	if o.MemTableBytes < memTableBytesMin || o.MemTableBytes > memTableBytesMax {
		return fmt.Errorf("MemTableBytes: %d is not between %d and %d",
			o.MemTableBytes, memTableBytesMin, memTableBytesMax)
	}
	return validateSeries(o.Series)
}

// pebbleOptions returns Pebble's configuration for a store that uses fs and reports to h.
//
// It must not be a method of [Options]. Go would then compile Pebble's generic types again in every package that can
// reach that type, such as all importers of package node.
func pebbleOptions(o Options, fs vfs.FS, h *healthMonitor) *pebble.Options {
	// Pebble needs no write-ahead log, because Raft's log restores what a crash loses. It takes its memtables from the
	// cache, so the cache is enlarged by them.
	popts := &pebble.Options{
		CacheSize:                   o.CacheBytes + memTablesCached*o.MemTableBytes,
		CompactionConcurrencyRange:  func() (lower, upper int) { return 1, compactionsMax },
		DisableWAL:                  !o.test.withWAL,
		EventListener:               h.eventListener(),
		FormatMajorVersion:          pebble.FormatNewest,
		FS:                          fs,
		L0CompactionThreshold:       level0CompactAt,
		L0StopWritesThreshold:       level0StallAt,
		LBaseMaxBytes:               baseLevelBytesMax,
		Logger:                      h,
		MemTableSize:                uint64(o.MemTableBytes), // #nosec G115 -- validated
		MemTableStopWritesThreshold: memTablesMax,
		MaxManifestFileSize:         manifestBytesMax,
		MaxOpenFiles:                filelimit.Share(openFilesMax, 8),
		ReadOnly:                    o.ReadOnly,
	}
	popts.Experimental.CompactionScheduler = newCompactionScheduler()

	// Pebble's defaults add the disk health checks that report a slow disk.
	if o.FS == vfs.Default && !o.NoSlowDiskWarnings {
		popts.WithFSDefaults()
	}

	for i := range popts.Levels {
		popts.Levels[i].FilterPolicy = bloom.FilterPolicy(bloomBitsPerKey)
		popts.TargetFileSizes[i] = min(int64(tableBytesMin)<<i, tableBytesMax)
	}
	return popts
}

// Store is a store.Store in a directory.
type Store struct {
	db                *pebble.DB
	lock              *pebble.Lock
	fs                vfs.FS
	health            *healthMonitor
	series            *seriesSet
	tidier            *tidier
	readOnly          bool
	unflushedBytesMax int64

	extents        atomic.Pointer[extents] // after the last commit
	commitMu       sync.Mutex              // serializes commits
	unflushedBytes int64                   // guarded by commitMu; bytes appended since Commit last started a flush
	uncounted      []string                // guarded by commitMu; segment files that the first commit removes
	// flushDone is guarded by commitMu; closed at the end of that flush; nil before the first one.
	flushDone  <-chan struct{}
	flushTimer *time.Timer // guarded by commitMu; starts the next flush; nil if there is nothing to flush

	// Calls that use db hold mu for reading. Close holds it for writing.
	mu          sync.RWMutex
	closed      bool         // guarded by mu
	openReaders atomic.Int64 // number of snapshots and scans; increased from 0 only while mu is held
}

var _ store.Store = (*Store)(nil)

// Open opens the store in dir, or creates one if dir is missing or empty. The error is ErrLocked, ErrFormat,
// ErrDamaged, or comes from Pebble or the file system.
func Open(dir string, opts Options) (*Store, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("opening store %s: %w", dir, err)
	}

	// Clean the path, because freezingFS compares it with the directories of files. vfs.FS has no method for that.
	dir = opts.FS.PathDir(opts.FS.PathJoin(dir, "x"))
	if !opts.ReadOnly {
		if err := makeDir(opts.FS, dir); err != nil {
			return nil, fmt.Errorf("opening store %s: %w", dir, err)
		}
	}

	lock, err := lockDir(opts.FS, dir)
	if err != nil {
		return nil, fmt.Errorf("opening store %s: %w", dir, err)
	}

	// After the first failed write, h marks the store as failed, and fs lets no further write reach the disk.
	h := &healthMonitor{log: opts.Logger.With("store", dir), onFatal: opts.OnFatal, failed: make(chan struct{})}
	fs := &freezingFS{FS: opts.FS, dir: dir, health: h}
	st := &Store{
		lock:              lock,
		fs:                opts.FS,
		health:            h,
		series:            newSeriesSet(fs, dir, h, opts.Series, opts.test.segmentBytes),
		readOnly:          opts.ReadOnly,
		unflushedBytesMax: cmp.Or(opts.test.segmentBytes, unflushedBytesMax),
	}

	// The tidier compresses and deletes old files in the background.
	st.tidier = newTidier(st.series, &opts, &st.extents)

	// Append-only records (series) are kept in files beside Pebble, which counts them. Sync those files before Pebble
	// writes a table. Otherwise, after a crash, Pebble could count records that the files have lost
	// (docs/design/reasons.md#immutable-records-are-in-files).
	fs.beforeCreate = st.series.sync
	if opts.test.withoutSync {
		fs.beforeCreate = func() error { return nil }
	}

	popts := pebbleOptions(opts, fs, h)
	popts.Lock = lock
	if err := st.openLocked(dir, popts); err != nil {
		return nil, fmt.Errorf("opening store %s: %w", dir, errors.Join(err, st.series.close(), lock.Close()))
	}
	return st, nil
}

// openLocked checks the directory's format, opens Pebble and finds the files of the append-only series. The caller must
// hold the directory's file lock. On error, Pebble is closed again.
func (s *Store) openLocked(dir string, popts *pebble.Options) (err error) {
	if popts.ReadOnly {
		err = checkFormatFile(s.fs, s.fs.PathJoin(dir, formatFileName), s.series.specs)
	} else {
		err = checkOrInitFormat(s.fs, dir, s.series.specs)
		if err == nil {
			err = syncManifests(s.fs, dir)
		}
	}

	if err != nil {
		return err
	}
	if s.db, err = pebble.Open(dir, popts); err != nil {
		if hasLaterPebbleFormat(s.fs, dir) {
			return fmt.Errorf("%w: run the version of bizra that wrote it", err)
		}
		return markTableDamage(err)
	}

	err = s.health.err()
	if err == nil {
		err = s.loadSeries()
	}
	if err != nil {
		return errors.Join(err, s.db.Close())
	}
	return nil
}

// loadSeries opens the append-only series, which are kept in segment files beside Pebble. It reads their extents (which
// records each holds) from Pebble, and finds those files. Unless the store is read-only, it then removes the files that
// a crash has left behind, and starts the tidier, which compresses and deletes old ones.
func (s *Store) loadSeries() error {
	list, err := s.readExtents(s.db)
	if err != nil {
		return err
	}
	s.extents.Store(&list)

	leftovers, err := s.series.loadSegments(list)
	if err != nil || s.readOnly {
		return err
	}

	// Pebble takes a damaged manifest for one that a crash has torn, and opens an older state. The segments beyond that
	// state may then have the only copy of its records, so they stay until the caller accepts the state by a commit.
	for _, path := range leftovers {
		if s.series.isBeyondEnd(path) {
			s.uncounted = append(s.uncounted, path)
		} else if err := removeIfExists(s.fs, path); err != nil {
			return err
		}
	}

	s.tidier.start()
	return nil
}

// readExtents returns the extent of each append-only series (which records its files hold), as recorded in a Pebble
// database or snapshot. In a new store, all are empty.
func (s *Store) readExtents(r pebble.Reader) (extents, error) {
	if len(s.series.specs) == 0 {
		return nil, nil
	}

	b, err := getFromPebble(r, s.series.extentsKey())
	if errors.Is(err, store.ErrNotFound) {
		return make(extents, len(s.series.specs)), nil
	}
	if err != nil {
		return nil, err
	}
	return s.series.decodeExtents(b)
}

// beginCall read-locks mu, so that Close cannot run while the caller uses db. If it succeeds, the caller must call
// endCall. It returns an error, without holding the lock, if the store is closed or has failed.
func (s *Store) beginCall() error {
	s.mu.RLock()
	if s.closed {
		s.mu.RUnlock()
		return store.ErrClosed
	}
	if err := s.health.err(); err != nil {
		s.mu.RUnlock()
		return err
	}
	return nil
}

// endCall releases the lock that beginCall took.
func (s *Store) endCall() { s.mu.RUnlock() }

// Get implements store.Store. It reads the records of append-only series from their files, and all other keys from
// Pebble.
func (s *Store) Get(key []byte) ([]byte, error) {
	if err := s.beginCall(); err != nil {
		return nil, err
	}
	defer s.endCall()

	seriesIndex := store.FindSeries(s.series.specs, key)
	if seriesIndex < 0 {
		return getFromPebble(s.db, key)
	}

	// Pin the current extents, the range of records in each series, so that their files are not deleted during the
	// read.
	pinned := s.tidier.pin(nil)
	defer s.tidier.unpin(pinned)

	value, err := s.series.get(seriesIndex, key, (*pinned)[seriesIndex])
	if !errors.Is(err, store.ErrNotFound) {
		return value, err
	}

	// A concurrent commit updates Pebble just before s.extents. A caller that has seen that commit in Pebble must also
	// find its records, so retry with Pebble's extents.
	list, err := s.readExtents(s.db)
	if err != nil {
		return nil, err
	}
	return s.series.get(seriesIndex, key, list[seriesIndex])
}

// Commit implements store.Store. It does not sync.
func (s *Store) Commit(writes []store.Write) error {
	if err := store.CheckWrites(writes); err != nil {
		return err
	}
	if err := s.beginCall(); err != nil {
		return err
	}
	defer s.endCall()

	if len(writes) == 0 {
		return nil
	}
	if s.readOnly {
		return fmt.Errorf("committing: %w", pebble.ErrReadOnly)
	}

	s.commitMu.Lock()
	defer s.commitMu.Unlock()

	// spans has the range of records in each append-only series, and CheckAppends advances it by the writes. Check the
	// store's health again, because the previous commit may have failed while this one waited for the lock.
	spans := s.extents.Load().spans()
	if err := cmp.Or(s.health.err(), store.CheckAppends(s.series.specs, spans, writes)); err != nil {
		return err
	}
	return s.writeCommit(spans, writes)
}

// writeCommit writes a validated commit: first the records of append-only series to their files, then one batch to
// Pebble. The batch includes the new extents (which records the files hold), so the appended records count only if the
// batch does. spans are the ranges of the series after the commit. It does not sync, but schedules or starts a flush.
// Any error fails the store. The caller must hold commitMu.
func (s *Store) writeCommit(spans []store.Span, writes []store.Write) error {
	// New segments may get different boundaries than those left by a crash, and segments must not overlap.
	for ; len(s.uncounted) > 0; s.uncounted = s.uncounted[1:] {
		if err := removeIfExists(s.fs, s.uncounted[0]); err != nil {
			return s.failOnError("removing a segment", err)
		}
	}

	before := *s.extents.Load()
	after, appended, err := s.series.appendWrites(before, spans, writes)
	if err != nil {
		return s.failOnError("appending to series", err)
	}
	if err := s.applyBatch(writes, after, !slices.Equal(before, after)); err != nil {
		return s.failOnError("committing", err)
	}

	s.extents.Store(&after)
	if s.flushTimer == nil {
		s.flushTimer = time.AfterFunc(flushDelayMax, s.flushAfterDelay)
	}

	// Limit how much a crash can lose, even if nobody calls Sync.
	s.unflushedBytes += appended
	if s.unflushedBytes < s.unflushedBytesMax {
		return s.health.err()
	}

	// Wait for the previous flush before starting the next, so that commits cannot outrun the disk.
	if s.flushDone != nil {
		s.health.waitForFlush(s.flushDone)
	}

	s.unflushedBytes = 0
	s.flushDone, err = s.startFlush()
	return s.failOnError("flushing", err)
}

// applyBatch commits one unsynced batch to Pebble. It omits the records of append-only series, which are already in
// their files. Instead it includes list, which records how far those files extend, if that has changed.
func (s *Store) applyBatch(writes []store.Write, list extents, extentsChanged bool) (err error) {
	totalBytes := 0
	var pebbleWrites []int // positions in writes
	for i := range writes {
		if w := &writes[i]; store.FindSeries(s.series.specs, w.Key) < 0 {
			totalBytes += len(w.Key) + len(w.Value) + recordOverheadBytes
			pebbleWrites = append(pebbleWrites, i)
		}
	}

	// A memtable inserts sorted keys faster. Two writes of the same key keep their order, so the later one wins.
	slices.SortFunc(pebbleWrites, func(i, j int) int {
		return cmp.Or(bytes.Compare(writes[i].Key, writes[j].Key), i-j)
	})
	batch := s.db.NewBatchWithSize(totalBytes + extentBytes*len(list) + 1 + recordOverheadBytes)
	defer func() { err = errors.Join(err, batch.Close()) }()

	for _, i := range pebbleWrites {
		if w := &writes[i]; w.Delete {
			err = batch.Delete(w.Key, nil)
		} else {
			err = batch.Set(w.Key, w.Value, nil)
		}
		if err != nil {
			return err
		}
	}

	if extentsChanged {
		if err := batch.Set(s.series.extentsKey(), list.encode(), nil); err != nil {
			return err
		}
	}

	return s.db.Apply(batch, pebble.NoSync)
}

// startFlush starts a Pebble flush in the background, and returns a channel that is closed when it ends. It tells the
// tidier, which may compress and delete files only as far as the state is flushed. The caller must hold commitMu.
func (s *Store) startFlush() (done <-chan struct{}, err error) {
	done, err = s.db.AsyncFlush()
	if err == nil {
		s.tidier.recordFlush(done)
	}
	return done, err
}

// flushAfterDelay is the callback of flushTimer, which fires flushDelayMax after a commit. It flushes the store, and
// lets the next commit start a new timer.
func (s *Store) flushAfterDelay() {
	if s.beginCall() != nil {
		return
	}
	defer s.endCall()
	s.commitMu.Lock()
	s.flushTimer = nil
	s.commitMu.Unlock()
	_ = s.flush() // s.health records any error
}

// flush makes all commits so far durable, and waits for that. Pebble writes its memtables to tables, and the file
// system wrapper syncs the append-only files beside Pebble before it creates one. The caller must not hold commitMu.
func (s *Store) flush() error {
	if s.readOnly {
		return fmt.Errorf("flushing: %w", pebble.ErrReadOnly)
	}

	s.commitMu.Lock()
	done, err := s.startFlush()
	s.commitMu.Unlock()
	if err == nil {
		s.health.waitForFlush(done)
	}
	return s.failOnError("flushing", err)
}

// Tidy syncs the store, and returns once it has compressed all eligible append-only files and deleted the truncated
// ones. The store does the same in the background after each flush; call Tidy before measuring its size.
func (s *Store) Tidy(ctx context.Context) error {
	if err := s.beginCall(); err != nil {
		return err
	}
	defer s.endCall()

	if err := s.flush(); err != nil {
		return err
	}
	return s.tidier.tidy(ctx)
}

// failOnError fails the store if err is not nil, because the content of the disk is uncertain after a failed write. It
// returns the store's failure, even an earlier one, or nil.
func (s *Store) failOnError(operation string, err error) error {
	if err != nil {
		s.health.fail(fmt.Errorf("%s: %w", operation, err))
	}
	return s.health.err()
}

// Sync implements store.Store. Other goroutines can commit while it waits for the disk.
func (s *Store) Sync() error {
	if err := s.beginCall(); err != nil {
		return err
	}
	defer s.endCall()
	return s.flush()
}

// Scan implements store.Store. It scans a snapshot, so that visit can use the store.
func (s *Store) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	snap, err := s.Snapshot()
	if err != nil {
		return err
	}
	return errors.Join(snap.Scan(lower, upper, visit), snap.Close())
}

// Snapshot implements store.Store. A snapshot consists of a Pebble snapshot, and of the records in the append-only
// files that this counts (its extents).
func (s *Store) Snapshot() (store.Snapshot, error) {
	if err := s.beginCall(); err != nil {
		return nil, err
	}
	defer s.endCall()

	s.openReaders.Add(1)

	// The pin keeps the current records of those files, and all later ones, from being deleted. Take it first, so that
	// it covers all records of the snapshot.
	pinned := s.tidier.pin(nil)
	snap := s.db.NewSnapshot()
	return &snapshot{
		store:   s,
		snap:    snap,
		pinned:  pinned,
		extents: sync.OnceValues(func() (extents, error) { return s.readExtents(snap) }),
	}, nil
}

// Checkpoint implements store.Store. It writes a Pebble checkpoint into dir, and adds the series: the append-only files
// beside Pebble, whose records Pebble counts.
func (s *Store) Checkpoint(dir string) error {
	if err := s.beginCall(); err != nil {
		return err
	}
	defer s.endCall()

	// Keep the background cleanup from renaming or deleting those files while they are copied.
	s.tidier.workMu.Lock()
	defer s.tidier.workMu.Unlock()

	// The lengths only decide which files are full and can be hard-linked. Pebble must count all records up to them, so
	// wait for a commit that has appended to the files but not to Pebble. Later commits are harmless: the files are
	// copied after Pebble, and Open ignores records that Pebble does not count.
	s.commitMu.Lock()
	lengths := s.series.fileLengths()
	s.commitMu.Unlock()
	if err := s.flush(); err != nil {
		return fmt.Errorf("writing checkpoint %s: %w", dir, err)
	}
	if err := s.db.Checkpoint(dir); err != nil {
		return fmt.Errorf("writing checkpoint %s: %w", dir, err)
	}

	// Write the format file last, so that an interrupted checkpoint never opens as an incomplete store.
	err := s.series.checkpoint(dir, lengths)
	if err == nil {
		err = s.health.err()
	}
	if err == nil {
		err = writeFormatFile(s.fs, dir, s.series.specs)
	}
	if err != nil {
		return fmt.Errorf("writing checkpoint %s: %w", dir, errors.Join(err, s.fs.RemoveAll(dir)))
	}
	return s.health.err()
}

// Err returns ErrFailed with its cause if the store has failed, or nil.
func (s *Store) Err() error { return s.health.err() }

// Close implements store.Store. After a failure it returns ErrFailed, but it still releases the directory.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.closed {
		return store.ErrClosed
	}
	if n := s.openReaders.Load(); n > 0 {
		return fmt.Errorf("closing the store: %w (%d)", store.ErrInUse, n)
	}

	s.closed = true
	if s.flushTimer != nil {
		s.flushTimer.Stop()
	}

	s.tidier.stop()

	// Pebble has no write-ahead log, so closing it would lose the commits since the last flush.
	if !s.readOnly && s.health.err() == nil {
		_ = s.flush() // s.health records any error
	}
	if err := errors.Join(s.db.Close(), s.series.close(), s.lock.Close(), s.health.err()); err != nil {
		return fmt.Errorf("closing the store: %w", err)
	}
	return nil
}
