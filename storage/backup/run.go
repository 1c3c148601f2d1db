package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net/http"
	"os"
	"slices"
	"syscall"
	"time"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	certificateWait = 30 * time.Second // for one that covers what was acknowledged before the run
	certificatePoll = 200 * time.Millisecond
	leaderWait      = 15 * time.Second // longer than an election
)

// ErrBusy is returned while another run writes to the same directory.
var ErrBusy = errors.New("another backup is writing to this directory: wait for it to finish")

// ErrNotBackup is returned for a directory with other files. A run would mix its files with them, and could replace
// some.
var ErrNotBackup = errors.New("is not empty and is not a backup")

// ErrOlder is returned if the node has fewer certified entries than the backup.
var ErrOlder = errors.New("the backup is newer than the node")

// ErrDamaged is returned for a page of certificates that cannot be decoded.
var ErrDamaged = errors.New("is damaged")

// ErrIncomplete is returned by [Report.Err].
var ErrIncomplete = errors.New("the backup is incomplete")

// ErrPartial is returned if a run would begin a backup that lacks entries of the node's archive.
var ErrPartial = errors.New("a new backup would be missing the earliest entries")

var errOtherRegion = errors.New("choose another directory")

// IsPermanent reports whether later runs will fail like this one until somebody acts.
func IsPermanent(err error) bool {
	p, ok := errors.AsType[*wire.Problem](err)
	if ok && (p.Status == http.StatusUnauthorized || p.Status == http.StatusForbidden) {
		return true
	}

	lasting := []error{
		audit.ErrInvalid, ErrOlder, ErrNotBackup, ErrDamaged, errOtherRegion, fs.ErrPermission, syscall.EROFS,
		merkle.ErrPruned,
	}
	return slices.ContainsFunc(lasting, func(e error) bool { return errors.Is(err, e) })
}

// Source is the node whose ledger is copied. [client.Client] implements it.
type Source interface {
	audit.Source
	certificate.Source
	Status(ctx context.Context) (*wire.Status, error)
	EntryAttachments(ctx context.Context, from int64, token string) (*wire.EntryAttachments, error)
	Attachments(ctx context.Context, id, token string) ([]attachment.Attachment, error)
	Snapshots(ctx context.Context, token string) (*wire.Snapshots, error)
	SnapshotPart(ctx context.Context, size, offset int64, token string) ([]byte, error)
}

// Config says what to copy.
type Config struct {
	Source Source
	// Stale reads the same node with [client.Config.Stale]. The run uses it if the region has no leader. It may be nil.
	Stale Source
	Dir   Dir
	// Token is a reader token. It is not needed if the region's entries are public.
	Token string
	// Document is a federation document that the caller trusts. Without it, the first run trusts the node, and later
	// runs trust what the first one has found.
	Document *federation.Document
	// All makes the run check every file that is there already, and replace damaged and missing ones.
	All bool
	// AllowPartial lets the run begin a backup at a snapshot, although the node has an archive: see [ErrPartial].
	AllowPartial bool
	// Progress is called with the number of entries read and the total. It may be nil.
	Progress func(done, total int64)
}

// Report says what a run has done.
type Report struct {
	Federation    string `json:"federation"`
	Region        string `json:"region"`
	Entries       int64  `json:"entries"`        // of the ledger, up to the end of the backup
	First         int64  `json:"first_entry"`    // the backup lacks the entries before it
	New           int64  `json:"new"`            // entries that this run added
	Missing       int64  `json:"missing"`        // entries of the node without a certificate
	LogTime       int64  `json:"log_time_ms"`    // of the last entry in the backup
	NoAttachments bool   `json:"no_attachments"` // the node is not a voter, so it has no attachments
	Leaderless    bool   `json:"leaderless"`     // no leader confirmed that the node has the latest entries

	// MissingInputs counts the calls whose input the node did not supply in this run.
	MissingInputs audit.MissingInputs `json:"missing_inputs,omitzero"`
	// Damage says which file of the node or of the backup is damaged, if the run has met one, and what to do.
	Damage string `json:"damage,omitempty"`
	// Salvaged lists the damaged files that the run has replaced with their intact parts.
	Salvaged []string `json:"salvaged,omitempty"`
	// Lost counts the missing inputs that this run has recorded as permanently lost.
	Lost int `json:"lost,omitempty"`
}

