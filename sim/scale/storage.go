package scale

import (
	"fmt"
	"math"

	"github.com/bizra/bizra/sim/report"
)

// The runs are too short to pack a file, and their calls are too much alike. So the bytes of an entry are
// constants, from a separate measurement of varied calls.
const (
	packedCallBytes   = 700 // in a store, with its hashes
	archivedCallBytes = 460 // in the tiles of entries and of hashes
	hashBytes         = 72
)

const (
	historyDaysDefault = 30
	hashPeriods        = 12 // hashes are kept for this many times history_days
	// lagDays are kept beyond the period: the current day, and those back to the older snapshot.
	lagDays  = 3
	yearDays = 365
)

// estimateStorage returns StoreGB and ArchiveGB of a level. Anchors are mostly signatures and hashes, so they count
// unpacked.
func estimateStorage(l *report.ScaleLevel, isLeaf bool, keepDays int64) (storeGB, archiveGB float64) {
	billionsADay := l.Rate * daySeconds / 1e9
	dayGB := l.DiskGB
	archiveGB = l.DiskGB
	if isLeaf {
		dayGB = billionsADay * packedCallBytes
		archiveGB = billionsADay * archivedCallBytes
	}
	if keepDays == 0 {
		return yearDays * dayGB, archiveGB
	}

	days := keepDays + lagDays
	onlyHashDays := max(hashPeriods*min(keepDays, historyDaysDefault)-days, 0)
	return float64(days)*dayGB + float64(onlyHashDays)*billionsADay*hashBytes, archiveGB
}

// diskNote gives the totals of a tree whose federations are all full, and says what they count.
func diskNote(levels []report.ScaleLevel) string {
	var storesGB, archivesGB float64
	for _, l := range levels {
		storesGB += l.StoreGB * float64(l.Voters)
		archivesGB += l.ArchiveGB * float64(l.Federations)
	}

	return fmt.Sprintf("Voters store %s in total. Archives grow by %s per day in total. "+
		"An agent's entry takes %d bytes in a store and %d in an archive; anchors are counted unpacked. "+
		"Hashes are kept for %d times history_days, which is %d or the retention period if shorter. "+
		"Attachments, the call index and leaf certificates are not included.",
		formatGigabytes(storesGB), formatGigabytes(archivesGB), packedCallBytes, archivedCallBytes, hashPeriods,
		historyDaysDefault)
}

func formatGigabytes(gb float64) string {
	step := min(3, int(math.Log10(max(1, gb)))/3)
	return fmt.Sprintf("%.1f %s", gb/math.Pow(1000, float64(step)), []string{"GB", "TB", "PB", "EB"}[step])
}
