package callindex

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

// The tables for all entries of the ledger. They have no attachments, so an erasure does not concern them: a search
// gives indexes, and the caller reads those entries from the ledger.
//
// An entry is in up to four scopes: that of all entries, of its agent, of its session, and of both. There are few
// classes, because only known actions make entries.
//
// entries is a full-text index, in which an entry has one word for each of its scopes: the scope, and then its class.
// Every combination of filters is therefore a union of words, and reads only the entries that it returns, however rare
// they are. With a word for each filter, it would be an intersection, which can read the whole ledger and find nothing.
const entrySchema = `
CREATE TABLE classes (class INTEGER PRIMARY KEY, action TEXT NOT NULL, gate TEXT NOT NULL, UNIQUE (action, gate));
CREATE VIRTUAL TABLE entries USING fts5 (keys, content='', contentless_delete=1, detail=none, tokenize=ascii);
-- proofs of five minutes, and the newest entry among them
CREATE TABLE gates (slot INTEGER, gate TEXT, n INTEGER NOT NULL, newest INTEGER NOT NULL,
	PRIMARY KEY (slot, gate)) WITHOUT ROWID;
-- The rows stay in the order of their creation, so those of the active sessions share few pages.
CREATE TABLE sessions (newest INTEGER NOT NULL, id TEXT NOT NULL UNIQUE,
	active INTEGER NOT NULL, denied INTEGER NOT NULL,
	opening INTEGER NOT NULL); -- the entry that opened it; 0 if the index has not seen it
CREATE INDEX sessions_newest ON sessions (newest);
-- entries at which the region's clock went back, with its readings before and after
CREATE TABLE setbacks (entry INTEGER PRIMARY KEY, before INTEGER NOT NULL, after INTEGER NOT NULL);
`

// cursorClock is the region's clock at the last indexed entry.
const cursorClock = "clock"

// Keys returns an entry with only the fields that the index needs.
func Keys(entry *entry.Entry) wire.Entry { return parseEntry(entry).keys }

func keysOf(entry *parsedEntry) wire.Entry {
	keys := wire.Entry{Index: entry.Index, Time: outcome.Time(entry.TimeMillis), Action: entry.Kind}
	if entry.AheadMillis != 0 {
		keys.ClockTime = outcome.Time(entry.ClockMillis())
	}
	if entry.Envelope == nil {
		return keys
	}

	keys.Action = entry.Envelope.Payload.Action
	keys.AgentID = entry.Envelope.Sender.AgentID
	keys.Gate = wire.GateOf(calls.ReceiptOf(entry.Entry))
	if action.SessionFamily.Has(keys.Action) {
		keys.Session = entry.field("session").String()
	}
	if keys.Action == action.SessionTransition {
		keys.To = cmp.Or(entry.field("to").String(), "computing")
		keys.Previous = entry.field("previous").String()
	}

	// A step without a tip names the federation document, which is no parent.
	if entry.Outcome.From != "" {
		keys.Ancestor = entry.field("ancestor").String()
		for _, head := range entry.field("heads").Elems() {
			keys.Parents = append(keys.Parents, head.String())
		}
		if keys.Parents == nil {
			keys.Parents = []string{entry.Envelope.Payload.StateHash}
		}
	}

	return keys
}

// scopeOf returns the number of a scope. The hash is cryptographic, so that no agent can choose a name in the scope of
// another. An agent that chooses two names can make their hashes equal. So two bits say which names are set, and the
// scopes of one entry always differ.
func scopeOf(agent, session string) int64 {
	if agent == "" && session == "" {
		return 0
	}
	sum := sha256.Sum256([]byte(agent + "\x00" + session))
	return int64(binary.BigEndian.Uint64(sum[:]))<<2 | int64(min(len(agent), 1)<<1|min(len(session), 1)) //nolint:gosec // any 62 bits
}

// appendScope appends the beginning of a word of the table entries. The number of a class completes it.
func appendScope(text []byte, agent, session string) []byte {
	const base = 32 // so no digit is an x

	text = strconv.AppendUint(text, uint64(scopeOf(agent, session)), base) //nolint:gosec // any 64 bits
	return append(text, 'x')
}

// entryKeys is a row of the table entries.
type entryKeys struct {
	index int64
	words string
}

// entryClass is a row of the table classes.
type entryClass struct {
	action string
	gate   wire.Gate
}

