// Package sqlindex opens, checks, versions and discards the SQLite file of an index.
//
// Every page has a checksum, so a statement that reads a damaged page fails, and [Unusable] reports true for its error.
// The owner then calls [Remove] and rebuilds the index, or [SetAside] and [Salvage] if some rows have no other source.
// Only the user can read an index's files. The package does not manage connections or transactions.
package sqlindex

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"modernc.org/sqlite" // also the driver
	sqlite3 "modernc.org/sqlite/lib"
)

// ErrOtherVersion indicates a file whose version is unknown or unreadable.
var ErrOtherVersion = errors.New("the file is damaged, or from another release")

var errInconsistent = errors.New("the integrity check failed")

// Create creates the file of an index if it is missing, and returns its identity. Connections never do, because
// SQLite would give it a wider mode. SQLite's other files get the mode of this one.
func Create(path string) (fs.FileInfo, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600) //nolint:gosec // the caller names the file
	if err != nil {
		return nil, err
	}

	info, err := file.Stat()
	if err == nil && info.Size() == 0 {
		_ = os.Remove(path + suffixSums) // of a file that somebody has deleted
	}
	return info, errors.Join(err, file.Close())
}

// IsMissing reports whether the file of an index or its checksums are missing.
func IsMissing(path string) bool {
	_, fileErr := os.Stat(path)
	_, sumsErr := os.Stat(path + suffixSums)
	return errors.Is(errors.Join(fileErr, sumsErr), fs.ErrNotExist)
}

// Open returns the database in a file, without connecting to it. Each connection uses a write-ahead log, does not sync
// every commit, and applies the pragmas, such as "secure_delete(1)".
func Open(path string, pragmas ...string) (*sql.DB, error) {
	connector, err := NewConnector(path, pragmas...)
	if err != nil {
		return nil, err
	}
	return sql.OpenDB(connector), nil
}

// NewConnector returns what makes the connections of [Open].
func NewConnector(path string, pragmas ...string) (driver.Connector, error) {
	if err := registerVFS(); err != nil {
		return nil, err
	}

	settings := []string{"mode=rw&vfs=" + vfsName, "journal_mode(WAL)", "synchronous(NORMAL)"}
	return newConnector(path, append(settings, pragmas...))
}

// OpenUnchecked is [Open] for reading a file without its checksums, to find out whether an earlier release wrote it.
func OpenUnchecked(path string, pragmas ...string) (*sql.DB, error) {
	connector, err := newConnector(path, append([]string{"mode=ro"}, pragmas...))
	if err != nil {
		return nil, err
	}
	return sql.OpenDB(connector), nil
}

func newConnector(path string, settings []string) (driver.Connector, error) {
	// SQLite cannot resolve a working directory from another mount namespace, as after `nsenter --wd`. Go uses $PWD.
	// filepath.Abs would remove "..", which is wrong after a symbolic link.
	if !filepath.IsAbs(path) {
		dir, err := os.Getwd()
		if err != nil {
			return nil, fmt.Errorf("resolve %s: %w", path, err)
		}
		path = dir + string(filepath.Separator) + path
	}
	return sqlite.NewConnector("file:" + url.PathEscape(path) + "?" + strings.Join(settings, "&_pragma="))
}

// Conn is a [*sql.Conn], or a [*sql.DB] with a single connection.
type Conn interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// EnsureSchema atomically creates the schema in an empty database, and records its version. If the database has
// another version, [Unusable] is true for the error. After any error, the caller must roll back or disconnect.
func EnsureSchema(ctx context.Context, conn Conn, schema string, version int) error {
	var found, tables int
	const query = `SELECT (SELECT * FROM pragma_user_version), (SELECT count(*) FROM sqlite_schema)`
	if err := conn.QueryRowContext(ctx, query).Scan(&found, &tables); err != nil {
		return err
	}

	if tables > 0 {
		if found != version {
			return ErrOtherVersion
		}
		return nil
	}

	// Unlike BEGIN, a savepoint also works within a transaction of the caller.
	const create = "SAVEPOINT new_index; %s\nPRAGMA user_version = %d; RELEASE new_index"
	_, err := conn.ExecContext(ctx, fmt.Sprintf(create, schema, version))
	return err
}

// CheckIntegrity reads every page of an index on a connection of its own, and compares the tables with their indexes.
// If it finds damage, [Unusable] is true for the error.
func CheckIntegrity(ctx context.Context, path string, pragmas ...string) error {
	db, err := Open(path, pragmas...)
	if err != nil {
		return err
	}
	defer db.Close()

	var verdict string
	if err := db.QueryRowContext(ctx, `PRAGMA integrity_check(1)`).Scan(&verdict); err != nil || verdict == "ok" {
		return err
	}
	return fmt.Errorf("%w: %s", errInconsistent, verdict)
}

// Unusable reports whether an error shows that the file is corrupt, is no database, or has another version.
func Unusable(err error) bool {
	if failure, ok := errors.AsType[*sqlite.Error](err); ok {
		primary := failure.Code() & 0xff
		if primary == sqlite3.SQLITE_CORRUPT || primary == sqlite3.SQLITE_NOTADB {
			return true
		}
	}
	return errors.Is(err, ErrOtherVersion) || errors.Is(err, errInconsistent)
}

// Remove deletes the files of an index. It ignores errors, because opening the index shows what is left.
func Remove(path string) {
	// The database goes last, so that a crash leaves no orphaned log with old pages.
	for _, suffix := range []string{suffixLog, suffixLog + suffixSums, suffixShared, suffixSums, ""} {
		_ = os.Remove(path + suffix)
	}
}
