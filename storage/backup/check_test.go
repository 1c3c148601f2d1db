package backup

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func copyBackup(t *testing.T, from Dir) Dir {
	t.Helper()
	dir := t.TempDir()
	check.NoError(t, os.CopyFS(dir, os.DirFS(string(from))))
	return Dir(dir)
}

// requireFault fails unless a check finds a backup damaged, and says so with a text.
func requireFault(t *testing.T, dir Dir, says string) {
	t.Helper()
	contents, err := dir.Check(t.Context(), ignoreProgress)
	if err == nil {
		err = contents.Err()
	}
	requireError(t, err, says)
}

func requireError(t *testing.T, err error, says string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), says) {
		t.Errorf("got %v, want an error that says %q", err, says)
	}
}

// damageAttachment flips a bit in a text of a backup.
func damageAttachment(t *testing.T, dir Dir, text string) {
	t.Helper()
	for _, path := range check.Must(filepath.Glob(dir.path(attachmentsName, "*"))) {
		data := check.Must(os.ReadFile(path))
		if at := bytes.LastIndex(data, []byte(text)); at >= 0 {
			data[at] ^= 1
			check.NoError(t, os.WriteFile(path, data, 0o600))
			return
		}
	}
	t.Fatalf("no file has the attachment %q", text)
}

// addUnsignedAttachment stores an intact attachment that its entry has not signed.
func addUnsignedAttachment(t *testing.T, dir Dir, index int64) {
	t.Helper()
	store := check.Must(attachmentstore.OpenBackup(dir.AttachmentDir()))
	record := &attachmentstore.Record{Entry: index, Attachment: attachment.Attachment{Text: "forged"}}
	check.NoError(t, store.Add(attachmentstore.AppendRecord(nil, record)), store.Close())
}

func firstTile(level int) tlog.Tile {
	return tlog.Tile{H: torchwood.TileHeight, L: level, W: torchwood.TileWidth}
}

func TestCheck_NamesEachKindOfDamage(t *testing.T) {
	sources := map[int64]*voterSource{0: newVoterSource(t, 0), ledger.TileWidth: newVoterSource(t, ledger.TileWidth)}
	backups := map[int64]Dir{}
	for first, s := range sources {
		backups[first] = s.backUp(t, Dir(t.TempDir()))
	}
	writing := func(content string, names ...string) func(Dir) {
		return func(d Dir) { check.NoError(t, replaceFile(d.path(names...), []byte(content))) }
	}
	removing := func(name string) func(Dir) {
		return func(d Dir) { check.NoError(t, os.RemoveAll(d.path(name))) }
	}
	document := documentFile(sources[0].region.Document().Digest())

	for _, c := range []struct {
		first  int64
		damage func(Dir)
		says   string
	}{
		{0, writing("a lost file", pendingName), "awaits a repair (a lost file)"},
		{0, removing(certificatesName), "are damaged or missing"},
		{0, writing(`{"certificates":[{"size":2},{"size":1}]}`, certificatesName, certificateFile(0)), "follows a certificate"},
		{0, writing("{}", documentsName, document), "; %s/documents/" + document + " is damaged or missing"},
		{0, writing("{}", documentsName, document), "verify %s/snapshots/"},
		{0, writing("x", erasuresName), erasuresName + " is damaged"},
		{0, writing(`{"first":1}`, startName), startName + " is damaged"},
		{0, writing(`{"first":256,"first_hash":512}`, startName), startName + " is damaged"},
		{0, removing(attachmentsName), "%s/attachments"},
		{0, func(d Dir) { damageAttachment(t, d, "new") }, "1 damaged"},
		{0, func(d Dir) { addUnsignedAttachment(t, d, 1) }, "1 damaged"},
		{ledger.TileWidth, removing(baseName), "the snapshot in %s/base is damaged or missing"},
		{ledger.TileWidth, writing(strings.Repeat("x", torchwood.TileWidth*tlog.HashSize), torchwood.TilePath(firstTile(0))), "the backup is damaged"},
	} {
		dir := copyBackup(t, backups[c.first])
		c.damage(dir)
		requireFault(t, dir, strings.ReplaceAll(c.says, "%s", string(dir)))
	}
}

func TestDir_RefusesDamagedFilesWhenReading(t *testing.T) {
	s := newVoterSource(t, 0)
	dir := s.backUp(t, Dir(t.TempDir()))
	size, index := s.region.Machine.Size(), s.attachments[1].Index
	check.Equal(t, len(dir.FindAttachmentDamage(size, nil)), 0)

	check.NoError(t, replaceFile(dir.path(pendingName), nil))
	requireError(t, fmt.Errorf("%v", dir.FindAttachmentDamage(size, nil)), "awaits a repair")
	check.NoError(t, os.Remove(dir.path(pendingName)))

	damageAttachment(t, dir, "new")
	check.Equal(t, len(dir.FindAttachmentDamage(size, nil)), 1)
	_, err := dir.EntryAttachments(t.Context(), 0, "")
	check.ErrorIs(t, err, audit.ErrInvalid)
	_, err = dir.Attachments(index)
	check.ErrorIs(t, err, attachmentstore.ErrDamaged)

	other := s.region.Document().Next().Canonical()
	check.NoError(t, replaceFile(dir.DocumentPath(s.region.Document()), other))
	_, err = dir.Document(t.Context())
	requireError(t, err, "is damaged")

	check.NoError(t, replaceFile(dir.tilePath(firstTile(-1)), Compress(make([]byte, tileBytesMax+1))))
	_, err = dir.Tile(t.Context(), firstTile(-1), "")
	requireError(t, err, "exceeds the limit")
}

// A backup that grows during a restore has tiles for which the salvaged source has computed no hashes.
func TestSalvage_RefusesLaterTiles(t *testing.T) {
	source := check.Must(writeArchive(t, testregion.NewShortHistory(t, "a")).Salvage(t.Context()))
	_, err := source.Tile(t.Context(), firstTile(0), "")
	requireError(t, err, "the checkpoint file has changed")
}
