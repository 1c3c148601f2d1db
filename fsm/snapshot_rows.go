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

// sessionNote is what an import knows of a session.
type sessionNote struct {
	_ struct{} `cbor:",toarray"`

	// Of the first pass:
	Steps  uint64 // that it has seen
	Opened bool   // it has seen session.open
	Head   string // of the last step

	// Of the second pass:
	Number   uint64 // of the next step; 0 if it is not known
	Previous int64  // entry of the last step
}

func indexBytes(index int64) []byte { return kv.Numbered(0, index)[1:] }

// survey is the first pass over a certified entry. It counts the steps of its session, and notes a parent that the
// second pass must remember.
func (imp *Import) survey(index int64, data []byte) error {
	entry, err := entry.Parse(data)
	if err != nil {
		return fmt.Errorf("import entry %d: %w", index, err)
	}
	if entry.Envelope == nil || entry.Outcome.Head == "" {
		return nil
	}

	var note sessionNote
	key := noteKey(noteSession, entry.Outcome.Session)
	if _, err := kv.Load(imp.txn, key, &note); err != nil {
		return err
	}

	payload := &entry.Envelope.Payload
	if entry.OpensSession() {
		note.Opened = true
	} else if payload.StateHash != note.Head {
		imp.txn.Set(noteKey(noteParent, payload.StateHash), indexBytes(0))
	}
	note.Steps++
	note.Head = entry.Outcome.Head

	if err := imp.verifyRecord(index, entry, &note); err != nil {
		return err
	}
	return kv.Save(imp.txn, key, &note)
}

// verifyRecord compares the snapshot's record of a session with the entry, if that is the session's last one.
func (imp *Import) verifyRecord(index int64, entry *entry.Entry, note *sessionNote) error {
	record, err := imp.txn.Get(recordNoteKey(index))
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

	if !note.Opened {
		note.Number = decoded.Session.Nodes - note.Steps
	}
	imp.txn.Set(sessionKey(entry.Outcome.Session), indexBytes(index))
	return nil
}

// Finish derives the rows and indexes from the entries, and makes the store durable and ready for [Open]. After an
// error or a crash, it continues where it was.
func (imp *Import) Finish(ctx context.Context, progress Progress) error {
	defer imp.txn.Reset()

	if want, more := imp.Next(); more {
		return fmt.Errorf("finish import: entries %d to %d are missing", want.From, want.Size)
	}

	for imp.at.Rows < imp.at.Seal.Size {
		if err := errors.Join(imp.deriveSome(), ctx.Err()); err != nil {
			return err
		}
		progress("index", imp.at.Rows-imp.at.First, imp.at.Seal.Size-imp.at.First)
	}

	if !imp.at.Finished {
		if err := imp.deleteNotes(ctx); err != nil {
			return err
		}
		if err := imp.commitSeal(); err != nil {
			return err
		}
	}
	return imp.st.Sync()
}

// deriveSome is one commit of the second pass.
func (imp *Import) deriveSome() error {
	next := imp.at
	entries, err := ledger.View{Reader: imp.st}.Entries(next.Rows, next.Rows+groupEntries, importBytesMax)
	if err != nil {
		return err
	}
	for _, data := range entries {
		if err := imp.derive(next.Rows, data); err != nil {
			return fmt.Errorf("import entry %d: %w", next.Rows, err)
		}
		next.Rows++
	}
	return imp.commit(next)
}

// derive writes the records that follow from an entry.
func (imp *Import) derive(index int64, data []byte) error {
	e, err := entry.Parse(data)
	if err != nil {
		return err
	}
	if e.Kind == entry.KindEpoch {
		imp.txn.Set(epochKey(e.Outcome.Epoch.Number), indexBytes(index))
	}

	var record []byte
	r := rowOf(e)
	if r.moved {
		if err := imp.link(index, e, &r); err != nil {
			return err
		}
		if record, err = imp.txn.Get(recordNoteKey(index)); err != nil && !errors.Is(err, ErrNotFound) {
			return err
		}
	}

	imp.txn.Set(kv.Numbered(keyRecord, index), record)
	imp.txn.Set(kv.Numbered(keyRow, index), r.appendTo(nil))
	return nil
}

// link completes the row of a step, as [Machine.writeChange] does.
func (imp *Import) link(index int64, entry *entry.Entry, step *row) (err error) {
	var note sessionNote
	key := noteKey(noteSession, entry.Outcome.Session)
	if _, err := kv.Load(imp.txn, key, &note); err != nil {
		return err
	}

	if payload := &entry.Envelope.Payload; !entry.OpensSession() {
		step.number = uint32(max(note.Number, 1)) //nolint:gosec // a ledger has fewer entries
		step.previous = note.Previous
		if step.parent, err = imp.parent(payload.StateHash, note.Previous); err != nil {
			return err
		}
		if step.number%stepEvery == 0 {
			imp.txn.Set(stepKey(entry.Outcome.Session, uint64(step.number)), indexBytes(index))
		}
	}

	asParent := noteKey(noteParent, entry.Outcome.Head)
	extendedLater, err := kv.Has(imp.txn, asParent)
	if err != nil {
		return err
	}
	if extendedLater {
		imp.txn.Set(asParent, indexBytes(index))
	}

	note.Number = uint64(step.number) + 1
	note.Previous = index
	return kv.Save(imp.txn, key, &note)
}

// parent returns the entry that made a head. Without a note from the first pass, it is the session's previous one.
func (imp *Import) parent(head string, previous int64) (int64, error) {
	noted, err := imp.txn.Get(noteKey(noteParent, head))
	if errors.Is(err, ErrNotFound) {
		return previous, nil
	}
	if err != nil {
		return 0, err
	}
	return kv.ParseIndex(noted)
}

// deleteNotes deletes the notes of both passes. The last deletions stay in the transaction.
func (imp *Import) deleteNotes(ctx context.Context) error {
	return imp.st.Scan([]byte{keyImport, 0}, []byte{keyImport + 1}, func(key, _ []byte) error {
		imp.txn.Delete(key)
		if len(imp.txn.Writes()) < importWritesMax {
			return ctx.Err()
		}
		return imp.commit(imp.at)
	})
}

// commitSeal makes the snapshot's seal the first and only one of the store, which finishes the import.
func (imp *Import) commitSeal() error {
	next := imp.at
	next.Finished = true

	number := next.Seal.Number
	setFirstSeal(imp.txn, number)
	if err := errors.Join(
		kv.Save(imp.txn, sealKey(number), &next.Seal),
		kv.Save(imp.txn, []byte{keyMeta}, &meta{Seals: number + 1}),
		attestation.PutCertificate(imp.txn, number, next.Certificate),
	); err != nil {
		return err
	}
	return imp.commit(next)
}
