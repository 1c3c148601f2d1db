package attachmentstore_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/test/kit/check"
)

// A tool that copies a backup during a run, and never deletes, keeps a segment under both of its names.
func TestOpenBackup_RemovesOpenCopyOfFinalizedSegment(t *testing.T) {
	dir := t.TempDir()
	store := check.Must(attachmentstore.OpenBackup(dir))
	check.NoError(t, store.RenewManifest())
	mustAppend(t, store, newRecord(7, "s", "a", "first"))
	open := filepath.Join(dir, "00000001")
	early := check.Must(os.ReadFile(open))
	mustAppend(t, store, newRecord(7, "s", "a", "second"))
	check.NoError(t, store.Close(), os.WriteFile(open, early, 0o600))

	check.Equal(t, len(attachmentstore.InspectBackup(dir, nil, func(attachmentstore.InspectedRecord) {})), 0)
	check.NoError(t, check.Must(attachmentstore.OpenBackup(dir)).Close())
	checkTexts(t, check.Must(attachmentstore.ReadBackup(dir)), 7, "first", "second")
	check.ErrorIs(t, errorOf(os.Stat(open)), os.ErrNotExist)
}

func TestOpenBackup_KeepsOpenCopyOfMissingSegment(t *testing.T) {
	dir := t.TempDir()
	store := check.Must(attachmentstore.OpenBackup(dir))
	check.NoError(t, store.RenewManifest())
	mustAppend(t, store, newRecord(7, "s", "a", "only"))
	check.NoError(t, store.Close(), os.Rename(filepath.Join(dir, "00000001-7-7"), filepath.Join(dir, "00000001")))

	check.NoError(t, check.Must(attachmentstore.OpenBackup(dir)).Damage())
	checkTexts(t, check.Must(attachmentstore.ReadBackup(dir)), 7, "only")
}
