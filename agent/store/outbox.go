package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/bizra/bizra/governance/budget"
)

// ItemBytesMax limits an item with its step. It is far more than fits into proofs.
const ItemBytesMax = 1 << 20

// Names in the table state.
const (
	stateDay        = "day"        // a [daySum]
	stateUnscrubbed = "unscrubbed" // exists if items were deleted since [Store.Scrub]
)

// daySum is what was spent on a day of UTC.
type daySum struct {
	Day   string        `json:"day"`
	Spent budget.Amount `json:"spent"`
}

// AddItem adds an item to the outbox, and its spending to the sum of its day. The transaction will be synced.
// If the item is longer than [ItemBytesMax], AddItem changes nothing and returns an error.
func (tx *Tx) AddItem(item *Item) error {
	head := item.withoutStep()
	step := asJSON(item.Step)
	if size := len(head) + len(step); size > ItemBytesMax {
		return fmt.Errorf("the record is %d bytes, which exceeds the outbox limit of %d", size, ItemBytesMax)
	}

	tx.exec("INSERT INTO outbox VALUES (NULL, ?, ?, ?, ?)", item.Agent, item.Session, head, step)
	if item.Spent != (budget.Amount{}) {
		day := DayOf(item.At)
		tx.setState(stateDay, daySum{Day: day, Spent: tx.SpentOn(day).Plus(item.Spent)})
	}
	tx.Sync()
	return nil
}

func (i *Item) withoutStep() string {
	head := *i
	head.Step = Step{}
	return asJSON(&head)
}

// SpentOn returns what the items of a day have spent, also the submitted ones. Only the latest day is known.
func (tx *Tx) SpentOn(day string) budget.Amount {
	var sum daySum
	if !tx.readState(stateDay).decode(0, &sum) || sum.Day != day {
		return budget.Amount{}
	}
	return sum.Spent
}

// ReplaceItem changes an item, but not its step.
func (tx *Tx) ReplaceItem(item *Item) {
	tx.exec("UPDATE outbox SET agent = ?, item = ? WHERE seq = ?", item.Agent, item.withoutStep(), int64(item.Seq)) //nolint:gosec // a rowid
}

// ReplaceStep changes an item with its step.
func (tx *Tx) ReplaceStep(item *Item) {
	tx.ReplaceItem(item)
	tx.exec("UPDATE outbox SET steps = ? WHERE seq = ?", asJSON(item.Step), int64(item.Seq)) //nolint:gosec // a rowid
}

// DeleteItem deletes an item that the ledger has.
func (tx *Tx) DeleteItem(seq uint64) {
	tx.exec("DELETE FROM outbox WHERE seq = ?", int64(seq)) //nolint:gosec // a rowid
	tx.setState(stateUnscrubbed, true)
}

// CountItems returns the number of items in the outbox.
func (tx *Tx) CountItems() int { return int(tx.queryRow("SELECT count(*) FROM outbox").number(0)) }

// HasItems reports whether items of an agent wait for a session of the ledger.
func (tx *Tx) HasItems(agentID, session string) bool {
	return tx.queryRow("SELECT 1 FROM outbox WHERE agent = ? AND session = ?", agentID, session) != nil
}

// AgentsWithItems returns the agent_ids that have items.
func (tx *Tx) AgentsWithItems() (agentIDs []string) {
	for r := range tx.queryRows("SELECT DISTINCT agent FROM outbox") {
		agentIDs = append(agentIDs, r.text(0))
	}
	return agentIDs
}

// Items returns the items without their steps, oldest first. It leaves out those of some agents.
func (tx *Tx) Items(exceptAgents ...string) iter.Seq[*Item] {
	const query = `SELECT seq, agent, session, item FROM outbox
		WHERE agent NOT IN (SELECT value FROM json_each(?) WHERE value NOTNULL) ORDER BY seq`

	return func(yield func(*Item) bool) {
		for r := range tx.queryRows(query, asJSON(exceptAgents)) {
			// An item that somebody has damaged still has these columns, which are enough for a stand-in.
			item := &Item{}
			r.decode(3, item)
			item.Seq = uint64(r.number(0)) //nolint:gosec // a rowid
			item.Agent = cmp.Or(item.Agent, r.text(1))
			item.Session = cmp.Or(item.Session, r.text(2))
			if !yield(item) {
				return
			}
		}
	}
}

