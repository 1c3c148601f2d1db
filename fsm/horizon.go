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

// Execution reads nothing before the horizon, so no result depends on what a node has pruned. The horizon is
// limits.history_days in the past. Only days of log time with a proof count, so a clock jump counts as one day.
//
// A proof before the horizon is no longer recognized as a duplicate, so it could run twice if the leader's clock were
// set back. The state therefore has a timestamp floor: the latest timestamp of such a proof. There is one floor for
// each constitution, because a proof passes only under the one that it references. If wrong clocks have raised the
// floor above the real time, operators adopt a constitution that was never active. No old proof passes under that one,
// at any time. See docs/design/reasons.md#execution-has-a-horizon.

const (
	// expiredDaysMax limits the days that one proof expires. It bounds the work after history_days was lowered, or the
	// horizon has stalled.
	expiredDaysMax = 32

	// hashRetentionFactor is the multiple of history_days for which nodes keep ledger hashes, so that a region that was
	// offline can catch up.
	hashRetentionFactor = 12
)

// FloorAdvice says what to do if wrong clocks have raised the floor, or stalled the horizon.
const FloorAdvice = "fix the clocks; if they were ahead, adopt a constitution that has never been active, for " +
	"example one with a different limits.history_days (`bizra constitution apply` or `bizra federation propose`)"

// horizonState is the part of the head record that tracks the horizon. Days with proofs are numbered by consecutive
// ordinals.
type horizonState struct {
	_                  struct{} `cbor:",toarray"`
	Horizon            int64    // index of the first entry that execution may read
	HorizonMillis      int64    // its log time
	FloorMillis        int64    // of the active constitution; 0 if none of its proofs has expired
	StalledUntilMillis int64    // see [HorizonStatus.WaitsUntilMillis]
	HashHorizon        int64    // see [View.HashHorizon]
	HashDay            int64    // ordinal of the day that begins at HashHorizon
	Sweeping           bool     // see [Machine.sweepObsoleteRecords]

	OldestDay, LatestDay int64 // ordinals of the days with proofs since the horizon
	Today                int64 // day of the latest proof, in days of log time since 1970; 0 before the first
	MaxTimestampMillis   int64 // latest timestamp of the proofs that no [daySpan] covers yet
}

// daySpan summarizes the proofs of one day under one constitution. When the day expires, its spans determine the new
// horizon and the floors.
type daySpan struct {
	_                  struct{} `cbor:",toarray"`
	Policy             string   // the constitution's policy hash
	MaxTimestampMillis int64    // latest timestamp of these proofs
	End                int64    // index of an entry after them
	EndMillis          int64    // its log time
}

// daySpanPrefix returns the key prefix of the [daySpan] records for the day with an ordinal.
func daySpanPrefix(day int64) kv.Prefix { return stateSpan.Sub(fmt.Sprintf("%016x/", day)) }

func permanentEntryKey(index int64) []byte { return statePermanentEntry.Indexed(index) }

// isPermanent reports whether the state must keep a copy of the entry, so that it survives the pruning of the ledger.
// Offline verification, new voters, workstations and the memory index need such entries regardless of their age.
func isPermanent(e *entry.Entry) bool {
	_, namesDocument := e.RequiredDocument()
	_, _, forgets := e.ForgottenMemory()
	actions := []string{
		action.RegionVoter, action.RegionRecover, action.AttachmentErase, action.MemoryStore, action.RegionLimitKey,
	}
	return namesDocument || forgets || slices.ContainsFunc(actions, e.Accepted)
}

// advanceHorizon maintains the horizon: the oldest entry that execution may read, which trails the latest by
// history_days days with proofs. It runs after each proof's entry e is appended. The first proof of a day closes the
// previous day and expires old ones. Every proof then deletes a few obsolete records.
//
// Entries without a proof must not call it. A market settlement is appended in the middle of a proof that has already
// loaded its session, whereas a replay applies it before that proof. If it could expire that session, the two would
// diverge.
func (m *Machine) advanceHorizon(e *entry.Entry) error {
	h := &m.head.History
	today := e.TimeMillis / module.DayMillis
	if h.Today != 0 && h.Today != today {
		if err := m.closeDaySpan(e.Index, e.TimeMillis); err != nil {
			return err
		}
		h.LatestDay++
		if err := m.expireOldDays(); err != nil {
			return err
		}
	}

	h.Today = today

	// Track the latest timestamp under the active policy. Once this day has expired, proofs up to that timestamp are
	// rejected as possible replays.
	if e.Envelope.Payload.PolicyHash == m.thresholds.PolicyHash {
		h.MaxTimestampMillis = max(h.MaxTimestampMillis, e.Envelope.TimestampMicros()/1000)
	}
	return m.sweepObsoleteRecords()
}

