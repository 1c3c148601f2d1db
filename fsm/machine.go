package fsm

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/computemarket"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/internal/prefixtree"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

// Dirty keys are state keys that changed since the state commitment was last updated. They are added to it in batches,
// so that they share the upper nodes of its tree. When that happens does not matter, because the root depends only on
// the current state.
const (
	// dirtyKeysMax is the number of dirty keys above which the commitment is updated without waiting for a seal. If it
	// were higher, a seal would block the region for longer.
	dirtyKeysMax = 1 << 10
	// splitCommitThreshold is the number of dirty keys above which the records and the tree are written in separate
	// commits.
	splitCommitThreshold = 16 << 10
)

// Config configures a machine.
type Config struct {
	Region string // whose ledger this is
	// Document looks up a federation document by its digest and returns its canonical form. It returns false if the
	// node does not have the document or does not trust it. Entries contain only the digests of documents. To execute
	// them, a machine needs either this function or Own and [Machine.OfferDocument].
	Document func(digest [32]byte) ([]byte, bool)
	// Own is the federation document that this node was configured with. The ledger must use the same document, or an
	// earlier or later version of it. Otherwise the machine stops. If Own is nil, the machine trusts the ledger.
	Own *federation.Document
	// Observer may be nil. It can measure how long each layer takes; the machine has no clock.
	Observer Observer
	// StateVersions are those that the machine can execute. The default is [KnownStateVersions]; tests add another one.
	StateVersions []StateVersion
	// Archive supplies pruned entries and hashes to views. Execution never reads it. It may be nil.
	Archive ledger.Archive
	// Yield is called between the entries of [Machine.ApplyParsed], and between the entries and records of [Check]. It
	// may block, and an error aborts that call. It may be nil.
	Yield func() error
}

// Machine is the state machine of one region. Only one goroutine at a time may call Apply, ApplyEntries and
// ApplyCheckpoint. That goroutine owns all fields except sealedStates, pruning and published. Other goroutines read
// through [Machine.View].
type Machine struct {
	// These live as long as the machine.
	cfg          Config
	st           store.Store
	cache        *recordCache
	proofIndex   *proofIndex
	txn          *kv.Tx // uncommitted changes of the current command or batch of entries
	actionTxn    *kv.Tx // child of txn: changes of the current proof
	sealedStates sealedStates
	pruning      pruneState

	offeredDocument []byte // see [Machine.OfferDocument]
	offeredDigest   [32]byte
	stopErr         error // set once this replica must stop

	// [Machine.reload] resets these three.
	loadedState
	activeRules
	currentCall

	buffers
	published
}

// loadedState is the part of the state that a machine keeps in memory.
type loadedState struct {
	log         *ledger.Log
	meta        replicaMeta
	head        headRecord
	savedHead   headRecord // the head record as last written to txn or the store
	activity    *activityMap
	nonces      nonceWindow
	recentRows  []row                            // rows of the latest entries, in order; not yet in proofIndex
	sessions    generationalCache[cachedSession] // by ID
	registry    *registry.Registry
	accounts    *accounting.Accounts
	exchange    computemarket.Exchange
	documents   *documents.Chain
	isOpenToAll bool // caches that [Machine.checkOperatorsOnly] found the region open, to save a read per proof
	// dirtyKeys holds the state keys that changed since the commitment was updated. The value is true if the key's
	// marker (see [keyDirty]) is in the store.
	dirtyKeys map[string]bool
}

// activeRules is derived from the active state version and federation document. It is zero before genesis.
type activeRules struct {
	version      *StateVersion
	doc          *federation.Document
	region       *federation.Region
	constitution *constitution.Constitution
	policy       *activeDocument
	thresholds   pci.Thresholds
}

// currentCall holds values that are valid only while one command or entry is applied.
type currentCall struct {
	leaderClock      int64                // from the command or entry, in Unix milliseconds
	newlyCertified   int64                // number of checkpoints that the command's certificate covers, or 0
	attachedDocument []byte               // canonical form of the document that it needs
	replaying        bool                 // a ledger entry is being replayed, as opposed to a Raft command
	nextDocument     *federation.Document // the document that the current proof adopts, if any
}

// buffers are reused for each proof, to save allocations.
type buffers struct {
	current        evaluation  // the current proof
	execution      module.Exec // see [Machine.exec]
	lastEntryBytes []byte      // the entry that was appended last
	rowBuf         []byte      // its row
}

