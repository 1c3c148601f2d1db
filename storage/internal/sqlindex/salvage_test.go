package sqlindex

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/internal/sqlitefile"
	"github.com/bizra/bizra/test/kit/check"
)

// writeTexts returns the path of a database with one row for each text.
func writeTexts(t testing.TB, texts ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "x.db")
	check.Must(Create(path))
	db := check.Must(Open(path))
	check.NoError(t, EnsureSchema(t.Context(), db, "CREATE TABLE t (number, text);", 1))
	for i, text := range texts {
		check.Must(db.ExecContext(t.Context(), "INSERT INTO t VALUES (?, ?)", i<<i, text))
	}
	check.NoError(t, db.Close())
	return path
}

func salvageTexts(t *testing.T, path string) (texts []string) {
	t.Helper()
	visit := func(row sqlitefile.Row) error {
		if len(row.Columns) == 2 {
			texts = append(texts, string(row.Columns[1]))
		}
		return nil
	}
	check.NoError(t, SetAside(path), Salvage(path, visit, func() error { return nil }))
	return texts
}

func TestSalvage_ReadsRowsOfEverySize(t *testing.T) {
	var want []string
	for size := 4040; size < 4070; size++ { // around the largest row without an overflow page
		want = append(want, strings.Repeat("a", size))
	}
	want = append(want, "", strings.Repeat("b", 8150), strings.Repeat("cde", 50_000))

	path := writeTexts(t, want...)
	got := salvageTexts(t, path)
	check.Equal(t, slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want)))
	check.Equal(t, len(check.Must(os.ReadDir(filepath.Dir(path)))), 0)
}

func TestSalvage_VisitsOldCopiesLastAndMarksThem(t *testing.T) {
	path := writeTexts(t, "first", "old copy", "gone", "last")
	db := check.Must(Open(path))
	check.Must(db.ExecContext(t.Context(), "DELETE FROM t WHERE text = 'gone'; DELETE FROM t WHERE text = 'old copy'"))
	check.NoError(t, db.Close())

	content := check.Must(os.ReadFile(path))
	content[strings.Index(string(content), "old copy")] = 'O'
	check.NoError(t, os.WriteFile(path, content, 0o600))

	var listed []string
	var hasOldCopy bool
	visit := func(row sqlitefile.Row) error {
		text := string(row.Columns[len(row.Columns)-1])
		if !row.IsUnlisted && !hasOldCopy {
			listed = append(listed, text)
		}
		hasOldCopy = hasOldCopy || text == "Old copy"
		return nil
	}
	check.NoError(t, SetAside(path), Salvage(path, visit, func() error { return nil }))
	check.Equal(t, listed, []string{"first", "last"})
	check.Equal(t, hasOldCopy, true)
}

func TestSalvage_KeepsFileUntilRowsAreStored(t *testing.T) {
	path := writeTexts(t, "only copy")
	check.NoError(t, SetAside(path))
	err := Salvage(path, func(sqlitefile.Row) error { return nil }, func() error { return os.ErrPermission })
	check.ErrorIs(t, err, os.ErrPermission)

	check.NoError(t, os.WriteFile(path, nil, 0o600))
	check.Equal(t, salvageTexts(t, path), []string{"only copy"})
}

func FuzzSalvage(f *testing.F) {
	f.Add(check.Must(os.ReadFile(writeTexts(f, "short", strings.Repeat("long", 1100)))), []byte{})
	f.Fuzz(func(t *testing.T, database, log []byte) {
		path := filepath.Join(t.TempDir(), "x.db")
		check.NoError(t, os.WriteFile(path, database, 0o600), os.WriteFile(path+suffixLog, log, 0o600))
		salvageTexts(t, path)
	})
}
