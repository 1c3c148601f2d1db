package region

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"

	"github.com/bizra/bizra/test/kit/check"
)

func openRaftLog(t *testing.T, dir string) LogBacking {
	t.Helper()
	log, err := openLog(&disk{}, dir, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = log.Close() })
	return log
}

// usedRaftLog returns the raft/ directory of a data directory with a term, a vote and ten entries.
func usedRaftLog(t *testing.T) (dir string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), raftName)
	log := openRaftLog(t, dir)
	errs := []error{log.SetUint64([]byte(currentTermKey), 7), log.Set([]byte(voteCandidateKey), []byte("b"))}
	for i := range uint64(10) {
		errs = append(errs, log.StoreLog(&raft.Log{Index: i + 1, Term: 7, Data: fmt.Appendf(nil, "entry %d", i+1)}))
	}

	if err := errors.Join(append(errs, log.Close())...); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestOpenLog_RestoresEntriesAndVote(t *testing.T) {
	log := openRaftLog(t, usedRaftLog(t))
	var entry raft.Log
	if err := log.GetLog(10, &entry); err != nil || string(entry.Data) != "entry 10" || entry.Term != 7 {
		t.Errorf("entry 10 is %q of term %d: %v", entry.Data, entry.Term, err)
	}

	term, err1 := log.GetUint64([]byte(currentTermKey))
	vote, err2 := log.Get([]byte(voteCandidateKey))
	if err := errors.Join(err1, err2); err != nil || term != 7 || string(vote) != "b" {
		t.Errorf("term %d, vote %q: %v", term, vote, err)
	}
	if _, err := log.GetUint64([]byte("absent")); err == nil || !isKeyNotFound(err) {
		t.Errorf("an absent key: %v", err)
	}
}

func TestOpenLog_RejectsLogInUse(t *testing.T) {
	dir := usedRaftLog(t)
	openRaftLog(t, dir)
	if _, err := openLog(&disk{}, dir, slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), "another process") {
		t.Errorf("opened while it is in use: %v", err)
	}
}

// A data directory must start after any interruption of its first start.
func TestOpenLog_SurvivesCrashDuringCreation(t *testing.T) {
	for stop := 1; ; stop++ {
		dir := filepath.Join(t.TempDir(), raftName)
		steps := 0
		log, err := openLog(&disk{hook: func(string) error {
			steps++
			if steps >= stop {
				return errCrash
			}
			return nil
		}}, dir, slog.New(slog.DiscardHandler))
		if err == nil {
			if err := log.Close(); err != nil {
				t.Error(err)
			}
			if stop < 4 {
				t.Errorf("there were %d steps to stop at, want at least 3", stop-1)
			}
			return
		}

		if !errors.Is(err, errCrash) {
			t.Fatal(err)
		}
		if err := openRaftLog(t, dir).StoreLog(&raft.Log{Index: 1, Term: 1}); err != nil {
			t.Errorf("after a crash at step %d: %v", stop, err)
		}
	}
}

// If a voter has lost a part of its Raft log, the rest must not be mistaken for a new data directory, because the voter
// could vote twice in a term.
func TestOpenLog_RejectsMissingFiles(t *testing.T) {
	for _, lost := range []string{walName, votesName} {
		dir := usedRaftLog(t)
		if err := os.RemoveAll(filepath.Join(dir, lost)); err != nil {
			t.Fatal(err)
		}
		for range 2 { // the first attempt must change nothing
			if _, err := openLog(&disk{}, dir, slog.New(slog.DiscardHandler)); !errors.Is(err, errNoStore) || !strings.Contains(err.Error(), lost) {
				t.Errorf("without %s: %v", lost, err)
			}
		}
	}
}

// damageEntry is the entry with an index in the log of [TestOpenLog_DetectsDamage].
func damageEntry(index uint64) *raft.Log {
	return &raft.Log{Index: index, Term: 7, Data: fmt.Appendf(nil, "entry %d", index), Extensions: []byte("place")}
}

const damageEntries = 8

// logToDamage returns a raft/ directory with a sealed and an open segment. Its last write to bolt is the vote.
func logToDamage(t *testing.T) (dir string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), raftName)
	log := openRaftLog(t, dir)
	check.NoError(t, log.SetUint64([]byte(currentTermKey), 7), log.Set([]byte(voteCandidateKey), []byte("b")))

	for index := uint64(1); index < damageEntries; index += 2 {
		if index == damageEntries/2+1 { // cutting the end seals a segment
			// The removed entries reach beyond the final log, so its length cannot show that they are back.
			var removed []*raft.Log
			for stale := index; stale <= damageEntries+1; stale++ {
				removed = append(removed, &raft.Log{Index: stale, Term: 1})
			}
			check.NoError(t, log.StoreLogs(removed), log.DeleteRange(index, damageEntries+1))
		}
		check.NoError(t, log.StoreLogs([]*raft.Log{damageEntry(index), damageEntry(index + 1)}))
	}

	check.NoError(t, log.Close())
	return dir
}