// published holds the values that views read from other goroutines.
type published struct {
	activeDoc    atomic.Pointer[activeDocument]
	marketStatus atomic.Pointer[cachedMarketStatus] // as of the last commit
	lastHead     atomic.Pointer[cachedHead]
	lastCommit   atomic.Pointer[committedRecords] // as of the last commit; nil during a commit, and before the first
}

// Stored is a machine with its store. Close closes both.
type Stored struct {
	*Machine
	Store store.Store
}

// Sync makes all applied commands durable.
func (s *Stored) Sync() error { return s.Store.Sync() }

// Checkpoint writes a durable copy of the state into a new directory.
func (s *Stored) Checkpoint(dir string) error { return s.Store.Checkpoint(dir) }

// Close closes the machine, then the store.
func (s *Stored) Close() error { return errors.Join(s.Machine.Close(), s.Store.Close()) }

// Open opens the machine whose state is in the store. An empty store is a region without a ledger.
func Open(st store.Store, cfg Config) (*Machine, error) {
	if err := checkImportFinished(st); err != nil {
		return nil, err
	}
	if cfg.StateVersions == nil {
		cfg.StateVersions = KnownStateVersions()
	}
	if cfg.Yield == nil {
		cfg.Yield = func() error { return nil }
	}

	m := &Machine{
		cfg:        cfg,
		st:         st,
		cache:      newRecordCache(st),
		proofIndex: newProofIndex(),
		buffers:    buffers{current: evaluation{act: &parsedAction{}}},
	}

	m.txn = kv.NewTx(st, m.cache)
	m.actionTxn = m.txn.Child()
	if err := m.reload(); err != nil {
		return nil, fmt.Errorf("open state of region %q: %w", cfg.Region, err)
	}

	// Keep a view of the state at the latest checkpoint, from which the state of a session can be proved.
	if err := m.restoreSealedState(); err != nil {
		return nil, fmt.Errorf("open checkpointed state of region %q: %w", cfg.Region, err)
	}
	return m, nil
}

// reload discards all uncommitted changes and caches, and reads the state from the store. It runs at startup, and to
// roll back a failed replay.
func (m *Machine) reload() (err error) {
	// Keep a concurrent Prune from deleting what is being read.
	m.pruning.mu.Lock()
	defer m.pruning.mu.Unlock()

	m.lastCommit.Store(nil)
	m.txn.Reset()
	m.actionTxn.Reset()
	m.cache.clear()
	m.loadedState = loadedState{sessions: newSessionCache(), dirtyKeys: map[string]bool{}}
	m.registry = registry.New(&m.head.Access, approvals.ForgetAccount)
	m.accounts = accounting.New(&m.head.SelfRegistered)
	m.activeRules = activeRules{}
	m.currentCall = currentCall{}

	if m.log, err = ledger.Open(m.st); err != nil {
		return err
	}
	m.documents = m.newDocumentChain()

	if _, err := kv.Load(m.st, []byte{keyMeta}, &m.meta); err != nil {
		return err
	}

	// The head record holds the region's global values, such as log time and the active federation document.
	found, err := kv.Load(m.st, stateHead.Key(""), &m.head)
	if err != nil {
		return err
	}

	m.savedHead = m.head
	m.nonces = newNonceWindow(0, math.MinInt64)
	if m.activity, err = loadActivityMap(m.st, m.head.History.Horizon); err != nil {
		return err
	}

	// The genesis entry and the head record are committed together, so one without the other means that the store is
	// damaged.
	hasEntries := m.log.Size() > 0
	if found != hasEntries {
		state := "missing"
		if found {
			state = "there"
		}
		return fmt.Errorf("%w: the ledger has %d entries, but the state is %s", ErrStop, m.log.Size(), state)
	}

	if err := errors.Join(m.loadProofIndex(), m.loadRecentRows(), m.loadDirtyKeys()); err != nil {
		return err
	}
	if !hasEntries {
		return nil
	}

	if err := m.loadDocument(); err != nil {
		return err
	}
	return m.loadNonces()
}

// loadDocument restores the active version of the state machine's rules and the active federation document from the
// store. It returns [ErrStop] if that document is not a version of the one that the node was configured to trust.
func (m *Machine) loadDocument() (err error) {
	if m.version, err = m.cfg.findStateVersion(m.head.StateVersion, ""); err != nil {
		return err
	}

	// Parsing a document is slow, so a rollback reuses the one that is already parsed.
	if cached := m.activeDoc.Load(); cached != nil && cached.digest == m.head.DocumentDigest {
		return m.useDocument(cached.doc)
	}

	b, err := documents.LoadText(m.st, m.head.DocumentDigest)
	if err != nil {
		return fmt.Errorf("read the active federation document: %w", err)
	}

	doc, err := m.parseDocument(b)
	if err != nil {
		return err
	}
	if err := m.documents.CheckLineage(m.txn, m.cfg.Region, doc); err != nil {
		return fmt.Errorf("%w: %w", ErrStop, err)
	}
	return m.useDocument(doc)
}

