package erasure

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
)

// FirstDayToKeep returns the date from which on calls stay. counted is the oldest of the days with calls that a period
// keeps. It can be too late, if a clock was ahead.
func FirstDayToKeep(counted string, days int) string {
	earliest := time.Now().UTC().AddDate(0, 0, -max(days, record.KeepDaysMin))
	return min(counted, earliest.Format(time.DateOnly))
}

// Expire removes the texts of the submitted calls before a date from a home's store.
func Expire(ctx context.Context, home *homedir.Home, firstKept string) error {
	unsubmitted, err := record.New(home).UnsubmittedIDs()
	if err != nil {
		return err
	}

	err = eraseCalls(ctx, home, store.Erased{Expired: true}, func(line *store.LogLine) (bool, error) {
		return line.At < firstKept && !unsubmitted[line.ID], nil
	})
	return cmp.Or(err, home.Store.Compact(ctx))
}

// expireByLog is [Expire] for the calls before the latest day with calls, and some earlier ones. It reads the whole log
// only once for each such day.
func expireByLog(ctx context.Context, home *homedir.Home, days int) error {
	var last string
	if err := home.Store.View(func(tx *store.Tx) { last = tx.Erasures().Expired }); err != nil {
		return err
	}

	var run, oldest string
	counted := map[string]bool{}
	for line, err := range home.Store.Records() {
		if err != nil {
			return err
		}

		day := store.DayOf(line.At)
		if run = cmp.Or(run, fmt.Sprint(day, " ", days)); run == last {
			return nil
		}

		counted[day] = true
		if oldest = min(cmp.Or(oldest, day), day); len(counted) > max(days, record.KeepDaysMin) {
			if err := Expire(ctx, home, FirstDayToKeep(oldest, days)); err != nil {
				return err
			}
			break
		}
	}
	return change(ctx, home, func(p *store.Erasures) { p.Expired = run })
}
