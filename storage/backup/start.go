package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
)

// If the node has pruned, and has no archive, a new backup cannot begin at entry 0. It then has all entries that the
// node still serves, and a base snapshot from which they can be replayed. A later run adds earlier entries if its node
// has them.

// Start says where a backup begins. It is zero for one that has all entries. Both numbers are multiples of the width of
// a tile.
type Start struct {
	First     int64 `json:"first"`      // entry
	FirstHash int64 `json:"first_hash"` // the first entry whose hash the backup has
}

// Start returns where the backup begins. Only an audit verifies that. The error matches [ErrDamaged] for a file that
// cannot be decoded.
func (d Dir) Start() (start Start, err error) {
	text, err := d.read(startName)
	if errors.Is(err, wire.ErrNotFound) {
		return start, nil
	}
	if err != nil {
		return start, err
	}

	err = json.Unmarshal(text, &start)
	isOrdered := 0 <= start.FirstHash && start.FirstHash <= start.First && start.First <= merkle.SizeMax
	isAligned := start.First%torchwood.TileWidth == 0 && start.FirstHash%torchwood.TileWidth == 0
	if err != nil || !isOrdered || !isAligned {
		return Start{}, fmt.Errorf("%s %w: run `bizra ledger backup --all --out %s` while the region is running",
			d.path(startName), ErrDamaged, format.Shell(string(d)))
	}
	return start, nil
}

// FindStart is [Dir.Start] for a finished backup that may be damaged. If the file is lost or cannot be decoded, the
// backup begins where its tiles do.
func (d Dir) FindStart(ctx context.Context) (Start, error) {
	start, err := d.Start()
	_, noBase := os.Stat(d.path(baseName))
	mayBeLost := err == nil && start == Start{} && noBase == nil
	if !mayBeLost && !errors.Is(err, ErrDamaged) {
		return start, err
	}

	latest, err := d.latestCheckpoint(ctx)
	if err != nil {
		return Start{}, err
	}

	start.First = d.firstInFiles(-1, ledger.TileStart(latest.Size))
	start.FirstHash = d.firstInFiles(0, start.First)
	return start, nil
}

// firstInFiles returns the first entry from which the backup has a file for each tile of a level up to end.
func (d Dir) firstInFiles(level int, end int64) int64 {
	for ; end > 0; end -= torchwood.TileWidth {
		tile := tlog.Tile{H: torchwood.TileHeight, L: level, N: end/torchwood.TileWidth - 1, W: torchwood.TileWidth}
		if _, err := os.Stat(d.tilePath(tile)); err != nil {
			break
		}
	}
	return end
}

// explainMissing returns the error for a tile that has no file: missing, or [merkle.ErrPruned] if it lies before the
// start.
func (d Dir) explainMissing(t tlog.Tile, missing error) error {
	start, err := d.Start()
	if err != nil {
		return missing
	}

	first := start.FirstHash
	if t.L < 0 {
		first = start.First
	}
	if t.N < first>>(torchwood.TileHeight*(max(t.L, 0)+1)) {
		return fmt.Errorf("%w: %s started from a snapshot and does not contain entries before %d: use an older backup",
			merkle.ErrPruned, d, start.First)
	}
	return missing
}

// BaseSnapshots returns the directory with the base snapshot. Unlike the others, that is never replaced.
func (d Dir) BaseSnapshots() *snapshot.Dir { return snapshot.NewDir(d.path(baseName)) }

// Base returns the unverified base snapshot of a backup that lacks the first entries, and the document that it names.
// The error matches [audit.ErrInvalid] if one of them is damaged or missing.
func (d Dir) Base(ctx context.Context) (*snapshot.Info, *federation.Document, error) {
	list, err := d.BaseSnapshots().List()
	if err != nil {
		return nil, nil, err
	}
	if len(list) == 0 {
		return nil, nil, invalidf("the snapshot in %s is damaged or missing", d.path(baseName))
	}

	doc, err := d.documentWithDigest(ctx, list[0].DocumentDigest)
	return &list[0], doc, err
}

