package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go"
	ice "github.com/apache/iceberg-go/table"
)

const (
	batchRows    = 1024           // rows in a batch of a scan
	smallFile    = 16 << 20       // a file of fewer bytes is merged with others; also the size of a row group
	compactEvery = 16             // snapshots between two merges
	versionsKept = 16             // old metadata files that stay
	snapshotAge  = time.Hour      // how long a snapshot stays readable after the next one
	orphanAge    = 72 * time.Hour // Iceberg's default: an engine may take this long to commit the files that it wrote

	hintTries = 30 // reads of a version hint that is behind
	hintPause = 100 * time.Millisecond

	metadataBytesMax = 64 << 20 // of one version's JSON
)

type stream = iter.Seq2[arrow.RecordBatch, error]

// A Table is one version of a table: its properties and its rows belong together. It is for one goroutine.
type Table struct {
	lake  *Lake
	ice   *ice.Table
	clock int // the column that decides a row's day
}

// Location returns the table's directory or URL, as an engine takes it.
func (t *Table) Location() string {
	if f, ok := t.lake.catalog.(files); ok {
		return f.dir(t.ice.Identifier())
	}
	return t.ice.Location()
}

// Properties returns the table's properties.
func (t *Table) Properties() map[string]string { return t.ice.Properties() }

// Append adds rows and sets properties in one commit, and moves t to the new version. It releases each batch. It reads
// properties only after the last batch, so the iterator may fill the map. After any error the commit may or may not
// have happened: load the table again.
func (t *Table) Append(
	ctx context.Context, batches iter.Seq2[arrow.RecordBatch, error], properties map[string]string,
) (err error) {
	defer t.lake.explain(&err, "append to "+t.Location())
	return t.commit(ctx, batches, func(tx *ice.Transaction, written []iceberg.DataFile) error {
		addErr := tx.AddDataFiles(ctx, written, nil, ice.WithoutDuplicateCheck(), ice.WithoutAutoNameMapping())
		setErr := tx.SetProperties(properties)
		return cmp.Or(addErr, setErr)
	})
}

// commit writes batches to files, and commits what stage does with them.
func (t *Table) commit(
	ctx context.Context, batches stream, stage func(*ice.Transaction, []iceberg.DataFile) error,
) error {
	store, err := t.ice.FS(ctx)
	if err != nil {
		return err
	}

	tx := t.ice.NewTransaction()
	written, err := t.write(ctx, batches)
	if err == nil {
		err = stage(tx, written)
	}
	if err != nil {
		// Give the space back, for the disk may be full. Later this is unsafe: a store may report an error after it has
		// committed.
		for _, f := range written {
			_ = store.Remove(f.FilePath()) // or else it is an orphan
		}
		return err
	}

	next, err := tx.Commit(ctx)

	// After a commit, the library removes some expired files twice.
	failed := err != nil && !errors.Is(err, fs.ErrNotExist)
	if next == nil || failed {
		return err
	}

	t.ice = next
	return nil
}

// write has one file open at a time, and starts a new one when the day changes. The library would keep a file open for
// each day, or refuse a day that comes again.
func (t *Table) write(ctx context.Context, batches stream) (written []iceberg.DataFile, failed error) {
	next, stop := iter.Pull2(func(yield func(arrow.RecordBatch, int64) bool) {
		for batch, err := range batches {
			failed = err
			if err != nil || !t.splitByDay(batch, yield) {
				return
			}
		}
	})
	defer stop()

	for batch, day, ok := next(); ok; {
		oneDay := func(yield func(arrow.RecordBatch, error) bool) {
			for first := day; ok && day == first && yield(batch, nil); {
				batch, day, ok = next()
			}
		}
		dataFiles := ice.WriteRecords(ctx, t.ice, batch.Schema(), oneDay,
			ice.WithClusteredWrite(), ice.WithRecordBatchBufferSize(1))
		for f, err := range dataFiles {
			if err != nil {
				return written, err
			}
			written = append(written, f)
		}
	}

	return written, failed
}

// splitByDay yields each run of rows with the same day, and releases the batch.
func (t *Table) splitByDay(batch arrow.RecordBatch, yield func(arrow.RecordBatch, int64) bool) bool {
	defer batch.Release()

	times := arrow.GetValues[arrow.Timestamp](batch.Column(t.clock).Data(), 1)
	day := func(i int) int64 { return time.UnixMicro(int64(times[i])).Truncate(24 * time.Hour).Unix() }
	for start, end := 0, 1; start < len(times); end++ {
		if end == len(times) || day(end) != day(start) {
			if !yield(batch.NewSlice(int64(start), int64(end)), day(start)) {
				return false
			}
			start = end
		}
	}

	return true
}

// Scan returns all rows that no delete file removes, in no particular order. A batch is valid until the next one.
func (t *Table) Scan(ctx context.Context) iter.Seq2[arrow.RecordBatch, error] {
	return func(yield func(arrow.RecordBatch, error) bool) {
		tasks, err := t.plan(ctx)
		if err == nil {
			for batch, readErr := range t.read(ctx, tasks) {
				if err = readErr; err != nil {
					break
				}
				more := yield(batch, nil)
				batch.Release()
				if !more {
					return
				}
			}
		}

		t.lake.explain(&err, "read "+t.Location())
		if err != nil {
			yield(nil, err)
		}
	}
}

