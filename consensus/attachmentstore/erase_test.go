package attachmentstore_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

func TestErase(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "attachments")
	s := openStore(t, dir)
	mustAppend(t, s, newRecord(5, "s1", "alice", "first secret"), newRecord(5, "s1", "alice", "second"))
	mustAppend(t, s, newRecord(6, "s2", "alice", "third"), newRecord(7, "s2", "bob", "fourth"), newRecord(20, "s1", "bob", "late"))
	checkTexts(t, s, 5, "first secret", "second")
	bySum := entry.Erasure{Index: 8, Attachments: [][32]byte{newRecord(5, "", "", "first secret").Attachment.Sum()}}
	bySession := entry.Erasure{Index: 9, Session: "s1"}
	byAgent := entry.Erasure{Index: 10, Agent: "alice"}
	checkErase(t, s, 1, bySum)
	checkErase(t, s, 0, bySum)
	checkTexts(t, s, 5, "second")
	if dirContains(t, dir, "first secret") || !dirContains(t, dir, "second") {
		t.Error("the wrong attachment is gone from the disk")
	}

	checkErase(t, s, 1, bySum, bySession)
	checkTexts(t, s, 20, "late") // its proof came after the erasure
	checkErase(t, s, 1, bySum, bySession, byAgent)
	checkTexts(t, s, 7, "fourth")

	// An erased attachment must not come back.
	s = openStore(t, dir)
	s.Forbid([]entry.Erasure{bySum, bySession, byAgent})
	mustAppend(t, s, newRecord(5, "s3", "carol", "first secret"), newRecord(5, "s1", "carol", "second"), newRecord(6, "s2", "alice", "third"), newRecord(11, "s2", "alice", "new"))
	checkTexts(t, s, 5)
	checkTexts(t, s, 6)
	checkTexts(t, s, 11, "new")
	if dirContains(t, dir, "first secret") || dirContains(t, dir, "third") {
		t.Error("an erased attachment was stored again")
	}
}

// Anybody can copy a digest, so only the author's earlier attachments outside of sessions are erased.
func TestErase_MemoryCoversOnlyEarlierAttachmentsOfAuthor(t *testing.T) {
	s := openStore(t, t.TempDir())
	fact := attachment.Attachment{Text: "fact"}
	by := func(entry int64, session, agent string) *attachmentstore.Record {
		return &attachmentstore.Record{Entry: entry, Session: session, Agent: agent, Attachment: fact}
	}
	mustAppend(t, s, by(1, "", "a"), by(2, "", "a"), by(3, "", "b"), by(4, "s", "a"), by(6, "", "a"))
	checkErase(t, s, 2, entry.Erasure{Index: 5, Memories: []entry.MemoryAttachment{{Author: "a", Text: fact.Sum()}}})
	checkTexts(t, s, 1)
	checkTexts(t, s, 2)
	for _, entry := range []int64{3, 4, 6} {
		checkTexts(t, s, entry, "fact")
	}
}

func TestErase_MemorySkipsUnrelatedSegments(t *testing.T) {
	dir := t.TempDir()
	s := openStore(t, dir)
	var all []entry.Erasure
	forget := func(r *attachmentstore.Record) {
		t.Helper()
		all = append(all, entry.Erasure{
			Index:    int64(10 + len(all)),
			Memories: []entry.MemoryAttachment{{Author: "a", Text: r.Attachment.Sum()}},
		})
		checkErase(t, s, 1, all...)
	}

	first := newRecord(1, "", "a", "first")
	second := newRecord(2, "", "a", "second")
	third := newRecord(5, "", "a", "third")
	fourth := newRecord(6, "", "a", "fourth")
	for _, r := range []*attachmentstore.Record{first, second, newRecord(3, "s", "a", "step"), newRecord(4, "s", "a", "unread")} {
		mustAppend(t, s, r)
		if s.Close() != nil { // the next attachment begins a new file
			t.Fatal("the file cannot be finalized")
		}
	}

	mustAppend(t, s, third)
	forget(first)
	all = append(all, entry.Erasure{Index: 11, Attachments: [][32]byte{newRecord(3, "s", "a", "step").Attachment.Sum()}})
	checkErase(t, s, 1, all...)
	if err := os.Remove(filepath.Join(dir, "00000004-4-4")); err != nil { // reading it would fail
		t.Fatal(err)
	}

	mustAppend(t, s, fourth) // to a file that was read before
	forget(second)
	forget(fourth)
	checkTexts(t, s, 5, "third")
}