// parseDocument parses a federation document, or returns the node's configured one if that has the same canonical form.
// A node runs a machine for each region's ledger, all with the same document, and a parsed one is large.
func (m *Machine) parseDocument(text []byte) (*federation.Document, error) {
	if own := m.cfg.Own; own != nil && own.HasCanonicalForm(text) {
		return own, nil
	}
	return federation.Parse(text)
}

// activeDocument is the active federation document, with the policy derived from it. It is cached because parsing is
// slow, mostly due to the constitution's rules.
type activeDocument struct {
	digest      [32]byte
	doc         *federation.Document
	regionRules *entry.RegionRules   // may be nil
	effective   *constitution.Policy // the constitution with the region's layer
}

// useDocument sets the machine's in-memory rules from a federation document: this region's settings and the policy.
// Unlike [Machine.activateDocument], it changes no stored state.
func (m *Machine) useDocument(doc *federation.Document) error {
	region, ok := doc.Region(m.cfg.Region)
	if !ok {
		return fmt.Errorf("the federation document has no region %q", m.cfg.Region)
	}

	con := &doc.Constitution
	m.doc = doc
	m.region = region
	m.constitution = con
	m.thresholds = doc.Thresholds()
	return m.loadPolicy()
}

// loadDirtyKeys restores m.dirtyKeys, the state keys that changed since the state hash was last updated, from their
// markers in the store.
func (m *Machine) loadDirtyKeys() error {
	return m.st.Scan([]byte{keyDirty}, []byte{keyDirty + 1}, func(key, _ []byte) error {
		m.dirtyKeys[string(key[1:])] = true
		return nil
	})
}

// exec returns the context in which a module, such as the registry, executes the next entry. A denial discards what the
// module writes to Tx, but not what it writes to Outer. The context is valid until the state of the machine changes, so
// call exec again for each use.
func (m *Machine) exec() *module.Exec {
	m.execution = module.Exec{
		Tx:         m.actionTxn,
		ParentTx:   m.txn,
		Now:        m.head.nextTime(m.leaderClock),
		EntryIndex: m.log.Size(),
		Doc:        m.doc,
		Region:     m.region,

		AcceptsVersion2: m.version != nil && m.version.AcceptsVersion2,
	}
	if m.policy != nil {
		m.execution.Policy = m.policy.effective
	}
	return &m.execution
}

// AppliedIndex returns the index and the term of the last Raft entry that was applied.
func (m *Machine) AppliedIndex() (index, term uint64) { return m.meta.Index, m.meta.Term }

// Size returns the number of entries in the ledger.
func (m *Machine) Size() int64 { return m.log.Size() }

// AccessVersion is [View.AccessVersion] without a view. Only the goroutine that changes the state may call it.
func (m *Machine) AccessVersion() int64 { return m.head.Access.Version }

// Result is the result of one command.
type Result struct {
	Skipped       bool                      // the command had been applied before
	Size          int64                     // of the ledger after the command, in entries
	Document      int64                     // version of the federation document that is active after the command
	Receipts      []Receipt                 // one for each proof, in order
	Checkpoint    *entry.UnsignedCheckpoint // created by this seal; nil if the ledger has not grown
	Withheld      *entry.UnsignedCheckpoint // created instead of Seal, see [View.WithheldAt]
	Sealed        int64                     // of a seal command: size of the latest checkpoint; below Size if withheld
	VotersChanged bool                      // an operator changed the voters
	Transfer      *[32]byte                 // node key of the voter to which an operator transfers leadership
	Attested      *attestation.Result       // result of an attestation command
}

// Apply applies Raft commands in order and skips those that it applied before. Each command is committed atomically,
// together with its index. After an error, this replica must stop. The store then has the state at its applied index.
func (m *Machine) Apply(cmds []Command) ([]Result, error) {
	if m.stopErr != nil {
		return nil, m.stopErr
	}

	results := make([]Result, len(cmds))
	for i := range cmds {
		// After a restart, Raft replays entries that the store may already contain
		// (docs/design/reasons.md#only-the-raft-log-is-synced).
		if cmds[i].Index <= m.meta.Index {
			results[i] = Result{Skipped: true, Size: m.log.Size()}
			continue
		}
		if err := m.applyCommand(&cmds[i], &results[i]); err != nil {
			return nil, m.stop(fmt.Errorf("apply Raft entry %d: %w", cmds[i].Index, err))
		}
	}

	return results, nil
}