// classOf returns the number of a class, and adds the class if it is new.
func (w *Writer) classOf(class entryClass) (number int64) {
	w.exec(`INSERT OR IGNORE INTO classes (action, gate) VALUES (?, ?)`, class.action, string(class.gate))
	w.queryValue(&number, `SELECT class FROM classes WHERE action = ? AND gate = ?`, class.action, string(class.gate))
	return number
}

// addEntries adds the results of [Keys].
func (w *Writer) addEntries(list []wire.Entry) {
	w.addKeys(list)
	w.addGates(list)
	w.addSessions(list)
	w.addSetbacks(list)
}

// addSetbacks notes where the region's clock went back; see [Index.Setbacks].
func (w *Writer) addSetbacks(list []wire.Entry) {
	clock := w.cursorIndex(cursorClock)
	for i := range list {
		before := clock
		clock = int64(list[i].RecordedAt())
		if clock < before {
			w.exec(`INSERT INTO setbacks VALUES (?, ?, ?)`, list[i].Index, before, clock)
		}
	}
	_ = w.SetCursor(cursorClock, strconv.FormatInt(clock, 10)) // the writer keeps the error
}

// addKeys lists each entry in its scopes.
func (w *Writer) addKeys(list []wire.Entry) {
	classes := map[entryClass]int64{}
	var words []byte
	for i := range list {
		entry := &list[i]
		key := entryClass{entry.Action, entry.Gate}
		class, known := classes[key]
		if !known {
			class = w.classOf(key)
			classes[key] = class
		}

		// A word repeats if the entry has no agent or no session, which does not change the index.
		scopes := [][2]string{{}, {entry.AgentID, ""}, {"", entry.Session}, {entry.AgentID, entry.Session}}
		words = words[:0]
		for _, scope := range scopes {
			words = appendScope(words, scope[0], scope[1])
			words = strconv.AppendInt(words, class, 10)
			words = append(words, ' ')
		}
		w.newEntries = append(w.newEntries, entryKeys{entry.Index, string(words)})
	}
}

// addGates counts the proofs among some entries.
func (w *Writer) addGates(list []wire.Entry) {
	type slot struct {
		slot int64
		gate string
	}
	counts := map[slot]int64{}
	latest := map[slot]int64{}
	for i := range list {
		entry := &list[i]

		// Only the actions of proofs have a dot in their names.
		if strings.Contains(entry.Action, ".") {
			key := slot{slotOf(entry.RecordedAt().Time()), string(entry.Gate)}
			counts[key]++
			latest[key] = entry.Index
		}
	}

	for c, n := range counts {
		w.exec(`INSERT INTO gates VALUES (?, ?, ?3, ?4) ON CONFLICT DO UPDATE SET n = n + ?3, newest = ?4`,
			c.slot, c.gate, n, latest[c])
	}
}

// addSessions updates the sessions of some results of [Keys].
func (w *Writer) addSessions(list []wire.Entry) {
	sessions := map[string]wire.ActiveSession{}
	openings := map[string]int64{}
	exists := map[string]bool{}
	for i := range list {
		entry := &list[i]
		if entry.Session == "" {
			continue
		}

		// Proofs from before a session opened are not its steps, so its count starts again.
		if entry.Gate == "" && len(entry.Parents) == 0 {
			w.exec(`DELETE FROM sessions WHERE id = ?`, entry.Session)
			delete(sessions, entry.Session)
			openings[entry.Session] = entry.Index
		}

		s := sessions[entry.Session]
		s.Latest = entry.Index
		s.Active = entry.Time
		if entry.Gate == "" {
			exists[entry.Session] = true // even if the entry that opened it is pruned
		} else {
			s.Denied++
		}
		sessions[entry.Session] = s
	}

	var rows []any
	for id, s := range sessions {
		if exists[id] {
			rows = append(rows, s.Latest, id, int64(s.Active), s.Denied, openings[id])
			continue
		}

		// Denied proofs alone create no session.
		w.exec(`UPDATE sessions SET newest = ?, active = ?, denied = denied + ? WHERE id = ?`,
			s.Latest, int64(s.Active), s.Denied, id)
	}
	w.insertRows(upsertSessions, `(?, ?, ?, ?, ?)`, rows)
}

