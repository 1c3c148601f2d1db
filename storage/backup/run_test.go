package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/fsmtest"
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
