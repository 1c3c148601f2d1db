package fsm

import "github.com/bizra/bizra/fsm/internal/module"

// DayStarts returns the first entry of each day that has a proof, the latest day first, for deciding what to prune. It
// ends after countMax days, or at the first entry that this replica has.
func (v *View) DayStarts(countMax int) (starts []int64, err error) {
	first, err := v.Ledger().First()
	if err != nil {
		return nil, err
	}
	end, err := v.Ledger().Size()
	if err != nil {
		return nil, err
	}

	// Walk backward over the rows, the entries' stored summaries. From each day's last proof, jump to its first entry.
	for end > first && len(starts) < countMax {
		end--
		last, err := readRow(v.snap, end)
		if err != nil {
			return nil, err
		}
		if !last.isProof {
			continue
		}

		midnight := last.timeMillis / module.DayMillis * module.DayMillis
		if end, err = v.firstRowSince(midnight, first, end); err != nil {
			return nil, err
		}
		starts = append(starts, end)
	}
	return starts, nil
}

// firstRowSince binary-searches the entries in [low, high), by their rows (stored summaries), for the first whose time
// is at least millis. Entry times never decrease. It returns high if there is none.
func (v *View) firstRowSince(millis, low, high int64) (int64, error) {
	for low < high {
		middle := low + (high-low)/2
		found, err := readRow(v.snap, middle)
		if err != nil {
			return 0, err
		}

		if found.timeMillis < millis {
			low = middle + 1
		} else {
			high = middle
		}
	}
	return low, nil
}
