package recovery

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

// listFiles returns the top level of a data directory, and its snapshots.
func listFiles(t *testing.T, dir string) []string {
	t.Helper()
	top, err1 := fs.Glob(os.DirFS(dir), "*")
	snapshots, err2 := fs.Glob(os.DirFS(dir), "*.snapshots/*")
	check.NoError(t, err1, err2)
	return append(top, snapshots...)
}

// After the backup, the document changes, and a erases an attachment. Region d misses the last entries, so what a keeps
// ends after the mirror of d, and with those of b and c.
func TestRecovery_FetchesAttestedEntriesAndIsReadmitted(t *testing.T) {
	check.E2E(t)
	t.Parallel()

	f := newPrunedFederation(t, 0)
	next := f.fed.Document.Next()
	next.Regions[1].Operators = append(next.Regions[1].Operators, fsmtest.Key("bob").Public())
	slices.SortFunc(next.Regions[1].Operators, federation.Key.Compare)
	f.adopt(next, "a", "b", "c")
	f.openSessions(1)

	f.stop("d")
	f.submitAsOperator("a", action.AttachmentErase, map[string]any{"region": "a", "session": "private"})
	attested := f.openSessions(10)
	f.stop("a")

	// No mirror has recorded the last certificate yet, and no node is left that has it in memory.
	f.stop("b")
	f.stop("c")
	for _, name := range []string{"b", "c", "d"} {
		f.start(name)
	}
	f.restore()

	// Nothing but the mirrors can verify a backup from before the trusted document.
	if _, err := f.fetch(""); !strings.Contains(fmt.Sprint(err), "cannot be verified") || !containsErasedText(t, string(f.archive)) {
		t.Fatalf("a fetch without an approval gives %v, want a refusal and an unchanged backup", err)
	}

	report, err := f.fetch("b")
	if err != nil || !report.Complete() || report.Entries != attested {
		t.Fatalf("the fetch gives %+v, %v; want all %d entries", report, err, attested)
	}

	// The operator declines.
	before := listFiles(t, f.dirs["a"])
	declined, err := Open(t.Context(), f.config())
	check.NoError(t, err)
	check.NoError(t, declined.Close())
	if declined.Report.BackupErasures != 1 || declined.Report.NoSnapshot || !containsErasedText(t, string(f.archive)) {
		t.Errorf("the report is %+v; want a snapshot, and one erasure that is not applied yet", declined.Report)
	}
	if after := listFiles(t, f.dirs["a"]); !slices.Equal(after, before) {
		t.Errorf("a declined recovery leaves %q, want %q", after, before)
	}
	f.wantValidArchive()

	// The ledger refuses the recovery entry.
	refused, err := Open(t.Context(), f.config())
	check.NoError(t, err)
	refused.cfg.Operator = fsmtest.Key("stranger")
	if err := refused.Commit(t.Context()); err == nil || !containsErasedText(t, string(f.archive)) {
		t.Errorf("a recovery with a stranger's key gives %v, want a refusal and an unchanged backup", err)
	}
	check.NoError(t, refused.Close())

	f.recoverAndReadmit()
	if containsErasedText(t, f.dirs["a"]) || containsErasedText(t, string(f.archive)) {
		t.Error("the erased attachment is on the recovered node, or in the backup")
	}
	f.wantWorking()
}

// After the backup, a first recovery replaces the only voter. Only the fetched entries show that.
func TestRecovery_UsesVotersFromFetchedEntries(t *testing.T) {
	check.E2E(t)
	t.Parallel()

	f := newPrunedFederation(t, 0)
	f.stop("a")
	replaced := f.dirs["a"]
	f.restore()
	f.recoverAndReadmit()

	approved := func(dir string) Config {
		cfg := f.config()
		cfg.DataDir = dir
		cfg.Trusted = f.fed.Document
		cfg.Wait = check.Patience
		cfg.Notef = f.approveWhenPrompted("b")
		return cfg
	}

	// The new voter has the same name.
	second := filepath.Join(t.TempDir(), "a-2")
	_, err := Open(t.Context(), approved(second))
	check.ErrorIs(t, err, ErrMajorityAlive)
	f.stop("a")

	if _, err := Open(t.Context(), approved(replaced)); !strings.Contains(fmt.Sprint(err), "no longer a voter") {
		t.Errorf("a recovery on the replaced voter gives %v, want a refusal before the operator is asked", err)
	}

	again := approved(second)
	again.Notef = nil // the first approval still counts
	report, err := runRecovery(t.Context(), again)
	check.NoError(t, err)
	if len(report.Nodes) == 0 || report.Nodes[0].Name != "a-2" || !report.Nodes[0].Votes {
		t.Errorf("the report has the nodes %+v, want the lost voter a-2 first", report.Nodes)
	}
	if got := startRecovered(t, second); len(got.state.Began) != 2 {
		t.Errorf("the state is %+v, want two recoveries", got.state)
	}
}

// No operator approves, so what a keeps ends before all mirrors.
func TestRecovery_IsReadmittedWithoutMirrorAccess(t *testing.T) {
	check.E2E(t)
	t.Parallel()

	f := newPrunedFederation(t, 0)
	f.openSessions(10)
	f.stop("a")
	f.restore()

	report, err := f.fetch("")
	lines := strings.Join(report.Lines(), "\n")
	if err != nil || report.Complete() || !strings.Contains(lines, "LOST: 10 attested entries") {
		t.Fatalf("the fetch gives %v, and says:\n%s\nwant that 10 entries are lost", err, lines)
	}

	f.recoverAndReadmit()
	f.wantWorking()
}

