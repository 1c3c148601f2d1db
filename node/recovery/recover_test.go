package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/damage"
)

func runRecovery(ctx context.Context, cfg Config) (*Report, error) {
	recovery, err := Open(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return &recovery.Report, errors.Join(recovery.Commit(ctx), recovery.Close())
}

// newStoppedVoter returns the data directory of the only voter of region a, after it has bootstrapped the region.
func newStoppedVoter(t *testing.T, fed *fsmtest.Federation) string {
	dir := fed.DataDir(t, "a", 0)
	n, err := node.Start(t.Context(), node.Config{DataDir: dir})
	check.NoError(t, err)
	check.NoError(t, node.AwaitReady(t.Context(), n), n.Close())
	return dir
}

// recoveredState is what a node makes of a recovered data directory.
type recoveredState struct {
	state  documents.RecoveryState
	logKey federation.Key // of the next generation
}

func startRecovered(t *testing.T, dir string) (got recoveredState) {
	t.Helper()
	n, err := node.Start(t.Context(), node.Config{DataDir: dir})
	check.NoError(t, err)
	check.NoError(t, node.AwaitReady(t.Context(), n))
	check.NoError(t, n.Read(func(v *fsm.View) (err error) {
		got.state, err = v.Documents().Recovery()
		return err
	}), n.Close())

	dataDir, err := datadir.Open(dir)
	check.NoError(t, err)

	// The node must have the private keys of the next generation, as soon as a document lists them.
	doc := dataDir.Document
	if got.state.NeedsReadmission {
		request, err := dataDir.Readmission()
		check.NoError(t, err)
		doc, err = doc.Next().Readmit(request, request.Signed.AtMillis) // the version does not matter
		check.NoError(t, err, dataDir.SaveDocument(doc))
	}

	keys, err := dataDir.RegionKeys(doc)
	check.NoError(t, err)
	got.logKey = keys.Log.Public()
	return got
}

// Each copy of the data directory is what a crash after one step would leave.
func TestRecovery_ResumesAfterCrashAtEachStep(t *testing.T) {
	check.E2E(t)

	pruned, archive := newPrunedVoter(t)
	federated := fsmtest.New(4, 1)
	for name, c := range map[string]struct {
		cfg   Config
		steps int
	}{
		"from a backup": {
			Config{DataDir: t.TempDir(), Backup: archive, Trusted: pruned.Document, Operator: pruned.Operator}, 7,
		},
		"from a voter of a federation": {
			Config{DataDir: newStoppedVoter(t, federated), Operator: federated.Operators["a"]}, 5,
		},
	} {
		t.Run(name, func(t *testing.T) {
			var crashes []string
			cfg := c.cfg
			cfg.afterStep = func(step string) {
				crashes = append(crashes, filepath.Join(t.TempDir(), step))
				check.NoError(t, copyPrivate(crashes[len(crashes)-1], cfg.DataDir))
			}

			_, err := runRecovery(t.Context(), cfg)
			check.NoError(t, err)
			want := startRecovered(t, cfg.DataDir)
			if len(crashes) != c.steps {
				t.Fatalf("the recovery had the steps %q, want %d", crashes, c.steps)
			}

			hasKeys, installed := false, false
			for _, dir := range crashes {
				step := filepath.Base(dir)
				hasKeys = hasKeys || step == "signed"
				installed = installed || step == "installed"

				again := c.cfg
				again.DataDir = dir
				report, err := runRecovery(t.Context(), again)
				if err != nil || report.Resumed != installed {
					t.Fatalf("after step %s: got %+v, %v; want the region to be recovered once", step, report, err)
				}

				got := startRecovered(t, dir)
				if len(got.state.Began) != 1 || !got.state.OperatorsOnly {
					t.Errorf("after step %s: the state is %+v, want one recovery, for operators only", step, got.state)
				}
				if (got.logKey == want.logKey) != hasKeys {
					t.Errorf("after step %s: has the keys of the first run: %v, want %v", step, !hasKeys, hasKeys)
				}
			}
		})
	}
}

// The only voter was rejected as stale, and knows a certificate whose entries no other region serves.
func TestRecovery_ClearsRejectionOfDataDir(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(4, 1)
	cfg := Config{DataDir: newStoppedVoter(t, fed), Operator: fed.Operators["a"]}
	dataDir, err := datadir.Open(cfg.DataDir)
	check.NoError(t, err)
	check.ErrorIs(t, dataDir.Reject(errors.New("this disk was rolled back to an older copy"), ""), datadir.ErrRejected)

	const attested = 36
	lost, err := checkpoint.Sign(&checkpoint.Checkpoint{
		OriginLine: fed.Document.OriginLine("a"), Size: attested, TimeMillis: 1,
		Document: fed.Document.Version, DocumentDigest: fed.Document.Digest(),
	}, dataDir.Keys.Log)
	check.NoError(t, err, os.WriteFile(dataDir.Path(datadir.FileLost), lost, 0o600))

	declined, err := Open(t.Context(), cfg)
	check.NoError(t, err)
	check.NoError(t, declined.Close())
	if report := declined.Report; report.Intact || report.LostCertificate != attested {
		t.Errorf("the report is %+v, want a certain loss, and no advice to start the node instead", report)
	}
	_, err = node.Start(t.Context(), node.Config{DataDir: cfg.DataDir})
	check.ErrorIs(t, err, datadir.ErrRejected)

	_, err = runRecovery(t.Context(), cfg)
	check.NoError(t, err)
	if got := startRecovered(t, cfg.DataDir); !got.state.NeedsReadmission {
		t.Errorf("the state is %+v, want a region that awaits its readmission", got.state)
	}
}

// copyPrivate copies a directory for its owner alone, as key files require. It leaves out files that a store deletes
// meanwhile.
func copyPrivate(to, from string) error {
	return filepath.WalkDir(from, func(path string, file os.DirEntry, err error) error {
		if err != nil {
			return err
		}

		target := filepath.Join(to, path[len(from):])
		if file.IsDir() {
			return os.MkdirAll(target, 0o700)
		}

		content, err := os.ReadFile(path)
		if errors.Is(err, os.ErrNotExist) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("copy the data directory: %w", err)
		}
		return os.WriteFile(target, content, 0o600)
	})
}

