package activity

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// The tables for all entries of the ledger. They have no texts, so an erasure does not concern them: a search gives
// indexes, and the caller reads those entries from the ledger.
//
// An entry has a row in up to four scopes: that of all entries, of its agent, of its session, and of both. There are
// few classes, because only known actions make entries. So every combination of filters reads at most one page from
// each class, however rare its entries are.
const entrySchema = `
CREATE TABLE classes (class INTEGER PRIMARY KEY, action TEXT NOT NULL, gate TEXT NOT NULL, UNIQUE (action, gate));
CREATE TABLE entries (scope INTEGER, class INTEGER, entry INTEGER, PRIMARY KEY (scope, class, entry)) WITHOUT ROWID;
-- proofs of five minutes, and the newest entry among them
CREATE TABLE gates (slot INTEGER, gate TEXT, n INTEGER NOT NULL, newest INTEGER NOT NULL,
	PRIMARY KEY (slot, gate)) WITHOUT ROWID;
CREATE TABLE sessions (newest INTEGER PRIMARY KEY, id TEXT NOT NULL UNIQUE,
	active INTEGER NOT NULL, denied INTEGER NOT NULL);
`

// Keys returns an entry with only the fields that the index needs.
func Keys(entry *fsm.Entry) wire.Entry {
	keys := wire.Entry{Index: entry.Index, Time: outcome.Time(entry.TimeMillis), Action: entry.Kind}
	if entry.AheadMillis != 0 {
		keys.ClockTime = outcome.Time(entry.ClockMillis())
	}
	if b := entry.Outcome.Breaker; b != nil {
		keys.AgentID = b.AgentID
	}
	if entry.Envelope == nil {
		return keys
	}

	keys.Action = entry.Envelope.Payload.Action
	keys.AgentID = entry.Envelope.Sender.AgentID
	keys.Gate = wire.GateOf(&wire.Receipt{
		Code:    entry.Outcome.Code,
		Reason:  entry.Outcome.Reason,
		Index:   &entry.Index,
		Action:  keys.Action,
		Details: entry.Outcome.Details,
	})
	if action.SessionFamily.Has(keys.Action) {
		keys.Session = text(entry.Envelope.Payload.Data, "session")
	}
	if data := entry.Envelope.Payload.Data; keys.Session != "" && keys.Action != action.SessionOpen {
		keys.To = text(data, "to")
		keys.Ancestor = text(data, "ancestor")
		for _, head := range data.At("heads").Elems() {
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

// addEntries adds the results of [Keys]. It groups them, because a statement costs more than a row.
func (w *Writer) addEntries(list []wire.Entry) {
	type group struct{ agent, session, actionName, gate string }
	type slot struct {
		slot int64
		gate string
	}
	groups := map[group][]int64{}
	counts := map[slot]int64{}
	newest := map[slot]int64{}
	for i := range list {
		entry := &list[i]
		gate := string(entry.Gate)
		if groups[group{"", "", entry.Action, gate}] == nil {
			w.exec(`INSERT OR IGNORE INTO classes (action, gate) VALUES (?, ?)`, entry.Action, gate)
		}

		// An entry is listed for the whole ledger, for its agent, for its session, and for both together.
		scopes := [][2]string{{}, {entry.AgentID, ""}, {"", entry.Session}, {entry.AgentID, entry.Session}}
		for n, scope := range scopes {
			// A scope repeats if the entry has no agent or no session.
			if slices.Contains(scopes[:n], scope) {
				continue
			}
			g := group{scope[0], scope[1], entry.Action, gate}
			groups[g] = append(groups[g], entry.Index)
		}

		// Only the actions of proofs have a dot in their names.
		if strings.Contains(entry.Action, ".") {
			key := slot{slotOf(entry.Recorded().Time()), gate}
			counts[key]++
			newest[key] = entry.Index
		}
	}

	for g, indexes := range groups {
		array, _ := json.Marshal(indexes) //nolint:errchkjson // numbers
		// OR FAIL spares SQLite a journal for the statement. An error rolls back the whole transaction anyway.
		w.exec(`INSERT OR FAIL INTO entries
			SELECT ?, class, value FROM classes, json_each(?) WHERE action = ? AND gate = ?`,
			scopeOf(g.agent, g.session), string(array), g.actionName, g.gate)
	}

	for c, n := range counts {
		w.exec(`INSERT INTO gates VALUES (?, ?, ?3, ?4) ON CONFLICT DO UPDATE SET n = n + ?3, newest = ?4`,
			c.slot, c.gate, n, newest[c])
	}

	w.addSessions(list)
}

// addSessions updates the sessions of some results of [Keys].
func (w *Writer) addSessions(list []wire.Entry) {
	sessions := map[string]wire.ActiveSession{}
	exists := map[string]bool{}
	for i := range list {
		entry := &list[i]
		if entry.Session == "" {
			continue
		}

		// Proofs from before a session opened are not its steps, so its count starts again.
		if entry.Action == action.SessionOpen && entry.Gate == "" {
			w.exec(`DELETE FROM sessions WHERE id = ?`, entry.Session)
			delete(sessions, entry.Session)
		}

		s := sessions[entry.Session]
		s.Newest = entry.Index
		s.Active = entry.Time
		if entry.Gate == "" {
			exists[entry.Session] = true // even if the entry that opened it is pruned
		} else {
			s.Denied++
		}
		sessions[entry.Session] = s
	}

	const change = `SET newest = ?1, active = ?3, denied = denied + ?4`
	for id, s := range sessions {
		statement := `UPDATE sessions ` + change + ` WHERE id = ?2`
		if exists[id] {
			statement = `INSERT INTO sessions VALUES (?1, ?2, ?3, ?4) ON CONFLICT (id) DO UPDATE ` + change
		}
		w.exec(statement, s.Newest, id, int64(s.Active), s.Denied)
	}
}

// newestEntries merges one page of each class.
const newestEntries = `SELECT value FROM classes c CROSS JOIN json_each((SELECT json_group_array(entry) FROM (
		SELECT entry FROM entries WHERE scope = ?1 AND class = c.class
			AND entry >= max(?2, ` + firstEntry + `) AND entry < ?3
			ORDER BY entry DESC LIMIT ?4)))
	WHERE ?5 IN ('', action) AND ?6 IN ('', gate) AND ?7 IN ('', iif(gate = '', 'accepted', 'denied'))
		ORDER BY value DESC LIMIT ?4`

// Entries returns the indexes of the entries that a query selects. From, Before and Limit have no defaults here. The
// caller must translate Since, Until and Search into the other fields.
func (x *Index) Entries(ctx context.Context, q wire.EntryQuery) ([]int64, error) {
	query := newestEntries
	if q.OldestFirst {
		query = strings.ReplaceAll(query, " DESC", "")
	}

	args := []any{scopeOf(q.Agent, q.Session), q.From, q.Before, q.Limit, q.Action, string(q.Gate), q.Outcome}
	return search(ctx, x, query, args, func(i *int64) []any { return []any{i} })
}

// GateCounts counts the proofs between two log times by the gate that refused them, with the same steps as
// [Index.Counts].
func (x *Index) GateCounts(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.GateCount, error) {
	return searchSteps(ctx, x, since, until, step, `SELECT `+stepTime+`, gate, sum(n) FROM gates
		WHERE slot >= ?1 AND slot < ?2 GROUP BY (slot - ?1) / ?3, 2 ORDER BY 1, 2 LIMIT ?4`,
		func(c *wire.GateCount) []any { return []any{&c.At, &c.Gate, &c.Proofs} })
}

// Sessions lists the sessions whose newest entry has an index below before, the most recent first. With an id, it lists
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
		func(s *wire.ActiveSession) []any { return []any{&s.ID, &s.Newest, &s.Active, &s.Denied} })
}
