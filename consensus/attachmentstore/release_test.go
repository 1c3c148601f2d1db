package attachmentstore_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRelease_KeepsOnlyAttachmentsOfLaterEntries(t *testing.T) {
	dir := t.TempDir()
	log := openLog(t, raft.NewInmemStore(), dir, 0)
	mustStage(t, log, 1, "gone: covered by the snapshot")
	second := mustStage(t, log, 2, "not applied yet")
	mustStage(t, log, 3, "gone: replaced by another leader")
	check.NoError(t, log.DeleteRange(3, 3))
	third := mustStage(t, log, 3, "from the new leader")
	mustStage(t, log, 4, "gone: never reached the log")
	check.NoError(t, log.DeleteRange(4, 4))

	check.NoError(t, log.Release(1))
	if dirContains(t, dir, "gone") {
		t.Error("an attachment that no later entry names is still staged")
	}

	log = openLog(t, log.LogStore, dir, 1)
	for _, entry := range []*raft.Log{second, third} {
		if got := mustGetLog(t, log, entry.Index).Extensions; !bytes.Equal(got, entry.Extensions) {
			t.Errorf("entry %d has the extensions %q, want %q", entry.Index, got, entry.Extensions)
		}
	}

	check.NoError(t, log.Release(3))
	if log.HasStaged() {
		t.Error("a file is left after all entries were released")
	}
}

// unsyncedLog writes entries to a disk, fails to sync them, and so does not show them.
type unsyncedLog struct {
	raft.LogStore
	disk raft.LogStore
}

func (l unsyncedLog) StoreLogs(logs []*raft.Log) error {
	return errors.Join(l.disk.StoreLogs(logs), errors.New("the sync has failed"))
}

func TestRelease_KeepsAttachmentsOfFailedAppend(t *testing.T) {
	dir := t.TempDir()
	disk := raft.NewInmemStore()
	failing := openLog(t, unsyncedLog{raft.NewInmemStore(), disk}, dir, 0)

	entry := &raft.Log{Index: 1, Extensions: attachmentstore.EncodeExtensions([][]attachment.Attachment{{{Text: "a reason"}}})}
	if failing.StoreLog(entry) == nil {
		t.Fatal("the append has succeeded")
	}
	if failing.Release(0) == nil {
		t.Error("attachments were released after a failed append")
	}
	check.NoError(t, failing.Close())

	if got := mustGetLog(t, openLog(t, disk, dir, 0), 1).Extensions; !bytes.Equal(got, entry.Extensions) {
		t.Errorf("after a restart, the entry has the extensions %q, want %q", got, entry.Extensions)
	}
}
