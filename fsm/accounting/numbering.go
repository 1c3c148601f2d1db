package accounting

import (
	"slices"

	"github.com/fxamacker/cbor/v2"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/protocol/outcome"
)

// A machine numbers the records of each of its agents, in data.serial of a transition. The region remembers the highest
// number and the lower ones that are missing. So it shows if records were deleted before they were sent.
//
// The region denies no step for its number. Records of different sessions overtake each other, so most gaps close
// within moments. A number may also arrive twice, because a machine signs a denied record again.

const (
	// GapsMax is the most gaps that the state keeps for one agent on one machine.
	GapsMax = 128
	// MachinesMax is the most machines that the state keeps for one agent. The agent chooses their ids.
	MachinesMax = 32
	// GapGraceMillis is how long late records may take to close a gap before the region reports it.
	GapGraceMillis = 10 * module.MinuteMillis
	// GapReportedMillis is the age up to which the region reports a gap. The agent's record shows older ones too.
	GapReportedMillis = module.DayMillis
)

// numberingID identifies an agent on a machine. No agent_id has a zero byte.
func numberingID(agentID, machine string) string { return agentID + "\x00" + machine }

// gapKey returns the key that lists a numbering under the time of its newest gap.
func gapKey(since outcome.Time, id string) []byte {
	return stateGap.Key(since.String() + id)
}

// CountSerial notes the number of an agent's call that gets an entry. It survives a denial.
func CountSerial(ex *module.Exec, agentID string, serial toolcall.Serial) error {
	id := numberingID(agentID, serial.Machine)
	key := stateNumbering.Key(id)
	numbering := outcome.Numbering{AgentID: agentID, Machine: serial.Machine, Series: serial.Series}
	known, err := kv.Load(ex.Outer, key, &numbering)
	if err != nil {
		return err
	}
	if !known {
		if hasRoom, err := makeRoomForMachine(ex, agentID); err != nil || !hasRoom {
			return err
		}
	}

	listedUnder := newestGap(&numbering)
	addSerial(&numbering, serial, outcome.Time(ex.Now.Clock))

	if newest := newestGap(&numbering); newest != listedUnder {
		if listedUnder != 0 {
			ex.Outer.Delete(gapKey(listedUnder, id))
		}
		if newest != 0 {
			ex.Outer.Set(gapKey(newest, id), []byte(id))
		}
	}
	return kv.Save(ex.Outer, key, &numbering)
}

// numberingSummary is an [outcome.Numbering] whose gaps are not decoded.
type numberingSummary struct {
	_                                struct{} `cbor:",toarray"`
	AgentID, Machine, Series, Former string
	Highest                          int64
	HeardAt                          outcome.Time
	Gaps                             cbor.RawMessage
}

// makeRoomForMachine forgets the machine that has been silent longest, if the sender has [MachinesMax]. If that one
// returns, its earlier records are reported as missing.
//
// New machines must not push out a gap that is still to be reported. They are not noted until it is old enough.
func makeRoomForMachine(ex *module.Exec, agentID string) (hasRoom bool, err error) {
	var oldest numberingSummary
	count := 0
	lower, upper := stateNumbering.Sub(numberingID(agentID, "")).Range()
	err = ex.Outer.Scan(lower, upper, func(_, value []byte) error {
		var machine numberingSummary
		if err := kv.Unmarshal(value, &machine); err != nil {
			return err
		}

		if count == 0 || machine.HeardAt < oldest.HeardAt {
			oldest = machine
		}
		count++
		return nil
	})
	if err != nil || count < MachinesMax {
		return true, err
	}

	id := numberingID(oldest.AgentID, oldest.Machine)
	numbering, err := kv.Get[outcome.Numbering](ex.Outer, stateNumbering.Key(id), "numbering")
	if err != nil {
		return false, err
	}

	gap := newestGap(numbering)
	if gap != 0 && ex.Now.Clock-int64(gap) <= GapReportedMillis {
		return false, nil
	}

	ex.Outer.Delete(stateNumbering.Key(id))
	ex.Outer.Delete(gapKey(gap, id))
	return true, nil
}

// newestGap returns when the newest gap was noticed, or 0 if there is none.
func newestGap(n *outcome.Numbering) outcome.Time {
	if len(n.Gaps) == 0 {
		return 0
	}
	return n.Gaps[len(n.Gaps)-1].Since
}

// addSerial adds the number of a record that arrives now.
func addSerial(seen *outcome.Numbering, serial toolcall.Serial, now outcome.Time) {
	seen.HeardAt = now

	// The machine has lost its counter, or has sent records to another region in between.
	if serial.Series != seen.Series && serial.Series != seen.Former {
		seen.Gaps = append(seen.Gaps, outcome.RecordGap{Series: seen.Series, First: seen.Highest + 1, Since: now})
		seen.Former = seen.Series
		seen.Series = serial.Series
		seen.Highest = 0
	}

	if serial.Series == seen.Series && serial.Number > seen.Highest {
		if serial.Number > seen.Highest+1 {
			seen.Gaps = append(seen.Gaps, outcome.RecordGap{
				Series: serial.Series,
				First:  seen.Highest + 1,
				Last:   serial.Number - 1,
				Since:  now,
			})
		}
		seen.Highest = serial.Number
	} else {
		seen.Gaps = withoutNumber(seen.Gaps, serial)
	}

	// A burst of new gaps, which may soon close, must not push out one that is still to be reported.
	for len(seen.Gaps) > GapsMax {
		if now-seen.Gaps[0].Since > GapReportedMillis {
			seen.Gaps = seen.Gaps[1:]
		} else {
			seen.Gaps = seen.Gaps[:GapsMax]
		}
	}
}

// withoutNumber removes a number from the gap that has it. That may split the gap, or close it.
func withoutNumber(gaps []outcome.RecordGap, serial toolcall.Serial) []outcome.RecordGap {
	i := slices.IndexFunc(gaps, func(gap outcome.RecordGap) bool {
		return gap.Series == serial.Series && gap.First <= serial.Number && serial.Number <= gap.Last
	})
	if i < 0 {
		return gaps
	}

	var rest []outcome.RecordGap
	if below := gaps[i]; below.First < serial.Number {
		below.Last = serial.Number - 1
		rest = append(rest, below)
	}
	if above := gaps[i]; serial.Number < above.Last {
		above.First = serial.Number + 1
		rest = append(rest, above)
	}
	return slices.Replace(gaps, i, i+1, rest...)
}
