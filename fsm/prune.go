package fsm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
)

// pruneBatchSize limits the checkpoints or index records in one pruning commit, which blocks Apply's commits.
const pruneBatchSize = 512

// pruneState lets [Machine.Prune] run concurrently with Apply. Execution reads nothing that may be pruned, so only its
// commits and reloads need to exclude a pruning batch.
type pruneState struct {
	mu           sync.Mutex // protects the fields below, and changes of the proof index
	closed       bool
	prunedBefore int64 // all checkpoints and index records before this entry are deleted
}

func (p *pruneState) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
}

// Prune deletes the entries before first, with their indexes, session records, checkpoints and certificates, and those
// of their hashes that are before [View.HashHorizon]. It caps first at the horizon and at the last entry that a quorum
// of regions has certified, and rounds it down to a multiple of 256. No argument can therefore affect execution. Open
// views can still read their entries by index.
//
// Any goroutine may call it. It works in small commits, and the next call finishes what an interrupted one has left.
// Once the machine is closed, it returns [ErrNoState].
func (m *Machine) Prune(ctx context.Context, first int64) error {
	// First truncate the append-only records in one commit. The checkpoints and indexes that point into them follow in
	// batches.
	alreadyPruned := false
	err := m.runInBatches(ctx, func(v *View, txn *kv.Tx) (more bool, err error) {
		first, err = v.truncateSeries(txn, first)
		alreadyPruned = first <= m.pruning.prunedBefore
		return false, err
	})
	if err != nil || alreadyPruned {
		return err
	}

	finish := func(*View, *kv.Tx) (bool, error) {
		m.proofIndex.discardBefore(first)
		m.pruning.prunedBefore = first
		return false, nil
	}
	for _, step := range []pruneStep{
		pruneCheckpoints(first), pruneIndex(keySession, first), pruneIndex(keyStep, first), pruneIndex(keyEpoch, first),
		finish,
	} {
		if err := m.runInBatches(ctx, step); err != nil {
			return err
		}
	}
	return nil
}

// pruneStep adds one batch of deletions to txn, and reports whether more remain. Nothing else is committed between the
// opening of v and the commit of txn.
type pruneStep func(v *View, txn *kv.Tx) (more bool, err error)

// runInBatches runs and commits step repeatedly, until it reports that nothing remains or ctx ends.
func (m *Machine) runInBatches(ctx context.Context, step pruneStep) (err error) {
	for more := true; more; {
		if err := ctx.Err(); err != nil {
			return err
		}
		if more, err = m.commitBatch(step); err != nil {
			return fmt.Errorf("prune the ledger of region %s: %w", m.cfg.Region, err)
		}
	}
	return nil
}

// commitBatch runs step once on a fresh view, and commits its writes. It holds m.pruning.mu, which excludes Apply's
// commits, so any goroutine may call it. It returns [ErrNoState] if the machine is closed.
func (m *Machine) commitBatch(step pruneStep) (more bool, err error) {
	m.pruning.mu.Lock()
	defer m.pruning.mu.Unlock()
	if m.pruning.closed {
		return false, ErrNoState
	}

	txn := kv.NewTx(m.st, m.st)
	more, err = Query(m, func(v *View) (bool, error) { return step(v, txn) })
	if err != nil || len(txn.Writes()) == 0 {
		return more, err
	}
	return more, m.st.Commit(txn.Writes())
}

// truncateSeries truncates the store's append-only sequences (entries, hashes, entry summaries and session records) as
// close to the entry wanted as is safe. It returns the index of the new first entry.
func (v *View) truncateSeries(txn *kv.Tx, wanted int64) (first int64, err error) {
	oldFirst, err1 := v.Ledger().First()
	oldFirstHash, err2 := v.Ledger().FirstHash()
	certified, err3 := v.CertifiedSize()
	if err := errors.Join(err1, err2, err3); err != nil {
		return 0, err
	}

	// Execution may read every entry from the horizon on, and entries that no quorum of regions has certified must stay
	// too. Hashes are kept for longer than entries, for consistency proofs.
	first = max(oldFirst, roundDownToGroup(min(wanted, v.Horizon(), certified-1)))
	firstHash := roundDownToGroup(min(first, v.HashHorizon()))
	if first == oldFirst && firstHash <= oldFirstHash {
		return first, nil
	}

	truncateRows(txn, first)
	return first, v.Ledger().Prune(txn.Txn, firstHash, first)
}

