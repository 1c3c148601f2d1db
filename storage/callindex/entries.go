package callindex

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"slices"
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
// classes, because only known actions make entries. So every combination of filters reads at most one page from each
// class, however rare its entries are.
//
// A row has a run: consecutive entries of a scope and a class, from one transaction.
const entrySchema = `
CREATE TABLE classes (class INTEGER PRIMARY KEY, action TEXT NOT NULL, gate TEXT NOT NULL, UNIQUE (action, gate));
CREATE TABLE entries (
	scope INTEGER, class INTEGER,
	entry   INTEGER, -- the last of a run
	earlier TEXT,    -- how far each of the others is before it, each after a space
	PRIMARY KEY (scope, class, entry)
) WITHOUT ROWID;
-- proofs of five minutes, and the newest entry among them
CREATE TABLE gates (slot INTEGER, gate TEXT, n INTEGER NOT NULL, newest INTEGER NOT NULL,
	PRIMARY KEY (slot, gate)) WITHOUT ROWID;
CREATE TABLE sessions (newest INTEGER PRIMARY KEY, id TEXT NOT NULL UNIQUE,
	active INTEGER NOT NULL, denied INTEGER NOT NULL,
	opening INTEGER NOT NULL); -- the entry that opened it; 0 if the index has not seen it
-- entries at which the region's clock went back, with its readings before and after
CREATE TABLE setbacks (entry INTEGER PRIMARY KEY, before INTEGER NOT NULL, after INTEGER NOT NULL);
`

// cursorClock is the region's clock at the last indexed entry.
const cursorClock = "clock"

// runEntriesMax is small, because a search may read a run for each entry that it returns.
const runEntriesMax = 32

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
		keys.Session = entry.at("session").String()
	}
	if keys.Action == action.SessionTransition {
		keys.To = cmp.Or(entry.at("to").String(), "computing")
		keys.Previous = entry.at("previous").String()
	}

	// A step without a tip names the federation document, which is no parent.
	if entry.Outcome.From != "" {
		keys.Ancestor = entry.at("ancestor").String()
		for _, head := range entry.at("heads").Elems() {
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
		return 0 // SQLite stores it in no bytes
	}
	sum := sha256.Sum256([]byte(agent + "\x00" + session))
	return int64(binary.BigEndian.Uint64(sum[:]))<<2 | int64(min(len(agent), 1)<<1|min(len(session), 1)) //nolint:gosec // any 62 bits
}

// entryClass is a row of the table classes.
type entryClass struct {
	action string
	gate   wire.Gate
}

// classOf returns the number of a class, and adds the class if it is new.
func (w *Writer) classOf(class entryClass) (number int64) {
	w.exec(`INSERT OR IGNORE INTO classes (action, gate) VALUES (?, ?)`, class.action, string(class.gate))
	w.one(&number, `SELECT class FROM classes WHERE action = ? AND gate = ?`, class.action, string(class.gate))
	return number
}

// addEntries adds the results of [Keys].
func (w *Writer) addEntries(list []wire.Entry) {
	w.addRuns(list)
	w.addGates(list)
	w.addSessions(list)
	w.addSetbacks(list)
}

// addSetbacks notes where the region's clock went back; see [Index.Setbacks].
func (w *Writer) addSetbacks(list []wire.Entry) {
	clock := w.position(cursorClock)
	for i := range list {
		before := clock
		clock = int64(list[i].RecordedAt())
		if clock < before {
			w.exec(`INSERT INTO setbacks VALUES (?, ?, ?)`, list[i].Index, before, clock)
		}
	}
	_ = w.SetCursor(cursorClock, strconv.FormatInt(clock, 10)) // the writer keeps the error
}

