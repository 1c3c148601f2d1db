package backup

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"filippo.io/torchwood"
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
)

// Names in the directory of a backup.
const (
	checkpointName   = "checkpoint"   // the latest certificate; it says which entries the backup has
	certificatesName = "certificates" // those of earlier runs, in pages as /v1/certificates sends them
	documentsName    = "documents"    // federation documents that became active, by digest
	namedName        = "named"        // other documents that entries name: proposals, and reports of regions
	tilesName        = "tile"         // entries and hashes
	snapshotsName    = "snapshots"    // certified states, for a restore from a backup with damaged entries
	startName        = "start.json"   // the first entry, if that was ever not 0; see [Start]
	baseName         = "base"         // the snapshot from which such a backup is replayed
	erasuresName     = "erased.json"  // erasures that a recovery has applied without their entries
	lockName         = "lock"         // locked while a run writes
	jsonExtension    = ".json"
	dirMode          = 0o700
)

// Dir is the directory of a backup. It implements [audit.Source].
type Dir string

var _ audit.Source = Dir("")

func (d Dir) path(names ...string) string {
	return filepath.Join(append([]string{string(d)}, names...)...)
}

// Checkpoint returns the latest certificate. The error matches [wire.ErrNotFound] if the directory has no finished
// backup.
func (d Dir) Checkpoint(context.Context) ([]byte, error) {
	return d.read(checkpointName)
}

func (d Dir) read(names ...string) ([]byte, error) {
	text, err := os.ReadFile(d.path(names...))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: the backup has no file %s", wire.ErrNotFound, d.path(names...))
	}
	if err != nil {
		return nil, fmt.Errorf("read the backup: %w", err)
	}
	return text, nil
}

// latestCheckpoint returns the checkpoint in the latest certificate. It checks no signature. The error matches
// [wire.ErrNotFound] if there is none.
func (d Dir) latestCheckpoint(ctx context.Context) (*checkpoint.Checkpoint, error) {
	note, err := d.Checkpoint(ctx)
	if errors.Is(err, wire.ErrNotFound) {
		return nil, fmt.Errorf("%w: %s has no completed backup: the file %s is missing",
			wire.ErrNotFound, string(d), checkpointName)
	}
	if err != nil {
		return nil, err
	}

	c, err := checkpoint.ParseUnverified(note)
	if err != nil {
		return nil, fmt.Errorf("%s is damaged: %w: move it out of the backup, and run the backup again. If the "+
			"region is lost, see \"A backup is damaged\" in docs/cluster/backup.md",
			d.path(checkpointName), err)
	}
	return c, nil
}

// checkOwnCertificate returns an error if the latest certificate is not valid under the backup's own document.
func (d Dir) checkOwnCertificate(ctx context.Context) error {
	doc, err1 := d.Document(ctx)
	note, err2 := d.Checkpoint(ctx)
	if err1 != nil || err2 != nil {
		return nil //nolint:nilerr // other checks report these files
	}

	if _, err := certificate.NewClient(doc).Verify(note); err != nil {
		return fmt.Errorf("%s %w (%w): move it out of the backup, and run the backup again",
			d.path(checkpointName), ErrDamaged, err)
	}
	return nil
}

// checkIsBackup returns an error unless the directory is empty, has a finished backup, or has only what an unfinished
// run leaves.
func (d Dir) checkIsBackup(ctx context.Context) error {
	if _, err := d.latestCheckpoint(ctx); err == nil {
		return nil
	}

	files, err := os.ReadDir(string(d))
	if err != nil {
		return fmt.Errorf("read the backup directory: %w", err)
	}

	allowed := []string{"lost+found"} // an empty file system has it

	// Other directories have "documents" or "attachments" too. Every run makes the lock file first, and a copy without
	// that file has tiles.
	if slices.ContainsFunc(files, func(f fs.DirEntry) bool { return f.Name() == lockName || f.Name() == tilesName }) {
		allowed = append(allowed, checkpointName, certificatesName, documentsName, namedName, tilesName, lockName,
			attachmentsName, incompleteName, pendingName, snapshotsName, startName, baseName, erasuresName)
	}

	for _, f := range files {
		if !slices.Contains(allowed, strings.TrimSuffix(f.Name(), ".new")) { // see durable.Replace
			return fmt.Errorf("%s %w: it contains %q. Choose an empty or new directory", d, ErrNotBackup, f.Name())
		}
	}

	return nil
}

// lock takes the file lock of a writer. The error matches [ErrBusy] if another one has it.
func (d Dir) lock() (io.Closer, error) {
	lock, err := vfs.Default.Lock(d.path(lockName))
	if _, unopened := errors.AsType[*fs.PathError](err); unopened {
		return nil, fmt.Errorf("write the backup: %w", err)
	}
	if err != nil {
		return nil, fmt.Errorf("%w (%s: %w)", ErrBusy, d, err)
	}
	return lock, nil
}

