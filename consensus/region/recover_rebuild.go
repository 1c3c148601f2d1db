package region

import (
	"fmt"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
)

// If the survivor's state is damaged, the caller rebuilds it from ledger entries. It then has to find the position in
// the Raft log from which [Recovery.Replay] continues.

// Commands yields the commands in the Raft log, up to the first entry that cannot be read.
func (r *Recovery) Commands(yield func(fsm.Command) bool) {
	index, err := r.log.FirstIndex()
	for ; err == nil && index <= r.stored.last; index++ {
		var entry raft.Log
		err = r.log.GetLog(index, &entry)
		isCommand := err == nil && entry.Type == raft.LogCommand
		if isCommand && !yield(fsm.Command{Index: entry.Index, Term: entry.Term, Data: entry.Data}) {
			return
		}
	}
}

// PointerPath returns the file of a data directory that records its latest Raft snapshot.
func PointerPath(dataDir string) string { return filepath.Join(dataDir, snapshotsName, pointerName) }

// SnapshotIndex returns the Raft index up to which the state was synced, or 0.
func (r *Recovery) SnapshotIndex() uint64 { return r.snapshots.latestIndex() }

// CheckReplayable returns an error that satisfies [IsDamaged] if the log lacks commands that follow a state with this
// applied index.
func (r *Recovery) CheckReplayable(applied uint64) error {
	p := r.snapshots.latest()
	if p != nil && applied < p.Applied && (r.stored.first > applied+1 || r.stored.last < p.Applied) {
		return fmt.Errorf("%w: the state is at index %d, and the snapshot at %d", errBehindSnapshot, applied, p.Applied)
	}
	return nil
}