// documentWithDigest returns a federation document. The error matches [audit.ErrInvalid] if it is damaged or missing.
func (d Dir) documentWithDigest(ctx context.Context, digest [32]byte) (*federation.Document, error) {
	text, err := d.DocumentText(ctx, fmt.Sprintf("%x", digest))
	if err != nil || federation.DigestOf(text) != digest {
		return nil, invalidf("%s is damaged or missing", d.path(documentsName, documentFile(digest)))
	}
	return federation.Parse(text)
}

// eachKeptEntry visits the entries before first that the base snapshot keeps, such as memories. It verifies nothing.
func (d Dir) eachKeptEntry(ctx context.Context, first int64, visit func(*entry.Entry) error) error {
	if first == 0 {
		return nil
	}

	info, _, err := d.Base(ctx)
	if err != nil {
		return err
	}
	file, err := d.BaseSnapshots().Open(info.Size)
	if err != nil {
		return err
	}

	err = snapshot.KeptEntries(file, func(e *entry.Entry) error {
		if e.Index >= first {
			return context.Cause(ctx)
		}
		return visit(e)
	})
	if errors.Is(err, snapshot.ErrInvalid) {
		err = invalidf("%s: %w", file.Name(), err)
	}
	return errors.Join(err, file.Close())
}

// IsPruned reports whether a node has pruned what was requested, and has no archive or cannot read it.
func IsPruned(err error) bool {
	problem, ok := errors.AsType[*wire.Problem](err)
	return errors.Is(err, merkle.ErrPruned) || (ok && problem.FirstEntry > 0 && problem.Temporary())
}

// findStart decides where the backup begins, and copies the entries and hashes that this adds before its former start.
func (r *run) findStart(ctx context.Context) (err error) {
	recorded, unreadable := r.Dir.Start()
	switch {
	case r.was == nil:
		r.start = Start{First: r.first, FirstHash: r.first}
	case r.All:
		r.start, err = r.Dir.FindStart(ctx)
	default:
		r.start, err = recorded, unreadable
	}
	if err != nil {
		return err
	}
	isUnknown := r.was == nil || unreadable != nil || r.start != recorded

	// The node has the later ones itself, and copyEntries reads them. Its archive may have any number of earlier ones.
	had := r.start
	r.start.First, err = r.copyEarlierTiles(ctx, min(had.First, r.first), func(number int64) error {
		data, _, err := r.readEntries(number)
		if err != nil {
			return err
		}
		return r.Dir.putTile(audit.EntriesTile(number, r.now.Size), data)
	})
	if err != nil {
		return err
	}

	// The archive may only be unmounted. The node would prune against the new backup, which the mount later hides.
	beginsAtSnapshot := r.was == nil && r.start.First > 0
	if beginsAtSnapshot && r.hasArchive && !r.AllowPartial {
		return fmt.Errorf("%w: %s has no backup, and the node cannot read the entries before %d from its archive. "+
			"Check that both are mounted. If the archive is lost, run the backup once with --allow-partial",
			ErrPartial, r.Dir, r.start.First)
	}

	// With these hashes, a restored region can prove that it extends older certificates.
	hashesEnd := min(had.FirstHash, r.start.First)
	if r.All {
		hashesEnd = r.start.First
	}
	r.start.FirstHash, err = r.copyEarlierTiles(ctx, hashesEnd, func(number int64) error {
		return r.preferLocal(func() error {
			_, err := r.tiles.Hashes(number)
			return err
		})
	})

	r.readsAll = r.All || isUnknown || r.start.First < had.First
	r.startMoved = r.start != had || isUnknown
	return err
}

