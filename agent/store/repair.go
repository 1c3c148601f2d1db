package store

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/sqlitefile"
)

// damagedPrefix begins the names of the files that [Repair] has set aside.
const damagedPrefix = File + ".damaged-"

// Repair replaces the store of a home if it is damaged. The new store has all rows that can still be read, and the old
// one is kept under another name. It returns a sentence about the damage, or "".
func Repair(dir string) (loss string, err error) {
	s := New(dir)
	var verdict string
	err = s.View(func(tx *Tx) {
		verdict = tx.queryRow("PRAGMA integrity_check(1)").text(0)
		tx.checkTurns()
	})
	s.Close()

	damaged := errors.Is(err, ErrDamaged) || (err == nil && verdict != "ok")
	if !damaged {
		return "", err
	}

	kept := filepath.Join(dir, damagedPrefix+NewID())
	items, err := s.replaceFile(kept)
	if err != nil {
		return "", fmt.Errorf("failed to replace the corrupt file %s: %w", s.path(), err)
	}
	return fmt.Sprintf("%s was corrupt. What could be read is recovered, including %s. The old file is %s, and may "+
		"have the only copy of other records. It contains commands and arguments, and erasure and retention do not "+
		"cover it.", s.path(), format.Count(items, "unsent record", "unsent records"), kept), nil
}

// replaceFile copies the readable rows to a new file, and renames the old one to kept. It returns the number of items.
func (s *Store) replaceFile(kept string) (items int, err error) {
	lock, err := durable.Lock(context.Background(), filepath.Join(s.dir, FileLock), durable.LockPoll)
	if err != nil {
		return 0, err
	}
	defer lock.Close()

	scratch, err := os.MkdirTemp(s.dir, durable.TemporaryPrefix)
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(scratch)

	fresh := New(scratch)
	err = fresh.Update(context.Background(), func(tx *Tx) error {
		err := tx.copyReadableRows(s.path())
		items = tx.CountItems()
		return err
	})
	if err == nil {
		err = fresh.checkpointWAL()
	}
	fresh.Close()
	if err != nil {
		return 0, err
	}

	_ = os.Rename(s.path()+suffixWAL, kept+suffixWAL) // there may be none
	_ = os.Remove(s.path() + suffixShared)
	_ = os.Remove(s.path() + suffixJournal)
	if err := os.Rename(s.path(), kept); err != nil {
		return 0, err
	}
	if err := os.Rename(fresh.path(), s.path()); err != nil {
		return 0, err
	}
	return items, durable.SyncDirs(s.dir)
}

// copyReadableRows fills a new store from a damaged file. SQLite reads nothing of a file whose tables were
// modified.
func (tx *Tx) copyReadableRows(path string) error {
	source, err := tx.openCopy(path)
	if source == nil {
		return err
	}
	defer source.close()

	// The items come first, so that the copy of sqlite_sequence covers their numbers.
	if err := (sqlitefile.File{Path: path, PageBytes: pageBytes}).VisitRows(tx.copyIfItem); err != nil {
		return err
	}

	old := &Tx{conn: source}
	if old.checkSchema(); old.err != nil {
		return nil // the file is kept
	}

	var tables []string
	for r := range tx.queryRows("SELECT name FROM sqlite_schema WHERE type = 'table'") {
		tables = append(tables, r.text(0))
	}

	for _, table := range tables {
		for _, r := range readRows(source, table) {
			tx.copyRow(table, r)
		}
	}
	return nil
}

// copyIfItem copies a row of any table if it is an intact item, which SQLite may be unable to reach.
func (tx *Tx) copyIfItem(stored sqlitefile.Row) error {
	const columns, itemColumn, stepColumn = 5, 3, 4
	if len(stored.Columns) != columns {
		return nil
	}

	texts := row{string(stored.Columns[itemColumn]), string(stored.Columns[stepColumn])}
	if item := (Item{}); texts.decode(0, &item) && item.Version == ItemVersion {
		tx.copyRow("outbox", row{stored.ID, item.Agent, item.Session, texts[0], texts[1]})
	}
	return nil
}

// readRows returns the rows of a table in order. A scan ends at a damaged page, so it then reads from the other end.
func readRows(source *conn, table string) []row {
	scan := func(order string) (rows []row, err error) {
		old := &Tx{conn: source}
		for r := range old.queryRows("SELECT * FROM " + table + " NOT INDEXED ORDER BY rowid " + order) {
			rows = append(rows, slices.Clone(r))
		}
		return rows, old.err
	}

	rows, err := scan("ASC")
	if err == nil {
		return rows
	}

	later, _ := scan("DESC")
	slices.Reverse(later)
	return append(rows, later...)
}

func (tx *Tx) copyRow(table string, r row) {
	switch table {
	case "turns":
		if !r.decode(1, &Turn{}) {
			return
		}
	case "sqlite_sequence": // it has no key, and the copied items have added a row
		tx.exec("DELETE FROM sqlite_sequence")
	}

	args := make([]any, len(r))
	for i, value := range r {
		args[i] = value
	}
	tx.exec("INSERT OR IGNORE INTO "+table+" VALUES (?"+strings.Repeat(", ?", len(r)-1)+")", args...)
}

// openCopy opens a copy of a damaged file with the header of this store, because SQLite reads nothing behind a damaged
// header. It returns nil if there is nothing to read.
func (tx *Tx) openCopy(path string) (*conn, error) {
	const headerBytes, pageCountOffset = 100, 28

	if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
		return nil, err
	}
	content, err := os.ReadFile(path) //nolint:gosec // of the home
	if err != nil || len(content) < headerBytes {
		return nil, err
	}

	header, err := os.ReadFile(filepath.Join(tx.dir, File))
	if err != nil {
		return nil, err
	}
	copy(content, header[:headerBytes])
	clear(content[pageCountOffset : pageCountOffset+4]) // SQLite then takes the file's size

	copied := filepath.Join(tx.dir, damagedPrefix)
	wal, _ := os.ReadFile(path + suffixWAL) //nolint:gosec // there may be none
	if err := os.WriteFile(copied+suffixWAL, wal, homefile.FileMode); err != nil {
		return nil, err
	}
	if err := os.WriteFile(copied, content, homefile.FileMode); err != nil {
		return nil, err
	}
	return open(copied, "")
}

// DamagedFiles returns the paths of the files that [Repair] has set aside in a home. Nothing deletes them, because they
// may have the only copy of some records.
func DamagedFiles(dir string) (paths []string, err error) {
	files, err := os.ReadDir(dir)
	for _, file := range files {
		if strings.HasPrefix(file.Name(), damagedPrefix) {
			paths = append(paths, filepath.Join(dir, file.Name()))
		}
	}
	return paths, err
}
