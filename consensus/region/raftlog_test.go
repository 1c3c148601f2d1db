package region

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"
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

// usedRaftLog returns the raft/ directory of a home with a term, a vote and ten entries.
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

func TestRaftLogKeepsWhatItStored(t *testing.T) {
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

func TestRaftLogIsOpenedOnce(t *testing.T) {
	dir := usedRaftLog(t)
	openRaftLog(t, dir)
	if _, err := openLog(&disk{}, dir, slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), "another process") {
		t.Errorf("opened while it is in use: %v", err)
	}
}

// A home must start after any interruption of its first start.
func TestCrashWhileMakingTheRaftLog(t *testing.T) {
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

// If a voter has lost a part of its Raft log, the rest must not be mistaken for a new home, because the voter could
// vote twice in a term.
func TestARaftLogThatLostAPartIsRefused(t *testing.T) {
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

// TestADamagedRaftLogIsRefused damages each file as a power failure can: it is empty, truncated, or some pages are
// zero. The log must open with all its entries, or return an error that says to replace the voter. It must not panic.
func TestADamagedRaftLogIsRefused(t *testing.T) {
	const page = 4 << 10
	damages := map[string]func([]byte) []byte{
		"empty": func([]byte) []byte { return nil },
		"zeros": func(b []byte) []byte { return make([]byte, len(b)) },
		"half":  func(b []byte) []byte { return b[:len(b)/2] },
		"short": func(b []byte) []byte { return b[:min(len(b), 3*page)] },
	}

	for i := range 8 {
		damages[fmt.Sprintf("page %d", i)] = func(b []byte) []byte {
			clear(b[min(len(b), i*page):min(len(b), (i+1)*page)])
			return b
		}
	}

	whole := usedRaftLog(t)
	refused := 0
	for _, file := range []string{votesName, filepath.Join(walName, metadb.FileName)} {
		for name, damage := range damages {
			dir := filepath.Join(t.TempDir(), raftName)
			if err := os.CopyFS(dir, os.DirFS(whole)); err != nil {
				t.Fatal(err)
			}

			content, err := os.ReadFile(filepath.Join(dir, file))
			if err == nil {
				err = os.WriteFile(filepath.Join(dir, file), damage(content), fs.FileMode(fileMode))
			}
			if err != nil {
				t.Fatal(err)
			}

			log, err := openLog(&disk{}, dir, slog.New(slog.DiscardHandler))
			if err != nil {
				refused++
				if !errors.Is(err, errNoStore) || !strings.Contains(err.Error(), "bizra invite voter --replace") {
					t.Errorf("%s, %s: opening the log = %v, want errNoStore with the advice to replace the voter", file, name, err)
				}
				continue
			}

			term, err1 := log.GetUint64([]byte(currentTermKey))
			last, err2 := log.LastIndex()
			if err := errors.Join(err1, err2, log.Close()); err != nil || term != 7 || last != 10 {
				t.Errorf("%s, %s: it opens with term %d and %d entries: %v", file, name, term, last, err)
			}
		}
	}

	if refused < 8 {
		t.Errorf("%d damages were refused: the test does not test", refused)
	}
}

// If a store allows no gaps, Raft removes all entries after it has installed a snapshot, but still acknowledges the
// entries after it. So the log must keep them.
func TestInstalledSnapshotLeavesWhatIsAfterIt(t *testing.T) {
	for name, c := range map[string]struct {
		term        uint64 // term of the log's entries
		length      uint64
		first, last uint64 // after Raft has removed everything
	}{
		"fits and is longer":    {3, 200, 101, 200},
		"differs and is longer": {2, 200, 101, 200},
		"fits and ends there":   {3, 100, 0, 0},
		"is shorter":            {2, 80, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			log := openRaftLog(t, filepath.Join(t.TempDir(), raftName))
			for i := uint64(1); i <= c.length; i++ {
				if err := log.StoreLog(&raft.Log{Index: i, Term: c.term}); err != nil {
					t.Fatal(err)
				}
			}

			l := newLogStore(&watchedStore{backing: log, limit: time.Minute, report: func(err error) { t.Error(err) }}, func() bool { return false }, func(bool) {})
			if err := l.installed(&pointer{Index: 100, Term: 3}); err != nil {
				t.Fatal(err)
			}

			// Do what Raft does next; see its removeOldLogs.
			if first, last, err := span(l); err != nil || last > 0 && l.DeleteRange(first, last) != nil {
				t.Fatal(err)
			}
			if first, last, err := span(l); err != nil || first != c.first || last != c.last {
				t.Errorf("entries %d to %d are left, want %d to %d: %v", first, last, c.first, c.last, err)
			}

			// A conflicting entry replaces the rest, this time completely.
			if c.last > 0 {
				if err := l.DeleteRange(101, c.last); err != nil {
					t.Fatal(err)
				}
			}

			if err := l.StoreLogs([]*raft.Log{{Index: 101, Term: 4}, {Index: 102, Term: 4}}); err != nil {
				t.Fatal(err)
			}
			if first, last, err := span(l); err != nil || first != 101 || last != 102 {
				t.Errorf("then entries %d to %d: %v", first, last, err)
			}
		})
	}
}

// An incomplete record at the end of the log, as after a power failure, may only cost entries that were not
// acknowledged.
func TestTornTailOfTheWriteAheadLog(t *testing.T) {
	dir := filepath.Join(t.TempDir(), raftName)
	log := openRaftLog(t, dir)
	if err := log.SetUint64([]byte(currentTermKey), 1); err != nil {
		t.Fatal(err)
	}

	for i := uint64(1); i <= 20; i++ {
		if err := log.StoreLog(&raft.Log{Index: i, Term: 1, Data: []byte(strings.Repeat("x", 500))}); err != nil {
			t.Fatal(err)
		}
	}

	segments, err := filepath.Glob(filepath.Join(dir, walName, "*.wal"))
	if err != nil || len(segments) != 1 {
		t.Fatalf("segments of the log = %v, %v; want one", segments, err)
	}

	whole, err := os.ReadFile(segments[0])
	if err != nil {
		t.Fatal(err)
	}

	end := lastNonZero(whole) + 1
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}

	torn := 0
	for cut := 1; cut < 600; cut += 37 { // bytes of the last entry
		damaged := slices.Clone(whole)
		clear(damaged[end-cut:])
		if err := os.WriteFile(segments[0], damaged, fs.FileMode(fileMode)); err != nil {
			t.Fatal(err)
		}

		log := openRaftLog(t, dir)
		last, err := log.LastIndex()
		if err != nil || last < 18 {
			t.Errorf("%d bytes torn off: entries up to %d, %v", cut, last, err)
		}
		if last < 20 {
			torn++
		}

		var entry raft.Log
		if err := errors.Join(log.GetLog(last, &entry), log.StoreLog(&raft.Log{Index: last + 1, Term: 2}), log.Close()); err != nil {
			t.Errorf("%d bytes torn off: %v", cut, err)
		}
	}

	if torn < 10 {
		t.Errorf("an entry was torn %d times: the test does not test", torn)
	}
}