// addRuns lists each entry in its scopes.
func (w *Writer) addRuns(list []wire.Entry) {
	type group struct {
		agent, session string
		class          int64
	}
	groups := map[group][]int64{}
	classes := map[entryClass]int64{}
	for i := range list {
		entry := &list[i]
		key := entryClass{entry.Action, entry.Gate}
		class, known := classes[key]
		if !known {
			class = w.classOf(key)
			classes[key] = class
		}

		// An entry is listed for the whole ledger, for its agent, for its session, and for both together.
		scopes := [][2]string{{}, {entry.AgentID, ""}, {"", entry.Session}, {entry.AgentID, entry.Session}}
		for n, scope := range scopes {
			// A scope repeats if the entry has no agent or no session.
			if slices.Contains(scopes[:n], scope) {
				continue
			}
			g := group{scope[0], scope[1], class}
			groups[g] = append(groups[g], entry.Index)
		}
	}

	for g, indexes := range groups {
		scope := scopeOf(g.agent, g.session)
		for run := range slices.Chunk(indexes, runEntriesMax) {
			last, earlier := encodeRun(run)
			w.exec(`INSERT INTO entries VALUES (?, ?, ?, ?)`, scope, g.class, last, earlier)
		}
	}
}

// encodeRun returns the columns of a run.
func encodeRun(run []int64) (last int64, earlier string) {
	last = run[len(run)-1]

	text := make([]byte, 0, runEntriesMax*len(" 1000"))
	for _, index := range run[:len(run)-1] {
		text = append(text, ' ')
		text = strconv.AppendInt(text, last-index, 10)
	}
	return last, string(text)
}

// appendRun appends the entries of a run, given the concatenation of its columns.
func appendRun(indexes []int64, run string) ([]int64, error) {
	lastText, earlier, _ := strings.Cut(run, " ")
	last, err := strconv.ParseInt(lastText, 10, 64)
	if err != nil {
		return nil, errUnreadableRow
	}

	for text := range strings.FieldsSeq(earlier) {
		distance, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return nil, errUnreadableRow
		}
		indexes = append(indexes, last-distance)
	}
	return append(indexes, last), nil
}

