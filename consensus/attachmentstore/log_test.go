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
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func openLog(t *testing.T, under raft.LogStore, dir string, snapshot uint64) *attachmentstore.Log {
	t.Helper()
	log, err := attachmentstore.OpenLog(under, dir, snapshot)
	check.NoError(t, err)
	t.Cleanup(func() { _ = log.Close() }) // as in open
	return log
}

// stage stores a Raft entry whose proofs have one attachment each.
func stage(t *testing.T, log *attachmentstore.Log, index uint64, attachments ...string) *raft.Log {
	t.Helper()
	var texts [][]attachment.Attachment
	for _, text := range attachments {
		texts = append(texts, []attachment.Attachment{{Text: text}})
	}

	entry := &raft.Log{Index: index, Extensions: attachmentstore.EncodeExtensions(texts)}
	check.NoError(t, log.StoreLog(entry))
	return entry
}

func accepted(entry int64) fsm.Receipt {
	receipt := fsm.Receipt{HasEntry: true, Index: entry, AgentID: "a"}
	receipt.Session = "s"
	return receipt
}

func getLog(t *testing.T, log raft.LogStore, index uint64) *raft.Log {
	t.Helper()
	var entry raft.Log
	check.NoError(t, log.GetLog(index, &entry))
	return &entry
}

func TestRaftsOwnStoreHasNoAttachment(t *testing.T) {
	log := openLog(t, raft.NewInmemStore(), t.TempDir(), 0)
	entry := stage(t, log, 1, "a reason")

	if got := getLog(t, log, 1).Extensions; !bytes.Equal(got, entry.Extensions) {
		t.Errorf("the entry has the extensions %q, want %q", got, entry.Extensions)
	}
	if stored := getLog(t, log.LogStore, 1).Extensions; bytes.Contains(stored, []byte("a reason")) {
		t.Errorf("the underlying log has %q", stored)
	}
}

