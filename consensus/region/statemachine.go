package region

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
)

// StateMachine is a state machine with its store, such as [fsm.Stored].
type StateMachine interface {
	// Apply applies commands in order and skips those that the state already has. After an error, this replica must
	// stop.
	Apply(cmds []fsm.Command) ([]fsm.Result, error)
	// AppliedIndex returns the index and the term of the last applied command.
	AppliedIndex() (index, term uint64)
	// Size returns the number of entries in the ledger.
	Size() int64
	// Sync makes all applied commands durable.
	Sync() error
	// Checkpoint writes a durable copy of the state into a new directory, without subdirectories.
	Checkpoint(dir string) error
	// Erasures lists what operators erased with the ledger entries from an index on.
	Erasures(from int64) ([]entry.Erasure, error)
	// View opens a consistent view of the state.
	View() (*fsm.View, error)
	Close() error
}

// errStopped is the result for Raft entries that this stopped replica did not apply.
var errStopped = fmt.Errorf("not applied: %w", ErrFailed)

// replica connects Raft to the state machine.
//
// Raft calls ApplyBatch, Snapshot and Restore from one goroutine. Only Restore replaces the machine, and locks mu for
// writing. All others lock it for reading.
type replica struct {
	open            func() (StateMachine, error)
	snapshots       *snapshots
	align           func(p *pointer) error
	limit           time.Duration // for one call of Apply
	fail            func(error)
	failed          func() error
	onConfiguration func(raft.Configuration)          // called with each committed configuration
	onApplied       func(index uint64, r *fsm.Result) // called with each result, in order
	// onOpened is called with a newly opened state, and onCopied with the directory of a new copy.
	onOpened func(StateMachine) error
	onCopied func(dir string) error
	// onReplacing is called with the state that a received snapshot is about to replace.
	onReplacing func(StateMachine) error
	// applyTexts stores the attachments of an applied Raft entry, and syncTexts makes them durable.
	applyTexts func(log *raft.Log, receipts []fsm.Receipt) error
	syncTexts  func() error

	applying sync.Mutex // held while the state may have entries whose attachments are not stored

	mu    sync.RWMutex
	state StateMachine // nil while it is being replaced and after it is closed

	// decoded has the decoded proofs of commands that this node has proposed and not applied yet. The key is the
	// address of the command's first byte. Commands from the log or from another leader have other addresses.
	decoded sync.Map // *byte to *proposal
	decoder *decoder // for the commands of other leaders

	index   atomic.Uint64               // last command applied
	applied atomic.Pointer[LogPosition] // the same with its term; nil before the state is open
	size    atomic.Int64                // entries of the ledger
}

var _ raft.BatchingFSM = (*replica)(nil)

func (r *replica) start() error {
	r.applying.Lock() // onOpened takes the attachments of a received snapshot
	defer r.applying.Unlock()

	state, err := r.open()
	if err != nil {
		return fmt.Errorf("open the state: %w", err)
	}
	r.state = state
	r.note()
	return r.onOpened(state)
}

func (r *replica) note() {
	index, term := r.state.AppliedIndex()
	r.index.Store(index)
	r.applied.Store(&LogPosition{Term: term, Index: index})
	r.size.Store(r.state.Size())
}

// ApplyBatch implements raft.BatchingFSM. Each response is a *fsm.Result, or an error where nothing was applied.
func (r *replica) ApplyBatch(logs []*raft.Log) []any {
	responses := make([]any, len(logs))
	commands := slices.DeleteFunc(slices.Clone(logs), func(log *raft.Log) bool { return log.Type != raft.LogCommand })

	results, err := r.apply(commands)
	if err != nil {
		for i := range responses {
			responses[i] = err
		}
		return responses
	}

	next := 0
	for i, log := range logs {
		if log.Type != raft.LogCommand {
			// The configuration comes from this node or was checked in check.go.
			if c, err := decodeConfiguration(log.Data); err == nil {
				r.onConfiguration(c)
			}
			continue
		}
		responses[i] = &results[next]
		r.onApplied(log.Index, &results[next])
		next++
	}

	return responses
}

// decodeAhead begins to decode the stored commands that another node has proposed.
func (r *replica) decodeAhead(logs []*raft.Log) {
	for _, log := range logs {
		if r.proposed(log.Data) == nil {
			r.decoder.offer(log, r.index.Load())
		}
	}
}

// decodedOf returns the decoded proofs of a command, or nil.
func (r *replica) decodedOf(log *raft.Log) []*pci.Envelope {
	p := r.proposed(log.Data)
	if p == nil {
		return r.decoder.take(log.Index)
	}
	p.applied.Store(time.Now().UnixNano())
	return p.decoded
}

type proposal struct {
	decoded []*pci.Envelope
	applied atomic.Int64 // when this node began to apply it, in Unix nanoseconds; 0 before
}

func (r *replica) proposed(command []byte) *proposal {
	if len(command) == 0 {
		return nil
	}
	found, _ := r.decoded.Load(&command[0])
	p, _ := found.(*proposal)
	return p
}

func (r *replica) apply(commands []*raft.Log) ([]fsm.Result, error) {
	if r.failed() != nil {
		return nil, errStopped
	}
	if len(commands) == 0 {
		return nil, nil
	}

	r.mu.RLock()
	defer r.mu.RUnlock()

	if r.state == nil {
		return nil, errStopped
	}

	results := make([]fsm.Result, 0, len(commands))
	for part := range slices.Chunk(commands, applyCommandsMax) {
		done, err := r.applyOrStop(part)
		if err != nil {
			return nil, err
		}
		results = append(results, done...)
	}

	return results, nil
}

