package table

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	ice "github.com/apache/iceberg-go/table"

	"github.com/bizra/bizra/test/kit/check"
)

var (
	name   = Name{"dev", "a"}
	schema = arrow.NewSchema([]arrow.Field{
		{Name: "idx", Type: arrow.PrimitiveTypes.Int64},
		{Name: "time", Type: arrow.FixedWidthTypes.Timestamp_us},
		{Name: "effects", Type: arrow.ListOf(arrow.BinaryTypes.String), Nullable: true},
	}, nil)
)

func size(t *Table) int { return iceberg.Properties(t.Properties()).GetInt("size", 0) }

// appendRows appends a row on each of the given days, in batches of three.
func appendRows(ctx context.Context, t *Table, days ...int) error {
	next, properties := size(t), map[string]string{}
	return t.Append(ctx, func(yield func(arrow.RecordBatch, error) bool) {
		b := array.NewRecordBuilder(memory.DefaultAllocator, schema)
		for chunk := range slices.Chunk(days, 3) {
			for _, day := range chunk {
				b.Field(0).(*array.Int64Builder).Append(int64(next))
				b.Field(1).(*array.TimestampBuilder).AppendTime(time.Date(2026, 1, day, 23, 0, 0, 0, time.UTC))
				b.Field(2).AppendNull()
				next++
			}
			if !yield(b.NewRecordBatch(), nil) {
				return
			}
		}

		properties["size"] = strconv.Itoa(next)
	}, properties)
}

func rows(ctx context.Context, t *Table) (all []int64, err error) {
	for batch, err := range t.Scan(ctx) {
		if err != nil {
			return nil, err
		}
		all = append(all, batch.Column(0).(*array.Int64).Int64Values()...)
	}
	slices.Sort(all)
	return all, nil
}

// reopenAndCheck opens the table as the next run does, checks that it has each row up to its size once and a true hint,
// and returns it.
func reopenAndCheck(t *testing.T, l *Lake) *Table {
	t.Helper()
	table := check.Must(l.Create(t.Context(), name, schema, nil))
	got := check.Must(rows(t.Context(), table))
	for i := range max(len(got), size(table)) {
		if len(got) != size(table) || got[i] != int64(i) {
			t.Fatalf("the table has the size %d and the rows %v", size(table), got)
		}
	}

	hint := check.Must(l.catalog.(files).store(t.Context()).ReadFile(table.Location() + "/metadata/version-hint.text"))
	if !strings.HasSuffix(table.ice.MetadataLocation(), "/v"+string(hint)+".metadata.json") {
		t.Fatalf("the hint is %q, but the newest version is %s", hint, table.ice.MetadataLocation())
	}
	return table
}

// createUncompressed creates the table without zstd, whose pooled channels must not pass into or out of a synctest
// bubble.
func createUncompressed(t *testing.T, l *Lake) *Table {
	return check.Must(l.Create(t.Context(), name, schema, map[string]string{ice.ParquetCompressionKey: "uncompressed"}))
}

func newDirLake(t *testing.T) *Lake {
	return check.Must(Open(t.Context(), t.TempDir()+"/new/lake", nil))
}

func count(dir, suffix string) (n int) {
	filepath.WalkDir(dir, func(path string, d fs.DirEntry, _ error) error {
		if !d.IsDir() && strings.HasSuffix(path, suffix) {
			n++
		}
		return nil
	})
	return n
}

func TestLake_CreateAppendAndList(t *testing.T) { testBasics(t, newDirLake(t)) }