// Federation names the federation and the region. The other fields are empty.
func (d Dir) Federation(ctx context.Context) (*wire.Federation, error) {
	c, err := d.latestCheckpoint(ctx)
	if err != nil {
		return nil, err
	}
	return &wire.Federation{Federation: c.Federation(), Region: c.Region()}, nil
}

// Document returns the federation document that was active at the end of the backup.
func (d Dir) Document(ctx context.Context) (*federation.Document, error) {
	c, err := d.latestCheckpoint(ctx)
	if err != nil {
		return nil, err
	}

	text, err := d.DocumentText(ctx, fmt.Sprintf("%x", c.DocumentDigest))
	if err != nil {
		return nil, err
	}
	if federation.DigestOf(text) != c.DocumentDigest {
		return nil, fmt.Errorf("the federation document in %s is damaged: pass a trusted copy with --federation",
			d.path(documentsName))
	}
	return federation.Parse(text)
}

// DocumentText returns a document that an entry names, by its digest.
func (d Dir) DocumentText(_ context.Context, digest string) ([]byte, error) {
	name := filepath.Base(digest) + jsonExtension
	text, err := d.read(documentsName, name)
	if errors.Is(err, wire.ErrNotFound) {
		if named, err := d.read(namedName, name); err == nil {
			return named, nil
		}
	}
	return text, err
}

// DocumentPath returns the file of the document that [Dir.Document] returned.
func (d Dir) DocumentPath(doc *federation.Document) string {
	return d.path(documentsName, documentFile(doc.Digest()))
}

func documentFile(digest [32]byte) string { return fmt.Sprintf("%x%s", digest, jsonExtension) }

// replaceFile replaces a file durably, and makes its directory.
func replaceFile(path string, data []byte) error {
	if err := durable.MkdirAll(filepath.Dir(path), dirMode); err != nil {
		return fmt.Errorf("write the backup: %w", err)
	}
	return durable.Replace(path, data)
}

// removeStalePartialTiles removes the partial tiles at the end of a tree that earlier and smaller trees needed.
func (d Dir) removeStalePartialTiles(size int64) error {
	for level := -1; ; level++ {
		n := size >> (torchwood.TileHeight * max(level, 0))
		if n == 0 {
			return nil
		}

		keep := tlog.Tile{
			H: torchwood.TileHeight,
			L: level,
			N: n / torchwood.TileWidth,
			W: int(n % torchwood.TileWidth),
		}
		if keep.W == 0 {
			continue
		}

		path := d.path(filepath.FromSlash(torchwood.TilePath(keep)))
		files, err := os.ReadDir(filepath.Dir(path))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}

		for _, f := range files {
			if f.Name() != filepath.Base(path) {
				err = errors.Join(err, os.Remove(filepath.Join(filepath.Dir(path), f.Name())))
			}
		}

		if err != nil {
			return fmt.Errorf("remove old backup files: %w", err)
		}
	}
}

// Certificates lists certificates that cover more than the given number of entries: one for each run that found new
// entries.
func (d Dir) Certificates(_ context.Context, after int64, limit int) (*wire.Certificates, error) {
	pages, err := d.certificatePages()
	if err != nil {
		return nil, err
	}

	found := &wire.Certificates{}
	for i, from := range pages {
		if i+1 < len(pages) && pages[i+1] <= after {
			continue
		}

		page, err := d.certificatePage(from)
		if err != nil {
			return nil, err
		}

		for _, c := range page.Certificates {
			switch {
			case c.Size <= after:
			case len(found.Certificates) == limit:
				found.Next = &found.Certificates[limit-1].Size
				return found, nil
			default:
				found.Certificates = append(found.Certificates, c)
			}
		}
	}

	return found, nil
}

