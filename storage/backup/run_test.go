package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/histories"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestIsPermanent(t *testing.T) {
	for err, want := range map[error]bool{
		&wire.Problem{Status: 401}: true,
		&wire.Problem{Status: 403}: true,
		ErrNotBackup:               true,
		ErrOlder:                   true,
		os.ErrPermission:           true,
		&wire.Problem{Status: 503}: false,
		ErrBusy:                    false,
		ErrIncomplete:              false,
		io.ErrUnexpectedEOF:        false,
	} {
		if got := IsPermanent(fmt.Errorf("a run: %w", err)); got != want {
			t.Errorf("IsPermanent(%v) = %v, want %v", err, got, want)
		}
	}
}

// uncertifiedSource is a read replica that serves a region's ledger with a checkpoint of the test's choice.
type uncertifiedSource struct {
	Source
	region *testregion.Region
	note   []byte
}

func (s uncertifiedSource) Federation(context.Context) (*wire.Federation, error) {
	doc := s.region.Document()
	return &wire.Federation{Federation: doc.Name, Region: s.region.Name, Document: doc.Canonical()}, nil
}

func (uncertifiedSource) Status(context.Context) (*wire.Status, error) {
	return &wire.Status{Role: wire.RoleReadReplica}, nil
}

func (uncertifiedSource) Snapshots(context.Context, string) (*wire.Snapshots, error) {
	return &wire.Snapshots{}, nil
}

func (s uncertifiedSource) Checkpoint(context.Context) ([]byte, error) { return s.note, nil }

func (s uncertifiedSource) Tile(_ context.Context, tile tlog.Tile, _ string) ([]byte, error) {
	return s.region.View().Ledger().Tile(tile)
}

// readTree returns the contents of all files in a backup, except its lock.
func readTree(t *testing.T, dir Dir) map[string]string {
	t.Helper()
	tree := os.DirFS(string(dir))
	files := map[string]string{}
	check.NoError(t, fs.WalkDir(tree, ".", func(path string, file fs.DirEntry, err error) error {
		if err == nil && !file.IsDir() && path != "lock" {
			files[path] = string(check.Must(fs.ReadFile(tree, path)))
		}
		return err
	}))
	return files
}

// The source extends the backup with an erasure, but has no key of the region. Package storage/integration tests more
// forged checkpoints, against an archive with attachments.
func TestRun_UncertifiedErasureChangesNothing(t *testing.T) {
	region := testregion.NewShortHistory(t, "a")
	region.Enroll("alice", "acme")
	dir := writeArchive(t, region)
	before := readTree(t, dir)

	erasure := map[string]any{"region": "a", "agent_id": "alice"}
	region.Now += 10 * time.Minute.Milliseconds() // a new sender repeats its nonces
	region.Accept(region.Fed.Operator("a", region.Now).Sign(action.AttachmentErase, erasure, ""))
	extended := check.Must(checkpoint.ParseUnverified(region.Certify(region.Seal())))
	source := uncertifiedSource{region: region, note: check.Must(checkpoint.Sign(extended, fsmtest.Key("stranger")))}

	for name, cfg := range map[string]Config{
		"with a trusted document": {Source: source, Dir: dir, Document: region.Document()},
		"without one":             {Source: source, Dir: dir},
		"as a repair":             {Source: source, Dir: dir, All: true},
	} {
		_, err := Run(t.Context(), cfg)
		if !errors.Is(err, audit.ErrInvalid) || !strings.Contains(err.Error(), "latest certificate") {
			t.Errorf("a run %s returns %v, want that the certificate is invalid", name, err)
		}
		if !maps.Equal(before, readTree(t, dir)) {
			t.Fatalf("a run %s has changed the backup", name)
		}
	}
}

func TestRun_RejectsForgedHistories(t *testing.T) {
	for _, c := range histories.Table(t) {
		dir := Dir(t.TempDir())
		_, err := Run(t.Context(), Config{Source: c, Dir: dir, Document: c.Trusted})
		if c.Valid() && err != nil || !c.Valid() && !errors.Is(err, audit.ErrInvalid) {
			t.Errorf("%s: got %v, want it valid: %t", c.Name, err, c.Valid())
		}
		if files := readTree(t, dir); (len(files) > 0) != c.Valid() {
			t.Errorf("%s: the backup has %d files, want some only for a valid history", c.Name, len(files))
		}
	}
}

