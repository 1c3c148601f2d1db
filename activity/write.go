package activity

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/bizra/bizra/client"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/pci"
)

// Row is a call with the keys for matching later information to it. Each key may be empty.
type Row struct {
	client.Call
	Record string `json:"record,omitempty"` // id in the machine's log
	Head   string `json:"head,omitempty"`   // session head on which the call's result will build; empty after the result
	Awaits string `json:"awaits,omitempty"` // call id that an approval would have; empty unless the call waits for one, or to be repeated

	Granted bool   `json:"granted,omitempty"` // approved, but not repeated yet
	Used    string `json:"-"`                 // call id of the signed approval that this attempt used
}

// Writer changes the index in a transaction. It is only valid during [Index.Write].
type Writer struct {
	ctx     context.Context //nolint:containedctx // context of the transaction
	index   *Index
	words   map[int64]indexed // of calls that are new in this transaction; writing them one by one would be five times slower
	replace map[int64]indexed // changed words of older calls
	counts  map[count]int64   // changes of the counts
	scores  map[int64]scoreSums
}

type indexed struct{ facets, text string }

func indexedOf(c *client.Call) indexed { return indexed{facetsOf(c), textOf(c)} }

// count is the key of the table counts.
type count struct {
	slot                         int64
	agent, decision, rule, label string
}

// Write changes the index in one transaction. Transactions of several processes run one after another.
func (x *Index) Write(ctx context.Context, run func(*Writer) error) error {
	err := x.change(ctx, func() error {
		w := &Writer{ctx: ctx, index: x, words: map[int64]indexed{}, replace: map[int64]indexed{}, counts: map[count]int64{}, scores: map[int64]scoreSums{}}
		if err := errors.Join(run(w), w.expire()); err != nil {
			return err
		}
		return w.flush()
	})
	if err != nil {
		return fmt.Errorf("write the index of calls: %w", err)
	}
	return nil
}

// flush writes the words, counts and scores at the end of the transaction.
func (w *Writer) flush() error {
	for _, number := range slices.Sorted(maps.Keys(w.words)) {
		if err := w.exec(`INSERT INTO words (rowid, facets, text) VALUES (?, ?, ?)`, number, w.words[number].facets, w.words[number].text); err != nil {
			return err
		}
	}
	for number, is := range w.replace {
		if err := w.exec(`INSERT OR REPLACE INTO words (rowid, facets, text) VALUES (?, ?, ?)`, number, is.facets, is.text); err != nil {
			return err
		}
	}
	for c, n := range w.counts {
		if err := w.exec(`INSERT INTO counts VALUES (?, ?, ?, ?, ?, ?) ON CONFLICT DO UPDATE SET n = n + excluded.n`, c.slot, c.agent, c.decision, c.rule, c.label, n); err != nil {
			return err
		}
	}
	return w.flushScores()
}

func (w *Writer) exec(query string, args ...any) error {
	s, err := w.prepared(query)
	if err == nil {
		_, err = s.ExecContext(w.ctx, args...)
	}
	return err
}

// one reads one row. The error is [sql.ErrNoRows] if there is none.
func (w *Writer) one(query string, args []any, into ...any) error {
	s, err := w.prepared(query)
	if err != nil {
		return err
	}
	return s.QueryRowContext(w.ctx, args...).Scan(into...)
}

func (w *Writer) prepared(query string) (*sql.Stmt, error) {
	s := w.index.prepared[query]
	if s == nil {
		var err error
		if s, err = w.index.write.PrepareContext(w.ctx, query); err != nil {
			return nil, err
		}
		w.index.prepared[query] = s
	}
	return s, nil
}

// Place returns the place up to which a source was read, or "" if it was not read yet.
func (w *Writer) Place(source string) (value string, err error) {
	err = w.one(`SELECT value FROM places WHERE name = ?`, []any{source}, &value)
	if errors.Is(err, sql.ErrNoRows) {
		return "", nil
	}
	return value, err
}

// SetPlace stores the place up to which a source was read.
func (w *Writer) SetPlace(source, value string) error {
	return w.exec(`INSERT OR REPLACE INTO places VALUES (?, ?)`, source, value)
}

// Clear empties the index, so that all sources are read again.
func (w *Writer) Clear() error {
	_, err := w.index.write.ExecContext(w.ctx, `DELETE FROM calls; INSERT INTO words (words) VALUES ('delete-all'); DELETE FROM counts; DELETE FROM scores; DELETE FROM places`)
	return err
}

// find returns the number of the newest call that the condition selects.
func (w *Writer) find(condition string, args ...any) (number int64, found bool, err error) {
	err = w.one(`SELECT number FROM calls `+condition+` ORDER BY number DESC LIMIT 1`, args, &number)
	if errors.Is(err, sql.ErrNoRows) {
		return 0, false, nil
	}
	return number, err == nil, err
}

// FindRecord returns the number of the call with an id in the machine's log.
func (w *Writer) FindRecord(id string) (number int64, found bool, err error) {
	return w.find(`WHERE record = ?`, id)
}

// FindProof returns the number of the call in a ledger entry. The digest must match too, because an older ledger of this machine may have
// had another call at the same index.
func (w *Writer) FindProof(entry int64, digest string) (number int64, found bool, err error) {
	return w.find(`WHERE entry = ? AND call ->> 'digest' = ?`, entry, digest)
}

