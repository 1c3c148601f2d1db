package store

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
	"modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/bizra/bizra/internal/durable"
)

// Each column with the name of a type has that type as JSON, with a checksum; see [addChecksum]. A file must have these
// statements byte for byte; see [Tx.checkSchema].
const schema = `
CREATE TABLE log (position INTEGER PRIMARY KEY, line TEXT NOT NULL); -- position counts the bytes of all lines so far
CREATE TABLE pending (record TEXT NOT NULL, session TEXT NOT NULL, key TEXT NOT NULL, call TEXT NOT NULL,
	offered TEXT, UNIQUE (key, record));
CREATE INDEX pending_offered ON pending (offered) WHERE offered NOTNULL;
CREATE TABLE responses (key TEXT NOT NULL UNIQUE, record TEXT NOT NULL, summary TEXT NOT NULL);
CREATE TABLE earlier (session TEXT NOT NULL, record TEXT NOT NULL, key TEXT NOT NULL, tool TEXT NOT NULL,
	millis INTEGER NOT NULL, args TEXT NOT NULL, result TEXT NOT NULL, UNIQUE (record, session));
CREATE INDEX earlier_session ON earlier (session);
CREATE TABLE origins (conversation TEXT NOT NULL, part INTEGER NOT NULL, data BLOB, UNIQUE (conversation, part));
CREATE TABLE conversations (name TEXT PRIMARY KEY, millis INTEGER NOT NULL, bytes INTEGER NOT NULL);
CREATE INDEX conversations_millis ON conversations (millis);
CREATE TABLE turns (session TEXT PRIMARY KEY, turn TEXT NOT NULL);
CREATE TABLE outbox (seq INTEGER PRIMARY KEY AUTOINCREMENT, agent TEXT NOT NULL, session TEXT NOT NULL,
	item TEXT NOT NULL, steps TEXT NOT NULL);
CREATE INDEX outbox_agent ON outbox (agent, session);
CREATE TABLE chains (session TEXT PRIMARY KEY, chain TEXT NOT NULL);
CREATE TABLE pauses (agent TEXT PRIMARY KEY, pause TEXT NOT NULL);
CREATE TABLE state (name TEXT PRIMARY KEY, value TEXT NOT NULL);
INSERT INTO state VALUES ('origin', hex(randomblob(8)));
PRAGMA user_version = 1;`

const (
	schemaVersion = 1
	suffixWAL     = "-wal"
	suffixShared  = "-shm" // the index of the write-ahead log, as shared memory
	suffixJournal = "-journal"

	// A commit writes each page that it touches in full, and most rows are far smaller than the default of 4 KiB.
	pageBytes       = 1024
	checkpointPages = "4000" // of the write-ahead log; as many bytes as with SQLite's defaults

	busyMillis      = "5000" // how long a statement waits for the locks of SQLite
	busyAgainMillis = "100"  // the same after such a wait has failed, until the next commit

	options = "mode=rw&_pragma=busy_timeout(" + busyMillis + ")&_pragma=secure_delete(1)&_pragma=temp_store(MEMORY)"
)

// conn is a connection to SQLite. A store needs exactly one, so it does without the pool and the goroutine of
// database/sql. Like an [os.File], a conn that nobody closes is closed when it becomes unreachable.
type conn struct {
	*handle
	cleanup runtime.Cleanup

	checkedSchema     int64 // SQLite's schema_version at the last successful [Tx.checkSchema], or 0
	usesWAL           bool
	file, wal, shared fs.FileInfo // as they were when it was opened; wal and shared may be nil
}

type handle struct {
	driver     driver.Conn
	statements map[string]statement // by their text
}

type statement interface {
	driver.Stmt
	driver.StmtExecContext
	driver.StmtQueryContext
}

func open(path, moreOptions string) (*conn, error) {
	opened, err := new(sqlite.Driver).Open("file:" + url.PathEscape(path) + "?" + options + moreOptions)
	if err != nil {
		return nil, err
	}

	c := &conn{handle: &handle{driver: opened, statements: map[string]statement{}}}
	c.cleanup = runtime.AddCleanup(c, (*handle).release, c.handle)
	return c, nil
}

func (c *conn) close() {
	c.cleanup.Stop()
	c.release()
}

// release ignores errors, because no commit depends on it.
func (h *handle) release() {
	for _, prepared := range h.statements {
		_ = prepared.Close()
	}
	_ = h.driver.Close()
}