// copyEarlierTiles copies the tiles before an entry, from the latest on, until the node lacks one. It returns the first
// entry of the last one that it has copied.
func (r *run) copyEarlierTiles(ctx context.Context, first int64, copyTile func(number int64) error) (int64, error) {
	for end := first; first > 0; first -= torchwood.TileWidth {
		err := errors.Join(context.Cause(ctx), copyTile(first/torchwood.TileWidth-1))
		if IsPruned(err) {
			break
		}
		if err := errors.Join(err, r.failed); err != nil {
			return 0, err
		}
		r.Progress(end-first+torchwood.TileWidth, end)
	}
	return first, nil
}

// saveStart makes the earlier entries part of the backup. A backup that has always had all entries needs no file. One
// that had the file keeps it, because a tool that copies the directory may not copy a deletion.
func (r *run) saveStart() error {
	_, err := os.Stat(r.Dir.path(startName))
	needsNoFile := r.start == Start{} && errors.Is(err, fs.ErrNotExist)
	if !r.startMoved || needsNoFile {
		return nil
	}

	text, err := json.Marshal(r.start)
	if err != nil {
		return err
	}
	return replaceFile(r.Dir.path(startName), append(text, '\n'))
}

// copyBase gives a backup that lacks the first entries its base snapshot, and the documents from then on. It never
// replaces a usable one, because a later one would leave fewer entries to replay.
func (r *run) copyBase(ctx context.Context) error {
	if r.start.First == 0 || !r.readsAll {
		return nil
	}

	list, err := r.Dir.BaseSnapshots().List()
	if err != nil {
		return err
	}
	for i := range list {
		usable, err := r.isUsableBase(ctx, &list[i])
		if err != nil {
			return err
		}
		if usable {
			return r.keepOnlyBase(&list[i])
		}
	}

	size, err := r.oldestSnapshot(ctx)
	if err != nil {
		return err
	}
	file := &download{fetch: func(offset int64) ([]byte, error) {
		return r.Source.SnapshotPart(ctx, size, offset, r.Token)
	}}

	added, err := r.Dir.BaseSnapshots().AddVerified(file, func(whole io.Reader) error {
		return r.verifyBase(ctx, whole)
	})
	if err != nil {
		return err
	}
	return r.keepOnlyBase(&added)
}

// isUsableBase reports whether the backup can be replayed from a snapshot that an earlier run has copied.
func (r *run) isUsableBase(ctx context.Context, info *snapshot.Info) (_ bool, err error) {
	file, err := r.Dir.BaseSnapshots().Open(info.Size)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	_, err = snapshot.Check(file)
	if errors.Is(err, snapshot.ErrInvalid) {
		return false, nil
	}
	if err != nil || info.First() < r.start.First {
		return false, err
	}

	// In a finished backup, no response of this node may speak against it, so use only the backup's own files. If
	// others of those are damaged, this run repairs them, and the next one can tell.
	if r.was != nil {
		return !errors.Is(r.Dir.verifySnapshot(ctx, file), snapshot.ErrInvalid), nil
	}

	// An unfinished run may have left the base of another ledger.
	err = r.preferLocal(func() error { return r.verifyBase(ctx, io.NewSectionReader(file, 0, info.Bytes)) })
	if errors.Is(err, audit.ErrInvalid) || errors.Is(err, snapshot.ErrInvalid) {
		return false, nil
	}
	return err == nil, err
}

// keepOnlyBase copies the documents that a base snapshot needs, and then removes all other files beside it.
func (r *run) keepOnlyBase(info *snapshot.Info) error {
	if _, err := r.copyDocumentsSince(info.Document); err != nil {
		return err
	}

	kept, err := r.Dir.BaseSnapshots().Open(info.Size)
	if err != nil {
		return err
	}
	files, err := os.ReadDir(r.Dir.path(baseName))
	for _, file := range files {
		if file.Name() != filepath.Base(kept.Name()) {
			err = errors.Join(err, os.RemoveAll(r.Dir.path(baseName, file.Name())))
		}
	}
	return errors.Join(err, kept.Close())
}

