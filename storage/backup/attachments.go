package backup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"filippo.io/torchwood"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	// attachmentsName is a directory in attachmentstore's format, so each attachment is in one place and can be erased.
	attachmentsName = "attachments"
	// incompleteName is a file with the first entry whose input the node did not supply. Later runs begin there.
	incompleteName = "attachments-incomplete"
	// pendingName is a file with the error that made a run salvage a file. The manifest may no longer show that
	// loss, so this file does, until a repair has copied or reported what is missing.
	pendingName = "repair-pending"
	// A run may read the attachments of this period before the last run again, because the voter that served them may
	// have lagged behind the one that served the entries.
	rereadPeriod = 5 * time.Minute
	// healedEntries are the latest entries whose attachments a run reads back, and copies again if they are damaged.
	healedEntries = 64 * torchwood.TileWidth
)

// AttachmentDir is the directory with the attachments of entries.
func (d Dir) AttachmentDir() string { return d.path(attachmentsName) }

// EntryAttachments implements [audit.AttachmentSource]. For a damaged file, the error matches [audit.ErrInvalid].
func (d Dir) EntryAttachments(_ context.Context, from int64, _ string) (page *wire.EntryAttachments, err error) {
	store, err := attachmentstore.ReadBackup(d.AttachmentDir())
	if err == nil {
		store.AssumeErased()
		page, err = AttachmentPage(store, from)
	}
	if errors.Is(err, attachmentstore.ErrDamaged) {
		err = invalidf("the backup is damaged (%w): %s", err, d.repairAdvice())
	}
	return page, err
}

// repairAdvice says what to do about a damaged file.
func (d Dir) repairAdvice() string {
	return "restore the file from another copy if you have one, and run `bizra ledger backup --all --out " +
		format.Shell(string(d)) + "` against a voter"
}

// AttachmentPage returns the attachments from an entry on, as a node serves them.
func AttachmentPage(store *attachmentstore.Store, from int64) (*wire.EntryAttachments, error) {
	const pageEntries, pageBytes = 4 << 10, 16 << 20

	records, next, err := store.ReadRange(from, from+pageEntries-1, pageBytes)
	if err != nil {
		return nil, err
	}

	page := &wire.EntryAttachments{}
	if next <= store.LastEntry() {
		page.Next = &next
	}
	for _, record := range records {
		salt := hex.EncodeToString(record.Attachment.Salt[:])
		page.Attachments = append(page.Attachments, wire.EntryAttachment{
			Index: record.Entry,
			Salt:  salt,
			Text:  record.Attachment.Text,
		})
	}
	return page, nil
}

// copyAttachments copies the attachments of new entries, and erases those that the region has erased since the last
// run.
func (r *run) copyAttachments(ctx context.Context) (err error) {
	from, err := r.firstEntryToCopy(ctx)
	if err != nil {
		return err
	}

	erasures, err := r.listErasures(ctx, from)
	if err != nil {
		return err
	}

	store, err := attachmentstore.OpenBackup(r.Dir.AttachmentDir())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	store.Forbid(erasures)
	r.storedTo = store.LastEntry()

	if r.was == nil {
		if err := store.RenewManifest(); err != nil {
			return err
		}
	}

	// This comes first, because the node may read its pruned attachments from this directory.
	if r.isRepair() {
		if err := r.salvage(store); err != nil {
			return err
		}
	}

	if err := r.copyPermanentAttachments(ctx, store.Add); err != nil {
		return err
	}

	for next := from; next < r.now.Size && !r.report.NoAttachments; {
		r.Progress(next, r.now.Size)
		page, err := r.readAttachments(ctx, next)
		if err != nil {
			return err
		}

		block, err := r.encodeAttachmentBlock(page.Attachments)
		if err != nil {
			return err
		}
		if err := store.Add(block); err != nil {
			return err
		}

		if page.Next == nil {
			break
		}

		// A cursor that does not advance would keep this loop running forever.
		if *page.Next <= next {
			return invalidf("the node listed attachments starting at entry %d, then at entry %d",
				next, *page.Next)
		}
		next = *page.Next
	}

	if err := r.eraseAttachments(store, erasures, from); err != nil {
		return err
	}
	if damage := store.Damage(); damage != nil {
		r.report.Damage = fmt.Sprintf("%v: %s", damage, r.Dir.repairAdvice())
	}

	// Reads see only the finalized files.
	if err := store.Close(); err != nil {
		return err
	}
	if err := r.countMissingInputs(ctx, store); err != nil {
		return err
	}

	if r.isRepairComplete() {
		return durable.RemoveIfExists(r.Dir.path(pendingName))
	}
	if pending := r.Dir.checkNoRepairPending(); pending != nil {
		r.report.Damage = cmp.Or(r.report.Damage, pending.Error())
	}
	return nil
}