// applyCommand executes one Raft command, and commits its changes atomically with its Raft index. If the command
// created a checkpoint, it keeps a view of that state, from which the state of a session can be proved later.
func (m *Machine) applyCommand(c *Command, res *Result) error {
	if err := m.dispatchCommand(c, res); err != nil {
		return err
	}

	res.Size = m.log.Size()
	res.Document = m.head.DocumentVersion
	m.meta.Index = c.Index
	m.meta.Term = c.Term

	var err error
	if res.Checkpoint != nil || res.Withheld != nil {
		// Computing a checkpoint, even one that is withheld from signing, has brought the state hash up to date. No
		// dirty keys are left to mark.
		err = m.writeToStore(nil)
	} else {
		err = m.commitChanges()
	}
	if err := errors.Join(err, m.publishCertified()); err != nil {
		return err
	}
	if res.Checkpoint != nil {
		return m.retainSealedState(res.Checkpoint)
	}
	return nil
}

// stop halts the machine permanently. It returns err wrapped in [ErrStop], as do all later attempts to apply anything.
func (m *Machine) stop(err error) error {
	if !errors.Is(err, ErrStop) {
		err = fmt.Errorf("%w: %w", ErrStop, err)
	}
	m.stopErr = err
	return err
}

// dispatchCommand decodes a Raft command, and runs the function for its kind. The changes stay uncommitted in m.txn.
func (m *Machine) dispatchCommand(c *Command, res *Result) error {
	cmd, err := decodeCommand(c.Data)
	if err != nil {
		return err
	}

	m.leaderClock = max(cmd.StampMillis, 0)
	switch cmd.Kind {
	case kindProofs:
		analyses, err := decodeAnalyses(&cmd)
		if err != nil {
			return err
		}
		return m.applyProofs(c, cmd.Proofs, analyses, res)
	case kindAdopt:
		// The proof references a federation document by its digest, and the command carries the document itself.
		m.attachedDocument = cmd.Payload
		defer func() { m.attachedDocument = nil }()
		return m.applyProofs(c, cmd.Proofs, make([]*outcome.Analysis, len(cmd.Proofs)), res)
	case kindGenesis:
		return m.applyGenesis(cmd.Payload)
	case kindRaiseVersion:
		return m.applyRaiseVersion(cmd.Payload)
	case kindDocument:
		return m.applyDocumentStep(cmd.Payload)
	case kindSeal:
		return m.applySeal(res)
	case kindVote, kindCertify, kindEvidence, kindLocks, kindAdvance:
		decoded, err := decodeAttestation(cmd.Kind, cmd.Payload)
		if err != nil {
			return err
		}
		res.Attested, err = m.applyAttestation(decoded)
		return err
	default:
		return fmt.Errorf("%w: unknown command kind %d: install the newer bizra that wrote it",
			ErrStop, cmd.Kind)
	}
}

// applyProofs evaluates the proofs of a command in order, and puts a receipt for each into res. analyses has, for each
// proof, the effects that the leader found in its input, or nil.
func (m *Machine) applyProofs(c *Command, proofs []sharedBytes, analyses []*outcome.Analysis, res *Result) error {
	res.Receipts = make([]Receipt, len(proofs))
	for i, canonical := range proofs {
		env, err := c.decodeProof(i, canonical)
		if err != nil {
			// Only a faulty leader proposes an invalid proof. Every replica gives it the same receipt.
			res.Receipts[i] = Receipt{Code: pci.CodeOf(err), Reason: err.Error(), Region: m.cfg.Region}
			continue
		}

		res.Receipts[i], err = m.applyProof(env, analyses[i], res)
		if err != nil {
			return err
		}
	}
	return nil
}

// commitChanges commits m.txn to the store. It updates the state commitment, a Merkle root over the state, only once
// more than [dirtyKeysMax] keys have changed, because that is cheaper in batches. Until then, it stores a marker for
// each of these dirty keys, so that a restart does not forget them.
func (m *Machine) commitChanges() error {
	if err := m.flushHeadAndAccounts(); err != nil {
		return err
	}

	dirtyMarkers := m.markDirtyKeys()
	if len(m.dirtyKeys) <= dirtyKeysMax {
		return m.writeToStore(dirtyMarkers)
	}

	// So many records and their tree could be too large for one commit.
	if len(m.dirtyKeys) > splitCommitThreshold {
		if err := m.writeToStore(dirtyMarkers); err != nil {
			return err
		}
	}

	if _, err := m.updateCommitment(); err != nil {
		return err
	}
	return m.writeToStore(nil)
}