// applyOrStop stops the replica if the commands fail or take too long. The caller must hold mu.
func (r *replica) applyOrStop(logs []*raft.Log) ([]fsm.Result, error) {
	r.applying.Lock()
	defer r.applying.Unlock()

	stop := startWatchdog(r.limit, func() { r.fail(fmt.Errorf("apply: %w for %v", errStalled, r.limit)) })
	defer stop()

	results, err := r.applyWithTexts(logs)
	if err != nil {
		// Stop acknowledging, because the store no longer matches the log.
		r.fail(fmt.Errorf("apply Raft entries %d to %d: %w", logs[0].Index, logs[len(logs)-1].Index, err))
		return nil, errStopped
	}
	return results, nil
}

func (r *replica) applyWithTexts(logs []*raft.Log) ([]fsm.Result, error) {
	commands := make([]fsm.Command, len(logs))
	for i, log := range logs {
		commands[i] = fsm.Command{Index: log.Index, Term: log.Term, Data: log.Data, Decoded: r.decodedOf(log)}
	}

	results, err := r.state.Apply(commands)
	if err != nil {
		return nil, err
	}
	if len(results) != len(commands) {
		return nil, fmt.Errorf("the state machine returned %d results for %d commands", len(results), len(commands))
	}

	for i, log := range logs {
		// The attachments of a skipped command were restored at the start, or came with a snapshot.
		if len(log.Extensions) == 0 || results[i].Skipped {
			continue
		}
		if err := r.applyTexts(log, results[i].Receipts); err != nil {
			return nil, err
		}
	}

	r.note()
	return results, nil
}

// awaitApply waits until every ledger entry that the caller has seen has its attachments. It returns a Raft index that
// covers these entries.
func (r *replica) awaitApply() (applied uint64, err error) {
	r.applying.Lock()
	defer r.applying.Unlock()
	return r.index.Load(), r.failed()
}

// applyCommandsMax is the number of commands in one call of Apply. They share a write of the store. Even with the
// most expensive proofs, the call must take much less than applyLimit.
const applyCommandsMax = 8

// applyLimit is the longest time for one call of Apply, after which the replica stops. The largest market epoch must
// take much less on a slow and busy machine, because every voter would repeat it after each start.
const applyLimit = 3 * time.Minute

func (r *replica) Apply(log *raft.Log) any { return r.ApplyBatch([]*raft.Log{log})[0] }

// Snapshot implements raft.FSM. It only stores the applied index.
func (r *replica) Snapshot() (raft.FSMSnapshot, error) {
	if r.failed() != nil {
		return nil, errStopped
	}
	index := r.index.Load()
	if index == 0 {
		return nil, raft.ErrNothingNewToSnapshot
	}
	return &replicaSnapshot{r, index}, nil
}

type replicaSnapshot struct {
	replica *replica
	applied uint64
}

func (s *replicaSnapshot) Persist(to raft.SnapshotSink) error {
	sink, ok := to.(*sink)
	if !ok {
		return fmt.Errorf("persist into a %T", to)
	}

	// use blocks Restore, which changes the pointer too.
	return s.replica.use(func(state StateMachine) error {
		if p := sink.store.newest(); p != nil && p.Index > sink.pointer.Index {
			return fmt.Errorf("a newer snapshot was received: new index %d, current index %d",
				p.Index, sink.pointer.Index)
		}
		if err := s.replica.syncTexts(); err != nil {
			return fmt.Errorf("sync attachments to disk: %w", err)
		}
		return sink.persist(s.applied, state.Sync)
	})
}

func (*replicaSnapshot) Release() {}

func (r *replica) use(fn func(StateMachine) error) error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.state == nil {
		return ErrClosed
	}
	return fn(r.state)
}

func (r *replica) checkpoint(dir string) (applied uint64, err error) {
	err = r.use(func(state StateMachine) error {
		applied = r.index.Load()
		if err := state.Checkpoint(dir); err != nil {
			return err
		}

		// The receiver skips the commands that the copy has, so their attachments must be in it too.
		if _, err := r.awaitApply(); err != nil {
			return err
		}
		return r.onCopied(dir)
	})
	return applied, err
}

// Restore implements raft.FSM. It installs a received snapshot. If that is interrupted, the replica stops, and the
// next start completes or undoes it.
func (r *replica) Restore(source io.ReadCloser) error {
	if w, ok := source.(raft.ReadCloserWrapper); ok {
		source = w.WrappedReadCloser()
	}

	incoming, ok := source.(*incomingSnapshot)
	if !ok {
		return fmt.Errorf("restore from a %T: only received snapshots can be restored", source)
	}
	if err := r.restore(incoming.id); err != nil {
		r.fail(fmt.Errorf("install snapshot %s: %w", incoming.id, err))
		return errors.Join(errStopped, err)
	}
	return nil
}

func (r *replica) restore(id string) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.state == nil {
		return ErrClosed
	}
	if err := r.onReplacing(r.state); err != nil {
		return fmt.Errorf("set the old state aside: %w", err)
	}
	if err := r.state.Close(); err != nil {
		return fmt.Errorf("close the state: %w", err)
	}

	r.state = nil
	if err := r.snapshots.swap(id); err != nil {
		return err
	}
	if err := r.start(); err != nil {
		return err
	}

	p := r.snapshots.newest()
	if index := r.index.Load(); index < p.Applied {
		return fmt.Errorf("%w: state at %d, snapshot at %d", errBehindSnapshot, index, p.Applied)
	}

	r.onConfiguration(p.Configuration)
	return r.align(p)
}

func (r *replica) close() error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.state == nil {
		return nil
	}

	err := r.state.Close()
	r.state = nil
	if err != nil {
		return fmt.Errorf("close the state: %w", err)
	}
	return nil
}
