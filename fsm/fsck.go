package fsm

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/prefixtree"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
)

// replayBatchBytesMax limits the bytes of entries that are replayed in one commit.
const replayBatchBytesMax = 1 << 20

// Rederived is the result of [Rederive].
type Rederived struct {
	From        int64 // first entry that was replayed; Entries if none was
	Entries     int64
	Sessions    int64
	Agents      int64
	Checkpoints int64    // number of checkpoints that were compared
	Root        [32]byte // of the ledger
	State       [32]byte // commitment
}

// Rederive replays all entries of the ledger in st into the empty store scratch. It compares every outcome, every
// checkpoint, and finally every record that the entries determine. It does not change st. The error describes the first
// difference.
//
// If scratch contains an imported snapshot, the replay starts there. A pruned ledger cannot be replayed without one.
func Rederive(ctx context.Context, st, scratch store.Store, cfg Config, progress Progress) (_ Rederived, err error) {
	disk, err := Open(st, cfg)
	if err != nil {
		return Rederived{}, err
	}
	defer func() { err = errors.Join(err, disk.Close()) }()

	return Query(disk, func(v *View) (Rederived, error) {
		// Entries reference federation documents by digest. Take their content from the store that is being checked.
		var readErr error
		cfg.Document = func(digest [32]byte) ([]byte, bool) {
			b, err := documents.LoadText(v.snap, digest)
			if err != nil && !errors.Is(err, ErrNotFound) {
				readErr = fmt.Errorf("read federation document %x: %w", digest, err)
			}
			return b, err == nil
		}
		replayer, err := Open(scratch, cfg)
		if err != nil {
			return Rederived{}, err
		}

		result, err := disk.replayAndCompare(ctx, v, replayer, progress)

		// The replay takes a document that cannot be read for a missing one, or does without it.
		return result, errors.Join(cmp.Or(readErr, err), replayer.Close())
	})
}

// replayAndCompare implements [Rederive]. m and view are the machine and view of the stored state. It replays their
// entries into replayer, and then compares the two states.
func (m *Machine) replayAndCompare(
	ctx context.Context, view *View, replayer *Machine, progress Progress,
) (Rederived, error) {
	// The transaction with the updated commitment is never committed, so the disk does not change.
	state, err1 := m.updateCommitment()
	root, err2 := m.log.Root()
	first, err3 := view.Ledger().First()
	result := Rederived{From: replayer.Size(), Entries: m.Size(), Root: root, State: state}
	if err := errors.Join(err1, err2, err3, result.countSessionsAndAgents(ctx, view)); err != nil {
		return result, err
	}

	// The next entry that replayer needs is pruned. Report that nothing was replayed.
	if result.From < first {
		result.From = result.Entries
		return result, nil
	}

	if err := result.replayWithCheckpoints(ctx, view, replayer, progress); err != nil {
		return result, err
	}
	want, err := replayer.StateRoot()
	if err != nil {
		return result, err
	}

	progress("compare", 0, 1)
	defer progress("compare", 1, 1)
	if err := m.compareWithReplayed(ctx, view, replayer.st, result.From > 0); err != nil {
		return result, err
	}
	if state != want {
		return result, fmt.Errorf("%w: the state commitment on disk is %x, but the entries produce %x",
			ErrDiverged, state, want)
	}
	return result, nil
}

// replayWithCheckpoints replays the entries of disk that replayer lacks. It stops at each stored checkpoint to compare
// it with the one that replayer computes, and counts it in r.Checkpoints.
func (r *Rederived) replayWithCheckpoints(ctx context.Context, disk *View, replayer *Machine, progress Progress) error {
	first, err := disk.CheckpointCovering(replayer.Size())
	if err != nil {
		return err
	}

	for number := first; number < disk.meta.CheckpointCount; number++ {
		s, err := disk.NextCheckpoint(number)
		if err != nil {
			return err
		}

		// Checkpoint numbers have gaps, because a voter discards checkpoints that a later certified one covers.
		number = s.Number
		if s.Size < replayer.Size() || s.Size > r.Entries {
			return fmt.Errorf("checkpoint %d covers %d entries: must be between %d and %d",
				number, s.Size, replayer.Size(), r.Entries)
		}

		if err := replayUpTo(ctx, disk.Ledger(), replayer, s.Size, r.Entries, progress); err != nil {
			return err
		}
		if err := replayer.ApplyCheckpoint(s); err != nil {
			return err
		}
		r.Checkpoints++
	}

	return replayUpTo(ctx, disk.Ledger(), replayer, r.Entries, r.Entries, progress)
}

// compareWithReplayed compares the machine's records with those that a replay produced. If either store started from a
// snapshot or was pruned, it lacks old records. Only those since the horizon must then be equal.
func (m *Machine) compareWithReplayed(
	ctx context.Context, v *View, replayedStore store.Reader, fromSnapshot bool,
) error {
	firstCheckpoint, err := v.FirstCheckpoint()
	if err != nil {
		return err
	}

	// A store that still has checkpoint 0 was neither imported nor pruned.
	if !fromSnapshot && firstCheckpoint == 0 {
		return compareStores(ctx, v.snap, replayedStore, m.txn, replayedStore)
	}
	return compareStores(ctx, v.snap, replayedStore, horizonFilter{m.txn, m}, horizonFilter{replayedStore, m})
}

