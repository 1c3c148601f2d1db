package fsm

import "github.com/bizra/bizra/fsm/internal/kv"

// The machine's tables. A table is the first byte of a key. The ledger uses D, E, H and L, the prefix tree T, and
// [kv.State] is S. In these comments, ‖ is concatenation, and the value follows the colon. "index" is that of a ledger
// entry, and numbers have 8 bytes, big-endian.
const (
	keyDirty           = 'P' // ‖ state key that changed since the prefix tree was updated: empty
	keySession         = 'N' // ‖ session ID: index of the latest entry that changed the session
	keyRecord          = 'U' // ‖ index: record of the session that the entry changed, or empty
	keyActivity        = 'X' // ‖ number of a chunk: 2,048 bits of the activity map
	keyRow             = 'R' // ‖ index: row of the entry
	keyStep            = 'G' // ‖ session ID ‖ 0 ‖ n: index of the entry that created node 64·n of the session
	keyCheckpoint      = 'Z' // ‖ number: checkpoint
	keyWithheld        = 'W' // ‖ number: withheld checkpoint; not a function of the ledger
	keyEpoch           = 'K' // ‖ number of the last epoch that an entry settled: index of the entry
	keyImport          = 'I' // progress of a snapshot import, and its temporary records
	keyVerified        = 'J' // the [Verifications] of an imported mirror
	keyMeta            = 'M' // applied Raft index, and counters; not a function of the ledger
	keyFirstCheckpoint = 'Y' // number of the first checkpoint that this replica has, unless it is 0
)

// Prefixes of the machine's records in [kv.State], which the prefix tree covers. Sessions are not among them.
const (
	stateHead kv.Prefix = "head"

	stateSpan           kv.Prefix = "span/"    // ‖ day ordinal in hexadecimal ‖ "/" ‖ policy hash
	stateFloor          kv.Prefix = "floor/"   // ‖ policy hash: latest timestamp of its proofs before the horizon
	stateExpired        kv.Prefix = "expired/" // ‖ ordinal of an expired day whose hashes are kept: the entry after it
	statePermanentEntry kv.Prefix = "kept/"    // ‖ index: a permanent copy of the entry
	statePermanentCount kv.Prefix = "lasting/" // ‖ public key (none for self-registration): see [PermanentRecordsMax]
	stateSweep          kv.Prefix = "sweep"    // key at which [Machine.sweepObsoleteRecords] continues

	stateRegionRules kv.Prefix = "region-rules"
)
