package guard

import (
	"io/fs"
	"os"
	"path"
	"strings"
	"testing"

	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/test/kit/check"
)

func TestTablesDigest_CoversEveryTableAndPattern(t *testing.T) {
	found := 0
	check.NoError(t, fs.WalkDir(os.DirFS("."), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.Contains(name, "testdata/") {
			return err
		}

		isTable := path.Ext(name) == ".txt" || path.Base(name) == "table.go"
		hasPatterns := path.Dir(name) == "secret" && path.Ext(name) == ".go" && !strings.HasSuffix(name, "_test.go")
		if !isTable && !hasPatterns {
			return nil
		}

		found++
		if _, err := tables.ReadFile(name); err != nil {
			t.Errorf("an edit to %s would not change the guard's version: embed it in tables.go", name)
		}
		return nil
	}))

	if found < 10 {
		t.Errorf("found only %d files", found)
	}
}

func TestTablesDigest_CoversRulesOfGitleaks(t *testing.T) {
	rules := secret.GitleaksRules()
	if TablesDigest() != digestTables(rules) || TablesDigest() == digestTables(rules+"\n") {
		t.Error("an upgrade of gitleaks would not change the guard's version")
	}
}
