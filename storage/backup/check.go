package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"time"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
)

// Contents is the result of [Dir.Check]. The counts leave out attachments that the region has erased.
type Contents struct {
	// A backup that began at a snapshot lacks the entries before First, and can be replayed only from a later one on.
	First        int64 `json:"first_entry,omitempty"`
	ReplayedFrom int64 `json:"replayed_from,omitempty"`

	Present int64    `json:"attachments_present"`
	Damaged int64    `json:"attachments_damaged"`
	Missing int64    `json:"inputs_missing"`
	Faults  []string `json:"faults,omitempty"` // each names a file

	// Inputs describes the Missing ones, which are the inputs that have no record in the backup.
	Inputs audit.MissingInputs `json:"-"`
}

// String returns the counts and the faults.
func (c *Contents) String() string {
	text := fmt.Sprintf("attachments: %d present, %d damaged; missing inputs: %d", c.Present, c.Damaged, c.Missing)
	for _, fault := range c.Faults {
		text += "; " + fault
	}
	return text
}

// Err returns an error that wraps [audit.ErrInvalid] if the backup has damaged or lost something. An input that it
// never had is no damage: its erasure may be too recent for the backup, or a read replica may have been the source.
func (c *Contents) Err() error {
	if c.Damaged == 0 && len(c.Faults) == 0 {
		return nil
	}
	return fmt.Errorf("%w: the backup is damaged (%v): restore the files from another copy if you have one, "+
		"and run the backup again with --all against a voter", audit.ErrInvalid, c)
}

// Check checks the files that an audit can do without: the attachments, the snapshots, the list of certificates, and
// the documents that the auditor has. It trusts the entries, which the audit checks.
//
// A concurrent run that erases an attachment looks like damage. Check therefore confirms a finding while it holds the
// backup's lock, if it may take that. It never creates the lock's file, which must belong to the backup's owner.
//
// progress is called with the entries that are done, and their total.
func (d Dir) Check(ctx context.Context, progress func(done, total int64)) (*Contents, error) {
	contents, err := d.checkFiles(ctx, progress)
	if _, statErr := os.Stat(d.path(lockName)); err != nil || statErr != nil || contents.Err() == nil {
		return contents, err
	}

	for {
		lock, err := d.lock()
		if err == nil {
			contents, err = d.checkFiles(ctx, progress)
			return contents, errors.Join(err, lock.Close())
		}
		if !errors.Is(err, ErrBusy) {
			return contents, nil // a read-only copy
		}
		if err := periodic.Sleep(ctx, time.Second); err != nil {
			return nil, err
		}
	}
}

// CheckEntries compares the entries before end with the certificate. An audit that resumes there does not read them.
func (d Dir) CheckEntries(ctx context.Context, end int64) error {
	latest, err1 := d.latestCheckpoint(ctx)
	start, err2 := d.Start()
	if err := cmp.Or(err1, err2); err != nil {
		return err
	}

	_, err := d.coversEntries(ctx, latest, start.First, end)
	return cmp.Or(err, context.Cause(ctx))
}

