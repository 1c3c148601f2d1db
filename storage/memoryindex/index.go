package memoryindex

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"hash/maphash"
	"io/fs"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/bizra/bizra/storage/internal/sqlindex"
)

// Errors of the index.
var (
	ErrNotFound  = errors.New("memory not found")
	ErrAmbiguous = errors.New("multiple memories match this ID prefix: enter more characters")
	ErrRestarted = errors.New("the memory index was damaged and is being rebuilt: try again")
)

// A Memory is what the index knows about one entry. Times are in Unix milliseconds.
type Memory struct {
	ID       string
	Index    int64 // in the ledger
	Scope    string
	Owner    string
	Author   string
	Time     int64
	Text     string // empty if forgotten
	Replaces string
	Sources  []string
	Until    int64 // 0 for never
	Approver string

	// Key names the scope in the whole region. It tells apart the scopes of two owners that have the same name.
	Key string

	// The index sets these.
	ReplacedBy string
	Forgotten  bool
	Hidden     bool // the author is revoked
	Score      float64
}

// Options are the options of an index.
type Options struct {
	Embed *Endpoint    // nil ranks by words alone
	Log   *slog.Logger // may be nil
}

// A place is the number of a scope times 2^32, plus the position of a memory in that scope.
//
// When SQLite moves a row to another page, it may leave a copy behind. So texts and vectors only grow at their end, and
// their rows are erased by zeros of the same length, which moves nothing.
const (
	formVersion = 5 // an index with another version is rebuilt
	schema      = `
CREATE TABLE memories (place INTEGER PRIMARY KEY, id TEXT NOT NULL UNIQUE, entry INTEGER NOT NULL, memory TEXT NOT NULL,
	replaced_by TEXT NOT NULL DEFAULT '', forgotten INTEGER NOT NULL, hidden INTEGER NOT NULL DEFAULT 0,
	missing INTEGER); -- the index in the ledger, while the text has not arrived
CREATE INDEX memories_missing ON memories (missing) WHERE missing NOTNULL;
-- entry counts texts as they arrive
CREATE TABLE texts (entry INTEGER PRIMARY KEY, place INTEGER NOT NULL, text BLOB NOT NULL, terms BLOB NOT NULL);
CREATE VIRTUAL TABLE words USING fts5 (terms, content=texts, content_rowid=place, columnsize=0,
	tokenize='porter ascii');
INSERT INTO words (words, rank) VALUES ('secure-delete', 1);
CREATE VIRTUAL TABLE vocabulary USING fts5vocab (words, instance);
-- int8, one for each piece of a text
CREATE TABLE vectors (place INTEGER NOT NULL, model TEXT NOT NULL, vector BLOB NOT NULL);
CREATE INDEX vectors_place ON vectors (place);
CREATE TABLE position (entries INTEGER NOT NULL, ledger TEXT NOT NULL);
INSERT INTO position VALUES (0, '');`

	selectMemories = `SELECT m.place, memory, replaced_by, forgotten, hidden,
		iif(forgotten, '', text), iif(forgotten, '', terms)
		FROM memories m JOIN texts USING (entry) `
)

// A row is what ranking needs of a memory. The rows of all memories are held in RAM.
type row struct {
	place, entry, time, until int64
	author, owner             string
	hash                      uint64 // of the text
	terms                     int
	dead                      bool // replaced, forgotten or hidden
	forgotten                 bool
	signs                     [][]uint64 // of each vector
}

// Index is an index of memories. It is safe for concurrent use, and does one thing at a time.
type Index struct {
	path    string
	options Options
	seed    maphash.Seed
	stop    context.CancelFunc
	running sync.WaitGroup
	added   chan struct{} // wakes the goroutine that makes vectors
	retryAt atomic.Int64  // searches do not ask the endpoint before this time

	mu       sync.Mutex // guards the rest
	closed   bool
	db       *sql.DB // has one connection; nil after a failure, until the next call opens it again
	position int64
	numbers  map[string]int64 // of the scopes, by key
	scopes   [][]*row         // by number
	pending  []*row           // wait for their vectors
}

// Open opens the index in a file, or creates it.
func Open(ctx context.Context, path string, options Options) (*Index, error) {
	if options.Log == nil {
		options.Log = slog.New(slog.DiscardHandler)
	}

	x := &Index{path: path, options: options, seed: maphash.MakeSeed(), added: make(chan struct{}, 1)}
	if _, err := x.Position(ctx); err != nil {
		return nil, fmt.Errorf("open the memory index %s: %w", path, err)
	}

	ctx, x.stop = context.WithCancel(context.WithoutCancel(ctx))
	if options.Embed != nil {
		x.running.Go(func() { x.makeVectors(ctx) })
	}
	return x, nil
}

// Close closes the index.
func (x *Index) Close() error {
	x.stop()
	x.running.Wait()
	x.mu.Lock()
	defer x.mu.Unlock()
	x.closed = true
	return x.disconnect()
}

func (x *Index) disconnect() (err error) {
	if x.db != nil {
		err = x.db.Close()
	}
	x.db = nil
	return err
}

// withOpenFile calls f with the lock held and the file open. It deletes a damaged file.
// The context of f never ends, because an interrupted statement would cost the connection.
func (x *Index) withOpenFile(ctx context.Context, f func(context.Context) error) error {
	x.mu.Lock()
	defer x.mu.Unlock()

	if x.closed {
		return fs.ErrClosed
	} else if err := ctx.Err(); err != nil {
		return err
	}

	ctx = context.WithoutCancel(ctx)
	if sqlindex.IsMissing(x.path) {
		x.remove()
	}
	if x.db == nil {
		err := x.connect(ctx)
		if x.removeIfDamaged(err) {
			err = x.connect(ctx)
		}
		if err != nil {
			return errors.Join(err, x.disconnect())
		}
	}

	err := f(ctx)
	if x.removeIfDamaged(err) {
		return ErrRestarted
	}
	return err
}

