package attachmentstore_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

func TestLog_KeepsAttachmentsOutOfRaftStore(t *testing.T) {
	log := openLog(t, raft.NewInmemStore(), t.TempDir(), 0)
	entry := mustStage(t, log, 1, "a reason")

	if got := mustGetLog(t, log, 1).Extensions; !bytes.Equal(got, entry.Extensions) {
		t.Errorf("the entry has the extensions %q, want %q", got, entry.Extensions)
	}
	if stored := mustGetLog(t, log.LogStore, 1).Extensions; bytes.Contains(stored, []byte("a reason")) {
		t.Errorf("the underlying log has %q", stored)
	}
}

func TestLog_RejectsEntryWithDamagedAttachments(t *testing.T) {
	dir := t.TempDir()
	log := openLog(t, raft.NewInmemStore(), dir, 0)
	entry := mustStage(t, log, 1, "intact", "damaged")
	check.NoError(t, os.Truncate(filepath.Join(dir, "staged", "00000001"), int64(len(entry.Extensions)-1)))

	if err := log.GetLog(1, &raft.Log{}); err == nil {
		t.Error("the entry was read without one of its attachments")
	}
}

func TestLog_OmitsErasedAttachmentsFromReleasedEntry(t *testing.T) {
	dir := t.TempDir()
	leader := openLog(t, raft.NewInmemStore(), dir, 0)
	receipts := []fsm.Receipt{acceptedReceipt(7), {}, acceptedReceipt(8)}
	check.NoError(t, leader.Apply(mustStage(t, leader, 1, "erased", "rejected", "kept"), receipts))
	checkErase(t, leader.Attachments, 1, entry.Erasure{Index: 8, Session: "s"})
	check.NoError(t, leader.Release(1))

	follower := openLog(t, raft.NewInmemStore(), t.TempDir(), 0)
	check.NoError(t, follower.StoreLog(mustGetLog(t, leader, 1)))
	check.NoError(t, follower.Apply(mustGetLog(t, follower, 1), receipts))
	checkTexts(t, follower.Attachments, 7)
	checkTexts(t, follower.Attachments, 8, "kept")
	checkErase(t, follower.Attachments, 1, entry.Erasure{Index: 9, Agent: "a"})

	restarted := openLog(t, leader.LogStore, dir, 1)
	if err := restarted.GetLog(1, &raft.Log{}); !errors.Is(err, attachmentstore.ErrReleased) {
		t.Errorf("after a restart, reading the entry returned %v, want ErrReleased", err)
	}
}
