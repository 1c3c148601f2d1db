// Package callindex indexes tool calls for search by time, agent, effect, verdict or keyword, and ledger entries by
// agent, session, action and gate.
//
// The index is a SQLite database stored next to the ledger and is not authoritative. Every read is checked. If the file
// is missing or corrupted, it is rebuilt: [Index.Follow] reads the ledger, and package calllog reads the local agents'
// log. That log lacks older calls, so a rebuild keeps their intact rows. On a pruned ledger, the index starts at the
// first retained entry; see [Index.PruneBefore].
//
// The row of an entry is written once, as package calls derives it. Results and decisions are stored apart, and are
// joined with their calls in each search.
//
// The index never stores erasable text or its terms. It reads attachments at query time, so erasure does not need to
// modify its files (docs/design/reasons.md#the-call-index-stores-no-arguments).
package callindex

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"modernc.org/sqlite" // also the driver
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/internal/sqlindex"
)

const (
	formVersion   = 35                    // version of the tables; see migrate.go
	readersMax    = 2                     // concurrent searches; few, so that a voter has time for its work
	busyTimeout   = "busy_timeout(10000)" // milliseconds to wait for the file lock of another process
	searchTimeout = 5 * time.Second
	readerAge     = time.Minute // a connection is then opened again, in case the file was replaced
)

// writerSettings keep the pages of a large transaction in memory (16 MiB), and let several transactions share a
// checkpoint. With SQLite's defaults, the last page of each active session is written several times for each batch.
// A replaced row is overwritten, so that [Index.salvage] cannot take it for the current one.
const writerSettings = `PRAGMA cache_size = -16384; PRAGMA temp_store = MEMORY; PRAGMA wal_autocheckpoint = 8192;
	PRAGMA secure_delete = FAST`

// The tables. words is a full-text index. It has one token for each facet of a call.
// So for every combination of filters, SQLite can read the calls in order of time and stop at the end of the page.
//
// In a B-tree, a key that is a hash puts each new row on a page of its own, which the transaction must then write. So
// such keys go into full-text indexes, which write sorted segments and merge them later. The exception is progress.
const schema = `
CREATE TABLE calls (
	ran      INTEGER PRIMARY KEY, -- its time in milliseconds * 2048 + a counter
	number   INTEGER NOT NULL UNIQUE, -- the same, but greater than all earlier numbers
	-- agent_id and verdict are in call too; from there, counting would take ten times as long
	agent    TEXT NOT NULL,
	verdict  TEXT NOT NULL,
	call     BLOB NOT NULL,       -- a Row; see packer
	entry    INTEGER,             -- index in the ledger
	awaits   INTEGER,             -- key of its followup
	record   TEXT,                -- id in the log of the machine
	replicas TEXT,                -- who may repeat it; null unless it names a request, as below
	request  TEXT                 -- short id of a call that has asked, or has used its approval
);
CREATE INDEX calls_late ON calls (number) WHERE ` + isLate + `;
CREATE INDEX calls_entry ON calls (entry) WHERE entry IS NOT NULL;
CREATE INDEX calls_retry ON calls (awaits) WHERE awaits != entry;
CREATE INDEX calls_record ON calls (record) WHERE record IS NOT NULL;
CREATE INDEX calls_request ON calls (request) WHERE request IS NOT NULL;
CREATE TABLE followups (call INTEGER PRIMARY KEY, followup BLOB NOT NULL); -- the latest of each call, as JSON
-- No search needs the position of a word. The tokenizer splits only at spaces; see wordsOf.
CREATE VIRTUAL TABLE words USING fts5 (text, content='', contentless_delete=1, detail=none,
	tokenize="unicode61 categories 'L* N* M* P* S* C*'");
CREATE TABLE counts ( -- calls of five minutes
	slot INTEGER, agent TEXT, verdict TEXT, rule TEXT, labels TEXT, audit_rules TEXT, n INTEGER NOT NULL,
	PRIMARY KEY (slot, agent, verdict, rule, labels, audit_rules)
) WITHOUT ROWID;
CREATE TABLE scores ( -- sums over the calls of five minutes in which a score was measured
	slot INTEGER, name TEXT, n INTEGER NOT NULL, total REAL NOT NULL, PRIMARY KEY (slot, name)
) WITHOUT ROWID;
CREATE TABLE places (name TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID; -- how far each source was read
`

