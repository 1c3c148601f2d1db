package fsm

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/entry"
)

// Rollbacks and replay protection depend on rows, but no checkpoint covers them, so an import derives them from the
// entries. It needs two passes. A session may have begun before the first entry, and only its last record tells how
// many steps it had by then. Rows can only be appended, so the first pass finds that number, and the second writes the
// rows.
//
// The rows equal those of a replica that has executed everything, with two exceptions that execution never sees. A link
// to an entry before the first one is 0. And if a session began before that entry and has expired, its steps count
// from 1.

// sessionProgress is the temporary record in which an import tracks a session during both passes.
type sessionProgress struct {
	_ struct{} `cbor:",toarray"`

	// Set by the first pass:
	Steps  uint64 // steps seen so far
	Opened bool   // the entry that opened the session was seen
	Head   string // of the last step

	// Set by the second pass:
	Number   uint64 // of the next step; 0 if it is not known
	Previous int64  // entry of the last step
}

func encodeIndex(index int64) []byte { return kv.Numbered(0, index)[1:] }

// scanEntry is the first of a snapshot import's two passes over each ledger entry. If the entry is a session step, it
// counts the step, and verifies the snapshot's record of the session if it is the last one. The second pass needs the
// counts to number and link the steps.
func (imp *Import) scanEntry(index int64, data []byte) error {
	entry, err := entry.Parse(data)
	if err != nil {
		return fmt.Errorf("import entry %d: %w", index, err)
	}

	// Only an accepted step has a head, the digest by which later steps reference it.
	if entry.Envelope == nil || entry.Outcome.Head == "" {
		return nil
	}

	var progress sessionProgress
	key := tempKey(tempSession, entry.Outcome.Session)
	if _, err := kv.Load(imp.txn, key, &progress); err != nil {
		return err
	}

	// The second pass assumes that a step extends the session's previous one. Mark any other parent, so that
	// [Import.linkRow] saves its index.
	payload := &entry.Envelope.Payload
	if entry.OpensSession() {
		progress.Opened = true
	} else if payload.StateHash != progress.Head {
		imp.txn.Set(tempKey(tempParent, payload.StateHash), encodeIndex(0))
	}
	progress.Steps++
	progress.Head = entry.Outcome.Head

	if err := imp.verifySessionRecord(index, entry, &progress); err != nil {
		return err
	}
	return kv.Save(imp.txn, key, &progress)
}

// verifySessionRecord compares the snapshot's record of a session with the hash in entry, if that is the session's
// latest entry. It returns [ErrSnapshot] if they differ, and otherwise indexes the session by its ID.
func (imp *Import) verifySessionRecord(index int64, entry *entry.Entry, progress *sessionProgress) error {
	record, err := imp.txn.Get(tempRecordKey(index))

	// The snapshot has records only for the latest entry of each unexpired session.
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}

	var decoded sessionRecord
	hash := sha256.Sum256(record)
	if entry.Outcome.Record != hexOf(hash[:]) || kv.Unmarshal(record, &decoded) != nil {
		return fmt.Errorf("%w: its record of session %q differs from entry %d",
			ErrSnapshot, entry.Outcome.Session, index)
	}

	// The session began before the first imported entry. Its record counts all its steps, so subtracting the imported
	// ones gives the number of the first of those.
	if !progress.Opened {
		progress.Number = decoded.Session.Nodes - progress.Steps
	}
	imp.txn.Set(sessionKey(entry.Outcome.Session), encodeIndex(index))
	return nil
}

// Finish completes a snapshot import once all entries have arrived. It derives the rows (entry summaries) and indexes,
// which no checkpoint covers, and makes the store durable and ready for [Open]. After an error or a crash, it continues
// where it was.
func (imp *Import) Finish(ctx context.Context, progress Progress) error {
	defer imp.txn.Reset()

	if want, more := imp.Next(); more {
		return fmt.Errorf("finish import: entries %d to %d are missing", want.From, want.Size)
	}

	for imp.position.NextRow < imp.position.Unsigned.Size {
		if err := errors.Join(imp.deriveNextBatch(), ctx.Err()); err != nil {
			return err
		}
		first := imp.position.FirstEntry
		progress("index", imp.position.NextRow-first, imp.position.Unsigned.Size-first)
	}

	if !imp.position.Finished {
		if err := imp.deleteTempRecords(ctx); err != nil {
			return err
		}
		if err := imp.commitCheckpoint(); err != nil {
			return err
		}
	}
	return imp.st.Sync()
}

