package retention

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	// stepEntries are checked and deleted at a time, so that space is freed while a long ledger is still being checked.
	stepEntries = 256 * ledger.TileWidth
	// stepTimeMax is when a step counts as hung, as on a dead network mount.
	stepTimeMax = time.Hour
	// snapshotDaysMax is the age of the latest snapshot that is no fault: today's may wait for its certificate.
	snapshotDaysMax = 1
	lateDaysMax     = 365 // counting stops here
)

// State is a replica that can be pruned. Its methods return [fsm.ErrNoState] while it is closed.
type State interface {
	fsm.ViewOpener
	Prune(ctx context.Context, first int64) error
}

// Ledger is a node's own ledger, or one of its mirrors.
type Ledger struct {
	Region    string
	State     State
	Snapshots *snapshot.Dir
	Holds     []Hold
	// Keys is the document under whose keys an imported mirror must be verified. It is nil for the node's own ledger.
	Keys *federation.Document
	// FindArchive returns the archive's first entry, or an error if the archive is not there. It may be nil.
	FindArchive func(ctx context.Context) (first int64, err error)
	// Archived is the [Hold.Reached] of the archive, for the stores that are set aside. It is nil if none is needed.
	Archived func(ctx context.Context, from, to int64) (int64, error)
	// TrimIndex and TrimAttachments delete what the node keeps beside the entries before first. They must be
	// idempotent, and may both be nil.
	TrimIndex, TrimAttachments func(ctx context.Context, first int64) error
	// TrimLog cuts Raft's log after entries were pruned. It may be nil.
	TrimLog func(ctx context.Context) error
	// Expire deletes the attachments of the entries before end, although the ledger begins at first. It may be nil.
	Expire func(ctx context.Context, first, end int64) error
}

// Hold is something that must have entries before they are deleted.
type Hold struct {
	Name string // a value of [wire.RetentionStatus.WaitsFor]
	// Reached returns the end of the entries that it has, of those in [from, to). Before to, the error says why.
	Reached func(ctx context.Context, from, to int64) (int64, error)
}

// Progress is the result of a round. Of several ledgers that wait, it describes the one that is latest.
type Progress struct {
	wire.RetentionStatus
	// GrowingDays is the number of days until the node deletes as much as it adds; 0 if it does, or never will.
	GrowingDays int
}

// Pruner prunes the ledgers of one node. Set its fields before the first call. It is safe for concurrent use.
type Pruner struct {
	Keep    Keep
	Archive string // only for the status; a [Hold] checks it
	Journal string // path of the file that records since when the node has had its entries
	Aside   *Aside
	Wall    func() time.Time // the node's own clock
	// HistoryDays returns limits.history_days of the node's own federation document.
	HistoryDays func() int
	// ReadStore opens a closed store with a region's ledger during read, without changing it.
	ReadStore func(region, dir string, read func(*fsm.View) error) error
	// Attested returns how many entries of a store the node knows as certified or voted for, beyond the store's own
	// certificates.
	Attested func(region string, v *fsm.View) (int64, error)
	Log      *slog.Logger

	round    sync.Mutex          // held by Run; guards the next three fields
	journal  *journal            // nil before the first round
	contents map[string]contents // of the stores in Aside, by name
	expired  arrival             // the day and the end of the last complete [Ledger.Expire]

	mu        sync.Mutex
	last      Progress
	stepBegan time.Time // zero between rounds
}

// Run writes the snapshots that are due, and deletes what may be deleted. The node's own ledger comes first. A ledger
// that waits does not hold up the others.
func (p *Pruner) Run(ctx context.Context, votes bool, ledgers []Ledger) {
	p.round.Lock()
	defer p.round.Unlock()
	defer p.noteStep(time.Time{})

	p.beginRound(votes)
	defer p.saveJournal()

	var all Progress
	for i := range ledgers {
		p.noteStep(time.Now())
		one := p.pruneLedger(ctx, &ledgers[i])

		isLatest := one.WaitsFor != "" && (all.WaitsFor == "" || one.LateDays > all.LateDays)
		if i == 0 {
			all = one
		} else if isLatest {
			all.recordBlocker(one.WaitsFor, one.LateDays,
				fmt.Errorf("%s (mirror of region %s)", one.Reason, ledgers[i].Region))
		}
	}

	p.noteStep(time.Now())
	if err := p.expireAside(ctx, ledgers); err != nil && all.WaitsFor == "" {
		all.recordBlocker(wire.WaitsForStore, 0, err)
	}

	all.KeepDays = p.journal.PeriodDays
	if ctx.Err() == nil {
		p.publishProgress(all)
	}
}

