package region

import (
	"fmt"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
)

// If the survivor's state is damaged, the caller rebuilds it from ledger entries. It then has to find the position in
// the Raft log from which [Recovery.Replay] continues.

// Commands yields the readable commands in the Raft log. With each, it reports whether an entry since the previous
// command is unreadable.
func (r *Recovery) Commands(yield func(command fsm.Command, followsGap bool) bool) {
	first, err := r.log.FirstIndex()
	if err != nil || first == 0 {
		return
	}

	followsGap := false
	for index := first; index <= r.stored.last; index++ {
		var entry raft.Log
		if err := r.log.GetLog(index, &entry); err != nil {
			followsGap = true
		} else if entry.Type == raft.LogCommand {
			if !yield(fsm.Command{Index: entry.Index, Term: entry.Term, Data: entry.Data}, followsGap) {
				return
			}
			followsGap = false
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