// compareWithStored returns how a log differs from that of [logToDamage], or nil.
func compareWithStored(log LogBacking) error {
	state, err := readLogState(log, nil)
	if err != nil {
		return err
	}
	vote, _ := log.Get([]byte(voteCandidateKey))
	if state.term != 7 || string(vote) != "b" || state.first != 1 || state.last != damageEntries {
		return fmt.Errorf("it opens with %+v and the vote %q", state, vote)
	}

	for index := state.first; index <= state.last; index++ {
		var got raft.Log
		err := log.GetLog(index, &got)
		got.AppendedAt = time.Time{}
		if err != nil || !reflect.DeepEqual(&got, damageEntry(index)) {
			return fmt.Errorf("it opens with the entry %+v at %d (%v)", got, index, err) //nolint:errorlint // must not count as damage
		}
	}
	return nil
}

// damagedVersions returns a file's content with each kind of damage at every step-th byte that is in use.
func damagedVersions(content []byte, step int) map[string][]byte {
	const sector = 512
	versions := map[string][]byte{"emptied": nil, "zeroed": make([]byte, len(content))}

	used := 0
	for at, value := range content {
		if at%sector == 0 {
			zeroed := slices.Clone(content)
			clear(zeroed[at:min(at+sector, len(content))])
			if !slices.Equal(zeroed, content) {
				versions[fmt.Sprint("zeroed at ", at)] = zeroed
			}
		}

		// Most of each file is empty. The high bytes of a number matter too.
		if value == 0 && content[max(at-4, 0)] == 0 {
			continue
		}
		if used++; used%step != 0 {
			continue
		}

		flipped := slices.Clone(content)
		flipped[at] ^= 1 << (used / step % 8)
		versions[fmt.Sprint("flipped at ", at)] = flipped
		if used%(8*step) == 0 {
			versions[fmt.Sprint("truncated at ", at)] = content[:at]
		}
	}
	return versions
}

// Each damage to each file must be refused, or be harmless.
func TestOpenLog_DetectsDamage(t *testing.T) {
	files := map[string][]byte{}
	intact := logToDamage(t)
	check.NoError(t, fs.WalkDir(os.DirFS(intact), ".", func(name string, file fs.DirEntry, err error) error {
		if err == nil && !file.IsDir() {
			content := check.Must(os.ReadFile(filepath.Join(intact, name)))
			files[name] = content[:min(len(content), 128<<10)] // the rest of a segment is reserved space
		}
		return err
	}))
	if len(files) != 5 {
		t.Fatalf("the log has the files %v, want the votes, the marks, the metadata and two segments", maps.Keys(files))
	}

	dir := filepath.Join(t.TempDir(), raftName)
	openWith := func(damaged string, content []byte) error {
		check.NoError(t, os.RemoveAll(dir), os.MkdirAll(filepath.Join(dir, walName), dirMode))
		for name, original := range files {
			check.NoError(t, os.WriteFile(filepath.Join(dir, name), original, fileMode))
		}
		check.NoError(t, os.WriteFile(filepath.Join(dir, damaged), content, fileMode))

		log, err := openLog(&disk{}, dir, slog.New(slog.DiscardHandler))
		if err != nil {
			return err
		}
		defer log.Close()
		return compareWithStored(log)
	}
	check.NoError(t, openWith(marksName, files[marksName]))

	for name, content := range files {
		refused := 0
		for how, damaged := range damagedVersions(content, check.ByTier(23, 1)) {
			switch err := openWith(name, damaged); {
			case IsDamaged(err):
				refused++
			case err != nil:
				t.Errorf("%s, %s: got %v, want the damage to be reported", name, how, err)
			}
		}

		// Damage to the marks alone must not reject an intact log.
		if wantsSome := name != marksName; wantsSome != (refused > 0) {
			t.Errorf("%s: %d damaged versions were refused", name, refused)
		}
	}
}

// bolt goes back one transaction if its latest meta page is damaged. That must not cost the segment with the latest
// entries, which may be their only copy.
func TestOpenLog_KeepsSegmentsOfDamagedMetadata(t *testing.T) {
	const checksumOffset = 72 // in a meta page of bolt

	refused := 0
	for page := range 2 {
		dir := logToDamage(t)
		segments := func() []string { return check.Must(filepath.Glob(filepath.Join(dir, walName, "*.wal"))) }
		before := segments()

		path := filepath.Join(dir, walName, metadb.FileName)
		content := check.Must(os.ReadFile(path))
		content[page*os.Getpagesize()+checksumOffset] ^= 1
		check.NoError(t, os.WriteFile(path, content, fileMode))

		log, err := openLog(&disk{}, dir, slog.New(slog.DiscardHandler))
		if IsDamaged(err) {
			refused++
		} else {
			check.NoError(t, err, compareWithStored(log), log.Close())
		}
		if after := segments(); !slices.Equal(after, before) {
			t.Errorf("with damage to page %d, the segments are %v, want %v", page, after, before)
		}
	}

	if refused != 1 {
		t.Errorf("damage to %d meta pages was refused, want only the latest one", refused)
	}
}

