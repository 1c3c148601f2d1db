package attachmentstore_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

const (
	recordCount  = 200
	damagedEntry = 10
)

func numberedRecord(index int64) *attachmentstore.Record {
	return newRecord(index, fmt.Sprintf("session-%d.", index), "agent", fmt.Sprintf("text-%d.", index))
}

// newFilledLog returns a log whose permanent store has recordCount synced records in one open segment.
func newFilledLog(t *testing.T) (log *attachmentstore.Log, dir string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "attachments")
	log = openLog(t, raft.NewInmemStore(), dir, 0)

	var records []*attachmentstore.Record
	for index := range int64(recordCount) {
		records = append(records, numberedRecord(index))
	}
	mustAppend(t, log.Attachments, records...)
	return log, dir
}

// fileDamage changes the content of the segment of [newFilledLog], so that at least damagedEntry is lost.
type fileDamage struct {
	change       func(content []byte) []byte // nil deletes the file
	changesSize  bool
	hidesRecords bool // it is not confined to one body
}

func fileDamages() map[string]fileDamage {
	record := attachmentstore.AppendRecord(nil, numberedRecord(damagedEntry))
	const bodyBytes = 32 + len("text-10.")
	inRecord := func(change func(record []byte)) func([]byte) []byte {
		return func(content []byte) []byte {
			at := bytes.Index(content, record)
			change(content[at : at+len(record)])
			return content
		}
	}
	truncate := func(keptBytes int) func([]byte) []byte {
		return func(content []byte) []byte { return content[:bytes.Index(content, record)+keptBytes] }
	}

	return map[string]fileDamage{
		"bit in a header": {change: inRecord(func(r []byte) { r[55] ^= 1 }), hidesRecords: true},
		"bit in a body":   {change: inRecord(func(r []byte) { r[len(r)-1] ^= 1 })},
		"zeroed body":     {change: inRecord(func(r []byte) { clear(r[len(r)-bodyBytes:]) })},
		"zeroed record":   {change: inRecord(func(r []byte) { clear(r) }), hidesRecords: true},
		"zeroed file":     {change: func(b []byte) []byte { return make([]byte, len(b)) }, hidesRecords: true},

		"cut in a record":     {change: truncate(60), changesSize: true, hidesRecords: true},
		"cut before a record": {change: truncate(0), changesSize: true, hidesRecords: true},
		"emptied":             {change: func([]byte) []byte { return nil }, changesSize: true, hidesRecords: true},
		"deleted":             {changesSize: true, hidesRecords: true},
	}
}

// applyTo damages the only segment in dir.
func (d fileDamage) applyTo(t *testing.T, dir string) (path string) {
	t.Helper()
	path = filepath.Join(dir, check.Must(attachmentstore.Files(dir))[0])
	if d.change == nil {
		check.NoError(t, os.Remove(path))
	} else {
		check.NoError(t, os.WriteFile(path, d.change(check.Must(os.ReadFile(path))), 0o600))
	}
	return path
}

// forEachDamage runs a test for each kind of damage, in an open and in a finalized segment.
func forEachDamage(t *testing.T, test func(t *testing.T, d fileDamage, isFinalized bool)) {
	t.Helper()
	for name, damage := range fileDamages() {
		t.Run(name+", open", func(t *testing.T) { test(t, damage, false) })
		t.Run(name+", finalized", func(t *testing.T) { test(t, damage, true) })
	}
}

func newDamagedLog(t *testing.T, damage fileDamage, isFinalized bool) (log *attachmentstore.Log, dir string) {
	t.Helper()
	log, dir = newFilledLog(t)
	if isFinalized {
		check.NoError(t, log.Close())
	}
	damage.applyTo(t, dir)
	return log, dir
}

func readError(s *attachmentstore.Store, index int64) error {
	_, _, err := s.ReadRange(index, index, math.MaxInt64)
	return err
}

func verifyDir(dir string, erasures ...entry.Erasure) error {
	return errorOf(check.Must(attachmentstore.LoadLog(raft.NewInmemStore(), dir, 1)).Verify(erasures))
}

