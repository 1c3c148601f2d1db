package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/federation"
)

// The first byte of a key says what the record is. The ledger uses D, E, H and L, and the prefix tree T. In these
// comments, "index" is that of a ledger entry, and numbers have 8 bytes, big-endian.
const (
	keyState    = 'S' // ‖ one of the names below: the state without sessions, which the prefix tree covers
	keyPending  = 'P' // ‖ state key that changed since the prefix tree was updated: empty
	keySession  = 'N' // ‖ session id: index of the newest entry that changed the session
	keyRecord   = 'U' // ‖ index: record of the session that the entry changed, or empty
	keyActivity = 'X' // ‖ number of a chunk: 2,048 bits of the activity map
	keyRow      = 'R' // ‖ index: row of the entry
	keyStep     = 'G' // ‖ session id ‖ 0 ‖ n: index of the entry that made node 64·n of the session
	keyDocument = 'B' // ‖ digest: federation document or lock report
	keyNamed    = 'F' // ‖ index of an entry that names a document: its digest, and a 0 if it did not come in force
	keySeal     = 'Z' // ‖ number: seal
	keyWithheld = 'W' // ‖ number: withheld seal; not a function of the ledger
	keyEpoch    = 'K' // ‖ number of the last epoch that an entry settled: index of the entry
	keyImport   = 'I' // how far the import of a snapshot has come, and its notes
	keyVerified = 'J' // the [Verifications] of an imported mirror
	keyMeta     = 'M' // applied Raft index, and counters; not a function of the ledger

	// Records of attestation. They are not functions of the ledger, so the state commitment does not cover them. Every
	// snapshot has them.
	keyFirstSeal   = 'Y' // number of the first seal that this replica has, unless it is 0
	keyAttest      = 'A' // number of certified seals
	keyCertificate = 'C' // ‖ number of a seal: its certificate
	keyLock        = 'V' // ‖ region: this region's [Lock] on it
	keyTaken       = 'O' // see pendingKey, sealedKey and locksTakenUnder
	keyEvidence    = 'Q' // ‖ region: evidence that it signed contradicting checkpoints
	keyConfirmed   = 'c' // ‖ region: the [StateID] that this region's operators have confirmed for it
)

