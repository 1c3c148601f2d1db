package fsm

import (
	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/internal/prefixtree"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
)

// LatestStateVersion is the latest state version that this binary supports. The genesis entry of a ledger sets the
// initial version, and later entries can raise it.
const LatestStateVersion = 5

// headRecord is the state record with the region's global values, such as log time. Every entry changes it.
type headRecord struct {
	_               struct{} `cbor:",toarray"`
	StateVersion    int64
	TimeMillis      int64 // log time of the last entry
	AheadMillis     int64 // how far log time was ahead of the leader's clock then
	DocumentVersion int64 // version of the active federation document
	DocumentDigest  [32]byte
	// TimestampWindowMillis is the longest timestamp_window_ms that was ever active.
	TimestampWindowMillis int64
	SelfRegistered        accounting.Usage // quota that all self-registered agents share
	Access                registry.Summary
	History               horizonState
}

// latestTime returns the log time (the ledger's monotonic clock) and the leader's clock at the latest entry, along with
// the horizon.
func (h *headRecord) latestTime() module.Time {
	return module.Time{
		LogMillis:     h.TimeMillis,
		ClockMillis:   h.TimeMillis - h.AheadMillis,
		HorizonIndex:  h.History.Horizon,
		HorizonMillis: h.History.HorizonMillis,
	}
}

// nextTime returns the time of the next entry, given the leader's clock.
func (h *headRecord) nextTime(clock int64) module.Time { return h.latestTime().Next(clock) }

// replicaMeta holds what a replica stores outside the state commitment: its applied Raft index and its checkpoint
// counters.
type replicaMeta struct {
	_               struct{} `cbor:",toarray"`
	Index           uint64
	Term            uint64
	CheckpointCount int64 // number of checkpoints
	WithheldCount   int64 // number of withheld checkpoints
}

// Errors of the machine.
var (
	// ErrStop is returned if this replica must stop, for example after a command of an unknown version or an error of
	// the store. The store has the state at the applied index.
	ErrStop = kv.ErrStop
	// ErrDiverged is returned if replaying an entry gives a result other than the recorded one, or if records of the
	// store contradict each other.
	ErrDiverged = kv.ErrDiverged
	// ErrCorrupt is returned if a record of the state does not match the state commitment.
	ErrCorrupt = prefixtree.ErrCorrupt
	// ErrNotFound is returned if there is no such record.
	ErrNotFound = store.ErrNotFound
)
