package attachmentstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

const (
	stagedName    = "staged" // the subdirectory of the staged attachments
	locationBytes = 12       // of a [Location] in a Raft entry
)

// ErrReleased means that a Raft entry's staged attachments were released, and this process cannot find them in
// the permanent store. A voter that lacks the entry needs a snapshot.
var ErrReleased = errors.New("the attachments of the Raft entry were released")

// Log is a Raft log store whose entries carry attachments in their extensions. It keeps them out of the underlying log,
// where they could not be erased (docs/design/reasons.md#attachments-are-beside-the-ledger). An attachment goes through
// three steps:
//
//  1. [Log.StoreLogs] stages it in a synced file. The underlying log gets only its location.
//  2. [Log.Apply] copies it to Attachments if its proof got a ledger entry. That copy is not synced; see [Log.Restore].
//  3. [Log.Release] overwrites the staged copy, once a Raft snapshot covers the entry.
//
// It is safe for concurrent use.
type Log struct {
	raft.LogStore
	Attachments *Store // the attachments of ledger entries
	dir         string // of Attachments

	stagingMu     sync.RWMutex // read-locked while a staged location is in use; guards releasedIndex
	staged        *Store
	releasedIndex uint64 // the Raft entries up to this index have no staged attachments
	// appendFailed is set once an append to the underlying log has failed.
	appendFailed atomic.Bool

	mu          sync.Mutex
	entryRanges map[uint64]entryRange // by Raft index: where its records are in Attachments
}

// entryRange is an inclusive range of ledger entries. It is empty if first > last.
type entryRange struct{ first, last int64 }

// OpenLog opens the attachments in dir, and wraps a Raft log store so that the attachments of its entries go to
// separate, erasable files. They are first staged in a subdirectory, and copied to the permanent store once applied.
// snapshot is the index of the latest Raft snapshot, or 0. Entries up to it have no staged copy. See [Open] for the
// damage that it finds.
func OpenLog(backing raft.LogStore, dir string, snapshot uint64) (*Log, error) {
	log, err := LoadLog(backing, dir, snapshot)
	if err != nil {
		return nil, err
	}

	// Staged segments need no repair after a crash. The Raft log has the location of each record that matters, and
	// [Log.Release] overwrites all other bytes.
	if err := errors.Join(log.checkStoreExists(), log.staged.removeTombstones()); err != nil {
		return nil, fmt.Errorf("open attachments: %w", err)
	}

	if log.Attachments, err = Open(dir); err != nil {
		return nil, err
	}
	return log, nil
}

// LoadLog is [OpenLog] for a stopped voter whose attachments may be damaged. It checks and changes nothing. Use the
// result only for [Log.Verify] and [Log.RestoreTo]. It need not be closed.
func LoadLog(backing raft.LogStore, dir string, snapshot uint64) (*Log, error) {
	staged, err := load(filepath.Join(dir, stagedName))
	if err != nil {
		return nil, fmt.Errorf("open attachments: %w", err)
	}

	return &Log{
		LogStore:      backing,
		dir:           dir,
		staged:        staged,
		releasedIndex: snapshot,
		entryRanges:   map[uint64]entryRange{},
	}, nil
}

// checkStoreExists returns [ErrDamaged] if the permanent store was deleted as a whole, which would otherwise look like
// a new one. Before the first snapshot, that loses nothing, because all attachments are still staged.
func (l *Log) checkStoreExists() error {
	_, err := os.Stat(filepath.Join(l.dir, manifestName))
	if l.releasedIndex > 0 && errors.Is(err, fs.ErrNotExist) {
		return newDamageError(l.dir, manifestName)
	}
	return nil
}

// Close syncs and closes the attachments, but not the underlying log.
func (l *Log) Close() error { return errors.Join(l.staged.Close(), l.Attachments.Close()) }