// Names under keyState.
const (
	stateHead     = "head"
	stateAgent    = "agent/"    // ‖ agent_id
	stateKey      = "key/"      // ‖ public key of an agent: its agent_id
	stateApproval = "approval/" // ‖ account: approvals of its calls; see [Agent.account]
	stateConduct  = "conduct/"  // ‖ agent_id
	stateLimit    = "limit/"    // ‖ public key
	stateVoters   = "voters"
	stateSpent    = "spent/" // ‖ node key of a removed voter: index of the entry that removed it
	stateRecovery = "recovery"
	stateChoice   = "choice"
	stateReport   = "report"
	stateMarket   = "market/head"
	stateHolder   = "market/holder/"  // ‖ owner
	stateLicense  = "market/license/" // ‖ number, 8 bytes big-endian

	stateReservations = "market/reservations/" // ‖ owner
	stateReservingTip = "market/tip/"          // ‖ hash of a tip: the owner whose units it reserves

	stateSpan    = "span/"    // ‖ ordinal of a day since the horizon, in hexadecimal ‖ "/" ‖ policy hash
	stateFloor   = "floor/"   // ‖ policy hash: newest timestamp of its proofs before the horizon
	stateExpired = "expired/" // ‖ ordinal of an expired day whose hashes are kept: the entry after it
	stateKept    = "kept/"    // ‖ index: an entry that is needed for ever
	stateErasure = "erasure/" // ‖ index: the texts that this entry erased
	stateLasting = "lasting/" // ‖ public key, or nothing for self-registration: see [LastingRecordsMax]
	stateSweep   = "sweep"    // key at which [Machine.sweep] continues

	stateReputation = "reputation/" // ‖ account, if it has had a violation

	stateRegionRules = "region-rules"
	stateCounted     = "counted/" // ‖ account ‖ 0 ‖ name of a rule with a limit; see [Agent.account]

	stateRequest       = "request/"       // ‖ SHA-256 of an account ‖ "-" ‖ id of a call, both in hexadecimal
	stateNewestRequest = "newest-request" // index of the last entry that made one

	stateGrant      = "access/grant/" // ‖ public key, or hash of a token
	stateGrantName  = "access/name/"  // ‖ name: key of the newest grant with it
	stateGrantOpen  = "access/open/"  // ‖ key of its parent, or zeros ‖ "/" ‖ key of an open grant: when it expires
	stateGrantUsage = "access/usage/" // ‖ key of an invitation: the quota that its agents share

	stateMemory      = "memory/"       // ‖ id, in hexadecimal
	stateMemoryText  = "memory-text/"  // ‖ digest of a text ‖ agent_id: id of the memory, until it is forgotten
	stateMemoryCount = "memory-count/" // ‖ owner: how many memories it has stored

	stateChildren      = "children"        // number of children that are not removed
	stateChild         = "child/"          // ‖ name
	stateChildDocument = "child-document/" // ‖ name: canonical form of its document
	stateChildLedger   = "child-ledger/"   // ‖ name ‖ "/" ‖ region

	stateOffer = "offer/" // ‖ agent_id of a child's region, or nothing for this region's agents

	stateOwnerSpending = "spending/owner/" // ‖ owner
	stateAgentSpending = "spending/agent/" // ‖ agent_id

	stateNumbering = "numbering/" // ‖ agent_id ‖ 0 ‖ machine
	stateGap       = "gap/"       // ‖ time of its newest gap ‖ agent_id ‖ 0 ‖ machine: the part after the time
)

func stateKeyOf(name, id string) []byte {
	b := make([]byte, 0, 1+len(name)+len(id))
	return append(append(append(b, keyState), name...), id...)
}

// numbered returns the key of the record with a number.
func numbered(prefix byte, n int64) []byte {
	//nolint:gosec // never negative
	return binary.BigEndian.AppendUint64(append(make([]byte, 0, 1+8), prefix), uint64(n))
}

// NewestStateVersion is the newest state version that this program knows. The genesis entry of a ledger names the
// version in force, and later entries can raise it.
const NewestStateVersion = 4

// head is the part of the state that every entry changes.
type head struct {
	_              struct{} `cbor:",toarray"`
	StateVersion   int64
	TimeMillis     int64 // log time of the last entry
	AheadMillis    int64 // how far log time was ahead of the leader's clock then
	Document       int64
	DocumentDigest [32]byte
	// TimestampWindowMillis is the longest timestamp_window_ms that was ever in force.
	TimestampWindowMillis int64
	SelfRegistered        usage // quota that all self-registered agents share
	Access                accessHead
	History               history
}

// Agent is the registry's record of an agent.
type Agent struct {
	_                struct{} `cbor:",toarray"`
	ID               string
	PublicKey        [32]byte
	Type             string // PAT or SAT
	Owner            string
	RegisteredMillis int64     // log time
	RevokedMillis    int64     // log time; 0 unless revoked
	Approver         bool      // may approve calls of other agents of the same owner, and for its teams
	Attended         bool      // runs on a person's machine, so a click there can approve a call
	SelfRegistered   bool      // registered by its first proof, see limits.open_registration of the constitution
	Admitted         *Admitted // nil unless an invitation admitted it
	Name             string    // that it shares with its replicas: that of an invitation for agents, or ""
	Teams            []string  // sorted
}

// Admitted ties an agent to the grant with which it ends.
type Admitted struct {
	_             struct{} `cbor:",toarray"`
	Holder        [32]byte // key of that grant
	Invitation    [32]byte // all agents of one invitation share a quota; for the agent of a login, Holder
	ExpiresMillis int64    // Unix time at which the grant ends or ended; 0 means never
}