// horizonFilter is a [store.Getter] that hides what lies before a machine's horizon, and which execution can therefore
// no longer read. It also hides checkpoints, which [Rederived.replayWithCheckpoints] has already compared.
type horizonFilter struct {
	store.Getter
	machine *Machine
}

// Get returns the record under key, or [ErrNotFound] if it belongs to an entry before the horizon. Two correct stores
// may differ in such records, so a comparison must not see them. It also hides checkpoints, which are compared
// separately.
func (f horizonFilter) Get(key []byte) ([]byte, error) {
	horizon := f.machine.head.History.Horizon
	value, err := f.Getter.Get(key)

	switch key[0] {
	case keyCheckpoint:
		return nil, ErrNotFound
	case keySession, keyStep, keyEpoch:
		if index, parseErr := kv.ParseIndex(value); parseErr == nil && index < horizon {
			return nil, ErrNotFound
		}
	case keyRecord:
		// A snapshot has only the latest record of each unexpired session, so hide the others.
		if index, _ := kv.ParseIndex(key[1:]); !f.machine.activity.isActive(index) {
			return nil, ErrNotFound
		}
	case keyRow:
		if index, _ := kv.ParseIndex(key[1:]); index < horizon {
			return nil, ErrNotFound
		}

		// A row summarizes an entry, and links it to earlier entries of its session. A snapshot import does not restore
		// links that point before the horizon, so make all such links equal.
		if r, parseErr := parseRow(value); parseErr == nil {
			r.previous = max(r.previous, horizon-1)
			r.parent = max(r.parent, horizon-1)
			return r.appendTo(nil), nil
		}
	}
	return value, err
}

// countSessionsAndAgents sets r.Sessions to the number of unexpired sessions, and r.Agents to the number of agents. A
// session expires when its latest entry falls behind the horizon.
func (r *Rederived) countSessionsAndAgents(ctx context.Context, v *View) error {
	countSession := func(_, value []byte) error {
		index, err := kv.ParseIndex(value)
		if index >= v.Horizon() {
			r.Sessions++
		}
		return err
	}

	agents, err := v.Registry().CountAgents(ctx)
	r.Agents = agents
	return errors.Join(err, kv.ScanTable(ctx, v.snap, keySession, countSession))
}

// replayUpTo applies entries from source to m in batches, until m has to entries. total is only for progress reports.
func replayUpTo(ctx context.Context, source ledger.View, m *Machine, to, total int64, progress Progress) error {
	for m.Size() < to {
		entries, err := source.Entries(m.Size(), to, replayBatchBytesMax)
		if err == nil && len(entries) == 0 {
			err = fmt.Errorf("cannot read entry %d", m.Size())
		}
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		if err := m.ApplyEntries(entries); err != nil {
			return err
		}
		progress("re-execute", m.Size(), total)
	}
	return nil
}

// compareStores returns [ErrDiverged] for the first difference between a stored state and a replayed one, among the
// records that the ledger's entries determine. It scans the keys of disk and replayedStore, but reads their values from
// got and want. The caller can thus hide records, and include uncommitted updates of the prefix tree, the Merkle tree
// over the state.
func compareStores(ctx context.Context, disk, replayedStore store.Reader, got, want store.Getter) error {
	compareRecord := func(key, _ []byte) error {
		stored, storedErr := got.Get(key)
		replayed, replayedErr := want.Get(key)
		missingOnDisk := errors.Is(storedErr, ErrNotFound)
		missingInReplay := errors.Is(replayedErr, ErrNotFound)
		differs := storedErr == nil && replayedErr == nil && !bytes.Equal(stored, replayed)

		switch {
		case missingOnDisk && missingInReplay: // hidden, or a node that the update of the tree has removed
			return nil
		case missingOnDisk:
			return fmt.Errorf("%w: record %q was produced by replay but is missing from the store", ErrDiverged, key)
		case missingInReplay || differs:
			return fmt.Errorf("%w: stored record %q differs from the replayed record", ErrDiverged, key)
		}

		return errors.Join(storedErr, replayedErr)
	}

	// Equal roots do not show that the stored nodes below them are equal, so the prefix tree is compared too.
	tables := []byte{
		kv.State, keySession, keyRecord, keyActivity, keyRow, keyStep, keyCheckpoint, keyEpoch,
		prefixtree.KeyPrefix,
	}
	for _, prefix := range append(tables, documents.Tables()...) {
		// Either store may have a key that the other lacks.
		if err := kv.ScanTable(ctx, disk, prefix, compareRecord); err != nil {
			return err
		}
		if err := kv.ScanTable(ctx, replayedStore, prefix, compareRecord); err != nil {
			return err
		}
	}

	return nil
}