// isRepair reports whether this run checks the files that exist. Without a checkpoint, nothing vouches for them.
func (r *run) isRepair() bool { return r.All || r.was == nil }

// isRepairComplete reports whether this run has requested every attachment from a voter that could read them all.
func (r *run) isRepairComplete() bool {
	return r.isRepair() && !r.report.NoAttachments && r.report.Damage == ""
}

// salvage reads all files, and replaces the damaged ones with their intact records.
func (r *run) salvage(store *attachmentstore.Store) (err error) {
	damage := store.Verify()
	if !errors.Is(damage, attachmentstore.ErrDamaged) {
		return damage
	}
	if err := r.markRepairPending(damage); err != nil {
		return err
	}

	if r.report.Salvaged, err = store.Salvage(r.isSigned); err != nil {
		return err
	}
	return store.RenewManifest()
}

func (r *run) markRepairPending(damage error) error {
	return replaceFile(r.Dir.path(pendingName), []byte(damage.Error()))
}

// checkNoRepairPending returns an error if a run has salvaged a file, and no repair has been completed since.
func (d Dir) checkNoRepairPending() error {
	found, err := d.read(pendingName)
	if errors.Is(err, wire.ErrNotFound) {
		return nil
	}
	return cmp.Or(err, fmt.Errorf("the backup awaits a repair (%s): %s", found, d.repairAdvice()))
}

// eraseAttachments applies erasures to the backup's store, as [attachmentstore.Store.Erase] does.
func (r *run) eraseAttachments(store *attachmentstore.Store, erasures []entry.Erasure, from int64) error {
	_, err := store.Erase(erasures, from)
	if !errors.Is(err, attachmentstore.ErrDamaged) {
		return err
	}

	if err := r.markRepairPending(err); err != nil {
		return err
	}
	return store.EraseBehindDamage(erasures, from, r.isSigned)
}

// isSigned is an [attachmentstore.SignedFunc] for the backup's entries.
func (r *run) isSigned(index int64, digest [32]byte) (bool, error) {
	// Before the start, the backup has only memories, whose entries are in the base snapshot. The audit checks those.
	if index < r.start.First || index >= r.now.Size {
		return index < r.start.First, nil
	}

	e, err := r.readEntry(index)
	return err == nil && e.AdmitsAttachment(digest), err
}

// firstIncompleteEntry returns the first entry that may lack its input: the first new one, unless an earlier run has
// left some to a later one.
func (r *run) firstIncompleteEntry() int64 {
	if r.readsAll {
		return r.start.First
	}

	text, err := r.Dir.read(incompleteName)

	// A read replica has no inputs, and counting them all again in each run would be slow.
	if errors.Is(err, wire.ErrNotFound) || r.report.NoAttachments {
		return r.was.Size
	}

	index, _ := strconv.ParseInt(string(text), 10, 64) // 0 if the file is damaged
	return min(max(index, r.start.First), r.was.Size)
}

