package callindex

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// Row is a call with the keys for matching later information to it. Each key may be empty.
type Row struct {
	wire.Call
	Ran    int64  `json:"ran"`              // key of the row, in the order in which the calls ran
	Record string `json:"record,omitempty"` // id in the machine's log
	Line   string `json:"line,omitempty"`   // see [LineKey]; empty once the row has both the log's line and the proof
	// Head is the session head on which the call's result will build; empty after the result.
	Head string `json:"head,omitempty"`
	// Awaits is the call id that an approval would have; empty unless the call is open or has expired.
	Awaits string `json:"awaits,omitempty"`
	// Instances is the owner and the name that the agent shares with its instances, with a space between them.
	Instances string `json:"replicas,omitempty"`

	Granted bool   `json:"granted,omitempty"` // approved, but not repeated yet
	Used    string `json:"used,omitempty"`    // call id of the signed approval that this attempt used

	// Withdrawal is the entry with which the agent ended its own request.
	Withdrawal int64 `json:"withdrawal,omitempty"`
	// Thread is the same in all attempts of a call, or 0. It is only stored in its column; see [Writer.joinThreads].
	Thread int64 `json:"-"`

	// The SHA-256 of the attachments with the call's input, its description, and the reason of its rejection.
	InputSum       []byte `json:"input,omitempty"`
	DescriptionSum []byte `json:"purpose,omitempty"`
	ReasonSum      []byte `json:"why,omitempty"`
	// RequestText has the arguments of a call whose input stayed private. It may belong to an earlier attempt.
	RequestText *attachmentRef `json:"request_text,omitempty"`
	// Copies are the attempt's other attachments with the arguments: its request, and the steps that it retried.
	Copies []attachmentRef `json:"copies,omitempty"`
}

// LineKey returns the key that a line in a machine's log shares with its proof, or "" without an id.
// It begins with the call's time, so that new keys are appended to SQLite's index.
func LineKey(at, id string) string {
	if id == "" {
		return ""
	}
	return format.Truncate(at+" "+id, lineKeyMax)
}

const lineKeyMax = 64 // bytes; the sender of a proof chooses both parts

// Writer changes the index in a transaction. It is only valid during [Index.Write].
//
// After the first error, its methods find nothing, change nothing and return that error. Write then rolls the
// transaction back.
type Writer struct {
	err   error
	ctx   context.Context //nolint:containedctx // context of the transaction
	index *Index

	buffers packBuffers

	// words buffers the words of new calls; writing them one by one would be five times slower.
	words   map[int64]string
	replace map[int64]string // changed words of older calls
	counts  map[count]int64  // changes of the counts
	scores  map[scoreKey]scoreSum

	progress map[string]*sessionProgress // of the sessions in this transaction

	lastNumber int64 // the greatest number of a call; 0 until it is read
	lastRan    int64 // the same for [Row.Ran]

	// The fields below are set while the ledger is read.
	generations documents.Generations
	results     map[string]*parsedEntry // results that no call has taken, by the head that they build on
	agents      map[string]registration
	version     int64 // of the federation document at the current entry; 0 until it is read
	hasLog      bool  // some calls are from the log of this machine, so a proof may have a row already
}

// count is the key of the table counts.
type count struct {
	slot                                  int64
	agent, decision, rule, labels, trials string
}

// Write changes the index in one transaction. Transactions of several processes run one after another.
func (x *Index) Write(ctx context.Context, run func(*Writer) error) error {
	err := x.change(ctx, func() error {
		// A transaction is short. With a context that can end, the driver would start a goroutine for each statement.
		w := &Writer{
			ctx:      context.WithoutCancel(ctx),
			index:    x,
			words:    map[int64]string{},
			replace:  map[int64]string{},
			counts:   map[count]int64{},
			scores:   map[scoreKey]scoreSum{},
			progress: map[string]*sessionProgress{},
		}
		if err := run(w); err != nil {
			return err
		}

		w.expire()
		w.flush()
		return w.err
	})
	if err != nil {
		return fmt.Errorf("write the call index: %w", err)
	}
	return nil
}