// Err returns an error that wraps [ErrIncomplete] if the backup may lack entries or inputs that the region had
// acknowledged before the run.
func (r *Report) Err() error {
	switch {
	case r.Leaderless:
		return fmt.Errorf("%w: the node cannot reach a leader, so other nodes may have more entries", ErrIncomplete)
	case r.Missing > 0:
		return fmt.Errorf("%w: it is missing %s", ErrIncomplete, format.Count(r.Missing, "entry", "entries"))
	case r.Damage != "":
		return fmt.Errorf("%w: %s", ErrIncomplete, r.Damage)
	case len(r.MissingInputs.Unaccepted) > 0 && !r.NoAttachments:
		return fmt.Errorf("%w: the node did not supply every input: run the backup again with --all, against "+
			"another voter if there is one", ErrIncomplete)
	case r.Lost > 0:
		return fmt.Errorf("%w: %s permanently lost, unless you have another copy. The loss is now recorded, so later "+
			"backups and audits will pass", ErrIncomplete, format.Count(r.Lost, "input is", "inputs are"))
	}
	return nil
}

type run struct {
	Config
	node      *nodeSource
	documents documentCopier
	was       *checkpoint.Checkpoint // nil on the first run
	served    []byte                 // certificate of the new entries
	first     int64                  // the node has pruned the entries before it
	report    Report

	hasArchive bool    // the node was given one, whether it can read it or not
	unarchived []int64 // entries whose attachments have expired on the node, and which its archive lacks

	// The fields below are set only once the certificate is verified.
	now    checkpoint.Checkpoint
	tiles  *audit.Tiles // of the tree of now
	last   bundle       // last bundle that was read
	failed error        // errors from writing tiles of hashes

	lastEntry *entry.Entry         // of the last attachment that was checked
	lastInput []byte               // SHA-256 of its input, if that is an attachment
	notes     map[int64]*tileNotes // of the tiles that this run has copied
	storedTo  int64                // last entry with an attachment from an earlier run

	start      Start // of the backup after this run
	startMoved bool
	readsAll   bool // entries and attachments are copied from the start on, and not only the new ones

	skipped []int64 // the entries from which the node could not read attachments
}

