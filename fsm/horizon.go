package fsm

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
)

// Execution reads nothing before the horizon, so no result depends on what a node has pruned. The horizon lies
// limits.history_days back. Only days of log time with a proof count, so a leap of the clock is one day.
//
// A proof before the horizon is no longer recognized. If the leader's clock were set back, it could run twice. So the
// state has a floor: the newest timestamp of such a proof. There is one floor for each constitution, because a proof
// passes only under the one that it names. If wrong clocks have raised the floor above the real time, operators adopt
// a constitution that was never in force. No old proof passes under that one, at any time.

const (
	// expiredDaysMax bounds the work of one proof after history_days was lowered, or the horizon has waited.
	expiredDaysMax = 32

	// hashRetentionFactor is for how many times history_days nodes keep hashes, so that a region that was away can
	// catch up.
	hashRetentionFactor = 12
)

// FloorAdvice says what to do if wrong clocks have raised the floor, or make the horizon wait.
const FloorAdvice = "fix the clocks; if they were ahead, adopt a constitution that has never been active, for " +
	"example one with a different limits.history_days (`bizra constitution apply` or `bizra federation propose`)"

// horizonState is the part of the head that says how far back execution looks.
type horizonState struct {
	_             struct{} `cbor:",toarray"`
	Horizon       int64    // index of the first entry that execution may read
	HorizonMillis int64    // its log time
	FloorMillis   int64    // of the constitution in force; 0 if none of its proofs has expired
	WaitsMillis   int64    // see [HorizonStatus.WaitsUntilMillis]
	HashHorizon   int64    // see [View.HashHorizon]
	HashDay       int64    // ordinal of the day that begins there
	Sweeping      bool     // see [Machine.sweepObsoleteRecords]

	Oldest, Newest int64 // ordinals of the days with proofs since the horizon
	Today          int64 // the newest one, in days of log time since 1970; 0 before the first proof
	SignedMillis   int64 // newest timestamp of the proofs that no [daySpan] covers yet
}

// daySpan sums up the proofs of one day under one constitution.
type daySpan struct {
	_            struct{} `cbor:",toarray"`
	Policy       string
	SignedMillis int64 // their newest timestamp
	End          int64 // index of an entry after them
	EndMillis    int64 // its log time
}

func spansOf(day int64) kv.Prefix { return stateSpan.Sub(fmt.Sprintf("%016x/", day)) }

func permanentEntryKey(index int64) []byte { return statePermanentEntry.Indexed(index) }

// isPermanent reports whether bundles, new voters, workstations or the index of memories need the entry, however old it
// is.
func isPermanent(e *entry.Entry) bool {
	_, namesDocument := e.NeedsDocument()
	_, _, forgets := e.ForgottenMemory()
	actions := []string{action.RegionVoter, action.RegionRecover, action.AttachmentErase, action.MemoryStore}
	return namesDocument || forgets || slices.ContainsFunc(actions, e.Accepted)
}

// advanceHorizon is the last thing that a proof with an entry does. The first one of a day moves the horizon.
//
// Other entries must not do that. Those of epochs are appended in the middle of a proof, which has read
// its session by then, while re-execution applies them before the proof.
func (m *Machine) advanceHorizon(e *entry.Entry) error {
	h := &m.head.History
	today := e.TimeMillis / module.DayMillis
	if h.Today != 0 && h.Today != today {
		if err := m.closeDaySpan(e.Index, e.TimeMillis); err != nil {
			return err
		}
		h.Newest++
		if err := m.expireOldDays(); err != nil {
			return err
		}
	}

	h.Today = today
	if e.Envelope.Payload.PolicyHash == m.thresholds.PolicyHash {
		h.SignedMillis = max(h.SignedMillis, e.Envelope.TimestampMicros()/1000)
	}
	return m.sweepObsoleteRecords()
}

// closeDaySpan is called when a day ends or a document is replaced, with the entry at which that happens.
func (m *Machine) closeDaySpan(index, logTime int64) error {
	h := &m.head.History
	closed := daySpan{Policy: m.thresholds.PolicyHash}
	key := spansOf(h.Newest).Key(closed.Policy)
	if _, err := kv.Load(m.txn, key, &closed); err != nil {
		return err
	}

	closed.SignedMillis = max(closed.SignedMillis, h.SignedMillis)
	closed.End = index
	closed.EndMillis = logTime
	h.SignedMillis = 0
	return kv.Save(m.txn, key, &closed)
}

// expireOldDays expires the days beyond history_days. It never goes back, even if history_days has grown.
func (m *Machine) expireOldDays() error {
	h := &m.head.History
	h.WaitsMillis = 0
	for range min(h.Newest-h.Oldest-m.constitution.Limits.HistoryDays, expiredDaysMax) {
		if err := m.expireOldestDay(); err != nil {
			return err
		}
		if h.WaitsMillis != 0 {
			break
		}
	}

	m.activity.discardBefore(m.txn, h.Horizon)
	m.sessions.removeIf(func(s cachedSession) bool { return s.index < h.Horizon })
	return errors.Join(m.loadFloor(), m.advanceHashHorizon())
}

