package attachmentstore_test

import (
	"bytes"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
)

func open(t testing.TB, dir string) *attachmentstore.Store {
	t.Helper()
	s, err := attachmentstore.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() }) // a test that opens the same files again leaves this store as after a crash
	return s
}

func record(entry int64, session, agent, text string) *attachmentstore.Record {
	return &attachmentstore.Record{
		Entry:   entry,
		Session: session,
		Agent:   agent,
		Text:    attachment.Attachment{Salt: [32]byte{byte(entry)}, Text: text},
	}
}

func add(t testing.TB, s *attachmentstore.Store, records ...*attachmentstore.Record) attachmentstore.Location {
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

// want checks the texts of an entry.
func want(t testing.TB, s *attachmentstore.Store, entry int64, texts ...string) {
	t.Helper()
	got, _, err := s.From(entry, entry, math.MaxInt64)
	if err != nil {
		t.Fatal(err)
	}

	var found []string
	for _, text := range got {
		found = append(found, text.Text.Text)
	}

	if fmt.Sprint(found) != fmt.Sprint(texts) {
		t.Errorf("entry %d has the texts %q, want %q", entry, found, texts)
	}
}

// holds reports whether a file in a directory contains the text.
func holds(t testing.TB, dir, text string) bool {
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

func erase(t testing.TB, s *attachmentstore.Store, count int, all ...entry.Erasure) {
	t.Helper()
	if n, err := s.Erase(all, math.MaxInt64); err != nil || n != count {
		t.Errorf("%d texts erased, want %d: %v", n, count, err)
	}
}

// TestErasingAMemory: anybody can copy a digest, so only the author's earlier texts outside of sessions go.
func TestErasingAMemory(t *testing.T) {
	s := open(t, t.TempDir())
	fact := attachment.Attachment{Text: "fact"}
	by := func(entry int64, session, agent string) *attachmentstore.Record {
		return &attachmentstore.Record{Entry: entry, Session: session, Agent: agent, Text: fact}
	}
	add(t, s, by(1, "", "a"), by(2, "", "a"), by(3, "", "b"), by(4, "s", "a"), by(6, "", "a"))
	erase(t, s, 2, entry.Erasure{Index: 5, Memories: []entry.MemoryAttachment{{Author: "a", Text: fact.Sum()}}})
	want(t, s, 1)
	want(t, s, 2)
	for _, entry := range []int64{3, 4, 6} {
		want(t, s, entry, "fact")
	}
}

func TestForgettingReadsOnlyTheFilesWithTheMemory(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	var all []entry.Erasure
	forget := func(r *attachmentstore.Record) {
		t.Helper()
		all = append(all, entry.Erasure{
			Index:    int64(10 + len(all)),
			Memories: []entry.MemoryAttachment{{Author: "a", Text: r.Text.Sum()}},
		})
		erase(t, s, 1, all...)
	}

	first := record(1, "", "a", "first")
	second := record(2, "", "a", "second")
	third := record(5, "", "a", "third")
	fourth := record(6, "", "a", "fourth")
	for _, r := range []*attachmentstore.Record{first, second, record(3, "s", "a", "step"), record(4, "s", "a", "unread")} {
		add(t, s, r)
		if s.Close() != nil { // the next text begins a new file
			t.Fatal("the file cannot be sealed")
		}
	}

	add(t, s, third)
	forget(first)
	all = append(all, entry.Erasure{Index: 11, Attachments: [][32]byte{record(3, "s", "a", "step").Text.Sum()}})
	erase(t, s, 1, all...)
	if err := os.Remove(filepath.Join(dir, "00000004-4-4")); err != nil { // reading it would fail
		t.Fatal(err)
	}

	add(t, s, fourth) // to a file that was read before
	forget(second)
	forget(fourth)
	want(t, s, 5, "third")
}

func TestErase(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "attachments")
	s := open(t, dir)
	add(t, s, record(5, "s1", "alice", "first secret"), record(5, "s1", "alice", "second"))
	add(t, s, record(6, "s2", "alice", "third"), record(7, "s2", "bob", "fourth"), record(20, "s1", "bob", "late"))
	want(t, s, 5, "first secret", "second")
	bySum := entry.Erasure{Index: 8, Attachments: [][32]byte{record(5, "", "", "first secret").Text.Sum()}}
	bySession := entry.Erasure{Index: 9, Session: "s1"}
	byAgent := entry.Erasure{Index: 10, Agent: "alice"}
	erase(t, s, 1, bySum)
	erase(t, s, 0, bySum)
	want(t, s, 5, "second")
	if holds(t, dir, "first secret") || !holds(t, dir, "second") {
		t.Error("the wrong text is gone from the disk")
	}

	erase(t, s, 1, bySum, bySession)
	want(t, s, 20, "late") // its proof came after the erasure
	erase(t, s, 1, bySum, bySession, byAgent)
	want(t, s, 7, "fourth")

	// An erased text must not come back.
	s = open(t, dir)
	s.Forbid([]entry.Erasure{bySum, bySession, byAgent})
	add(t, s, record(5, "s3", "carol", "first secret"), record(5, "s1", "carol", "second"), record(6, "s2", "alice", "third"), record(11, "s2", "alice", "new"))
	want(t, s, 5)
	want(t, s, 6)
	want(t, s, 11, "new")
	if holds(t, dir, "first secret") || holds(t, dir, "third") {
		t.Error("an erased text was stored again")
	}
}

func TestSegments(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "attachments")
	s := open(t, dir)
	long := strings.Repeat("x", attachment.TextBytesMax)
	const entries = 300 // a file has room for about 127
	for i := range int64(entries) {
		add(t, s, record(i, "s", "a", fmt.Sprint(i)+long[10:]))
	}

	files, err := os.ReadDir(dir)
	if err != nil || len(files) != 3 {
		t.Fatalf("%d files, %v", len(files), err)
	}

	for _, again := range []bool{false, true} {
		if again {
			s = open(t, dir)
		}
		for _, i := range []int64{0, 126, 127, 128, 255, entries - 1} {
			want(t, s, i, fmt.Sprint(i)+long[10:])
		}
		want(t, s, entries)
	}
}

