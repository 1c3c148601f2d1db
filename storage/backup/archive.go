package backup

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
)

// Limits of the attachments that are compared at a time.
const (
	comparedEntriesMax = 4 << 10
	comparedBytesMax   = 8 << 20
)

// Limits for an archive that is on a network mount.
const (
	// readTimeout is for a tile or a small file. It lets a client get the error before its own timeout, after retries.
	readTimeout            = 5 * time.Second
	attachmentsReadTimeout = 30 * time.Second // for the megabytes of attachments that a client's request may need
	// bulkReadTimeout is for a step of [Archive.Covers], such as bulkReadEntries. No client waits for that, and a step
	// that times out is repeated whole, so a slow archive must fit.
	bulkReadTimeout = 10 * time.Minute
	bulkReadEntries = 8 * torchwood.TileWidth
	// archiveReadsMax limits the concurrent reads, because each one that hangs occupies a thread.
	archiveReadsMax = 256
)

var errUnresponsive = errors.New("the archive is not responding")

// ErrArchiveDamaged accompanies [attachmentstore.ErrDamaged] if the file is the archive's, and not the node's.
var ErrArchiveDamaged = errors.New("the archive is damaged")

// Archive is a backup from which a running node reads what it has pruned. Every read has a deadline, because a dead
// network mount blocks system calls forever. It implements [ledger.Archive], and is safe for concurrent use.
type Archive struct {
	dir   Dir
	slots chan struct{}                        // one for each read that has not returned
	after func(time.Duration) <-chan time.Time // [time.After], except in tests
	fault atomic.Pointer[archiveFault]         // nil unless a read has found damage
}

// archiveFault is the latest read that has found damage.
type archiveFault struct {
	err    error
	repeat func(view ledger.View, erasures []entry.Erasure) error
}

// Fault returns the damage that a read has found, or nil. It never waits for the archive.
func (a *Archive) Fault() error {
	if fault := a.fault.Load(); fault != nil {
		return fault.err
	}
	return nil
}

// Recheck repeats the read that has found damage, and clears [Archive.Fault] if it succeeds.
func (a *Archive) Recheck(view ledger.View, erasures []entry.Erasure) {
	if fault := a.fault.Load(); fault != nil && fault.repeat(view, erasures) == nil {
		a.fault.CompareAndSwap(fault, nil)
	}
}

// Reject implements [ledger.Rejecter].
func (a *Archive) Reject(t tlog.Tile) {
	a.noteBadTile(t, fmt.Errorf("%s is damaged", a.dir.tilePath(t)))
}

func (a *Archive) noteBadTile(t tlog.Tile, err error) {
	a.fault.Store(&archiveFault{err: err, repeat: func(view ledger.View, _ []entry.Erasure) error {
		_, err := view.Tile(t)
		return err
	}})
}

// NewArchive returns the archive in a directory, which it does not access yet.
func NewArchive(dir Dir) *Archive {
	return &Archive{dir: dir, slots: make(chan struct{}, archiveReadsMax), after: time.After}
}

// readWithin returns the result of read, or an error if the timeout passes or ctx ends first. A system call cannot be
// interrupted, so read then continues in the background, and the caller must not use what it accesses.
func readWithin[T any](ctx context.Context, a *Archive, timeout time.Duration, read func() (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}

	var none T
	done := make(chan result, 1)
	deadline := a.after(timeout)
	slots := a.slots
	for {
		select {
		case slots <- struct{}{}:
			slots = nil // start only one read
			go func() {
				value, err := read()
				<-a.slots
				done <- result{value, err}
			}()
		case r := <-done:
			return r.value, r.err
		case <-ctx.Done():
			return none, context.Cause(ctx)
		case <-deadline:
			return none, fmt.Errorf("%w after %v: check the mount of %s", errUnresponsive, timeout, a.dir)
		}
	}
}

// AttachmentReader reads a voter's attachments, as [attachmentstore.Store.ReadRange] does.
type AttachmentReader func(first, last, bytesMax int64) (records []attachmentstore.Record, next int64, err error)