func (m *Machine) advanceHashHorizon() error {
	h := &m.head.History
	for range min(h.Oldest-h.HashDay-(hashRetentionFactor-1)*m.constitution.Limits.HistoryDays, expiredDaysMax) {
		key := stateExpired.Indexed(h.HashDay)
		if _, err := kv.Load(m.txn, key, &h.HashHorizon); err != nil {
			return err
		}
		m.txn.Delete(key)
		h.HashDay++
	}
	return nil
}

// expireOldestDay moves the horizon by one day, or sets WaitsMillis.
func (m *Machine) expireOldestDay() error {
	history := &m.head.History
	var spans []daySpan
	lower, upper := spansOf(history.Oldest).Range()
	err := m.txn.Scan(lower, upper, func(_, value []byte) error {
		spans = append(spans, daySpan{})
		return kv.Unmarshal(value, &spans[len(spans)-1])
	})
	if err != nil {
		return fmt.Errorf("read day %d of the history: %w", history.Oldest, err)
	}

	// The clocks were ahead on that day, so its floor would refuse correct proofs.
	for _, s := range spans {
		if s.Policy == m.thresholds.PolicyHash && s.SignedMillis+module.DayMillis > m.leaderClock {
			history.WaitsMillis = s.SignedMillis + module.DayMillis
			return nil
		}
	}

	for _, s := range spans {
		floor, err := m.floorOf(s.Policy)
		if err != nil {
			return err
		}
		if err := kv.Save(m.txn, stateFloor.Key(s.Policy), max(floor, s.SignedMillis)); err != nil {
			return err
		}

		m.txn.Delete(spansOf(history.Oldest).Key(s.Policy))
		history.Horizon = max(history.Horizon, s.End)
		history.HorizonMillis = max(history.HorizonMillis, s.EndMillis)
	}

	history.Oldest++
	history.Sweeping = true
	return kv.Save(m.txn, stateExpired.Indexed(history.Oldest-1), history.Horizon)
}

func (m *Machine) floorOf(policyHash string) (millis int64, err error) {
	_, err = kv.Load(m.txn, stateFloor.Key(policyHash), &millis)
	return millis, err
}

// loadFloor copies the floor of the constitution in force to the head.
func (m *Machine) loadFloor() (err error) {
	m.head.History.FloorMillis, err = m.floorOf(m.thresholds.PolicyHash)
	return err
}

// checkFloor refuses a proof that may lie before the horizon.
func (m *Machine) checkFloor(env *pci.Envelope) error {
	floor := m.head.History.FloorMillis
	if floor == 0 || env.TimestampMicros()/1000 > floor {
		return nil
	}

	switch env.Payload.Action {
	case action.FederationAdopt, action.FederationApprove, action.RegionRecover:
		// These are the way out. None takes effect twice: each names the next document, or the whole ledger.
		return nil
	}
	return pci.Rejectf(pci.RejectTimestampStale,
		"the region no longer retains proofs up to %s, so this proof could be a replay: %s",
		outcome.Time(floor), FloorAdvice)
}

// Horizon returns the index of the first entry that execution may read. It is the same on every replica.
func (v *View) Horizon() int64 { return v.head.History.Horizon }

// HashHorizon returns the first entry whose hashes nodes keep. It lies twelve times as far back as the horizon.
func (v *View) HashHorizon() int64 { return v.head.History.HashHorizon }

// HorizonStatus says where the horizon is, and whether wrong clocks affect it. Times are Unix milliseconds.
type HorizonStatus struct {
	Entry int64 // see [View.Horizon]
	Days  int64 // with proofs since then, without today
	// WaitsUntilMillis is not 0 if the horizon could not move today, because the clocks were ahead on its day.
	WaitsUntilMillis int64
	// FloorMillis is the timestamp up to which proofs are refused. If it is in the future, see [FloorAdvice].
	FloorMillis int64
}

// HorizonStatus returns the status of the horizon. It reads nothing from the store.
func (v *View) HorizonStatus() HorizonStatus {
	h := &v.head.History
	return HorizonStatus{
		Entry:            h.Horizon,
		Days:             h.Newest - h.Oldest,
		WaitsUntilMillis: h.WaitsMillis,
		FloorMillis:      h.FloorMillis,
	}
}

// EntryText returns the canonical form of the entry at an index. A kept entry is never pruned.
func (v *View) EntryText(index int64) ([]byte, error) {
	// The state comes first, so that a kept entry does not depend on the archive.
	if index >= 0 && index < v.Horizon() {
		text, err := v.snap.Get(permanentEntryKey(index))
		if !errors.Is(err, ErrNotFound) {
			return text, err
		}
	}
	return v.Ledger().Entry(index)
}

// KeptEntries visits the entries that the state keeps for ever, oldest first: those that name a document, change the
// voters, erase texts, or store or forget a memory. visit may end it with store.ErrStopScan.
func (v *View) KeptEntries(visit func(*entry.Entry) error) error {
	return v.KeptBetween(0, math.MaxInt64, visit)
}

// KeptBetween is [View.KeptEntries] for the indexes from one on, and before another.
func (v *View) KeptBetween(from, to int64, visit func(*entry.Entry) error) error {
	if from >= to {
		return nil
	}

	return v.snap.Scan(permanentEntryKey(from), permanentEntryKey(to), func(key, text []byte) error {
		entry, err := entry.Parse(slices.Clone(text))
		if err != nil {
			return fmt.Errorf("state %q: %w", key, err)
		}
		return visit(entry)
	})
}