// oldestSnapshot returns the size of the node's snapshot after which an audit can replay most entries.
func (r *run) oldestSnapshot(ctx context.Context) (size int64, err error) {
	offered, err := r.Source.Snapshots(ctx, r.Token)
	if err != nil {
		return 0, err
	}

	var sizes []int64
	for _, one := range offered.Snapshots {
		if one.Size <= r.now.Size {
			sizes = append(sizes, one.Size)
		}
	}
	if len(sizes) == 0 {
		return 0, fmt.Errorf("the node has pruned entries before %d and has no snapshot to start a backup from: "+
			"it writes one within a minute of its next certificate, so try again then", r.start.First)
	}
	return slices.Min(sizes), nil
}

// verifyBase reads a snapshot, and checks that it has a certified state of the certified ledger. Its keys may be
// retired by now, so what counts is that the certified tree begins with its entries.
func (r *run) verifyBase(ctx context.Context, file io.Reader) error {
	var header bytes.Buffer
	info, err := snapshot.ReadInfo(io.TeeReader(file, &header))
	if err != nil {
		return err
	}
	if info.First() < r.start.First || info.Size > r.now.Size {
		return invalidf("the node offers a snapshot of entries %d to %d but serves entries %d to %d",
			info.First(), info.Size, r.start.First, r.now.Size)
	}

	doc, err := r.copyDocumentsSince(info.Document)
	if err != nil {
		return err
	}
	if _, err := certificate.NewClient(doc).Verify(info.Certificate); err != nil {
		return invalidf("the certificate of the node's snapshot: %w", err)
	}
	if err := r.tiles.CheckExtends(tlog.Tree{N: info.Size, Hash: info.Root}); err != nil {
		return err
	}
	return verifyState(ctx, doc, io.MultiReader(&header, file), r.readEntries)
}

// copyDocumentsSince copies the federation documents from a version to the certified one, and returns the first of
// them. Each has the digest of its predecessor.
func (r *run) copyDocumentsSince(version int64) (*federation.Document, error) {
	for digest := r.now.DocumentDigest; ; {
		text, err := r.documents.text(digest)
		if err != nil {
			return nil, err
		}
		doc, err := federation.Parse(text)
		if err != nil {
			return nil, err
		}

		r.documents.activated[digest] = text
		if err := replaceFile(r.Dir.path(documentsName, documentFile(digest)), text); err != nil ||
			doc.Version <= version {
			return doc, err
		}
		digest = doc.Previous
	}
}

// copyPermanentAttachments passes on the attachments that outlive their pruned entries, such as those of memories.
func (r *run) copyPermanentAttachments(ctx context.Context, add func(block []byte) error) error {
	if !r.readsAll || r.report.NoAttachments {
		return nil
	}

	copyAttachments := func(e *entry.Entry) error {
		if e.Envelope == nil || len(attachment.DigestsIn(e.Envelope.Payload.Data)) == 0 {
			return nil
		}

		// A voter without such an attachment looks for it in its archive.
		attachments, err := r.Source.Attachments(ctx, strconv.FormatInt(e.Index, 10), r.Token)
		if IsPruned(err) || r.skipIfDamaged(e.Index, err) {
			return nil
		}
		if err != nil {
			return err
		}

		var block []byte
		for i := range attachments {
			if block, err = appendRecord(block, e, &attachments[i]); err != nil {
				return err
			}
		}
		return add(block)
	}
	if err := r.Dir.eachKeptEntry(ctx, r.start.First, copyAttachments); err != nil || !r.isRepair() {
		return err
	}

	// A voter serves pages of pruned entries from its archive, which may be this backup. It has its own copy of each
	// memory, but serves that only if it is asked for the entry.
	return r.Dir.eachEntry(ctx, r.start.First, r.now.Size, func(index int64, text []byte) error {
		if index >= r.first || !bytes.Contains(text, []byte(action.MemoryStore)) {
			return nil
		}

		e, err := audit.ParseEntry(text)
		if err != nil || !e.Accepted(action.MemoryStore) {
			return err
		}
		return copyAttachments(e)
	})
}