func readFiles(t *testing.T, dir string) string {
	t.Helper()
	var all []string
	for _, path := range check.Must(filepath.Glob(filepath.Join(dir, "*"))) {
		content, _ := os.ReadFile(path) // nil for a directory
		all = append(all, path, string(content))
	}
	return strings.Join(all, "\n")
}

// A crash leaves the last segment open, and a clean stop finalizes it. The test damages both.
func TestOpen_RejectsDamageOrFailsRead(t *testing.T) {
	forEachDamage(t, func(t *testing.T, damage fileDamage, isFinalized bool) {
		_, dir := newDamagedLog(t, damage, isFinalized)
		before := readFiles(t, dir)
		check.ErrorIs(t, verifyDir(dir), attachmentstore.ErrDamaged)

		// Startup reads no finalized segment.
		store, err := attachmentstore.Open(dir)
		if damage.changesSize || (damage.hidesRecords && !isFinalized) {
			check.ErrorIs(t, err, attachmentstore.ErrDamaged)
			if readFiles(t, dir) != before {
				t.Error("Verify or Open has changed the damaged store")
			}
			return
		}

		check.NoError(t, err, store.Damage())
		check.ErrorIs(t, readError(store, damagedEntry), attachmentstore.ErrDamaged)
		check.ErrorIs(t, store.Damage(), attachmentstore.ErrDamaged)
		check.ErrorIs(t, openStore(t, dir).Damage(), attachmentstore.ErrDamaged)
	})
}

func TestOpenLog_RejectsLostManifest(t *testing.T) {
	for name, damage := range map[string]func(dir, manifest string) error{
		"deleted":           func(_, manifest string) error { return os.Remove(manifest) },
		"emptied":           func(_, manifest string) error { return os.Truncate(manifest, 0) },
		"deleted directory": func(dir, _ string) error { return os.RemoveAll(dir) },
		"changed digit": func(_, manifest string) error {
			changed := bytes.Replace(check.Must(os.ReadFile(manifest)), []byte(`"synced":2`), []byte(`"synced":1`), 1)
			return os.WriteFile(manifest, changed, 0o600)
		},
	} {
		t.Run(name, func(t *testing.T) {
			_, dir := newFilledLog(t)
			check.NoError(t, verifyDir(dir), damage(dir, filepath.Join(dir, "manifest")))

			check.ErrorIs(t, verifyDir(dir), attachmentstore.ErrDamaged)
			check.ErrorIs(t, errorOf(attachmentstore.OpenLog(raft.NewInmemStore(), dir, 1)), attachmentstore.ErrDamaged)
		})
	}
}

func TestOpenLog_LeavesStagedFilesUnchanged(t *testing.T) {
	dir := t.TempDir()
	log := openLog(t, raft.NewInmemStore(), dir, 0)
	mustStage(t, log, 1, "damaged")
	intact := mustStage(t, log, 2, "intact")

	path := filepath.Join(dir, "staged", "00000001")
	content := check.Must(os.ReadFile(path))
	content[0] ^= 1
	check.NoError(t, os.WriteFile(path, content, 0o600))

	restarted := openLog(t, log.LogStore, dir, 0)
	check.ErrorIs(t, restarted.GetLog(1, &raft.Log{}), attachmentstore.ErrDamaged)
	check.ErrorIs(t, errorOf(restarted.Verify(nil)), attachmentstore.ErrDamaged)
	if got := mustGetLog(t, restarted, 2).Extensions; !bytes.Equal(got, intact.Extensions) {
		t.Errorf("the entry behind the damage has the extensions %q, want %q", got, intact.Extensions)
	}
}

func TestStore_FailsOnlyReadsAfterDamage(t *testing.T) {
	forEachDamage(t, func(t *testing.T, damage fileDamage, isFinalized bool) {
		for _, isIndexed := range []bool{false, true} {
			log, dir := newFilledLog(t)
			store := log.Attachments
			reports := 0
			store.OnDamage = func(error) { reports++ }
			if isFinalized {
				check.NoError(t, store.Close())
			}
			if isIndexed {
				checkTexts(t, store, damagedEntry, "text-10.")
			}

			damage.applyTo(t, dir)
			for range 2 {
				check.ErrorIs(t, readError(store, damagedEntry), attachmentstore.ErrDamaged)
			}
			if reports != 1 {
				t.Errorf("the damage was reported %d times, want once", reports)
			}

			block := slices.Concat(encodeRecord(damagedEntry, "late"), encodeRecord(recordCount, "new"))
			check.NoError(t, store.Add(block), store.Close())
			checkTexts(t, store, recordCount, "new")
		}
	})
}

