package recovery

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/audit"
)

// rebuild makes the working copy of a survivor whose state is damaged. The ledger's entries determine the state, so it
// replays them from three sources: the backup, then the survivor's entry files, and the Raft log where those are
// damaged. It only reads the survivor's store.
type rebuild struct {
	*Recovery
	damaged store.Store // the survivor's; nil if it does not open
	damage  error

	// The survivor's latest certificate. Without it, a readmission request would give up entries that the ledger has.
	note      []byte
	certified checkpoint.Checkpoint

	size       int64 // the survivor had at least so many entries
	isComplete bool  // the working copy has all of them, or the Raft log has the rest
	backupErr  error // why the backup was of no use

	isEndUnknown bool // the unreadable part of the Raft log may have had later entries
}

// rebuildState creates and opens the working copy. [rebuild.reportLoss] says what it lacks.
func (b *rebuild) rebuildState(ctx context.Context) (err error) {
	b.cfg.Notef("The ledger in %s is damaged, and is being rebuilt: %s", b.dataDir.Dir, b.Report.StateDamage)
	if b.damaged, err = b.openSurvivorStore(); err != nil {
		b.damaged = nil
	} else {
		defer b.damaged.Close()
	}

	b.findCertificate()
	if err := b.replayFrom(ctx, b.replayBackup); err != nil {
		return err
	}

	// A snapshot is the last resort, because a ledger that begins with one has no earlier entries. So a backup that is
	// missing or damaged gets its chance first, unless this voter has pruned.
	if b.machine.Size() == 0 || b.backupErr == nil {
		if err := b.tryOwnSnapshots(ctx); err != nil {
			return err
		}
	}

	if b.machine.Size() == 0 {
		return b.reportLoss()
	}
	return nil
}

// replayUnflushed opens the copy of an intact state whose Raft log is damaged. After a crash, the entry files may have
// entries that the state does not count yet, and that the log can no longer supply.
func (r *Recovery) replayUnflushed(ctx context.Context) error {
	b := &rebuild{Recovery: r}
	if err := r.openCopy(b.findDocument); err != nil {
		return err
	}

	flushed := r.machine.Size()
	b.findCertificate()
	if err := b.replayEntryFiles(ctx); err != nil {
		return err
	}
	if r.machine.Size() > flushed {
		r.rebuild = b
		return b.resumeLog(ctx)
	}

	if applied, _ := r.machine.AppliedIndex(); r.raft.IsEndUnknown(applied) {
		r.rebuild = b
		b.isComplete = true
		b.isEndUnknown = true
	}
	return nil
}

// replayFrom replaces the working copy with what begin writes, and continues it with the survivor's entry files and
// Raft log.
func (b *rebuild) replayFrom(ctx context.Context, begin func(context.Context) error) error {
	if err := errors.Join(b.closeCopy(), b.cfg.Env.RemoveStore(b.raft.Dir)); err != nil {
		return err
	}
	if err := begin(ctx); err != nil {
		return err
	}
	if err := b.openCopy(b.findDocument); err != nil {
		return err
	}
	if err := b.replayEntryFiles(ctx); err != nil {
		return err
	}

	// An earlier attempt may have set these.
	b.isComplete = false
	b.isEndUnknown = false
	return b.resumeLog(ctx)
}

// replayBackup fills the working copy with the ledger of the backup. If that is unusable, the copy stays empty.
func (b *rebuild) replayBackup(ctx context.Context) error {
	from := b.cfg.Backup
	if from == "" {
		b.backupErr = errors.New("add --backup with your latest backup")
		return nil
	}

	// The federation document may have changed since the backup.
	trusted := b.dataDir.Document
	if doc, err := from.Document(ctx); err == nil {
		if isKnown, _ := b.dataDir.HasDocument(new(doc.Digest())); isKnown {
			trusted = doc
		}
	}

	progress := func(done, total int64) { b.cfg.Progress("restoring", done, total) }
	err := withStore(b.cfg.Env, b.raft.Dir, func(st store.Store) error {
		if err := importBase(ctx, from, from, st, progress); err != nil {
			return err
		}
		_, err := audit.Run(ctx, audit.Config{Source: from, Store: st, Document: trusted, Progress: progress})
		return err
	})
	if !isDamage(err) {
		return err
	}

	b.backupErr = fmt.Errorf("the backup cannot be replayed: %w. %s", err, damageAdvice)
	b.cfg.Notef("WARNING: %v.", b.backupErr)
	return b.cfg.Env.RemoveStore(b.raft.Dir)
}