// beginRound brings the day and the retention period in the journal up to date.
func (p *Pruner) beginRound(votes bool) {
	if p.journal == nil {
		var err error
		if p.journal, err = readJournal(p.Journal); err != nil {
			p.Log.Warn("failed to read the age of the node's entries, so their retention period restarts",
				"file", p.Journal, "error", err)
		}
		p.contents = map[string]contents{}
	}

	p.journal.advanceDay(p.Wall())
	p.journal.setPeriod(p.Keep, votes, p.HistoryDays())
}

func (p *Pruner) saveJournal() {
	if err := p.journal.save(p.Journal); err != nil {
		p.Log.Warn("failed to save the age of the node's entries; they will be retained longer after a restart",
			"file", p.Journal, "error", err)
	}
}

// recordBlocker records a cause, unless it is only that the replica is being replaced.
func (p *Progress) recordBlocker(name string, lateDays int, why error) {
	if errors.Is(why, fsm.ErrNoState) {
		return
	}
	p.WaitsFor = name
	p.Reason = why.Error()
	p.LateDays = max(0, lateDays)
	p.GrowingDays = 0
}

// pruneLedger does one round for one ledger.
func (p *Pruner) pruneLedger(ctx context.Context, own *Ledger) (progress Progress) {
	// A node that keeps everything writes snapshots too, because others start from them.
	snapshots, snapshotErr := own.Snapshots.Update(ctx, own.State)
	if snapshotErr != nil && !errors.Is(snapshotErr, fsm.ErrNoState) && ctx.Err() == nil {
		p.Log.Warn("failed to write a snapshot", "region", own.Region, "error", snapshotErr)
	}

	// It also records arrivals, because its operator may set a retention period later.
	prunes := p.journal.PeriodDays > 0
	var held storedRange
	var days *calendar
	err := fsm.WithView(own.State, func(v *fsm.View) (err error) {
		held, err = p.journal.observe(own.Region, v)
		if err == nil && prunes {
			days, err = readCalendar(v, Keep(p.journal.PeriodDays))
		}
		return err
	})
	if !prunes {
		// It may have pruned earlier, or have started from a snapshot.
		if own.FindArchive != nil && held.first > 0 {
			if _, err := own.FindArchive(ctx); err != nil {
				progress.ArchiveFault = err.Error()
			}
		}
		return progress
	}
	if err != nil {
		progress.recordBlocker(wire.WaitsForStore, 0, err)
		return progress
	}

	progress = days.progress(snapshots, snapshotErr)
	deletable := p.journal.deletable(held)

	// The ledger's own days and its horizon follow the origin's clock, so they can only delay a deletion.
	target := int64(0)
	if len(snapshots) > 0 {
		target = min(deletable, days.firstEntryToKeep(), snapshots[0].Horizon)
	}

	first, waitsFor, why := p.advanceFirstEntry(ctx, own, days.first, ledger.TileStart(target), deletable)
	if first > days.first {
		p.Log.Info("pruned old entries", "region", own.Region, "entries", first-days.first, "first", first)
		if err := own.trimLog(ctx, first, deletable); err != nil && ctx.Err() == nil {
			p.Log.Warn("pruned entries remain in the Raft log until its next snapshots", "error", err)
		}
	}
	if why != nil {
		progress.recordBlocker(waitsFor, max(progress.LateDays, days.countCutsBetween(first, target)), why)
	}

	hasExpired := p.expireAttachments(ctx, own, first, min(deletable, days.firstEntryToKeep()), &progress)
	if err := own.checkArchive(ctx, &progress); err != nil && (first > 0 || hasExpired) {
		progress.ArchiveFault = err.Error()
	}
	return progress
}