func TestErase_FailsIfDamageMayHideText(t *testing.T) {
	forEachDamage(t, func(t *testing.T, damage fileDamage, isFinalized bool) {
		log, dir := newDamagedLog(t, damage, isFinalized)
		erasures := []entry.Erasure{{Index: recordCount, Session: "session-150."}}

		_, countErr := log.Attachments.Count(t.Context(), erasures[0])
		if !damage.hidesRecords {
			check.NoError(t, countErr)
			checkErase(t, log.Attachments, 1, erasures...)
			return
		}

		check.ErrorIs(t, countErr, attachmentstore.ErrDamaged)
		mustAppend(t, log.Attachments, newRecord(150, "session-150.", "agent", "in another file"))
		for range 2 { // it stays due
			check.ErrorIs(t, errorOf(log.Attachments.Erase(erasures, math.MaxInt64)), attachmentstore.ErrDamaged)
		}
		if dirContains(t, dir, "in another file") {
			t.Error("the damage has stopped the erasure in an intact file")
		}
	})
}

func TestErase_ClearsDamageOfErasedBody(t *testing.T) {
	log, dir := newDamagedLog(t, fileDamages()["bit in a body"], true)
	erasure := entry.Erasure{Index: recordCount, Session: "session-10."}
	check.ErrorIs(t, readError(log.Attachments, damagedEntry), attachmentstore.ErrDamaged)

	if count := check.Must(log.Attachments.Count(t.Context(), erasure)); count.Attachments != 1 || count.Erased != 0 {
		t.Errorf("Count = %+v, want the damaged text as one that is not erased yet", count)
	}

	log.Attachments.RecheckDamaged()
	check.ErrorIs(t, log.Attachments.Damage(), attachmentstore.ErrDamaged)

	checkErase(t, log.Attachments, 1, erasure)
	log.Attachments.RecheckDamaged()
	check.NoError(t, log.Attachments.Damage(), openStore(t, dir).Damage(), verifyDir(dir, erasure))
}

func TestErase_IgnoresDamagedCursor(t *testing.T) {
	log, dir := newFilledLog(t)
	first := entry.Erasure{Index: 300, Session: "session-1."}
	checkErase(t, log.Attachments, 1, first)

	path := filepath.Join(dir, "erased")
	raised := bytes.Replace(check.Must(os.ReadFile(path)), []byte(" 300"), []byte(" 700"), 1)
	check.NoError(t, os.WriteFile(path, raised, 0o600))

	checkErase(t, log.Attachments, 1, first, entry.Erasure{Index: 400, Session: "session-2."})
}

func TestPrune_KeepsDamagedSegmentWithMemory(t *testing.T) {
	forEachDamage(t, func(t *testing.T, damage fileDamage, isFinalized bool) {
		log, _ := newDamagedLog(t, damage, isFinalized)
		keepMemory := func() (map[int64]bool, error) { return map[int64]bool{damagedEntry: true}, nil }

		check.ErrorIs(t, log.PruneBefore(t.Context(), recordCount, keepMemory), attachmentstore.ErrDamaged)
		check.ErrorIs(t, readError(log.Attachments, damagedEntry), attachmentstore.ErrDamaged)
	})
}

// sendCopy makes a copy of a store, and reads it into a new directory, as the transfer of a snapshot does.
func sendCopy(t *testing.T, from *attachmentstore.Store) (received string, err error) {
	t.Helper()
	sent, received := t.TempDir(), t.TempDir()
	check.NoError(t, from.LinkTo(sent))

	for _, file := range check.Must(os.ReadDir(sent)) {
		content, err := from.OpenCopied(filepath.Join(sent, file.Name()))
		if err != nil {
			return "", err
		}
		check.NoError(t, os.WriteFile(filepath.Join(received, file.Name()), check.Must(io.ReadAll(content)), 0o600))
		check.NoError(t, content.Close())
	}
	return received, nil
}