// findDocument implements [fsm.Config.Document] with the survivor's store, and the earlier documents beside it.
func (b *rebuild) findDocument(digest [32]byte) ([]byte, bool) {
	if b.damaged != nil {
		if text, err := documents.LoadText(b.damaged, digest); err == nil {
			return text, true
		}
	}

	files, _ := os.ReadDir(b.dataDir.Dir) // without the document, the entry counts as damaged
	for _, file := range files {
		if isDocument, _ := filepath.Match("federation*.json", file.Name()); isDocument {
			text, _ := os.ReadFile(b.dataDir.Path(file.Name()))
			if text = bytes.TrimSpace(text); federation.DigestOf(text) == digest {
				return text, true
			}
		}
	}
	return nil, false
}

// findCertificate sets the latest certificate that the survivor's store or Raft log still has.
func (b *rebuild) findCertificate() {
	consider := func(note []byte) {
		if point, err := checkpoint.ParseUnverified(note); err == nil && point.Size > b.certified.Size {
			b.note = note
			b.certified = *point
			b.size = point.Size
		}
	}

	if b.damaged != nil {
		consider(fsm.CertificateInStore(b.damaged, b.dataDir.Identity.Region))
	}
	for command := range b.raft.Commands {
		consider(fsm.CertificateInCommand(command.Data))
	}
}

// replayEntryFiles applies the survivor's entries that follow the working copy, up to the first damaged one. It also
// compares the earlier ones, and counts all of them.
func (b *rebuild) replayEntryFiles(ctx context.Context) error {
	entries, err := pebblestore.Salvage(b.stateDir, ledger.EntrySeries())
	if err != nil {
		return err
	}

	next := int64(0)
	for data := range entries {
		next++
		if e, err := entry.Parse(data); err == nil {
			next = e.Index + 1
			if err := cmp.Or(context.Cause(ctx), b.replayEntry(e, bytes.Clone(data))); err != nil {
				return err
			}
		}
	}

	b.size = max(b.size, next)
	return nil
}

func (b *rebuild) replayEntry(e *entry.Entry, data []byte) error {
	if e.Index > b.machine.Size() {
		return nil
	}
	if e.Index < b.machine.Size() {
		own, err := ledger.ReadEntry(b.store, e.Index)
		if errors.Is(err, merkle.ErrPruned) || bytes.Equal(own, data) {
			return nil
		}
		return cmp.Or(err, fmt.Errorf("entry %d in %s differs from the rebuilt ledger: check that --backup is a "+
			"backup of this ledger", e.Index, b.stateDir))
	}

	b.cfg.Progress("rebuilding", e.Index, b.size)
	err := b.machine.ApplyEntries([][]byte{data})
	if errors.Is(err, documents.ErrUntrusted) {
		return nil // the Raft log may have the entry's document
	}
	if err != nil {
		return err
	}
	return b.recordCertificate()
}

// recordCertificate records the survivor's latest certificate if the working copy has just reached it. That also
// verifies the ledger and the state so far.
func (b *rebuild) recordCertificate() error {
	c := &b.certified
	if b.note == nil || b.machine.Size() != c.Size {
		return nil
	}

	number, err := fsm.Query(b.machine, func(v *fsm.View) (int64, error) { return v.CheckpointCount(), nil })
	if err == nil {
		err = b.machine.ApplyCheckpoint(&entry.UnsignedCheckpoint{
			Number: number, OriginLine: c.OriginLine, Size: c.Size, Root: c.Root, State: c.State,
			TimeMillis: c.TimeMillis, Document: c.Document, DocumentDigest: c.DocumentDigest,
		})
	}
	if err == nil {
		_, err = b.machine.ApplyCertificate(b.note)
	}
	return err
}

