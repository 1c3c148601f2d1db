package retention

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAside_VisitsThreeLatestStoresOfRegion(t *testing.T) {
	rig := newAsideRig(t, All)
	for _, region := range []string{"a", "a", "b", "a", "a-b", "a", "b"} {
		rig.setAside(region, nil)
		rig.now = rig.now.Add(time.Second)
	}

	for region, want := range map[string][]string{"a": {"5", "3", "1"}, "b": {"6", "2"}, "c": nil} {
		var visited []string
		var failures []error
		err := rig.pruner.Aside.VisitLatest(t.Context(), region, func(dir string) error {
			name, err := os.ReadFile(filepath.Join(dir, "name"))
			check.NoError(t, err)
			visited = append(visited, string(name))

			failure := fmt.Errorf("store %s is damaged", name)
			failures = append(failures, failure)
			return failure
		})

		if !slices.Equal(visited, want) {
			t.Errorf("region %s: visited the stores %v, want %v", region, visited, want)
		}
		for _, failure := range failures {
			if !errors.Is(err, failure) {
				t.Errorf("region %s: got %v, want it to include %q", region, err, failure)
			}
		}
	}
}

func TestAside_PurgeDeletesStoresOfOneRegion(t *testing.T) {
	rig := newAsideRig(t, All)
	for _, region := range []string{"a", "a-b", "a"} {
		rig.setAside(region, nil)
	}
	want := wire.SetAside{Region: "a", Stores: 2, Bytes: rig.pruner.Aside.Bytes("a")}

	// A crash has interrupted an earlier deletion.
	check.NoError(t, os.MkdirAll(filepath.Join(rig.dir, "aside", deletingName, "half"), 0o700))

	got, err := rig.pruner.Aside.Purge(t.Context(), "a")
	if err != nil || got != want || got.Bytes == 0 || rig.pruner.Aside.Bytes("a") != 0 {
		t.Errorf("Purge returns %+v and %v, want %+v", got, err, want)
	}
	rig.runAndExpectStores("after the purge", 0, 1)
}

func TestAside_KeepsStoreIfDirectoryIsUnusable(t *testing.T) {
	dir, storeDir := filepath.Join(t.TempDir(), "aside"), t.TempDir()
	aside := check.Must(OpenAside(dir, os.RemoveAll, slog.New(slog.DiscardHandler)))
	check.NoError(t, os.WriteFile(dir, nil, 0o600))

	check.ErrorIs(t, aside.Add("a", storeDir, time.Now()), syscall.ENOTDIR)
	check.NoError(t, os.Remove(dir), aside.Add("a", storeDir, time.Now()))
	check.ErrorIs(t, aside.Add("a", storeDir, time.Now()), os.ErrNotExist)
}

func TestAside_PurgeReportsFailedDeletionAndResumes(t *testing.T) {
	errDisk := errors.New("the disk is failing")
	dir := t.TempDir()
	aside := check.Must(OpenAside(dir, func(string) error { return errDisk }, slog.New(slog.DiscardHandler)))
	check.NoError(t, aside.Add("a", t.TempDir(), time.Now()))

	for range 2 {
		deleted, err := aside.Purge(t.Context(), "a")
		if !errors.Is(err, errDisk) || deleted.Stores != 0 {
			t.Errorf("Purge returns %+v and %v, want nothing and the disk's error", deleted, err)
		}
	}

	aside.removeStore = os.RemoveAll
	_, err := aside.Purge(t.Context(), "a")
	if left := check.Must(os.ReadDir(dir)); err != nil || len(left) > 0 {
		t.Errorf("Purge returns %v and leaves %v, want an empty directory", err, left)
	}
}
