package fsm

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/prefixtree"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// Progress receives the progress of a check: done of total steps of a stage.
type Progress func(stage string, done, total int64)

// Check verifies that the records of a store are consistent, without replaying entries. It covers the ledger's hashes
// and indexes, the state hash, the sessions, the latest checkpoint, the attestation records, the federation documents
// and the market. A node uses it on a received snapshot. The error describes the first inconsistency. The store may be
// pruned up to the horizon.
func Check(ctx context.Context, st store.Store, cfg Config, progress Progress) error {
	// The archive supplies pruned entries from the backup, and would hide that the store lacks them.
	cfg.Archive = nil
	m, err := Open(st, cfg)
	if err != nil {
		return err
	}
	v, err := m.View()
	if err != nil {
		return errors.Join(err, m.Close()) // otherwise the caller could not close the store
	}
	err = m.checkStore(ctx, v, progress)
	return errors.Join(err, v.Close(), m.Close())
}

// CheckApplied is [Check], and also returns the last Raft index that the state has applied.
func CheckApplied(ctx context.Context, st store.Store, cfg Config, progress Progress) (applied uint64, err error) {
	if err := Check(ctx, st, cfg, progress); err != nil {
		return 0, err
	}
	m, err := Open(st, cfg)
	if err != nil {
		return 0, err
	}
	applied, _ = m.AppliedIndex()
	return applied, m.Close()
}

// checkStore runs the consistency checks of [Check] in order, and returns the first error.
func (m *Machine) checkStore(ctx context.Context, view *View, progress Progress) error {
	er, err := view.entryReader()
	if err != nil {
		return err
	}

	// Execution may read any entry from the horizon on, so none of those may be pruned.
	if er.firstReadable > view.Horizon() {
		return fmt.Errorf("%w: the ledger starts at entry %d, but replay requires entries from %d onward",
			ErrDiverged, er.firstReadable, view.Horizon())
	}

	visit := func(index int64, data []byte) error { return errors.Join(m.checkEntry(er, index, data), m.cfg.Yield()) }
	report := func(done, total int64) { progress("ledger", done, total) }
	if err := view.Ledger().Verify(ctx, visit, report); err != nil {
		return fmt.Errorf("check the ledger: %w", err)
	}

	for _, stage := range []struct {
		name string
		run  func(context.Context, *View) error
	}{
		{"state commitment", m.checkCommitment},
		{"sessions", m.checkSessions},
		{"checkpoints", m.checkCheckpoints},
		{"attestation records", m.checkAttestation},
		{"documents", m.checkDocuments},
		{"market", m.checkMarket},
		{"other records", m.readAllRecords},
	} {
		progress(stage.name, 0, 1)
		if err := stage.run(ctx, view); err != nil {
			return fmt.Errorf("check the %s: %w", stage.name, err)
		}
		progress(stage.name, 1, 1)
	}

	return nil
}

// checkEntry verifies the stored [row] at index, which is a fixed-size summary of the entry data. For a session step,
// it also verifies the row's links to earlier entries of the session.
func (m *Machine) checkEntry(er entryReader, index int64, data []byte) error {
	entry, err := entry.Parse(data)
	if err != nil {
		return err
	}

	want := rowOf(entry)
	got, err := readRow(er, index)
	if err != nil {
		return err
	}

	// These three depend on earlier entries, so they cannot be computed here. [Machine.checkLinks] verifies them.
	want.previous = got.previous
	want.stepNumber = got.stepNumber
	want.parent = got.parent
	linksWithoutSession := !got.isStep && (got.previous != 0 || got.stepNumber != 0)
	firstHasParent := got.stepNumber == 0 && got.parent != 0
	if got != want || linksWithoutSession || firstHasParent {
		return fmt.Errorf("%w: row %d does not match its entry", ErrDiverged, index)
	}

	// A session's first step, like an entry without a session, has no links.
	if got.stepNumber == 0 {
		return nil
	}

	return m.checkLinks(er, entry, &got)
}

// checkLinks verifies that r, the stored summary of a session step's entry, points to the session's previous entry and
// to the entry of the step that it extends. These differ if the session has branches.
func (m *Machine) checkLinks(er entryReader, entry *entry.Entry, r *row) error {
	// Execution reads no entry before the horizon, and a snapshot import does not restore links to such entries, so
	// those links are not checked.
	horizon := m.head.History.Horizon

	if r.previous >= horizon {
		previous, err := readRow(er, r.previous)
		if err != nil || r.previous >= entry.Index || !previous.isStep || previous.stepNumber != r.stepNumber-1 {
			return errors.Join(
				fmt.Errorf("%w: row %d does not point to the session's previous entry", ErrDiverged, entry.Index),
				err,
			)
		}
	}
	if r.parent < horizon {
		return nil
	}

	parent, err := readRow(er, r.parent)
	parentHead, _ := session.ParseHash(entry.Envelope.Payload.StateHash)
	if err != nil || parent.head() != toShortHead(parentHead) {
		mismatch := fmt.Errorf("%w: row %d does not point to the parent of its step", ErrDiverged, entry.Index)
		return errors.Join(mismatch, err)
	}
	return nil
}