// truncateRows deletes the rows (entry summaries) and session records before the entry first.
func truncateRows(txn *kv.Tx, first int64) {
	txn.Cut(kv.Numbered(keyRow, first))
	txn.Cut(kv.Numbered(keyRecord, first))
}

// pruneCheckpoints returns a step that deletes, one batch per call, the checkpoints that end before the entry first,
// and their certificates.
func pruneCheckpoints(first int64) pruneStep {
	return func(v *View, txn *kv.Tx) (bool, error) {
		from, err1 := v.FirstCheckpoint()
		covering, err2 := v.CheckpointCovering(first + 1)

		// The last of these checkpoints stays. It shows a search by size ([View.CheckpointFrom]) that no later
		// checkpoint was pruned.
		firstRetained := covering - 1
		if err := errors.Join(err1, err2); err != nil || from >= firstRetained {
			return false, err
		}

		numbers, err := listCheckpointNumbers(v.snap, from, pruneBatchSize+1)
		if err != nil {
			return false, err
		}

		// Checkpoint numbers have gaps. to ends up as the first checkpoint that remains, which is why one more than a
		// batch is listed.
		to := from
		for i, number := range numbers {
			to = number
			if number >= firstRetained || i == pruneBatchSize {
				break
			}
			txn.Delete(checkpointKey(number))
			attestation.PruneCertificate(txn, number)
		}

		saveFirstCheckpointNumber(txn, to)
		return from < to && to < firstRetained, nil
	}
}

// pruneIndex returns a step that deletes the records of an index table that point to an entry before first. Each batch
// reads the records afresh, because the ID of an expired session may just have been reused.
func pruneIndex(prefix byte, first int64) pruneStep {
	next := []byte{prefix}
	return func(v *View, txn *kv.Tx) (bool, error) {
		seen := 0
		err := v.snap.Scan(next, []byte{prefix + 1}, func(key, value []byte) error {
			seen++
			if seen > pruneBatchSize {
				next = bytes.Clone(key)
				return store.ErrStopScan
			}

			index, err := kv.ParseIndex(value)
			if err == nil && index < first {
				txn.Delete(key)
			}
			return err
		})
		return seen > pruneBatchSize, err
	}
}

// FirstCheckpoint returns the number of the first checkpoint that this replica has. It is 0 unless the replica was
// pruned or started from a snapshot.
func (v *View) FirstCheckpoint() (int64, error) { return loadFirstCheckpointNumber(v.snap) }

// loadFirstCheckpointNumber returns the number of the oldest checkpoint in the store. Only pruning and snapshot imports
// record that number, and otherwise it is 0.
func loadFirstCheckpointNumber(g store.Getter) (int64, error) {
	record, err := g.Get([]byte{keyFirstCheckpoint})
	if errors.Is(err, ErrNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read first checkpoint number: %w", err)
	}
	return kv.ParseIndex(record)
}

func saveFirstCheckpointNumber(txn *kv.Tx, number int64) {
	record := kv.Numbered(keyFirstCheckpoint, number)
	txn.Set(record[:1], record[1:])
}

// translatePrunedError takes the error from reading the checkpoint with a number, or its certificate. If it is
// [ErrNotFound] because that checkpoint was pruned, it returns [merkle.ErrPruned] instead.
func translatePrunedError(g store.Getter, number int64, readErr error) error {
	if !errors.Is(readErr, ErrNotFound) {
		return readErr
	}

	first, err := loadFirstCheckpointNumber(g)
	if err != nil {
		return err
	}
	if number < first {
		return fmt.Errorf("checkpoints start at number %d: %w", first, ledger.NewPrunedError(g))
	}
	return readErr
}
