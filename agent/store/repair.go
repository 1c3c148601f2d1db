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

// fileRecovered is the complete new store during a [Repair]. If a crash leaves no [File], it takes that name.
const fileRecovered = damagedPrefix + "recovered"

// Repair replaces the store of a home if it is damaged. The new store has all rows that can still be read, and the old
// one is kept under another name. It returns a sentence about the damage, or "".
func Repair(dir string) (loss string, err error) {
	s := New(dir)
	if _, err := os.Lstat(filepath.Join(dir, fileRecovered)); err == nil {
		_ = s.Update(context.Background(), func(*Tx) error { return nil }) // the check below reports any error
	}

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

	recovered := filepath.Join(s.dir, fileRecovered)
	if err := os.Rename(fresh.path(), recovered); err != nil {
		return 0, err
	}
	if err := durable.SyncDirs(s.dir); err != nil {
		return 0, err
	}
	s.Reached("recovered")

	if err := os.Rename(s.path(), kept); err != nil {
		return 0, err
	}
	s.Reached("set-aside")

	_ = os.Rename(s.path()+suffixWAL, kept+suffixWAL) // there may be none
	return items, s.install(recovered)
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
	if err := tx.copyOutboxByPages(path); err != nil {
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
			if isWorthCopying(table, r) {
				tx.copyRow(table, r)
			}
		}
	}
	return nil
}

// isWorthCopying reports whether the new store needs a row that SQLite has read from the damaged file.
func isWorthCopying(table string, r row) bool {
	switch table {
	case "turns":
		return r.decode(1, &Turn{})
	case "outbox":
		// A damaged item gets a stand-in. An intact one is copied already, or is an old copy that a damaged page lists.
		_, isIntact := decodeItemRow(r)
		return !isIntact
	}
	return true
}

// copyOutboxByPages copies the intact items and chains, which SQLite may be unable to reach. Without its chain, an item
// whose receipt was lost would be signed again, and be recorded twice.
func (tx *Tx) copyOutboxByPages(path string) error {
	const itemColumns, chainColumns = 5, 2

	// Damage to a row's number can give two items the same one.
	copied := map[[3]string]bool{}
	var displaced []row

	err := sqlitefile.File{Path: path, PageBytes: pageBytes}.VisitRows(func(stored sqlitefile.Row) error {
		var r row
		for _, column := range stored.Columns {
			r = append(r, string(column))
		}

		if len(r) == chainColumns && strings.HasPrefix(string(r.intactJSON(1)), `{"tip":`) {
			tx.copyRow("chains", r)
		}
		if len(r) != itemColumns {
			return nil
		}

		item, isIntact := decodeItemRow(r)
		key := [3]string{fmt.Sprint(stored.ID), r.text(3), r.text(4)}
		if !isIntact || copied[key] {
			return nil
		}
		copied[key] = true

		if tx.queryRow("SELECT 1 FROM outbox WHERE seq = ?", stored.ID) != nil || stored.ID < 1 {
			displaced = append(displaced, row{nil, item.Agent, item.Session, r[3], r[4]})
		} else {
			tx.copyRow("outbox", row{stored.ID, item.Agent, item.Session, r[3], r[4]})
		}
		return nil
	})

	for _, r := range displaced {
		tx.copyRow("outbox", r)
	}
	return err
}

// decodeItemRow returns the item in a row of the outbox, without its step.
func decodeItemRow(r row) (item Item, isIntact bool) {
	isIntact = r.decode(3, &item) && item.Version == ItemVersion
	return item, isIntact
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
	if table == "sqlite_sequence" { // it has no key, and the copied items have added a row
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
