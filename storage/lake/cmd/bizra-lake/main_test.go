package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/storage/lake/cmd/bizra-lake/internal/root"
	"github.com/bizra/bizra/test/kit/testregion"
)

// writeBackup writes a backup of four entries, and its federation document.
func writeBackup(t *testing.T, dir string) {
	r := testregion.New(t, fsmtest.NewSeeded(dir, 1, 1), "a")
	r.Session("ada", "work")
	d := r.Document()
	files := map[string][]byte{
		"checkpoint":      r.Certify(r.Seal()),
		"federation.json": d.Canonical(),
		fmt.Sprintf("documents/%x.json", d.Digest()): d.Canonical(),
	}

	for _, level := range []int{-1, 0} {
		tile := tlog.Tile{H: torchwood.TileHeight, L: level, W: 4}
		data, _ := r.View().Ledger().Tile(tile)
		if level < 0 {
			data = backup.Compress(data)
		}
		files[torchwood.TilePath(tile)] = data
	}

	for name, data := range files {
		os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700)
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestCommands(t *testing.T) {
	t.Chdir(t.TempDir())
	writeBackup(t, "ours")
	writeBackup(t, "other")
	for _, c := range []struct {
		args string
		code int
		says string
	}{
		{"verify lake --federation ours/federation.json", 1, "has no table"},
		{"export lake --backup ours --federation other/federation.json", 3, "not valid under your federation document"},
		{"export lake --backup ours", 0, "4 entries (4 new)"},
		{"export lake --backup ours", 0, "NOT VERIFIED"},
		{"export lake --backup ours --federation ours/federation.json", 0, "FROM iceberg_scan("},
		{"export lake --backup other", 3, "export to a new lake"},
		{"export lake --backup other --every 1m", 3, "export to a new lake"},
		{"verify lake --federation ours/federation.json", 0, "complete only up to its certificate"},
		{"verify lake --federation ours/federation.json --backup ours --table a", 0, "0 entries behind"},
		{"verify lake --federation ours/federation.json --table b", 1, "has no table"},
		{"verify lake --federation other/federation.json", 3, "version 1 in the history differs from the trusted document"},
		{"verify lake", 2, "--federation is missing"},
		{"export lake --federation=", 2, "--federation is missing or empty"},
		{"export", 2, "specify exactly one lake"},
		{"exprot lake", 2, "unknown command"},
		{"export lake --nod x", 2, "unknown flag"},
		{"export lake --node http://x --backup ours", 2, "backup"},
		{"export lake --option secret", 2, "KEY=VALUE"},
		{"export lake --metrics 127.0.0.1:0", 2, "is required with --metrics"},
		{"export lake --every 999ms", 2, "at least 1s"},
	} {
		var out strings.Builder
		if code := root.Run(t.Context(), version, strings.Fields(c.args), &out, &out); code != c.code || !strings.Contains(out.String(), c.says) {
			t.Errorf("bizra-lake %s: exit code %d, output:\n%swant %d and %q", c.args, code, &out, c.code, c.says)
		}
	}
}