// Covers returns how far a node may prune, because the backup has all that it takes to prove the entries from an index
// on: the entries, their hashes, documents and attachments, and a certificate of the node's ledger. It reads each of
// them.
//
// The indexes are rounded down to whole tiles. Unless reached is to, the error says why, and what to do. attachments
// is nil for a node that has none.
//
// No view is open while it reads the archive, because a slow one would keep the node from closing its state.
func (a *Archive) Covers(
	ctx context.Context, state fsm.ViewOpener, attachments AttachmentReader, from, to int64,
) (reached int64, why error) {
	from = ledger.TileStart(from)
	to = ledger.TileStart(to)
	if from >= to {
		return to, nil
	}

	start, err := a.Start(ctx)
	if err != nil {
		return from, err
	}
	certified, err := readWithin(ctx, a, bulkReadTimeout, func() (*checkpoint.Checkpoint, error) {
		return a.dir.verifiedCheckpoint(ctx, state)
	})
	if err != nil {
		return from, err
	}

	// The archive may have begun with a voter that had pruned more than this one.
	if from < start.First {
		return from, fmt.Errorf("the archive is missing entries %d to %d, which this node has: run `bizra ledger "+
			"backup --out %s` with --node set to this node", from, start.First-1, format.Shell(string(a.dir)))
	}

	reached, err = a.coversEntries(ctx, certified, from, min(to, ledger.TileStart(certified.Size)))
	if attachments != nil {
		var lacking error
		reached, lacking = a.coversAttachments(ctx, attachments, from, reached)
		err = cmp.Or(lacking, err)
	}

	isNodeDamaged := errors.Is(err, attachmentstore.ErrDamaged) && !errors.Is(err, ErrArchiveDamaged)
	switch {
	case ctx.Err() != nil:
		return reached, context.Cause(ctx)
	case errors.Is(err, errUnresponsive), isNodeDamaged:
		return reached, err // the archive needs no repair
	case err != nil:
		// The ledger is sound, so the error must not say or match that it is not valid.
		if invalid, ok := errors.AsType[*audit.InvalidError](err); ok {
			err = invalid.Cause
		}
		return reached, fmt.Errorf("the archive needs repair (%s): "+
			"run `bizra ledger backup --all --out %s` against this node", err.Error(), format.Shell(string(a.dir)))
	case reached < to:
		return reached, fmt.Errorf("the archive has only %s: run `bizra ledger backup --out %s`",
			format.Count(certified.Size, "entry", "entries"), format.Shell(string(a.dir)))
	}
	return reached, nil
}

// Start returns where the archive begins. If it has no backup, cannot be read or awaits a repair, the error says so.
func (a *Archive) Start(ctx context.Context) (Start, error) {
	return readWithin(ctx, a, readTimeout, func() (Start, error) {
		_, err := a.dir.latestCheckpoint(ctx)
		if errors.Is(err, wire.ErrNotFound) {
			err = errors.New("the archive has no completed backup")
		}
		if err != nil {
			return Start{}, fmt.Errorf("%w: check that it is mounted, and run `bizra ledger backup --out %s`",
				err, format.Shell(string(a.dir)))
		}

		if err := a.dir.checkNoRepairPending(); err != nil {
			return Start{}, err
		}
		return a.dir.Start()
	})
}

// verifiedCheckpoint returns the backup's latest checkpoint, if it passes [Dir.checkSameLedger].
func (d Dir) verifiedCheckpoint(ctx context.Context, state fsm.ViewOpener) (*checkpoint.Checkpoint, error) {
	certified, err := d.latestCheckpoint(ctx)
	if err != nil {
		return nil, err
	}
	return certified, d.checkSameLedger(ctx, state, certified)
}

