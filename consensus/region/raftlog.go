package region

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metadb"
	walsegment "github.com/hashicorp/raft-wal/segment"
	"go.etcd.io/bbolt"
)

const (
	raftName        = "raft"
	newRaftName     = "raft.new" // while a read replica is made the only voter
	votesName       = "raft.db"  // in raft/, like the following files
	walName         = "wal"
	newWALName      = "wal.new"       // a log that is being created
	walSegmentBytes = 8 << 20         // size of a new segment, and so the least that the log takes on the disk
	votesLockWait   = 5 * time.Second // if another process has the data directory open
	votesMmapBytes  = 64 << 10        // the votes need a page or two
	currentTermKey  = "CurrentTerm"   // Raft's name for its term
)

// LogBacking stores Raft's log and votes.
type LogBacking interface {
	raft.LogStore
	raft.StableStore
	Close() error
}

// raftLog has Raft's entries in a write-ahead log, which syncs once per append, and its votes and term in bolt, which
// syncs twice per write.
type raftLog struct {
	*walLog
	raft.StableStore
	closeVotes func() error
}

func (l *raftLog) Close() error { return errors.Join(l.walLog.Close(), l.closeVotes()) }

// openLog opens the Raft log in dir, a data directory's raft/, or creates it in a new data directory. It returns
// errNoStore if the entries or the votes are missing while the other part exists, because such a voter could vote twice
// in one term.
func openLog(files *disk, dir string, logger *slog.Logger) (log LogBacking, err error) {
	// bolt and raft-wal panic if pages are missing or zero, which can happen after a power failure.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		p := recover()
		if p != nil {
			err = fmt.Errorf("%v", p)
		}

		// If a new segment's file exists, the log has lost its record of it.
		signsOfDamage := []error{bbolt.ErrInvalid, bbolt.ErrChecksum, bbolt.ErrVersionMismatch, fs.ErrExist}
		damaged := slices.ContainsFunc(signsOfDamage, func(e error) bool {
			return errors.Is(err, e)
		})
		if p != nil || damaged {
			log = nil
			err = fmt.Errorf("%w: the remaining files in %s are damaged: "+
				"replace this voter with `bizra invite voter --replace NAME` (%w)", errNoStore, dir, err)
		}
	}()

	votes, err := openVotes(dir)
	if err != nil {
		return nil, err
	}

	entries, err := openEntries(files, dir, votes, logger)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open the Raft log in %s: %w", dir, err), votes.Close())
	}
	return &raftLog{entries, votes, votes.Close}, nil
}

func openVotes(dir string) (*raftboltdb.BoltStore, error) {
	if err := os.MkdirAll(dir, dirMode); err != nil {
		return nil, fmt.Errorf("create the Raft directory: %w", err)
	}

	store, err := raftboltdb.New(raftboltdb.Options{
		Path:        filepath.Join(dir, votesName),
		BoltOptions: &bbolt.Options{Timeout: votesLockWait, InitialMmapSize: votesMmapBytes},
	})
	if errors.Is(err, bbolt.ErrTimeout) {
		return nil, fmt.Errorf("open the Raft log in %s: another process has it open, such as a node using the "+
			"same data directory: stop it first: %w", dir, err)
	}
	if err != nil {
		return nil, fmt.Errorf("open the Raft log in %s: %w", dir, err)
	}
	return store, nil
}