// plan returns a task for each whole data file, oldest first. The library skips what the metadata calls empty, and cuts
// files at offsets from the metadata. Another engine may not, so false statistics could hide rows from us alone.
func (t *Table) plan(ctx context.Context) ([]ice.FileScanTask, error) {
	store, err := t.ice.FS(ctx)
	if err != nil || t.ice.CurrentSnapshot() == nil {
		return nil, err
	}

	manifests, err := t.ice.CurrentSnapshot().Manifests(store)
	if err != nil {
		return nil, err
	}

	named := 0
	for _, m := range manifests {
		for entry, err := range m.Entries(store, true) {
			if err != nil {
				return nil, err
			}
			claimsEmpty := !m.HasAddedFiles() && !m.HasExistingFiles()
			if entry.DataFile().Count() <= 0 || claimsEmpty {
				return nil, fmt.Errorf("the statistics in %s hide the file %s",
					m.FilePath(), entry.DataFile().FilePath())
			}
			if m.ManifestContent() == iceberg.ManifestContentData {
				named++
			}
		}
	}

	// The library may cut a file into several tasks. One of them is kept, and widened to the whole file below.
	tasks, err := t.ice.Scan().PlanFiles(ctx)
	tasks = slices.CompactFunc(tasks, func(a, b ice.FileScanTask) bool {
		return a.File.FilePath() == b.File.FilePath()
	})
	if err == nil && len(tasks) != named {
		err = fmt.Errorf("the manifests list %d data files, but their statistics select %d", named, len(tasks))
	}

	for i := range tasks {
		tasks[i].Start = 0
		tasks[i].Length = 0
	}

	slices.SortStableFunc(tasks, func(a, b ice.FileScanTask) int {
		return cmp.Compare(*cmp.Or(a.DataSequenceNumber, new(int64)), *cmp.Or(b.DataSequenceNumber, new(int64)))
	})
	return tasks, err
}

// read returns the rows of some files. The caller releases each batch.
func (t *Table) read(ctx context.Context, tasks []ice.FileScanTask) stream {
	_, batches, err := t.ice.Scan(ice.WithMaxConcurrency(1), ice.WithArrowBatchSize(batchRows)).ReadTasks(ctx, tasks)
	if err != nil {
		return func(yield func(arrow.RecordBatch, error) bool) { yield(nil, err) }
	}
	return batches
}

// Maintain merges small files and removes files that nothing needs any more. Call it after each Append: it is cheap
// when there is nothing to do. After an error, load the table again.
func (t *Table) Maintain(ctx context.Context) (err error) {
	defer t.lake.explain(&err, "maintain "+t.Location())
	if s := t.ice.CurrentSnapshot(); s != nil && s.SequenceNumber%compactEvery == 0 {
		if err := t.compact(ctx); err != nil {
			return err
		}
	}
	return t.expire(ctx)
}

// compact merges the small files of each day, in one commit.
func (t *Table) compact(ctx context.Context) error {
	tasks, err := t.plan(ctx)
	if err != nil {
		return err
	}

	day := func(task ice.FileScanTask) string { return fmt.Sprint(task.File.Partition()) }
	small := map[string]int{}
	tasks = slices.DeleteFunc(tasks, func(task ice.FileScanTask) bool {
		deletes := len(task.DeleteFiles) + len(task.EqualityDeleteFiles) + len(task.DeletionVectorFiles)
		return task.File.FileSizeBytes() >= smallFile || deletes > 0
	})
	for _, task := range tasks {
		small[day(task)]++
	}

	tasks = slices.DeleteFunc(tasks, func(task ice.FileScanTask) bool { return small[day(task)] < 2 })
	if len(tasks) == 0 {
		return nil
	}

	slices.SortStableFunc(tasks, func(a, b ice.FileScanTask) int { return cmp.Compare(day(a), day(b)) })
	return t.commit(ctx, t.read(ctx, tasks), func(tx *ice.Transaction, written []iceberg.DataFile) error {
		rewrite := tx.NewRewrite(nil)
		lost := int64(0)
		for _, task := range tasks {
			rewrite.DeleteFile(task.File)
			lost += task.File.Count()
		}

		for _, f := range written {
			rewrite.AddDataFile(f)
			lost -= f.Count()
		}

		if lost != 0 {
			return fmt.Errorf("the small files differ from their manifests by %d rows: verify the table", lost)
		}
		return rewrite.Commit(ctx)
	})
}

// expire removes old snapshots with their files, and then orphans. That reads every manifest, so it waits until a
// snapshot is twice too old.
func (t *Table) expire(ctx context.Context) error {
	ageMillis := t.ice.Properties().GetInt64(ice.MaxSnapshotAgeMsKey, ice.MaxSnapshotAgeMsDefault)
	age := time.Duration(ageMillis) * time.Millisecond

	// A snapshot is in use until the next one, so the latest of the old ones stays.
	keep := 1
	overdue := 0
	for _, s := range t.ice.Metadata().Snapshots() {
		if since := time.Since(time.UnixMilli(s.TimestampMs)); since <= age {
			keep++
		} else if since > 2*age {
			overdue++
		}
	}

	if overdue < 2 || t.ice.CurrentSnapshot() == nil || !t.ice.Properties().GetBool(ice.GCEnabledKey, true) {
		return nil
	}

	keep = max(keep, t.ice.Properties().GetInt(ice.MinSnapshotsToKeepKey, 1))
	noRows := func(func(arrow.RecordBatch, error) bool) {}
	err := t.commit(ctx, noRows, func(tx *ice.Transaction, _ []iceberg.DataFile) error {
		return tx.ExpireSnapshots(ice.WithRetainLast(keep))
	})
	if _, ours := t.lake.catalog.(files); err != nil || !ours {
		return err
	}

	// Count from the latest snapshot, not from now. A writer of ours that began before it cannot commit, however long
	// it runs.
	_, err = t.ice.DeleteOrphanFiles(ctx,
		ice.WithFilesOlderThan(time.Since(time.UnixMilli(t.ice.CurrentSnapshot().TimestampMs))+orphanAge))
	return err
}
