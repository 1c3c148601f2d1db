package region

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metadb"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/entry"
)

const (
	raftName    = "raft"
	newRaftName = "raft.new" // while a recovery turns a read replica into the only voter
	votesName   = "raft.db"  // in raft/, like the following files
	marksName   = "marks"
	walName     = "wal"
	newWALName  = "wal.new" // a log that is being created
	damagedName = "damaged" // prefix of a directory with the files that a recovery has replaced
)

// LogBacking is a Raft store: it holds the log, the term and the vote.
type LogBacking interface {
	raft.LogStore
	raft.StableStore
	Close() error
}

// raftLog is the Raft store on disk. The entries are in a write-ahead log, which syncs once per append. The term and
// the vote are in bolt, which syncs twice per write (docs/design/reasons.md#only-the-raft-log-is-synced).
type raftLog struct {
	*walLog
	*voteStore
	marks *highWaterMarks
}

// Close closes the parts that are open.
func (l *raftLog) Close() (err error) {
	if l.walLog != nil {
		err = l.walLog.Close()
	}
	if l.voteStore != nil {
		err = errors.Join(err, l.db.Close())
	}
	return errors.Join(err, l.marks.close())
}

// openLog opens the Raft store in dir, a data directory's raft/, or creates it. It verifies every entry. The error
// matches errDamaged or errNoStore if an entry, the term or the vote was lost or changed. Such a voter could vote twice
// in one term, or help to elect a leader that lacks acknowledged proofs.
func openLog(files *disk, dir string, logger *slog.Logger) (LogBacking, error) {
	if err := os.MkdirAll(dir, dirMode); err != nil {
		return nil, fmt.Errorf("create the Raft directory: %w", err)
	}

	// The high-water marks record how far the log and the votes were written, which reveals lost writes.
	marks, err := openMarks(filepath.Join(dir, marksName))
	if err != nil {
		return nil, fmt.Errorf("open the Raft log: %w", err)
	}

	log := &raftLog{marks: marks}
	if err := log.open(files, dir, logger); err != nil {
		return nil, errors.Join(fmt.Errorf("open the Raft log: %w", err), log.Close())
	}
	return log, nil
}

// open opens the votes and the write-ahead log, and checks them against each other and against the high-water marks, a
// separate record of how far both had been written. See [openLog] for the errors.
func (l *raftLog) open(files *disk, dir string, logger *slog.Logger) (err error) {
	votesPath := filepath.Join(dir, votesName)
	if l.voteStore, err = openVotes(votesPath, l.marks); err != nil {
		return err
	}

	// Raft writes its term before its first entry, and the log is created before either. So a store with a term must
	// have a log, and one without a term must have no entries.
	hasTerm := l.record.Writes > 0
	walPath := filepath.Join(dir, walName)
	switch hasWAL, err := exists(filepath.Join(walPath, metadb.FileName)); {
	case err != nil:
		return err
	case !hasWAL && hasTerm:
		return fmt.Errorf("%w: its votes exist, but its Raft entries in %s are missing", errNoStore, walPath)
	case !hasWAL:
		if err := createWAL(files, dir, logger); err != nil {
			return err
		}
	}

	if l.walLog, err = openWAL(walPath, l.marks, logger); err != nil {
		return err
	}
	first, last, err := l.indexRange()
	switch {
	case err != nil:
		return err
	case last > 0 && !hasTerm:
		return fmt.Errorf("%w: its Raft entries exist, but its votes in %s are missing", errNoStore, votesPath)
	case l.record.Writes < l.marks.atOpen[markVoteWrites]:
		return fmt.Errorf("%s: %w: it has lost the latest term or vote", votesPath, errDamaged)
	case last < l.marks.atOpen[markLastIndex]:
		return fmt.Errorf("%s: %w: it ends at entry %d, but this voter has stored entry %d",
			walPath, errDamaged, last, l.marks.atOpen[markLastIndex])
	}

	if err := l.verifyEntries(first, last); err != nil {
		return err
	}

	// The marks are synced lazily, so a power failure can leave them behind the store. Raise them, because the voter
	// acknowledges the whole store from now on.
	return errors.Join(l.marks.raise(markLastIndex, last), l.marks.raise(markVoteWrites, l.record.Writes))
}

