package callindex

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

// Row is a stored call.
type Row struct {
	calls.Row
	Ran    int64  `json:"ran"`              // key of the row, in the order of time
	Record string `json:"record,omitempty"` // id in the machine's log
	// Instances is the owner and the name that the agent shares with its instances, with a space between them.
	Instances string `json:"replicas,omitempty"`
}

// Writer changes the index in a transaction. It is only valid during [Index.Write].
//
// After the first error, its methods find nothing, change nothing and return that error. Write then rolls the
// transaction back.
type Writer struct {
	err   error
	ctx   context.Context //nolint:containedctx // context of the transaction
	index *Index

	buffers packBuffers

	// The rows that are not written yet. The first four have the arguments for [Writer.insertRows].
	newCalls, newProbes, newFollowups, newRuns []any
	newEntries                                 []entryKeys

	// words buffers the words of new calls; writing them one by one would be five times slower.
	words    map[int64]string
	replace  map[int64]string   // changed words of older calls
	followed map[int64]bool     // the [calls.Row.Awaits] of calls whose words may lack those of their followup
	counts   map[countKey]int64 // changes of the counts
	scores   map[scoreKey]scoreSum

	progress   map[string]*sessionProgress // of the sessions in this transaction
	cachedSums map[int64][]byte            // see [sumsCache]; may be nil

	lastNumber int64 // the greatest number of a call; 0 until it is read
	lastRan    int64 // the same for [Row.Ran]

	hasLog bool // while the ledger is read: some calls are from the log of this machine, so an entry may have its row
}

// countKey is the key of the table counts.
type countKey struct {
	slot                                     int64
	agent, verdict, rule, labels, auditRules string
}

// Write changes the index in one transaction. Transactions of several processes run one after another.
func (x *Index) Write(ctx context.Context, run func(*Writer) error) error {
	if err := x.runWrite(ctx, func() error { return x.withWriter(ctx, run) }); err != nil {
		return fmt.Errorf("write the call index: %w", err)
	}
	return nil
}

// withWriter calls run, and writes what it has buffered. It must run in a transaction.
func (x *Index) withWriter(ctx context.Context, run func(*Writer) error) error {
	// A transaction is short. With a context that can end, the driver would start a goroutine for each statement.
	w := &Writer{
		ctx:      context.WithoutCancel(ctx),
		index:    x,
		words:    map[int64]string{},
		replace:  map[int64]string{},
		followed: map[int64]bool{},
		counts:   map[countKey]int64{},
		scores:   map[scoreKey]scoreSum{},
		progress: map[string]*sessionProgress{},
	}
	if err := run(w); err != nil {
		return err
	}

	w.flush()
	return w.err
}

// flushCalls writes the new calls, and then their followups. Whatever reads or changes either must call it first.
func (w *Writer) flushCalls() {
	// OR FAIL spares SQLite a journal for the statement. An error rolls back the whole transaction anyway.
	w.insertRows(`INSERT OR FAIL INTO calls VALUES %s`, callColumns, w.newCalls)
	w.newCalls = w.newCalls[:0]

	w.insertRows(`INSERT OR REPLACE INTO probes VALUES %s`, `(?, ?)`, w.newProbes)
	w.newProbes = w.newProbes[:0]

	w.insertRows(`INSERT OR REPLACE INTO followups VALUES %s`, `(?, ?)`, w.newFollowups)
	w.newFollowups = w.newFollowups[:0]
}

// flush writes all that is buffered, at the end of the transaction.
func (w *Writer) flush() {
	w.flushCalls()
	w.addWordsOfFollowups()

	for _, session := range w.progress {
		w.endRun(session)
	}
	w.insertRows(`INSERT OR FAIL INTO progress VALUES %s`, `(?, ?, ?, ?, ?)`, w.newRuns)

	// The full-text indexes come after those statements, because one with many rows makes them write a segment.
	for _, keys := range w.newEntries {
		w.exec(`INSERT INTO entries (rowid, keys) VALUES (?, ?)`, keys.index, keys.words)
	}

	// FTS5 writes a new segment whenever a row's id is below the previous row's id.
	for _, ran := range slices.Sorted(maps.Keys(w.replace)) {
		w.exec(`INSERT OR REPLACE INTO words (rowid, text) VALUES (?, ?)`, ran, w.replace[ran])
	}
	for _, ran := range slices.Sorted(maps.Keys(w.words)) {
		w.exec(`INSERT INTO words (rowid, text) VALUES (?, ?)`, ran, w.words[ran])
	}

	for c, n := range w.counts {
		w.exec(`INSERT INTO counts VALUES (?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO UPDATE SET n = n + excluded.n`, c.slot,
			c.agent, c.verdict, c.rule, c.labels, c.auditRules, n)
	}
	w.flushScores()
}

// setWords sets the words of a new or an older call.
func (w *Writer) setWords(ran int64, words string) {
	if _, isNew := w.words[ran]; isNew {
		w.words[ran] = words
	} else {
		w.replace[ran] = words
	}
}

// addWordsOfFollowups completes the words and the probes of the calls in w.followed.
func (w *Writer) addWordsOfFollowups() {
	const awaiting = `FROM calls c WHERE entry = ?1 AND awaits = ?1
		UNION ALL ` + selectRows + `FROM calls c WHERE awaits = ?1 AND awaits != entry`

	delete(w.followed, 0)
	for awaits := range w.followed {
		w.visitRows(func(row *Row, followup *calls.Followup) {
			if changesFacets(followup) {
				w.setWords(row.Ran, wordsOf(row, followup))
			}
			if changesProbe(followup) {
				w.newProbes = append(w.newProbes, row.Ran, probeOf(row, followup))
			}
		}, awaiting, awaits)
	}
	w.flushCalls()
}

