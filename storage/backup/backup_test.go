package backup_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/node/nodetest"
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
	"github.com/bizra/bizra/test/kit/workload"
)

// rig is a region with a backup.
type rig struct {
	*client.Client
	t     *testing.T
	node  *nodetest.Node
	agent workload.Agent
	dir   backup.Dir

	tiles  int                                   // number of tiles requested
	failAt int                                   // request for a tile that fails; 0: none
	alter  func(t tlog.Tile, data []byte) []byte // changes a tile, as a dishonest node would; nil: no change
	text   string                                // what a dishonest node gives as each text; "": the text
	note   func(note []byte) []byte              // the same for the checkpoint
	stuck  bool                                  // a dishonest node's list of texts never ends
}

var errCut = errors.New("the connection was cut")

func newRig(t *testing.T) *rig {
	t.Helper()
	return newRigWith(t, nodetest.Options{})
}

func newRigWith(t *testing.T, opts nodetest.Options, change ...func(*federation.Document)) *rig {
	t.Helper()
	node, err := nodetest.StartWith(t.Context(), opts, change...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Stop() })
	c, err := client.New(client.Config{URLs: []string{node.URL}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	r := &rig{Client: c, t: t, node: node, dir: backup.Dir(filepath.Join(t.TempDir(), "backup"))}
	r.agent = workload.Agent{
		Client: c,
		Signer: client.Sender{Key: pci.NewKeyFromSeed([32]byte{7}), AgentID: "alice"},
		Record: &workload.Record{},
		Known: client.Context{
			PolicyHash: node.Document.Constitution.PolicyHash(),
			Region:     "a",
			Document:   fmt.Sprintf("%x", node.Document.Digest()),
		},
	}

	return r
}

// submit adds entries to the ledger.
func (r *rig) submit(count int) {
	r.t.Helper()
	for from := r.agent.Record.Len(); count > 0; {
		var steps []workload.Step
		for range min(count, 400) {
			steps = append(steps, workload.OpenStep("a", fmt.Sprint("s", from+len(steps))))
		}
		if _, err := r.agent.SubmitAll(r.t.Context(), steps); err != nil {
			r.t.Fatal(err)
		}
		count, from = count-len(steps), from+len(steps)
	}
}

func (r *rig) Tile(ctx context.Context, t tlog.Tile, token string) ([]byte, error) {
	r.tiles++
	if r.tiles == r.failAt {
		return nil, errCut
	}
	data, err := r.Client.Tile(ctx, t, token)
	if err == nil && r.alter != nil {
		data = r.alter(t, data)
	}
	return data, err
}

func (r *rig) Checkpoint(ctx context.Context) ([]byte, error) {
	note, err := r.Client.Checkpoint(ctx)
	if err == nil && r.note != nil {
		note = r.note(note)
	}
	return note, err
}

func (r *rig) EntryAttachments(ctx context.Context, from int64, token string) (*wire.EntryAttachments, error) {
	page, err := r.Client.EntryAttachments(ctx, from, token)
	if err != nil {
		return nil, err
	}
	for i := range page.Attachments {
		page.Attachments[i].Text = cmp.Or(r.text, page.Attachments[i].Text)
	}

	if i := slices.IndexFunc(page.Attachments, func(t wire.EntryAttachment) bool { return t.Index > page.Attachments[0].Index }); i > 0 {
		page.Attachments, page.Next = page.Attachments[:i], &page.Attachments[i].Index // as if each entry's texts filled a page
	}
	if r.stuck {
		page.Next = &from
	}
	return page, err
}

func (r *rig) config() backup.Config {
	return backup.Config{Source: r, Dir: r.dir, Document: r.node.Document}
}

func (r *rig) run() backup.Report {
	r.t.Helper()
	report, err := backup.Run(r.t.Context(), r.config())
	if err != nil {
		r.t.Fatal(err)
	}
	return report
}

func (r *rig) fails(cfg backup.Config, want error, says string) {
	r.t.Helper()
	if _, err := backup.Run(r.t.Context(), cfg); !errors.Is(err, want) || !strings.Contains(err.Error(), says) {
		r.t.Errorf("the backup ended with %v, want %v: %q", err, want, says)
	}
}

// audited executes the backup again and returns how many entries it has.
func (r *rig) audited() int64 {
	r.t.Helper()
	report, err := audit.Run(r.t.Context(), audit.Config{
		Source:   r.dir,
		Store:    store.NewMemory(),
		Document: r.node.Document,
	})
	if err != nil {
		r.t.Fatalf("audit the backup: %v", err)
	}
	return report.Entries
}

// files reads the backup, without its lock.
func (r *rig) files() map[string][]byte {
	r.t.Helper()
	files := map[string][]byte{}
	err := fs.WalkDir(os.DirFS(string(r.dir)), ".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && path != "lock" {
			files[path], err = os.ReadFile(filepath.Join(string(r.dir), path))
		}
		return err
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return files
}

// TestBackup copies a ledger that grows. The directory has exactly the tiles of its checkpoint, as the node serves
// them.
func TestBackup(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newRig(t)
	total := int64(0)
	for i, more := range []int{3, 600, 0, 1, 170, 255, 1} {
		r.submit(more)
		was := r.tiles
		report := r.run()
		if report.New < int64(more) || report.Entries != total+report.New || report.Missing != 0 {
			t.Errorf("run %d after %d proofs: %+v, %d entries were there", i, more, report, total)
		}

		total = report.Entries
		if r.tiles-was > 12 {
			t.Errorf("run %d asked for %d tiles", i, r.tiles-was)
		}
		if got := r.audited(); got != total {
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

func (r *rig) wantTiles(size int64) {
	r.t.Helper()
	there := r.files()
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

// TestInterruptedBackup ends runs at each request. What was there stays valid, and each run continues where the last
// one ended.
func TestInterruptedBackup(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newRig(t)
	r.submit(300)
	before := r.run().Entries
	r.submit(900)
	cuts := 0
	for ; ; cuts++ {
		r.tiles, r.failAt = 0, cuts+1
		_, err := backup.Run(t.Context(), r.config())
		if err == nil {
			break
		}
		if !errors.Is(err, errCut) {
			t.Fatal(err)
		}
		if got := r.audited(); got != before {
			t.Fatalf("after %d cuts the backup has %d entries, %d were there", cuts, got, before)
		}
	}

	if got := r.audited(); got < before+900 || cuts < 4 {
		t.Errorf("%d entries after %d cuts", got, cuts)
	}

	r.wantTiles(r.audited())

	// A tool that copies the directory may end before it copies the new checkpoint.
	old, err := r.dir.Checkpoint(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	before = r.audited()
	r.failAt = 0
	r.submit(20)
	r.run()
	if err := os.WriteFile(r.path("checkpoint"), old, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := r.audited(); got != before {
		t.Errorf("with the old checkpoint the backup has %d entries, want %d", got, before)
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := backup.Run(ctx, r.config()); !errors.Is(err, context.Canceled) {
		t.Errorf("a run that was canceled: %v", err)
	}
}

// TestDamagedBackup changes or removes each file. An audit finds it, and a run with All repairs it.
func TestDamagedBackup(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newRig(t)
	r.submit(600)
	r.run()
	cfg := r.config()
	cfg.All = true
	sound := r.files()
	for path, text := range sound {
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
			if !bytes.Equal(r.files()[path], text) {
				t.Errorf("%s: %s was not repaired", path, name)
			}
		}
	}

	if len(sound) < 8 {
		t.Errorf("the backup has %d files", len(sound))
	}
}

func (r *rig) path(path string) string { return filepath.Join(string(r.dir), path) }

// TestBackupKeepsToItsLedger runs backups from nodes with another ledger. The backup must stay as it was.
func TestBackupKeepsToItsLedger(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r, other := newRig(t), newRig(t)
	r.submit(300)
	r.run()
	before := r.files()
	other.submit(100) // same federation, region and keys: as after the region was restored without some entries
	cfg := r.config()
	cfg.Source = other
	r.fails(cfg, backup.ErrOlder, " entries")
	other.submit(300)
	r.fails(cfg, audit.ErrInvalid, "does not extend the backup")
	r.submit(300)
	r.note = func(note []byte) []byte { return bytes.Replace(note, []byte("test/a"), []byte("test/b"), 1) }
	r.fails(r.config(), audit.ErrInvalid, "test/b")
	r.note = func(note []byte) []byte { return append(note[:len(note)-8], "AAAAAA=\n"...) }
	r.fails(r.config(), audit.ErrInvalid, "certificate")
	r.note = nil
	r.alter = func(t tlog.Tile, data []byte) []byte {
		if t.L == -1 {
			data[100] ^= 1
		}
		return data
	}

	r.fails(r.config(), audit.ErrInvalid, "entry 256")
	r.alter = nil
	cfg = r.config()
	cfg.Document = &federation.Document{
		Version:      1,
		Name:         "test",
		Constitution: r.node.Document.Constitution,
		Regions:      r.node.Document.Regions[:0],
	}

	r.fails(cfg, audit.ErrInvalid, "issued under a different federation document")
	for path, text := range r.files() {
		if was, there := before[path]; there && !bytes.Equal(text, was) {
			t.Errorf("%s was changed", path)
		}
	}

	if got := r.audited(); got < 300 || got > 310 {
		t.Errorf("the backup has %d entries", got)
	}

	r.run()
	r.wantTiles(r.audited())
}

// TestOnlyABackupIsContinued: a run writes nothing into a directory with other files.
func TestOnlyABackupIsContinued(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newRig(t)
	r.submit(10)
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
		r.fails(r.config(), backup.ErrNotBackup, "Choose an empty or new directory")
		if files, err := os.ReadDir(string(r.dir)); err != nil || len(files) != len(names) {
			t.Errorf("a directory with %v now has %v, %v", names, files, err)
		}
	}

	for _, names := range [][]string{{}, {"lost+found/1"}, {"lock", "checkpoint.new"}} {
		r.dir = backup.Dir(t.TempDir())
		add(names...)
		r.run()
	}

	add("README") // a finished backup may have other files
	r.run()
}

// TestFullDisk makes writing fail for one file after another.
func TestFullDisk(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newRig(t)
	r.submit(100)
	before := r.run().Entries
	r.submit(300)
	for _, path := range []string{"tile/0/000", "tile/entries/000", "certificates/0.json", "checkpoint"} {
		file := r.path(path) + ".new"
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.Symlink("/dev/full", file)); err != nil {
			t.Fatal(err)
		}
		r.fails(r.config(), syscall.ENOSPC, path)
		if got := r.audited(); got != before {
			t.Errorf("%s: the backup has %d entries, %d were there", path, got, before)
		}
	}

	if got := r.run(); got.Entries < 400 || r.audited() != got.Entries {
		t.Errorf("back up with space again: got %+v, want at least 400 entries, all audited", got)
	}
}

// TestTwoBackupsAtOnce runs a second backup into the same directory while the first one reads.
func TestTwoBackupsAtOnce(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newRig(t)
	r.submit(10)
	second := r.config()
	second.Source = r.Client
	r.alter = func(_ tlog.Tile, data []byte) []byte {
		r.fails(second, backup.ErrBusy, string(r.dir))
		return data
	}
	r.run()
	if r.tiles == 0 || r.audited() < 10 {
		t.Errorf("%d tiles were read", r.tiles)
	}
}

// TestTextsInABackup: a text is in the backup until the region has erased it.
func TestTextsInABackup(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newRig(t)
	say := func(session, text string) *outcome.Receipt {
		t.Helper()
		data, err := pci.FromGo(map[string]any{"region": "a", "session": session, "reason": text})
		if err != nil {
			t.Fatal(err)
		}
		return r.do("session.open", data, r.agent.Signer)
	}

	has := func(text string) (found bool) {
		t.Helper()
		for path, content := range r.files() {
			found = found || strings.HasPrefix(path, "attachments/") && bytes.Contains(content, []byte(text))
		}
		return found
	}

	say("first", "Ada asked for it")
	r.text = "Eva asked for it"
	r.fails(r.config(), audit.ErrInvalid, "does not contain the digest")
	r.text, r.stuck = "", true
	r.fails(r.config(), audit.ErrInvalid, "listed attachments starting at entry 0")
	r.stuck = false
	r.run()
	say("second", "Bob asked for it")
	r.run()
	r.run()
	if !has("Ada asked") || !has("Bob asked") {
		t.Fatal("a text is missing")
	}

	erase, err := pci.FromGo(map[string]any{"region": "a", "session": "first"})
	if err != nil {
		t.Fatal(err)
	}

	r.do("attachment.erase", erase, client.Sender{Key: r.node.Operator})
	r.run()
	if has("Ada asked") || !has("Bob asked") {
		t.Errorf("the erased text is there: %v, the other one: %v", has("Ada asked"), has("Bob asked"))
	}

	cfg := r.config()
	cfg.All = true
	if _, err := backup.Run(t.Context(), cfg); err != nil || has("Ada asked") || !has("Bob asked") {
		t.Errorf("after a run over all: %v, the erased text is there: %v", err, has("Ada asked"))
	}
}

// TestForgottenMemoriesLeaveABackup: a run erases the forgotten versions of a memory, and no other text with the same
// digest.
func TestForgottenMemoriesLeaveABackup(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newRig(t)
	say := func(action, member, words string, data map[string]any) string {
		t.Helper()
		text := attachment.Attachment{Text: words}
		digest, err := text.Digest()
		data["region"], data[member] = "a", digest.Fields()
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

	copies := func(want ...int) {
		t.Helper()
		r.run()
		got := make([]int, len(want))
		for _, content := range r.files() {
			for i := range got {
				got[i] += bytes.Count(content, fmt.Appendf(nil, "version %d of the fact", i))
			}
		}

		if contents, err := r.check(); err != nil || !slices.Equal(got, want) {
			t.Errorf("the backup has %v copies of the versions, want %v: %+v, %v", got, want, contents, err)
		}
	}

	say("session.open", "reason", "version 0 of the fact", map[string]any{"session": "s"})
	first := say("memory.store", "text", "version 0 of the fact", map[string]any{"scope": "person"})
	second := say("memory.store", "text", "version 1 of the fact", map[string]any{"scope": "person", "replaces": first})
	third := say("memory.store", "text", "version 2 of the fact", map[string]any{"scope": "person", "replaces": second})
	copies(2, 1, 1)
	r.doWith("memory.forget", map[string]any{"region": "a", "memory": second}, r.agent.Signer)
	copies(1, 0, 1)
	say("memory.store", "text", "version 1 of the fact", map[string]any{"scope": "person"})
	r.doWith("memory.forget", map[string]any{"region": "a", "memory": third}, r.agent.Signer)
	copies(1, 1, 0)
}

func (r *rig) do(action string, data pci.Value, signer client.Sender) *outcome.Receipt {
	r.t.Helper()
	proof, err := r.Complete(r.t.Context(), &client.Payload{Action: action, Data: data, StateHash: new(string)}, signer)
	if err != nil {
		r.t.Fatal(err)
	}
	receipt, err := r.Submit(r.t.Context(), proof.Submission())
	if err != nil || !receipt.Accepted() {
		r.t.Fatalf("%s: %+v, %v", action, receipt, err)
	}
	return receipt
}

// TestBundleFromABackup creates bundles without a node.
func TestBundleFromABackup(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newRig(t)
	r.submit(600)
	r.run()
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
