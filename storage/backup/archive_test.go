package backup

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// writeArchive seals a region, and writes the files that [Archive.Covers] reads.
func writeArchive(t *testing.T, r *testregion.Region) Dir {
	t.Helper()
	dir := Dir(t.TempDir())
	unsigned := r.Seal()
	check.NoError(t, replaceFile(dir.path(checkpointName), r.Certify(unsigned)))
	check.NoError(t, replaceFile(dir.DocumentPath(r.Document()), r.Document().Canonical()))
	check.NoError(t, check.Must(attachmentstore.OpenBackup(dir.AttachmentDir())).RenewManifest())

	log := r.View().Ledger()
	for _, tile := range tlog.NewTiles(torchwood.TileHeight, 0, unsigned.Size) {
		hashes, err := log.Tile(tile)
		check.NoError(t, err)
		check.NoError(t, replaceFile(dir.tilePath(tile), hashes))
		if tile.L > 0 {
			continue
		}

		tile.L = -1
		entries, err := log.Tile(tile)
		check.NoError(t, err)
		var packed bytes.Buffer
		w := gzip.NewWriter(&packed)
		_, err = w.Write(entries)
		check.NoError(t, errors.Join(err, w.Close()))
		check.NoError(t, replaceFile(dir.tilePath(tile), packed.Bytes()))
	}
	return dir
}

