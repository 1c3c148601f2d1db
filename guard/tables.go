package guard

import (
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"sync"

	"github.com/bizra/bizra/guard/secret"
)

// tables has the files whose rows and patterns decide what the guard finds.
//
//go:embed tools.go agents/agents.go internal/*/words.txt internal/programs/table/*.txt
//go:embed internal/programs/table.go paths/agents.go paths/own.go paths/table.go
//go:embed secret/bytes.go secret/encoded.go secret/find.go secret/gitleaks.go secret/loose.go secret/mask.go
//go:embed secret/password.go secret/personal.go secret/privatekey.go secret/secret.go secret/view.go
var tables embed.FS

// TablesDigest returns 12 hexadecimal digits that change with any edit to the guard's tables or secret patterns.
func TablesDigest() string { return tablesDigest() }

var tablesDigest = sync.OnceValue(func() string { return digestTables(secret.GitleaksRules()) })

func digestTables(gitleaksRules string) string {
	sum := sha256.New()
	fmt.Fprintf(sum, "gitleaks %d\n%s", len(gitleaksRules), gitleaksRules)

	// The files are embedded, so reading fails only for a directory, which adds just its name.
	_ = fs.WalkDir(tables, ".", func(path string, _ fs.DirEntry, _ error) error {
		text, _ := tables.ReadFile(path)
		fmt.Fprintf(sum, "%s %d\n%s", path, len(text), text)
		return nil
	})
	return fmt.Sprintf("%.6x", sum.Sum(nil))
}