// countMissingInputs reports the calls from [run.firstIncompleteEntry] on whose input is not in the backup.
func (r *run) countMissingInputs(ctx context.Context, store *attachmentstore.Store) error {
	from := r.firstIncompleteEntry()

	var inputs audit.Inputs
	copied := audit.NewAttachments(r.Dir, "")
	note := func(index int64, text []byte) error {
		notes := r.notes[index/torchwood.TileWidth]
		hasInput := notes != nil && !notes.mayLackInput[index%torchwood.TileWidth]
		if index < from || hasInput || !audit.MayAffectInputs(text) {
			return nil
		}

		e, err := audit.ParseBrief(text)
		if err != nil {
			return err
		}
		attached, err := copied.Of(ctx, e)
		inputs.Add(e, attached)
		return err
	}

	var err error
	for first := ledger.TileStart(from); first < r.now.Size && err == nil; first += torchwood.TileWidth {
		if notes := r.notes[first/torchwood.TileWidth]; notes == nil || slices.Contains(notes.mayLackInput[:], true) {
			err = r.Dir.eachEntry(ctx, first, min(first+torchwood.TileWidth, r.now.Size), note)
		}
	}
	if errors.Is(err, attachmentstore.ErrDamaged) {
		// The entries are intact, so complete the run. The next one must not skip these inputs.
		r.report.Damage = cmp.Or(r.report.Damage, err.Error())
		return r.saveIncomplete([]int64{from})
	}
	if err != nil {
		return err
	}

	erased, err := r.readErasures(newErasureSet(), from)
	if err != nil {
		return err
	}
	r.report.MissingInputs = inputs.Missing(erased.list, nil)

	if err := r.acceptLoss(store); err != nil {
		return err
	}
	return r.saveIncomplete(slices.Concat(r.report.MissingInputs.Unaccepted, r.skipped))
}

// acceptLoss records, after a repair, which of the inputs that the node has pruned or let expire are still missing. No
// voter has them, so later runs and audits could otherwise never pass.
func (r *run) acceptLoss(store *attachmentstore.Store) error {
	if !r.All || !r.isRepairComplete() {
		return nil
	}

	var lost []int64
	missing := &r.report.MissingInputs
	missing.Unaccepted = slices.DeleteFunc(missing.Unaccepted, func(index int64) bool {
		_, hasExpired := slices.BinarySearch(r.unarchived, index)
		isLost := index < r.first || hasExpired
		if isLost {
			lost = append(lost, index)
		}
		return isLost
	})

	r.report.Lost = len(lost)
	missing.Accepted += int64(len(lost))
	return store.Add(attachmentstore.EncodeLossMarkers(lost))
}

// saveIncomplete records the first of the entries whose attachments the next run must request again.
func (r *run) saveIncomplete(entries []int64) error {
	_, readErr := r.Dir.read(incompleteName)
	switch {
	case r.report.NoAttachments && !r.readsAll && readErr == nil:
		return nil // the file names an earlier entry, which this run has not checked
	case len(entries) > 0:
		return replaceFile(r.Dir.path(incompleteName), strconv.AppendInt(nil, slices.Min(entries), 10))
	default:
		return durable.RemoveIfExists(r.Dir.path(incompleteName))
	}
}

// skipIfDamaged reports whether the node cannot read the attachments from an entry on, and notes that.
func (r *run) skipIfDamaged(from int64, err error) bool {
	problem, isProblem := errors.AsType[*wire.Problem](err)
	if !isProblem || problem.Type != wire.TypeAttachmentsDamaged {
		return false
	}

	r.report.Damage = "the node responded: " + problem.Detail
	r.skipped = append(r.skipped, from)
	return true
}

