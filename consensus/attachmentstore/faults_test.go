package attachmentstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

// An unreadable segment must not look like one without attachments.
func TestStore_ReportsUnreadableSegment(t *testing.T) {
	dir := t.TempDir()
	log := openLog(t, raft.NewInmemStore(), dir, 0)
	store := log.Attachments
	staged := mustStage(t, log, 1, "a reason")
	location := mustAppend(t, store, newRecord(7, "s", "a", "a reason"))
	check.NoError(t, store.Close())
	reader := check.Must(attachmentstore.ReadBackup(dir))
	erasure := entry.Erasure{Index: 9, Session: "s"}

	for _, stage := range []string{"before indexing", "after indexing"} {
		repair := makeUnreadable(t, filepath.Join(dir, "00000001-7-7"))
		_, _, rangeErr := store.ReadRange(7, 7, math.MaxInt64)
		_, _, readerErr := reader.ReadRange(7, 7, math.MaxInt64)
		for operation, err := range map[string]error{
			"ReadRange":  rangeErr,
			"ReadBackup": readerErr,
			"Read":       errorOf(store.Read(location)),
			"Add":        store.Add(encodeRecord(7, "a reason")),
			"Apply":      log.Apply(staged, []fsm.Receipt{acceptedReceipt(7)}),
			"Count":      errorOf(store.Count(t.Context(), erasure)),
			"CopyBefore": openStore(t, t.TempDir()).CopyBefore(dir, 9, nil),
		} {
			if !errors.Is(err, syscall.ELOOP) {
				t.Errorf("%s, %s returned %v, want the error of the file", stage, operation, err)
			}
		}

		repair()
		checkTexts(t, store, 7, "a reason")
	}
}

func TestErase_StaysDueAfterFailure(t *testing.T) {
	for _, name := range []string{"00000001-7-7", "erased"} {
		dir := t.TempDir()
		store := openStore(t, dir)
		mustAppend(t, store, newRecord(7, "s", "a", "a secret"))
		check.NoError(t, store.Close())
		erasure := entry.Erasure{Index: 9, Session: "s"}

		repair := makeUnreadable(t, filepath.Join(dir, name))
		check.ErrorIs(t, errorOf(store.Erase([]entry.Erasure{erasure}, math.MaxInt64)), syscall.ELOOP)
		repair()
		checkErase(t, store, 1, erasure)
	}
}

func TestOpenLog_ReportsUnreadableFiles(t *testing.T) {
	for _, name := range []string{".", "00000001", "staged"} {
		dir := filepath.Join(t.TempDir(), "attachments")
		mustAppend(t, openStore(t, dir), newRecord(7, "s", "a", "a reason"))

		repair := makeUnreadable(t, filepath.Join(dir, name))
		check.ErrorIs(t, errorOf(attachmentstore.OpenLog(raft.NewInmemStore(), dir, 0)), syscall.ELOOP)
		repair()
		checkTexts(t, openLog(t, raft.NewInmemStore(), dir, 0).Attachments, 7, "a reason")
	}
}

func TestReadStopped_ReadsUnfinalizedSegment(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "attachments")
	mustAppend(t, openStore(t, dir), newRecord(7, "s", "a", "a reason"))

	records, _, err := check.Must(attachmentstore.ReadStopped(dir, nil)).ReadRange(7, 7, math.MaxInt64)
	if err != nil || len(records) != 1 || records[0].Attachment.Text != "a reason" {
		t.Errorf("ReadRange = %v, %v; want the attachment", records, err)
	}

	defer makeUnreadable(t, dir)()
	check.ErrorIs(t, errorOf(attachmentstore.ReadStopped(dir, nil)), syscall.ELOOP)
}

func TestLog_StoresNoEntryWithoutItsAttachments(t *testing.T) {
	for _, name := range []string{"staged", "staged/00000001"} {
		dir := t.TempDir()
		log := openLog(t, raft.NewInmemStore(), dir, 0)
		check.NoError(t, os.Mkdir(filepath.Join(dir, "staged"), 0o700))

		repair := makeUnreadable(t, filepath.Join(dir, name))
		if err := log.StoreLog(&raft.Log{Index: 1, Extensions: encodeRecord(7, "a reason")}); err == nil {
			t.Errorf("the entry was stored although %s cannot be created", name)
		}
		check.ErrorIs(t, log.GetLog(1, &raft.Log{}), raft.ErrLogNotFound)

		repair()
		mustStage(t, log, 1, "a reason")
	}
}

func TestStore_RejectsWritesAfterFailedFinalize(t *testing.T) {
	dir, backup := t.TempDir(), t.TempDir()
	mustAppend(t, openStore(t, backup), newRecord(8, "s", "a", "later"))
	log := openLog(t, raft.NewInmemStore(), dir, 0)
	mustAppend(t, log.Attachments, newRecord(7, "s", "a", "a reason"))

	finalizedPath := filepath.Join(dir, "00000001-7-7")
	check.NoError(t, os.Mkdir(finalizedPath, 0o700))
	check.ErrorIs(t, log.Attachments.LinkTo(t.TempDir()), fs.ErrExist)
	check.NoError(t, os.Remove(finalizedPath))

	check.ErrorIs(t, errorOf(log.Attachments.Append(encodeRecord(8, "later"))), fs.ErrExist)
	check.ErrorIs(t, log.Attachments.CopyBefore(backup, 9, nil), fs.ErrExist)
	check.ErrorIs(t, log.PruneBefore(t.Context(), 8, nil), fs.ErrExist)

	restarted := openStore(t, dir)
	checkTexts(t, restarted, 7, "a reason")
	checkTexts(t, restarted, 8)
}

