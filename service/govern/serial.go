package govern

import (
	"fmt"
	"syscall"
)

// A machine numbers the records of each agent, so that the region notices if some never arrive. The counters are not in
// the journal, because deleting the journal must leave a gap.
//
// A counter is written after its record, and is not synced. So a kill can repeat a number, which the region ignores,
// but it cannot skip one, which would be a false alarm.

// serial is the number of a record among those of its agent on this machine.
type serial struct {
	Series string `json:"series"` // random; a new one begins if the counter is lost, and the region shows that
	Number int64  `json:"number"`
}

// counterForm has a fixed width, so that a counter can be overwritten in place.
const counterForm = "%8s %15d\n"

func (g *Governor) counterPath(agentID string) string { return g.path(dirCounters, keyOf(agentID)) }

// nextSerial returns the serial for an agent's next record. The caller must hold the append lock.
func (g *Governor) nextSerial(agentID string) serial {
	text, _ := readBounded(g.counterPath(agentID)) // an unreadable counter is a lost one

	var last serial
	_, err := fmt.Sscanf(string(text), counterForm, &last.Series, &last.Number)
	if err != nil || last.Number < 1 || plainName(last.Series) != last.Series {
		return serial{Series: newLogID(), Number: 1}
	}
	return serial{Series: last.Series, Number: last.Number + 1}
}

// useSerial stores that a record has a serial. It ignores errors, because the record matters more than its number.
// The caller must hold the append lock.
func (g *Governor) useSerial(agentID string, used serial) {
	counter, err := openOwn(g.counterPath(agentID), syscall.O_NONBLOCK)
	if err != nil {
		return
	}
	defer counter.Close()

	_, _ = counter.WriteAt(fmt.Appendf(nil, counterForm, used.Series, used.Number), 0)
}