// StoreLog implements raft.LogStore.
func (l *Log) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore. The extensions of an entry hold attachments, texts that must stay erasable and so
// must not enter Raft's own files. It writes them to separate staging files, and stores the entries with only their
// locations.
func (l *Log) StoreLogs(logs []*raft.Log) error {
	hasAttachments := func(log *raft.Log) bool { return len(log.Extensions) > 0 }
	if !slices.ContainsFunc(logs, hasAttachments) {
		return l.LogStore.StoreLogs(logs)
	}

	l.stagingMu.RLock()
	defer l.stagingMu.RUnlock()

	// Raft still uses the original entries, so modify copies.
	stored := slices.Clone(logs)
	for i, log := range logs {
		if !hasAttachments(log) {
			continue
		}

		location, err := l.staged.appendUnsynced(l.Attachments.withoutErased(log.Extensions))
		if err != nil {
			return err
		}

		stored[i] = new(*log)
		stored[i].Extensions = location.encode()
	}

	// Sync the attachments before the entries are written, so that no crash leaves an entry without them.
	if err := l.staged.Sync(); err != nil {
		return err
	}

	err := l.LogStore.StoreLogs(stored)
	if err != nil {
		l.appendFailed.Store(true) // keeps Release from overwriting what the entries may still need
	}
	return err
}

// GetLog implements raft.LogStore. It replaces the stored location in an entry's extensions with the attachments. If it
// returns [ErrReleased], it has still filled in the entry, without its attachments.
func (l *Log) GetLog(index uint64, log *raft.Log) error {
	if err := l.LogStore.GetLog(index, log); err != nil || len(log.Extensions) == 0 {
		return err
	}

	location, err := decodeLocation(log)
	if err != nil {
		return err
	}

	l.stagingMu.RLock()
	defer l.stagingMu.RUnlock()

	// The staged copy, which was written with the entry, is released once a snapshot covers the entry. After that, the
	// attachments come from the permanent store.
	if index > l.releasedIndex {
		log.Extensions, err = l.readStaged(location)
	} else {
		log.Extensions, err = l.readReleased(index)
	}
	return err
}

// readStaged returns the attachments that were staged at a location when their Raft entry was appended. It returns
// [ErrDamaged] if any is missing, because an entry must not be applied or replicated without its attachments.
func (l *Log) readStaged(location Location) ([]byte, error) {
	block, err := l.staged.Read(location)
	if err == nil && len(block) != int(location.Length) {
		return nil, newDamageError(l.staged.dir, segmentPattern(location.Segment))
	}
	return block, err
}

// readReleased rebuilds the extensions of a Raft entry for a lagging voter. It reads the attachments from the permanent
// store, because the log's own copy was released after a snapshot. The entry is committed, so the records carry their
// ledger indexes. Erased attachments are omitted.
func (l *Log) readReleased(index uint64) (block []byte, err error) {
	l.mu.Lock()
	entries, known := l.entryRanges[index]
	l.mu.Unlock()

	// The ranges are only in memory, so a restart loses them.
	if !known {
		return nil, ErrReleased
	}

	records, _, err := l.Attachments.ReadRange(entries.first, entries.last, math.MaxInt64)

	// Damage to the permanent store must neither stop this voter nor spread. The receiver of a snapshot can tell
	// whether it needs what is lost.
	if errors.Is(err, ErrDamaged) {
		return nil, ErrReleased
	}

	for i := range records {
		block = AppendRecord(block, &records[i])
	}
	return block, err
}

// encode returns the location as the extensions of a stored Raft entry.
func (p Location) encode() []byte {
	b := binary.BigEndian.AppendUint32(make([]byte, 0, locationBytes), p.Segment)
	b = binary.BigEndian.AppendUint32(b, p.Offset)
	return binary.BigEndian.AppendUint32(b, p.Length)
}

// decodeLocation returns where a stored Raft entry's attachments are in the staging files. The log has this location in
// place of the attachments.
func decodeLocation(stored *raft.Log) (Location, error) {
	b := stored.Extensions
	if len(b) != locationBytes {
		return Location{}, fmt.Errorf("log entry %d has an attachment reference of %d bytes, expected %d",
			stored.Index, len(b), locationBytes)
	}

	return Location{
		Segment: binary.BigEndian.Uint32(b),
		Offset:  binary.BigEndian.Uint32(b[4:]),
		Length:  binary.BigEndian.Uint32(b[8:]),
	}, nil
}