// fillTile opens sessions until a region has one tile of entries.
func fillTile(r *testregion.Region, agentID string) *testregion.Region {
	agent := r.Fed.Agent(agentID, r.Now)
	for r.Machine.Size() < ledger.TileWidth {
		r.Accept(agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": fmt.Sprint("s", r.Machine.Size())}, ""))
	}
	return r
}

// Both ledgers have the same origin, size, document and keys. Only their roots differ.
func TestCovers_RejectsForkedLedger(t *testing.T) {
	archived := fillTile(testregion.NewShortHistory(t, "a"), "alice")
	fork := fillTile(testregion.NewShortHistory(t, "a"), "bob")
	dir := writeArchive(t, archived)

	if reached, err := NewArchive(dir).Covers(t.Context(), archived.Machine, nil, 0, ledger.TileWidth); reached != ledger.TileWidth || err != nil {
		t.Errorf("the archive covers %d entries of its own ledger (%v), want %d", reached, err, ledger.TileWidth)
	}

	reached, err := NewArchive(dir).Covers(t.Context(), fork.Machine, nil, 0, ledger.TileWidth)
	if reached != 0 || !strings.Contains(fmt.Sprint(err), "contains a different ledger") {
		t.Errorf("the archive covers %d entries of a fork (%v), want 0 and that it has another ledger", reached, err)
	}
}

func TestCovers_RejectsForgedCertificate(t *testing.T) {
	r := fillTile(testregion.NewShortHistory(t, "a"), "alice")
	dir := writeArchive(t, r)
	genuine := check.Must(dir.Checkpoint(t.Context()))

	for want, note := range map[int64][]byte{ledger.TileWidth: genuine, 0: fsmtest.ForgeNote(genuine)} {
		check.NoError(t, replaceFile(dir.path(checkpointName), note))
		if reached, err := NewArchive(dir).Covers(t.Context(), r.Machine, nil, 0, ledger.TileWidth); reached != want || (err == nil) != (want > 0) {
			t.Errorf("the archive covers %d entries (%v), want %d", reached, err, want)
		}
	}
}

func TestCovers_RequiresReferencedDocuments(t *testing.T) {
	r := testregion.NewShortHistory(t, "a")
	first := r.Document()
	r.Adopt(fsmtest.Stricter)
	proposed := r.Fed.Next(func(d *federation.Document) { d.Constitution.Limits.HistoryDays++ })
	approval := r.Fed.Operator("a", r.Now).Sign(action.FederationApprove, proposed.Adopts(), "")
	r.Apply(fsm.EncodeAdopt(r.Now, approval.Canonical(), proposed.Document.Canonical()))

	// This agent's entries mention an action, but name no document.
	dir := writeArchive(t, fillTile(r, action.FederationAdopt))

	for name, c := range map[string]struct {
		first, proposed []byte
		want            int64
	}{
		"intact documents":         {first.Canonical(), proposed.Document.Canonical(), ledger.TileWidth},
		"a damaged first document": {[]byte("{}"), proposed.Document.Canonical(), 0},
		"a damaged proposal":       {first.Canonical(), []byte("{}"), 0},
	} {
		check.NoError(t, replaceFile(dir.DocumentPath(first), c.first))
		check.NoError(t, replaceFile(dir.DocumentPath(proposed.Document), c.proposed))
		if reached, err := NewArchive(dir).Covers(t.Context(), r.Machine, nil, 0, ledger.TileWidth); reached != c.want || (err == nil) != (c.want > 0) {
			t.Errorf("an archive with %s covers %d entries (%v), want %d", name, reached, err, c.want)
		}
	}
}

// The archive began with another voter, which had pruned the first tile.
func TestCovers_ExcludesEntriesBeforeArchiveStart(t *testing.T) {
	r := fillTile(testregion.NewShortHistory(t, "a"), "alice")
	dir := writeArchive(t, r)
	check.NoError(t, replaceFile(dir.path(startName), []byte(`{"first":256,"first_hash":0}`)))

	reached, err := NewArchive(dir).Covers(t.Context(), r.Machine, nil, 0, ledger.TileWidth)
	if reached != 0 || !strings.Contains(fmt.Sprint(err), "is missing entries 0 to 255") {
		t.Errorf("the archive covers %d entries (%v), want 0 and what it lacks", reached, err)
	}
}

func TestCovers_ReportsNothingWhenCanceled(t *testing.T) {
	r := fillTile(testregion.NewShortHistory(t, "a"), "alice")
	dir := writeArchive(t, r)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	canceling := func(first, _, _ int64) ([]attachmentstore.Record, int64, error) {
		cancel()
		return nil, first + 1, nil
	}
	if reached, err := NewArchive(dir).Covers(ctx, r.Machine, canceling, 0, ledger.TileWidth); reached != 0 || !errors.Is(err, context.Canceled) {
		t.Errorf("canceled at the first attachment: got %d and %v, want 0 and context.Canceled", reached, err)
	}
	if reached, err := NewArchive(dir).Covers(ctx, r.Machine, nil, 0, ledger.TileWidth); reached != 0 || !errors.Is(err, context.Canceled) {
		t.Errorf("canceled before the entries: got %d and %v, want 0 and context.Canceled", reached, err)
	}
}

func TestCovers_IgnoresPartialTile(t *testing.T) {
	if reached, err := NewArchive(Dir(t.TempDir())).Covers(t.Context(), nil, nil, 0, ledger.TileWidth-1); reached != 0 || err != nil {
		t.Errorf("Covers with an empty directory returns %d and %v, want 0 and no error", reached, err)
	}
}

// hangOn replaces a file with a named pipe, on which open blocks as it does on a dead network mount. It returns an
// archive whose deadlines pass only when a read has blocked there.
func hangOn(t *testing.T, dir Dir, path string) *Archive {
	t.Helper()
	check.NoError(t, os.RemoveAll(path))
	check.NoError(t, syscall.Mkfifo(path, 0o600))

	// Opening the pipe for writing returns once it has a reader, which then waits for data.
	blocked, writer := make(chan time.Time), make(chan *os.File, 1)
	go func() {
		file, _ := os.OpenFile(path, os.O_WRONLY, 0)
		writer <- file
		close(blocked)
	}()
	t.Cleanup(func() {
		reader := check.Must(os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0))
		check.NoError(t, errors.Join((<-writer).Close(), reader.Close()))
	})

	archive := NewArchive(dir)
	archive.after = func(time.Duration) <-chan time.Time { return blocked }
	return archive
}

