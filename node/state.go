package node

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/bizra/bizra/consensus/readindex"
	"github.com/bizra/bizra/consensus/readreplica"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/storage/memoryindex"
)

// state opens the node's state machine, and holds the current one. A Raft snapshot or a read replica's rebuild replaces
// it. In between, reads fail with [fsm.ErrNoState].
type state struct {
	readindex.Current[readableMachine]
	node               *Node
	archive            *backup.Archive // read only if the node has an archive directory
	incomingFirstIndex atomic.Int64    // first entry of the state that verifyIncoming checked last
}

// sharedMachine wraps a state machine that other goroutines read through [state]. It waits for their reads before it
// closes, and activates new federation documents in the node.
type sharedMachine struct {
	region.StateMachine // nil on a read replica
	machine             readableMachine
	owner               *state
	close               func() error // waits for active reads
	// reportedDocument is the last document passed to activateDocument; owned by the goroutine that applies.
	reportedDocument *federation.Document
}

// readableMachine is what the node reads from a state machine, on a voter or a read replica.
type readableMachine interface {
	readindex.Machine
	ActiveDocument() *federation.Document
	ProveCertified(sessionID string) (*entry.SessionProof, error)
}

// openVoter opens a voter's state and makes it the current one.
func (s *state) openVoter(dir string) (*sharedMachine, error) {
	st, err := s.node.cfg.Env.OpenStore(dir, s.storeOptions(pebblestore.BusyMemTableBytes))
	if err != nil {
		return nil, err
	}
	m, err := fsm.Open(st, s.machineConfig())
	if err != nil {
		return nil, errors.Join(err, st.Close())
	}
	stored := &fsm.Stored{Machine: m, Store: st}
	return s.setCurrent(&sharedMachine{StateMachine: stored, machine: stored}, m.Size()), nil
}

// openReadReplica opens a read replica's state and makes it the current one.
func (s *state) openReadReplica(dir string) (readreplica.State, error) {
	m, err := s.openReadReplicaState(dir)
	if err != nil {
		return nil, err
	}
	return sharedReadReplica{m, s.setCurrent(&sharedMachine{machine: m}, m.Size())}, nil
}

// openReadReplicaState opens a read replica's store and state machine, or the simulator's shared replacement.
func (s *state) openReadReplicaState(dir string) (ReadReplicaState, error) {
	if open := s.node.cfg.Memo.OpenReadReplicaState; open != nil {
		return open(dir, s.machineConfig())
	}
	st, err := s.node.cfg.Env.OpenStore(dir, s.storeOptions(0))
	if err != nil {
		return nil, err
	}
	return OpenReadReplicaState(st, s.machineConfig())
}

// storeOptions returns the options for the node's own store. A fatal error of the store stops the node.
func (s *state) storeOptions(memTableBytes int64) pebblestore.Options {
	onFatal := func(err error) { go s.node.failures.fail(err) } // the caller may hold the store's mutexes
	return pebblestore.Options{
		Series:             fsm.Series(),
		MemTableBytes:      memTableBytes,
		NoSlowDiskWarnings: s.node.cfg.Alone,
		Logger:             s.node.log,
		OnFatal:            onFatal,
	}
}

// machineConfig returns the configuration of the node's own state machine.
func (s *state) machineConfig() fsm.Config {
	n := s.node
	cfg := fsm.Config{
		Region:        n.dataDir.Identity.Region,
		Own:           n.Document(),
		Observer:      n.metrics.NewLayerTimer(),
		StateVersions: n.cfg.StateVersions,
	}
	if n.cfg.archiveDir() != "" {
		cfg.Archive = s.archive
	}
	return cfg
}

// setCurrent makes machine the current one, updates the node's document, certificate and peers from it, and returns it.
// size is the number of entries in its ledger.
func (s *state) setCurrent(machine *sharedMachine, size int64) *sharedMachine {
	machine.owner = s
	machine.close = s.Set(machine.machine)
	machine.activateDocumentIfChanged()
	s.node.certificates.loadFromState()
	s.node.onLedgerAdvanced(size, true)
	s.node.peers.refreshTask.RunWithin(peerRefreshInterval)
	return machine
}

