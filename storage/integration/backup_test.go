package integration_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

// TestBackup_CopiesGrowingLedger copies a ledger that grows. The directory has exactly the tiles of its checkpoint, as
// the node serves them.
func TestBackup_CopiesGrowingLedger(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	total := int64(0)
	for i, more := range []int{3, 600, 0, 1, 170, 255, 1} {
		r.appendEntries(more)
		was := r.tileRequests
		report := r.runBackup()
		if report.New < int64(more) || report.Entries != total+report.New || report.Missing != 0 {
			t.Errorf("run %d after %d proofs: %+v, %d entries were there", i, more, report, total)
		}

		total = report.Entries
		if r.tileRequests-was > 12 {
			t.Errorf("run %d asked for %d tiles", i, r.tileRequests-was)
		}
		if got := r.auditedSize(); got != total {
			t.Errorf("run %d: the audit found %d entries of %d", i, got, total)
		}
		r.wantTiles(total)
	}

	if total < 1000 {
		t.Errorf("only %d entries", total)
	}

	list, err := r.dir.Certificates(t.Context(), 0, 3)
	if err != nil || len(list.Certificates) != 3 || list.Next == nil {
		t.Fatalf("list certificates: got %+v, %v, want 3 and a next page", list, err)
	}

	list, err = r.dir.Certificates(t.Context(), *list.Next, 100)
	if err != nil || len(list.Certificates) != 3 || list.Next != nil || list.Certificates[2].Size != total {
		t.Errorf("%+v, %v: want the last 3 of 6 certificates", list, err)
	}
}

func (r *backupRig) wantTiles(size int64) {
	r.t.Helper()
	there := r.readFiles()
	want := 0
	for level := -1; size>>(8*max(level, 0)) > 0; level++ {
		n := size >> (8 * max(level, 0))
		for i := int64(0); i*256 < n; i++ {
			tile := tlog.Tile{H: 8, L: level, N: i, W: int(min(256, n-i*256))}
			data, err := r.Client.Tile(r.t.Context(), tile, "")
			if err != nil {
				r.t.Fatal(err)
			}
			if level < 0 {
				data = backup.Compress(data)
			}
			if path := torchwood.TilePath(tile); !bytes.Equal(there[path], data) {
				r.t.Errorf("%s has %d bytes in the backup, and %d on the node", path, len(there[path]), len(data))
			}
			want++
		}
	}

	for path := range there {
		if strings.HasPrefix(path, "tile/") {
			want--
		}
	}

	if want != 0 {
		r.t.Errorf("the backup of %d entries has %d tiles too many", size, -want)
	}
}