// flush writes the words, counts, scores and progress at the end of the transaction.
func (w *Writer) flush() {
	// FTS5 writes a new segment whenever a row's id is below the previous row's id.
	for _, ran := range slices.Sorted(maps.Keys(w.replace)) {
		w.exec(`INSERT OR REPLACE INTO words (rowid, text) VALUES (?, ?)`, ran, w.replace[ran])
	}
	for _, ran := range slices.Sorted(maps.Keys(w.words)) {
		w.exec(`INSERT INTO words (rowid, text) VALUES (?, ?)`, ran, w.words[ran])
	}
	for c, n := range w.counts {
		w.exec(`INSERT INTO counts VALUES (?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO UPDATE SET n = n + excluded.n`, c.slot,
			c.agent, c.decision, c.rule, c.labels, c.trials, n)
	}
	w.flushScores()
	for _, session := range w.progress {
		w.endRun(session)
	}
}

func (w *Writer) exec(query string, args ...any) {
	if s := w.prepared(query); w.err == nil {
		_, w.err = s.ExecContext(w.ctx, args...)
	}
}

// one reads the only column of one row, and reports whether there is a row.
func (w *Writer) one(into any, query string, args ...any) bool {
	return w.row([]any{into}, query, args...)
}

func (w *Writer) row(columns []any, query string, args ...any) bool {
	if s := w.prepared(query); w.err == nil {
		w.err = s.QueryRowContext(w.ctx, args...).Scan(columns...)
		if errors.Is(w.err, sql.ErrNoRows) {
			w.err = nil
			return false
		}
	}
	return w.err == nil
}

func (w *Writer) prepared(query string) *sql.Stmt {
	if w.index.prepared[query] == nil && w.err == nil {
		w.index.prepared[query], w.err = w.index.write.PrepareContext(w.ctx, query)
	}
	return w.index.prepared[query]
}

// Cursor returns the place up to which a source was read, or "" if it was not read yet.
func (w *Writer) Cursor(source string) (value string) {
	w.one(&value, `SELECT value FROM places WHERE name = ?`, source)
	return value
}

// SetCursor stores the place up to which a source was read.
func (w *Writer) SetCursor(source, value string) error {
	w.exec(`INSERT OR REPLACE INTO places VALUES (?, ?)`, source, value)
	return w.err
}

// Clear empties the index, so that all sources are read again.
func (w *Writer) Clear() error {
	_, err := w.index.write.ExecContext(w.ctx, `DELETE FROM calls;
		INSERT INTO words (words) VALUES ('delete-all');
		DELETE FROM counts; DELETE FROM scores; DELETE FROM places;
		DELETE FROM entries; DELETE FROM classes; DELETE FROM gates; DELETE FROM sessions;
			DELETE FROM progress; DELETE FROM reopened; DELETE FROM answers; DELETE FROM audits;
		DELETE FROM erased; DELETE FROM retried`)
	w.err = cmp.Or(w.err, err)
	return w.err
}

// find returns the latest call that the condition selects, or nil.
func (w *Writer) find(condition string, args ...any) *Row {
	var r Row
	query := selectRows + `FROM calls c ` + condition + ` ORDER BY ran DESC LIMIT 1`
	if !w.row(w.index.rowColumns(&r), query, args...) {
		return nil
	}
	return &r
}

// FindRecord returns the call with an id in the machine's log, or nil.
func (w *Writer) FindRecord(id string) *Row { return w.find(`WHERE record = ?`, id) }

// FindProof returns the call in a ledger entry, or nil. The digest must match too, because an older ledger of this
// machine may have had another call at the same index.
func (w *Writer) FindProof(entry int64, digest string) *Row {
	return w.findInEntry(entry, func(r *Row) bool { return digest != "" && r.Digest == digest })
}