func TestOpenLog_AcceptsRemovedEntries(t *testing.T) {
	for _, removed := range [][2]uint64{{8, 10}, {1, 10}, {1, 4}, {0, 12}} {
		dir := usedRaftLog(t)
		log := openRaftLog(t, dir)
		check.NoError(t, log.DeleteRange(removed[0], removed[1]), log.Close())

		log, err := openLog(&disk{}, dir, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatalf("after removing the entries %v: %v", removed, err)
		}
		check.NoError(t, log.Close())
	}
}

// The entries that remain after a cut were acknowledged too.
func TestOpenLog_DetectsLossAfterTruncation(t *testing.T) {
	dir := usedRaftLog(t)
	log := openRaftLog(t, dir)
	check.NoError(t, log.DeleteRange(8, 10))
	check.NoError(t, log.(*raftLog).WAL.DeleteRange(7, 7), log.Close()) // without lowering the mark

	if _, err := openLog(&disk{}, dir, slog.New(slog.DiscardHandler)); !errors.Is(err, errDamaged) {
		t.Errorf("opening a log that has lost entry 7 = %v, want errDamaged", err)
	}
}

func TestClassifyDamage_IgnoresSystemErrors(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.EIO, syscall.EMFILE, syscall.ENOSPC} {
		err := classifyDamage("wal", func() error { return &fs.PathError{Op: "read", Err: errno} })
		if !errors.Is(err, errno) || IsDamaged(err) {
			t.Errorf("a failed system call gives %v, want only %v", err, errno)
		}
	}
}

func TestClassifyDamage_IgnoresFullDiskInBolt(t *testing.T) {
	fromBolt := errors.New("file resize error: truncate wal-meta.db: " + syscall.ENOSPC.Error())

	if err := classifyDamage("wal", func() error { return fromBolt }); errors.Is(err, errDamaged) {
		t.Errorf("got %v, want an error that does not reject the data directory", err)
	}
}

func FuzzVoteRecord(f *testing.F) {
	f.Add([]byte(`{"writes":3,"values":{"CurrentTerm":"AAAAAAAAAAc="}}`))
	f.Add([]byte(`null`))
	f.Fuzz(func(t *testing.T, text []byte) {
		stored := binary.BigEndian.AppendUint32(slices.Clone(text), checksum(text))
		_, _ = parseVoteRecord(stored)

		stored[len(stored)/2] ^= 1
		if _, err := parseVoteRecord(stored); err == nil {
			t.Fatal("a record with a flipped bit was accepted")
		}
	})
}

// FuzzMarks checks that the file of the marks opens whatever it holds, and can then be raised.
func FuzzMarks(f *testing.F) {
	f.Add([]byte{})
	f.Add(append(make([]byte, 8), bytes.Repeat([]byte{0xff}, 9)...))
	f.Fuzz(func(t *testing.T, content []byte) {
		path := filepath.Join(t.TempDir(), "marks")
		check.NoError(t, os.WriteFile(path, content, 0o600))

		marks := check.Must(openMarks(path))
		check.NoError(t, errors.Join(marks.raise(markVoteWrites, 7), marks.close()))

		again := check.Must(openMarks(path))
		defer again.close()
		if got := again.atOpen[markVoteWrites]; got != 7 {
			t.Errorf("the raised mark is %d, want 7", got)
		}
	})
}

func TestCheckLog_ReportsMissingEntriesAndFiles(t *testing.T) {
	check.ErrorIs(t, checkStoppedVoter(t, t.TempDir()), fs.ErrNotExist)

	dataDir := newSurvivorDataDir(t)
	log := check.Must(openLog(&disk{}, filepath.Join(dataDir, raftName), slog.New(slog.DiscardHandler)))
	check.NoError(t, log.DeleteRange(1, 2), log.Close())
	wantErrorText(t, checkStoppedVoter(t, dataDir), "the Raft log begins at entry 3")

	plantFiles(t, dataDir, map[string]string{"snapshots/pointer": "cut"})
	wantErrorText(t, checkStoppedVoter(t, dataDir), "invalid snapshot pointer")
}

func checkStoppedVoter(t *testing.T, dataDir string) error {
	t.Helper()
	_, err := CheckDataDir(dataDir, t.TempDir(), nil)
	return err
}
