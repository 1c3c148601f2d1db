package accounting

import (
	"slices"

	"github.com/fxamacker/cbor/v2"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/protocol/outcome"
)

// An agent's machine gives each record a sequence number, in data.serial of a transition. The region remembers the
// highest number and the ranges of missing ones (gaps), which reveal records that were deleted before they were sent.
//
// The region never denies a step because of its number. Records of different sessions arrive out of order, so most gaps
// close quickly. A number may also arrive twice, because a machine signs a denied record again.

const (
	// GapsMax is the maximum number of gaps that the state keeps for one agent on one machine.
	GapsMax = 128
	// MachinesMax is the maximum number of machines that the state keeps for one agent. The agent chooses their IDs.
	MachinesMax = 32
	// GapGraceMillis is how long late records may take to close a gap before the region reports it.
	GapGraceMillis = 10 * module.MinuteMillis
	// GapReportedMillis is the age up to which the region reports a gap. The agent's record shows older ones too.
	GapReportedMillis = module.DayMillis
)

// numberingID identifies an agent on a machine. No agent_id has a zero byte.
func numberingID(agentID, machine string) string { return agentID + "\x00" + machine }

// gapKey returns the key that indexes a machine's numbering by the time of its latest gap.
func gapKey(since outcome.Time, id string) []byte {
	return stateGap.Key(since.String() + id)
}

// CountSerial records the sequence number that an agent's machine gave to a call, and updates that machine's gaps:
// ranges of missing numbers, which reveal records that were deleted before they were sent. It writes to
// [module.Exec.ParentTx], which a denial of the proof does not roll back.
func CountSerial(ex *module.Exec, agentID string, serial toolcall.Serial) error {
	id := numberingID(agentID, serial.Machine)
	key := stateNumbering.Key(id)
	numbering := outcome.Numbering{AgentID: agentID, Machine: serial.Machine, Series: serial.Series}
	known, err := kv.Load(ex.ParentTx, key, &numbering)
	if err != nil {
		return err
	}
	if !known {
		if hasRoom, err := makeRoomForMachine(ex, agentID); err != nil || !hasRoom {
			return err
		}
	}

	indexedAt := latestGapTime(&numbering)
	addSerial(&numbering, serial, outcome.Time(ex.Now.ClockMillis))

	// Update the index by time of the latest gap, which [View.ReportedGaps] scans.
	if latest := latestGapTime(&numbering); latest != indexedAt {
		if indexedAt != 0 {
			ex.ParentTx.Delete(gapKey(indexedAt, id))
		}
		if latest != 0 {
			ex.ParentTx.Set(gapKey(latest, id), []byte(id))
		}
	}
	return kv.Save(ex.ParentTx, key, &numbering)
}

// numberingSummary is an [outcome.Numbering] whose gaps are not decoded.
type numberingSummary struct {
	_                                struct{} `cbor:",toarray"`
	AgentID, Machine, Series, Former string
	Highest                          int64
	LastSeen                         outcome.Time
	Gaps                             cbor.RawMessage
}

// makeRoomForMachine reports whether the sequence numbers of another machine of the agent can be tracked. If the agent
// already has [MachinesMax], it evicts the one that has been silent longest. If that machine returns, its earlier
// records are reported as missing. It writes to [module.Exec.ParentTx], which a denial does not roll back.
func makeRoomForMachine(ex *module.Exec, agentID string) (hasRoom bool, err error) {
	var oldest numberingSummary
	count := 0
	lower, upper := stateNumbering.Sub(numberingID(agentID, "")).Range()
	err = ex.ParentTx.Scan(lower, upper, func(_, value []byte) error {
		var machine numberingSummary
		if err := kv.Unmarshal(value, &machine); err != nil {
			return err
		}

		if count == 0 || machine.LastSeen < oldest.LastSeen {
			oldest = machine
		}
		count++
		return nil
	})
	if err != nil || count < MachinesMax {
		return true, err
	}

	id := numberingID(oldest.AgentID, oldest.Machine)
	numbering, err := kv.Get[outcome.Numbering](ex.ParentTx, stateNumbering.Key(id), "numbering")
	if err != nil {
		return false, err
	}

	// The agent chooses its machine IDs, so it could invent new ones to push out a gap, the evidence of missing
	// records, that is still to be reported. Ignore new machines until the gap is old enough.
	gapTime := latestGapTime(numbering)
	if gapTime != 0 && ex.Now.ClockMillis-int64(gapTime) <= GapReportedMillis {
		return false, nil
	}

	ex.ParentTx.Delete(stateNumbering.Key(id))
	ex.ParentTx.Delete(gapKey(gapTime, id))
	return true, nil
}

// latestGapTime returns when the latest gap in a machine's sequence numbers was noticed, or 0 if there is none.
func latestGapTime(n *outcome.Numbering) outcome.Time {
	if len(n.Gaps) == 0 {
		return 0
	}
	return n.Gaps[len(n.Gaps)-1].Since
}

// addSerial updates the sequence numbers seen from a machine, for a record that arrives at now. A skipped number opens
// a gap, and a late one shrinks or closes its gap. A series is one run of the machine's counter, and numbering.Former
// is the series before the current one, whose records may still arrive late.
func addSerial(numbering *outcome.Numbering, serial toolcall.Serial, now outcome.Time) {
	numbering.LastSeen = now

	// A new series means that the machine has lost its counter, or has sent records to another region in between. The
	// end of the old series is unknown, so its gap is open-ended.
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

// removeFromGaps removes a sequence number that arrived late from the gap, a range of missing numbers, that contains
// it, if any. That may split the gap or close it.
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
