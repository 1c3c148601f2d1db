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

// Check checks that the records of a store are consistent, without executing entries. It checks the ledger's hashes,
// the rows, the state commitment, the sessions, the newest seal, the records of attestation, the documents and the
// market. A node checks a received snapshot with it. The error names the first fault. The store may be pruned up to
// the horizon.
func Check(ctx context.Context, st store.Store, cfg Config, progress Progress) error {
	cfg.Archive = nil // it must not hide what the store lacks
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

func (m *Machine) checkStore(ctx context.Context, view *View, progress Progress) error {
	er, err := view.entryReader()
	if err != nil {
		return err
	}

	if er.first > view.Horizon() {
		return fmt.Errorf("%w: the ledger starts at entry %d, but replay requires entries from %d onward",
			ErrDiverged, er.first, view.Horizon())
	}

	visit := func(index int64, data []byte) error { return m.checkEntry(er, index, data) }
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
		{"seals", m.checkSeals},
		{"attestation records", m.checkAttestation},
		{"documents", m.checkDocuments},
		{"market", m.checkMarket},
	} {
		progress(stage.name, 0, 1)
		if err := stage.run(ctx, view); err != nil {
			return fmt.Errorf("check the %s: %w", stage.name, err)
		}
		progress(stage.name, 1, 1)
	}

	return nil
}

// checkEntry compares an entry's row with the entry, and with the rows of its parent and of the session's previous
// entry.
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

	// These three depend on earlier entries, so the entry alone does not give them.
	want.previous = got.previous
	want.number = got.number
	want.parent = got.parent
	linksWithoutSession := !got.isStep && (got.previous != 0 || got.number != 0)
	firstHasParent := got.number == 0 && got.parent != 0
	if got != want || linksWithoutSession || firstHasParent {
		return fmt.Errorf("%w: row %d does not match its entry", ErrDiverged, index)
	}
	if got.number == 0 {
		return nil
	}

	return m.checkLinks(er, entry, &got)
}

// checkLinks checks that the row of a step leads to the session's previous entry, and to the step's parent.
func (m *Machine) checkLinks(er entryReader, entry *entry.Entry, r *row) error {
	// Execution follows no link across the horizon, and a snapshot does not give those.
	horizon := m.head.History.Horizon

	if r.previous >= horizon {
		previous, err := readRow(er, r.previous)
		if err != nil || r.previous >= entry.Index || !previous.isStep || previous.number != r.number-1 {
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

// checkCommitment builds the prefix tree anew from all records of the state, and compares it with the stored one.
func (m *Machine) checkCommitment(ctx context.Context, v *View) error {
	var scanErr error
	built := prefixtree.Build(func(yield func(key, value [32]byte) bool) {
		scanErr = kv.ScanTable(ctx, v.snap, kv.State, func(key, value []byte) error {
			if !yield(prefixtree.KeyHash(key), prefixtree.ValueHash(value)) {
				return store.ErrStopScan
			}
			return nil
		})
	})
	if scanErr != nil {
		return scanErr
	}

	state, err := m.updateCommitment()
	if err := errors.Join(err, m.reload()); err != nil {
		return err
	}
	if state != entry.StateHash(m.activity.root(), built) {
		return fmt.Errorf("%w: the state commitment does not match the state, whose prefix tree has root %x",
			ErrDiverged, built)
	}
	return nil
}

// checkSessions checks that each session has the right newest entry and record, that its history can be looked up, and
// that the activity map has the bits of exactly these entries.
func (m *Machine) checkSessions(ctx context.Context, view *View) error {
	er, err := view.entryReader()
	if err != nil {
		return err
	}

	// Each session that has not expired accounts for one bit of the activity map.
	unmatchedBits := m.activity.countActive()
	if err := kv.ScanTable(ctx, view.snap, keySession, func(key, value []byte) error {
		index, err := kv.ParseIndex(value)
		if err != nil || index < view.Horizon() {
			return err
		}

		unmatchedBits--
		return m.checkSession(er, key[1:], index)
	}); err != nil {
		return err
	}

	if unmatchedBits != 0 {
		return fmt.Errorf("%w: the activity map has %d more bits than there are sessions", ErrDiverged, unmatchedBits)
	}

	indexedSteps := int64(0)
	if err := scanRows(view.snap, view.Horizon(), er.size, func(_ int64, r *row) {
		if r.number > 0 && r.number%stepIndexInterval == 0 {
			indexedSteps++
		}
	}); err != nil {
		return err
	}
	return checkStepIndex(ctx, view, er, indexedSteps)
}

// checkStepIndex checks that the index of steps has the given number of records since the horizon, and that each of
// them names the right entry.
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
		if err == nil && (e.Outcome.Session != string(id) || uint64(r.number) != nodeNumber) {
			err = fmt.Errorf("%w: step %q references the wrong entry", ErrDiverged, key)
		}
		return err
	})
	if err == nil && remaining != 0 {
		err = fmt.Errorf("%w: %d session steps are missing from the index", ErrDiverged, remaining)
	}
	return err
}

func (m *Machine) checkAttestation(ctx context.Context, v *View) error {
	return v.Attestation().Check(ctx, m.doc, v.SealAt)
}

func (*Machine) checkDocuments(ctx context.Context, v *View) error {
	return v.Documents().Check(ctx, v.head.DocumentDigest)
}

func (m *Machine) checkSeals(_ context.Context, v *View) error {
	if v.meta.Seals == 0 {
		return nil
	}

	first, err := v.FirstSeal()
	if err != nil {
		return err
	}
	if _, err := v.NextSeal(first); err != nil {
		return err
	}

	s, err := v.SealAt(v.meta.Seals - 1)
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