func testBasics(t *testing.T, l *Lake) {
	ctx := t.Context()
	if _, err := l.Load(ctx, name, schema); !errors.Is(err, ErrNotFound) {
		t.Fatalf("Load in an empty lake: %v, want ErrNotFound", err)
	}

	table, stale := reopenAndCheck(t, l), reopenAndCheck(t, l)
	check.NoError(t, appendRows(ctx, table, 1, 1, 2, 2, 1, 3, 3)) // a day comes again
	if err := appendRows(ctx, stale, 1); !errors.Is(err, ErrConflict) {
		t.Errorf("an append to an old version: %v, want ErrConflict", err)
	}
	if got, files := size(reopenAndCheck(t, l)), len(check.Must(table.plan(ctx))); got != 7 || files != 4 {
		t.Errorf("%d rows in %d files, want 7 in 4", got, files)
	}
	if got := check.Must(l.List(ctx)); !slices.Equal(got, []Name{name}) {
		t.Errorf("List = %v, want %v", got, name)
	}
	if _, err := l.Create(ctx, name, arrow.NewSchema(schema.Fields()[:2], nil), nil); !errors.Is(err, ErrSchema) {
		t.Errorf("Create with other columns: %v, want ErrSchema", err)
	}
	if _, err := l.Create(ctx, Name{"..", "a"}, schema, nil); err == nil {
		t.Error("a table was created outside the lake")
	}

	broken := errors.New("the source broke")
	err := table.Append(ctx, func(yield func(arrow.RecordBatch, error) bool) {
		for batch := range table.read(ctx, check.Must(table.plan(ctx))) {
			yield(batch, nil)
		}
		yield(nil, broken)
	}, map[string]string{"size": "14"})
	if !errors.Is(err, broken) || size(reopenAndCheck(t, l)) != 7 {
		t.Errorf("an append from a source that broke: %v, want its error and no commit", err)
	}
}

func TestAppend_OneOfConcurrentWritersWins(t *testing.T) { testWritersAtOnce(t, newDirLake(t)) }

func testWritersAtOnce(t *testing.T, l *Lake) {
	const writers, rounds = 4, 4
	for round := range rounds {
		tables, results := make([]*Table, writers), make([]error, writers)
		var group sync.WaitGroup
		for i := range writers {
			group.Go(func() { tables[i] = check.Must(l.Create(t.Context(), name, schema, nil)) })
		}

		group.Wait()
		for i := range writers {
			group.Go(func() { results[i] = appendRows(t.Context(), tables[i], 1, 1) })
		}

		group.Wait()
		others := slices.DeleteFunc(results, func(err error) bool { return errors.Is(err, ErrConflict) })
		if len(others) != 1 || others[0] != nil || size(reopenAndCheck(t, l)) != 2*(round+1) {
			t.Fatalf("round %d: the writers without a conflict returned %v, want one nil and its rows", round, others)
		}
	}
}

// refusing responds to the first commit as a REST catalog responds to a conflict.
type refusing struct {
	catalog
	commits int
}

func (r *refusing) CommitTable(
	ctx context.Context, id ice.Identifier, needs []ice.Requirement, updates []ice.Update,
) (ice.Metadata, string, error) {
	r.commits++
	if r.commits == 1 {
		return nil, "", ice.ErrCommitFailed
	}
	return r.catalog.CommitTable(ctx, id, needs, updates)
}

func TestAppend_DoesNotRetryConflict(t *testing.T) {
	l := &Lake{catalog: &refusing{catalog: newDirLake(t).catalog}}
	table := check.Must(l.Create(t.Context(), name, schema, map[string]string{ice.CommitNumRetriesKey: "4"}))
	if err := appendRows(t.Context(), table, 1); !errors.Is(err, ErrConflict) {
		t.Errorf("a refused commit: %v, want ErrConflict", err)
	}
}

func TestLake_RepairsVersionHint(t *testing.T) {
	l := newDirLake(t)
	check.NoError(t, appendRows(t.Context(), reopenAndCheck(t, l), 1))
	for _, hint := range []string{"", "1", "99", "\x00"} {
		check.NoError(t, os.WriteFile(reopenAndCheck(t, l).Location()+"/metadata/version-hint.text", []byte(hint), 0o600))
		if size(check.Must(l.Load(t.Context(), name, schema))) != 1 || size(reopenAndCheck(t, l)) != 1 {
			t.Errorf("the hint %q hid a commit", hint)
		}
	}
}

