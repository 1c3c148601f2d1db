package frozen_test

import (
	"bytes"
	"context"
	"database/sql"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/corpus"
	"github.com/bizra/bizra/test/kit/damage"
)

// extractCallIndex returns the path of the workstation's call index, in a directory of its own.
func extractCallIndex(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), datadir.FileCallIndex)
	home := corpus.Extract(t, "workstation.tar.gz")
	check.NoError(t, os.Rename(filepath.Join(home, ".bizra", datadir.FileCallIndex), path))
	return path
}

// indexContent is what a call index has after a check.
type indexContent struct {
	Calls  []wire.Call
	Unsent int64
}

func readCallIndex(t *testing.T, path string) indexContent {
	t.Helper()
	index := check.Must(callindex.Open(t.Context(), path))
	defer index.Close()

	check.NoError(t, index.TrackUnsent(t.Context()))
	check.NoError(t, index.Check(t.Context(), nil))
	page := check.Must(index.List(t.Context(), wire.CallQuery{Limit: wire.PageItemsMax}))
	return indexContent{Calls: page.Calls, Unsent: check.Must(index.CountUnsent(t.Context()))}
}

// openAsFirstRelease connects as 0.1.0 does, without checksums. It fails if 0.1.0 would delete the file.
func openAsFirstRelease(t *testing.T, path string) *sql.DB {
	t.Helper()
	db := check.Must(sql.Open("sqlite", path))
	db.SetMaxOpenConns(1)
	t.Cleanup(func() { _ = db.Close() })

	var version int
	check.NoError(t, db.QueryRowContext(t.Context(), `PRAGMA user_version`).Scan(&version))
	check.Equal(t, version, 32)
	return db
}

// copyOpenFiles returns the path of a copy of a database, as a crash would leave it.
func copyOpenFiles(t *testing.T, path string) string {
	t.Helper()
	dir := t.TempDir()
	check.NoError(t, os.CopyFS(dir, os.DirFS(filepath.Dir(path))))
	return filepath.Join(dir, filepath.Base(path))
}

// crashAfterWrite returns the path of a copy of an index whose write-ahead log has a change.
func crashAfterWrite(t *testing.T, path string) string {
	t.Helper()
	index := check.Must(callindex.Open(t.Context(), path))
	defer index.Close()

	check.NoError(t, index.Write(t.Context(), func(w *callindex.Writer) error { return w.SetCursor("log", "1 moved") }))
	return copyOpenFiles(t, path)
}

// 0.1.0 inserts rows without naming their columns.
func TestCallIndex_KeepsColumnsOfFirstRelease(t *testing.T) {
	listColumns := func(path string) (tables []string) {
		const query = `SELECT group_concat(columns, ';') FROM (SELECT t.name || ': ' || group_concat(c.name) columns
			FROM sqlite_schema t, pragma_table_info(t.name) c WHERE t.type = 'table' GROUP BY t.name)`
		var all string
		check.NoError(t, openAsFirstRelease(t, path).QueryRowContext(t.Context(), query).Scan(&all))
		return strings.Split(all, ";")
	}

	migrated := extractCallIndex(t)
	want := listColumns(copyOpenFiles(t, migrated))
	for _, path := range []string{migrated, filepath.Join(t.TempDir(), "new.db")} {
		readCallIndex(t, path)
		got := listColumns(path)
		missing := slices.DeleteFunc(slices.Clone(want), func(table string) bool { return slices.Contains(got, table) })
		check.Equal(t, strings.Join(missing, ";"), "")
	}
}