// readAttachments returns a page of the node's attachments. It skips pruned ones that an earlier run has copied.
func (r *run) readAttachments(ctx context.Context, from int64) (*wire.EntryAttachments, error) {
	copiedAndPruned := r.was != nil && from < r.first && r.first <= r.was.Size
	skipped := &wire.EntryAttachments{Next: &r.first}

	// Only a repair needs them, or a backup that still lacks inputs. An ordinary run does not depend on the archive.
	if copiedAndPruned && r.firstIncompleteEntry() >= r.first {
		return skipped, nil
	}

	page, err := r.Source.EntryAttachments(ctx, from, r.Token)
	if copiedAndPruned && IsPruned(err) {
		// An archive that the node cannot read now may still have them, so they must not count as lost.
		if !errors.Is(err, merkle.ErrPruned) {
			r.report.Damage = cmp.Or(r.report.Damage, err.Error())
		}
		return skipped, nil
	}
	if r.skipIfDamaged(from, err) {
		return &wire.EntryAttachments{Next: new(ledger.TileStart(from) + torchwood.TileWidth)}, nil
	}
	return page, err
}

// encodeAttachmentBlock checks and encodes those attachments of a page whose entries the certificate covers.
func (r *run) encodeAttachmentBlock(attachments []wire.EntryAttachment) (block []byte, err error) {
	for i := range attachments {
		if attachments[i].Index >= r.now.Size {
			break
		}
		if block, err = r.appendAttachment(block, &attachments[i]); err != nil {
			return nil, err
		}
	}

	return block, nil
}

// firstEntryToCopy returns the first entry whose attachments may not be in the backup yet.
func (r *run) firstEntryToCopy(ctx context.Context) (int64, error) {
	if r.readsAll {
		return r.start.First, nil
	}

	// A voter that lags omits the latest attachments, and no earlier ones. So the backup has all before its last one.
	var copiedTo int64
	if store, err := attachmentstore.ReadBackup(r.Dir.AttachmentDir()); err == nil {
		copiedTo = store.LastEntry()
	}

	latest := min(r.was.Size-1, r.firstIncompleteEntry(), r.firstRecentDamage(ctx))
	for from := ledger.TileStart(latest); from > r.start.First; from -= torchwood.TileWidth {
		if from <= copiedTo {
			return from, nil
		}
		if e, err := r.readEntry(from); err != nil || e.TimeMillis < r.was.TimeMillis-rereadPeriod.Milliseconds() {
			return from, err
		}
	}
	return r.start.First, nil
}

// firstRecentDamage returns the first of the last run's latest [healedEntries] entries, if an attachment is damaged
// in the backup, or else the entry after them. An audit finds older damage.
func (r *run) firstRecentDamage(ctx context.Context) int64 {
	from := max(r.was.Size-healedEntries, r.start.First)
	isIntact := func(erasures []entry.Erasure) bool {
		ignore := func(attachmentstore.InspectedRecord) {}
		return attachmentstore.InspectBackupRange(r.Dir.AttachmentDir(), from, r.was.Size, erasures, ignore) == nil
	}

	// Reading the entries costs more, and only an erased text needs that.
	if isIntact(nil) {
		return r.was.Size
	}
	erasures, err := r.listErasures(ctx, from)
	isNew := func(e entry.Erasure) bool { return e.Index >= r.was.Size }
	if err == nil && isIntact(slices.DeleteFunc(erasures, isNew)) {
		return r.was.Size
	}
	return from
}

func (r *run) readEntry(index int64) (*entry.Entry, error) {
	return r.readEntryWith(audit.ParseEntry, index)
}

func (r *run) readEntryWith(parse func([]byte) (*entry.Entry, error), index int64) (*entry.Entry, error) {
	_, entries, err := r.readEntries(index / torchwood.TileWidth)
	if err != nil {
		return nil, err
	}
	return parse(entries[index%torchwood.TileWidth])
}