func (d Dir) checkFiles(ctx context.Context, progress func(done, total int64)) (*Contents, error) {
	latest, err := d.latestCheckpoint(ctx)
	if err != nil {
		return nil, err
	}

	start, err := d.Start()
	if err != nil {
		return nil, err
	}

	contents := &Contents{First: start.First}
	if err := d.checkNoRepairPending(); err != nil {
		contents.Faults = append(contents.Faults, err.Error())
	}
	if err := d.checkCertificates(ctx, latest.Size); err != nil {
		contents.Faults = append(contents.Faults, err.Error())
	}
	if err := d.checkStart(ctx, contents, latest, start); err != nil {
		return nil, err
	}
	if err := d.checkSnapshots(ctx, contents); err != nil {
		return nil, err
	}

	erased := newErasureSet()
	if erased.list, err = d.laterErasures(); err != nil {
		contents.Faults = append(contents.Faults, err.Error())
	}

	// The erasures come first, because they cover earlier entries.
	kept := &signedAttachments{digests: map[attachmentKey]bool{}}
	err = d.eachKeptEntry(ctx, start.First, func(e *entry.Entry) error {
		erased.add(e)
		kept.add(e)
		return nil
	})
	if err != nil {
		return nil, err
	}

	err = d.eachEntry(ctx, start.First, latest.Size, func(index int64, text []byte) error {
		if index%checkedEntries == 0 {
			progress(index, latest.Size)
		}

		// Parsing is slow, so entries that cannot matter here are skipped by their bytes.
		if !mayNameDocument(index, text) && !mayErase(text) {
			return nil
		}

		e, err := audit.ParseEntry(text)
		if err == nil {
			d.checkActivated(contents, e)
			erased.add(e)
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	// The first part includes the kept entries, and the last one the files of an interrupted run.
	signed, first := kept, int64(0)
	for from := start.First; ; from += checkedEntries {
		progress(from, latest.Size)
		end := min(from+checkedEntries, latest.Size)
		if err := d.eachEntry(ctx, from, end, signed.addText); err != nil {
			return nil, err
		}
		if end == latest.Size {
			d.checkAttachments(contents, first, math.MaxInt64, latest.Size, signed, erased.list)
			return contents, nil
		}

		d.checkAttachments(contents, first, end, latest.Size, signed, erased.list)
		signed, first = &signedAttachments{digests: map[attachmentKey]bool{}}, end
	}
}

// checkedEntries is the number of entries whose attachments are compared at a time. It bounds the memory.
const checkedEntries = 128 * torchwood.TileWidth

// signedAttachments has the attachments that some entries name.
type signedAttachments struct {
	digests map[attachmentKey]bool
	inputs  audit.Inputs
}

func (s *signedAttachments) add(e *entry.Entry) {
	s.inputs.Add(e, nil)
	if e.Envelope != nil {
		for _, digest := range attachment.DigestsIn(e.Envelope.Payload.Data) {
			s.digests[attachmentKey{e.Index, digest.SHA256}] = true
		}
	}
}

func (s *signedAttachments) addText(_ int64, text []byte) error {
	if !audit.MayAffectInputs(text) {
		return nil
	}

	e, err := audit.ParseBrief(text)
	if err == nil {
		s.add(e)
	}
	return err
}

// checkSnapshots verifies the state in each snapshot. One that cannot be verified is a fault too.
func (d Dir) checkSnapshots(ctx context.Context, contents *Contents) error {
	for _, dir := range []string{snapshotsName, baseName} {
		damaged, err := d.findDamagedSnapshots(ctx, dir)
		if err != nil {
			contents.Faults = append(contents.Faults, err.Error())
		}
		for _, path := range damaged {
			contents.Faults = append(contents.Faults, path+" is damaged")
		}
	}
	return context.Cause(ctx)
}

// checkStart checks the entries and hashes from before the base snapshot, which an audit need not read.
func (d Dir) checkStart(ctx context.Context, contents *Contents, latest *checkpoint.Checkpoint, start Start) error {
	if start.First == 0 {
		return nil
	}

	base, _, err := d.Base(ctx)
	if err != nil {
		return err
	}
	contents.ReplayedFrom = base.Size

	tiles := audit.NewTiles(ctx, d, "", tlog.Tree{N: latest.Size, Hash: latest.Root})
	for index := start.FirstHash; index < start.First && err == nil; index += torchwood.TileWidth {
		_, err = tiles.Hashes(index / torchwood.TileWidth)
	}
	if err == nil {
		_, err = d.coversEntries(ctx, latest, start.First, base.First())
	}
	if err != nil {
		contents.Faults = append(contents.Faults, err.Error())
	}
	return context.Cause(ctx)
}

// checkActivated checks the document that an entry activates, if there is one.
func (d Dir) checkActivated(contents *Contents, e *entry.Entry) {
	digest, activates := e.Activates()
	if !activates {
		return
	}

	text, err := d.read(documentsName, documentFile(digest))
	if err != nil || federation.DigestOf(text) != digest {
		contents.Faults = append(contents.Faults, d.path(documentsName, documentFile(digest))+" is damaged or missing")
	}
}

type attachmentKey struct {
	entry int64
	sum   [sha256.Size]byte
}

// checkAttachments adds to contents how many attachments of the entries from first up to end are present, damaged and
// missing. The backup has size entries. An attachment that no proof has signed counts as damaged.
func (d Dir) checkAttachments(
	contents *Contents, first, end, size int64, signed *signedAttachments, erasures []entry.Erasure,
) {
	marker := new(attachment.LossMarker()).Sum()
	markers := map[attachmentKey]bool{}

	// One intact copy is enough.
	intact := map[attachmentKey]bool{}
	visit := func(found attachmentstore.InspectedRecord) {
		switch key := (attachmentKey{found.Entry, found.Sum}); {
		case found.Entry >= size: // an interrupted run leaves attachments of later entries
		case found.Sum == marker:
			markers[key] = true
		default:
			intact[key] = intact[key] || (found.Intact && signed.digests[key])
		}
	}
	for _, fault := range attachmentstore.InspectBackupRange(d.AttachmentDir(), first, end, erasures, visit) {
		if !slices.Contains(contents.Faults, fault.Error()) { // a file can belong to several parts
			contents.Faults = append(contents.Faults, fault.Error())
		}
	}

	contents.Inputs.Add(signed.inputs.Missing(erasures, func(index int64, digest [32]byte) bool {
		_, hasRecord := intact[attachmentKey{index, digest}]
		return hasRecord || markers[attachmentKey{index, digest}]
	}))
	contents.Missing = contents.Inputs.Count

	for ok := range maps.Values(intact) {
		if ok {
			contents.Present++
		} else {
			contents.Damaged++
		}
	}
}

// checkCertificates checks that no page of certificates is missing, and that they include the one in the file
// checkpoint.
func (d Dir) checkCertificates(ctx context.Context, size int64) error {
	pages, err := d.certificatePages()
	if err != nil {
		return err
	}

	latest, err := d.Checkpoint(ctx)
	if err != nil {
		return err
	}

	last := int64(0)
	for _, after := range pages {
		page, err := d.certificatePage(after)
		if err != nil {
			return err
		}
		if after != last || len(page.Certificates) == 0 {
			break
		}
		if slices.Contains(page.Certificates, wire.Certificate{Size: size, Note: string(latest)}) {
			return nil
		}
		last = page.Certificates[len(page.Certificates)-1].Size
	}

	return fmt.Errorf("certificates in %s are damaged or missing", d.path(certificatesName))
}

// eachEntry calls visit with the entries from the beginning of a tile up to a size, as they are in the files.
func (d Dir) eachEntry(ctx context.Context, first, size int64, visit func(index int64, data []byte) error) error {
	for index := first; index < size; {
		tile := audit.EntriesTile(index/torchwood.TileWidth, size)
		rest, err := d.Tile(ctx, tile, "")
		if err := errors.Join(err, context.Cause(ctx)); err != nil {
			return err
		}

		for range tile.W {
			var data []byte
			if data, rest, err = torchwood.ReadTileEntry(rest); err != nil {
				return fmt.Errorf("%w: %s is damaged: %w", audit.ErrInvalid, torchwood.TilePath(tile), err)
			}
			if err := visit(index, data); err != nil {
				return err
			}
			index++
		}
	}
	return nil
}

// Salvage returns the backup without the files that a restore does not need. It computes the hashes from the entries,
// and has only the latest certificate. An audit of it still checks every entry against that certificate.
func (d Dir) Salvage(ctx context.Context) (audit.Source, error) {
	latest, err := d.latestCheckpoint(ctx)
	if err != nil {
		return nil, err
	}

	// Without the first entries, no hash can be computed.
	s := &salvagedSource{Dir: d}
	if start, err := d.FindStart(ctx); err != nil || start.First > 0 {
		return s, err
	}
	return s, d.eachEntry(ctx, 0, latest.Size, func(index int64, text []byte) error {
		hashes, err := tlog.StoredHashes(index, text, s)
		s.hashes = append(s.hashes, hashes...)
		return err
	})
}

type salvagedSource struct {
	Dir
	hashes []tlog.Hash // by [tlog.StoredHashIndex]; nil if they are read from the files
}

func (s *salvagedSource) ReadHashes(indexes []int64) ([]tlog.Hash, error) {
	hashes := make([]tlog.Hash, len(indexes))
	for i, index := range indexes {
		if index >= int64(len(s.hashes)) {
			return nil, errors.New("the checkpoint file has changed: do not restore a backup while it is being written")
		}
		hashes[i] = s.hashes[index]
	}
	return hashes, nil
}

func (s *salvagedSource) Tile(ctx context.Context, t tlog.Tile, token string) ([]byte, error) {
	if t.L < 0 || s.hashes == nil {
		return s.Dir.Tile(ctx, t, token)
	}
	return tlog.ReadTileData(t, s)
}

func (*salvagedSource) Certificates(context.Context, int64, int) (*wire.Certificates, error) {
	return &wire.Certificates{}, nil
}