const upsertSessions = `INSERT OR FAIL INTO sessions VALUES %s ON CONFLICT (id) DO UPDATE
	SET newest = excluded.newest, active = excluded.active, denied = denied + excluded.denied,
		opening = max(opening, excluded.opening)`

// selectEntries returns the statement and the arguments of [Index.Entries].
func selectEntries(q wire.EntryQuery) (query string, args []any) {
	// If no class passes the filters, the scope alone is a word that no entry has.
	query = `SELECT rowid FROM entries
		WHERE entries MATCH (SELECT coalesce(group_concat(?1 || class, ' OR '), ?1) FROM classes
				WHERE ?5 IN ('', action) AND ?6 IN ('', gate) AND ?7 IN ('', iif(gate = '', 'accepted', 'denied')))
			AND rowid >= max(?2, ` + firstEntry + `) AND rowid < ?3
		ORDER BY rowid DESC LIMIT ?4`
	if q.OldestFirst {
		query = strings.ReplaceAll(query, " DESC", "")
	}

	scope := string(appendScope(nil, q.Agent, q.Session))
	return query, []any{scope, q.From, q.Before, q.Limit, q.Action, string(q.Gate), q.Outcome}
}

// Entries returns the indexes of the entries that a query selects. From, Before and Limit have no defaults here. The
// caller must translate Since, Until and Search into the other fields.
func (x *Index) Entries(ctx context.Context, q wire.EntryQuery) ([]int64, error) {
	query, args := selectEntries(q)
	return queryAll(ctx, x, query, args, func(index *int64) []any { return []any{index} })
}

// Setbacks returns the indexes of the entries at which the region's clock went back to before since or until, in order.
// Between two of them, the entries of that period are consecutive.
func (x *Index) Setbacks(ctx context.Context, since, until time.Time) ([]int64, error) {
	const query = `SELECT entry FROM setbacks
		WHERE (after < ?1 AND ?1 <= before) OR (after < ?2 AND ?2 <= before) ORDER BY entry`
	args := []any{since.UnixMilli(), until.UnixMilli()}
	return queryAll(ctx, x, query, args, func(index *int64) []any { return []any{index} })
}

// GateCounts counts the proofs between two times by the gate that refused them, with the same steps as
// [Index.Counts].
func (x *Index) GateCounts(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.GateCount, error) {
	return queryTimeBuckets(ctx, x, since, until, step, `SELECT `+stepTime+`, gate, sum(n) FROM gates
		WHERE slot >= ?1 AND slot < ?2 GROUP BY (slot - ?1) / ?3, 2 ORDER BY 1, 2 LIMIT ?4`,
		func(c *wire.GateCount) []any { return []any{&c.At, &c.Gate, &c.Proofs} })
}

// Sessions lists the sessions whose latest entry has an index below before, the most recent first. With an id, it lists
// only that one, and with a prefix and "*", the first 1,000 whose ids begin with it. Of [wire.Session], it sets only
// the id.
func (x *Index) Sessions(ctx context.Context, id string, before int64, limit int) ([]wire.ActiveSession, error) {
	return queryAll(ctx, x, selectSessions(id), []any{id, before, limit},
		func(s *wire.ActiveSession) []any { return []any{&s.ID, &s.Latest, &s.Active, &s.Denied} })
}

// selectSessions returns the statement of [Index.Sessions].
func selectSessions(id string) string {
	only := "?1 = ''"
	if strings.HasSuffix(id, "*") { // no id has this character, and all of theirs are below '~'
		only = "newest IN (SELECT newest FROM sessions WHERE id >= rtrim(?1, '*') " +
			"AND id < rtrim(?1, '*') || '~' ORDER BY id LIMIT 1000)"
	} else if id != "" {
		only = "id = ?1"
	}

	return `SELECT id, newest, active, denied FROM sessions WHERE ` + only + `
		AND newest >= ` + firstEntry + ` AND newest < ?2 ORDER BY newest DESC LIMIT ?3`
}

// Opening returns the index of the entry that opened the latest session with an id, or 0 if it is not known.
func (x *Index) Opening(ctx context.Context, id string) (int64, error) {
	const query = `SELECT opening FROM sessions WHERE id = ?`
	found, err := queryAll(ctx, x, query, []any{id}, func(index *int64) []any { return []any{index} })
	if len(found) == 0 {
		return 0, err
	}
	return found[0], nil
}
