package store

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homefile"

	"github.com/bizra/bizra/test/kit/check"
)

func TestStore_DeletesOldestLinesAndResponses(t *testing.T) {
	mustUpdate(t, openStore(t, t.TempDir()), func(tx *Tx) {
		tx.exec("INSERT INTO log VALUES (1, ''), (?, '')", int64(logBytesMax))
		tx.Log(&LogLine{ID: "new"})
		if lines := tx.queryLines(""); len(lines) != 2 || tx.LogIsComplete() {
			t.Errorf("the log has %v, want all but the oldest line", lines)
		}

		tx.PutResponse("old", Response{Record: "r"})
		tx.PutResponse("kept", Response{Record: "r"})
		tx.exec("INSERT INTO responses (rowid, key, record, summary) VALUES (?, '', '', '')", int64(responsesKept))
		tx.PutResponse("new", Response{Record: "r"})
		if old, kept := tx.Response("old"), tx.Response("kept"); old.Record != "" || kept.Record == "" {
			t.Errorf("the two oldest answers are %v and %v, want only the second", old, kept)
		}
	})
}

func TestReadLog(t *testing.T) {
	s := openStore(t, t.TempDir())
	cursor := ""
	read := func(limit int, want ...string) {
		t.Helper()
		var got []string
		next, err := s.ReadLog(cursor, limit, func(line *LogLine) error {
			got = append(got, line.ID)
			return nil
		})
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("after %q the log has %v (%v), want %v", cursor, got, err, want)
		}
		cursor = next
	}

	read(10)
	s.Log(&LogLine{ID: "a"})
	s.Log(&LogLine{ID: "b"})
	read(1, "a")
	read(10, "b")
	read(10)

	// The new store has another line at the cursor, and a damaged one.
	check.NoError(t, os.Remove(s.path()))
	s.Log(&LogLine{ID: "c"})
	s.Log(&LogLine{ID: "d"})
	mustUpdate(t, s, func(tx *Tx) { tx.exec(`INSERT INTO log VALUES (NULL, '{"id":"x","at":"2026-12-2')`) })
	s.Log(&LogLine{ID: "e"})
	read(10, "c", "d", "", "e")
}

func TestRecords_JoinsLinesAcrossPages(t *testing.T) {
	s := openStore(t, t.TempDir())
	mustUpdate(t, s, func(tx *Tx) {
		tx.Log(&LogLine{ID: "a", At: "then", Command: "ls"})
		for i := range linesAtATime {
			tx.Log(&LogLine{ID: "a", Command: "forged", Proofs: []Proof{{To: strconv.Itoa(i)}}})
		}
	})

	var got []string
	for record, err := range s.Records() {
		check.NoError(t, err)
		got = append(got, record.Command, record.Proofs[0].To, strconv.Itoa(len(record.Proofs)))
	}
	if want := []string{"ls", "0", strconv.Itoa(linesAtATime)}; !slices.Equal(got, want) {
		t.Errorf("command, first proof and number of proofs are %v, want %v", got, want)
	}
}

// TestLog_KeepsOverlongLine makes a record that is too long for a log line, because of its directory's name.
func TestLog_KeepsOverlongLine(t *testing.T) {
	const command = "rm -rf ~/Documents"
	s := openStore(t, t.TempDir())
	s.Log(&LogLine{
		ID:      "r",
		At:      "then",
		Command: command,
		Dir:     "/" + strings.Repeat("\x01", 20<<10),
		Input:   json.RawMessage(`{}`),
	})

	var all []*LogLine
	for line, err := range s.Records() {
		check.NoError(t, err)
		all = append(all, line)
	}
	if len(all) != 1 || all[0].Command != command {
		t.Errorf("the log has %d records, want the long one", len(all))
	}
}

func TestRecords_ReportsDamagedStore(t *testing.T) {
	s := openStore(t, t.TempDir())
	check.NoError(t, os.WriteFile(s.path(), []byte("garbage"), homefile.FileMode))

	var errs []error
	for _, err := range s.Records() {
		errs = append(errs, err)
	}
	if len(errs) != 1 || !errors.Is(errs[0], ErrDamaged) {
		t.Errorf("got %v, want only %v", errs, ErrDamaged)
	}
}

func TestReadLog_KeepsCursorIfReceiverFails(t *testing.T) {
	s := openStore(t, t.TempDir())
	s.Log(&LogLine{ID: NewID()})
	if next, err := s.ReadLog("", 1, func(*LogLine) error { return io.ErrClosedPipe }); next != "" || !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("got the cursor %q and %v, want the first cursor and the receiver's error", next, err)
	}
}