func TestArchive_ReportsHungMount(t *testing.T) {
	r := fillTile(testregion.NewShortHistory(t, "a"), "alice")
	written := writeArchive(t, r)
	entries := tlog.Tile{H: torchwood.TileHeight, L: -1, W: torchwood.TileWidth}

	tile := func(d Dir) string { return d.tilePath(entries) }
	certificate := func(d Dir) string { return d.path(checkpointName) }
	document := func(d Dir) string { return d.DocumentPath(r.Document()) }

	readTile := func(a *Archive) error { _, err := a.Tile(entries); return err }
	start := func(a *Archive) error { _, err := a.Start(t.Context()); return err }
	covers := func(a *Archive) error {
		reached, err := a.Covers(t.Context(), r.Machine, nil, 0, ledger.TileWidth)
		if reached != 0 {
			t.Errorf("a hung archive covers %d entries, want 0", reached)
		}
		return err
	}

	for name, c := range map[string]struct {
		hangs func(Dir) string
		read  func(*Archive) error
	}{
		"Tile":                  {tile, readTile},
		"Start":                 {certificate, start},
		"Covers, at a tile":     {tile, covers},
		"Covers, at a document": {document, covers},
	} {
		t.Run(name, func(t *testing.T) {
			dir := Dir(t.TempDir())
			check.NoError(t, os.CopyFS(string(dir), os.DirFS(string(written))))

			err := c.read(hangOn(t, dir, c.hangs(dir)))
			if !errors.Is(err, errUnresponsive) || strings.Contains(err.Error(), "repair") {
				t.Errorf("got %v, want %v", err, errUnresponsive)
			}
		})
	}
}

func TestArchive_LimitsHungReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		archive, mount := NewArchive("archive"), make(chan struct{})
		var started atomic.Int64
		read := func() (bool, error) {
			started.Add(1)
			<-mount
			return true, nil
		}

		for range archiveReadsMax + 1 {
			_, err := readWithin(t.Context(), archive, readTimeout, read)
			check.ErrorIs(t, err, errUnresponsive)
		}
		if started.Load() != archiveReadsMax {
			t.Errorf("%d reads hang, want %d", started.Load(), archiveReadsMax)
		}

		// A node that stops does not wait for the deadline.
		stopped, stop := context.WithCancel(t.Context())
		stop()
		_, err := readWithin(stopped, archive, readTimeout, read)
		check.ErrorIs(t, err, context.Canceled)

		close(mount)
		_, err = readWithin(t.Context(), archive, readTimeout, read)
		check.NoError(t, err)
	})
}

func TestArchive_StartRefusesUnusableBackup(t *testing.T) {
	r := fillTile(testregion.NewShortHistory(t, "a"), "alice")
	intact := writeArchive(t, r)
	check.Must(NewArchive(intact).Start(t.Context()))

	for says, damage := range map[string]func(Dir) error{
		"awaits a repair":         func(d Dir) error { return replaceFile(d.path(pendingName), nil) },
		"has no completed backup": func(d Dir) error { return os.Remove(d.path(checkpointName)) },
		startName + " is damaged": func(d Dir) error { return replaceFile(d.path(startName), nil) },
	} {
		dir := copyBackup(t, intact)
		check.NoError(t, damage(dir))
		_, err := NewArchive(dir).Start(t.Context())
		requireError(t, err, says)

		reached, err := NewArchive(dir).Covers(t.Context(), r.Machine, nil, 0, ledger.TileWidth)
		requireError(t, err, says)
		check.Equal(t, reached, 0)
	}
}