func TestLake_MovedTableIsReadOnly(t *testing.T) {
	l, dir := newDirLake(t), t.TempDir()+"/moved"
	check.NoError(t, appendRows(t.Context(), reopenAndCheck(t, l), 1, 2))
	check.NoError(t, os.Rename(l.catalog.(files).root, dir))
	l = check.Must(Open(t.Context(), dir, nil))
	if got := check.Must(rows(t.Context(), check.Must(l.Load(t.Context(), name, schema)))); len(got) != 2 {
		t.Errorf("the moved table has the rows %v, want two", got)
	}
	if _, err := l.Create(t.Context(), name, schema, nil); err == nil {
		t.Error("a moved table was opened for writing")
	}
}

func TestScan_AppliesDeleteFiles(t *testing.T) {
	ctx, l := t.Context(), newDirLake(t)
	table := check.Must(l.Create(ctx, name, schema, map[string]string{ice.WriteDeleteModeKey: ice.WriteModeMergeOnRead}))
	check.NoError(t, appendRows(ctx, table, 1, 1))
	table.ice = check.Must(table.ice.Delete(ctx, iceberg.EqualTo(iceberg.Reference("idx"), int64(1)), nil))
	check.NoError(t, errors.Join(appendRows(ctx, table, 1, 1), appendRows(ctx, table, 1, 1)))
	for _, files := range []int{3, 2} {
		tasks := check.Must(table.plan(ctx))
		if got := check.Must(rows(ctx, table)); len(tasks) != files || len(tasks[0].DeleteFiles) != 1 || !slices.Equal(got, []int64{0, 2, 3, 4, 5}) {
			t.Fatalf("rows %v in %d files, want all but 1 in %d files, the first with a delete file",
				got, len(tasks), files)
		}
		check.NoError(t, table.compact(ctx))
	}
}

func TestScan_RejectsManifestThatHidesFile(t *testing.T) {
	ctx, l := t.Context(), newDirLake(t)
	table := reopenAndCheck(t, l)
	check.NoError(t, appendRows(ctx, table, 1))
	s := table.ice.CurrentSnapshot()
	m := check.Must(s.Manifests(check.Must(table.ice.FS(ctx))))[0]
	empty := iceberg.NewManifestFile(2, m.FilePath(), m.Length(), m.PartitionSpecID(), s.SnapshotID).SequenceNum(1, 1).AddedFiles(0).ExistingFiles(0).Build()
	f := check.Must(os.Create(s.ManifestList))
	defer f.Close()

	check.NoError(t, iceberg.WriteManifestList(2, f, s.SnapshotID, nil, &s.SequenceNumber, 0, []iceberg.ManifestFile{empty}))
	if got, err := rows(ctx, check.Must(l.Load(ctx, name, schema))); err == nil || !strings.Contains(err.Error(), "hide the file") {
		t.Errorf("a manifest that is called empty: rows %v and error %v, want an error that names the file", got, err)
	}
}

func TestMaintain_BoundsFilesAndSnapshots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		<-time.After(time.Until(time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC))) // every real file is now old
		ctx, l := t.Context(), newDirLake(t)
		table := createUncompressed(t, l)
		old, young := table.Location()+"/data/old.orphan", table.Location()+"/data/young.orphan"
		var readers []*Table
		for i := range 70 {
			check.NoError(t, appendRows(ctx, table, 1+i/40))
			if i == 0 {
				check.NoError(t, errors.Join(os.WriteFile(old, nil, 0o600), os.WriteFile(young, nil, 0o600), os.Chtimes(young, time.Now(), time.Now())))
			}
			readers = append(readers, &Table{l, table.ice, table.clock})
			check.NoError(t, table.Maintain(ctx))
			if i >= 4 { // replaced at most an hour ago
				check.Must(rows(ctx, readers[i-4]))
			}
			<-time.After(snapshotAge / 4)
		}

		table = reopenAndCheck(t, l)
		dir := table.Location()
		if n := len(table.ice.Metadata().Snapshots()); n > 12 || size(table) != 70 {
			t.Errorf("%d snapshots and %d rows, want at most 12, and 70", n, size(table))
		}

		for suffix, limit := range map[string]int{
			".parquet":   2 * compactEvery,
			".json":      versionsKept + 1,
			".avro":      3 * compactEvery,
			"old.orphan": 0,
		} {
			if n := count(dir, suffix); n > limit {
				t.Errorf("%d files end in %s, want at most %d", n, suffix, limit)
			}
		}

		if count(dir, "young.orphan") != 1 {
			t.Error("a file that a running writer may own was removed")
		}
	})
}