// verifyEntries reads every entry, and returns an error if one is missing or damaged. Otherwise, damage to an old entry
// would surface only when a lagging voter needs it, which is the worst time to stop.
func (l *raftLog) verifyEntries(first, last uint64) error {
	for index := first; index <= last && last > 0; index++ {
		err := l.GetLog(index, &raft.Log{})
		if errors.Is(err, raft.ErrLogNotFound) {
			return fmt.Errorf("%s: %w: entry %d is missing", l.path, errDamaged, index)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// createWAL creates an empty write-ahead log in dir. It builds it under a temporary name and then renames it, so that a
// crash leaves no incomplete log.
func createWAL(d *disk, dir string, logger *slog.Logger) error {
	path := filepath.Join(dir, newWALName)
	if err := d.remove(path); err != nil {
		return err
	}
	if err := d.mkdir(path); err != nil {
		return err
	}

	log, err := openWAL(path, nil, logger) // nothing is stored, so it needs no high-water marks
	if err != nil {
		return err
	}
	if err := errors.Join(log.Close(), d.syncDir(path)); err != nil {
		return err
	}
	return d.rename(path, filepath.Join(dir, walName))
}

// classifyDamage calls read, which reads the bolt or raft-wal files at path, and classifies its failure. Those
// libraries report damage with many different errors, and with panics. So the result matches errDamaged unless the
// cause is known to be something else.
func classifyDamage(path string, read func() error) (err error) {
	// bolt reads a memory map, which faults beyond the end of a truncated file.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%s: %w: it is truncated or malformed (%v)", path, errDamaged, p)
		}
	}()

	err = read()

	// A missing or unexpected file is damage, although a system call reports it: raft-wal has recorded which files
	// exist.
	wrongFiles := errors.Is(err, fs.ErrExist) || errors.Is(err, fs.ErrNotExist)
	isClosed := errors.Is(err, wal.ErrClosed) || errors.Is(err, fs.ErrClosed) // a read may overlap with a compaction

	// Other system errors, such as a full disk, must not reject the data directory
	// (docs/design/reasons.md#an-old-disk-is-remembered).
	switch {
	case err == nil, errors.Is(err, raft.ErrLogNotFound), isClosed, isSystemError(err) && !wrongFiles:
		return err
	case errors.Is(err, bolterrors.ErrTimeout):
		return fmt.Errorf("another process has %s open, such as a node using the same data directory: "+
			"stop it first: %w", path, err)
	default:
		return fmt.Errorf("%s: %w: %w", path, errDamaged, err)
	}
}

// isSystemError reports whether a system call caused err. err must not be nil.
func isSystemError(err error) bool {
	if _, ok := errors.AsType[syscall.Errno](err); ok {
		return true
	}

	// When bolt grows, syncs or maps its file, it keeps only the message of the cause.
	causes := []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG, syscall.EIO, syscall.ENOMEM, syscall.EROFS}
	return slices.ContainsFunc(causes, func(cause syscall.Errno) bool {
		return strings.HasSuffix(err.Error(), cause.Error())
	})
}

// checksum returns the CRC-32C of the concatenated parts.
func checksum(parts ...[]byte) (sum uint32) {
	table := crc32.MakeTable(crc32.Castagnoli) // computed once by the package
	for _, part := range parts {
		sum = crc32.Update(sum, table, part)
	}
	return sum
}

// CheckDataDir returns an error if the Raft store or the attachments of a stopped voter are damaged. erasures must list
// every erasure in its ledger. Opening a store can change it, so CheckDataDir works on a copy, which it leaves in the
// directory scratch. It also returns the digests of the staged attachments; see [attachmentstore.Log.Verify].
func CheckDataDir(dataDir, scratch string, erasures []entry.Erasure) (staged map[[32]byte]bool, err error) {
	original := filepath.Join(dataDir, raftName)
	copied := filepath.Join(scratch, raftName)
	if err := os.CopyFS(copied, os.DirFS(original)); err != nil {
		return nil, fmt.Errorf("copy the Raft log in %s: %w", original, err)
	}

	snapshot, err := readPointer(filepath.Join(dataDir, snapshotsName, pointerName))
	if err != nil {
		return nil, err
	}

	log, err := openLog(&disk{}, copied, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, fmt.Errorf("check a copy of %s: %w", original, err)
	}
	defer func() { err = errors.Join(err, log.Close()) }()

	if _, err := readLogState(log, snapshot); err != nil {
		return nil, fmt.Errorf("check a copy of %s: %w", original, err)
	}

	var snapshotIndex uint64
	if snapshot != nil {
		snapshotIndex = snapshot.Index
	}
	attachments, err := attachmentstore.LoadLog(log, AttachmentDir(dataDir), snapshotIndex)
	if err != nil {
		return nil, err
	}
	return attachments.Verify(erasures)
}
