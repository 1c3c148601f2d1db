package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

func (r *backupRig) wantContents(first, present int64) {
	r.t.Helper()
	contents, err := r.dir.Check(r.t.Context(), func(int64, int64) {})
	if err != nil || contents.Err() != nil || contents.First != first || contents.Present != present {
		r.t.Fatalf("the backup has %+v, %v; want entries from %d on, and %d attachments", contents, err, first, present)
	}
}

// The archive is lost after pruning, a new one takes its place, and at last the old one is found again.
func TestBackup_StartsFromSnapshotOfPrunedNode(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "archive")
	r := newArchiveRig(t, backup.Dir(dir), dir)
	r.runBackup()
	pruned, why := r.prune()
	if pruned == 0 {
		t.Fatalf("the node has not pruned: %s", why)
	}

	r.must(os.Rename(dir, dir+".lost"))
	r.wantBackupError(r.config(), backup.ErrPartial, "--allow-partial")
	partial := r.config()
	partial.AllowPartial = true
	if report, err := backup.Run(t.Context(), partial); err != nil || report.First != pruned || report.New != report.Entries-pruned {
		t.Fatalf("a new backup reports %+v, %v; want the entries from %d on", report, err, pruned)
	}
	r.runBackup()

	// It has the old memory, although it lacks its entry.
	r.wantContents(pruned, 1)
	r.wantResponse("/tile/entries/000", http.StatusGone, "pruned")
	if _, err := r.dir.Bundle(t.Context(), r.oldIndex()); !errors.Is(err, merkle.ErrPruned) {
		t.Errorf("the bundle of an entry before the start: %v, want ErrPruned", err)
	}

	for range 3 {
		_, err := r.node.PassDay(t.Context(), sessionsPerDay)
		r.must(err)
		r.runBackup()
	}
	if first, why := r.prune(); first <= pruned {
		t.Fatalf("the node has not pruned beyond entry %d with the new archive: %s", pruned, why)
	}
	_, err := r.Bundle(t.Context(), fmt.Sprint(pruned+1), true)
	r.must(err)

	r.author.NowMillis = r.node.Clock.Wall().UnixMilli()
	r.mustAccept(r.author.Sign("memory.forget", map[string]any{"region": "a", "memory": r.memory.Digest}, ""))
	r.runBackup()
	r.wantErased()
	r.wantContents(pruned, 0)
	r.wantBaseKept(pruned)
	r.wantStartRepaired(pruned)

	// With the old archive, the node serves the first entries again, and the backup takes them.
	r.dir = backup.Dir(dir + ".new")
	r.must(os.Rename(dir, string(r.dir)))
	r.must(os.Rename(dir+".lost", dir))
	if report := r.runBackup(); report.First != 0 || r.auditedSize() != report.Entries {
		t.Errorf("the backup reports %+v, want all entries", report)
	}
	r.wantContents(0, 1)
}

// truncatingSource is a node that sends each snapshot without its end.
type truncatingSource struct{ backup.Source }

func (s truncatingSource) SnapshotPart(ctx context.Context, size, offset int64, token string) ([]byte, error) {
	if offset > 0 {
		return nil, errConnectionLost
	}
	part, err := s.Source.SnapshotPart(ctx, size, offset, token)
	return part[:max(0, len(part)-1)], err
}

// wantBaseKept gives a run two reasons to look at the base snapshot, and a node that cannot send another one.
func (r *backupRig) wantBaseKept(first int64) {
	r.t.Helper()
	base := check.Must(filepath.Glob(r.path("base/*")))[0]
	cfg := r.config()
	cfg.Source = truncatingSource{r}
	cfg.All = true
	cfg.AllowPartial = true

	for name, damage := range map[string]func() error{
		"a stray file":  func() error { return os.WriteFile(r.path("base/1.snapshot"), nil, 0o600) },
		"no checkpoint": func() error { return os.Remove(r.path("checkpoint")) },
	} {
		r.must(damage())
		_, runErr := backup.Run(r.t.Context(), cfg)
		if _, err := os.Stat(base); err != nil || runErr != nil {
			r.t.Fatalf("with %s, the run gives %v, and the base snapshot %v; want it to stay", name, runErr, err)
		}
		r.wantContents(first, 0)
	}
}

// wantStartRepaired damages each kind of file that only a backup from a snapshot has.
func (r *backupRig) wantStartRepaired(first int64) {
	r.t.Helper()
	base, err := filepath.Glob(r.path("base/*"))
	if err != nil || len(base) != 1 {
		r.t.Fatalf("the backup has the base snapshots %v, %v; want one", base, err)
	}

	for _, path := range []string{r.path("tile/0/000"), r.path("start.json"), base[0]} {
		r.must(os.Truncate(path, 10))
		contents, err := r.dir.Check(r.t.Context(), func(int64, int64) {})
		if err == nil {
			err = contents.Err()
		}
		if !errors.Is(err, audit.ErrInvalid) && !errors.Is(err, backup.ErrDamaged) {
			r.t.Errorf("check the backup with a short %s: %v, want a fault", path, err)
		}

		all := r.config()
		all.All = true
		_, err = backup.Run(r.t.Context(), all)
		r.must(err)
		r.wantContents(first, 0)
	}
}