// checkCommitment verifies the state commitment, the hash of the state that checkpoints sign. It rebuilds the prefix
// tree, the Merkle tree over the state records, from scratch, and compares the result with that of the stored tree.
func (m *Machine) checkCommitment(ctx context.Context, v *View) error {
	var scanErr error
	built := prefixtree.Build(func(yield func(key, value [32]byte) bool) {
		scanErr = kv.ScanTable(ctx, v.snap, kv.State, func(key, value []byte) error {
			if !yield(prefixtree.KeyHash(key), prefixtree.ValueHash(value)) {
				return store.ErrStopScan
			}
			return m.cfg.Yield()
		})
	})
	if scanErr != nil {
		return scanErr
	}

	// updateCommitment writes to the transaction. Reloading discards that, so the check changes nothing.
	state, err := m.updateCommitment()
	if err := errors.Join(err, m.reload()); err != nil {
		return err
	}

	// The commitment also covers the activity map, which stands for the sessions and is checked with them.
	if state != entry.StateHash(m.activity.root(), built) {
		return fmt.Errorf("%w: the state commitment does not match the state, whose prefix tree has root %x",
			ErrDiverged, built)
	}
	return nil
}

// checkSessions verifies that each unexpired session's record matches its latest entry, and that the activity map, a
// bitmap over the ledger, marks exactly these entries. It also verifies the step index, which locates every
// [stepIndexInterval]th step of a session.
func (m *Machine) checkSessions(ctx context.Context, view *View) error {
	er, err := view.entryReader()
	if err != nil {
		return err
	}

	// Each session accounts for one bit, unless it has expired because its latest entry is before the horizon.
	unmatchedBits := m.activity.countActive()
	if err := kv.ScanTable(ctx, view.snap, keySession, func(key, value []byte) error {
		index, err := kv.ParseIndex(value)
		if err != nil || index < view.Horizon() {
			return err
		}

		unmatchedBits--
		return errors.Join(m.checkSession(er, key[1:], index), m.cfg.Yield())
	}); err != nil {
		return err
	}

	if unmatchedBits != 0 {
		return fmt.Errorf("%w: the activity map has %d more bits than there are sessions", ErrDiverged, unmatchedBits)
	}

	indexedSteps := int64(0)
	if err := scanRows(view.snap, view.Horizon(), er.size, func(_ int64, r *row) {
		if r.stepNumber > 0 && r.stepNumber%stepIndexInterval == 0 {
			indexedSteps++
		}
	}); err != nil {
		return err
	}
	return checkStepIndex(ctx, view, er, indexedSteps)
}

// checkStepIndex verifies the step index ([keyStep]), which maps every [stepIndexInterval]th step of a session to its
// entry. Each record must point to the right entry, and there must be exactly remaining of them. Records before the
// horizon are skipped, because their entries may be pruned.
func checkStepIndex(ctx context.Context, v *View, er entryReader, remaining int64) error {
	err := kv.ScanTable(ctx, v.snap, keyStep, func(key, value []byte) error {
		id, number, found := bytes.Cut(key[1:], []byte{0})
		index, err := kv.ParseIndex(value)
		if err != nil || !found || len(number) != 8 {
			return errors.Join(fmt.Errorf("%w: step %q is malformed", ErrDiverged, key), err)
		}
		if index < v.Horizon() {
			return nil
		}

		remaining--
		e, err := er.readEntry(index)
		if err != nil {
			return err
		}

		r, err := readRow(er, index)
		nodeNumber := stepIndexInterval * binary.BigEndian.Uint64(number)
		if err == nil && (e.Outcome.Session != string(id) || uint64(r.stepNumber) != nodeNumber) {
			err = fmt.Errorf("%w: step %q references the wrong entry", ErrDiverged, key)
		}
		return err
	})
	if err == nil && remaining != 0 {
		err = fmt.Errorf("%w: %d session steps are missing from the index", ErrDiverged, remaining)
	}
	return err
}

// readAllRecords makes the store verify the checksums of the records that no other check reads, such as old
// certificates.
func (m *Machine) readAllRecords(ctx context.Context, v *View) error {
	return v.snap.Scan(nil, nil, func(_, _ []byte) error { return errors.Join(ctx.Err(), m.cfg.Yield()) })
}

func (m *Machine) checkAttestation(ctx context.Context, v *View) error {
	return v.Attestation().Check(ctx, m.doc, v.CheckpointAt)
}

func (*Machine) checkDocuments(ctx context.Context, v *View) error {
	return v.Documents().Check(ctx, v.head.DocumentDigest)
}

// checkCheckpoints verifies that the first retained checkpoint can be read, and that the root in the latest one matches
// the ledger.
func (m *Machine) checkCheckpoints(_ context.Context, v *View) error {
	if v.meta.CheckpointCount == 0 {
		return nil
	}

	first, err := v.FirstCheckpoint()
	if err != nil {
		return err
	}
	if _, err := v.NextCheckpoint(first); err != nil {
		return err
	}

	s, err := v.CheckpointAt(v.meta.CheckpointCount - 1)
	if err != nil {
		return err
	}

	root, err := v.Ledger().Root(s.Size)
	if err != nil {
		return err
	}
	if root != merkle.Hash(s.Root) {
		return fmt.Errorf("%w: checkpoint %d has root %x at size %d, but the ledger's root is %v",
			ErrDiverged, s.Number, s.Root, s.Size, root)
	}
	return nil
}