// activateDocumentIfChanged calls [Node.activateDocument] if the machine's active federation document has changed.
func (m *sharedMachine) activateDocumentIfChanged() {
	if d := m.machine.ActiveDocument(); d != nil && d != m.reportedDocument {
		m.reportedDocument = d
		m.owner.node.activateDocument(d)
	}
}

// Apply applies commands, measures how long that takes, and activates a federation document that they adopt.
func (m *sharedMachine) Apply(cmds []fsm.Command) ([]fsm.Result, error) {
	start := time.Now()
	results, err := m.StateMachine.Apply(cmds)
	took := time.Since(start)

	m.owner.node.metrics.Apply.Observe(took.Seconds())
	if err == nil {
		m.activateDocumentIfChanged()
	}
	return results, err
}

func (m *sharedMachine) View() (*fsm.View, error) { return m.owner.View() }
func (m *sharedMachine) Close() error             { return m.close() }

// Changed returns a channel that is closed when the ledger changes.
func (s *state) Changed() <-chan struct{} { return s.node.feed.Changed() }

// Erasures lists the erasures of the entries from an index on. It fails on a read replica.
func (s *state) Erasures(from int64) ([]entry.Erasure, error) {
	machine, release, err := s.Acquire()
	if err != nil {
		return nil, err
	}
	defer release()

	voter, ok := machine.(*fsm.Stored)
	if !ok {
		return nil, memoryindex.ErrNoVoter
	}
	return voter.Erasures(from)
}

// verifyIncoming verifies a state that another voter has sent, before it is installed, and returns its applied index.
// It remembers the state's first entry for [state.losesEntries].
func (s *state) verifyIncoming(ctx context.Context, dir string, progress fsm.Progress) (applied uint64, err error) {
	applied, first, err := s.verifyCopy(ctx, dir, progress)
	if err == nil {
		s.incomingFirstIndex.Store(first)
	}
	return applied, err
}

// findDamage implements [region.Config.FindDamage].
func (s *state) findDamage(ctx context.Context, dir string) error {
	_, _, err := s.verifyCopy(ctx, dir, func(string, int64, int64) {})
	if !showsDamage(ctx, err) {
		return nil
	}
	return err
}

// showsDamage reports whether the error of a verification says anything about the data.
func showsDamage(ctx context.Context, err error) bool {
	return err != nil && ctx.Err() == nil && (!isTransient(err) || errors.Is(err, syscall.EIO))
}

// verifyCopy verifies a copy of a voter's state, and returns its applied index and its first entry.
func (s *state) verifyCopy(
	ctx context.Context, dir string, progress fsm.Progress,
) (applied uint64, first int64, _ error) {
	st, err := s.openScratch(dir)
	if err != nil {
		return 0, 0, err
	}

	cfg := s.machineConfig()
	cfg.Observer = nil
	applied, err = fsm.CheckApplied(ctx, st, cfg, progress)
	if err == nil {
		first, err = ledger.View{Reader: st}.First()
	}
	return applied, first, errors.Join(err, st.Close())
}

// openScratch opens a store that is only verified.
func (s *state) openScratch(dir string) (store.Store, error) {
	// A store logs damage as a fault of this node's disk, but the copy may come from another voter.
	options := pebblestore.Options{Series: fsm.Series(), Logger: slog.New(slog.DiscardHandler)}
	return s.node.cfg.Env.OpenStore(dir, options)
}

// losesEntries reports whether old has entries that the last verified state lacks, because its sender has pruned them.
// The old state is then set aside instead of deleted. It implements [region.Config.LosesEntries].
func (s *state) losesEntries(old fsm.ViewOpener) (bool, error) {
	return fsm.Query(old, func(v *fsm.View) (bool, error) {
		first, err1 := v.Ledger().First()
		size, err2 := v.Ledger().Size()
		return first < min(size, s.incomingFirstIndex.Load()), errors.Join(err1, err2)
	})
}