func wantError(t *testing.T, what string, err error, says string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), says) {
		t.Errorf("%s: got %v, want an error that says %q", what, err, says)
	}
}

// newUnjoinedDataDir returns the data directory of a read replica without a federation document.
func newUnjoinedDataDir(t *testing.T) string {
	dir := t.TempDir()
	identity := fmt.Sprintf(`{"v":%d,"name":"m","region":"a","role":"read-replica"}`, datadir.FormatVersion)
	check.NoError(t, os.WriteFile(filepath.Join(dir, datadir.FileNode), []byte(identity), 0o600),
		fsmtest.Key("read replica").Save(filepath.Join(dir, datadir.FileNodeKey)))
	return dir
}

func TestOpen_RefusesUnsuitableInput(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 1)
	voter := newStoppedVoter(t, fed)
	before := mustFsck(t, voter)

	backupWith := func(note []byte) backup.Dir {
		dir := t.TempDir()
		check.NoError(t, os.WriteFile(filepath.Join(dir, "checkpoint"), note, 0o600))
		return backup.Dir(dir)
	}
	backupOf := func(region string, size int64) backup.Dir {
		return backupWith(check.Must(checkpoint.Sign(&checkpoint.Checkpoint{
			OriginLine: checkpoint.OriginLine(fed.Document.Name, region), Size: size, TimeMillis: 1,
			Document: fed.Document.Version, DocumentDigest: fed.Document.Digest(),
		}, fed.LogKeys["a"])))
	}

	damaged, unjoined := newUnjoinedDataDir(t), newUnjoinedDataDir(t)
	check.NoError(t, os.Truncate(filepath.Join(damaged, datadir.FileNode), 5),
		os.Mkdir(filepath.Join(unjoined, datadir.DirFollow), 0o700))

	for name, c := range map[string]struct {
		cfg  Config
		says string
	}{
		"damaged identity":         {Config{DataDir: damaged}, "node.json is damaged"},
		"never joined":             {Config{DataDir: unjoined}, "never connected"},
		"never started":            {Config{DataDir: fed.DataDir(t, "a", 0)}, "use a voter that still has its disk"},
		"invalid address":          {Config{Join: []string{"nowhere"}}, "nowhere"},
		"foreign document":         {Config{Trusted: fsmtest.NewSeeded("foreign", 1, 1).Document}, "does not contain the federation document"},
		"empty backup":             {Config{Backup: backup.Dir(t.TempDir())}, "checkpoint"},
		"damaged backup":           {Config{Backup: backupWith([]byte("x"))}, "backup checkpoint"},
		"backup of another region": {Config{Backup: backupOf("b", 1)}, "omit --backup"},
		"backup of a fork":         {Config{Backup: backupOf("a", 1)}, "omit --backup; or"},
		"longer backup":            {Config{Backup: backupOf("a", 999)}, "the backup has 999 entries"},
		"backup without document":  {Config{DataDir: t.TempDir(), Backup: backupOf("a", 1)}, "not found"},
	} {
		c.cfg.DataDir = cmp.Or(c.cfg.DataDir, voter)
		c.cfg.Operator = fed.Operators["a"]
		_, err := runRecovery(t.Context(), c.cfg)
		wantError(t, name, err, c.says)
	}

	if after := mustFsck(t, voter); after.Entries != before.Entries || after.State != before.State {
		t.Errorf("the refusals have changed the ledger from %+v to %+v", before, after)
	}
}

func TestOpen_WarnsOfLostDocumentAndDamagedCertificate(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 1)
	var notes string
	cfg := Config{
		DataDir: newStoppedVoter(t, fed), Operator: fed.Operators["a"], Trusted: fed.Document.Next(),
		Notef: func(format string, args ...any) { notes += fmt.Sprintf(format, args...) },
	}
	check.NoError(t, os.WriteFile(filepath.Join(cfg.DataDir, datadir.FileLost), []byte("x"), 0o600))

	recovery, err := Open(t.Context(), cfg)
	check.NoError(t, err)
	check.NoError(t, recovery.Close())
	if report := recovery.Report; report.LostDocument != 2 || report.Intact || !strings.Contains(notes, datadir.FileLost+" is damaged") {
		t.Errorf("the report is %+v, with the notes %q; want both warnings", report, notes)
	}
}

// The replay of a backup has verified another copy than the one that the recovery installs.
func TestRecovery_VerifiesCopyThatItInstalls(t *testing.T) {
	check.E2E(t)

	voter, archive := newPrunedVoter(t)
	cfg := Config{DataDir: t.TempDir(), Backup: archive, Trusted: voter.Document, Operator: voter.Operator}
	recovery := check.Must(Open(t.Context(), cfg))
	defer recovery.Close()

	series := check.Must(filepath.Glob(filepath.Join(cfg.DataDir, "snapshots", "incoming-recovery", "series-*-values.*")))
	if len(series) == 0 {
		t.Fatal("the working copy has no series")
	}
	damage.Flip(series[0], 100, 0).ApplyTo(t, series[0])

	wantError(t, "the recovery of a damaged copy", recovery.Commit(t.Context()), "store is damaged")
}