// withEntries is [Index.withOpenFile] for a reader that has waited for size entries. It returns [ErrRestarted] if the
// index has lost them since.
func (x *Index) withEntries(ctx context.Context, size int64, f func(context.Context) error) error {
	return x.withOpenFile(ctx, func(ctx context.Context) error {
		if x.position < size {
			return ErrRestarted
		}
		return f(ctx)
	})
}

var errDamaged = errors.New("index rows are inconsistent")

func (x *Index) removeIfDamaged(err error) bool {
	damaged := errors.Is(err, errDamaged) || sqlindex.Unusable(err)
	if damaged {
		x.options.Log.Warn("the memory index is damaged; rebuilding it from the ledger", "error", err)
		x.remove()
	}
	return damaged
}

// remove disconnects, and deletes the files.
func (x *Index) remove() {
	_ = x.disconnect()
	sqlindex.Remove(x.path)
}

// connect opens the file, and reads the rows.
func (x *Index) connect(ctx context.Context) error {
	_, err := sqlindex.Create(x.path)
	if err != nil {
		return err
	}

	// A forgotten text must stay neither in a free page nor in a temporary file.
	x.db, err = sqlindex.Open(x.path, "secure_delete(1)", "temp_store(MEMORY)")
	if err != nil {
		return err
	}

	x.db.SetMaxOpenConns(1)

	x.numbers = map[string]int64{}
	x.scopes = nil
	x.pending = nil

	if err := sqlindex.EnsureSchema(ctx, x.db, schema, formVersion); err != nil {
		return err
	}

	if err := x.db.QueryRowContext(ctx, `SELECT entries FROM position`).Scan(&x.position); err != nil {
		return errors.Join(errDamaged, err)
	}

	if err := x.read(ctx, `ORDER BY m.place`, nil, func(place int64, m Memory, terms string) error {
		if x.addRow(m, terms).place != place {
			return errDamaged
		}
		return nil
	}); err != nil {
		return err
	}

	// A crash may have come between forgetting and truncating.
	return errors.Join(x.loadVectors(ctx), x.truncateLog(ctx))
}

// truncateLog empties SQLite's write-ahead log, which has old versions of pages.
func (x *Index) truncateLog(ctx context.Context) error {
	var busy, pages int
	err := x.db.QueryRowContext(ctx, `PRAGMA wal_checkpoint(TRUNCATE)`).Scan(&busy, &pages, &pages)
	if busy != 0 {
		return fmt.Errorf("cannot erase while another process is reading %s: close that process", x.path)
	}
	return err
}

func (x *Index) exec(ctx context.Context, statement string, args ...any) error {
	_, err := x.db.ExecContext(ctx, statement, args...)
	return err
}

// query scans each row of a result into dest, and calls f.
func (x *Index) query(ctx context.Context, query string, args, dest []any, f func() error) error {
	rows, err := x.db.QueryContext(ctx, query, args...)
	if err != nil {
		return err
	}
	defer rows.Close()

	for rows.Next() {
		if err := rows.Scan(dest...); err != nil {
			return errors.Join(errDamaged, err)
		}
		if err := f(); err != nil {
			return err
		}
	}

	return rows.Err()
}

// read calls f for each memory that a clause selects.
func (x *Index) read(
	ctx context.Context, clause string, args []any, f func(place int64, m Memory, terms string) error,
) error {
	var (
		place        int64
		fixed, terms string
		m            Memory
	)
	columns := []any{&place, &fixed, &m.ReplacedBy, &m.Forgotten, &m.Hidden, &m.Text, &terms}
	return x.query(ctx, selectMemories+clause, args, columns, func() error {
		var all Memory
		if err := json.Unmarshal([]byte(fixed), &all); err != nil {
			return errDamaged
		}
		all.ReplacedBy = m.ReplacedBy
		all.Forgotten = m.Forgotten
		all.Hidden = m.Hidden
		all.Text = m.Text
		return f(place, all, terms)
	})
}

// addRow gives a memory the next place in its scope.
func (x *Index) addRow(m Memory, terms string) *row {
	n, ok := x.numbers[m.Key]
	if !ok {
		n = int64(len(x.scopes))
		x.numbers[m.Key] = n
		x.scopes = append(x.scopes, nil)
	}
	r := &row{place: n<<32 | int64(len(x.scopes[n])), entry: m.Index, time: m.Time, until: m.Until, author: m.Author}
	r.owner = m.Owner
	x.scopes[n] = append(x.scopes[n], r)
	x.setRow(r, m, terms)
	return r
}

// setRow sets what depends on the text.
func (x *Index) setRow(r *row, m Memory, terms string) {
	r.hash = maphash.String(x.seed, m.Text)
	r.terms = strings.Count(terms, " ") + 1
	r.forgotten = m.Forgotten
	r.dead = m.Forgotten || m.Hidden || m.ReplacedBy != ""
	if x.options.Embed != nil {
		x.pending = append(x.pending, r)
	}
}

// row returns the row at a place, or nil.
func (x *Index) row(place int64) *row {
	scope := place >> 32
	position := place & (1<<32 - 1)
	if scope >= 0 && scope < int64(len(x.scopes)) && position < int64(len(x.scopes[scope])) {
		return x.scopes[scope][position]
	}
	return nil
}

// Position returns the number of ledger entries that the index has read.
func (x *Index) Position(ctx context.Context) (position int64, err error) {
	err = x.withOpenFile(ctx, func(context.Context) error { position = x.position; return nil })
	return position, err
}