// Index is an index of calls. It is safe for concurrent use, and several processes may open the same file.
//
// If the file is deleted or damaged, the next transaction creates a new one. The sources are then read again from the
// beginning.
type Index struct {
	path   string // "" if the index is in memory
	db     *sql.DB
	packer packer

	reading  sync.RWMutex          // shared by searches, and held after writing while the file is opened
	builds   atomic.Int64          // counts how often the file was opened
	damage   atomic.Pointer[error] // what was found in the open file, or nil
	rebuilt  chan error            // the cause of a rebuild, for [Index.Maintain]
	checking atomic.Bool           // [Index.Check] reads the file

	writing  sync.Mutex // held during a transaction
	write    *sql.Conn
	prepared map[string]*sql.Stmt // prepared statements of write, by their text
	sums     sumsCache            // guarded by writing
	unsent   atomic.Bool          // the index lists calls to send to a receiver
	file     atomic.Pointer[fs.FileInfo]

	attachments atomic.Pointer[Attachments] // nil until [Index.UseAttachments]

	followed   atomic.Pointer[Ledger] // while [Index.Follow] runs
	entries    atomic.Int64           // number of ledger entries that [Index.Follow] has read
	generation atomic.Value           // see [Index.Generation]
	want       func()                 // closes wanted; may be called several times
	wanted     chan struct{}          // closed when somebody needs the index
	awaited    chan struct{}          // ends the pause of [Index.Follow], because a request waits

	offers offers
	missed int64 // entries that were pruned before [Index.Follow] read them; only its goroutine uses this

	mu      sync.Mutex
	changed chan struct{} // closed by the next change
}

// Open opens the index in a file. It migrates an older version, and rebuilds a file that is missing or damaged.
func Open(ctx context.Context, path string) (*Index, error) {
	connector, err := sqlindex.NewConnector(path, busyTimeout)
	if err != nil {
		return nil, err
	}
	return newIndex(ctx, path, sql.OpenDB(lockingConnector{connector, path}))
}

// OpenInMemory returns an empty index without a file.
func OpenInMemory(ctx context.Context) (*Index, error) {
	db, err := sql.Open("sqlite", "file:/"+rand.Text()+"?vfs=memdb&_pragma=temp_store(MEMORY)&_pragma="+busyTimeout)
	if err != nil {
		return nil, err
	}
	return newIndex(ctx, "", db)
}

func newIndex(ctx context.Context, path string, db *sql.DB) (*Index, error) {
	db.SetMaxOpenConns(readersMax + 1)
	db.SetConnMaxLifetime(readerAge)

	x := &Index{path: path, wanted: make(chan struct{}), awaited: make(chan struct{}, 1), changed: make(chan struct{})}
	x.db = db
	x.rebuilt = make(chan error, 1)
	x.packer = newPacker()
	x.offers.byIndex = map[int64]*entry.Entry{}
	x.want = sync.OnceFunc(func() { close(x.wanted) })

	x.writing.Lock()
	err := x.open(ctx)
	x.writing.Unlock()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open the call index %s: %w", path, err), x.Close())
	}
	return x, nil
}