// expireAttachments deletes the attachments that are due, and reports whether this process has done that. Unlike
// entries, they do not wait for a whole tile and a snapshot.
func (p *Pruner) expireAttachments(ctx context.Context, own *Ledger, first, end int64, progress *Progress) bool {
	due := arrival{Day: p.journal.Today, Size: end}
	if own.Expire == nil || end == 0 || due == p.expired {
		return own.Expire != nil && p.expired.Size > 0
	}

	err := own.Expire(ctx, first, end)
	if err != nil && progress.WaitsFor == "" {
		progress.recordBlocker(wire.WaitsForStore, 0, err)
	}
	if err == nil {
		p.Log.Info("expired the attachments of old entries", "before", end)
		p.expired = due
	}
	return p.expired.Size > 0
}

// checkArchive adds the state of the archive to the result of a round. A wrong directory must show today, not after
// months when the first entries are due.
func (l *Ledger) checkArchive(ctx context.Context, progress *Progress) error {
	if l.FindArchive == nil {
		return nil
	}

	first, err := l.FindArchive(ctx)
	progress.ArchiveFirst = first
	if err != nil && progress.WaitsFor == "" {
		progress.recordBlocker(wire.WaitsForArchive, 0, err)
	}
	return err
}

// advanceFirstEntry moves the first entry towards a target, and returns where it is. If it stops early, it says why.
func (p *Pruner) advanceFirstEntry(
	ctx context.Context, own *Ledger, first, target, deletable int64,
) (_ int64, waitsFor string, why error) {
	for {
		p.noteStep(time.Now())
		next := max(first, min(target, first+stepEntries))
		for _, hold := range own.Holds {
			if next == first {
				break
			}
			if reached, err := hold.Reached(ctx, first, next); err != nil {
				next = max(first, min(next, ledger.TileStart(reached)))
				waitsFor = hold.Name
				why = err
			}
		}

		// This also runs if the first entry stays, to finish what a crash has interrupted.
		if err := own.deleteBefore(ctx, next, deletable); err != nil {
			return first, wire.WaitsForStore, err
		}

		first = next
		if why != nil || first >= target {
			return first, waitsFor, why
		}
	}
}

// deleteBefore deletes the entries before an index, and then what belongs to those that are really gone.
func (l *Ledger) deleteBefore(ctx context.Context, before, deletable int64) error {
	if before == 0 {
		return nil
	}
	if err := l.State.Prune(ctx, before); err != nil || l.TrimIndex == nil {
		return err
	}

	first, err := fsm.Query(l.State, func(v *fsm.View) (int64, error) { return v.Ledger().First() })
	if err != nil {
		return err
	}

	// A snapshot from the leader can move the first entry beyond what this node may delete. Attachments then stay.
	gone := min(first, before)
	return errors.Join(l.TrimIndex(ctx, gone), l.TrimAttachments(ctx, min(gone, deletable)))
}

// trimLog cuts Raft's log, and then deletes the attachments that only the log still needed.
func (l *Ledger) trimLog(ctx context.Context, first, deletable int64) error {
	if l.TrimLog == nil {
		return nil
	}
	if err := l.TrimLog(ctx); err != nil {
		return err
	}
	return l.deleteBefore(ctx, first, deletable)
}

func (p *Pruner) noteStep(began time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stepBegan = began
}

// publishProgress stores the result of a round, and logs a change of what pruning waits for.
func (p *Pruner) publishProgress(now Progress) {
	p.mu.Lock()
	was := p.last
	p.last = now
	p.mu.Unlock()

	if now.ArchiveFirst > was.ArchiveFirst {
		p.Log.Warn("the archive starts at a snapshot and is missing the first entries; check that the correct "+
			"archive is mounted",
			"archive", p.Archive, "first", now.ArchiveFirst)
	}

	switch {
	case now.WaitsFor == was.WaitsFor && now.LateDays == was.LateDays:
	case now.WaitsFor == "":
		p.Log.Info("pruning resumed")
	default:
		p.Log.Warn("pruning is blocked", "for", now.WaitsFor, "reason", now.Reason, "late_days", now.LateDays)
	}
}

// Progress returns the result of the last round. It does not wait for one that is running.
func (p *Pruner) Progress() Progress {
	p.mu.Lock()
	defer p.mu.Unlock()

	progress := p.last
	progress.Archive = p.Archive
	if took := time.Since(p.stepBegan); !p.stepBegan.IsZero() && took > stepTimeMax {
		hangs := fmt.Errorf("the disk or archive has not responded for %s", format.Duration(took))
		progress.recordBlocker(wire.WaitsForStore, progress.LateDays+int(took/day), hangs)
	}
	return progress
}