func TestErase_OverwritesDamagedAttachment(t *testing.T) {
	dir := t.TempDir()
	s := openStore(t, dir)
	secret := newRecord(1, "s", "a", "the password is swordfish")
	mustAppend(t, s, secret)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	segment := filepath.Join(dir, "00000001-1-1")
	data, err := os.ReadFile(segment)
	if err != nil {
		t.Fatal(err)
	}
	damaged := bytes.Replace(data, []byte("password"), make([]byte, len("password")), 1)
	if err := os.WriteFile(segment, damaged, 0o600); err != nil {
		t.Fatal(err)
	}

	checkErase(t, openStore(t, dir), 1, entry.Erasure{Index: 2, Attachments: [][32]byte{secret.Attachment.Sum()}})
	if dirContains(t, dir, "swordfish") {
		t.Error("the rest of a damaged attachment is still on the disk after its erasure")
	}
}

// A retry sends the attachments of its first attempt again, with equal digests.
func TestErase_CoversOnlyEarlierProofs(t *testing.T) {
	log := openLog(t, raft.NewInmemStore(), t.TempDir(), 0)
	input := attachment.Attachment{Text: "an input"}
	log.Attachments.Forbid([]entry.Erasure{{Index: 5, Attachments: [][32]byte{input.Sum()}}, {Index: 6, Session: "s"}})

	mustStage(t, log, 1, input.Text, input.Text, "a later reason")
	receipts := []fsm.Receipt{acceptedReceipt(4), acceptedReceipt(7), acceptedReceipt(8)}
	check.NoError(t, log.Apply(mustGetLog(t, log, 1), receipts))

	checkTexts(t, log.Attachments, 4)
	checkTexts(t, log.Attachments, 7, input.Text)
	checkTexts(t, log.Attachments, 8, "a later reason")
}

// A lost write, or a file that was restored, leaves an erased text intact.
func TestReadRange_OmitsErasedTextThatIsIntact(t *testing.T) {
	store := openStore(t, t.TempDir())
	record := attachmentstore.Record{Entry: 1, Session: "s"}
	record.Attachment.Text = "secret"
	if _, err := store.Append(attachmentstore.AppendRecord(nil, &record)); err != nil {
		t.Fatal(err)
	}

	store.Forbid([]entry.Erasure{{Index: 2, Session: "s"}})
	if records, _, err := store.ReadRange(0, 1, 1<<20); len(records) > 0 || err != nil {
		t.Errorf("read %v, %v, want nothing", records, err)
	}
}

func TestVerify_FindsErasedTextInOlderCopyOfFile(t *testing.T) {
	dir := t.TempDir()
	log := openLog(t, raft.NewInmemStore(), dir, 0)
	mustAppend(t, log.Attachments, newRecord(1, "s", "a", "secret"))
	check.NoError(t, log.Attachments.Close())
	path := filepath.Join(dir, "00000001-1-1")
	older := check.Must(os.ReadFile(path))

	// An erasure that the voter has not carried out yet is no damage.
	erasures := []entry.Erasure{{Index: 2, Session: "s"}}
	check.Must(log.Verify(erasures))
	check.Must(log.Attachments.Erase(erasures, 0))
	check.Must(log.Verify(erasures))

	check.NoError(t, os.WriteFile(path, older, 0o600))
	check.ErrorIs(t, errorOf(log.Verify(erasures)), attachmentstore.ErrDamaged)
	check.Equal(t, len(attachmentstore.InspectBackup(dir, erasures, nil)), 1)
}