func TestCallIndex_SurvivesRollback(t *testing.T) {
	released := extractCallIndex(t)
	upgraded := copyOpenFiles(t, released)
	before := readCallIndex(t, upgraded)
	check.Equal(t, before.Unsent, 0)

	const latest = `(SELECT max(ran) FROM calls WHERE record IS NOT NULL)`
	const saveCall = `INSERT OR REPLACE INTO calls SELECT * FROM released.calls WHERE ran = ` + latest + `;
		INSERT OR REPLACE INTO places VALUES ('log', '1 moved')`

	// Each step is a run of 0.1.0, and an upgrade follows it.
	for _, c := range []struct {
		name   string
		steps  []string
		unsent int64
	}{
		{"reads", []string{`SELECT count(*) FROM calls`}, 0},
		{"saves a call", []string{saveCall}, 1},
		{"only exports", []string{saveCall, `DELETE FROM unsent`}, 0},
		{"prunes counts", []string{`DELETE FROM counts`}, 0},
		{"gets a receiver", []string{
			`DROP TRIGGER calls_saved; DROP TRIGGER calls_followed; DROP TRIGGER calls_removed; DROP TABLE unsent;
			CREATE TABLE unsent (number INTEGER PRIMARY KEY, changes INTEGER NOT NULL, at INTEGER NOT NULL)`,
		}, 0},
	} {
		for _, isKilled := range []bool{false, true} {
			path := copyOpenFiles(t, upgraded)
			var got indexContent
			for _, step := range c.steps {
				db := openAsFirstRelease(t, path)
				check.Must(db.ExecContext(t.Context(), `ATTACH ? AS released`, copyOpenFiles(t, released)))
				check.Must(db.ExecContext(t.Context(), step))
				if isKilled {
					path = copyOpenFiles(t, path)
				}
				check.NoError(t, db.Close())
				got = readCallIndex(t, path)
			}

			t.Logf("0.1.0 %s, and is killed: %t", c.name, isKilled)
			check.Equal(t, got, indexContent{Calls: before.Calls, Unsent: c.unsent})
		}
	}
}

// 0.1.0 writes no probes.
func TestCallIndex_FindsCallsFromBeforeUpgradeAndRollback(t *testing.T) {
	path := extractCallIndex(t)
	for _, step := range []string{`SELECT 1`, `DELETE FROM probes; INSERT OR REPLACE INTO places VALUES ('log', '1 moved')`} {
		db := openAsFirstRelease(t, path)
		check.Must(db.ExecContext(t.Context(), step))
		check.NoError(t, db.Close())

		index := check.Must(callindex.Open(t.Context(), path))
		check.NoError(t, index.TrackUnsent(t.Context()))
		all := check.Must(index.List(t.Context(), wire.CallQuery{Limit: wire.PageItemsMax})).Calls
		for range 2 {
			for _, call := range all {
				q := wire.CallQuery{Text: call.AgentID, Session: call.Session, Result: call.Result, Dir: call.Dir}
				found := check.Must(index.List(t.Context(), q)).Calls
				if !slices.ContainsFunc(found, func(other wire.Call) bool { return other.ID == call.ID }) {
					t.Errorf("after %s, %+v does not find the call %s", step, q, call.ID)
				}
			}
			check.NoError(t, index.Convert(t.Context()))
		}
		check.Equal(t, check.Must(index.CountUnsent(t.Context())), 0)
		check.NoError(t, index.Close())
	}
}

// 0.1.0 moves the write-ahead log into the database, even if it only reads.
func TestCallIndex_SurvivesRollbackAfterCrash(t *testing.T) {
	path := extractCallIndex(t)
	want := readCallIndex(t, path)

	crashed := crashAfterWrite(t, path)
	check.NoError(t, openAsFirstRelease(t, crashed).Close())
	check.Equal(t, readCallIndex(t, crashed), want)
}

