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
	// Erasures returns the erasures in the ledger, starting at the entry with index from.
	Erasures(from int64) ([]entry.Erasure, error)
	// View opens a consistent view of the state.
	View() (*fsm.View, error)
	Close() error
}

// errStopped is the result for Raft entries that this stopped replica did not apply.
var errStopped = fmt.Errorf("not applied: %w", ErrFailed)

// replica adapts the state machine to raft.BatchingFSM.
//
// Raft calls ApplyBatch, Snapshot and Restore from one goroutine. Restore replaces the state machine, and locks mu for
// writing. Everything that only uses the state machine locks it for reading.
type replica struct {
	openState       func() (StateMachine, error)
	snapshots       *snapshotStore
	alignLog        func(p *snapshotPointer) error
	applyTimeout    time.Duration                     // for one call of Apply
	fail            func(error)                       // stops the region
	failure         func() error                      // returns the error that stopped the region, or nil
	onConfiguration func(raft.Configuration)          // called with each committed configuration
	onApplied       func(index uint64, r *fsm.Result) // called with each result, in order
	// onOpened is called with a newly opened state, and addAttachmentsTo with the directory of a new copy.
	onOpened         func(StateMachine) error
	addAttachmentsTo func(dir string) error
	// setAsideOldState is called with the state that a received snapshot is about to replace.
	setAsideOldState func(StateMachine) error
	// storeAttachments stores the attachments of an applied Raft entry, and syncAttachments makes them durable.
	storeAttachments func(log *raft.Log, receipts []fsm.Receipt) error
	syncAttachments  func() error

	applyMu sync.Mutex // held while the state may have entries whose attachments are not stored yet

	mu    sync.RWMutex
	state StateMachine // nil while it is being replaced and after it is closed

	// proposals holds the decoded proofs of the commands that this node has proposed and that are still in flight. The
	// key is the address of the command's first byte. Commands that were read from the log or received from another
	// leader have other addresses.
	proposals sync.Map      // *byte to *proposal
	decoder   *proofDecoder // for the commands of other leaders

	appliedIndex    atomic.Uint64               // Raft index of the last applied command
	appliedPosition atomic.Pointer[LogPosition] // the same with its term; nil before the state is open
	ledgerSize      atomic.Int64                // number of ledger entries
}

var _ raft.BatchingFSM = (*replica)(nil)

// loadState opens the state machine, at startup or after a snapshot has replaced it. The caller must hold mu for
// writing.
func (r *replica) loadState() error {
	// Keep readers of attachments waiting until onOpened has imported those of a received snapshot.
	r.applyMu.Lock()
	defer r.applyMu.Unlock()

	state, err := r.openState()
	if err != nil {
		return fmt.Errorf("open the state: %w", err)
	}
	r.state = state

	// The progress counts only once the attachments are imported, which can take minutes, or fail.
	if err := r.onOpened(state); err != nil {
		return err
	}
	r.publishProgress()
	return nil
}

// publishProgress copies the state machine's applied index and ledger size to the fields that other goroutines read
// without a lock. The caller must hold mu.
func (r *replica) publishProgress() {
	index, term := r.state.AppliedIndex()
	r.appliedIndex.Store(index)
	r.appliedPosition.Store(&LogPosition{Term: term, Index: index})
	r.ledgerSize.Store(r.state.Size())
}

