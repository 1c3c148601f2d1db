package retention

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/sdk/wire"
)

// calendar has the days of a ledger. Only days with proofs count, so a clock that leaps a year ahead expires one day.
type calendar struct {
	starts        []int64 // the first entry of today, of the day before, and so on
	first         int64   // the first entry that the replica has
	keep, history int     // days beside today
	horizon       fsm.HorizonStatus
}

func readCalendar(v *fsm.View, keep Keep) (*calendar, error) {
	size, err := v.Ledger().Size()
	if err != nil || size == 0 {
		return nil, cmp.Or(err, fsm.ErrNoState)
	}
	doc, err := v.Document()
	if err != nil {
		return nil, err
	}

	days := &calendar{history: int(doc.Constitution.Limits.HistoryDays), horizon: v.HorizonStatus()}
	days.keep = max(int(keep), days.history)
	if days.first, err = v.Ledger().First(); err != nil {
		return nil, err
	}
	days.starts, err = v.DayStarts(days.keep + lateDaysMax)
	return days, err
}

// firstEntryToKeep returns the first entry of the days to keep.
func (c *calendar) firstEntryToKeep() int64 {
	if c.keep >= len(c.starts) {
		return c.first
	}
	return c.starts[c.keep]
}

// countCutsBetween returns the number of daily cuts that are missing from a first entry to a target.
func (c *calendar) countCutsBetween(first, target int64) (days int) {
	for _, start := range c.starts {
		if ledger.TileStart(start) > first && start <= target {
			days++
		}
	}
	return days
}

// countDaysSince returns the number of days that began at an entry or later.
func (c *calendar) countDaysSince(index int64) (days int) {
	for days < len(c.starts) && c.starts[days] >= index {
		days++
	}
	return days
}

// progress says how long the ledger still grows, and whether its horizon or its snapshots are late.
func (c *calendar) progress(snapshots []snapshot.Info, snapshotErr error) (progress Progress) {
	// The horizon of the older snapshot is one day behind the state's.
	steadyDays := max(c.keep, c.history+1)
	progress.GrowingDays = max(0, steadyDays+2-len(c.starts))
	if c.first > 0 && len(c.starts) > c.keep {
		progress.GrowingDays = 0
	}

	overdue := c.countCutsBetween(c.first, c.firstEntryToKeep())
	snapshotAge := len(c.starts)
	if len(snapshots) > 0 {
		snapshotAge = c.countDaysSince(snapshots[len(snapshots)-1].Size)
	}

	switch {
	case overdue == 0:
	case c.horizon.WaitsUntilMillis > 0 && int(c.horizon.Days) > c.keep:
		why := errors.New("the region's clocks were ahead, so the horizon is paused until that time")
		progress.recordBlocker(wire.WaitsForHorizon, int(c.horizon.Days)-c.keep, why)
	case snapshotAge > snapshotDaysMax:
		why := cmp.Or(snapshotErr, errors.New("there is no new certificate"))
		progress.recordBlocker(wire.WaitsForSnapshot, min(snapshotAge, overdue),
			fmt.Errorf("no snapshot has been written for %d days: %w", snapshotAge, why))
	}
	return progress
}