// ReadStep adds its step to an item, and returns its size in bytes. If this program cannot use it, it sets
// [Item.Unreadable] instead.
func (tx *Tx) ReadStep(item *Item) (size int) {
	found := tx.queryRow("SELECT steps FROM outbox WHERE seq = ?", int64(item.Seq)) //nolint:gosec // a rowid
	step, _ := cutChecksum(found.text(0))
	if item.Version != ItemVersion || !found.decode(0, &item.Step) {
		item.Step = Step{}
		item.Unreadable = step
	}
	return len(step)
}

// Chain returns what the submitter has stored about a session of the ledger: its tip and its signed envelopes.
func (tx *Tx) Chain(session string) []byte {
	return tx.queryRow("SELECT chain FROM chains WHERE session = ?", session).intactJSON(0)
}

// PutChain replaces the result of [Tx.Chain].
func (tx *Tx) PutChain(session string, chain []byte) {
	tx.exec("REPLACE INTO chains VALUES (?, ?)", session, addChecksum(chain))
}

// DeleteChain forgets a session of the ledger.
func (tx *Tx) DeleteChain(session string) { tx.exec("DELETE FROM chains WHERE session = ?", session) }

// ChainSessions returns the sessions that have a chain.
func (tx *Tx) ChainSessions() (sessions []string) {
	for r := range tx.queryRows("SELECT session FROM chains") {
		sessions = append(sessions, r.text(0))
	}
	return sessions
}

// Pauses returns the pauses by agent_id. That of all agents has "".
func (tx *Tx) Pauses() map[string]Pause {
	pauses := map[string]Pause{}
	for r := range tx.queryRows("SELECT pause FROM pauses") {
		var pause Pause
		if r.decode(0, &pause) {
			pauses[pause.Agent] = pause
		}
	}
	return pauses
}

// PutPause begins, changes or ends a pause.
func (tx *Tx) PutPause(pause Pause) {
	if pause.Problem == "" {
		tx.exec("DELETE FROM pauses WHERE agent = ?", pause.Agent)
		return
	}
	tx.exec("REPLACE INTO pauses VALUES (?, ?)", pause.Agent, asJSON(pause))
}

// rewriteTables is for an empty outbox. secure_delete overwrites a deleted row, but not a copy that SQLite left when it
// moved the row to another page. Emptying a table overwrites all its pages. Only the latest chains are kept, because
// the region knows where older sessions stand.
const rewriteTables = `
CREATE TEMP TABLE kept_pending AS SELECT * FROM pending ORDER BY rowid;
CREATE TEMP TABLE kept_chains AS SELECT * FROM chains ORDER BY rowid DESC LIMIT 128;
DELETE FROM outbox;
DELETE FROM pending;
DELETE FROM chains;
INSERT INTO pending SELECT * FROM kept_pending ORDER BY rowid;
INSERT INTO chains SELECT * FROM kept_chains ORDER BY rowid DESC;
DROP TABLE kept_pending;
DROP TABLE kept_chains;`

// Scrub removes the traces of submitted items from the files, because the region may erase their attachments later.
// While other items wait, a stray copy can remain until a later Scrub.
func (s *Store) Scrub(ctx context.Context) error {
	needed := false
	err := s.View(func(tx *Tx) { needed = tx.readState(stateUnscrubbed) != nil })
	if err != nil || !needed {
		return err
	}

	unlock, err := s.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	empty := false
	_, err = s.transact("BEGIN IMMEDIATE", func(tx *Tx) error {
		empty = tx.CountItems() == 0
		if empty {
			tx.exec(rewriteTables)
		}
		return nil
	})
	if err != nil {
		return err
	}
	s.Reached("rewritten")

	// The write-ahead log has old versions of the pages. Calls wait meanwhile, so this must not wait for a reader.
	tx := &Tx{conn: s.conn}
	tx.exec("PRAGMA busy_timeout = 0")
	blocked := tx.queryRow("PRAGMA wal_checkpoint(TRUNCATE)").number(0) != 0
	tx.exec("PRAGMA busy_timeout = " + busyMillis)

	// The mark stays until no trace can be left, so that a later Scrub tries again.
	if empty && !blocked {
		tx.exec("DELETE FROM state WHERE name = ?", stateUnscrubbed)
	}

	if tx.err != nil {
		s.disconnect()
		return s.classifyError(tx.err)
	}
	if blocked {
		return errors.New("another process is reading " + s.path())
	}
	return nil
}
