package table

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	iceio "github.com/apache/iceberg-go/io"

	"github.com/bizra/bizra/test/kit/check"
)

// faulty passes each change of a store through step.
type faulty struct {
	store
	step func(op, name string, do func() error) error
}

type faultyFile struct {
	iceio.FileWriter
	faulty faulty
	name   string
}

func (f faulty) Create(name string) (w iceio.FileWriter, err error) {
	err = f.step("create", name, func() (err error) { w, err = f.store.Create(name); return err })
	return faultyFile{w, f, name}, err
}

func (f faulty) WriteFile(name string, content []byte) error {
	return f.step("write", name, func() error { return f.store.WriteFile(name, content) })
}

func (f faulty) Remove(name string) error {
	return f.step("remove", name, func() error { return f.store.Remove(name) })
}

func (f faulty) publish(ctx context.Context, name string, content []byte, replace bool) error {
	return f.step("publish", name, func() error { return f.store.publish(ctx, name, content, replace) })
}

func (f faultyFile) Write(p []byte) (n int, err error) {
	err = f.faulty.step("write", f.name, func() (err error) { n, err = f.FileWriter.Write(p); return err })
	return n, err
}

func (f faultyFile) ReadFrom(r io.Reader) (int64, error) { return io.Copy(struct{ io.Writer }{f}, r) }

func (f faultyFile) Close() error {
	closed := false
	err := f.faulty.step("close", f.name, func() error { closed = true; return f.FileWriter.Close() })
	if !closed { // what was written is lost
		f.FileWriter.Close()
		f.faulty.store.Remove(f.name)
	}
	return err
}

// withInterceptor returns the same lake, with each change and each sync passed through step.
func withInterceptor(l *Lake, step func(op, name string, do func() error) error) *Lake {
	f := l.catalog.(files)
	return &Lake{catalog: files{f.root, func(ctx context.Context) store {
		s := f.store(ctx)
		if d, ok := s.(disk); ok {
			d.sync = func(f *os.File) error { return step("sync", f.Name(), func() error { return nil }) }
			s = d
		}
		return faulty{s, step}
	}}}
}

func TestAppend_SurvivesFailureAtEveryStep(t *testing.T) { testFailureAtEveryStep(t, newDirLake) }

// atEveryStep calls run with a failure at the first step of a store, then at the second, and so on until run makes no
// more steps. run receives a new lake twice: sound, and with the failure.
func atEveryStep(t *testing.T, open func(*testing.T) *Lake, run func(t *testing.T, sound, failing *Lake) error) {
	for _, mode := range []string{"fails once", "fails after it succeeded", "stays full"} {
		t.Run(mode, func(t *testing.T) {
			for at, hit := int64(1), true; hit; at++ {
				l := open(t)
				if d, ok := l.catalog.(files).store(t.Context()).(disk); ok { // real syncs would only make this slow
					d.sync = func(*os.File) error { return nil }
					l.catalog = files{l.catalog.(files).root, func(context.Context) store { return d }}
				}

				var steps atomic.Int64
				err := run(t, l, withInterceptor(l, func(_, _ string, do func() error) error {
					if n := steps.Add(1); n < at || n > at && mode != "stays full" {
						return do()
					} else if mode == "fails after it succeeded" {
						do()
					}
					return syscall.ENOSPC
				}))
				if hit = steps.Load() >= at; !hit && (err != nil || at < 10) {
					t.Fatalf("without a failure: %d steps and the error %v", at-1, err)
				}
			}
		})
	}
}

func testFailureAtEveryStep(t *testing.T, open func(*testing.T) *Lake) {
	atEveryStep(t, open, func(t *testing.T, sound, failing *Lake) error {
		table, err := failing.Create(t.Context(), name, schema, nil)
		if err == nil {
			err = appendRows(t.Context(), table, 1, 1)
		}

		table = reopenAndCheck(t, sound)
		if got := size(table); got != 2 && (got != 0 || err == nil) {
			t.Fatalf("the append returned %v, and the table has %d rows", err, got)
		}

		check.NoError(t, appendRows(t.Context(), table, 1))
		reopenAndCheck(t, sound)
		return err
	})
}

func TestMaintain_SurvivesFailureAtEveryStep(t *testing.T) {
	atEveryStep(t, newDirLake, func(t *testing.T, sound, failing *Lake) (err error) {
		synctest.Test(t, func(t *testing.T) {
			check.NoError(t, appendRows(t.Context(), createUncompressed(t, sound), 1, 2, 1))
			table := check.Must(failing.Load(t.Context(), name, schema))
			if err = table.compact(t.Context()); err == nil {
				<-time.After(3 * snapshotAge)
				err = table.expire(t.Context())
			}
			if table = reopenAndCheck(t, sound); size(table) != 3 || err == nil && count(table.Location(), ".parquet") != 2 {
				t.Fatalf("maintenance returned %v, and left %d rows in %d files, want 3 in 2",
					err, size(table), count(table.Location(), ".parquet"))
			}
		})
		return err
	})
}