// findInEntry returns the latest call that names an entry and matches, or nil.
func (w *Writer) findInEntry(entry int64, matches func(*Row) bool) *Row {
	row := w.find(`WHERE entry = ?`, entry)
	for row != nil && !matches(row) {
		row = w.find(`WHERE entry = ? AND ran < ?`, entry, row.Ran)
	}
	return row
}

// otherHalf returns the row with the proof of a log line, or the row with the log line of a proof. It returns nil if
// there is none. The agent must match too, because another agent could name the same line in its proof.
//
// Both must agree on whether the call was stopped. Otherwise a refused proof could mark a call that ran.
func (w *Writer) otherHalf(r *Row) *Row {
	if r == nil || r.Line == "" {
		return nil
	}

	w.exec(indexLines)
	other := w.find(sameLine, r.Line, r.AgentID, r.Entry != nil)
	if other == nil || (other.Decision == wire.CallDenied) != (r.Decision == wire.CallDenied) {
		return nil
	}
	return other
}

// indexLines runs when lines are first joined. A server has no log of calls, and never needs this index.
const indexLines = `CREATE INDEX IF NOT EXISTS calls_line ON calls (line, agent, entry IS NULL) WHERE line IS NOT NULL`

// sameLine must have no term that the index calls_line lacks, because an agent can name one line in any number of
// proofs.
const sameLine = `WHERE line = ? AND agent = ? AND (entry IS NULL) = ?`

// short returns the first 8 bytes of a hash, or nil if there is none.
func short(hash string) any {
	var b [8]byte
	if len(hash) < 2*len(b) || !pci.DecodeHex(b[:], hash[:2*len(b)]) {
		return nil
	}
	return int64(binary.BigEndian.Uint64(b[:])) //nolint:gosec // any 64 bits
}

// Add adds a call that ran at the given time. If an earlier attempt waits for the same approval, or for its repetition,
// the new row takes its place.
func (w *Writer) Add(at time.Time, r *Row) error {
	arrived, err := time.Parse(time.RFC3339, r.RecordedAt)
	if err != nil { // it is from the log of this machine
		arrived = at
	}
	if err := w.supersede(r, arrived); err != nil {
		return err
	}

	if w.lastNumber == 0 {
		w.one(&w.lastNumber, `SELECT coalesce(max(number), 0) FROM calls`)
		w.one(&w.lastRan, `SELECT coalesce(max(ran), 0) FROM calls`)
	}
	r.Number = max(Number(arrived), w.lastNumber+1)
	r.Ran = w.freeKey(at, arrived)
	w.lastNumber = r.Number
	w.lastRan = max(w.lastRan, r.Ran)

	w.words[r.Ran] = wordsOf(r)
	return w.save(r, insertCall)
}

// freeKey returns an unused [Row.Ran] in the millisecond in which a call ran. An agent can claim one millisecond for
// any number of calls. If that one is full, the search continues where the call arrived.
func (w *Writer) freeKey(ran, arrived time.Time) int64 {
	from := Number(ran)
	for {
		end := from + numbersPerMilli
		key := max(from, w.lastRan+1)
		if w.lastRan >= end { // only a call that is out of order needs a query
			w.one(&key, `SELECT coalesce(max(ran) + 1, ?1) FROM calls WHERE ran >= ?1 AND ran < ?2`, from, end)
		}
		if key < end || w.err != nil {
			return key
		}

		from = max(end, Number(arrived))
	}
}

// The statements of [Writer.save]. OR FAIL spares SQLite a journal for the statement. An error rolls back the whole
// transaction anyway.
const (
	insertCall  = `INSERT OR FAIL` + intoCalls
	replaceCall = `INSERT OR REPLACE` + intoCalls
	intoCalls   = ` INTO calls VALUES (?, ?, ?, ?, ?, ?, nullif(?, ''), nullif(?, ''), ?, ?, ?,
		nullif(?, ''), nullif(?, ''), nullif(?, ''), nullif(?, 0), nullif(?, 0), nullif(?, 0))`
)