// sharedReadReplica is the counterpart of [sharedMachine] for a read replica. It reports new documents, voters, grants
// and patterns to the node.
type sharedReadReplica struct {
	ReadReplicaState
	shared *sharedMachine
}

func (m sharedReadReplica) View() (*fsm.View, error) { return m.shared.View() }
func (m sharedReadReplica) Close() error             { return m.shared.Close() }

// ApplyParsed applies entries, and then tells the node what they have changed.
func (m sharedReadReplica) ApplyParsed(parsed []*entry.Entry, entries [][]byte) error {
	accessBefore := m.AccessVersion()
	if err := m.ReadReplicaState.ApplyParsed(parsed, entries); err != nil {
		return err
	}

	n := m.shared.owner.node
	m.shared.activateDocumentIfChanged()
	if m.AccessVersion() != accessBefore || slices.ContainsFunc(parsed, changesVoters) {
		n.peers.scheduleRefresh()
	}

	n.patterns.ShareEntries(n.ctx, parsed)
	return nil
}

// changesVoters reports whether an entry may change the voters. Voters from the document have no grant, so the access
// version does not show that.
func changesVoters(e *entry.Entry) bool {
	if e.Envelope == nil || e.Outcome.Code != pci.Success {
		return false
	}

	name := e.Envelope.Payload.Action
	return name == action.RegionVoter || name == action.RegionRecover
}

// readStale calls fn with a view of the state, which may be behind the region's.
func (s *state) readStale(_ context.Context, fn func(voters.StateView) error) error {
	return fsm.WithView(s, func(v *fsm.View) error { return fn(v) })
}

// firstReceipt returns the receipt that a proof got when it was recorded, or an error if it has no entry.
func (s *state) firstReceipt(digest [32]byte) (fsm.Receipt, error) {
	return fsm.Query(s, func(v *fsm.View) (fsm.Receipt, error) { return v.Receipt(digest) })
}

// screenCalls runs [submit.Screen] on the current state, before the leader analyzes the calls. It implements
// [submit.Config.Screen].
func (s *state) screenCalls(calls []*pci.Envelope) (submit.Screening, error) {
	return fsm.Query(s, func(v *fsm.View) (submit.Screening, error) {
		return submit.Screen(v, s.node.cfg.Env.Wall(), calls)
	})
}

// sealedSize returns the number of sealed entries, or 0 if it cannot be read.
func (s *state) sealedSize() int64 {
	unsigned, err := fsm.Query(s, (*fsm.View).LastCheckpoint)
	if err != nil || unsigned == nil {
		return 0
	}
	return unsigned.Size
}

// certifiedSize returns the number of certified entries, or 0 if it cannot be read.
func (s *state) certifiedSize() int64 {
	size, _ := fsm.Query(s, (*fsm.View).CertifiedSize)
	return size
}

// recoveryCount returns how often the region was recovered from a single disk, according to this node's ledger.
func (s *state) recoveryCount() (int64, error) {
	return fsm.Query(s, func(v *fsm.View) (int64, error) { return v.Documents().Recoveries() })
}

// recoveryCountOrZero is [state.recoveryCount], or 0 if the state cannot be read.
func (s *state) recoveryCountOrZero() int64 {
	count, _ := s.recoveryCount()
	return count
}

func (s *state) recoveryState() (documents.RecoveryState, error) {
	return fsm.Query(s, func(v *fsm.View) (documents.RecoveryState, error) { return v.Documents().Recovery() })
}

// isOperatorsOnly reports whether the region was recovered and has not been reopened yet. It implements
// [api.Config.OperatorsOnly].
func (s *state) isOperatorsOnly() (bool, error) {
	recovered, err := s.recoveryState()
	return recovered.OperatorsOnly, toAPIError(err)
}
