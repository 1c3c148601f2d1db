package region

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metadb"
	walsegment "github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// walSegmentBytes is the size of a new segment, and so the minimum disk space of the log.
const walSegmentBytes = 8 << 20

// walLog is a log in raft-wal with its metadata store. raft-wal v0.4.0 opens that store but never closes it, and its
// file lock would prevent the log from being opened again.
//
// raft-wal verifies only its last batch, and only when it is opened. So walLog appends a CRC-32C to the extensions of
// each entry, and verifies it on every read.
type walLog struct {
	*wal.WAL
	meta   *metadb.BoltMetaDB
	marks  *highWaterMarks
	path   string
	logger *slog.Logger
}

// openWAL opens the write-ahead log in the directory path. The log records in marks how far it has been written, so
// that a later start detects lost entries or segments. Every write needs them, so marks may be nil only if the log is
// closed again unused. The error is an [unopenedWALError].
func openWAL(path string, marks *highWaterMarks, logger *slog.Logger) (*walLog, error) {
	log := &walLog{meta: &metadb.BoltMetaDB{}, marks: marks, path: path, logger: logger}
	var meta types.MetaStore = log.meta
	if marks != nil {
		meta = markedMetaStore{log.meta, marks}
	}

	err := classifyDamage(path, func() (err error) {
		log.WAL, err = wal.Open(path, wal.WithMetaStore(meta), wal.WithSegmentSize(walSegmentBytes),
			wal.WithLogger(newRaftLogger(logger)))
		return err
	})
	if err != nil {
		return nil, errors.Join(unopenedWALError{err}, log.meta.Close())
	}
	return log, nil
}

// unopenedWALError is a failure of [openWAL]. The process must not retry, because bolt keeps its file lock after a
// panic, and raft-wal would wait for that lock forever.
type unopenedWALError struct{ error }

func (e unopenedWALError) Unwrap() error { return e.error }

// markedMetaStore rejects raft-wal metadata that has lost its latest segment. raft-wal would delete that segment, and
// would bring back the entries that it had replaced, which still have valid checksums.
type markedMetaStore struct {
	types.MetaStore
	marks *highWaterMarks
}

// Load implements types.MetaStore. It fails if the metadata has fewer segments than the high-water mark, the count that
// was recorded in a separate file. raft-wal would otherwise delete the segment that its metadata has lost.
func (m markedMetaStore) Load(dir string) (types.PersistentState, error) {
	state, err := m.MetaStore.Load(dir)
	if err == nil && state.NextSegmentID < m.marks.atOpen[markSegments] {
		return state, errors.New("its metadata has lost the latest segment")
	}
	return state, err
}

// CommitState implements types.MetaStore. It then records the number of segments in a separate high-water mark, so that
// Load notices if this commit is lost.
func (m markedMetaStore) CommitState(state types.PersistentState) error {
	if err := m.MetaStore.CommitState(state); err != nil {
		return err
	}
	return m.marks.setDurably(markSegments, state.NextSegmentID)
}

// GetLog implements raft.LogStore. The error matches errDamaged if the entry on disk is not the one that was stored.
func (w *walLog) GetLog(index uint64, log *raft.Log) error {
	first, last, err := w.indexRange()
	if err != nil {
		return err
	}

	// raft-wal v0.4.0 still returns removed entries while their segment exists. A follower could mistake one for the
	// last entry of a snapshot.
	if index < max(first, 1) || index > last {
		return raft.ErrLogNotFound
	}

	err = classifyDamage(w.path, func() error { return w.readEntry(index, log) })
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		return fmt.Errorf("entry %d: %w", index, err)
	}
	return err
}

func (w *walLog) indexRange() (first, last uint64, err error) {
	first, err1 := w.FirstIndex()
	last, err2 := w.LastIndex()
	return first, last, errors.Join(err1, err2)
}

// readEntry reads an entry, and verifies and removes its checksum.
func (w *walLog) readEntry(index uint64, log *raft.Log) error {
	if err := w.WAL.GetLog(index, log); err != nil {
		return err
	}

	end := len(log.Extensions) - crc32.Size
	if end < 0 {
		return errors.New("the checksum is missing")
	}
	stored := binary.BigEndian.Uint32(log.Extensions[end:])
	log.Extensions = log.Extensions[:end]

	// A damaged offset can lead to another entry, which has a valid checksum.
	if log.Index != index || entryChecksum(log) != stored {
		return errors.New("checksum mismatch")
	}
	return nil
}

// StoreLog implements raft.LogStore.
func (w *walLog) StoreLog(log *raft.Log) error { return w.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore. It appends a checksum to each entry, because raft-wal verifies only its last
// batch. Once the entries are durable, it records the last index as a high-water mark, by which a later start detects
// their loss.
func (w *walLog) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}

	// Raft still uses the original entries, so modify copies.
	stored := make([]*raft.Log, len(logs))
	for i, log := range logs {
		stored[i] = new(*log)
		stored[i].Extensions = binary.BigEndian.AppendUint32(slices.Clip(log.Extensions), entryChecksum(log))
	}

	if err := w.WAL.StoreLogs(stored); err != nil {
		return err
	}
	return w.marks.raise(markLastIndex, logs[len(logs)-1].Index)
}

// entryChecksum returns the CRC-32C of an entry's type, index, term, data and extensions.
func entryChecksum(log *raft.Log) uint32 {
	header := []byte{byte(log.Type)}
	header = binary.BigEndian.AppendUint64(header, log.Index)
	header = binary.BigEndian.AppendUint64(header, log.Term)
	header = binary.BigEndian.AppendUint64(header, uint64(len(log.Data)))
	return checksum(header, log.Data, log.Extensions)
}

// DeleteRange implements raft.LogStore. If the range includes the last entry, it also lowers the high-water mark, the
// separately stored last index by which a start detects lost entries.
func (w *walLog) DeleteRange(from, to uint64) error {
	first, last, err := w.indexRange()
	if err != nil {
		return err
	}

	// Lower the mark first. Otherwise, a crash in between would make the removed entries look lost.
	if removesTail := from <= last && to >= last; removesTail {
		newLastIndex := uint64(0)
		if from > first {
			newLastIndex = from - 1
		}
		if err := w.marks.setDurably(markLastIndex, newLastIndex); err != nil {
			return err
		}
	}

	if err := w.WAL.DeleteRange(from, to); err != nil {
		return err
	}

	// Truncating the tail, as a deposed leader does, seals a segment that may be nearly empty. raft-wal would keep its
	// preallocated space until all its entries are removed.
	if err := w.shrinkSealedSegments(); err != nil {
		w.logger.Warn("failed to reclaim unused space in a Raft log file", "error", err)
	}
	return nil
}

// shrinkSealedSegments truncates the unused end of each sealed segment that is less than half full. raft-wal
// preallocates its segments, and never appends to a sealed one.
func (w *walLog) shrinkSealedSegments() error {
	state, err := w.meta.Load(w.path)
	if err != nil {
		return err
	}

	for _, info := range state.Segments {
		// IndexStart is the file offset at which the entries end.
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