// ActiveAt reports whether an agent has its rights at a time, in Unix milliseconds: it is not revoked, and the grant
// that admitted it has not ended.
func (a *Agent) ActiveAt(nowMillis int64) bool {
	ended := a.Admitted != nil && a.Admitted.ExpiresMillis != 0 && nowMillis >= a.Admitted.ExpiresMillis
	return a.RevokedMillis == 0 && !ended
}

// Voter is a node that should vote in the region's Raft.
type Voter struct {
	_         struct{} `cbor:",toarray"`
	Name      string
	NodeKey   [32]byte
	Addresses []string
	Index     int64 // of the entry that added it; 0 for a voter of the first document
}

// voters lists the nodes that should vote, in the order in which they were added.
type voters struct {
	_      struct{} `cbor:",toarray"`
	Active []Voter
}

// recoveries says when the region continued from one disk; see action_recover.go.
type recoveries struct {
	_         struct{}    `cbor:",toarray"`
	Began     Generations // a voter that knows of fewer was left behind
	NeedsKeys bool        // see [View.NeedsKeys]
}

const votersMax = federation.VotersMax

// limit counts the denied proofs of a key in one minute of log time.
type limit struct {
	_          struct{} `cbor:",toarray"`
	Minute     int64
	Refusals   int64
	Mismatches int64 // denials that happen to honest agents too, with a limit of their own
}

// meta has what a replica keeps beside the replicated state.
type meta struct {
	_        struct{} `cbor:",toarray"`
	Index    uint64
	Term     uint64
	Seals    int64 // number of seals
	Withheld int64 // number of withheld seals
}

// Errors of the machine.
var (
	// ErrStop is returned if this replica must stop, for example after a command of an unknown version or an error of
	// the store. The store has the state at the applied index.
	ErrStop = errors.New("this replica must stop")
	// ErrDiverged is returned if re-executing an entry gives a result other than the recorded one, or if records of the
	// store contradict each other.
	ErrDiverged = errors.New("re-execution differs from the record")
	// ErrNotFound is returned if there is no such record.
	ErrNotFound = store.ErrNotFound
)

// load reads and decodes a record of the state. found is false if there is none.
func load[T any](e encoding, g store.Getter, key []byte, into *T) (found bool, err error) {
	b, err := g.Get(key)
	if errors.Is(err, store.ErrNotFound) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("read state %q: %w", key, err)
	}
	if err := e.dec.Unmarshal(b, into); err != nil {
		return false, fmt.Errorf("state %q has a form that this program does not know: use the version of bizra "+
			"that wrote it, or create the region again (on a laptop, with `bizra down --purge` and `bizra up`): %w",
			key, err)
	}
	return true, nil
}

func save(e encoding, t *store.Txn, key []byte, v any) error {
	b, err := e.enc.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode state %q: %w", key, err)
	}
	t.Set(key, b)
	return nil
}

// list decodes the records with a name from a key on, at most countMax and [PageMax].
func list[T any](v *View, name string, from []byte, countMax int) (items []T, err error) {
	_, upper := stateRange(name)
	err = v.snap.Scan(from, upper, func(key, value []byte) error {
		if len(items) >= min(countMax, PageMax) {
			return store.ErrStopScan
		}
		var item T
		if err := v.enc.dec.Unmarshal(value, &item); err != nil {
			return fmt.Errorf("decode state %q: %w", key, err)
		}
		items = append(items, item)
		return nil
	})

	return items, err
}

// record reads a record that the caller calls what, or returns [ErrNotFound].
func record[T any](e encoding, g store.Getter, key []byte, what string) (*T, error) {
	r := new(T)
	found, err := load(e, g, key, r)
	if err == nil && !found {
		err = fmt.Errorf("%s: %w", what, ErrNotFound)
	}
	return r, err
}