// ApplyBatch implements raft.BatchingFSM. The response to a command is its *fsm.Result. If the batch could not be
// applied, every response is the error.
func (r *replica) ApplyBatch(logs []*raft.Log) []any {
	responses := make([]any, len(logs))
	commands := slices.DeleteFunc(slices.Clone(logs), func(log *raft.Log) bool { return log.Type != raft.LogCommand })

	results, err := r.applyCommands(commands)
	if err != nil {
		for i := range responses {
			responses[i] = err
		}
		return responses
	}

	next := 0
	for i, log := range logs {
		if log.Type != raft.LogCommand {
			// Raft passes only commands and configurations. A configuration always decodes, because it comes from this
			// node or has passed sanitizeAppendEntries.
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

// decodeAhead starts decoding the commands that another node has proposed, so that they are ready when they commit. It
// does not block.
func (r *replica) decodeAhead(logs []*raft.Log) {
	for _, log := range logs {
		if r.findProposal(log.Data) == nil {
			r.decoder.enqueue(log, r.appliedIndex.Load())
		}
	}
}

// takeDecodedProofs returns the proofs of a command that is about to be applied, if they were decoded in advance, and
// otherwise nil. If this node proposed the command, it also records the time for [Region.AppliedFrom].
func (r *replica) takeDecodedProofs(log *raft.Log) []*pci.Envelope {
	p := r.findProposal(log.Data)
	if p == nil {
		return r.decoder.take(log.Index)
	}
	p.applyStart.Store(time.Now().UnixNano())
	return p.decoded
}

// proposal is an in-flight command that this node has proposed.
type proposal struct {
	decoded    []*pci.Envelope
	applyStart atomic.Int64 // when this node began to apply it, in Unix nanoseconds; 0 before
}

// findProposal returns the in-flight proposal of a command, or nil if this node did not propose it. It identifies the
// command by the address of its bytes, not by its content: Raft passes a local proposal's slice on without copying it.
func (r *replica) findProposal(command []byte) *proposal {
	if len(command) == 0 {
		return nil
	}
	found, _ := r.proposals.Load(&command[0])
	p, _ := found.(*proposal)
	return p
}

// applyCommands applies commands in chunks of applyCommandsMax, and returns one result for each. It returns errStopped
// if the replica has stopped, or stops now.
func (r *replica) applyCommands(commands []*raft.Log) ([]fsm.Result, error) {
	if r.failure() != nil {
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
	for chunk := range slices.Chunk(commands, applyCommandsMax) {
		chunkResults, err := r.applyOrStop(chunk)
		if err != nil {
			return nil, err
		}
		results = append(results, chunkResults...)
	}

	return results, nil
}

// applyOrStop applies commands, and stops the replica if they fail or exceed the timeout. The caller must hold mu.
func (r *replica) applyOrStop(logs []*raft.Log) ([]fsm.Result, error) {
	r.applyMu.Lock()
	defer r.applyMu.Unlock()

	stop := startWatchdog(r.applyTimeout, func() { r.fail(fmt.Errorf("apply: %w for %v", errStalled, r.applyTimeout)) })
	defer stop()

	results, err := r.applyWithAttachments(logs)
	if err != nil {
		// Stop acknowledging, because the store no longer matches the log.
		r.fail(fmt.Errorf("apply Raft entries %d to %d: %w", logs[0].Index, logs[len(logs)-1].Index, err))
		return nil, errStopped
	}
	return results, nil
}

// applyWithAttachments applies commands to the state machine, and then stores their attachments. The caller must hold
// mu and applyMu.
func (r *replica) applyWithAttachments(logs []*raft.Log) ([]fsm.Result, error) {
	commands := make([]fsm.Command, len(logs))
	for i, log := range logs {
		commands[i] = fsm.Command{Index: log.Index, Term: log.Term, Data: log.Data, Decoded: r.takeDecodedProofs(log)}
	}

	results, err := r.state.Apply(commands)
	if err != nil {
		return nil, err
	}
	if len(results) != len(commands) {
		return nil, fmt.Errorf("the state machine returned %d results for %d commands", len(results), len(commands))
	}

	for i, log := range logs {
		// The state already had a skipped command. Its attachments were restored at startup, or came with a snapshot.
		if len(log.Extensions) == 0 || results[i].Skipped {
			continue
		}
		if err := r.storeAttachments(log, results[i].Receipts); err != nil {
			return nil, err
		}
	}

	r.publishProgress()
	return results, nil
}

// awaitApply waits for the apply that is in progress, so that the attachments of every ledger entry that the caller has
// seen are stored. An entry is visible in the state slightly earlier. It returns a Raft index that covers those
// entries, and the replica's failure, if any.
func (r *replica) awaitApply() (applied uint64, err error) {
	r.applyMu.Lock()
	defer r.applyMu.Unlock()
	return r.appliedIndex.Load(), r.failure()
}

// applyCommandsMax limits the commands in one call of StateMachine.Apply, which share one write to the store. Even with
// the most expensive proofs, the call must take much less than applyTimeout.
const applyCommandsMax = 8

// applyTimeout is how long one call of StateMachine.Apply may take before the replica stops. The largest market epoch
// must take much less, even on a slow and busy machine, because every voter would replay it after each restart.
const applyTimeout = 3 * time.Minute

func (r *replica) Apply(log *raft.Log) any { return r.ApplyBatch([]*raft.Log{log})[0] }

// Snapshot implements raft.FSM. It captures only the applied index, because a snapshot is a pointer to the state on
// disk (docs/design/reasons.md#a-raft-snapshot-is-a-pointer).
func (r *replica) Snapshot() (raft.FSMSnapshot, error) {
	if r.failure() != nil {
		return nil, errStopped
	}
	index := r.appliedIndex.Load()
	if index == 0 {
		return nil, raft.ErrNothingNewToSnapshot
	}
	return &replicaSnapshot{r, index}, nil
}

// replicaSnapshot is a raft.FSMSnapshot of the state at an applied index.
type replicaSnapshot struct {
	replica *replica
	applied uint64
}

// Persist implements raft.FSMSnapshot. It copies nothing. It syncs the state and its attachments, and then writes the
// snapshot pointer, which records the Raft index that the state on disk has reached.
func (s *replicaSnapshot) Persist(to raft.SnapshotSink) error {
	sink, ok := to.(*snapshotSink)
	if !ok {
		return fmt.Errorf("persist into a %T", to)
	}

	// withState excludes Restore, which also writes the pointer.
	return s.replica.withState(func(state StateMachine) error {
		// A received snapshot may have been installed since Raft called Snapshot. The pointer must not move back to an
		// index before the gap that this left in the log.
		if p := sink.store.latest(); p != nil && p.Index > sink.pointer.Index {
			return fmt.Errorf("a newer snapshot was received: new index %d, current index %d",
				p.Index, sink.pointer.Index)
		}

		// After the snapshot, the Raft log's copies of the attachments are overwritten, so the stored ones must be
		// durable first.
		if err := s.replica.syncAttachments(); err != nil {
			return fmt.Errorf("sync attachments to disk: %w", err)
		}
		return sink.persist(s.applied, state.Sync)
	})
}

func (*replicaSnapshot) Release() {}

// withState calls fn with the state machine, which cannot be replaced or closed during the call. It returns ErrClosed
// if there is none.
func (r *replica) withState(fn func(StateMachine) error) error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.state == nil {
		return ErrClosed
	}
	return fn(r.state)
}

// copyState writes a copy of the state and its attachments into a new directory, to be sent as a snapshot. The copy has
// applied at least the returned index.
func (r *replica) copyState(dir string) (applied uint64, err error) {
	err = r.withState(func(state StateMachine) error {
		applied = r.appliedIndex.Load()
		if err := state.Checkpoint(dir); err != nil {
			return err
		}

		// The receiver skips the commands that the copy has, so their attachments must be in it too. Wait until a
		// concurrent apply has stored them.
		if _, err := r.awaitApply(); err != nil {
			return err
		}
		return r.addAttachmentsTo(dir)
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
	if err := r.installSnapshot(incoming.id); err != nil {
		r.fail(fmt.Errorf("install snapshot %s: %w", incoming.id, err))
		return errors.Join(errStopped, err)
	}
	return nil
}

// installSnapshot replaces the state machine with the received snapshot that has this ID, and aligns the log with it.
// See snapshot_swap.go for the steps.
func (r *replica) installSnapshot(id string) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.state == nil {
		return ErrClosed
	}
	if err := r.setAsideOldState(r.state); err != nil {
		return fmt.Errorf("set the old state aside: %w", err)
	}
	if err := r.state.Close(); err != nil {
		return fmt.Errorf("close the state: %w", err)
	}

	r.state = nil
	if err := r.snapshots.swapState(id); err != nil {
		return err
	}
	if err := r.loadState(); err != nil {
		return err
	}

	p := r.snapshots.latest()

	// Raft continues after the snapshot's index, so an older state would miss commands.
	if index := r.appliedIndex.Load(); index < p.Applied {
		return fmt.Errorf("%w: state at %d, snapshot at %d", errBehindSnapshot, index, p.Applied)
	}

	r.onConfiguration(p.Configuration)
	return r.alignLog(p)
}

// close closes the state machine, once its users have finished. It may be called more than once.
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