// TestBackup_ResumesAfterInterruption ends runs at each request. What was there stays valid, and each run continues
// where the last one ended.
func TestBackup_ResumesAfterInterruption(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	r.appendEntries(300)
	before := r.runBackup().Entries
	r.appendEntries(900)
	cuts := 0
	for ; ; cuts++ {
		r.tileRequests, r.failAtTile = 0, cuts+1
		_, err := backup.Run(t.Context(), r.config())
		if err == nil {
			break
		}
		if !errors.Is(err, errConnectionLost) {
			t.Fatal(err)
		}
		if got := r.auditedSize(); got != before {
			t.Fatalf("after %d cuts the backup has %d entries, %d were there", cuts, got, before)
		}
	}

	if got := r.auditedSize(); got < before+900 || cuts < 4 {
		t.Errorf("%d entries after %d cuts", got, cuts)
	}

	r.wantTiles(r.auditedSize())

	// A tool that copies the directory may end before it copies the new checkpoint.
	old, err := r.dir.Checkpoint(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	before = r.auditedSize()
	r.failAtTile = 0
	r.appendEntries(20)
	r.runBackup()
	if err := os.WriteFile(r.path("checkpoint"), old, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := r.auditedSize(); got != before {
		t.Errorf("with the old checkpoint the backup has %d entries, want %d", got, before)
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := backup.Run(ctx, r.config()); !errors.Is(err, context.Canceled) {
		t.Errorf("a run that was canceled: %v", err)
	}
}

// TestBackup_RepairsDamagedTilesAndDocuments changes or removes each file. An audit finds it, and a run with All
// repairs it.
func TestBackup_RepairsDamagedTilesAndDocuments(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	r.appendEntries(600)
	r.runBackup()
	cfg := r.config()
	cfg.All = true
	intact := r.readFiles()
	for path, text := range intact {
		if !strings.HasPrefix(path, "tile/") && !strings.HasPrefix(path, "documents/") {
			continue
		}
		for name, damage := range map[string]func(string) error{
			"a bit": func(file string) error {
				changed := bytes.Clone(text)
				changed[len(text)/2] ^= 1
				return os.WriteFile(file, changed, 0o600)
			},
			"the end":  func(file string) error { return os.WriteFile(file, text[:len(text)-1], 0o600) },
			"the file": os.Remove,
		} {
			if err := damage(r.path(path)); err != nil {
				t.Fatal(err)
			}
			if _, err := audit.Run(t.Context(), audit.Config{Source: r.dir, Store: store.NewMemory()}); err == nil {
				t.Errorf("%s: the audit did not miss %s", path, name)
			}
			if _, err := backup.Run(t.Context(), cfg); err != nil {
				t.Errorf("%s: %s was not repaired: %v", path, name, err)
			}
			if !bytes.Equal(r.readFiles()[path], text) {
				t.Errorf("%s: %s was not repaired", path, name)
			}
		}
	}

	if len(intact) < 8 {
		t.Errorf("the backup has %d files", len(intact))
	}
}

// TestBackup_RejectsOtherLedger runs backups from nodes with another ledger. The backup must stay as it was.
func TestBackup_RejectsOtherLedger(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r, other := newBackupRig(t), newBackupRig(t)
	r.appendEntries(300)
	r.runBackup()
	before := r.readFiles()
	other.appendEntries(100) // same federation, region and keys: as after the region was restored without some entries
	cfg := r.config()
	cfg.Source = other
	r.wantBackupError(cfg, backup.ErrOlder, " entries")
	other.appendEntries(300)
	r.wantBackupError(cfg, audit.ErrInvalid, "does not extend the backup")
	r.appendEntries(300)
	r.alterCheckpoint = func(note []byte) []byte { return bytes.Replace(note, []byte("test/a"), []byte("test/b"), 1) }
	r.wantBackupError(r.config(), audit.ErrInvalid, "test/b")
	r.alterCheckpoint = func(note []byte) []byte { return append(note[:len(note)-8], "AAAAAA=\n"...) }
	r.wantBackupError(r.config(), audit.ErrInvalid, "certificate")
	r.alterCheckpoint = nil
	r.alterTile = func(t tlog.Tile, data []byte) []byte {
		if t.L == -1 {
			data[100] ^= 1
		}
		return data
	}

	r.wantBackupError(r.config(), audit.ErrInvalid, "entry 256")
	r.alterTile = nil
	cfg = r.config()
	cfg.Document = &federation.Document{
		Version:      1,
		Name:         "test",
		Constitution: r.node.Document.Constitution,
		Regions:      r.node.Document.Regions[:0],
	}

	r.wantBackupError(cfg, audit.ErrInvalid, "issued under a different federation document")
	for path, text := range r.readFiles() {
		if was, there := before[path]; there && !bytes.Equal(text, was) {
			t.Errorf("%s was changed", path)
		}
	}

	if got := r.auditedSize(); got < 300 || got > 310 {
		t.Errorf("the backup has %d entries", got)
	}

	r.runBackup()
	r.wantTiles(r.auditedSize())
}

// TestBackup_RejectsDirectoryWithOtherFiles: a run writes nothing into a directory with other files.
func TestBackup_RejectsDirectoryWithOtherFiles(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	r.appendEntries(10)
	add := func(names ...string) {
		t.Helper()
		for _, name := range names {
			if err := errors.Join(os.MkdirAll(filepath.Dir(r.path(name)), 0o700), os.WriteFile(r.path(name), []byte("mine"), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
	}

	for _, names := range [][]string{{"notes.txt"}, {"documents/letter"}, {"checkpoint"}, {"lock", "node.json"}} {
		r.dir = backup.Dir(t.TempDir())
		add(names...)
		r.wantBackupError(r.config(), backup.ErrNotBackup, "Choose an empty or new directory")
		if files, err := os.ReadDir(string(r.dir)); err != nil || len(files) != len(names) {
			t.Errorf("a directory with %v now has %v, %v", names, files, err)
		}
	}

	for _, names := range [][]string{{}, {"lost+found/1"}, {"lock", "checkpoint.new"}} {
		r.dir = backup.Dir(t.TempDir())
		add(names...)
		r.runBackup()
	}

	add("README") // a finished backup may have other files
	r.runBackup()
}

// TestBackup_StaysValidOnFullDisk makes writing fail for one file after another.
func TestBackup_StaysValidOnFullDisk(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	r.appendEntries(100)
	before := r.runBackup().Entries
	r.appendEntries(300)
	for _, path := range []string{"tile/0/000", "tile/entries/000", "certificates/0.json", "checkpoint"} {
		file := r.path(path) + ".new"
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.Symlink("/dev/full", file)); err != nil {
			t.Fatal(err)
		}
		r.wantBackupError(r.config(), syscall.ENOSPC, path)
		if got := r.auditedSize(); got != before {
			t.Errorf("%s: the backup has %d entries, %d were there", path, got, before)
		}
	}

	if got := r.runBackup(); got.Entries < 400 || r.auditedSize() != got.Entries {
		t.Errorf("back up with space again: got %+v, want at least 400 entries, all audited", got)
	}
}

// TestBackup_RejectsConcurrentRun runs a second backup into the same directory while the first one reads.
func TestBackup_RejectsConcurrentRun(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	r.appendEntries(10)
	second := r.config()
	second.Source = r.Client
	r.alterTile = func(_ tlog.Tile, data []byte) []byte {
		r.wantBackupError(second, backup.ErrBusy, string(r.dir))
		return data
	}
	r.runBackup()
	if r.tileRequests == 0 || r.auditedSize() < 10 {
		t.Errorf("%d tiles were read", r.tileRequests)
	}
}

// TestBackup_KeepsAttachmentsUntilErased: an attachment is in the backup until the region has erased it.
func TestBackup_KeepsAttachmentsUntilErased(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	openSession := func(session, text string) *outcome.Receipt {
		t.Helper()
		data, err := pci.FromGo(map[string]any{"region": "a", "session": session, "reason": text})
		if err != nil {
			t.Fatal(err)
		}
		return r.mustSubmit("session.open", data, r.agent.Signer)
	}

	backupContains := func(text string) (found bool) {
		t.Helper()
		for path, content := range r.readFiles() {
			found = found || strings.HasPrefix(path, "attachments/") && bytes.Contains(content, []byte(text))
		}
		return found
	}

	openSession("first", "Ada asked for it")
	r.forgedText = "Eva asked for it"
	r.wantBackupError(r.config(), audit.ErrInvalid, "does not contain the digest")
	r.forgedText, r.cursorStuck = "", true
	r.wantBackupError(r.config(), audit.ErrInvalid, "listed attachments starting at entry 0")
	r.cursorStuck = false
	r.runBackup()
	openSession("second", "Bob asked for it")
	r.runBackup()
	r.runBackup()
	if !backupContains("Ada asked") || !backupContains("Bob asked") {
		t.Fatal("an attachment is missing")
	}

	erase, err := pci.FromGo(map[string]any{"region": "a", "session": "first"})
	if err != nil {
		t.Fatal(err)
	}

	r.mustSubmit("attachment.erase", erase, client.Sender{Key: r.node.Operator})
	r.runBackup()
	if backupContains("Ada asked") || !backupContains("Bob asked") {
		t.Errorf("the erased attachment is there: %v, the other one: %v", backupContains("Ada asked"), backupContains("Bob asked"))
	}

	cfg := r.config()
	cfg.All = true
	if _, err := backup.Run(t.Context(), cfg); err != nil || backupContains("Ada asked") || !backupContains("Bob asked") {
		t.Errorf("after a run over all: %v, the erased attachment is there: %v", err, backupContains("Ada asked"))
	}
}

// TestBackup_ErasesForgottenMemories: a run erases the forgotten versions of a memory, and no other attachment with the
// same digest.
func TestBackup_ErasesForgottenMemories(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	submitWithAttachment := func(action, field, words string, data map[string]any) string {
		t.Helper()
		text := attachment.Attachment{Text: words}
		digest, err := text.Digest()
		data["region"], data[field] = "a", digest.Fields()
		value, verr := pci.FromGo(data)
		proof, perr := r.Complete(t.Context(), &client.Payload{Action: action, Data: value}, r.agent.Signer)
		if err := errors.Join(err, verr, perr); err != nil {
			t.Fatal(err)
		}

		proof.Attachments = []attachment.Attachment{text}
		receipt, err := r.Submit(t.Context(), proof.Submission())
		if err != nil || !receipt.Accepted() {
			t.Fatalf("submit %s: %+v, %v; want it accepted", action, receipt, err)
		}
		return receipt.Digest
	}

	wantCopies := func(want ...int) {
		t.Helper()
		r.runBackup()
		got := make([]int, len(want))
		for _, content := range r.readFiles() {
			for i := range got {
				got[i] += bytes.Count(content, fmt.Appendf(nil, "version %d of the fact", i))
			}
		}

		if contents, err := r.auditAndCheck(); err != nil || !slices.Equal(got, want) {
			t.Errorf("the backup has %v copies of the versions, want %v: %+v, %v", got, want, contents, err)
		}
	}

	submitWithAttachment("session.open", "reason", "version 0 of the fact", map[string]any{"session": "s"})
	first := submitWithAttachment("memory.store", "text", "version 0 of the fact", map[string]any{"scope": "person"})
	second := submitWithAttachment("memory.store", "text", "version 1 of the fact", map[string]any{"scope": "person", "replaces": first})
	third := submitWithAttachment("memory.store", "text", "version 2 of the fact", map[string]any{"scope": "person", "replaces": second})
	wantCopies(2, 1, 1)
	r.mustSubmitFields("memory.forget", map[string]any{"region": "a", "memory": second}, r.agent.Signer)
	wantCopies(1, 0, 1)
	submitWithAttachment("memory.store", "text", "version 1 of the fact", map[string]any{"scope": "person"})
	r.mustSubmitFields("memory.forget", map[string]any{"region": "a", "memory": third}, r.agent.Signer)
	wantCopies(1, 1, 0)
}

// TestBackup_ServesBundlesWithoutNode creates bundles without a node.
func TestBackup_ServesBundlesWithoutNode(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	r.appendEntries(600)
	r.runBackup()
	trust, err := verify.NewTrust(r.node.Document.Canonical(), "")
	if err != nil {
		t.Fatal(err)
	}

	for _, i := range []int{0, 255, 599} {
		proof := r.agent.Record.Acked()[i].Envelope
		for _, id := range []string{fmt.Sprintf("%x", proof.Digest()), proof.EnvelopeID} {
			text, err := r.dir.Bundle(t.Context(), id)
			if err != nil {
				t.Fatal(err)
			}
			if v, err := trust.Verify(text); err != nil || v.Entry.Envelope.Digest() != proof.Digest() {
				t.Errorf("the bundle of proof %d: %v", i, err)
			}
		}
	}

	if _, err := r.dir.Bundle(t.Context(), strings.Repeat("0", 64)); !errors.Is(err, wire.ErrNotFound) {
		t.Errorf("an unknown proof: %v", err)
	}
}

// leaderlessSource is a node that cannot make linearizable reads.
type leaderlessSource struct{ backup.Source }

func (leaderlessSource) Federation(context.Context) (*wire.Federation, error) {
	return nil, &wire.Problem{Status: 503}
}

func TestBackup_ReportsIncompleteWithoutLeader(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	r.appendEntries(3)
	complete := r.runBackup()
	cfg := backup.Config{Source: leaderlessSource{}, Stale: r.Stale(), Dir: backup.Dir(t.TempDir())}
	report, err := backup.Run(t.Context(), cfg)
	if err != nil || report.Entries != complete.Entries || !errors.Is(report.Err(), backup.ErrIncomplete) || complete.Err() != nil {
		t.Errorf("without a leader: %+v, %v; with one: %+v", report, err, complete)
	}
	if lagging := (backup.Report{Missing: 1}); !errors.Is(lagging.Err(), backup.ErrIncomplete) {
		t.Error("a backup that lacks an entry counts as complete")
	}
}
