package store

import "fmt"

// Pending is a call that may run, and whose result has not arrived.
type Pending struct {
	Record  string // id in the log
	Session string // of the CLI
	Key     string // by which a result finds its call; several calls may have one key
	Call    []byte // what package record needs to record it, as JSON
	Offered string // the tool by which an integration without the key finds the call, or ""; it is not read back
}

// PutPending adds a pending call, or replaces the one with the same key and record.
func (tx *Tx) PutPending(p Pending) {
	tx.exec(`INSERT INTO pending VALUES (?1, ?2, ?3, ?4, nullif(?5, ''))
		ON CONFLICT DO UPDATE SET call = ?4, offered = excluded.offered`,
		p.Record, p.Session, p.Key, addChecksum(p.Call), p.Offered)
}

// DeletePending deletes a pending call, if it exists.
func (tx *Tx) DeletePending(key, record string) {
	tx.exec("DELETE FROM pending WHERE key = ? AND record = ?", key, record)
}

// PendingWithKey returns the pending calls with a key, oldest first.
func (tx *Tx) PendingWithKey(key string) []Pending { return tx.queryPending("WHERE key = ?", key) }

// PendingOffered returns the pending calls with a [Pending.Offered], oldest first.
func (tx *Tx) PendingOffered(tool string) []Pending {
	return tx.queryPending("WHERE offered = ?", tool)
}

// PendingIn returns the pending calls of a CLI session, oldest first.
func (tx *Tx) PendingIn(session string) []Pending {
	return tx.queryPending("WHERE session IN (?, ?)", session, ErasedSession(session))
}

// AllPending returns all pending calls, oldest first.
func (tx *Tx) AllPending() []Pending { return tx.queryPending("") }

func (tx *Tx) queryPending(where string, args ...any) (all []Pending) {
	for r := range tx.queryRows("SELECT record, session, key, call FROM pending "+where+" ORDER BY rowid", args...) {
		all = append(all, Pending{Record: r.text(0), Session: r.text(1), Key: r.text(2), Call: r.intactJSON(3)})
	}
	return all
}

// responsesKept is how many responses the store remembers. A call has two: one before it runs, and one for its result.
const responsesKept = 40_000

// Response is what an integration was told. It shows that a repeated message is recorded already.
type Response struct {
	Record  string // id in the log; "" if the message is new
	Summary string
}

// Response returns the latest response to the message with a key.
func (tx *Tx) Response(key string) Response {
	found := tx.queryRow("SELECT record, summary FROM responses WHERE key = ?", key)
	return Response{Record: found.text(0), Summary: found.text(1)}
}

// PutResponse remembers a response, and forgets the oldest one if there are too many.
func (tx *Tx) PutResponse(key string, a Response) {
	tx.exec("REPLACE INTO responses VALUES (?, ?, ?)", key, a.Record, a.Summary)
	tx.exec("DELETE FROM responses WHERE rowid <= last_insert_rowid() - ?", int64(responsesKept))
}

// Turn returns the turn for the next event of a CLI session. If the last turn is over, it is a new one. If the stored
// turn is unreadable, the transaction fails with [ErrDamaged].
func (tx *Tx) Turn(session string) *Turn {
	last := &Turn{Number: 1}
	if found := tx.queryRow("SELECT turn FROM turns WHERE session = ?", session); found != nil {
		tx.decodeTurn(found, last)
	}
	last.CLI = session

	if last.Over {
		return &Turn{CLI: session, Number: last.Number + 1, Spent: last.Spent}
	}
	return last
}

// decodeTurn fails the transaction if a turn is unreadable, because an empty one would reset its session's spending.
func (tx *Tx) decodeTurn(stored row, into *Turn) {
	if !stored.decode(0, into) && tx.err == nil {
		tx.err = fmt.Errorf("%w (a session's turn is unreadable)", ErrDamaged)
	}
}

// checkTurns fails the transaction if any turn is unreadable.
func (tx *Tx) checkTurns() {
	for stored := range tx.queryRows("SELECT turn FROM turns") {
		tx.decodeTurn(stored, &Turn{})
	}
}

// PutTurn replaces the latest turn of its session.
func (tx *Tx) PutTurn(turn *Turn) {
	// The row stays forever, because a session can be resumed. So it keeps only what the next turn needs.
	if turn.Over {
		turn = &Turn{CLI: turn.CLI, Number: turn.Number, Over: true, Spent: turn.Spent}
	}

	tx.exec("INSERT INTO turns VALUES (?1, ?2) ON CONFLICT DO UPDATE SET turn = ?2", turn.CLI, asJSON(turn))
}

// OpenTurns returns the turns that are not over.
func (tx *Tx) OpenTurns() (turns []Turn) {
	for r := range tx.queryRows("SELECT turn FROM turns") {
		var turn Turn
		if r.decode(0, &turn) && !turn.Over {
			turns = append(turns, turn)
		}
	}
	return turns
}

// BudgetUsed returns the number of calls that count toward a budget, including running ones.
func (tx *Tx) BudgetUsed(key string) (calls int64) {
	tx.readState("budget "+key).decode(0, &calls)
	return calls
}

// PutBudgetUsed sets the result of [Tx.BudgetUsed]. The row stays forever, because a conversation can be resumed.
func (tx *Tx) PutBudgetUsed(key string, calls int64) { tx.setState("budget "+key, calls) }

// TurnSummary returns the summary of the last turn in a project. It is empty if there was none.
func (tx *Tx) TurnSummary(project string) (memo TurnSummary) {
	tx.readState("memo "+project).decode(0, &memo)
	return memo
}

// PutTurnSummary replaces the summary of its project. One without denials says nothing, and is not stored.
func (tx *Tx) PutTurnSummary(memo *TurnSummary) {
	if len(memo.Denials) == 0 {
		tx.exec("DELETE FROM state WHERE name = ?", "memo "+memo.Project)
		return
	}
	tx.setState("memo "+memo.Project, memo)
}