// The forged certificate is not the latest, which a repair also compares with the checkpoint file.
func TestRun_RepairDropsForgedCertificate(t *testing.T) {
	for isGenuine, want := range map[bool]int{true: 2, false: 1} {
		r := testregion.NewShortHistory(t, "a")
		dir := Dir(t.TempDir())
		earlier := newSnapshotSource(t, r, true)
		check.Must(Run(t.Context(), Config{Source: earlier, Dir: dir}))
		if !isGenuine {
			check.NoError(t, dir.addCertificate(wire.Certificate{Size: earlier.size, Note: string(fsmtest.ForgeNote(earlier.note))}))
		}

		r.Enroll("alice", "acme")
		later := newSnapshotSource(t, r, true)
		check.Must(Run(t.Context(), Config{Source: later, Dir: dir}))
		check.Must(Run(t.Context(), Config{Source: later, Dir: dir, All: true}))
		if got := check.Must(dir.Certificates(t.Context(), 0, 10)).Certificates; len(got) != want {
			t.Errorf("genuine: %t: the backup lists %d certificates, want %d", isGenuine, len(got), want)
		}
	}
}

func TestRun_RefusesBackupOfOtherLedger(t *testing.T) {
	dir := writeArchive(t, testregion.NewShortHistory(t, "a"))
	before := readTree(t, dir)

	// The twin has the same names, keys and size.
	twin := testregion.NewAt(t, testregion.NewShortHistory(t, "a").Fed, "a", testregion.GenesisMillis+1)
	for region, want := range map[*testregion.Region]error{twin: audit.ErrInvalid, testregion.NewShortHistory(t, "b"): errOtherRegion} {
		_, err := Run(t.Context(), Config{Source: newSnapshotSource(t, region, true), Dir: dir})
		check.ErrorIs(t, err, want)
		if !maps.Equal(before, readTree(t, dir)) {
			t.Errorf("the run has changed the backup: %v", err)
		}
	}
}

func TestRun_LeavesOtherDirectoryAlone(t *testing.T) {
	source := newSnapshotSource(t, testregion.NewShortHistory(t, "a"), true)
	for _, name := range []string{"notes.txt", documentsName} {
		dir := Dir(t.TempDir())
		check.NoError(t, replaceFile(dir.path(name), nil))
		_, err := Run(t.Context(), Config{Source: source, Dir: dir})
		check.ErrorIs(t, err, ErrNotBackup)
	}
}

func TestRun_RefusesWhileAnotherRunWrites(t *testing.T) {
	dir := Dir(t.TempDir())
	lock := check.Must(dir.lock())
	_, err := Run(t.Context(), Config{Source: newSnapshotSource(t, testregion.NewShortHistory(t, "a"), true), Dir: dir})
	check.ErrorIs(t, err, ErrBusy)
	check.NoError(t, lock.Close())
}

func TestRun_RefusesLedgerThatDoesNotExtendBackup(t *testing.T) {
	newSource := func(agents ...string) snapshotSource {
		r := testregion.NewShortHistory(t, "a")
		for _, agent := range agents {
			r.Enroll(agent, "acme")
		}
		return newSnapshotSource(t, r, true)
	}
	dir := Dir(t.TempDir())
	check.Must(Run(t.Context(), Config{Source: newSource("alice"), Dir: dir}))
	before := readTree(t, dir)

	misnamed := newSource("alice")
	misnamed.note = newSnapshotSource(t, testregion.NewShortHistory(t, "b"), true).note
	for says, source := range map[string]snapshotSource{
		ErrOlder.Error():             newSource(),
		"does not extend the backup": newSource("bob", "alice"),
		"its checkpoint belongs to":  misnamed,
	} {
		_, err := Run(t.Context(), Config{Source: source, Dir: dir})
		requireError(t, err, says)
		check.Equal(t, readTree(t, dir), before)
	}
}

func TestRun_NamesItsOwnDamagedCertificate(t *testing.T) {
	r := testregion.NewShortHistory(t, "a")
	source := newSnapshotSource(t, r, true)
	dir := Dir(t.TempDir())
	check.Must(Run(t.Context(), Config{Source: source, Dir: dir}))

	twin := newSnapshotSource(t, testregion.NewAt(t, r.Fed, "a", testregion.GenesisMillis+1), true)
	check.NoError(t, replaceFile(dir.path(checkpointName), fsmtest.ForgeNote(twin.note)))
	_, err := Run(t.Context(), Config{Source: source, Dir: dir})
	check.ErrorIs(t, err, ErrDamaged)
}

