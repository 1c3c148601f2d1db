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

// Rows decide rollbacks and replays, but no checkpoint covers them, so an import derives them from the entries. It
// needs two passes. A session may have begun before the first entry, and only its last record tells how many steps it
// had by then. But rows can only be appended.
//
// The rows equal those of a replica that has executed everything, with two exceptions that execution never sees. A link
// to an entry before the first one is 0. And if a session began before that entry and has expired, its steps count
// from 1.

// sessionProgress is what an import knows of a session.
type sessionProgress struct {
	_ struct{} `cbor:",toarray"`

	// Of the first pass:
	Steps  uint64 // that it has seen
	Opened bool   // it has seen session.open
	Head   string // of the last step

	// Of the second pass:
	Number   uint64 // of the next step; 0 if it is not known
	Previous int64  // entry of the last step
}

func encodeIndex(index int64) []byte { return kv.Numbered(0, index)[1:] }

// scanEntry is the first pass over a certified entry. It counts the steps of its session, and notes a parent that the
// second pass must remember.
func (imp *Import) scanEntry(index int64, data []byte) error {
	entry, err := entry.Parse(data)
	if err != nil {
		return fmt.Errorf("import entry %d: %w", index, err)
	}
	if entry.Envelope == nil || entry.Outcome.Head == "" {
		return nil
	}

	var progress sessionProgress
	key := tempKey(tempSession, entry.Outcome.Session)
	if _, err := kv.Load(imp.txn, key, &progress); err != nil {
		return err
	}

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

// verifySessionRecord compares the snapshot's record of a session with the entry, if that is the session's last one.
func (imp *Import) verifySessionRecord(index int64, entry *entry.Entry, progress *sessionProgress) error {
	record, err := imp.txn.Get(tempRecordKey(index))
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

	if !progress.Opened {
		progress.Number = decoded.Session.Nodes - progress.Steps
	}
	imp.txn.Set(sessionKey(entry.Outcome.Session), encodeIndex(index))
	return nil
}

// Finish derives the rows and indexes from the entries, and makes the store durable and ready for [Open]. After an
// error or a crash, it continues where it was.
func (imp *Import) Finish(ctx context.Context, progress Progress) error {
	defer imp.txn.Reset()

	if want, more := imp.Next(); more {
		return fmt.Errorf("finish import: entries %d to %d are missing", want.From, want.Size)
	}

	for imp.position.Rows < imp.position.Seal.Size {
		if err := errors.Join(imp.deriveNextBatch(), ctx.Err()); err != nil {
			return err
		}
		progress("index", imp.position.Rows-imp.position.First, imp.position.Seal.Size-imp.position.First)
	}

	if !imp.position.Finished {
		if err := imp.deleteTempRecords(ctx); err != nil {
			return err
		}
		if err := imp.commitSeal(); err != nil {
			return err
		}
	}
	return imp.st.Sync()
}

// deriveNextBatch is one commit of the second pass.
func (imp *Import) deriveNextBatch() error {
	next := imp.position
	entries, err := ledger.View{Reader: imp.st}.Entries(next.Rows, next.Rows+groupEntries, importBytesMax)
	if err != nil {
		return err
	}
	for _, data := range entries {
		if err := imp.deriveRecords(next.Rows, data); err != nil {
			return fmt.Errorf("import entry %d: %w", next.Rows, err)
		}
		next.Rows++
	}
	return imp.commit(next)
}

// deriveRecords writes the records that follow from an entry.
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
		if record, err = imp.txn.Get(tempRecordKey(index)); err != nil && !errors.Is(err, ErrNotFound) {
			return err
		}
	}

	imp.txn.Set(kv.Numbered(keyRecord, index), record)
	imp.txn.Set(kv.Numbered(keyRow, index), r.appendTo(nil))
	return nil
}

// linkRow completes the row of a step, as [Machine.writeSessionChange] does.
func (imp *Import) linkRow(index int64, entry *entry.Entry, step *row) (err error) {
	var progress sessionProgress
	key := tempKey(tempSession, entry.Outcome.Session)
	if _, err := kv.Load(imp.txn, key, &progress); err != nil {
		return err
	}

	if payload := &entry.Envelope.Payload; !entry.OpensSession() {
		step.number = uint32(max(progress.Number, 1)) //nolint:gosec // a ledger has fewer entries
		step.previous = progress.Previous
		if step.parent, err = imp.findParent(payload.StateHash, progress.Previous); err != nil {
			return err
		}
		if step.number%stepIndexInterval == 0 {
			imp.txn.Set(stepKey(entry.Outcome.Session, uint64(step.number)), encodeIndex(index))
		}
	}

	parentKey := tempKey(tempParent, entry.Outcome.Head)
	extendedLater, err := kv.Has(imp.txn, parentKey)
	if err != nil {
		return err
	}
	if extendedLater {
		imp.txn.Set(parentKey, encodeIndex(index))
	}

	progress.Number = uint64(step.number) + 1
	progress.Previous = index
	return kv.Save(imp.txn, key, &progress)
}

// findParent returns the entry that made a head. Without a note from the first pass, it is the session's previous one.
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

// deleteTempRecords deletes the notes of both passes. The last deletions stay in the transaction.
func (imp *Import) deleteTempRecords(ctx context.Context) error {
	return imp.st.Scan([]byte{keyImport, 0}, []byte{keyImport + 1}, func(key, _ []byte) error {
		imp.txn.Delete(key)
		if len(imp.txn.Writes()) < importWritesMax {
			return ctx.Err()
		}
		return imp.commit(imp.position)
	})
}

// commitSeal makes the snapshot's seal the first and only one of the store, which finishes the import.
func (imp *Import) commitSeal() error {
	next := imp.position
	next.Finished = true

	number := next.Seal.Number
	saveFirstSealNumber(imp.txn, number)
	if err := errors.Join(
		kv.Save(imp.txn, sealKey(number), &next.Seal),
		kv.Save(imp.txn, []byte{keyMeta}, &replicaMeta{Seals: number + 1}),
		attestation.PutCertificate(imp.txn, number, next.Certificate),
	); err != nil {
		return err
	}
	return imp.commit(next)
}
