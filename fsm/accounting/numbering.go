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

	indexedAt := latestGapTime(&numbering)
	addSerial(&numbering, serial, outcome.Time(ex.Now.Clock))

	if latest := latestGapTime(&numbering); latest != indexedAt {
		if indexedAt != 0 {
			ex.Outer.Delete(gapKey(indexedAt, id))
		}
		if latest != 0 {
			ex.Outer.Set(gapKey(latest, id), []byte(id))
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

	gapTime := latestGapTime(numbering)
	if gapTime != 0 && ex.Now.Clock-int64(gapTime) <= GapReportedMillis {
		return false, nil
	}

	ex.Outer.Delete(stateNumbering.Key(id))
	ex.Outer.Delete(gapKey(gapTime, id))
	return true, nil
}

// latestGapTime returns when the newest gap was noticed, or 0 if there is none.
func latestGapTime(n *outcome.Numbering) outcome.Time {
	if len(n.Gaps) == 0 {
		return 0
	}
	return n.Gaps[len(n.Gaps)-1].Since
}

// addSerial adds the number of a record that arrives now.
func addSerial(numbering *outcome.Numbering, serial toolcall.Serial, now outcome.Time) {
	numbering.HeardAt = now

	// The machine has lost its counter, or has sent records to another region in between.
	if serial.Series != numbering.Series && serial.Series != numbering.Former {
		numbering.Gaps = append(numbering.Gaps, outcome.RecordGap{
			Series: numbering.Series,
			First:  numbering.Highest + 1,
			Since:  now,
		})
		numbering.Former = numbering.Series
		numbering.Series = serial.Series
		numbering.Highest = 0
	}

	if serial.Series == numbering.Series && serial.Number > numbering.Highest {
		if serial.Number > numbering.Highest+1 {
			numbering.Gaps = append(numbering.Gaps, outcome.RecordGap{
				Series: serial.Series,
				First:  numbering.Highest + 1,
				Last:   serial.Number - 1,
				Since:  now,
			})
		}
		numbering.Highest = serial.Number
	} else {
		numbering.Gaps = removeFromGaps(numbering.Gaps, serial)
	}

	// A burst of new gaps, which may soon close, must not push out one that is still to be reported.
	for len(numbering.Gaps) > GapsMax {
		if now-numbering.Gaps[0].Since > GapReportedMillis {
			numbering.Gaps = numbering.Gaps[1:]
		} else {
			numbering.Gaps = numbering.Gaps[:GapsMax]
		}
	}
}

// removeFromGaps removes a number from the gap that has it. That may split the gap, or close it.
func removeFromGaps(gaps []outcome.RecordGap, serial toolcall.Serial) []outcome.RecordGap {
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