// closeDaySpan updates the [daySpan] of the current day and policy, which records where their proofs end and their
// latest timestamp. Both are needed when the day expires. It runs when a day ends or the federation document is
// replaced. index and logTime belong to the entry at which that happens.
func (m *Machine) closeDaySpan(index, logTime int64) error {
	h := &m.head.History
	closed := daySpan{Policy: m.thresholds.PolicyHash}
	key := daySpanPrefix(h.LatestDay).Key(closed.Policy)

	// The span may exist already, if the document was replaced earlier on this day.
	if _, err := kv.Load(m.txn, key, &closed); err != nil {
		return err
	}

	closed.MaxTimestampMillis = max(closed.MaxTimestampMillis, h.MaxTimestampMillis)
	closed.End = index
	closed.EndMillis = logTime
	h.MaxTimestampMillis = 0
	return kv.Save(m.txn, key, &closed)
}

// expireOldDays moves the horizon past the days beyond history_days, and drops the sessions that expire with them. The
// horizon never moves backward, even if history_days has grown.
func (m *Machine) expireOldDays() error {
	h := &m.head.History
	h.StalledUntilMillis = 0
	for range min(h.LatestDay-h.OldestDay-m.constitution.Limits.HistoryDays, expiredDaysMax) {
		if err := m.expireOldestDay(); err != nil {
			return err
		}

		// The clocks were ahead on that day, so it cannot expire yet.
		if h.StalledUntilMillis != 0 {
			break
		}
	}

	// A session expires once its latest entry is before the horizon. The cache must not keep it alive, or replicas
	// would disagree.
	m.activity.discardBefore(m.txn, h.Horizon)
	m.sessions.removeIf(func(s cachedSession) bool { return s.index < h.Horizon })
	return errors.Join(m.loadTimestampFloor(), m.advanceHashHorizon())
}

// advanceHashHorizon advances the hash horizon, the first entry whose Merkle hashes nodes must keep. It stays
// [hashRetentionFactor] times history_days in the past, so that a region that was offline can still get consistency
// proofs. Entries themselves are needed for only history_days.
func (m *Machine) advanceHashHorizon() error {
	h := &m.head.History

	// The oldest unexpired day is already history_days back, hence the factor minus one.
	for range min(h.OldestDay-h.HashDay-(hashRetentionFactor-1)*m.constitution.Limits.HistoryDays, expiredDaysMax) {
		// Each expired day has left a record with the index of the entry after it.
		key := stateExpired.Indexed(h.HashDay)
		if _, err := kv.Load(m.txn, key, &h.HashHorizon); err != nil {
			return err
		}
		m.txn.Delete(key)
		h.HashDay++
	}
	return nil
}

// expireOldestDay moves the horizon forward by one day. Duplicates of that day's proofs can then no longer be
// recognized. So for each policy that was active on that day, it raises the floor: the timestamp up to which proofs are
// rejected. If that would block current proofs, it only records until when the horizon must wait.
func (m *Machine) expireOldestDay() error {
	history := &m.head.History
	var spans []daySpan
	lower, upper := daySpanPrefix(history.OldestDay).Range()
	err := m.txn.Scan(lower, upper, func(_, value []byte) error {
		spans = append(spans, daySpan{})
		return kv.Unmarshal(value, &spans[len(spans)-1])
	})
	if err != nil {
		return fmt.Errorf("read day %d of the history: %w", history.OldestDay, err)
	}

	// If the clocks were ahead on that day, its floor would reject proofs with correct timestamps. Stall the horizon
	// until the floor is at least a day in the past.
	for _, s := range spans {
		if s.Policy == m.thresholds.PolicyHash && s.MaxTimestampMillis+module.DayMillis > m.leaderClock {
			history.StalledUntilMillis = s.MaxTimestampMillis + module.DayMillis
			return nil
		}
	}

	for _, s := range spans {
		floor, err := m.timestampFloorOf(s.Policy)
		if err != nil {
			return err
		}
		if err := kv.Save(m.txn, stateFloor.Key(s.Policy), max(floor, s.MaxTimestampMillis)); err != nil {
			return err
		}

		m.txn.Delete(daySpanPrefix(history.OldestDay).Key(s.Policy))
		history.Horizon = max(history.Horizon, s.End)
		history.HorizonMillis = max(history.HorizonMillis, s.EndMillis)
	}

	// Start deleting the records that are now obsolete, and save where the day ended for [Machine.advanceHashHorizon].
	history.OldestDay++
	history.Sweeping = true
	return kv.Save(m.txn, stateExpired.Indexed(history.OldestDay-1), history.Horizon)
}