// addGates counts the proofs among some entries.
func (w *Writer) addGates(list []wire.Entry) {
	type slot struct {
		slot int64
		gate string
	}
	counts := map[slot]int64{}
	newest := map[slot]int64{}
	for i := range list {
		entry := &list[i]

		// Only the actions of proofs have a dot in their names.
		if strings.Contains(entry.Action, ".") {
			key := slot{slotOf(entry.RecordedAt().Time()), string(entry.Gate)}
			counts[key]++
			newest[key] = entry.Index
		}
	}

	for c, n := range counts {
		w.exec(`INSERT INTO gates VALUES (?, ?, ?3, ?4) ON CONFLICT DO UPDATE SET n = n + ?3, newest = ?4`,
			c.slot, c.gate, n, newest[c])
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

	const change = `SET newest = ?1, active = ?3, denied = denied + ?4, opening = max(opening, ?5)`
	for id, s := range sessions {
		statement := `UPDATE sessions ` + change + ` WHERE id = ?2`
		if exists[id] {
			statement = `INSERT OR FAIL INTO sessions VALUES (?1, ?2, ?3, ?4, ?5) ON CONFLICT (id) DO UPDATE ` + change
		}
		w.exec(statement, s.Latest, id, int64(s.Active), s.Denied, openings[id])
	}
}

// newestEntries selects enough runs of each class for one page, in order and with commas between them. The first run
// that ends after the range may begin in it. It may also add nothing, so the limit is one higher.
const newestEntries = `SELECT low, (SELECT coalesce(group_concat(run), '') FROM (
		SELECT entry || earlier AS run FROM entries WHERE scope = ?1 AND class = c.class AND entry >= low
			AND entry <= coalesce((SELECT min(entry) FROM entries
				WHERE scope = ?1 AND class = c.class AND entry >= ?3), ?3)
			ORDER BY entry DESC LIMIT ?4 + 1))
	FROM (SELECT max(?2, ` + firstEntry + `) AS low) CROSS JOIN classes c
	WHERE ?5 IN ('', action) AND ?6 IN ('', gate) AND ?7 IN ('', iif(gate = '', 'accepted', 'denied'))`

// classRuns is a row of [newestEntries].
type classRuns struct {
	from int64 // the first entry of the range that is not pruned
	runs string
}

// page decodes runs until it has at least limit entries in the range. They are not sorted.
func (c classRuns) page(before int64, limit int) (page []int64, err error) {
	var run []int64
	for rest := c.runs; rest != "" && len(page) < limit; {
		var text string
		text, rest, _ = strings.Cut(rest, ",")
		run, err = appendRun(run[:0], text)
		if err != nil {
			return nil, err
		}

		for _, index := range run {
			if index >= c.from && index < before {
				page = append(page, index)
			}
		}
	}
	return page, nil
}

// Entries returns the indexes of the entries that a query selects. From, Before and Limit have no defaults here. The
// caller must translate Since, Until and Search into the other fields.
func (x *Index) Entries(ctx context.Context, q wire.EntryQuery) ([]int64, error) {
	query := newestEntries
	if q.OldestFirst {
		query = strings.ReplaceAll(query, " DESC", "")
	}

	args := []any{scopeOf(q.Agent, q.Session), q.From, q.Before, q.Limit, q.Action, string(q.Gate), q.Outcome}
	classes, err := search(ctx, x, query, args, func(c *classRuns) []any { return []any{&c.from, &c.runs} })
	if err != nil {
		return nil, err
	}

	var indexes []int64
	for _, class := range classes {
		page, err := class.page(q.Before, q.Limit)
		if err != nil {
			return nil, x.explained(err)
		}
		indexes = append(indexes, page...)
	}

	slices.Sort(indexes)
	if !q.OldestFirst {
		slices.Reverse(indexes)
	}
	return indexes[:min(len(indexes), q.Limit)], nil
}

// Setbacks returns the indexes of the entries at which the region's clock went back to before since or until, in order.
// Between two of them, the entries of that period are consecutive.
func (x *Index) Setbacks(ctx context.Context, since, until time.Time) ([]int64, error) {
	const query = `SELECT entry FROM setbacks
		WHERE (after < ?1 AND ?1 <= before) OR (after < ?2 AND ?2 <= before) ORDER BY entry`
	args := []any{since.UnixMilli(), until.UnixMilli()}
	return search(ctx, x, query, args, func(index *int64) []any { return []any{index} })
}

// GateCounts counts the proofs between two times by the gate that refused them, with the same steps as
// [Index.Counts].
func (x *Index) GateCounts(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.GateCount, error) {
	return searchSteps(ctx, x, since, until, step, `SELECT `+stepTime+`, gate, sum(n) FROM gates
		WHERE slot >= ?1 AND slot < ?2 GROUP BY (slot - ?1) / ?3, 2 ORDER BY 1, 2 LIMIT ?4`,
		func(c *wire.GateCount) []any { return []any{&c.At, &c.Gate, &c.Proofs} })
}

// Sessions lists the sessions whose latest entry has an index below before, the most recent first. With an id, it lists
// only that one, and with a prefix and "*", the first 1,000 whose ids begin with it. Of [wire.Session], it sets only
// the id.
func (x *Index) Sessions(ctx context.Context, id string, before int64, limit int) ([]wire.ActiveSession, error) {
	only := "?1 = ''"
	if strings.HasSuffix(id, "*") { // no id has this character, and all of theirs are below '~'
		only = "newest IN (SELECT newest FROM sessions WHERE id >= rtrim(?1, '*') " +
			"AND id < rtrim(?1, '*') || '~' ORDER BY id LIMIT 1000)"
	} else if id != "" {
		only = "id = ?1"
	}
	return search(ctx, x,
		`SELECT id, newest, active, denied FROM sessions WHERE `+only+`
			AND newest >= `+firstEntry+` AND newest < ?2 ORDER BY newest DESC LIMIT ?3`,
		[]any{id, before, limit},
		func(s *wire.ActiveSession) []any { return []any{&s.ID, &s.Latest, &s.Active, &s.Denied} })
}

// Opening returns the index of the entry that opened the latest session with an id, or 0 if it is not known.
func (x *Index) Opening(ctx context.Context, id string) (int64, error) {
	const query = `SELECT opening FROM sessions WHERE id = ?`
	found, err := search(ctx, x, query, []any{id}, func(index *int64) []any { return []any{index} })
	if len(found) == 0 {
		return 0, err
	}
	return found[0], nil
}
