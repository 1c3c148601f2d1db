package fsm

import (
	"slices"

	"github.com/fxamacker/cbor/v2"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/pci"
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

// countSerial notes the number of a record that gets an entry. A denied step counts too: it records a denied call.
func (m *Machine) countSerial(eval *evaluation) error {
	s := eval.act.call.Serial
	if s.Number == 0 || !eval.onRecord() {
		return nil
	}

	// Only the envelope was denied. The record is still missing, until the machine has signed it again.
	if eval.out.Code == pci.RejectPolicyMismatch {
		return nil
	}

	id := numberingID(eval.sender.Agent.ID, s.Machine)
	key := stateNumbering.Key(id)
	numbering := outcome.Numbering{AgentID: eval.sender.Agent.ID, Machine: s.Machine, Series: s.Series}
	known, err := kv.Load(m.txn, key, &numbering)
	if err != nil {
		return err
	}
	if !known {
		if hasRoom, err := m.makeRoomForMachine(eval); err != nil || !hasRoom {
			return err
		}
	}

	listedUnder := newestGap(&numbering)
	addSerial(&numbering, s, outcome.Time(eval.at.Clock))

	if newest := newestGap(&numbering); newest != listedUnder {
		if listedUnder != 0 {
			m.txn.Delete(gapKey(listedUnder, id))
		}
		if newest != 0 {
			m.txn.Set(gapKey(newest, id), []byte(id))
		}
	}
	return kv.Save(m.txn, key, &numbering)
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
func (m *Machine) makeRoomForMachine(eval *evaluation) (hasRoom bool, err error) {
	var oldest numberingSummary
	count := 0
	lower, upper := stateNumbering.Sub(numberingID(eval.sender.Agent.ID, "")).Range()
	err = m.txn.Scan(lower, upper, func(_, value []byte) error {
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
	numbering, err := kv.Get[outcome.Numbering](m.txn, stateNumbering.Key(id), "numbering")
	if err != nil {
		return false, err
	}

	gap := newestGap(numbering)
	if gap != 0 && eval.at.Clock-int64(gap) <= GapReportedMillis {
		return false, nil
	}

	m.txn.Delete(stateNumbering.Key(id))
	m.txn.Delete(gapKey(gap, id))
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
func addSerial(seen *outcome.Numbering, s toolcall.Serial, now outcome.Time) {
	seen.HeardAt = now

	// The machine has lost its counter, or has sent records to another region in between.
	if s.Series != seen.Series && s.Series != seen.Former {
		seen.Gaps = append(seen.Gaps, outcome.RecordGap{Series: seen.Series, First: seen.Highest + 1, Since: now})
		seen.Former = seen.Series
		seen.Series = s.Series
		seen.Highest = 0
	}

	if s.Series == seen.Series && s.Number > seen.Highest {
		if s.Number > seen.Highest+1 {
			seen.Gaps = append(seen.Gaps, outcome.RecordGap{
				Series: s.Series,
				First:  seen.Highest + 1,
				Last:   s.Number - 1,
				Since:  now,
			})
		}
		seen.Highest = s.Number
	} else {
		seen.Gaps = withoutNumber(seen.Gaps, s)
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
func withoutNumber(gaps []outcome.RecordGap, s toolcall.Serial) []outcome.RecordGap {
	i := slices.IndexFunc(gaps, func(gap outcome.RecordGap) bool {
		return gap.Series == s.Series && gap.First <= s.Number && s.Number <= gap.Last
	})
	if i < 0 {
		return gaps
	}

	var rest []outcome.RecordGap
	if below := gaps[i]; below.First < s.Number {
		below.Last = s.Number - 1
		rest = append(rest, below)
	}
	if above := gaps[i]; s.Number < above.Last {
		above.First = s.Number + 1
		rest = append(rest, above)
	}
	return slices.Replace(gaps, i, i+1, rest...)
}

// Numberings returns at most countMax machines that have sent numbered records of an agent, sorted by their ids.
func (v *View) Numberings(agentID string, countMax int) ([]outcome.Numbering, error) {
	prefix := stateNumbering.Sub(numberingID(agentID, ""))
	return kv.List[outcome.Numbering](v.snap, prefix, prefix.Key(""), countMax)
}

// ReportedGaps returns at most countMax numberings, with only their gaps whose age is between [GapGraceMillis] and
// [GapReportedMillis]. It reads at most [PageMax] numberings, those with the oldest such gaps first.
func (v *View) ReportedGaps(now outcome.Time, countMax int) ([]outcome.Numbering, error) {
	var ids []string
	_, upper := stateGap.Range()
	err := v.snap.Scan(gapKey(now-GapReportedMillis, ""), upper, func(_, id []byte) error {
		if len(ids) == PageMax {
			return store.ErrStopScan
		}
		ids = append(ids, string(id))
		return nil
	})
	if err != nil {
		return nil, err
	}

	var reported []outcome.Numbering
	for _, id := range ids {
		if len(reported) == countMax {
			break
		}
		numbering, err := kv.Get[outcome.Numbering](v.snap, stateNumbering.Key(id), "numbering")
		if err != nil {
			return nil, err
		}

		numbering.Gaps = slices.DeleteFunc(numbering.Gaps, func(gap outcome.RecordGap) bool {
			age := now - gap.Since
			return age < GapGraceMillis || age > GapReportedMillis
		})
		if len(numbering.Gaps) > 0 {
			reported = append(reported, *numbering)
		}
	}
	return reported, nil
}