func TestTable_MemoryDoesNotGrowWithRows(t *testing.T) {
	const batches, limit = 160, 100 << 20 // a batch has a megabyte that does not compress
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}

	table := reopenAndCheck(t, newDirLake(t))
	before := heap()
	calls := 0
	measure := func(doing string) {
		calls++
		if calls%20 == 0 {
			if used := heap() - before; used > limit {
				t.Errorf("%s holds %d MB, want at most %d", doing, used>>20, limit>>20)
			}
		}
	}

	check.NoError(t, table.Append(t.Context(), func(yield func(arrow.RecordBatch, error) bool) {
		b, text := array.NewRecordBuilder(memory.DefaultAllocator, schema), make([]byte, 1024)
		for range batches {
			for range batchRows {
				rand.Read(text)
				b.Field(0).AppendEmptyValue()
				b.Field(1).AppendEmptyValue()
				b.Field(2).(*array.ListBuilder).Append(true)
				b.Field(2).(*array.ListBuilder).ValueBuilder().(*array.StringBuilder).BinaryBuilder.Append(text)
			}

			measure("an append")
			if !yield(b.NewRecordBatch(), nil) {
				return
			}
		}
	}, nil))

	for _, err := range table.Scan(t.Context()) {
		check.NoError(t, err)
		measure("a scan")
	}

	if calls < 2*batches {
		t.Errorf("%d batches were written and read, want %d", calls, 2*batches)
	}
}

func TestS3_RejectsServerWithoutConditionalPut(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	t.Setenv("AWS_ENDPOINT_URL", server.URL)
	l := check.Must(Open(t.Context(), "s3://bucket/lake", map[string]string{
		"s3.access-key-id":     "id",
		"s3.secret-access-key": "hunter2",
	}))
	if _, err := l.Create(t.Context(), name, schema, nil); err == nil || !strings.Contains(err.Error(), "ignores If-None-Match") {
		t.Errorf("Create on a server that accepts every PUT: %v, want a refusal", err)
	}
}

func TestS3_RecognizesConflictByStatus(t *testing.T) {
	for _, status := range []int{http.StatusPreconditionFailed, http.StatusConflict} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("X-Amz-Request-Id", "A301B")
			w.WriteHeader(status)
		}))
		t.Cleanup(server.Close)
		l := check.Must(Open(t.Context(), "s3://bucket", map[string]string{
			"s3.endpoint":          server.URL,
			"s3.access-key-id":     "id",
			"s3.secret-access-key": "hunter2",
		}))
		if err := l.catalog.(files).store(t.Context()).publish(t.Context(), "s3://bucket/v1", []byte("{}"), false); !errors.Is(err, fs.ErrExist) {
			t.Errorf("a PUT that gets status %d: %v, want fs.ErrExist", status, err)
		}
	}
}

func TestOpen_RedactsSecretsInErrors(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusUnauthorized)
		fmt.Fprintf(w, `{"error": {"message": "refused %s", "type": "NotAuthorizedException", "code": 401}}`,
			r.Header.Get("Authorization"))
	}))
	defer server.Close()

	for location, want := range map[string]string{
		server.URL:                "refused Bearer [secret]",
		"https://me:hunter3@host": "pass secrets as options",
	} {
		_, err := Open(t.Context(), location, map[string]string{"token": "hunter2"})
		if err == nil || strings.Contains(err.Error(), "hunter") || !strings.Contains(err.Error(), want) {
			t.Errorf("Open(%s): %v, want %q and no secret", location, err, want)
		}
	}
}