// TestTornEnd checks that an incomplete record at the end of a file hides neither earlier nor later records.
func TestTornEnd(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "attachments")
	s := open(t, dir)
	add(t, s, record(1, "s", "a", "whole"))
	whole := attachmentstore.AppendRecord(nil, record(2, "s", "a", "torn"))
	name := filepath.Join(dir, "00000001")
	f, err := os.OpenFile(name, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Write(whole[:len(whole)-1]); err != nil {
		t.Fatal(err)
	}

	_ = f.Close()
	s = open(t, dir)
	add(t, s, record(3, "s", "a", "after"))
	want(t, s, 1, "whole")
	want(t, s, 2)
	want(t, s, 3, "after")
}

func TestCopies(t *testing.T) {
	root := t.TempDir()
	from, to := open(t, filepath.Join(root, "from")), open(t, filepath.Join(root, "to"))
	add(t, from, record(1, "s", "a", "both have it"), record(2, "s", "a", "only one has it"), record(3, "s", "b", "erased meanwhile"), record(4, "s", "b", "erased at the sender"))
	add(t, to, record(1, "s", "a", "both have it"))
	sent, received := filepath.Join(root, "sent"), filepath.Join(root, "received")
	for _, dir := range []string{sent, received} {
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}

	if err := from.LinkTo(sent); err != nil {
		t.Fatal(err)
	}

	erase(t, from, 1, entry.Erasure{Index: 9, Attachments: [][32]byte{record(4, "", "", "erased at the sender").Text.Sum()}})
	if holds(t, sent, "erased at the sender") {
		t.Error("a text is erased and still in a copy of the state")
	}
	if err := os.CopyFS(filepath.Join(root, "way"), os.DirFS(sent)); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(filepath.Join(root, "way"), received+"2"); err != nil {
		t.Fatal(err)
	}

	received += "2"
	to.Forbid([]entry.Erasure{{Index: 9, Attachments: [][32]byte{record(3, "", "", "erased meanwhile").Text.Sum()}}})
	if err := to.MoveFrom(received); err != nil {
		t.Fatal(err)
	}

	want(t, to, 1, "both have it")
	want(t, to, 2, "only one has it")
	want(t, to, 3)
	if files, err := os.ReadDir(received); err != nil || len(files) != 0 {
		t.Errorf("%v is left of the received copy: %v", files, err)
	}

	// A copy that was made here shares its files with the store, even if the store's folder cannot be read.
	if err := attachmentstore.Discard(os.DevNull, sent); err == nil {
		t.Error("Discard succeeded without a list of the store's files, want an error")
	}
	if err := attachmentstore.Discard(filepath.Join(root, "from"), sent); err != nil {
		t.Fatal(err)
	}
	want(t, from, 2, "only one has it")
}