// Run brings a backup up to date.
func Run(ctx context.Context, cfg Config) (report Report, err error) {
	if cfg.Progress == nil {
		cfg.Progress = func(int64, int64) {}
	}
	if err := durable.MkdirAll(string(cfg.Dir), dirMode); err != nil {
		return report, fmt.Errorf("create the backup directory: %w", err)
	}
	if err := cfg.Dir.checkIsBackup(ctx); err != nil {
		return report, err
	}

	lock, err := cfg.Dir.lock()
	if err != nil {
		return report, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()

	r := &run{Config: cfg, notes: map[int64]*tileNotes{}, node: &nodeSource{Source: cfg.Source, dir: cfg.Dir}}
	r.documents = documentCopier{ctx: ctx, source: r.node, activated: map[[32]byte][]byte{}}
	verified, err := r.begin(ctx)
	if err == nil {
		err = r.update(ctx, verified)
	} else if r.was != nil {
		err = cmp.Or(cfg.Dir.checkOwnCertificate(ctx), err) // a damaged one looks like that of another ledger
	}
	if IsPruned(err) {
		err = fmt.Errorf("the node has pruned entries that are missing from %s: choose a voter that still has "+
			"them. If a backup was started while this one was not mounted, the entries are in that backup: look "+
			"beneath the mount point. Otherwise, keep this backup and start a new one in an empty directory (%w)",
			cfg.Dir, err)
	}
	return r.report, err
}

// update makes all changes to the backup. It reads entries only through the hashes of a verified certificate, so an
// entry that no quorum has signed can neither add nor erase anything.
func (r *run) update(ctx context.Context, verified certificate.Verified) error {
	r.now = verified.Checkpoint()
	r.tiles = audit.NewTiles(ctx, r.node, r.Token, tlog.Tree{N: r.now.Size, Hash: r.now.Root})
	r.tiles.Save = func(t tlog.Tile, data []byte) { r.failed = errors.Join(r.failed, r.Dir.putTile(t, data)) }

	if err := r.findStart(ctx); err != nil {
		return err
	}
	if err := r.copyBase(ctx); err != nil {
		return err
	}
	if err := r.copyEntries(ctx); err != nil {
		return err
	}
	if err := r.copyAttachments(ctx); err != nil {
		return err
	}
	if err := r.saveStart(); err != nil {
		return err
	}
	if err := r.writeCheckpoint(); err != nil {
		return err
	}

	// This comes last, because a snapshot is of no use without the entries before it.
	err := r.copySnapshot(ctx)
	if errors.Is(err, wire.ErrNotFound) { // the node has removed it, and says why
		r.report.Damage = cmp.Or(r.report.Damage, "the backup lacks only the node's snapshot: "+err.Error())
		return nil
	}
	if errors.Is(err, snapshot.ErrInvalid) {
		err = fmt.Errorf("%w. To replace it, run `bizra ledger audit --report` on the node", err)
	}
	if err != nil {
		return fmt.Errorf("the backup has all entries, but not the node's snapshot: %w", err)
	}
	return nil
}

// begin finds out what to copy, and writes nothing. It returns the node's certificate, unless the light client refuses
// that or the node's ledger does not continue the backup.
func (r *run) begin(ctx context.Context) (none certificate.Verified, err error) {
	fed, err := r.fetchFederation(ctx)
	if err != nil {
		return none, err
	}

	r.report.Federation = fed.Federation
	r.report.Region = fed.Region
	r.was, err = r.Dir.latestCheckpoint(ctx)
	if err != nil && !errors.Is(err, wire.ErrNotFound) {
		return none, err
	}
	if r.was != nil && (r.was.Federation() != fed.Federation || r.was.Region() != fed.Region) {
		return none, fmt.Errorf("%s contains a backup of region %q of %q, but the node belongs to region %q of %q: %w",
			r.Dir, r.was.Region(), r.was.Federation(), fed.Region, fed.Federation, errOtherRegion)
	}

	claimed, err := r.awaitCertificate(ctx)
	if err != nil {
		return none, err
	}
	if claimed.Federation() != fed.Federation || claimed.Region() != fed.Region {
		return none, fmt.Errorf("%w: the node belongs to region %q of %q, but its checkpoint belongs to %q",
			audit.ErrInvalid, fed.Region, fed.Federation, claimed.OriginLine)
	}

	if r.was != nil {
		if err := r.checkExtendsBackup(ctx, claimed); err != nil {
			return none, err
		}
	}
	return r.verifyCertificate(ctx, claimed)
}

// fetchFederation makes a linearizable read, so the node then has every acknowledged entry. Without a leader, the run
// takes what the node has.
func (r *run) fetchFederation(ctx context.Context) (*wire.Federation, error) {
	if r.Stale == nil {
		return r.Source.Federation(ctx)
	}

	fed, err := r.Stale.Federation(ctx) // waits for a node that restarts
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()

	if _, err := r.Source.Federation(ctx); err != nil {
		r.Source = r.Stale
		r.node.Source = r.Stale
		r.report.Leaderless = true
	}
	return fed, nil
}

// awaitCertificate waits for a certificate of all entries that the node has now. After certificateWait, it accepts the
// latest one.
func (r *run) awaitCertificate(ctx context.Context) (claimed *checkpoint.Checkpoint, err error) {
	status, err := r.Source.Status(ctx)
	if err != nil {
		return nil, err
	}

	r.first = status.Ledger.First
	r.hasArchive = status.Retention.Archive != "" && status.Retention.Archive != wire.NoArchive
	r.report.NoAttachments = status.Role != wire.RoleVoter
	for until := time.Now().Add(certificateWait); ; {
		r.served, err = r.Source.Checkpoint(ctx)
		if err == nil {
			if claimed, err = checkpoint.ParseUnverified(r.served); err != nil {
				return nil, fmt.Errorf("%w: the node's checkpoint: %w", audit.ErrInvalid, err)
			}
			r.report.Missing = max(0, status.Ledger.Size-claimed.Size)
		}

		none := errors.Is(err, wire.ErrNotFound)
		switch {
		case err != nil && !none:
			return nil, err
		case err == nil && (r.report.Missing == 0 || r.report.Leaderless), err == nil && time.Now().After(until):
			return claimed, nil
		case time.Now().After(until):
			return nil, fmt.Errorf("the region has no certificate yet, so its ledger cannot be verified: run "+
				"`bizra status` to see what is missing: %w",
				err)
		}

		if err := periodic.Sleep(ctx, certificatePoll); err != nil {
			return nil, err
		}
	}
}

// checkExtendsBackup checks that the node's ledger begins with that of the backup.
func (r *run) checkExtendsBackup(ctx context.Context, claimed *checkpoint.Checkpoint) error {
	var err error
	switch {
	case claimed.Size < r.was.Size:
		return fmt.Errorf("%w: it has %d entries, but the node's latest certificate covers %d: choose a node that "+
			"is up to date. If the region has lost entries, keep this backup and start another one in a new directory",
			ErrOlder, r.was.Size, claimed.Size)
	case claimed.Size > r.was.Size:
		tiles := audit.NewTiles(ctx, r.node, r.Token, tlog.Tree{N: claimed.Size, Hash: claimed.Root})
		err = tiles.CheckExtends(tlog.Tree{N: r.was.Size, Hash: r.was.Root})
	case claimed.Root != r.was.Root:
		err = fmt.Errorf("%w: for %d entries, the backup has root %x, but the node has %x",
			audit.ErrInvalid, r.was.Size, r.was.Root, claimed.Root)
	}

	if errors.Is(err, audit.ErrInvalid) {
		return fmt.Errorf("the node's ledger does not extend the backup: %w. Keep this backup. If the region lost "+
			"entries in a recovery, start a new backup in a new directory; otherwise, investigate which of the "+
			"two is wrong",
			err)
	}
	return err
}

// copyEntries copies the bundles of entries that are not in the backup yet, and the hashes above them.
func (r *run) copyEntries(ctx context.Context) error {
	from := r.start.First
	r.report.New = r.now.Size - from
	if r.was != nil {
		r.report.New = r.now.Size - r.was.Size
	}
	if !r.readsAll {
		from = r.was.Size
	}

	for from < r.now.Size {
		if ctx.Err() != nil {
			return fmt.Errorf("the backup was interrupted and will resume on the next run: %w", context.Cause(ctx))
		}

		number := from / torchwood.TileWidth
		data, entries, err := r.readEntries(number)
		err = errors.Join(err, r.failed)
		if err == nil {
			err = r.Dir.putTile(audit.EntriesTile(number, r.now.Size), data)
		}
		if err != nil {
			return err
		}

		r.notes[number] = newTileNotes(data, entries)

		first := number * torchwood.TileWidth
		for i, text := range entries[from-first:] {
			if err := r.documents.copyNamedDocument(from+int64(i), text); err != nil {
				return err
			}
		}

		from = first + int64(len(entries))
		r.Progress(from, r.now.Size)
	}

	return nil
}

// tileNotes spares a run from reading a tile of entries again for erasures and for missing inputs.
type tileNotes struct {
	mayErase     bool
	mayLackInput [torchwood.TileWidth]bool
}

func newTileNotes(data []byte, entries [][]byte) *tileNotes {
	notes := &tileNotes{mayErase: mayErase(data)}
	for i, text := range entries {
		notes.mayLackInput[i] = audit.MayAffectInputs(text)
	}
	return notes
}

// readEntries reads a bundle from the directory if an earlier run stored it there, otherwise from the node.
func (r *run) readEntries(number int64) (data []byte, entries [][]byte, err error) {
	if b := &r.last; b.entries != nil && b.number == number {
		return b.data, b.entries, nil
	}

	err = r.preferLocal(func() (err error) {
		data, entries, err = r.tiles.Entries(number)
		return err
	})
	if err == nil {
		r.last = bundle{number, data, entries}
	}
	return data, entries, err
}

// preferLocal calls read with the tiles in the directory, and again with those of the node if they are not valid.
func (r *run) preferLocal(read func() error) error {
	r.node.local = true
	err := read()
	r.node.local = false

	// The file is damaged, or belongs to a ledger that was never certified.
	if errors.Is(err, audit.ErrInvalid) {
		return read()
	}
	return err
}

type bundle struct {
	number  int64
	data    []byte
	entries [][]byte
}

// writeCheckpoint writes the checkpoint. This makes the new entries part of the backup.
func (r *run) writeCheckpoint() error {
	// The next run trusts this document, so a damaged copy is replaced even if no new entry names it.
	current, err := r.documents.text(r.now.DocumentDigest)
	if err != nil {
		return err
	}
	r.documents.activated[r.now.DocumentDigest] = current

	r.report.Entries = r.now.Size
	r.report.First = r.start.First
	r.report.LogTime = r.now.TimeMillis
	for digest, text := range r.documents.activated {
		if err := replaceFile(r.Dir.path(documentsName, documentFile(digest)), text); err != nil {
			return err
		}
	}

	if r.All {
		if err := r.repairCertificates(); err != nil {
			return err
		}
	} else if r.was != nil && r.was.Size == r.now.Size {
		return nil
	}

	if err := r.Dir.addCertificate(wire.Certificate{Size: r.now.Size, Note: string(r.served)}); err != nil {
		return err
	}
	if err := replaceFile(r.Dir.path(checkpointName), r.served); err != nil {
		return err
	}
	return r.Dir.removeStalePartialTiles(r.now.Size)
}

// repairCertificates begins a new list of certificates if the old one is damaged. The latest certificate covers all
// entries.
func (r *run) repairCertificates() error {
	if r.was == nil {
		return nil
	}
	if r.Dir.checkCertificates(r.documents.ctx, r.was.Size) == nil && r.certificatesVerify() {
		return nil
	}
	return os.RemoveAll(r.Dir.path(certificatesName))
}

// certificatesVerify reports whether each listed certificate is valid under the document that it names.
func (r *run) certificatesVerify() bool {
	list, err := r.Dir.Certificates(r.documents.ctx, 0, math.MaxInt)
	return err == nil && !slices.ContainsFunc(list.Certificates, func(listed wire.Certificate) bool {
		c, err := checkpoint.ParseUnverified([]byte(listed.Note))
		if err != nil || c.Size != listed.Size {
			return true
		}
		doc, err := federation.Parse(r.documents.activated[c.DocumentDigest])
		if err == nil {
			_, err = certificate.NewClient(doc).Verify([]byte(listed.Note))
		}
		return err != nil
	})
}

// nodeSource reads tiles and documents from the node. With local set, it looks for tiles in the directory first.
type nodeSource struct {
	Source
	dir   Dir
	local bool
}

func (m *nodeSource) Tile(ctx context.Context, t tlog.Tile, token string) ([]byte, error) {
	if m.local {
		if data, err := m.dir.Tile(ctx, t, token); err == nil {
			return data, nil
		}
	}

	// The node's old hashes expire, and its archive may be this directory. The caller verifies the result.
	data, err := m.Source.Tile(ctx, t, token)
	if IsPruned(err) && t.L >= 0 {
		if computed, computeErr := m.dir.computeHashTile(t); computeErr == nil {
			return computed, nil
		}
	}
	return data, err
}

func (m *nodeSource) DocumentText(ctx context.Context, digest string) ([]byte, error) {
	text, err := m.dir.DocumentText(ctx, digest)
	if err == nil && fmt.Sprintf("%x", federation.DigestOf(text)) == digest {
		return text, nil
	}
	return m.Source.DocumentText(ctx, digest)
}
