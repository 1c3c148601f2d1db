package region

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"
)

// raft-wal treats a damaged last batch as a torn write, and drops it. bolt treats a damaged meta page the same way, and
// falls back to the previous transaction. Neither can tell whether the lost write was acknowledged. A high-water mark
// in a separate file can.

// The slots of the marks file.
const (
	markLastIndex  = iota // index of the log's last entry
	markVoteWrites        // [voteRecord.Writes]
	markSegments          // number of segments that the log has ever had
	markSlots

	markBytes     = 16 // a value and its complement
	markSyncDelay = time.Second
)

// highWaterMarks records how far the log and the votes have been written durably. A mark is raised after the data that
// it counts is synced, and is lowered before that data is removed, so it is never ahead of an intact store.
//
// An append does not wait for the sync of its mark. So a mark is exact after a process crash, and up to markSyncDelay
// old after a power failure. It is safe for concurrent use.
type highWaterMarks struct {
	file   *os.File
	atOpen [markSlots]uint64 // the values when the file was opened; 0 for a missing or damaged slot

	mu        sync.Mutex
	syncTimer *time.Timer // nil unless a sync is scheduled
}

// openMarks opens or creates the file of high-water marks, which record how far the Raft log and the votes were
// written, so that lost writes are detected. A missing or damaged slot reads as 0, which never makes a store look
// damaged.
func openMarks(path string) (*highWaterMarks, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, fileMode) //nolint:gosec // in the node's data directory
	if err != nil {
		return nil, err
	}

	var content [markSlots * markBytes]byte
	if _, err := file.ReadAt(content[:], 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, errors.Join(err, file.Close())
	}

	marks := &highWaterMarks{file: file}
	for slot := range markSlots {
		value := binary.BigEndian.Uint64(content[slot*markBytes:])
		complement := binary.BigEndian.Uint64(content[slot*markBytes+8:])
		if value == ^complement {
			marks.atOpen[slot] = value
		}
	}
	return marks, nil
}

// raise advances a high-water mark, after the data that it counts is durable. It does not wait for the mark's own sync,
// which follows within markSyncDelay. A mark that lags is harmless: it only detects fewer lost writes.
func (m *highWaterMarks) raise(slot int, value uint64) error {
	if err := m.writeSlot(slot, value); err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if m.syncTimer == nil {
		m.syncTimer = time.AfterFunc(markSyncDelay, m.syncRaised)
	}
	return nil
}

// syncRaised runs the delayed sync of the high-water marks that raise has scheduled.
func (m *highWaterMarks) syncRaised() {
	m.mu.Lock()
	m.syncTimer = nil
	m.mu.Unlock()

	_ = m.file.Sync() // if it fails, the older mark is still correct
}

// setDurably writes a high-water mark and syncs it. Unlike raise, it may also lower the mark, which must be durable
// before the data that it counts is removed.
func (m *highWaterMarks) setDurably(slot int, value uint64) error {
	if err := m.writeSlot(slot, value); err != nil {
		return err
	}
	return m.file.Sync()
}

// writeSlot writes a value and its complement, by which openMarks detects a damaged slot. It does not sync.
func (m *highWaterMarks) writeSlot(slot int, value uint64) error {
	var content [markBytes]byte
	binary.BigEndian.PutUint64(content[:], value)
	binary.BigEndian.PutUint64(content[8:], ^value)

	if _, err := m.file.WriteAt(content[:], int64(slot)*markBytes); err != nil {
		return fmt.Errorf("write a high-water mark: %w", err)
	}
	return nil
}

// close syncs the marks immediately instead of after the delay, and closes the file.
func (m *highWaterMarks) close() error {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.syncTimer != nil {
		m.syncTimer.Stop()
	}
	return errors.Join(m.file.Sync(), m.file.Close())
}