func TestCopy_ResumesAfterUnreadableFile(t *testing.T) {
	from, to, sent := openStore(t, t.TempDir()), openStore(t, t.TempDir()), filepath.Join(t.TempDir(), "sent")
	mustAppend(t, from, newRecord(7, "s", "a", "a reason"))
	check.ErrorIs(t, from.LinkTo(sent), fs.ErrNotExist)
	check.NoError(t, os.Mkdir(sent, 0o700), from.LinkTo(sent))

	for _, path := range []string{sent, filepath.Join(sent, "attachments-00000001-7-7")} {
		repair := makeUnreadable(t, path)
		check.ErrorIs(t, to.MoveFrom(sent), syscall.ELOOP)
		check.ErrorIs(t, attachmentstore.Discard(t.TempDir(), sent), syscall.ELOOP)
		repair()
	}

	check.NoError(t, to.MoveFrom(sent))
	checkTexts(t, to, 7, "a reason")
}

func TestPrune_DeletesNothingAfterFailure(t *testing.T) {
	log, dir := newLogWithMemoryAndStep(t)
	compactLog(t, log)
	keepMemory := func() (map[int64]bool, error) { return map[int64]bool{memoryEntry: true}, nil }

	check.ErrorIs(t, log.PruneBefore(t.Context(), 3, func() (map[int64]bool, error) { return nil, errDisk }), errDisk)

	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	check.ErrorIs(t, log.PruneBefore(canceled, 3, keepMemory), context.Canceled)

	// The memory cannot move to a new segment.
	repair := makeUnreadable(t, filepath.Join(dir, "00000002"))
	check.ErrorIs(t, log.PruneBefore(t.Context(), 3, keepMemory), fs.ErrExist)
	repair()
	checkTexts(t, log.Attachments, 2, "a step")

	mustPrune(t, log, 3)
	checkTexts(t, log.Attachments, 2)
	checkTexts(t, log.Attachments, memoryEntry, "a memory")
}

// failingLog is a Raft log in which one method fails.
type failingLog struct {
	raft.LogStore
	method string
}

func (l failingLog) FirstIndex() (uint64, error) {
	if l.method == "FirstIndex" {
		return 0, errDisk
	}
	return l.LogStore.FirstIndex()
}

func (l failingLog) LastIndex() (uint64, error) {
	if l.method == "LastIndex" {
		return 0, errDisk
	}
	return l.LogStore.LastIndex()
}

func (l failingLog) GetLog(index uint64, log *raft.Log) error {
	if l.method == "GetLog" {
		return errDisk
	}
	return l.LogStore.GetLog(index, log)
}

// Without the log, Release cannot know which attachments are still needed.
func TestRelease_OverwritesNothingIfLogIsUnreadable(t *testing.T) {
	under := &failingLog{LogStore: raft.NewInmemStore()}
	log := openLog(t, under, t.TempDir(), 0)
	needed := mustStage(t, log, 1, "not applied yet")

	for _, under.method = range []string{"FirstIndex", "LastIndex", "GetLog"} {
		check.ErrorIs(t, log.Release(0), errDisk)
	}
	under.method = ""

	check.NoError(t, under.StoreLog(&raft.Log{Index: 2, Extensions: []byte("short")}))
	for _, err := range []error{log.Release(0), log.GetLog(2, &raft.Log{})} {
		if !strings.Contains(fmt.Sprint(err), "log entry 2 has an attachment reference of 5 bytes") {
			t.Errorf("got %v, want an error about the damaged entry", err)
		}
	}

	if got := mustGetLog(t, log, 1).Extensions; !bytes.Equal(got, needed.Extensions) {
		t.Errorf("the entry has the extensions %q, want %q", got, needed.Extensions)
	}
}

func TestLog_ReportsUnreadableStagedSegment(t *testing.T) {
	dir := t.TempDir()
	log := openLog(t, raft.NewInmemStore(), dir, 0)
	mustStage(t, log, 1, "a secret")
	check.NoError(t, log.Close())

	repair := makeUnreadable(t, check.Must(filepath.Glob(filepath.Join(dir, "staged", "*")))[0])
	check.ErrorIs(t, log.Restore(nil, 1), syscall.ELOOP)
	repair()

	// The second release must find the tombstone that the first has left.
	tombstone := filepath.Join(dir, "staged", "00000000.removed")
	repair = makeUnreadable(t, tombstone)
	check.ErrorIs(t, log.Release(1), syscall.ELOOP)
	repair()

	check.NoError(t, log.Release(1))
	if dirContains(t, dir, "a secret") {
		t.Error("the second release has left the attachment on the disk")
	}
}

// A limit on the size of files stands for a full disk. It applies to the whole process, so this test is not parallel.
func TestAppend_LeavesNothingOfShortWrite(t *testing.T) {
	dir := t.TempDir()
	store := openStore(t, dir)
	mustAppend(t, store, newRecord(7, "s", "a", "a reason"))

	var unlimited syscall.Rlimit
	check.NoError(t, syscall.Getrlimit(syscall.RLIMIT_FSIZE, &unlimited))
	check.NoError(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: 4 << 20, Max: unlimited.Max}))
	_, err := store.Append(bytes.Repeat(encodeRecord(8, strings.Repeat("secret", 10_000)), 100))
	check.NoError(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &unlimited))
	check.ErrorIs(t, err, syscall.EFBIG)

	check.NoError(t, store.Close())
	checkTexts(t, openStore(t, dir), 7, "a reason")
	if dirContains(t, dir, "secret") {
		t.Error("a part of the failed write is on the disk, where no erasure finds it")
	}
}