func lastNonZero(b []byte) int {
	i := len(b) - 1
	for i > 0 && b[i] == 0 {
		i--
	}
	return i
}

// Each lost leadership cuts the end of the log.
func TestACutLogGivesItsSpaceBack(t *testing.T) {
	const cuts = 10
	dir := t.TempDir()
	log, err := openWAL(dir, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}

	for index := uint64(1); index <= cuts; index++ {
		stored := log.StoreLogs([]*raft.Log{{Index: index, Data: []byte("kept")}, {Index: index + 1}})
		if err := errors.Join(stored, log.DeleteRange(index+1, index+1)); err != nil {
			t.Fatal(err)
		}
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}

	size := int64(0)
	segments, _ := filepath.Glob(filepath.Join(dir, "*.wal"))
	for _, path := range segments {
		if info, err := os.Stat(path); err == nil {
			size += info.Size()
		}
	}
	if len(segments) <= cuts || size > walSegmentBytes+1<<20 {
		t.Errorf("after %d cuts, %d files have %d bytes; want only one of full size", cuts, len(segments), size)
	}

	if log, err = openWAL(dir, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	defer log.Close()

	for index := uint64(1); index <= cuts; index++ {
		var entry raft.Log
		if err := log.GetLog(index, &entry); err != nil || string(entry.Data) != "kept" {
			t.Errorf("entry %d is %q (%v), want it kept", index, entry.Data, err)
		}
	}
}