func TestCovers_StopsAtWhatArchiveLacks(t *testing.T) {
	s := newVoterSource(t, 0)
	intact := s.backUp(t, Dir(t.TempDir()))
	own := check.Must(attachmentstore.ReadBackup(intact.AttachmentDir()))
	covers := func(dir Dir, to int64) (int64, error) {
		return NewArchive(dir).Covers(t.Context(), s.region.Machine, own.ReadRange, 0, to)
	}

	reached, err := covers(intact, 2*ledger.TileWidth)
	requireError(t, err, "the archive has only")
	check.Equal(t, reached, ledger.TileWidth)

	for name, damage := range map[string]func(Dir){
		"other entries": func(d Dir) {
			entries := bytes.Replace(check.Must(d.tile(firstTile(-1))), []byte("alice"), []byte("alicf"), 1)
			check.NoError(t, d.putTile(firstTile(-1), entries))
		},
		"no hashes":            func(d Dir) { check.NoError(t, os.Remove(d.tilePath(firstTile(0)))) },
		"a damaged attachment": func(d Dir) { damageAttachment(t, d, "old") },
		"no attachment": func(d Dir) {
			check.NoError(t, os.RemoveAll(d.AttachmentDir()))
			check.NoError(t, check.Must(attachmentstore.OpenBackup(d.AttachmentDir())).RenewManifest())
		},
	} {
		dir := copyBackup(t, intact)
		damage(dir)
		if reached, err := covers(dir, ledger.TileWidth); reached != 0 || !strings.Contains(fmt.Sprint(err), "needs repair") {
			t.Errorf("an archive with %s covers %d entries (%v), want 0 and a repair", name, reached, err)
		}
	}
}

// The certificate has the node's root, but is valid only under a document that the node has never had.
func TestCovers_RejectsCertificateUnderForeignDocument(t *testing.T) {
	r := fillTile(testregion.NewShortHistory(t, "a"), "alice")
	dir := writeArchive(t, r)
	foreign := r.Fed.Next(fsmtest.Stricter)
	point := check.Must(dir.latestCheckpoint(t.Context()))
	point.Document, point.DocumentDigest = foreign.Document.Version, foreign.Document.Digest()
	check.NoError(t, replaceFile(dir.path(checkpointName), testregion.Certify(t, foreign, point)),
		replaceFile(dir.DocumentPath(foreign.Document), foreign.Document.Canonical()))

	_, err := NewArchive(dir).Covers(t.Context(), r.Machine, nil, 0, ledger.TileWidth)
	requireError(t, err, "certificate cannot be verified")
}

func TestArchive_ServesOnlySignedAttachmentsAndReportsDamage(t *testing.T) {
	s := newVoterSource(t, 0)
	dir := s.backUp(t, Dir(t.TempDir()))
	archive, log, index := NewArchive(dir), s.region.View().Ledger(), s.attachments[0].Index

	addUnsignedAttachment(t, dir, index)
	records, _, err := archive.PrunedAttachments(log, nil, index, index, comparedBytesMax)
	check.NoError(t, err, archive.Fault())
	check.Equal(t, len(records), 1)

	damageAttachment(t, dir, "old")
	_, _, err = archive.PrunedAttachments(log, nil, index, index, comparedBytesMax)
	check.ErrorIs(t, err, ErrArchiveDamaged)
	archive.Recheck(log, nil)
	check.ErrorIs(t, archive.Fault(), attachmentstore.ErrDamaged)

	check.NoError(t, runReport(t, Config{Source: s, Dir: dir, All: true}))
	archive.Recheck(log, nil)
	check.NoError(t, archive.Fault())
}

func TestArchive_ReportsDamagedOrMissingTile(t *testing.T) {
	dir := writeArchive(t, fillTile(testregion.NewShortHistory(t, "a"), "alice"))
	check.NoError(t, replaceFile(dir.tilePath(firstTile(-1)), nil), os.Remove(dir.tilePath(firstTile(0))))

	for level, says := range map[int]string{-1: "is damaged", 0: "has no file"} {
		archive := NewArchive(dir)
		_, err := archive.Tile(firstTile(level))
		requireError(t, err, says)
		requireError(t, archive.Fault(), says)
	}
}
