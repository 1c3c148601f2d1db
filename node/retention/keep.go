package retention

import (
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/bizra/bizra/sdk/wire"
)

// Keep says for how many days a node keeps entries. Only days with proofs count. A node also keeps the
// constitution's current history_days.
type Keep int

const (
	// Default is [All] on a voter, because an audit record must not vanish unasked. On a read replica it is the
	// largest history_days that the constitution has had since this value was set.
	Default Keep = 0
	// All deletes nothing.
	All Keep = -1

	keepMin Keep = 2
	keepMax Keep = 36_500
)

// NoArchive is given in place of the archive's directory. It lets a voter delete entries that no backup has.
const NoArchive = wire.NoArchive

// ErrNeedsArchive means that a voter was told to delete entries, but not where they are saved.
var ErrNeedsArchive = errors.New("--keep requires --archive: " +
	"specify the directory that `bizra ledger backup` writes to, or use --archive none to delete old " +
	"entries permanently")

// ParseKeep reads "all" or a number of days, such as "90d". An empty text gives [Default].
func ParseKeep(text string) (Keep, error) {
	switch text {
	case "":
		return Default, nil
	case "all":
		return All, nil
	}

	digits, hasUnit := strings.CutSuffix(text, "d")
	days, err := strconv.Atoi(digits)
	if !hasUnit || err != nil || Keep(days) < keepMin || Keep(days) > keepMax {
		return Default, fmt.Errorf("must be \"all\" or between %v and %v, such as 90d", keepMin, keepMax)
	}
	return Keep(days), nil
}

// String returns the text that [ParseKeep] reads.
func (k Keep) String() string {
	switch k {
	case Default:
		return ""
	case All:
		return "all"
	default:
		return fmt.Sprintf("%dd", int(k))
	}
}

// Prunes reports whether a node in that role deletes old entries.
func (k Keep) Prunes(votes bool) bool { return k > 0 || (k == Default && !votes) }

// CheckArchive returns [ErrNeedsArchive] if a voter cannot prune with that archive.
func (k Keep) CheckArchive(archive string) error {
	if k > 0 && archive == "" {
		return ErrNeedsArchive
	}
	return nil
}

// ArchivePath returns the value of the option --archive with an absolute path.
func ArchivePath(option string) (string, error) {
	if option == "" || option == NoArchive {
		return option, nil
	}
	return filepath.Abs(option)
}