func TestAnEntryWithDamagedAttachmentsCannotBeRead(t *testing.T) {
	dir := t.TempDir()
	log := openLog(t, raft.NewInmemStore(), dir, 0)
	entry := stage(t, log, 1, "intact", "damaged")
	check.NoError(t, os.Truncate(filepath.Join(dir, "staged", "00000001"), int64(len(entry.Extensions)-1)))

	if err := log.GetLog(1, &raft.Log{}); err == nil {
		t.Error("the entry was read without one of its attachments")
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

func TestAFailedAppendKeepsItsAttachments(t *testing.T) {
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

	if got := getLog(t, openLog(t, disk, dir, 0), 1).Extensions; !bytes.Equal(got, entry.Extensions) {
		t.Errorf("after a restart, the entry has the extensions %q, want %q", got, entry.Extensions)
	}
}

func TestOnlyANewLedgerEntryKeepsAttachments(t *testing.T) {
	denied := func(name string) fsm.Receipt {
		return fsm.Receipt{HasEntry: true, Action: name, Code: pci.RejectInvariantFailed}
	}
	ending := func(name string, request int64) fsm.Receipt {
		return fsm.Receipt{HasEntry: true, Action: name, Details: outcome.Details{Ends: request}}
	}
	deniedCall := denied(action.SessionTransition)
	deniedCall.Verdict = outcome.Denied

	for name, test := range map[string]struct {
		receipts []fsm.Receipt
		kept     bool
	}{
		"accepted":        {[]fsm.Receipt{accepted(7)}, true},
		"a denied step":   {[]fsm.Receipt{denied(action.SessionOpen)}, true},
		"a memory":        {[]fsm.Receipt{{HasEntry: true, Action: action.MemoryStore}}, true},
		"a denied memory": {[]fsm.Receipt{denied(action.MemoryStore)}, false},
		"a denied report": {[]fsm.Receipt{denied(action.PatternReport)}, false},
		"a denied call":   {[]fsm.Receipt{deniedCall}, true},
		"a result":        {[]fsm.Receipt{ending(action.SessionTransition, 3)}, true},
		"a denied result": {[]fsm.Receipt{denied(action.SessionTransition)}, false},
		"an approval":     {[]fsm.Receipt{ending(action.ApprovalGrant, 3)}, true},
		"a rejection":     {[]fsm.Receipt{ending(action.ApprovalEnd, 3)}, true},
		"a late approval": {[]fsm.Receipt{denied(action.ApprovalGrant)}, false},
		"no request":      {[]fsm.Receipt{ending(action.ApprovalGrant, 0)}, false},
		"rejected again":  {[]fsm.Receipt{ending(action.ApprovalEnd, 0)}, false},
		"over its quota":  {[]fsm.Receipt{{Code: pci.RejectRateLimited}}, false},
		"repeated":        {[]fsm.Receipt{{HasEntry: true, Repeated: true}}, false},
		"no such proof":   {nil, false},
	} {
		dir := t.TempDir()
		log := openLog(t, raft.NewInmemStore(), dir, 0)
		check.NoError(t, log.Apply(stage(t, log, 1, "a reason"), test.receipts))
		check.NoError(t, log.Release(1))

		if got := holds(t, dir, "a reason"); got != test.kept {
			t.Errorf("%s: the attachment is on the disk: %t, want %t", name, got, test.kept)
		}
	}
}

func TestApplyingAgainStoresNothingTwice(t *testing.T) {
	dir := t.TempDir()
	log := openLog(t, raft.NewInmemStore(), dir, 0)
	entry := stage(t, log, 1, "a reason")
	check.NoError(t, log.Apply(entry, []fsm.Receipt{accepted(7)}))

	log = openLog(t, log.LogStore, dir, 0)
	check.NoError(t, log.Apply(entry, []fsm.Receipt{accepted(7)}))
	want(t, log.Attachments, 7, "a reason")
}

func TestReleaseKeepsOnlyWhatLaterEntriesName(t *testing.T) {
	dir := t.TempDir()
	log := openLog(t, raft.NewInmemStore(), dir, 0)
	stage(t, log, 1, "gone: covered by the snapshot")
	second := stage(t, log, 2, "not applied yet")
	stage(t, log, 3, "gone: replaced by another leader")
	check.NoError(t, log.DeleteRange(3, 3))
	third := stage(t, log, 3, "from the new leader")
	stage(t, log, 4, "gone: never reached the log")
	check.NoError(t, log.DeleteRange(4, 4))

	check.NoError(t, log.Release(1))
	if holds(t, dir, "gone") {
		t.Error("an attachment that no later entry names is still staged")
	}

	log = openLog(t, log.LogStore, dir, 1)
	for _, entry := range []*raft.Log{second, third} {
		if got := getLog(t, log, entry.Index).Extensions; !bytes.Equal(got, entry.Extensions) {
			t.Errorf("entry %d has the extensions %q, want %q", entry.Index, got, entry.Extensions)
		}
	}

	check.NoError(t, log.Release(3))
	if log.HasStaged() {
		t.Error("a file is left after all entries were released")
	}
}

func TestAReleasedEntryIsSentWithoutErasedAttachments(t *testing.T) {
	dir := t.TempDir()
	leader := openLog(t, raft.NewInmemStore(), dir, 0)
	receipts := []fsm.Receipt{accepted(7), {}, accepted(8)}
	check.NoError(t, leader.Apply(stage(t, leader, 1, "erased", "rejected", "kept"), receipts))
	erase(t, leader.Attachments, 1, entry.Erasure{Index: 8, Session: "s"})
	check.NoError(t, leader.Release(1))

	follower := openLog(t, raft.NewInmemStore(), t.TempDir(), 0)
	check.NoError(t, follower.StoreLog(getLog(t, leader, 1)))
	check.NoError(t, follower.Apply(getLog(t, follower, 1), receipts))
	want(t, follower.Attachments, 7)
	want(t, follower.Attachments, 8, "kept")
	erase(t, follower.Attachments, 1, entry.Erasure{Index: 9, Agent: "a"})

	restarted := openLog(t, leader.LogStore, dir, 1)
	if err := restarted.GetLog(1, &raft.Log{}); !errors.Is(err, attachmentstore.ErrReleased) {
		t.Errorf("after a restart, reading the entry returned %v, want ErrReleased", err)
	}
}

func TestAnErasureCoversLaterProofsOnlyByDigest(t *testing.T) {
	dir := t.TempDir()
	log := openLog(t, raft.NewInmemStore(), dir, 0)
	secret := attachment.Attachment{Text: "a secret"}
	log.Attachments.Forbid([]entry.Erasure{{Index: 5, Attachments: [][32]byte{secret.Sum()}}, {Index: 6, Session: "s"}})

	stage(t, log, 1, secret.Text, "a later reason")
	check.NoError(t, log.Apply(getLog(t, log, 1), []fsm.Receipt{accepted(7), accepted(8)}))

	want(t, log.Attachments, 8, "a later reason")
	if holds(t, dir, secret.Text) {
		t.Error("an erased attachment was written again")
	}
}

func TestAPowerFailureHidesNoAttachmentFromErasure(t *testing.T) {
	first := attachmentstore.AppendRecord(nil, record(1, "s", "a", "synced"))
	lostPage := make([]byte, 4096)
	content := attachmentstore.AppendRecord(append(first, lostPage...), record(3, "s", "a", "behind the gap"))

	dir := t.TempDir()
	check.NoError(t, os.WriteFile(filepath.Join(dir, "00000001"), content, 0o600))

	want(t, open(t, dir), 1, "synced")
	if holds(t, dir, "behind the gap") {
		t.Error("an attachment that no erasure can find is still on the disk")
	}
}
