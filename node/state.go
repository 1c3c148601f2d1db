package node

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/consensus/readindex"
	"github.com/bizra/bizra/consensus/readreplica"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/storage/memoryindex"
)

// state opens the node's state machine and has the current one.
type state struct {
	readindex.Current[readableMachine]
	node          *Node
	incomingFirst atomic.Int64 // first entry of the state that was verified last
}

// sharedMachine is a state machine that others read through [state]. It reports new documents to the node.
type sharedMachine struct {
	region.StateMachine // nil on a member
	machine             readableMachine
	owner               *state
	close               func() error // waits for active reads
	// reported is the last document passed to adoptDocument; owned by the goroutine that applies.
	reported *federation.Document
}

type readableMachine interface {
	readindex.Machine
	ActiveDocument() *federation.Document
	ProveCertified(sessionID string) (*entry.SessionProof, error)
}

// open opens a voter's state and makes it the current one.
func (s *state) open(dir string) (*sharedMachine, error) {
	// A receipt relies on Raft's log, so the apply goroutine need not wait for the store.
	options := s.storeOptions(pebblestore.BusyMemTableBytes)
	options.WriteBehind = true

	st, err := s.node.cfg.Env.OpenStore(dir, options)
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

func (s *state) machineConfig() fsm.Config {
	n := s.node
	return fsm.Config{
		Region:        n.dataDir.Identity.Region,
		Own:           n.Document(),
		Observer:      n.metrics.NewLayerTimer(),
		StateVersions: n.cfg.StateVersions,
		Archive:       backup.Dir(n.cfg.archiveFolder()).Archive(),
	}
}

// setCurrent makes o the current machine and updates the node from it. size is the number of entries in its ledger.
func (s *state) setCurrent(o *sharedMachine, size int64) *sharedMachine {
	o.owner = s
	o.close = s.Set(o.machine)
	o.reportDocument()
	s.node.certificates.restoreCertificate()
	s.node.onAdvance(size, true)
	s.node.peers.refreshTask.RunWithin(peersInterval)
	return o
}

// reportDocument calls adoptDocument if the document in force has changed.
func (o *sharedMachine) reportDocument() {
	if d := o.machine.ActiveDocument(); d != nil && d != o.reported {
		o.reported = d
		o.owner.node.adoptDocument(d)
	}
}

func (o *sharedMachine) Apply(cmds []fsm.Command) ([]fsm.Result, error) {
	start := time.Now()
	results, err := o.StateMachine.Apply(cmds)
	o.owner.node.metrics.Apply.Observe(time.Since(start).Seconds())
	if err == nil {
		o.reportDocument()
	}
	return results, err
}

func (o *sharedMachine) View() (*fsm.View, error) { return o.owner.View() }
func (o *sharedMachine) Close() error             { return o.close() }

// Changed returns a channel that is closed when the ledger changes.
func (s *state) Changed() <-chan struct{} { return s.node.feed.Changed() }

// Erasures lists the erasures of the entries from an index on. It fails on a node that is no voter.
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

// verify checks a state that another voter has sent, before it is installed.
func (s *state) verify(ctx context.Context, dir string, progress fsm.Progress) (applied uint64, err error) {
	st, err := s.node.cfg.Env.OpenStore(dir, pebblestore.Options{Series: fsm.Series(), Logger: s.node.log})
	if err != nil {
		return 0, err
	}
	cfg := s.machineConfig()
	cfg.Observer = nil
	applied, err = fsm.CheckApplied(ctx, st, cfg, progress)
	if err != nil {
		return 0, errors.Join(err, st.Close())
	}

	first, err := ledger.View{Reader: st}.First()
	s.incomingFirst.Store(first)
	return applied, errors.Join(err, st.Close())
}

// losesEntries reports whether the verified state lacks entries of the old one.
func (s *state) losesEntries(old fsm.ViewOpener) (bool, error) {
	return fsm.Query(old, func(v *fsm.View) (bool, error) {
		first, err1 := v.Ledger().First()
		size, err2 := v.Ledger().Size()
		return first < min(size, s.incomingFirst.Load()), errors.Join(err1, err2)
	})
}

// sharedReadReplica is a read replica's state whose views are counted. It reports new documents, voters, grants and
// patterns to the node.
type sharedReadReplica struct {
	ReadReplicaState
	shared *sharedMachine
}

func (m sharedReadReplica) View() (*fsm.View, error) { return m.shared.View() }
func (m sharedReadReplica) Close() error             { return m.shared.Close() }

func (m sharedReadReplica) ApplyParsed(parsed []*entry.Entry, entries [][]byte) error {
	accessBefore := m.AccessVersion()
	if err := m.ReadReplicaState.ApplyParsed(parsed, entries); err != nil {
		return err
	}

	n := m.shared.owner.node
	m.shared.reportDocument()
	if m.AccessVersion() != accessBefore || slices.ContainsFunc(parsed, changesVoters) {
		n.peers.schedulePeerRefresh()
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

func (s *state) readStale(_ context.Context, fn func(voters.StateView) error) error {
	return fsm.WithView(s, func(v *fsm.View) error { return fn(v) })
}

func (s *state) firstReceipt(digest [32]byte) (fsm.Receipt, error) {
	return fsm.Query(s, func(v *fsm.View) (fsm.Receipt, error) { return v.Receipt(digest) })
}

// screen implements submit.Config.Screen.
func (s *state) screen(calls []*pci.Envelope) (submit.Screening, error) {
	return fsm.Query(s, func(v *fsm.View) (submit.Screening, error) {
		return submit.Screen(v, s.node.cfg.Env.Wall(), calls)
	})
}

// sealedSize returns the number of sealed entries, or 0 if it cannot be read.
func (s *state) sealedSize() int64 {
	seal, err := fsm.Query(s, (*fsm.View).LastSeal)
	if err != nil || seal == nil {
		return 0
	}
	return seal.Size
}

// certifiedSize returns the number of certified entries, or 0 if it cannot be read.
func (s *state) certifiedSize() int64 {
	size, _ := fsm.Query(s, (*fsm.View).CertifiedSize)
	return size
}

// readRecoveries returns how often the region continued from one disk, according to this node's ledger.
func (s *state) readRecoveries() (int64, error) {
	return fsm.Query(s, func(v *fsm.View) (int64, error) { return v.Documents().Recoveries() })
}

// recoveries is readRecoveries, or 0 without a ledger.
func (s *state) recoveries() int64 {
	times, _ := s.readRecoveries()
	return times
}

func (s *state) recoveryState() (documents.RecoveryState, error) {
	return fsm.Query(s, func(v *fsm.View) (documents.RecoveryState, error) { return v.Documents().Recovery() })
}

// operatorsOnly implements [api.Config.OperatorsOnly].
func (s *state) operatorsOnly() (bool, error) {
	recovered, err := s.recoveryState()
	return recovered.OperatorsOnly, apiError(err)
}