// forgingSource serves other bytes than its region has.
type forgingSource struct {
	snapshotSource
	forgesDocument bool // instead of the entries
}

func (s forgingSource) Tile(ctx context.Context, tile tlog.Tile, token string) ([]byte, error) {
	data, err := s.snapshotSource.Tile(ctx, tile, token)
	if tile.L < 0 && !s.forgesDocument {
		data = bytes.Replace(data, []byte("alice"), []byte("alicf"), 1)
	}
	return data, err
}

func (s forgingSource) DocumentText(ctx context.Context, digest string) ([]byte, error) {
	if s.forgesDocument {
		return s.region.Document().Next().Canonical(), nil
	}
	return s.snapshotSource.DocumentText(ctx, digest)
}

func TestRun_RejectsForgedEntriesAndDocuments(t *testing.T) {
	r := testregion.NewShortHistory(t, "a")
	r.Enroll("alice", "acme")
	genuine := newSnapshotSource(t, r, true)
	for _, forgesDocument := range []bool{false, true} {
		dir := Dir(t.TempDir())
		_, err := Run(t.Context(), Config{Source: forgingSource{genuine, forgesDocument}, Dir: dir, Document: r.Document()})
		check.ErrorIs(t, err, audit.ErrInvalid)
		_, err = dir.Checkpoint(t.Context())
		check.ErrorIs(t, err, wire.ErrNotFound)
	}
}

func TestRun_RepairReplacesDamagedFiles(t *testing.T) {
	s := newVoterSource(t, 0)
	dir := s.backUp(t, Dir(t.TempDir()))
	intact := readTree(t, dir)
	for _, path := range []string{
		dir.tilePath(firstTile(-1)), dir.tilePath(firstTile(0)), dir.DocumentPath(s.region.Document()),
		dir.path(certificatesName, certificateFile(0)),
	} {
		check.NoError(t, replaceFile(path, Compress([]byte("damage"))))
	}

	check.NoError(t, runReport(t, Config{Source: s, Dir: dir, All: true}))
	check.Equal(t, readTree(t, dir), intact)
}

// statusSource is a node with a changed status.
type statusSource struct {
	Source
	change func(*wire.Status)
}

func (s statusSource) Status(ctx context.Context) (*wire.Status, error) {
	status, err := s.Source.Status(ctx)
	s.change(status)
	return status, err
}

// leaderlessSource is a node that fails a linearizable read.
type leaderlessSource struct{ Source }

func (leaderlessSource) Federation(context.Context) (*wire.Federation, error) {
	return nil, errInjected
}

func TestRun_IsIncompleteIfRegionMayHaveMore(t *testing.T) {
	source := newSnapshotSource(t, testregion.NewShortHistory(t, "a"), true)
	leaderless := Config{Source: leaderlessSource{source}, Stale: source, Dir: Dir(t.TempDir())}
	requireError(t, runReport(t, leaderless), "cannot reach a leader")

	synctest.Test(t, func(t *testing.T) {
		ahead := statusSource{source, func(s *wire.Status) { s.Ledger.Size = source.size + 2 }}
		requireError(t, runReport(t, Config{Source: ahead, Dir: Dir(t.TempDir())}), "it is missing 2 entries")
	})
}

// uncertifiedRegion is a node whose region has no certificate yet.
type uncertifiedRegion struct{ Source }

func (uncertifiedRegion) Checkpoint(context.Context) ([]byte, error) { return nil, wire.ErrNotFound }

func TestRun_FailsWithoutCertificate(t *testing.T) {
	source := uncertifiedRegion{newSnapshotSource(t, testregion.NewShortHistory(t, "a"), true)}
	synctest.Test(t, func(t *testing.T) {
		_, err := Run(t.Context(), Config{Source: source, Dir: Dir(t.TempDir())})
		requireError(t, err, "has no certificate yet")
	})
}

func TestRun_KeepsBackupThatNodeHasPrunedPast(t *testing.T) {
	s, dir := newVoterSource(t, ledger.TileWidth), Dir(t.TempDir())
	check.Must(Run(t.Context(), Config{Source: newSnapshotSource(t, testregion.NewShortHistory(t, "a"), true), Dir: dir}))
	before := check.Must(dir.Checkpoint(t.Context()))

	_, err := Run(t.Context(), Config{Source: s, Dir: dir})
	requireError(t, err, "the node has pruned entries that are missing")
	check.Equal(t, check.Must(dir.Checkpoint(t.Context())), before)
}
