package region

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
)

// releaseInterval is the longest time between snapshots while attachments are staged. It bounds how long those of
// rejected proofs stay on disk.
const releaseInterval = time.Minute

// pendingErasure tracks the erasures that this voter has not completed. [Region.runScheduledErasures] overwrites the
// stored attachments. After the next snapshot, [Region.releaseStagedAttachments] overwrites their staged copies.
type pendingErasure struct {
	fromEntry    atomic.Int64  // the first ledger entry whose erasure may not have reached the store; 0: none
	releaseIndex atomic.Uint64 // the Raft index up to which staged attachments must be released; 0: none
	completed    atomic.Int64  // see [ReplicaStatus.ErasedThrough]

	// Only [Region.runMaintenance] uses these.
	latestEntry int64 // the ledger entry of the latest erasure that has reached the store
	overwritten int   // attachments since the last report

	reports chan erasureReport // buffer of one; from [Region.runMaintenance] to [Region.logCompletedErasures]
}

// erasureReport says that the erasures up to a ledger entry are complete in the region's own files.
type erasureReport struct {
	entry       int64
	overwritten int
}

// isCompletedBySnapshotAt reports whether an erasure of attachments is waiting for a snapshot, and one at this Raft
// index would complete it. Only a snapshot lets the Raft log's copies of the attachments be overwritten. After a
// restart, Raft cannot take it until it has heard from a leader.
func (e *pendingErasure) isCompletedBySnapshotAt(index uint64) bool {
	needed := e.releaseIndex.Load()
	return needed != 0 && index >= needed
}

// scheduleErasures wakes runMaintenance to overwrite attachments, if the receipts of an applied command show that an
// operator has erased some, or that an agent has deleted a stored memory.
func (r *Region) scheduleErasures(receipts []fsm.Receipt) {
	for i := range receipts {
		rec := &receipts[i]
		forgets := rec.Action == action.MemoryForget && rec.Record != ""
		erases := rec.Action == action.AttachmentErase || rec.Action == action.RegionLimitKey || forgets

		// Ignore repeated proofs. Anybody can resubmit one, and an erasure may read every file.
		if erases && rec.Accepted() && !rec.Repeated {
			r.scheduleErasureFrom(rec.Index)
			periodic.Wake(r.maintenanceCh)
		}
	}
}

// scheduleErasureFrom makes the next [Region.runScheduledErasures] carry out the erasures of attachments that the
// ledger records from this entry on. It keeps a lower index that is already scheduled.
func (r *Region) scheduleErasureFrom(entry int64) {
	for current := r.erasure.fromEntry.Load(); current == 0 || entry < current; current = r.erasure.fromEntry.Load() {
		if r.erasure.fromEntry.CompareAndSwap(current, entry) {
			return
		}
	}
}

// runScheduledErasures overwrites the attachments that the scheduled erasures cover. After a failure, they stay
// scheduled.
func (r *Region) runScheduledErasures() {
	from := r.erasure.fromEntry.Swap(0)
	if from == 0 {
		return
	}

	if err := r.eraseStoredAttachments(from); err != nil {
		r.scheduleErasureFrom(from)
		r.logErasureFailure(err)
	}
}

// eraseStoredAttachments overwrites every stored attachment that an erasure in the ledger covers. It also schedules a
// Raft snapshot, after which the copies staged for the Raft log are overwritten too. Erasures at ledger index from or
// later are repeated even if they are marked as complete.
func (r *Region) eraseStoredAttachments(from int64) error {
	erasures, err := r.readDurableErasures()
	if err != nil || len(erasures) == 0 {
		return err
	}

	// The state may already show an erasure while the attachments that it covers are still being stored.
	applied, err := r.replica.awaitApply()
	if err != nil {
		return err
	}

	count, err := r.attachmentLog.Attachments.Erase(erasures, from)
	r.erasure.overwritten += count
	if err != nil {
		return err
	}
	r.erasure.latestEntry = erasures[len(erasures)-1].Index

	// The snapshot is needed even if nothing is staged. A received state can be ahead of the log, and the entries in
	// between may still bring the content.
	r.erasure.releaseIndex.Store(applied)
	r.snapshotDue.Store(true)
	return nil
}

// readDurableErasures returns all of the ledger's orders to erase attachments, after making the state that records them
// durable.
func (r *Region) readDurableErasures() (erasures []entry.Erasure, err error) {
	err = r.replica.withState(func(state StateMachine) error {
		erasures, err = state.Erasures(0)
		if err != nil || len(erasures) == 0 {
			return err
		}

		// If a crash lost an erasure from the state, the next start would restore its attachments from the Raft log's
		// copies.
		return state.Sync()
	})
	return erasures, err
}

// releaseStagedAttachments overwrites the staged attachments for the entries that the latest snapshot covers. If that
// completes an erasure, it reports so.
func (r *Region) releaseStagedAttachments() {
	// The state itself is not needed. withState only waits for the installation of a received snapshot, which becomes
	// the latest snapshot before its attachments are imported.
	var snapshot uint64
	err := r.replica.withState(func(StateMachine) error {
		snapshot = r.snapshots.latestIndex()
		return r.attachmentLog.Release(snapshot)
	})

	switch {
	case err != nil:
		r.logErasureFailure(err)
	case r.erasure.isCompletedBySnapshotAt(snapshot):
		r.queueErasureReport()
	}
}

// queueErasureReport reports to logCompletedErasures that no file of the region has the erased content anymore, and
// resets the pending erasure. It never blocks.
func (r *Region) queueErasureReport() {
	// Merge a report that has not been read yet, so that the send below cannot block.
	select {
	case earlier := <-r.erasure.reports:
		r.erasure.overwritten += earlier.overwritten
	default:
	}

	r.erasure.reports <- erasureReport{r.erasure.latestEntry, r.erasure.overwritten}
	r.erasure.releaseIndex.Store(0)
	r.erasure.overwritten = 0
}

// logCompletedErasures logs that an erasure of attachments is complete, once both the region's files and the node's
// search indexes are free of the content. It has its own goroutine, because a slow index must not delay snapshots.
func (r *Region) logCompletedErasures() {
	for {
		select {
		case report := <-r.erasure.reports:
			if r.cfg.AwaitErased != nil && r.cfg.AwaitErased(r.ctx, report.entry) != nil {
				return // the next start reports it
			}

			r.erasure.completed.Store(report.entry)
			if kept := r.remainingKeptTexts(); len(kept) > 0 {
				r.cfg.Logger.Warn("erased texts may remain in files that a repair has kept: delete them",
					"entry", report.entry, "attachments", report.overwritten, "paths", kept)
				continue
			}
			r.cfg.Logger.Info("erasure is complete on this voter",
				"entry", report.entry, "attachments", report.overwritten)
		case <-r.closing:
			return
		}
	}
}

// logErasureFailure logs that attachments could not be overwritten.
func (r *Region) logErasureFailure(err error) {
	// A shutdown is not a failure, because the next start continues the work.
	if errors.Is(err, ErrClosed) {
		return
	}

	r.cfg.Logger.Error("erased or rejected attachments may still be on this disk; retrying within a minute",
		"error", err)
}