// deriveNextBatch derives the rows (entry summaries) and indexes for the next batch of imported entries, and commits
// them with the new position.
func (imp *Import) deriveNextBatch() error {
	next := imp.position
	entries, err := ledger.View{Reader: imp.st}.Entries(next.NextRow, next.NextRow+groupEntries, importBytesMax)
	if err != nil {
		return err
	}
	for _, data := range entries {
		if err := imp.deriveRecords(next.NextRow, data); err != nil {
			return fmt.Errorf("import entry %d: %w", next.NextRow, err)
		}
		next.NextRow++
	}
	return imp.commit(next)
}

// deriveRecords writes the records that execution would have written for an imported entry: its row (a fixed-size
// summary), its session record, and its index records.
func (imp *Import) deriveRecords(index int64, data []byte) error {
	e, err := entry.Parse(data)
	if err != nil {
		return err
	}
	if e.Kind == entry.KindEpoch {
		imp.txn.Set(epochKey(e.Outcome.Epoch.Number), encodeIndex(index))
	}

	var record []byte
	r := rowOf(e)
	if r.isStep {
		if err := imp.linkRow(index, e, &r); err != nil {
			return err
		}

		// The snapshot has a session record only if this is the session's latest entry. Other entries get an empty one.
		if record, err = imp.txn.Get(tempRecordKey(index)); err != nil && !errors.Is(err, ErrNotFound) {
			return err
		}
	}

	imp.txn.Set(kv.Numbered(keyRecord, index), record)
	imp.txn.Set(kv.Numbered(keyRow, index), r.appendTo(nil))
	return nil
}

// linkRow completes the row (stored summary) of an imported session step with the step's number, and its links to the
// session's previous entry and to its parent. It also updates the sparse index of steps, as
// [Machine.writeSessionChange] does during execution.
func (imp *Import) linkRow(index int64, entry *entry.Entry, step *row) (err error) {
	var progress sessionProgress
	key := tempKey(tempSession, entry.Outcome.Session)
	if _, err := kv.Load(imp.txn, key, &progress); err != nil {
		return err
	}

	if payload := &entry.Envelope.Payload; !entry.OpensSession() {
		step.stepNumber = uint32(max(progress.Number, 1)) //nolint:gosec // a ledger has fewer entries
		step.previous = progress.Previous
		if step.parent, err = imp.findParent(payload.StateHash, progress.Previous); err != nil {
			return err
		}
		if step.stepNumber%stepIndexInterval == 0 {
			imp.txn.Set(stepKey(entry.Outcome.Session, uint64(step.stepNumber)), encodeIndex(index))
		}
	}

	// If a later step other than the next one extends this step, [Import.scanEntry] has marked it. Save its index for
	// that step.
	parentKey := tempKey(tempParent, entry.Outcome.Head)
	extendedLater, err := kv.Has(imp.txn, parentKey)
	if err != nil {
		return err
	}
	if extendedLater {
		imp.txn.Set(parentKey, encodeIndex(index))
	}

	progress.Number = uint64(step.stepNumber) + 1
	progress.Previous = index
	return kv.Save(imp.txn, key, &progress)
}

// findParent returns the index of the entry of the session step whose digest is head. That is previous, the session's
// previous entry, unless [Import.scanEntry] has marked head as a parent that a branch, for example, returns to.
func (imp *Import) findParent(head string, previous int64) (int64, error) {
	stored, err := imp.txn.Get(tempKey(tempParent, head))
	if errors.Is(err, ErrNotFound) {
		return previous, nil
	}
	if err != nil {
		return 0, err
	}
	return kv.ParseIndex(stored)
}

// deleteTempRecords deletes the import's temporary records in batches, but not its saved position. The last batch stays
// uncommitted in imp.txn.
func (imp *Import) deleteTempRecords(ctx context.Context) error {
	return imp.st.Scan([]byte{keyImport, 0}, []byte{keyImport + 1}, func(key, _ []byte) error {
		imp.txn.Delete(key)
		if len(imp.txn.Writes()) < importWritesMax {
			return ctx.Err()
		}
		return imp.commit(imp.position)
	})
}

// commitCheckpoint stores the snapshot's checkpoint as the store's only one, along with its certificate. That finishes
// the import.
func (imp *Import) commitCheckpoint() error {
	next := imp.position
	next.Finished = true

	number := next.Unsigned.Number
	saveFirstCheckpointNumber(imp.txn, number)
	if err := errors.Join(
		kv.Save(imp.txn, checkpointKey(number), &next.Unsigned),
		kv.Save(imp.txn, []byte{keyMeta}, &replicaMeta{CheckpointCount: number + 1}),
		attestation.PutCertificate(imp.txn, number, next.Certificate),
	); err != nil {
		return err
	}
	return imp.commit(next)
}