// resumeLog gives the working copy its position in the Raft log. If the entry files are damaged, it applies the
// commands that have produced their entries. It leaves the later commands, which may be uncommitted, to
// [Recovery.replayLog].
func (b *rebuild) resumeLog(ctx context.Context) error {
	start := b.machine.Size()
	last, err := fsm.Query(b.machine, func(v *fsm.View) (*entry.Entry, error) { return v.Entry(start - 1) })
	if err != nil && start > 0 {
		return err
	}

	for command, followsGap := range b.raft.Commands {
		if b.isComplete && followsGap {
			break
		}
		if !b.isComplete {
			if command.Data, b.isComplete = fsm.RestOfCommand(command.Data, last); !b.isComplete {
				continue
			}
		}

		before := b.machine.Size()
		_, err := b.machine.Apply([]fsm.Command{command})
		if err == nil && b.machine.Size() > before {
			err = b.recordCertificate()
		}
		if err != nil {
			return err
		}
		if b.machine.Size() >= b.size {
			break
		}
	}

	if !b.isComplete {
		return b.skipLog()
	}
	if start < b.size {
		return b.replayEntryFiles(ctx) // compares the entries beyond the damage
	}
	return nil
}

// skipLog positions a working copy whose last entry has no command in the Raft log. If it has all the survivor's
// entries, that command is older than the log. Otherwise, the log depends on entries that are lost.
func (b *rebuild) skipLog() error {
	isTruncated := region.IsDamaged(b.damage) // the entry files may then end too early
	b.isComplete = b.machine.Size() == b.size && b.size > 0 && !isTruncated
	b.isEndUnknown = b.raft.Damage != nil

	index := b.raft.Index - 1
	if b.isComplete && !b.isEndUnknown {
		index = b.raft.SnapshotIndex()
	}
	_, err := b.machine.Apply([]fsm.Command{{Index: index, Term: b.raft.Term, Data: fsm.EncodeProofs(0, nil)}})
	return err
}

// reportLoss reports the survivor's entries that no source has supplied. It refuses to give up any before a backup was
// tried.
func (b *rebuild) reportLoss() error {
	kept := b.machine.Size()
	if kept >= b.size && (b.isComplete || kept > b.Report.Own) {
		if b.isEndUnknown {
			b.Report.Loss = &Loss{First: kept}
		}
		return nil
	}
	if b.backupErr != nil {
		return fmt.Errorf("%s cannot supply the entries from %d on: %w. Nothing was changed. Without a backup, see "+
			`"Repair the only voter" in docs/cluster/backup.md`, b.dataDir.Dir, kept, b.backupErr)
	}

	b.Report.Loss = &Loss{First: kept, Entries: max(b.size-kept, 0)}
	return b.findLostErasures(b.Report.Loss)
}

// findLostErasures adds the erasures that can still be read in the survivor's entry files to a loss.
func (b *rebuild) findLostErasures(loss *Loss) error {
	entries, err := pebblestore.Salvage(b.stateDir, ledger.EntrySeries())
	if err != nil {
		return err
	}

	for data := range entries {
		e, err := entry.Parse(data)
		if err != nil || e.Index < loss.First {
			continue
		}

		if erasure, isErasure := e.Erasure(); isErasure {
			loss.erasures = append(loss.erasures, erasure)
			loss.Erasures = append(loss.Erasures, eraseCommand(&erasure))
		}
		if id, _, isForgotten := e.ForgottenMemory(); isForgotten {
			loss.Erasures = append(loss.Erasures, "bizra memory forget "+id)
		}
	}
	return nil
}

// eraseCommand returns the command that repeats an erasure.
func eraseCommand(erasure *entry.Erasure) string {
	words := []string{"bizra ledger erase"}
	for _, digest := range erasure.Attachments {
		words = append(words, hex.EncodeToString(digest[:]))
	}
	if erasure.Session != "" {
		words = append(words, "--session", format.Shell(erasure.Session))
	}
	if erasure.Agent != "" {
		words = append(words, "--agent", format.Shell(erasure.Agent))
	}
	return strings.Join(words, " ")
}