// IsDiskError reports whether an error of the index comes from its disk, which is usually full then.
func IsDiskError(err error) bool {
	if failure, ok := errors.AsType[*sqlite.Error](err); ok {
		primary := failure.Code() & 0xff
		return primary == sqlite3.SQLITE_FULL || primary == sqlite3.SQLITE_IOERR
	}
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// createFile creates the file if it is missing, and remembers which one it is.
func (x *Index) createFile() error {
	if x.path == "" {
		return nil
	}

	info, err := sqlindex.Create(x.path)
	if err != nil {
		return err
	}

	x.file.Store(&info)
	return nil
}

// isFileReplaced reports whether the file has been replaced or deleted since it was opened.
func (x *Index) isFileReplaced() bool {
	if x.path == "" {
		return false
	}

	is, err := os.Stat(x.path)
	was := x.file.Load()
	return err != nil || was == nil || !os.SameFile(*was, is)
}

func (x *Index) disconnect() {
	if x.write != nil {
		_ = x.write.Close() // it has no transaction
		x.write = nil
	}

	x.db.SetMaxIdleConns(-1) // closes idle connections
	x.db.SetMaxIdleConns(readersMax)
	x.prepared = map[string]*sql.Stmt{}
}

// connect opens the file for writing, and creates the tables in a new one.
func (x *Index) connect(ctx context.Context) error {
	x.disconnect()

	err := x.createFile()
	if err != nil {
		return err
	}
	if x.write, err = x.db.Conn(ctx); err != nil {
		return err
	}
	if _, err := x.write.ExecContext(ctx, writerSettings); err != nil {
		return err
	}
	if err := x.enableShrinking(ctx); err != nil {
		return err
	}

	return x.transact(ctx, func() error {
		tables := entrySchema + traceSchema + modelSchema + erasureSchema + probeSchema + schema + versionStatements()
		if err := sqlindex.EnsureSchema(ctx, x.write, tables, firstVersion); err != nil {
			return err
		}

		statements := ignoreOwnMarks
		switch version, err := readVersion(ctx, x.write); {
		case err != nil || version <= firstVersion || version > formVersion:
			return cmp.Or(err, sqlindex.ErrOtherVersion)
		case version < formVersion: // it has its checksums already
			statements = beginConversion + versionStatements() + statements
		}
		if _, err := x.write.ExecContext(ctx, statements); err != nil {
			return err
		}
		return x.createUnsent(ctx)
	})
}

// enableShrinking makes a new file give its free pages back to the file system. Only VACUUM can change that setting,
// and it costs nothing while the file is empty.
func (x *Index) enableShrinking(ctx context.Context) error {
	var tables int
	err := x.write.QueryRowContext(ctx, `SELECT count(*) FROM sqlite_schema`).Scan(&tables)
	if err == nil && tables == 0 && x.path != "" {
		_, err = x.write.ExecContext(ctx, `PRAGMA auto_vacuum = FULL; VACUUM`)
	}
	return err
}

// Close closes the index.
func (x *Index) Close() error {
	x.writing.Lock()
	defer x.writing.Unlock()
	var err error
	if x.write != nil {
		err = x.write.Close()
	}
	return errors.Join(err, x.db.Close())
}

// Changed returns a channel that is closed when this process next changes the index.
func (x *Index) Changed() <-chan struct{} {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.changed
}

// runWrite runs a write transaction.
func (x *Index) runWrite(ctx context.Context, run func() error) error {
	x.writing.Lock()
	defer x.writing.Unlock()

	if x.write == nil || x.mustReopen() {
		if err := x.open(ctx); err != nil {
			return err
		}
	}

	if err := x.transact(ctx, run); err != nil {
		return x.noteDamage(err)
	}

	x.notifyChanged()
	return nil
}

// notifyChanged wakes goroutines that wait for a change.
func (x *Index) notifyChanged() {
	x.mu.Lock()
	defer x.mu.Unlock()
	close(x.changed)
	x.changed = make(chan struct{})
}

// recreateIfDeleted creates a new index if the file was deleted or is damaged.
func (x *Index) recreateIfDeleted(ctx context.Context) error {
	if !x.mustReopen() {
		return nil
	}
	return x.runWrite(ctx, func() error { return nil })
}

func (x *Index) transact(ctx context.Context, run func() error) error {
	if _, err := x.write.ExecContext(ctx, "BEGIN IMMEDIATE"); err != nil {
		return err
	}

	err := run()
	if err == nil {
		_, err = x.write.ExecContext(ctx, "COMMIT")
	}
	if err != nil {
		// After some errors, such as a full disk, SQLite has rolled back already.
		_, _ = x.write.ExecContext(context.WithoutCancel(ctx), "ROLLBACK")
		return err
	}
	return nil
}

// ErrNotFound indicates an id without a call.
var ErrNotFound = fmt.Errorf("no such call: %w", wire.ErrNotFound)

// Number returns the smallest [wire.Call.Number] for a call that arrives at this time.
func Number(at time.Time) int64 { return at.UnixMilli() * numbersPerMilli }

const numbersPerMilli = 2048 // numbers stay below 2^53, the limit of JavaScript, until the year 2109

// A call is late if it was indexed after one that is more than a minute later. A clock that was set back causes that.
const (
	lateBy = "(60000 * 2048)"
	isLate = "ran < number - " + lateBy
)