func FuzzRecords(f *testing.F) {
	f.Add(attachmentstore.AppendRecord(attachmentstore.AppendRecord(nil, record(1, "s", "a", "x")), record(2, "", "", "y")))
	f.Fuzz(func(t *testing.T, block []byte) {
		s := open(t, filepath.Join(t.TempDir(), "attachments"))
		p, err := s.Append(block)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Read(p); err != nil {
			t.Fatal(err)
		}
	})
}

func TestTextsOfManyEntries(t *testing.T) {
	s := open(t, t.TempDir())
	add(t, s, record(3, "s", "a", "three"), record(7, "s", "a", "seven"))
	add(t, s, record(5, "s", "a", "five"), record(3, "s", "a", "more of three"), record(9, "s", "b", "nine"))
	read := func(s *attachmentstore.Store, first, last, bytesMax int64) string {
		t.Helper()
		list, next, err := s.From(first, last, bytesMax)
		if err != nil {
			t.Fatal(err)
		}
		var texts []string
		for i := range list {
			texts = append(texts, list[i].Text.Text)
		}
		return fmt.Sprint(strings.Join(texts, ","), " ", next)
	}

	for _, c := range []struct {
		first, last, bytesMax int64
		want                  string
	}{
		{0, 9, 1000, "three,more of three,five,seven,nine 10"},
		{4, 8, 1000, "five,seven 9"},
		{0, 9, 1, "three,more of three 5"},
		{5, 9, 5, "five,seven 9"},
		{10, 20, 1000, " 21"},
	} {
		if got := read(s, c.first, c.last, c.bytesMax); got != c.want {
			t.Errorf("from %d to %d, %d bytes: %q, want %q", c.first, c.last, c.bytesMax, got, c.want)
		}
	}

	copied := open(t, t.TempDir())
	copied.Forbid([]entry.Erasure{{Agent: "b", Index: 20}})
	dir := filepath.Join(t.TempDir(), "attachments")
	source := open(t, dir)
	add(t, source, record(1, "s", "a", "one"), record(9, "s", "b", "nine"))
	for range 2 { // the second call finds all texts in place
		if err := copied.CopyBefore(dir, math.MaxInt64); err != nil {
			t.Fatal(err)
		}
	}

	if got := read(copied, 0, 9, 1000); got != "one 10" {
		t.Errorf("the copy has %q", got)
	}
	if err := copied.CopyBefore(filepath.Join(dir, "missing"), math.MaxInt64); err != nil {
		t.Errorf("a backup without texts: %v", err)
	}
}

func TestADamagedTextIsErasedToo(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	secret := record(1, "s", "a", "the password is swordfish")
	add(t, s, secret)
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

	erase(t, open(t, dir), 1, entry.Erasure{Index: 2, Attachments: [][32]byte{secret.Text.Sum()}})
	if holds(t, dir, "swordfish") {
		t.Error("the rest of a damaged text is still on the disk after its erasure")
	}
}