// listErasures returns the erasures in the entries from an index on, and maybe earlier ones. If one forgets a memory,
// it reads ever further back until it has the entry that stored it. Reading a whole archive each time would take hours.
func (r *run) listErasures(ctx context.Context, from int64) ([]entry.Erasure, error) {
	for back := int64(0); ; back = 2*back + torchwood.TileWidth {
		start := max(from-back, r.start.First)
		found, err := r.readErasures(newErasureSet(), start)
		if err != nil || start == 0 || found.lastIncomplete < from {
			return found.list, err
		}
		if start == r.start.First {
			return r.erasuresWithBase(ctx)
		}
	}
}

// erasuresWithBase returns all erasures in a backup that lacks the entry of a forgotten memory. The base snapshot keeps
// that entry. It needs no verification, because a certified entry names it by its digest.
func (r *run) erasuresWithBase(ctx context.Context) ([]entry.Erasure, error) {
	kept := newErasureSet()
	err := r.Dir.eachKeptEntry(ctx, r.start.First, func(e *entry.Entry) error {
		kept.add(e)
		return nil
	})
	if err != nil {
		return nil, err
	}

	// No certificate was compared with the base's own erasures, so they must erase nothing.
	kept.list = nil
	found, err := r.readErasures(kept, r.start.First)
	return found.list, err
}

// readErasures adds the entries from an index on to found.
func (r *run) readErasures(found erasureSet, from int64) (erasureSet, error) {
	for number := from / torchwood.TileWidth; number*torchwood.TileWidth < r.now.Size; number++ {
		if notes := r.notes[number]; notes != nil && !notes.mayErase {
			continue
		}

		_, entries, err := r.readEntries(number)
		if err != nil {
			return found, err
		}

		for _, text := range entries {
			if !mayErase(text) {
				continue
			}

			e, err := audit.ParseEntry(text)
			if err != nil {
				return found, err
			}
			found.add(e)
		}
	}

	return found, nil
}

// appendAttachment checks an attachment against its entry, and appends its record to a block.
func (r *run) appendAttachment(block []byte, listed *wire.EntryAttachment) (_ []byte, err error) {
	// An entry has several attachments.
	if r.lastEntry == nil || r.lastEntry.Index != listed.Index {
		if r.lastEntry, err = r.readEntryWith(audit.ParseBrief, listed.Index); err != nil {
			return nil, err
		}
		r.lastInput = nil
		if r.lastEntry.Envelope != nil {
			if input, isAttached := attachment.ParseDigest(r.lastEntry.Envelope.Payload.Data.At("input")); isAttached {
				r.lastInput = input.SHA256[:]
			}
		}
	}

	attached := attachment.Attachment{Text: listed.Text}
	if !pci.DecodeHex(attached.Salt[:], listed.Salt) {
		return nil, invalidf("the node returned a malformed salt for an attachment of entry %d", listed.Index)
	}

	// The node's archive should have had the text, so only a repair may accept that it is missing.
	if listed.Expired && r.hasArchive {
		r.unarchived = append(r.unarchived, listed.Index)
		return block, nil
	}

	// The files of an interrupted run may be damaged, so their inputs are read back.
	sum := attached.Remember()
	isSupplied := listed.Index > r.storedTo && (r.lastInput == nil || bytes.Equal(sum[:], r.lastInput))
	if notes := r.notes[listed.Index/torchwood.TileWidth]; notes != nil && isSupplied {
		notes.mayLackInput[listed.Index%torchwood.TileWidth] = false
	}
	return appendRecord(block, r.lastEntry, &attached)
}

// appendRecord appends the record of an attachment to a block, if its entry has signed it.
func appendRecord(block []byte, e *entry.Entry, attached *attachment.Attachment) ([]byte, error) {
	if !e.AdmitsAttachment(attached.Sum()) {
		return nil, invalidf("entry %d does not contain the digest of an attachment that the node returned for it",
			e.Index)
	}

	return attachmentstore.AppendRecord(block, &attachmentstore.Record{
		Entry:      e.Index,
		Session:    e.Outcome.Session,
		Agent:      e.Envelope.Sender.AgentID,
		Attachment: *attached,
	}), nil
}