// checkSameLedger checks that the backup's certificate is valid, and that its root is one of the node's ledger.
func (d Dir) checkSameLedger(ctx context.Context, state fsm.ViewOpener, certified *checkpoint.Checkpoint) error {
	root, err := fsm.Query(state, func(v *fsm.View) (merkle.Hash, error) {
		return v.Ledger().Local().Root(certified.Size)
	})
	if err != nil {
		return fmt.Errorf("this node cannot compare its ledger with the %s of the archive %s: %w",
			format.Count(certified.Size, "entry", "entries"), d, err)
	}
	if root != certified.Root {
		return fmt.Errorf("the archive %s contains a different ledger (%s): check --archive", d, certified.OriginLine)
	}

	doc, err1 := d.Document(ctx)
	note, err2 := d.Checkpoint(ctx)
	if err = cmp.Or(err1, err2); err == nil {
		// Anybody can sign under a document of their own.
		_, err1 = fsm.Query(state, func(v *fsm.View) ([]byte, error) { return v.Documents().Text(doc.Digest()) })
		_, err2 = certificate.NewClient(doc).Verify(note)
		err = cmp.Or(err1, err2)
	}
	if err != nil {
		return fmt.Errorf("the archive's certificate cannot be verified (%w): run `bizra ledger backup --all --out %s`",
			err, format.Shell(string(d)))
	}
	return nil
}

// coversEntries calls [Dir.coversEntries] on a few tiles at a time. Each call has its own deadline, so that a slow
// archive still passes.
func (a *Archive) coversEntries(ctx context.Context, certified *checkpoint.Checkpoint, from, to int64) (int64, error) {
	for from < to {
		first := from
		reached, err := readWithin(ctx, a, bulkReadTimeout, func() (int64, error) {
			return a.dir.coversEntries(ctx, certified, first, min(first+bulkReadEntries, to))
		})

		from = max(from, reached) // reached is 0 after a timeout
		if err != nil || ctx.Err() != nil {
			return from, err
		}
	}
	return from, nil
}

// coversEntries checks tiles of entries against the certified root. That reads all tiles of hashes above them too.
func (d Dir) coversEntries(ctx context.Context, certified *checkpoint.Checkpoint, from, to int64) (int64, error) {
	tiles := audit.NewTiles(ctx, d, "", tlog.Tree{N: certified.Size, Hash: certified.Root})
	for ; from < to && ctx.Err() == nil; from += torchwood.TileWidth {
		_, entries, err := tiles.Entries(from / torchwood.TileWidth)
		if err != nil {
			return from, err
		}

		for i, entry := range entries {
			if err := d.checkNamedDocument(ctx, from+int64(i), entry); err != nil {
				return from, err
			}
		}
	}
	return from, nil
}

// checkNamedDocument checks the document without which an entry cannot be replayed, if there is one.
func (d Dir) checkNamedDocument(ctx context.Context, index int64, text []byte) error {
	if !mayNameDocument(index, text) {
		return nil
	}

	entry, err := audit.ParseEntry(text)
	if err != nil {
		return err
	}
	digest, named := entry.Activates()
	if !named {
		digest, named = entry.RequiredDocument()
	}
	if !named {
		return nil
	}

	document, err := d.DocumentText(ctx, hex.EncodeToString(digest[:]))
	if err == nil && federation.DigestOf(document) != digest {
		return fmt.Errorf("federation document %x is damaged", digest)
	}
	return err
}

// coversAttachments checks that the backup has an intact copy of each attachment that the node has.
func (a *Archive) coversAttachments(ctx context.Context, attachments AttachmentReader, from, to int64) (int64, error) {
	for from < to && ctx.Err() == nil {
		last := min(from+comparedEntriesMax, to) - 1
		copies, end, err := a.readAttachments(ctx, bulkReadTimeout, nil, from, last, comparedBytesMax)
		if err != nil {
			return ledger.TileStart(from), err
		}
		archived := map[attachmentKey]bool{}
		for i := range copies {
			archived[attachmentKey{copies[i].Entry, copies[i].Attachment.Sum()}] = true
		}

		own, next, err := attachments(from, end-1, comparedBytesMax)
		if err != nil {
			return ledger.TileStart(from), err
		}
		for i := range own {
			// The archive may still have an input that the node has lost.
			entry := own[i].Entry
			if !archived[attachmentKey{entry, own[i].Attachment.Sum()}] && !own[i].Attachment.IsLossMarker() {
				return ledger.TileStart(entry), fmt.Errorf("an attachment of entry %d is damaged or missing", entry)
			}
		}
		from = next
	}
	return ledger.TileStart(from), nil
}

