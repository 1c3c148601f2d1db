package region

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

// An incomplete record at the end of the log, as after a power failure, may only cost entries that were not
// acknowledged.
func TestWAL_SurvivesTornTail(t *testing.T) {
	dir := filepath.Join(t.TempDir(), raftName)
	log := openRaftLog(t, dir)
	if err := log.SetUint64([]byte(currentTermKey), 1); err != nil {
		t.Fatal(err)
	}

	// The power fails during the last two appends, so these never raise the mark.
	var marks []byte
	for i := uint64(1); i <= 20; i++ {
		if i == 19 {
			marks = check.Must(os.ReadFile(filepath.Join(dir, marksName)))
		}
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
		check.NoError(t, os.WriteFile(filepath.Join(dir, marksName), marks, fileMode))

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
func TestWAL_ReclaimsSpaceAfterTruncation(t *testing.T) {
	const cuts = 10
	dir := t.TempDir()
	marks := check.Must(openMarks(filepath.Join(dir, marksName)))
	defer marks.close()
	log, err := openWAL(dir, marks, slog.New(slog.DiscardHandler))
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

	if log, err = openWAL(dir, marks, slog.New(slog.DiscardHandler)); err != nil {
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
