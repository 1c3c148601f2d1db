package settings

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/test/kit/check"
)

func TestOpen_ExplainsDamagedFiles(t *testing.T) {
	for _, c := range []struct{ file, text, want string }{
		{FileConfig, "{} {}", "unexpected data after the JSON object: fix the file"},
		{FileConfig, strings.Repeat(" ", homefile.BytesMax+1), "exceeds the limit"},
		{FileSecret, strings.Repeat("z", 2*secretBytes), "is corrupt"},
	} {
		home := newUnsignedHome(t)
		check.NoError(t, os.WriteFile(home.Path(c.file), []byte(c.text), homefile.FileMode))
		_, err := Open(home.Dir)
		wantError(t, err, c.want)
	}
}

func TestOpen_ReportsFileInPlaceOfKeys(t *testing.T) {
	dir := t.TempDir()
	check.NoError(t, os.WriteFile(filepath.Join(dir, DirKeys), nil, homefile.FileMode))
	_, err := Open(dir)
	wantError(t, err, "failed to create the bizra home directory")
	if !homefile.IsMissing(filepath.Join(dir, FileConfig)) {
		t.Error("an incomplete home has a configuration")
	}
}

func TestConfigure_KeepsSettingsAfterError(t *testing.T) {
	observe := func(c *Config) { c.Mode = Observe }
	for _, file := range []string{FileConfig, FileSecret} {
		home := newUnsignedHome(t)
		before := home.Settings
		wantError(t, home.Configure(func(c *Config) { c.Person = "\xff" }), "invalid person")

		blockPath(t, home.Path(file))
		wantError(t, home.Configure(observe), file)
		if home.Settings != before {
			t.Errorf("without %s, the configuration changed to %+v", file, home.Config)
		}
	}
}

func TestRepair_KeepsDamagedFileThatCannotBeMoved(t *testing.T) {
	home := newUnsignedHome(t)
	path := home.Path(FileSecret)
	check.NoError(t, os.Truncate(path, 9))
	blockPath(t, path+".damaged")

	_, err := Repair(home.Dir)
	wantError(t, err, "failed to move a corrupt file aside")
	if text, err := os.ReadFile(path); len(text) != 9 {
		t.Errorf("the secret has %d bytes (%v), want the 9 that were left", len(text), err)
	}
}