func (w *Writer) save(row *Row, statement string) error {
	row.ID = row.Record
	if row.ID == "" && row.Entry != nil {
		row.ID = strconv.FormatInt(*row.Entry, 10)
	}
	if row.Effects == nil {
		row.Effects = []effect.Effect{}
	}
	if row.Decision != wire.CallPending {
		row.Approve = ""
	}

	row.Request = cmp.Or(row.Request, row.Used)

	var ends any
	if row.isOpen() && (row.Awaits != "" || row.Expires != "") {
		ends = row.deadline().UnixMilli()
	} else if !row.hasLapsed() {
		row.Awaits = ""
	}

	instances := ""
	if row.Awaits != "" || row.Request != "" {
		instances = row.Instances
	}

	packed, err := w.index.packer.pack(row, &w.buffers)
	w.err = cmp.Or(w.err, err)

	w.exec(statement,
		row.Ran, row.Number, row.AgentID, row.Decision, packed, row.Entry, row.Record, row.Line,
		short(row.Head), short(row.Awaits), ends, instances, wire.ShortID(row.Request), wire.ShortID(row.Digest),
		row.Grant, cmp.Or(row.ResultEntry, row.Rejection, row.Withdrawal), row.Thread)
	w.count(row, 1)
	return w.err
}

// StepMin is the shortest time step for counts.
const StepMin = 5 * time.Minute

func slotOf(at time.Time) int64 { return at.UnixMilli() / StepMin.Milliseconds() }

func (w *Writer) count(r *Row, n int64) {
	if r.Decision == superseded {
		return
	}

	labels := string(effect.LabelsOf(r.Effects))
	slot := slotOf(time.UnixMilli(r.Ran / numbersPerMilli))
	w.counts[count{slot, r.AgentID, r.Decision, r.Rule, labels, strings.Join(r.Trials, " ")}] += n
}

// Change changes a call and stores it. It does nothing if r is nil.
func (w *Writer) Change(r *Row, change func(*Row)) error {
	if r == nil {
		return w.err
	}

	was := wordsOf(r)
	w.count(r, -1)
	change(r)
	if is := wordsOf(r); is != was {
		if _, added := w.words[r.Ran]; added {
			w.words[r.Ran] = is
		} else {
			w.replace[r.Ran] = is
		}
	}

	return w.save(r, replaceCall)
}

// Join connects a call with its ledger entry. If the index has that entry as another call, Join merges the two.
func (w *Writer) Join(r *Row, entry int64, digest, session string) error {
	ledger := w.FindProof(entry, digest)
	switch {
	case ledger == nil:
		ledger = &Row{Call: wire.Call{Entry: &entry, Digest: digest, Session: session}}
	case ledger.Number == r.Number:
		return nil
	default:
		w.remove(ledger)
		w.joinThreads(r, ledger)
	}
	return w.Change(r, func(r *Row) { r.addProof(ledger) })
}

// JoinProof merges the call with an id in the machine's log and the proof that names it, if the index has both.
// The hook logs the index of the entry a moment after the commit. Without JoinProof, the call would be listed twice in
// between.
func (w *Writer) JoinProof(id string) error {
	r := w.FindRecord(id)
	if proof := w.otherHalf(r); proof != nil {
		return w.Join(r, *proof.Entry, proof.Digest, proof.Session)
	}
	return w.err
}

// remove deletes a call.
func (w *Writer) remove(r *Row) {
	w.exec(`DELETE FROM calls WHERE number = ?`, r.Number)
	if _, added := w.words[r.Ran]; !added {
		w.exec(`DELETE FROM words WHERE rowid = ?`, r.Ran)
	}
	delete(w.words, r.Ran)
	delete(w.replace, r.Ran)
	w.count(r, -1)
}
