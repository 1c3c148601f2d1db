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

// pendingErasure is what this voter still has to erase. [Region.eraseTexts] overwrites the stored attachments, and
// [Region.releaseTexts] then overwrites their staged copies.
type pendingErasure struct {
	from     atomic.Int64  // the first ledger entry whose erasure may not have reached the store; 0: none
	snapshot atomic.Uint64 // the Raft index that must be released; 0: none

	// Only [Region.maintain] uses these.
	entry int64 // the ledger entry of the latest erasure that has reached the store
	texts int   // overwritten since the last report

	reports chan erasureReport // has room for one; from [Region.maintain] to [Region.logErasures]
}

// erasureReport describes erasures whose content has left the region's own files.
type erasureReport struct {
	entry int64
	texts int
}

// awaitsSnapshot reports whether a snapshot at an applied Raft index would complete the erasure. After a start, Raft
// cannot take that snapshot until it has heard from a leader.
func (e *pendingErasure) awaitsSnapshot(applied uint64) bool {
	needed := e.snapshot.Load()
	return needed != 0 && applied >= needed
}

func (r *Region) noteErasures(receipts []fsm.Receipt) {
	for i := range receipts {
		rec := &receipts[i]
		forgets := rec.Action == action.MemoryForget && rec.Record != ""
		erases := rec.Action == action.AttachmentErase || forgets

		// Anybody can repeat a proof, and an erasure may read every file.
		if erases && rec.Accepted() && !rec.Repeated {
			r.eraseFrom(rec.Index)
			periodic.Wake(r.maintainCh)
		}
	}
}

// eraseFrom lowers r.erasure.from to entry, so that the next eraseTexts covers it.
func (r *Region) eraseFrom(entry int64) {
	for was := r.erasure.from.Load(); was == 0 || entry < was; was = r.erasure.from.Load() {
		if r.erasure.from.CompareAndSwap(was, entry) {
			return
		}
	}
}

// eraseTexts carries out the scheduled erasures in the store, and schedules the snapshot that completes them.
func (r *Region) eraseTexts() {
	from := r.erasure.from.Swap(0)
	if from == 0 {
		return
	}

	if err := r.eraseStored(from); err != nil {
		r.eraseFrom(from)
		r.reportNotErased(err)
	}
}

func (r *Region) eraseStored(from int64) error {
	all, err := r.durableErasures()
	if err != nil || len(all) == 0 {
		return err
	}

	applied, err := r.replica.awaitApply()
	if err != nil {
		return err
	}

	count, err := r.textLog.Attachments.Erase(all, from)
	r.erasure.texts += count
	if err != nil {
		return err
	}
	r.erasure.entry = all[len(all)-1].Index

	// The snapshot is needed even if nothing is staged. A received state can be ahead of the log, and the entries in
	// between may still bring the content.
	r.erasure.snapshot.Store(applied)
	r.snapshot.Store(true)
	return nil
}

// durableErasures returns all erasures of the ledger. It syncs the state, because a start without them would restore
// erased attachments from their staged copies.
func (r *Region) durableErasures() (all []entry.Erasure, err error) {
	err = r.replica.use(func(state StateMachine) error {
		all, err = state.Erasures(0)
		if err != nil || len(all) == 0 {
			return err
		}
		return state.Sync()
	})
	return all, err
}

// releaseTexts overwrites the staged attachments that the latest snapshot covers.
func (r *Region) releaseTexts() {
	// use blocks while a received snapshot is installed, whose pointer comes before its attachments.
	var snapshot uint64
	err := r.replica.use(func(StateMachine) error {
		snapshot = r.snapshots.index()
		return r.textLog.Release(snapshot)
	})

	switch {
	case err != nil:
		r.reportNotErased(err)
	case r.erasure.awaitsSnapshot(snapshot):
		r.reportErased()
	}
}

// reportErased queues the report that no file of the region has the content any more. It never blocks.
func (r *Region) reportErased() {
	select {
	case earlier := <-r.erasure.reports:
		r.erasure.texts += earlier.texts
	default:
	}

	r.erasure.reports <- erasureReport{r.erasure.entry, r.erasure.texts}
	r.erasure.snapshot.Store(0)
	r.erasure.texts = 0
}

// logErasures logs each report once the node's indexes have erased their copies too. It has its own goroutine, because
// a slow index must not delay snapshots.
func (r *Region) logErasures() {
	for {
		select {
		case report := <-r.erasure.reports:
			if r.cfg.AwaitErased != nil && r.cfg.AwaitErased(r.ctx, report.entry) != nil {
				return // the next start reports it
			}
			r.cfg.Logger.Info("erasure is complete on this voter", "entry", report.entry, "attachments", report.texts)
		case <-r.closing:
			return
		}
	}
}

func (r *Region) reportNotErased(err error) {
	// The next start continues the work.
	if errors.Is(err, ErrClosed) {
		return
	}

	r.cfg.Logger.Error("erased or rejected attachments may still be on this disk; retrying within a minute",
		"error", err)
}