func (c *conn) prepare(query string) (statement, error) {
	if known := c.statements[query]; known != nil {
		return known, nil
	}

	plain, err := c.driver.Prepare(query)
	if err != nil {
		return nil, err
	}
	prepared, ok := plain.(statement)
	if !ok {
		return nil, fmt.Errorf("driver statement %T: %w", plain, errors.ErrUnsupported)
	}

	c.statements[query] = prepared
	return prepared, nil
}

// exec cannot be interrupted, because that would cost the connection. All statements are short.
func (c *conn) exec(query string, args ...any) error {
	prepared, err := c.prepare(query)
	if err == nil {
		_, err = prepared.ExecContext(context.Background(), toNamedValues(args))
	}
	return err
}

func (c *conn) query(query string, args ...any) (driver.Rows, error) {
	prepared, err := c.prepare(query)
	if err != nil {
		return nil, err
	}
	return prepared.QueryContext(context.Background(), toNamedValues(args))
}

func toNamedValues(args []any) []driver.NamedValue {
	values := make([]driver.NamedValue, len(args))
	for i, arg := range args {
		values[i] = driver.NamedValue{Ordinal: i + 1, Value: arg}
	}
	return values
}

// isCurrent reports whether the connection's files still have their names. A deleted file would take records silently.
// With a deleted index, this process and the next would overwrite each other's commits.
func (c *conn) isCurrent(path string) bool {
	isAt := func(opened fs.FileInfo, name string) bool {
		now, err := os.Lstat(name)
		return err == nil && os.SameFile(opened, now)
	}
	if !c.usesWAL {
		return isAt(c.file, path)
	}
	return isAt(c.file, path) && isAt(c.wal, path+suffixWAL) && isAt(c.shared, path+suffixShared)
}

func (s *Store) disconnect() {
	if s.conn != nil {
		s.conn.close()
		s.conn = nil
	}
}

// connect makes s.conn a connection to the present file. The error matches [fs.ErrNotExist] if there is none.
func (s *Store) connect() error {
	path := s.path()

	// SQLite would open a named pipe, and block until the agent CLI goes on without a response.
	if journal, err := os.Lstat(path + suffixJournal); err == nil && !journal.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file: delete it", File+suffixJournal)
	}

	if s.conn != nil && s.conn.isCurrent(path) {
		return nil
	}
	s.disconnect()

	file, err := os.Lstat(path)
	if err != nil {
		return err
	}
	if !file.Mode().IsRegular() {
		return fmt.Errorf("%w (not a regular file)", ErrDamaged)
	}

	opened, err := open(path, "")
	if err != nil {
		return err
	}

	// A program that has kept its lock through one whole wait will probably keep it through the next.
	if s.isLockedOut.Load() {
		_ = opened.exec("PRAGMA busy_timeout = " + busyAgainMillis) // after an error, the wait is only longer
	}
	if err := opened.configure(isShared(s.dir)); err != nil {
		opened.close()
		return err
	}

	opened.file = file
	opened.wal, _ = os.Lstat(path + suffixWAL) // without it, the next transaction connects again
	opened.shared, _ = os.Lstat(path + suffixShared)
	s.conn = opened
	return nil
}

// configure checks the version of the tables, and chooses how commits reach the disk.
func (c *conn) configure(isSharedDir bool) error {
	tx := &Tx{conn: c}
	version := tx.queryRow("PRAGMA user_version").number(0)
	if tx.err == nil && version != schemaVersion {
		return fmt.Errorf("%w (schema version is %d, expected %d)", ErrDamaged, version, schemaVersion)
	}

	// A write-ahead log needs memory that all processes share, and two machines have none. The mode is stored in the
	// file, so it also applies to the machine for which the directory is local.
	if isSharedDir {
		tx.exec("PRAGMA journal_mode = DELETE")
	}

	c.usesWAL = tx.queryRow("PRAGMA journal_mode").text(0) == "wal"
	if c.usesWAL {
		tx.exec("PRAGMA synchronous = NORMAL") // see [Store.sync]
		tx.exec("PRAGMA wal_autocheckpoint = " + checkpointPages)
	} else {
		tx.exec("PRAGMA synchronous = EXTRA")
	}
	return tx.err
}