// timestampFloorOf returns the timestamp up to which proofs for a policy are rejected as possible replays. It is the
// latest one among that policy's expired proofs, or 0 if none has expired.
func (m *Machine) timestampFloorOf(policyHash string) (millis int64, err error) {
	_, err = kv.Load(m.txn, stateFloor.Key(policyHash), &millis)
	return millis, err
}

// loadTimestampFloor caches the active policy's floor in m.head: the timestamp up to which
// [Machine.checkTimestampFloor] rejects proofs as possible replays.
func (m *Machine) loadTimestampFloor() (err error) {
	m.head.History.FloorMillis, err = m.timestampFloorOf(m.thresholds.PolicyHash)
	return err
}

// checkTimestampFloor rejects a proof whose timestamp is not above the floor, the latest timestamp among the active
// policy's expired proofs. Duplicate detection no longer sees those, so this proof could be a replay of one.
func (m *Machine) checkTimestampFloor(env *pci.Envelope) error {
	floor := m.head.History.FloorMillis
	if floor == 0 || env.TimestampMicros()/1000 > floor {
		return nil
	}

	switch env.Payload.Action {
	case action.FederationAdopt, action.FederationApprove, action.RegionRecover:
		// These must pass, because they are how operators escape a floor that wrong clocks have raised. None can take
		// effect twice: each references the next document, or the whole ledger.
		return nil
	}
	return pci.Rejectf(pci.RejectTimestampStale,
		"the region no longer retains proofs up to %s, so this proof could be a replay: %s",
		outcome.Time(floor), FloorAdvice)
}

// Horizon returns the index of the first entry that execution may read. It is the same on every replica.
func (v *View) Horizon() int64 { return v.head.History.Horizon }

// HashHorizon returns the first entry whose Merkle hashes nodes must keep. It is [hashRetentionFactor] times as far in
// the past as [View.Horizon].
func (v *View) HashHorizon() int64 { return v.head.History.HashHorizon }

// HorizonStatus says where the horizon is, and whether wrong clocks affect it. Times are Unix milliseconds.
type HorizonStatus struct {
	Entry int64 // see [View.Horizon]
	Days  int64 // days with proofs since the horizon, excluding today
	// WaitsUntilMillis is not 0 if the horizon could not move today, because the clocks were ahead on its day.
	WaitsUntilMillis int64
	// FloorMillis is the timestamp up to which proofs are rejected. If it is in the future, see [FloorAdvice].
	FloorMillis int64
}

// HorizonStatus returns the position of the horizon and whether wrong clocks affect it. It reads nothing from the
// store.
func (v *View) HorizonStatus() HorizonStatus {
	h := &v.head.History
	return HorizonStatus{
		Entry:            h.Horizon,
		Days:             h.LatestDay - h.OldestDay,
		WaitsUntilMillis: h.StalledUntilMillis,
		FloorMillis:      h.FloorMillis,
	}
}

// EntryBytes returns the canonical form of the entry at an index. Entries in [View.PermanentEntries] are available even
// after pruning.
func (v *View) EntryBytes(index int64) ([]byte, error) {
	// An entry before the horizon may be pruned. Try the state's permanent copy first, so that such an entry does not
	// depend on the backup.
	if index >= 0 && index < v.Horizon() {
		text, err := v.snap.Get(permanentEntryKey(index))
		if !errors.Is(err, ErrNotFound) {
			return text, err
		}
	}
	return v.Ledger().Entry(index)
}

// PermanentEntries visits the entries that the state keeps permanently, oldest first: those that reference a document,
// change the voters, erase attachments, or store or forget a memory. visit can stop early with store.ErrStopScan.
func (v *View) PermanentEntries(visit func(*entry.Entry) error) error {
	return v.PermanentEntriesBetween(0, math.MaxInt64, visit)
}

// PermanentEntriesBetween visits the entries with indexes in [from, to) of which the state keeps a copy that survives
// pruning, oldest first; see [View.PermanentEntries].
func (v *View) PermanentEntriesBetween(from, to int64, visit func(*entry.Entry) error) error {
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