func TestCallIndex_DetectsDamageFromBeforeRollback(t *testing.T) {
	for _, isCrashed := range []bool{false, true} {
		path := extractCallIndex(t)
		calls := readCallIndex(t, path).Calls
		oldest := calls[len(calls)-1]
		for _, call := range calls {
			if slices.Contains(corpus.ReadReports(t).Workstation.OnlyInIndex, call.ID) {
				oldest = call
			}
		}

		// After a crash, 0.1.0 changes the file even if it only reads.
		statement := `INSERT OR REPLACE INTO places VALUES ('log', '1 moved')`
		if isCrashed {
			path = crashAfterWrite(t, path)
			statement = `SELECT count(*) FROM places`
		}

		offset := bytes.Index(check.Must(os.ReadFile(path)), []byte(oldest.Command))
		damage.Flip(path, offset, 0).ApplyTo(t, path)
		db := openAsFirstRelease(t, path)
		check.Must(db.ExecContext(t.Context(), statement))
		check.NoError(t, db.Close())

		got := readCallIndex(t, path).Calls
		if len(got) == 0 || slices.ContainsFunc(got, func(call wire.Call) bool { return call.ID == oldest.ID }) {
			t.Errorf("crashed %t: got the calls %+v, want all but the damaged %s", isCrashed, got, oldest.ID)
		}
	}
}

// A false alarm would rebuild the index, and export every call again.
func TestCallIndex_MatchesItsLedger(t *testing.T) {
	for _, archive := range []string{"data-dir", "team-data-dir", "team-replica", "recovered-data-dir"} {
		t.Run(archive, func(t *testing.T) {
			dir := corpus.Extract(t, archive+".tar.gz")
			expectMatchingIndex(t, dir, dir)
		})
	}

	t.Run("workstation", func(t *testing.T) {
		dir := filepath.Join(corpus.Extract(t, "workstation.tar.gz"), ".bizra")
		expectMatchingIndex(t, dir, filepath.Join(dir, "region"))
	})

	t.Run("index from before the recovery", func(t *testing.T) {
		expectMatchingIndex(t, corpus.Extract(t, "team-data-dir.tar.gz"), corpus.Extract(t, "recovered-data-dir.tar.gz"))
	})

	t.Run("pruned", func(t *testing.T) {
		pruned := listBackups(t)[1]
		dir := createReadReplica(t, pruned)
		from := backup.Dir(corpus.Extract(t, pruned.archive))
		check.Must(recovery.RestoreOrSalvage(t.Context(), dir, from, recovery.RestoreOptions{Progress: func(int64, int64) {}}))

		if first := expectMatchingIndex(t, dir, dir); first == 0 {
			t.Error("the index begins at entry 0, want a pruned ledger")
		}
	})
}

// stoppedLedger is the ledger of a node that is not running.
type stoppedLedger struct{ *fsm.Machine }

func (stoppedLedger) Changed() <-chan struct{} { return nil }

// expectMatchingIndex lets an index follow a node's ledger, and then checks it. It returns the index's first entry.
func expectMatchingIndex(t *testing.T, indexDir, dataDir string) int64 {
	t.Helper()
	dir := check.Must(datadir.Open(dataDir))
	stateDir := datadir.DirFollow
	if dir.Votes() {
		stateDir = datadir.DirState
	}

	state := check.Must(pebblestore.Open(dir.Path(stateDir), pebblestore.Options{Series: fsm.Series(), ReadOnly: true}))
	defer state.Close()
	ledger := stoppedLedger{check.Must(fsm.Open(state, fsm.Config{Region: dir.Identity.Region, Own: dir.Document}))}
	defer ledger.Close()
	index := check.Must(callindex.Open(t.Context(), filepath.Join(indexDir, datadir.FileCallIndex)))
	defer index.Close()

	var follower sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer follower.Wait()
	defer stop()
	follower.Go(func() { index.Follow(ctx, ledger, func(err error) { t.Errorf("follow the ledger: %v", err) }) })
	check.Eventually(t, check.Patience, "the index has the whole ledger", func() bool {
		return check.Must(index.Await(ctx, ledger.Size())) == ledger.Size()
	})

	check.NoError(t, index.Check(ctx, ledger))
	return check.Must(index.First(ctx))
}