func TestCopy_NeverPassesDamageOn(t *testing.T) {
	forEachDamage(t, func(t *testing.T, damage fileDamage, isFinalized bool) {
		log, _ := newDamagedLog(t, damage, isFinalized)

		// The first attempt may find the damage only while it sends the file.
		received, err := sendCopy(t, log.Attachments)
		if errors.Is(err, attachmentstore.ErrDamaged) {
			received, err = sendCopy(t, log.Attachments)
		}
		check.NoError(t, err)

		if attachmentstore.CheckReceived(received, recordCount-1) == nil {
			t.Error("a voter that lacks the last entry of the damaged file accepts the copy")
		}
		check.NoError(t, attachmentstore.CheckReceived(received, recordCount), openStore(t, t.TempDir()).MoveFrom(received))
	})
}

func TestCopy_SendsHalfErasedBodyAsErased(t *testing.T) {
	log, _ := newDamagedLog(t, fileDamages()["bit in a body"], true)
	log.Attachments.Forbid([]entry.Erasure{{Index: recordCount, Session: "session-10."}})

	to := openStore(t, t.TempDir())
	check.NoError(t, to.MoveFrom(check.Must(sendCopy(t, log.Attachments))))
	checkTexts(t, to, damagedEntry)
	checkTexts(t, to, damagedEntry+1, "text-11.")
}

func TestMoveFrom_RejectsDamagedFile(t *testing.T) {
	for _, name := range []string{"bit in a header", "bit in a body", "cut in a record"} {
		log, _ := newFilledLog(t)
		received := check.Must(sendCopy(t, log.Attachments))
		path := filepath.Join(received, "attachments-00000001-0-199")
		check.NoError(t, os.WriteFile(path, fileDamages()[name].change(check.Must(os.ReadFile(path))), 0o600))

		to := openStore(t, t.TempDir())
		check.ErrorIs(t, to.MoveFrom(received), attachmentstore.ErrDamaged)

		// A crash while an imported file is being zeroed leaves the same, under the name of a tombstone.
		check.NoError(t, os.Rename(path, path+".removed"), to.MoveFrom(received))
	}
}

func TestOpen_RejectsRenamedSegment(t *testing.T) {
	log, dir := newFilledLog(t)
	check.NoError(t, log.Close(), os.Rename(filepath.Join(dir, "00000001-0-199"), filepath.Join(dir, "00000001-0-119")))
	check.ErrorIs(t, errorOf(attachmentstore.Open(dir)), attachmentstore.ErrDamaged)
}

func TestErase_RetriesOnlyDamagedSegment(t *testing.T) {
	log, dir := newDamagedLog(t, fileDamages()["bit in a header"], true)
	mustAppend(t, log.Attachments, numberedRecord(recordCount))
	check.NoError(t, log.Attachments.Close())

	erasures := []entry.Erasure{{Index: 300, Session: "session-150."}}
	check.ErrorIs(t, errorOf(log.Attachments.Erase(erasures, math.MaxInt64)), attachmentstore.ErrDamaged)

	defer makeUnreadable(t, filepath.Join(dir, "00000002-200-200"))()
	check.ErrorIs(t, errorOf(log.Attachments.Erase(erasures, math.MaxInt64)), attachmentstore.ErrDamaged)
}

func TestRecheckDamaged_RejectsOlderCopyWithErasedText(t *testing.T) {
	log, dir := newFilledLog(t)
	check.NoError(t, log.Close())
	older := check.Must(os.ReadFile(filepath.Join(dir, "00000001-0-199")))
	checkErase(t, log.Attachments, 1, entry.Erasure{Index: 300, Session: "session-150."})

	path := fileDamages()["deleted"].applyTo(t, dir)
	check.ErrorIs(t, readError(log.Attachments, damagedEntry), attachmentstore.ErrDamaged)

	check.NoError(t, os.WriteFile(path, older, 0o600))
	log.Attachments.RecheckDamaged()
	check.ErrorIs(t, log.Attachments.Damage(), attachmentstore.ErrDamaged)
}
