package retention

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/durable"
)

// journal records since when a node has had its entries, by its own clock. The times in a ledger cannot tell that,
// because the origin chooses them.
//
// Whatever the journal lacks counts as new. So a crash, or a lost file, can only delay a deletion.
type journal struct {
	// Today counts the days on which the node has run, so a clock that leaps a year ahead adds one day.
	Today int64 `json:"today"`
	// The date on which Today began, and the one that the clock showed last, in days since 1970.
	CountedDate int64 `json:"counted_date"`
	LastDate    int64 `json:"last_date"`

	Keep       Keep `json:"keep"`        // the option from which PeriodDays was computed
	PeriodDays int  `json:"period_days"` // the retention period; 0 if the node keeps all

	Ledgers  map[string][]arrival `json:"ledgers"`   // by region, oldest first; at most one a day
	SetAside map[string]int64     `json:"set_aside"` // by name of the store: the day on which it was found

	unsaved bool
}

// arrival says that the node had the first Size entries of a ledger on a day of the journal.
type arrival struct {
	Day  int64     `json:"day"`
	Size int64     `json:"size"`
	Root tlog.Hash `json:"root"` // a ledger that replaces this one must not inherit its age
}

// readJournal always returns a journal. It is empty if the file is missing, and after an error.
func readJournal(path string) (*journal, error) {
	empty := func() *journal { return &journal{Ledgers: map[string][]arrival{}, SetAside: map[string]int64{}} }

	text, err := os.ReadFile(path) //nolint:gosec // in the data directory
	if errors.Is(err, fs.ErrNotExist) {
		return empty(), nil
	}
	if err != nil {
		return empty(), err
	}

	saved := empty()
	if err := json.Unmarshal(text, saved); err != nil {
		return empty(), err
	}
	if saved.Ledgers == nil || saved.SetAside == nil {
		return empty(), errors.New("the file is incomplete")
	}
	return saved, nil
}

func (j *journal) save(path string) error {
	if !j.unsaved {
		return nil
	}

	text, err := json.Marshal(j)
	if err == nil {
		err = durable.Replace(path, text)
	}
	j.unsaved = err != nil
	return err
}

// advanceDay counts a new day if the date has changed.
func (j *journal) advanceDay(now time.Time) {
	date := now.Unix() / int64(day/time.Second)
	if date == j.LastDate {
		return
	}

	// A clock that was behind for a while, as after a boot, must not count the same date twice.
	if date > j.LastDate && date != j.CountedDate {
		j.Today++
		j.CountedDate = date
	}
	j.LastDate = date
	j.unsaved = true
}

// setPeriod computes the retention period. It is never less than --keep, or than history_days.
func (j *journal) setPeriod(keep Keep, votes bool, historyDays int) {
	period := 0
	if keep.Prunes(votes) {
		period = max(int(keep), historyDays)
	}

	// Without --keep, the node's operator has not agreed to a shorter period, so the federation can only lengthen it.
	if period > 0 && keep == Default && j.Keep == Default {
		period = max(period, j.PeriodDays)
	}

	j.unsaved = j.unsaved || keep != j.Keep || period != j.PeriodDays
	j.Keep = keep
	j.PeriodDays = period
}

// observe records the entries that a ledger has today, and returns what the node holds of it.
func (j *journal) observe(region string, v *fsm.View) (storedRange, error) {
	first, err1 := v.Ledger().First()
	size, err2 := v.Ledger().Size()
	if err := errors.Join(err1, err2); err != nil {
		return storedRange{}, err
	}
	if size == 0 {
		return storedRange{}, fsm.ErrNoState
	}

	root, err := v.Ledger().Root(size)
	if err != nil {
		return storedRange{}, err
	}
	j.record(region, arrival{Day: j.Today, Size: size, Root: root})

	// Only the oldest arrival can have expired. It counts only if it is about this ledger.
	held := storedRange{first: first, size: size, copiedFrom: unknownSize}
	if oldest := j.Ledgers[region][0]; hasRoot(v, oldest.Size, oldest.Root) {
		held.arrivals = []arrival{oldest}
	}
	return held, nil
}

// record adds an arrival, and forgets all expired ones but the latest.
func (j *journal) record(region string, now arrival) {
	arrivals := j.Ledgers[region]
	last := len(arrivals) - 1

	switch {
	case last >= 0 && arrivals[last].Root == now.Root: // nothing has arrived
	case last >= 0 && arrivals[last].Day == now.Day:
		arrivals[last] = now // saved with the next day, to spare the disk a write every minute
	default:
		arrivals = append(arrivals, now)
		j.unsaved = true
	}

	for len(arrivals) > 1 && j.hasExpired(arrivals[1]) {
		arrivals = arrivals[1:]
	}
	j.Ledgers[region] = arrivals
}

// hasRoot reports whether a ledger certainly begins with the entries of a size and a root.
func hasRoot(v *fsm.View, size int64, root tlog.Hash) bool {
	own, err := v.Ledger().Local().Root(size)
	return err == nil && own == root
}
