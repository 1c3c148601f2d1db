package region

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// salvagedLog exposes the readable entries of a damaged Raft store. It has no term and no vote, which the only voter of
// a new generation does not need.
type salvagedLog struct {
	raft.LogStore
	raft.StableStore
	io.Closer
}

// GetLog implements raft.LogStore. A damaged entry counts as missing.
func (l salvagedLog) GetLog(index uint64, log *raft.Log) error {
	err := l.LogStore.GetLog(index, log)
	if errors.Is(err, errDamaged) {
		return raft.ErrLogNotFound
	}
	return err
}

// openDamagedLog sets r.log to what is still readable of a damaged Raft store, which may be nothing. It never concludes
// that this node is the only voter (r.Alone), because the lost entries may have added voters.
func (r *Recovery) openDamagedLog() error {
	marks, err := openMarks(filepath.Join(r.raftDir, marksName))
	if err != nil {
		return err
	}

	// The high-water mark, the last index as recorded in a separate file, shows how far the log went even if its
	// entries are unreadable.
	r.stored = logState{last: marks.atOpen[markLastIndex]}

	empty := raft.NewInmemStore()
	opened := &raftLog{marks: marks}
	r.log = salvagedLog{LogStore: empty, StableStore: empty, Closer: opened}

	// If the write-ahead log has already failed to open, a second attempt could block forever on bolt's file lock.
	if _, isUnopened := errors.AsType[unopenedWALError](r.Damage); isUnopened {
		return nil // the state is all that is left
	}

	opened.walLog, err = openWAL(filepath.Join(r.raftDir, walName), marks, r.snapshots.logger)
	if IsDamaged(err) {
		return nil // likewise
	}
	if err != nil {
		return err
	}
	r.log = salvagedLog{LogStore: opened.walLog, StableStore: empty, Closer: opened}

	last, err := opened.LastIndex()
	r.stored.last = max(r.stored.last, last)
	return err
}

// IsEndUnknown reports whether even the log's high-water mark is behind a state with this applied index, so that
// nothing says where the log ended. An interrupted recovery also leaves the mark behind, by the state that it installs.
func (r *Recovery) IsEndUnknown(applied uint64) bool {
	p := r.snapshots.latest()
	isJustInstalled := p != nil && p.ConfigurationIndex == applied
	return r.stored.last < applied && !isJustInstalled
}

// replaceDamagedLog gives the voter an empty Raft store. It moves the old files to a subdirectory, because they may
// hold acknowledged proofs beyond the damage. After a crash in between, the store still counts as damaged, so the
// recovery can be repeated.
func (r *Recovery) replaceDamagedLog() (err error) {
	if err := r.closeLog(); err != nil {
		return err
	}

	files := r.snapshots.disk
	keptDir := filepath.Join(r.raftDir, fmt.Sprintf("%s-%d", damagedName, r.Index))
	if err := files.mkdir(keptDir); err != nil {
		return err
	}

	for _, name := range []string{walName, votesName, marksName} {
		err := files.rename(filepath.Join(r.raftDir, name), filepath.Join(keptDir, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	if r.log, err = openLog(files, r.raftDir, r.snapshots.logger); err != nil {
		return err
	}
	return r.log.SetUint64([]byte(currentTermKey), r.Term)
}