// readAttachments is [Dir.readAttachments] with a deadline. It records damage as the fault of the archive.
func (a *Archive) readAttachments(
	ctx context.Context, timeout time.Duration, erasures []entry.Erasure, first, last, bytesMax int64,
) (_ []attachmentstore.Record, next int64, _ error) {
	type page struct {
		records []attachmentstore.Record
		next    int64
	}

	read, err := readWithin(ctx, a, timeout, func() (page, error) {
		records, next, err := a.dir.readAttachments(erasures, first, last, bytesMax)
		return page{records, next}, err
	})
	if !errors.Is(err, attachmentstore.ErrDamaged) {
		return read.records, read.next, err
	}

	a.fault.Store(&archiveFault{err: err, repeat: func(_ ledger.View, erasures []entry.Erasure) error {
		later := context.WithoutCancel(ctx)
		_, _, err := a.readAttachments(later, attachmentsReadTimeout, erasures, first, last, bytesMax)
		return err
	}})
	return nil, 0, fmt.Errorf("%w: %w", ErrArchiveDamaged, err)
}

// Tile returns an unverified tile, as [Dir.Tile] does.
func (a *Archive) Tile(t tlog.Tile) ([]byte, error) {
	data, err := readWithin(context.Background(), a, readTimeout, func() ([]byte, error) { return a.dir.tile(t) })
	if invalid, ok := errors.AsType[*audit.InvalidError](err); ok {
		a.noteBadTile(t, invalid.Cause)
	} else if err != nil && !errors.Is(err, merkle.ErrPruned) && !errors.Is(err, errUnresponsive) {
		a.noteBadTile(t, err)
	}
	return data, err
}

// PrunedAttachments returns attachments that a node has pruned or let expire, as [attachmentstore.Store.ReadRange]
// does, but at most those of one tile. It leaves out erased attachments, and those that their entry has not signed. If
// the node has no archive or cannot read it, the error is a [*ledger.PrunedError].
func (a *Archive) PrunedAttachments(
	view ledger.View, erasures []entry.Erasure, first, last, bytesMax int64,
) (signed []attachmentstore.Record, next int64, _ error) {
	// The entries come first, so that an archive that is not mounted does not look like one without attachments.
	end := min(last+1, ledger.TileStart(first)+torchwood.TileWidth)
	entries, err := view.Entries(first, end, math.MaxInt)
	if err != nil {
		return nil, 0, err
	}

	last = first + int64(len(entries)) - 1
	ctx := context.Background()
	erasures = append([]entry.Erasure{}, erasures...) // nil would mean that they are unknown
	records, next, err := a.readAttachments(ctx, attachmentsReadTimeout, erasures, first, last, bytesMax)
	if errors.Is(err, errUnresponsive) {
		firstRetained, _ := view.First() // reading the entries has already read it
		return nil, 0, &ledger.PrunedError{First: firstRetained, Archive: err}
	}
	if err != nil {
		return nil, 0, err
	}

	for _, record := range records {
		entry, err := entry.Parse(entries[record.Entry-first])
		if err != nil {
			return nil, 0, err
		}
		if entry.AdmitsAttachment(record.Attachment.Sum()) {
			signed = append(signed, record)
		}
	}
	return signed, next, nil
}

// HasAttachments returns an error unless the archive has a voter's attachments of the entries in [from, to).
func (a *Archive) HasAttachments(
	ctx context.Context, state fsm.ViewOpener, attachments AttachmentReader, from, to int64,
) error {
	if _, err := a.Start(ctx); err != nil {
		return err
	}

	certified, err := readWithin(ctx, a, bulkReadTimeout, func() (*checkpoint.Checkpoint, error) {
		return a.dir.verifiedCheckpoint(ctx, state)
	})
	if err == nil && certified.Size < to {
		err = fmt.Errorf("it has only %s", format.Count(certified.Size, "entry", "entries"))
	}
	if err == nil {
		_, err = a.coversAttachments(ctx, attachments, from, to)
	}
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return fmt.Errorf("expired attachments wait for the archive: run `bizra ledger backup --out %s`: %w",
			format.Shell(string(a.dir)), err)
	}
	return nil
}
