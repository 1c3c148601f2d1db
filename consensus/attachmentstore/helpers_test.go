package attachmentstore_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math"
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

func openStore(t testing.TB, dir string) *attachmentstore.Store {
	t.Helper()
	s, err := attachmentstore.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() }) // a test that opens the same files again leaves this store as after a crash
	return s
}

func newRecord(entry int64, session, agent, text string) *attachmentstore.Record {
	return &attachmentstore.Record{
		Entry:      entry,
		Session:    session,
		Agent:      agent,
		Attachment: attachment.Attachment{Salt: [32]byte{byte(entry)}, Text: text},
	}
}

func encodeRecord(entry int64, text string) []byte {
	return attachmentstore.AppendRecord(nil, newRecord(entry, "s", "a", text))
}

func mustAppend(t testing.TB, s *attachmentstore.Store, records ...*attachmentstore.Record) attachmentstore.Location {
	t.Helper()
	var block []byte
	for _, r := range records {
		block = attachmentstore.AppendRecord(block, r)
	}
	p, err := s.Append(block)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// checkTexts checks the texts of a ledger entry's attachments.
func checkTexts(t testing.TB, s *attachmentstore.Store, entry int64, texts ...string) {
	t.Helper()
	got, _, err := s.ReadRange(entry, entry, math.MaxInt64)
	if err != nil {
		t.Fatal(err)
	}

	var found []string
	for _, record := range got {
		found = append(found, record.Attachment.Text)
	}

	if fmt.Sprint(found) != fmt.Sprint(texts) {
		t.Errorf("entry %d has the texts %q, want %q", entry, found, texts)
	}
}

// dirContains reports whether a file in a directory contains the text.
func dirContains(t testing.TB, dir, text string) bool {
	t.Helper()
	found := false
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		found = found || bytes.Contains(b, []byte(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// checkErase applies the erasures, and checks how many attachments they overwrite.
func checkErase(t testing.TB, s *attachmentstore.Store, count int, erasures ...entry.Erasure) {
	t.Helper()
	if n, err := s.Erase(erasures, math.MaxInt64); err != nil || n != count {
		t.Errorf("%d attachments erased, want %d: %v", n, count, err)
	}
}

func openLog(t *testing.T, under raft.LogStore, dir string, snapshot uint64) *attachmentstore.Log {
	t.Helper()
	log, err := attachmentstore.OpenLog(under, dir, snapshot)
	check.NoError(t, err)
	t.Cleanup(func() { _ = log.Close() }) // as in open
	return log
}

// mustStage stores a Raft entry whose proofs have one attachment each.
func mustStage(t *testing.T, log *attachmentstore.Log, index uint64, texts ...string) *raft.Log {
	t.Helper()
	var attachments [][]attachment.Attachment
	for _, text := range texts {
		attachments = append(attachments, []attachment.Attachment{{Text: text}})
	}

	entry := &raft.Log{Index: index, Extensions: attachmentstore.EncodeExtensions(attachments)}
	check.NoError(t, log.StoreLog(entry))
	return entry
}

// acceptedReceipt returns the receipt of an accepted proof of agent "a" in session "s".
func acceptedReceipt(entry int64) fsm.Receipt {
	receipt := fsm.Receipt{HasEntry: true, Index: entry, AgentID: "a"}
	receipt.Session = "s"
	return receipt
}

func mustGetLog(t *testing.T, log raft.LogStore, index uint64) *raft.Log {
	t.Helper()
	var entry raft.Log
	check.NoError(t, log.GetLog(index, &entry))
	return &entry
}

// makeUnreadable replaces a file or a directory, which need not exist, with a link to itself. Opening it then fails
// with ELOOP, even for root.
func makeUnreadable(t *testing.T, path string) (repair func()) {
	t.Helper()
	aside := filepath.Join(t.TempDir(), "aside")
	existed := os.Rename(path, aside) == nil
	check.NoError(t, os.Symlink(path, path))

	return func() {
		check.NoError(t, os.Remove(path))
		if existed {
			check.NoError(t, os.Rename(aside, path))
		}
	}
}

func errorOf[T any](_ T, err error) error { return err }

var errDisk = errors.New("the disk has failed")
