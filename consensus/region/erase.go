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

// pendingErasure is what this voter still has to erase. [Region.runScheduledErasures] overwrites the stored
// attachments, and [Region.releaseStagedAttachments] then overwrites their staged copies.
type pendingErasure struct {
	fromEntry    atomic.Int64  // the first ledger entry whose erasure may not have reached the store; 0: none
	releaseIndex atomic.Uint64 // the Raft index that must be released; 0: none

	// Only [Region.runMaintenance] uses these.
	latestEntry int64 // the ledger entry of the latest erasure that has reached the store
	overwritten int   // overwritten since the last report

	reports chan erasureReport // has room for one; from [Region.runMaintenance] to [Region.logCompletedErasures]
}

// erasureReport describes erasures whose content has left the region's own files.
type erasureReport struct {
	entry       int64
	overwritten int
}

// isCompletedBySnapshotAt reports whether a snapshot at an applied Raft index would complete the erasure. After a
// start, Raft cannot take that snapshot until it has heard from a leader.
func (e *pendingErasure) isCompletedBySnapshotAt(index uint64) bool {
	needed := e.releaseIndex.Load()
	return needed != 0 && index >= needed
}

func (r *Region) scheduleErasures(receipts []fsm.Receipt) {
	for i := range receipts {
		rec := &receipts[i]
		forgets := rec.Action == action.MemoryForget && rec.Record != ""
		erases := rec.Action == action.AttachmentErase || forgets

		// Anybody can repeat a proof, and an erasure may read every file.
		if erases && rec.Accepted() && !rec.Repeated {
			r.scheduleErasureFrom(rec.Index)
			periodic.Wake(r.maintenanceCh)
		}
	}
}

// scheduleErasureFrom lowers r.erasure.from to entry, so that the next runScheduledErasures covers it.
func (r *Region) scheduleErasureFrom(entry int64) {
	for current := r.erasure.fromEntry.Load(); current == 0 || entry < current; current = r.erasure.fromEntry.Load() {
		if r.erasure.fromEntry.CompareAndSwap(current, entry) {
			return
		}
	}
}

// runScheduledErasures carries out the scheduled erasures in the store, and schedules the snapshot that completes them.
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

func (r *Region) eraseStoredAttachments(from int64) error {
	erasures, err := r.readDurableErasures()
	if err != nil || len(erasures) == 0 {
		return err
	}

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

// readDurableErasures returns all erasures of the ledger. It syncs the state, because a start without them would
// restore erased attachments from their staged copies.
func (r *Region) readDurableErasures() (erasures []entry.Erasure, err error) {
	err = r.replica.withState(func(state StateMachine) error {
		erasures, err = state.Erasures(0)
		if err != nil || len(erasures) == 0 {
			return err
		}
		return state.Sync()
	})
	return erasures, err
}

// releaseStagedAttachments overwrites the staged attachments that the latest snapshot covers.
func (r *Region) releaseStagedAttachments() {
	// use blocks while a received snapshot is installed, whose pointer comes before its attachments.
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

// queueErasureReport queues the report that no file of the region has the content any more. It never blocks.
func (r *Region) queueErasureReport() {
	select {
	case earlier := <-r.erasure.reports:
		r.erasure.overwritten += earlier.overwritten
	default:
	}

	r.erasure.reports <- erasureReport{r.erasure.latestEntry, r.erasure.overwritten}
	r.erasure.releaseIndex.Store(0)
	r.erasure.overwritten = 0
}

// logCompletedErasures logs each report once the node's indexes have erased their copies too. It has its own goroutine,
// because a slow index must not delay snapshots.
func (r *Region) logCompletedErasures() {
	for {
		select {
		case report := <-r.erasure.reports:
			if r.cfg.AwaitErased != nil && r.cfg.AwaitErased(r.ctx, report.entry) != nil {
				return // the next start reports it
			}
			r.cfg.Logger.Info("erasure is complete on this voter",
				"entry", report.entry, "attachments", report.overwritten)
		case <-r.closing:
			return
		}
	}
}

func (r *Region) logErasureFailure(err error) {
	// The next start continues the work.
	if errors.Is(err, ErrClosed) {
		return
	}

	r.cfg.Logger.Error("erased or rejected attachments may still be on this disk; retrying within a minute",
		"error", err)
}