// checkSchema fails the transaction if another program has changed the tables. A trigger could drop records silently.
// Like a view, it could also run until the agent CLI goes on without a response.
func (tx *Tx) checkSchema() {
	// A connection reads the tables' definitions again only if this number changes.
	version := tx.queryRow("PRAGMA schema_version").number(0)
	if version != 0 && version == tx.conn.checkedSchema {
		return
	}

	found := 0
	allKnown := true
	for r := range tx.queryRows("SELECT sql FROM sqlite_schema WHERE sql NOT GLOB 'CREATE TABLE sqlite_*'") {
		found++
		allKnown = allKnown && strings.Contains(schema, "\n"+r.text(0)+";")
	}

	unchanged := allKnown && found == strings.Count(schema, "\nCREATE ")
	if tx.err == nil && !unchanged {
		tx.err = fmt.Errorf("%w (the database tables were modified)", ErrDamaged)
	}
	if tx.err == nil {
		tx.conn.checkedSchema = version
	}
}

// connectToRead makes a connection for one reading, after [Store.connect] has failed. It needs no room on the disk.
func (s *Store) connectToRead(failure error) (err error) {
	switch {
	case errors.Is(failure, fs.ErrNotExist):
		s.conn, err = open(":memory:", "")
		if err != nil {
			return err
		}
		return s.conn.exec(schema)

	case codeOf(failure) == sqlite3.SQLITE_IOERR || codeOf(failure) == sqlite3.SQLITE_FULL:
		// The first connection creates a file for the shared memory, unless it locks all others out.
		s.conn, err = open(s.path(), "&_pragma=locking_mode(EXCLUSIVE)")
		return err
	}
	return failure
}

// create creates the file, or finishes an interrupted [Repair]. The file gets its name only when it is complete, so
// that readers need no lock. The caller must hold [FileLock].
func (s *Store) create() error {
	recovered := filepath.Join(s.dir, fileRecovered)
	if _, err := os.Lstat(recovered); err == nil {
		return s.install(recovered)
	}

	file, err := os.CreateTemp(s.dir, durable.TemporaryPrefix)
	if err != nil {
		return err
	}
	temporary := file.Name()
	_ = file.Close()
	defer func() { _ = os.Remove(temporary) }()

	if err := writeSchema(temporary, isShared(s.dir)); err != nil {
		return err
	}
	return s.install(temporary)
}

// install makes a complete file the store, which must not exist.
func (s *Store) install(complete string) error {
	// SQLite would apply the journals of a deleted store to the new one.
	for _, suffix := range []string{suffixWAL, suffixShared, suffixJournal} {
		if err := durable.RemoveIfExists(s.path() + suffix); err != nil {
			return err
		}
	}

	if err := os.Rename(complete, s.path()); err != nil {
		return err
	}
	return durable.SyncDirs(s.dir)
}

func writeSchema(path string, isSharedDir bool) error {
	fresh, err := open(path, "&_pragma=synchronous(OFF)&_pragma=page_size("+strconv.Itoa(pageBytes)+")")
	if err != nil {
		return err
	}

	err = fresh.exec("BEGIN;" + schema + "COMMIT")
	if err == nil && !isSharedDir {
		err = fresh.exec("PRAGMA journal_mode = WAL")
	}
	fresh.close()
	if err != nil {
		return err
	}
	return syncFile(path)
}

// codeOf returns SQLite's primary result code in an error, or 0.
func codeOf(err error) int {
	const primaryBits = 0xff
	if failure, ok := errors.AsType[*sqlite.Error](err); ok {
		return failure.Code() & primaryBits
	}
	return 0
}

// classifyError turns an error of SQLite into one that callers can test for. It notes if another program has locked the
// file.
func (s *Store) classifyError(err error) error {
	switch code := codeOf(err); {
	// Every statement is valid for the schema, so a general error means that the header or the schema is damaged.
	case code == sqlite3.SQLITE_CORRUPT || code == sqlite3.SQLITE_NOTADB || code == sqlite3.SQLITE_ERROR:
		err = fmt.Errorf("%w (%w)", ErrDamaged, err)
	case code == sqlite3.SQLITE_FULL, code == sqlite3.SQLITE_IOERR && hasNoRoom(s.dir):
		err = syscall.ENOSPC
	case code == sqlite3.SQLITE_BUSY:
		s.isLockedOut.Store(true)
		err = errors.New("another program has locked the file: close that program")
	}
	return fmt.Errorf("%s: %w", s.path(), err)
}

// hasNoRoom reports whether the disk of a directory is full. For some files, SQLite reports that only as an I/O error.
func hasNoRoom(dir string) bool {
	const blocksMin = 16
	var disk unix.Statfs_t
	return unix.Statfs(dir, &disk) == nil && disk.Bavail < blocksMin
}
