package store

import (
	"fmt"
	"path/filepath"
	"syscall"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
)

// A machine numbers the records of each agent, so that the region notices if some never arrive. The counters are not in
// the database, because deleting it or restoring an old copy must leave a gap.
//
// A counter is written after its record, and is not synced. So a kill can repeat a number, which the region ignores,
// but it cannot skip one, which would be a false alarm.

// Serial is the number of a record among those of its agent on this machine.
type Serial struct {
	Series string `json:"series"` // random; a new one begins if the counter is lost, and the region shows that
	Number int64  `json:"number"`
}

// counterForm has a fixed width, so that a counter can be overwritten in place.
const counterForm = "%8s %15d\n"

// DirCounters has the number of each agent's last record.
const DirCounters = "counters"

// NextSerial returns the serial for an agent's next record. It is used up only if the transaction is committed.
func (tx *Tx) NextSerial(agentID string) Serial {
	path := filepath.Join(tx.dir, DirCounters, homefile.KeyOf(agentID))
	if tx.serials == nil {
		tx.serials = map[string]Serial{}
	}

	serial, known := tx.serials[agentID]
	if !known {
		serial = readCounter(path)
		tx.AfterCommit(func() { writeCounter(path, tx.serials[agentID]) })
	}

	serial.Number++
	tx.serials[agentID] = serial
	return serial
}

// SkipSerials uses up serials of an agent without records, so that its next record shows a gap.
func (tx *Tx) SkipSerials(agentID string, count int64) {
	skipped := tx.NextSerial(agentID)
	skipped.Number += count - 1
	tx.serials[agentID] = skipped
}

// readCounter returns the last serial, or the beginning of a new series if the counter cannot be read.
func readCounter(path string) Serial {
	data, _ := homefile.ReadBounded(path)

	var last Serial
	_, err := fmt.Sscanf(string(data), counterForm, &last.Series, &last.Number)
	if err != nil || last.Number < 1 || settings.PlainName(last.Series) != last.Series {
		return Serial{Series: NewID()}
	}
	return last
}

// writeCounter ignores errors, because the record matters more than its number.
func writeCounter(path string, used Serial) {
	counter, err := homefile.OpenOwn(path, syscall.O_NONBLOCK)
	if err != nil {
		return
	}
	defer counter.Close()

	_, _ = counter.WriteAt(fmt.Appendf(nil, counterForm, used.Series, used.Number), 0)
}