// visitRows calls visit for each stored row that a query selects, which is like that of [Index.queryRows].
func (w *Writer) visitRows(visit func(*Row, *calls.Followup), query string, args ...any) {
	statement := w.prepareStatement(selectRows + query)
	if w.err != nil {
		return
	}

	rows, err := statement.QueryContext(w.ctx, args...)
	if w.err = err; err != nil {
		return
	}
	defer rows.Close()

	for w.err == nil && rows.Next() {
		var stored storedRow
		scanErr := rows.Scan(w.index.rowColumns(&stored)...)
		followup, err := stored.decodeFollowup()
		if w.err = cmp.Or(scanErr, err); w.err == nil {
			visit(&stored.row, followup)
		}
	}
	w.err = cmp.Or(w.err, rows.Err())
}

func (w *Writer) exec(query string, args ...any) {
	if s := w.prepareStatement(query); w.err == nil {
		_, w.err = s.ExecContext(w.ctx, args...)
	}
}

// queryValue reads the only column of one row, and reports whether there is a row.
func (w *Writer) queryValue(into any, query string, args ...any) bool {
	return w.queryRow([]any{into}, query, args...)
}

func (w *Writer) queryRow(columns []any, query string, args ...any) bool {
	if s := w.prepareStatement(query); w.err == nil {
		w.err = s.QueryRowContext(w.ctx, args...).Scan(columns...)
		if errors.Is(w.err, sql.ErrNoRows) {
			w.err = nil
			return false
		}
	}
	return w.err == nil
}

func (w *Writer) prepareStatement(query string) *sql.Stmt {
	if w.index.prepared[query] == nil && w.err == nil {
		w.index.prepared[query], w.err = w.index.write.PrepareContext(w.ctx, query)
	}
	return w.index.prepared[query]
}

// Cursor returns the place up to which a source was read, or "" if it was not read yet.
func (w *Writer) Cursor(source string) (value string) {
	w.queryValue(&value, `SELECT value FROM places WHERE name = ?`, source)
	return value
}

// SetCursor stores the place up to which a source was read.
func (w *Writer) SetCursor(source, value string) error {
	w.exec(`INSERT OR REPLACE INTO places VALUES (?, ?)`, source, value)
	return w.err
}

// Add adds a call with the given time.
func (w *Writer) Add(at time.Time, r *Row) error {
	if w.lastNumber == 0 {
		w.queryValue(&w.lastNumber, `SELECT coalesce(max(number), 0) FROM calls`)
		w.queryValue(&w.lastRan, `SELECT coalesce(max(ran), 0) FROM calls`)
	}
	r.Number = max(Number(at), w.lastNumber+1)
	r.Ran = w.freeKey(at)
	w.lastNumber = r.Number
	w.lastRan = max(w.lastRan, r.Ran)

	w.insert(r)
	return w.err
}

// insert adds a call that has its keys.
func (w *Writer) insert(r *Row) {
	w.words[r.Ran] = wordsOf(r, nil)
	w.newCalls = w.appendColumns(w.newCalls, r)
	w.newProbes = append(w.newProbes, r.Ran, probeOf(r, nil))
	w.addToCounts(r, 1)

	if isRetry := r.Entry != nil && r.Awaits != *r.Entry; isRetry {
		w.followed[r.Awaits] = true
	}
}

// freeKey returns an unused [Row.Ran] in the millisecond of a call. If that one is full, it takes the next.
func (w *Writer) freeKey(at time.Time) int64 {
	for from := Number(at); ; from += numbersPerMilli {
		end := from + numbersPerMilli
		key := max(from, w.lastRan+1)
		if w.lastRan >= end { // only a call that is out of order needs a query
			w.flushCalls()
			w.queryValue(&key, `SELECT coalesce(max(ran) + 1, ?1) FROM calls WHERE ran >= ?1 AND ran < ?2`, from, end)
		}
		if key < end || w.err != nil {
			return key
		}
	}
}

// callColumns has the placeholders of a row of the table calls.
const callColumns = `(?, ?, ?, ?, ?, ?, nullif(?, 0), nullif(?, ''), nullif(?, ''), nullif(?, ''))`

// appendColumns appends the arguments for [callColumns].
func (w *Writer) appendColumns(args []any, row *Row) []any {
	row.ID = row.Record
	if row.ID == "" && row.Entry != nil {
		row.ID = strconv.FormatInt(*row.Entry, 10)
	}
	if row.Effects == nil {
		row.Effects = []effect.Effect{}
	}

	instances := ""
	if row.Request != "" {
		instances = row.Instances
	}

	packed, err := w.index.packer.pack(row, &w.buffers)
	if err == nil && row.Record != "" {
		packed, err = w.index.packer.addSum(packed)
	}
	w.err = cmp.Or(w.err, err)

	// The caller may change the row before it is written, so the arguments must not point into it.
	var entry any
	if row.Entry != nil {
		entry = *row.Entry
	}
	return append(args, row.Ran, row.Number, row.AgentID, string(row.Verdict), packed, entry, row.Awaits, row.Record,
		instances, wire.ShortID(row.Request))
}

// StepMin is the shortest time step for counts.
const StepMin = 5 * time.Minute

func slotOf(at time.Time) int64 { return at.UnixMilli() / StepMin.Milliseconds() }

func (w *Writer) addToCounts(r *Row, n int64) {
	if r.IsEvent() {
		return
	}

	labels := string(effect.LabelsOf(r.Effects))
	slot := slotOf(time.UnixMilli(r.Ran / numbersPerMilli))
	w.counts[countKey{slot, r.AgentID, string(r.Verdict), r.Rule, labels, strings.Join(r.AuditRules, " ")}] += n
}