func TestAppend_SyncsFilesBeforeCommit(t *testing.T) {
	l := newDirLake(t)
	reopenAndCheck(t, l)
	var mu sync.Mutex
	var log []string
	table := check.Must(withInterceptor(l, func(op, name string, do func() error) error {
		mu.Lock()
		log = append(log, op+" "+name)
		mu.Unlock()
		return do()
	}).Create(t.Context(), name, schema, nil))

	check.NoError(t, appendRows(t.Context(), table, 1, 2))
	commit := slices.Index(log, "publish "+table.ice.MetadataLocation())
	created := 0
	for i, line := range log[:commit] {
		if file, ok := strings.CutPrefix(line, "create "); ok {
			for created++; strings.HasPrefix(file, l.catalog.(files).root); file = filepath.Dir(file) {
				if !slices.Contains(log[i:commit], "sync "+file) {
					t.Errorf("%s was not synced between %q and the commit", file, line)
				}
			}
		}
	}

	after := strings.Join(log[commit:slices.Index(log, "publish "+table.Location()+"/metadata/version-hint.text")], "\n") + "\n"
	if created != 4 || !strings.Contains(after, "/.new-") || strings.Count(after, "sync "+table.Location()+"/metadata\n") != 2 {
		t.Errorf("want 4 files, then a sync of the version, and of its directory before and after the link; got %d and\n%s",
			created, after)
	}
}

func TestAppend_KeepsOneDataFileOpen(t *testing.T) {
	var open, created atomic.Int64
	table := check.Must(withInterceptor(newDirLake(t), func(op, name string, do func() error) error {
		if data := strings.HasSuffix(name, ".parquet"); data && op == "close" {
			open.Add(-1)
		} else if data && op == "create" {
			created.Add(1)
			if open.Add(1) > 1 {
				t.Error("two data files are open")
			}
		}
		return do()
	}).Create(t.Context(), name, schema, nil))

	check.NoError(t, appendRows(t.Context(), table, rand.Perm(20)...))
	if created.Load() != 20 {
		t.Errorf("%d files for 20 days", created.Load())
	}
}

func TestAppend_StalledWriterDoesNotReportCommit(t *testing.T) {
	l := newDirLake(t)
	table := check.Must(withInterceptor(l, func(op, file string, do func() error) error {
		if op == "publish" && strings.HasSuffix(file, "/v2.metadata.json") {
			for other := reopenAndCheck(t, l); size(other) < versionsKept+2; {
				check.NoError(t, appendRows(t.Context(), other, 1))
			}
		}
		return do()
	}).Create(t.Context(), name, schema, nil))
	if err := appendRows(t.Context(), table, 1); err == nil || size(reopenAndCheck(t, l)) != versionsKept+2 {
		t.Errorf("a commit under the number of a removed version: %v, want an error and the other writer's rows", err)
	}
}

func TestAppend_SurvivesKill(t *testing.T) {
	if dir := os.Getenv("LAKE_TO_WRITE"); dir != "" {
		for table := check.Must(check.Must(Open(t.Context(), dir, nil)).Create(t.Context(), name, schema, map[string]string{"history.expire.max-snapshot-age-ms": "1"})); ; {
			check.NoError(t, appendRows(t.Context(), table, 1, 2))
			fmt.Fprintln(os.Stdout, size(table))
			check.NoError(t, table.Maintain(t.Context()))
		}
	}

	l := newDirLake(t)
	for range 20 {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestAppend_SurvivesKill$")
		child.Env, child.Stderr = append(os.Environ(), "LAKE_TO_WRITE="+l.catalog.(files).root), os.Stderr
		out := bufio.NewReader(check.Must(child.StdoutPipe()))
		check.NoError(t, child.Start())
		var told int
		check.Must(fmt.Fscanln(out, &told))
		<-time.After(rand.N(100 * time.Millisecond))
		check.NoError(t, child.Process.Kill())
		for err := error(nil); err == nil; {
			_, err = fmt.Fscanln(out, &told)
		}

		child.Wait()
		if child.ProcessState.Exited() {
			t.Fatal("the writer failed before it was killed")
		}
		if got := size(reopenAndCheck(t, l)); got != told && got != told+2 {
			t.Fatalf("the writer was told of %d rows, and the table has %d", told, got)
		}
	}
}