func TestRestore_SkipsSnapshotsUnderRetiredKeys(t *testing.T) {
	check.E2E(t)
	t.Parallel()

	f := newPrunedFederation(t, 0)
	f.stop("a")
	f.restore()
	f.recoverAndReadmit()
	f.backUp()

	// Leave the archive as if the backup had run before the first snapshot under the new keys.
	for _, info := range check.Must(f.archive.Snapshots().List()) {
		if info.Document == f.fed.Document.Version {
			file := check.Must(f.archive.Snapshots().Open(info.Size))
			check.NoError(t, file.Close(), os.Remove(file.Name()))
		}
	}

	options := RestoreOptions{Progress: func(int64, int64) {}, Damaged: func(error) {}}
	dir := filepath.Join(t.TempDir(), "a-3")
	check.NoError(t, setup.NewReadReplica(f.fed.Document, f.fed.Operators["a"].Public(), dir))
	from := Backup{RestoreOptions: options, Dir: f.archive, Source: f.archive, FromSnapshot: true}
	if restored, err := Restore(t.Context(), dir, from); err != nil || restored.First != 0 {
		t.Fatalf("the restore gives %+v, %v; want all entries", restored, err)
	}
}

// A read replica has entries after the backup, and the mirrors have pruned the next one.
func TestRecovery_SetsAsideReplacedStore(t *testing.T) {
	check.E2E(t)
	t.Parallel()

	f := newPrunedFederation(t, agedDays*nodetest.Day)
	old := backup.Dir(filepath.Join(t.TempDir(), "old"))
	check.NoError(t, os.CopyFS(string(old), os.DirFS(string(f.archive))))
	survived := f.openSessions(3)
	f.backUp()
	voter := f.dirs["a"]
	f.restore()
	replica := f.dirs["a"]
	f.dirs["a"] = voter

	f.stop("b")
	f.keeps["b"] = 2
	f.start("b")
	f.openSessions(2 * ledger.TileWidth)
	for range agedDays {
		f.nodes["b"].Prune(t.Context())
		f.clock.Advance(nodetest.Day)
		f.openSessions(1)
	}
	f.nodes["b"].Prune(t.Context())
	for _, name := range []string{"a", "c", "d"} {
		f.stop(name)
	}

	f.dirs["a"] = replica
	cfg := f.config()
	cfg.Backup = old
	cfg.Wait = check.Patience
	ctx, cancel := context.WithTimeout(t.Context(), 2*check.Patience)
	defer cancel()

	// The first run gets the approval. It would then wait for the regions that are down.
	approving := f.approveWhenPrompted("b")
	cfg.Notef = func(format string, args ...any) {
		approving(format, args...)
		if strings.Contains(format, "Ask an operator of one of those regions") {
			cancel()
		}
	}
	_, err := Open(ctx, cfg)
	check.ErrorIs(t, err, context.Canceled)

	cfg.Wait = 0
	report, err := runRecovery(t.Context(), cfg)
	if err != nil || report.Mirrors.GapFrom != survived {
		t.Fatalf("the recovery gives %+v, %v; want a gap from entry %d on", report, err, survived)
	}

	stores := check.Must(filepath.Glob(filepath.Join(replica, datadir.DirSetAside, "a@*")))
	if len(stores) != 1 {
		t.Fatalf("the stores %q are set aside, want the one with the entries that the backup lacks", stores)
	}
	check.NoError(t, withStore(node.OSEnv(), stores[0], func(st store.Store) error {
		size, err := ledger.View{Reader: st}.Size()
		if size != survived {
			t.Errorf("the store that is set aside has %d entries, want %d", size, survived)
		}
		return err
	}))
}

func TestFindPeers_PrefersDocumentAndConfirmedAddressesToHints(t *testing.T) {
	check.E2E(t)

	const confirmed, documented, hint = "/ip4/192.0.2.1/tcp/1", "/ip4/192.0.2.2/tcp/1", "/ip4/192.0.2.3/tcp/1"
	fed := fsmtest.New(2, 1, func(d *federation.Document) { d.Regions[1].Voters[0].Addresses = []string{documented} })
	dataDir, err := datadir.Open(fed.DataDir(t, "a", 0))
	check.NoError(t, err)
	f := &fetch{FetchConfig: FetchConfig{DataDir: dataDir, Log: slog.New(slog.DiscardHandler)}}

	foreign := p2p.PeerID(fed.Nodes["b"][0].Public())
	book := p2p.OpenAddressBook(dataDir.Path(datadir.FilePeers), f.Log)
	book.Confirm(foreign, []string{confirmed})
	book.Learn(foreign, []string{hint})
	_, err = book.Save()
	check.NoError(t, err)

	h, err := p2p.NewHost(p2p.Config{Key: fsmtest.Key("request")})
	check.NoError(t, err)
	defer h.Close()

	_, err = f.findPeers(h, fed.Document)
	check.NoError(t, err)

	var got []string
	for _, address := range h.Peerstore().Addrs(foreign) {
		got = append(got, address.String())
	}
	slices.Sort(got)
	check.Equal(t, got, []string{confirmed, documented})
}