// openEntries opens the write-ahead log that belongs to the votes. Raft writes its term before its first entry. So a
// data directory with a term must have a log, and one without a term has no entries. A voter that lost only one of them
// could vote twice in a term.
func openEntries(d *disk, dir string, votes raft.StableStore, logger *slog.Logger) (*walLog, error) {
	path := filepath.Join(dir, walName)
	made, err := exists(filepath.Join(path, metadb.FileName))
	if err != nil {
		return nil, err
	}

	term, err := votes.GetUint64([]byte(currentTermKey))
	if err != nil && !isKeyNotFound(err) {
		return nil, fmt.Errorf("read the term: %w", err)
	}
	if !made {
		if term > 0 {
			return nil, fmt.Errorf("%w: its votes exist, but its Raft entries in %s are missing: replace this "+
				"voter with `bizra invite voter --replace NAME`", errNoStore, path)
		}
		if err := makeWAL(d, dir, logger); err != nil {
			return nil, err
		}
	}

	log, err := openWAL(path, logger)
	if err != nil || term > 0 {
		return log, err
	}

	last, err := log.LastIndex()
	if err == nil && last > 0 {
		err = fmt.Errorf("%w: its Raft entries exist, but its votes in %s are missing: replace this voter with "+
			"`bizra invite voter --replace NAME`",
			errNoStore, filepath.Join(dir, votesName))
	}
	if err != nil {
		return nil, errors.Join(err, log.Close())
	}
	return log, nil
}

// makeWAL creates an empty write-ahead log. It gets its final name when it is complete and durable.
func makeWAL(d *disk, dir string, logger *slog.Logger) error {
	path := filepath.Join(dir, newWALName)
	if err := d.remove(path); err != nil {
		return err
	}
	if err := d.mkdir(path); err != nil {
		return err
	}

	log, err := openWAL(path, logger)
	if err != nil {
		return err
	}
	if err := errors.Join(log.Close(), d.sync(path)); err != nil {
		return err
	}
	return d.rename(path, filepath.Join(dir, walName))
}

// walLog is a log in raft-wal with its metadata store. raft-wal v0.4.0 opens that store but never closes it, and its
// file lock would prevent the log from being opened again.
type walLog struct {
	*wal.WAL
	meta   *metadb.BoltMetaDB
	path   string
	logger *slog.Logger
}

func openWAL(path string, logger *slog.Logger) (*walLog, error) {
	meta := &metadb.BoltMetaDB{}
	w, err := wal.Open(path, wal.WithMetaStore(meta), wal.WithSegmentSize(walSegmentBytes),
		wal.WithLogger(newRaftLogger(logger)))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open the write-ahead log in %s: %w", path, err), meta.Close())
	}
	return &walLog{WAL: w, meta: meta, path: path, logger: logger}, nil
}

// GetLog implements raft.LogStore. raft-wal v0.4.0 still returns removed entries while their segment exists. A
// follower could mistake one for the last entry of a snapshot.
func (w *walLog) GetLog(index uint64, log *raft.Log) error {
	first, err := w.FirstIndex()
	if err != nil {
		return err
	}
	if index < first {
		return raft.ErrLogNotFound
	}

	err = w.WAL.GetLog(index, log)
	if errors.Is(err, wal.ErrCorrupt) {
		return fmt.Errorf("entry %d in %s: %w: %w", index, w.path, err, errDamaged)
	}
	return err
}

// DeleteRange implements raft.LogStore. Cutting the end of the log, as a deposed leader does, seals a segment that may
// be nearly empty. raft-wal would keep its reserved space until all its entries are removed.
func (w *walLog) DeleteRange(first, last uint64) error {
	if err := w.WAL.DeleteRange(first, last); err != nil {
		return err
	}
	if err := w.shrinkSealed(); err != nil {
		w.logger.Warn("failed to reclaim unused space in a Raft log file", "error", err)
	}
	return nil
}

// shrinkSealed gives the unused end of each sealed segment back to the file system.
func (w *walLog) shrinkSealed() error {
	state, err := w.meta.Load(w.path)
	if err != nil {
		return err
	}

	for _, info := range state.Segments {
		if info.SealTime.IsZero() || info.IndexStart == 0 || info.IndexStart >= walSegmentBytes/2 {
			continue
		}

		// Only the index and a commit record follow the entries. The index has 4 bytes for each entry, and an entry
		// has at least 8.
		const commitBytesMax = 64
		usedMax := int64(info.IndexStart + info.IndexStart/2 + commitBytesMax)
		if err := os.Truncate(filepath.Join(w.path, walsegment.FileName(info)), usedMax); err != nil {
			return err
		}
	}
	return nil
}

func (w *walLog) Close() error { return errors.Join(w.WAL.Close(), w.meta.Close()) }