// certificatePages lists the pages. Each is named after the size that its certificates exceed.
func (d Dir) certificatePages() (pages []int64, err error) {
	files, err := os.ReadDir(d.path(certificatesName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the backup: %w", err)
	}

	for _, f := range files {
		name, is := strings.CutSuffix(f.Name(), jsonExtension)
		if after, err := strconv.ParseInt(name, 10, 64); is && err == nil {
			pages = append(pages, after)
		}
	}

	slices.Sort(pages)
	return pages, nil
}

func certificateFile(after int64) string { return strconv.FormatInt(after, 10) + jsonExtension }

func (d Dir) certificatePage(after int64) (page *wire.Certificates, err error) {
	text, err := d.read(certificatesName, certificateFile(after))
	if err != nil {
		return nil, err
	}
	if page, err = parseCertificates(text); err != nil {
		return nil, fmt.Errorf("%s %w: %w", d.path(certificatesName, certificateFile(after)), ErrDamaged, err)
	}
	return page, nil
}

func parseCertificates(data []byte) (*wire.Certificates, error) {
	page := &wire.Certificates{}
	if err := json.Unmarshal(data, page); err != nil {
		return nil, err
	}

	last := int64(0)
	for _, c := range page.Certificates {
		if c.Size <= last {
			return nil, fmt.Errorf("a certificate for %d entries follows a certificate for %d", c.Size, last)
		}
		last = c.Size
	}

	return page, nil
}

// addCertificate appends a certificate to the last page, or begins another.
func (d Dir) addCertificate(c wire.Certificate) error {
	pages, err := d.certificatePages()
	if err != nil {
		return err
	}

	page := &wire.Certificates{}
	after := int64(0)
	if len(pages) > 0 {
		after = pages[len(pages)-1]
		if page, err = d.certificatePage(after); err != nil {
			return err
		}
	}

	// A run that was killed may have left this one, or one of a ledger that the region gave up.
	page.Certificates = slices.DeleteFunc(page.Certificates, func(was wire.Certificate) bool {
		return was.Size >= c.Size
	})
	if n := len(page.Certificates); n == wire.CertificatesMax {
		after = page.Certificates[n-1].Size
		page.Certificates = nil
	}

	page.Certificates = append(page.Certificates, c)
	text, err := json.Marshal(page)
	if err != nil {
		return err
	}
	return replaceFile(d.path(certificatesName, certificateFile(after)), append(text, '\n'))
}

// Bundle returns the bundle of a proof under the latest certificate. id is the index of its entry, the digest of its
// envelope or its envelope_id. For the last two, it reads the entries from the latest on. The error matches
// [wire.ErrNotFound] if no entry has the proof.
func (d Dir) Bundle(ctx context.Context, id string) ([]byte, error) {
	index, err := strconv.ParseInt(id, 10, 64)
	if err != nil || len(id) == 2*sha256.Size {
		return d.searchBundle(ctx, "proof "+id, func(e *entry.Entry) bool {
			return e.Envelope.EnvelopeID == id || fmt.Sprintf("%x", e.Envelope.Digest()) == id
		})
	}

	c, err := d.latestCheckpoint(ctx)
	if err != nil {
		return nil, err
	}
	if index < 0 || index >= c.Size {
		return nil, fmt.Errorf("%w: %s contains entries 0 to %d", wire.ErrNotFound, d, c.Size-1)
	}

	tiles := audit.NewTiles(ctx, d, "", tlog.Tree{N: c.Size, Hash: c.Root})
	_, entries, err := tiles.Entries(index / torchwood.TileWidth)
	if err != nil {
		return nil, err
	}
	return d.bundle(ctx, tiles, certificate.Included{Data: entries[index%torchwood.TileWidth], Index: index})
}

// SessionBundle is [Dir.Bundle] for the last step of a session. The bundle does not prove that no step followed.
func (d Dir) SessionBundle(ctx context.Context, id string) ([]byte, error) {
	return d.searchBundle(ctx, "a step of session "+id, func(e *entry.Entry) bool { return isStepOf(e, id) })
}

// LastCallBundle is [Dir.SessionBundle] for the last step that is a tool call.
func (d Dir) LastCallBundle(ctx context.Context, id string) ([]byte, error) {
	return d.searchBundle(ctx, "a call of session "+id, func(e *entry.Entry) bool {
		return isStepOf(e, id) && e.Outcome.Fate != nil
	})
}

func isStepOf(e *entry.Entry, session string) bool {
	return e.Outcome.Code == pci.Success && e.Outcome.Session == session && e.Outcome.Head != ""
}

// searchBundle returns the bundle of the latest proof that matches. what names it in the error.
func (d Dir) searchBundle(ctx context.Context, what string, match func(*entry.Entry) bool) ([]byte, error) {
	c, err := d.latestCheckpoint(ctx)
	if err != nil {
		return nil, err
	}

	tiles := audit.NewTiles(ctx, d, "", tlog.Tree{N: c.Size, Hash: c.Root})
	for e, err := range tiles.Backward() {
		if err != nil {
			return nil, err
		}
		if e.Envelope != nil && match(e.Entry) {
			return d.bundle(ctx, tiles, certificate.Included{Data: e.Text, Index: e.Index})
		}
	}

	return nil, fmt.Errorf("%w: none of the %d entries in %s contains %s", wire.ErrNotFound, c.Size, d, what)
}

func (d Dir) bundle(ctx context.Context, tiles *audit.Tiles, entry certificate.Included) ([]byte, error) {
	doc, err := d.Document(ctx)
	if err != nil {
		return nil, err
	}

	note, err := d.Checkpoint(ctx)
	if err != nil {
		return nil, err
	}

	verified, err := certificate.NewClient(doc).Verify(note)
	if err != nil {
		return nil, err
	}

	b := certificate.Bundle{Certificate: verified.Note(), Entry: entry}
	if b.Entry.Path, err = tiles.InclusionPath(entry.Index); err != nil {
		return nil, err
	}
	if err := d.addCall(ctx, &b, doc, tiles, verified.Checkpoint().Size); err != nil {
		return nil, err
	}
	return b.Marshal()
}