// flushHeadAndAccounts writes the records that the machine changes in memory to m.txn: the agents' quota and reputation
// accounts, and the head record with the region's global values, if it has changed.
func (m *Machine) flushHeadAndAccounts() error {
	if err := m.accounts.Flush(m.txn); err != nil || m.head == m.savedHead {
		return err
	}
	m.savedHead = m.head
	return m.saveHead()
}

// writeToStore commits m.txn to the store without a sync, and then updates the caches and what views see. dirtyMarkers
// record the changed keys that the state hash does not cover yet. They come from [Machine.markDirtyKeys], and are nil
// if the hash is up to date.
func (m *Machine) writeToStore(dirtyMarkers []store.Write) error {
	if err := kv.Save(m.txn, []byte{keyMeta}, &m.meta); err != nil {
		return err
	}

	// Exclude the commits of a concurrent Prune.
	m.pruning.mu.Lock()
	defer m.pruning.mu.Unlock()

	m.activity.save(m.txn)
	writes := append(m.txn.Writes(), dirtyMarkers...)

	// lastCommit caches two records for new views. A view that opens during the commit cannot tell whether its snapshot
	// includes the commit, so nil makes it read them from the snapshot.
	var agents *registry.ViewCache
	if previous := m.lastCommit.Swap(nil); previous != nil {
		agents = previous.agents
	}

	if err := m.st.Commit(writes); err != nil {
		return fmt.Errorf("commit to the store: %w", err)
	}
	m.lastCommit.Store(&committedRecords{
		meta:   m.meta,
		head:   m.savedHead,
		size:   m.log.Size(),
		agents: agents.Advance(writes),
	})

	m.indexRecentRows()
	for i := range dirtyMarkers {
		// true means that the key's marker is stored.
		m.dirtyKeys[string(dirtyMarkers[i].Key[1:])] = true
	}

	m.cache.applyWrites(writes)
	m.txn.Reset()
	m.publishMarketStatus()
	return nil
}

// markDirtyKeys adds the state keys that m.txn changed to m.dirtyKeys, the keys that the state hash does not cover yet.
// It returns a marker write for each newly dirty key, so that the set survives a restart.
func (m *Machine) markDirtyKeys() (dirtyMarkers []store.Write) {
	for _, w := range m.txn.Writes() {
		if w.Key[0] != kv.State {
			continue
		}
		if _, isDirty := m.dirtyKeys[string(w.Key)]; !isDirty {
			m.dirtyKeys[string(w.Key)] = false // its marker is not stored yet
			dirtyMarkers = append(dirtyMarkers, store.Write{Key: append([]byte{keyDirty}, w.Key...)})
		}
	}
	return dirtyMarkers
}

// updateCommitment returns the state commitment, the hash of the whole state. It first applies the keys that changed
// since the last call to the prefix tree, the Merkle tree over the state records. The changes stay uncommitted in
// m.txn.
func (m *Machine) updateCommitment() ([32]byte, error) {
	if err := m.flushHeadAndAccounts(); err != nil {
		return [32]byte{}, err
	}

	m.markDirtyKeys()
	keys := make([]string, 0, len(m.dirtyKeys))
	for key := range m.dirtyKeys { //detlint:allow the keys are sorted below
		keys = append(keys, key)
	}

	slices.Sort(keys)
	changes := make([]prefixtree.Change, 0, len(keys))
	for _, key := range keys {
		// A change without a value removes a deleted key from the tree.
		change := prefixtree.Change{Key: prefixtree.KeyHash([]byte(key))}
		value, err := m.txn.Get([]byte(key))
		if err == nil {
			hash := prefixtree.ValueHash(value)
			change.Value = &hash
		} else if !errors.Is(err, store.ErrNotFound) {
			return [32]byte{}, fmt.Errorf("fold state %q: %w", key, err)
		}

		changes = append(changes, change)

		// Delete the marker that recorded the key as dirty, if one was stored.
		if m.dirtyKeys[key] {
			m.txn.Delete(append([]byte{keyDirty}, key...))
		}
	}

	treeRoot, err := prefixtree.Update(m.txn.Txn, changes)
	if err != nil {
		return treeRoot, fmt.Errorf("update the state commitment: %w", err)
	}

	clear(m.dirtyKeys)

	// Sessions are not in the prefix tree. The activity map commits to them.
	return entry.StateHash(m.activity.root(), treeRoot), nil
}