// short returns the first 8 bytes of a hash, or nil if there is none.
func short(hash string) any {
	var b [8]byte
	if len(hash) < 2*len(b) || !pci.DecodeHex(b[:], hash[:2*len(b)]) {
		return nil
	}
	return int64(binary.BigEndian.Uint64(b[:])) //nolint:gosec // any 64 bits
}

// waitingFor is how long package hook stores a waiting call.
const waitingFor = 24 * time.Hour

// Answer changes the newest call that waits for an approval, if there is one. It only considers calls of the given agent,
// because another agent could name the same approval in its proofs. If agentID is "", it considers all agents.
func (w *Writer) Answer(agentID, awaits string, change func(*Row)) error {
	number, found, err := w.find(`WHERE awaits = ?1 AND (?2 = '' OR agent = ?2)`, short(awaits), agentID)
	if err != nil || !found {
		return err
	}
	return w.Change(number, change)
}

// Grant records that the newest attempt that waits for an approval has got it. The attempt did not run: only a repetition can.
func (w *Writer) Grant(agentID, awaits string, change func(*Row)) error {
	return w.Answer(agentID, awaits, func(r *Row) {
		r.Granted = true
		change(r)
	})
}

func stopped(r *Row) {
	r.Decision, r.Approve, r.Approver, r.Granted = client.CallStopped, "", "", false
}

// expire stops calls that nobody approved in time.
func (w *Writer) expire() error {
	for {
		number, found, err := w.find(`INDEXED BY calls_awaits WHERE awaits IS NOT NULL AND number < ?`, Number(time.Now().Add(-waitingFor)))
		if err != nil || !found {
			return err
		}
		if err := w.Change(number, stopped); err != nil {
			return err
		}
	}
}

// Add adds a call. If an earlier attempt waits for the same approval, or for its repetition, that one was stopped.
func (w *Writer) Add(at time.Time, r *Row) error {
	if approval := cmp.Or(r.Awaits, r.Used); approval != "" {
		if err := w.Answer(r.AgentID, approval, stopped); err != nil {
			return err
		}
	}
	r.Number = Number(at)
	for end := r.Number; r.Number == end; { // after a clock was set back, one millisecond can have more entries than numbers
		end += numbersPerMilli
		var newest sql.NullInt64
		if err := w.one(`SELECT max(number) FROM calls WHERE number >= ? AND number < ?`, []any{r.Number, end}, &newest); err != nil {
			return err
		}
		if newest.Valid {
			r.Number = newest.Int64 + 1
		}
	}
	w.words[r.Number] = indexedOf(&r.Call)
	return w.save(r)
}

func (w *Writer) save(r *Row) error {
	if r.ID = r.Record; r.ID == "" && r.Entry != nil {
		r.ID = strconv.FormatInt(*r.Entry, 10)
	}
	if r.Effects == nil {
		r.Effects = []effect.Effect{}
	}
	if r.Decision != client.CallWaiting && !r.Granted {
		r.Awaits = ""
	}
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := w.exec(`INSERT OR REPLACE INTO calls VALUES (?, ?, ?, ?, ?, ?, ?, ?)`,
		r.Number, r.AgentID, r.Decision, string(text), r.Entry, sql.NullString{String: r.Record, Valid: r.Record != ""}, short(r.Head), short(r.Awaits)); err != nil {
		return err
	}
	w.count(&r.Call, 1)
	return nil
}

// StepMin is the shortest time step for counts.
const StepMin = 5 * time.Minute

func slotOf(at time.Time) int64 { return at.UnixMilli() / StepMin.Milliseconds() }

func (w *Writer) count(c *client.Call, n int64) {
	w.counts[count{slotOf(TimeOf(c.Number)), c.AgentID, c.Decision, c.Rule, labelOf(c)}] += n
}

func labelOf(c *client.Call) string {
	for _, e := range c.Effects {
		if e.Label != "" {
			return e.Label
		}
	}
	return ""
}

// Change loads a call, changes it and stores it.
func (w *Writer) Change(number int64, change func(*Row)) error {
	r, err := w.row(number)
	if err != nil {
		return err
	}
	was := indexedOf(&r.Call)
	w.count(&r.Call, -1)
	change(r)
	if is := indexedOf(&r.Call); is != was {
		if _, added := w.words[number]; added {
			w.words[number] = is
		} else {
			w.replace[number] = is
		}
	}
	return w.save(r)
}

// Join connects a call with its ledger entry, and adds the information from there.
func (w *Writer) Join(number, entry int64, digest, session string) error {
	other, found, err := w.FindProof(entry, digest)
	if err != nil || found && other == number {
		return err
	}
	ledger := &Row{Call: client.Call{Entry: &entry, Digest: digest, Session: session}}
	if found {
		if ledger, err = w.remove(other); err != nil {
			return err
		}
	}
	return w.Change(number, func(r *Row) { r.addProof(ledger) })
}

// remove deletes a call and returns it.
func (w *Writer) remove(number int64) (*Row, error) {
	r, err := w.row(number)
	if err != nil {
		return nil, err
	}
	if err := w.exec(`DELETE FROM calls WHERE number = ?`, number); err != nil {
		return nil, err
	}
	w.count(&r.Call, -1)
	if _, added := w.words[number]; added {
		delete(w.words, number)
		return r, nil
	}
	delete(w.replace, number)
	return r, w.exec(`DELETE FROM words WHERE rowid = ?`, number)
}
