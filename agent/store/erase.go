package store

import (
	"context"
	"errors"
	"math"
	"reflect"

	"github.com/bizra/bizra/agent/homefile"
)

// Names in the table state.
const (
	stateErasures = "erasures" // an [Erasures]
	stateTraces   = "traces"   // exists if texts were erased since [Store.Compact]
)

// Erasures is what package erasure remembers.
type Erasures struct {
	Cursor  string `json:"cursor,omitempty"`  // how far the region's orders are applied
	Applied int64  `json:"applied,omitempty"` // how often any were
	Failure string `json:"failure,omitempty"` // of the last attempt, unless the region was only unreachable
	Expired string `json:"expired,omitempty"` // identifies the last complete expiry

	MovedAt     string   `json:"moved_at,omitempty"`     // when the home last got another region or name
	FormerNames []string `json:"former_names,omitempty"` // of the home
}

// Erasures returns the home's progress with erasures.
func (tx *Tx) Erasures() (progress Erasures) {
	tx.readState(stateErasures).decode(0, &progress) // without it, all orders are applied again
	return progress
}

// ChangeErasures changes the result of [Tx.Erasures].
func (tx *Tx) ChangeErasures(change func(*Erasures)) {
	progress := tx.Erasures()
	change(&progress)
	tx.setState(stateErasures, progress)
}

// Erased marks a line whose texts were removed.
type Erased struct {
	Expired bool   `json:"expired,omitempty"` // the cause is the retention period, and no operator's order
	Digest  string `json:"digest,omitempty"`  // of a first line as it was, to compare with the proof
}

// WithoutTexts returns the fields of a line that the ledger has too. A new field is erased unless it is listed here.
func (l *LogLine) WithoutTexts(mark Erased) *LogLine {
	kept := &LogLine{
		ID: l.ID, At: l.At, Agent: l.Agent, Version: l.Version, SubagentType: l.SubagentType,
		Permissions: l.Permissions, Tool: l.Tool, Definition: l.Definition, Model: l.Model, Audit: l.Audit,
		Effects: l.Effects, Targets: l.Targets, Main: l.Main, Decision: l.Decision, Observed: l.Observed, Rule: l.Rule,
		AuditRules: l.AuditRules, PendingID: l.PendingID, Awaits: l.Awaits, Micros: l.Micros, Approval: l.Approval,
		Approver: l.Approver, ApprovedBy: l.ApprovedBy, Standing: l.Standing, Result: l.Result, Wasted: l.Wasted,
		Millis: l.Millis, Response: l.Response, Erased: &mark,
	}
	for _, proof := range l.Proofs {
		proof.Message = ""
		kept.Proofs = append(kept.Proofs, proof)
	}

	if l.Ran != nil {
		kept.Ran = &Rewrite{Effects: l.Ran.Effects, Main: l.Ran.Main, Rule: l.Ran.Rule}
	}
	if l.Overruled != nil {
		kept.Overruled = &Ruling{Decision: l.Overruled.Decision, Rule: l.Overruled.Rule}
	}
	if l.Error != "" {
		kept.Error = "erased" // an error explains why a call has no proof
	}
	return kept
}

// OnlyErases reports whether a line is one that [Store.EraseLines] has added.
func (l *LogLine) OnlyErases() bool {
	return l.Erased != nil && reflect.DeepEqual(l, &LogLine{ID: l.ID, Erased: l.Erased, first: l.first})
}

// EraseLines replaces each line of some calls with the result of replace, and adds a line by which an index follows.
// A call's first line comes last, so that an interrupted run leaves no call that only looks erased.
func (s *Store) EraseLines(ctx context.Context, calls map[string]*LogLine, replace func(*LogLine) *LogLine) error {
	for before, more := int64(math.MaxInt64), true; more; {
		err := s.Update(ctx, func(tx *Tx) error {
			page := tx.queryLines("WHERE position < ? ORDER BY position DESC LIMIT ?", before, int64(linesAtATime))
			more = len(page) == linesAtATime
			for _, stored := range page {
				before = stored.position
				if id, isUsual := stored.peekID(); isUsual && calls[id] == nil {
					continue
				}
				if line := parseLine(stored.data); calls[line.ID] != nil && line.Erased == nil {
					tx.replaceLine(stored.position, replace(line))
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (tx *Tx) replaceLine(position int64, line *LogLine) {
	tx.exec("UPDATE log SET line = ? WHERE position = ?", addChecksum(line.Encode()), position)
	tx.setState(stateTraces, true)
	if line.At != "" {
		tx.exec("UPDATE earlier SET args = '' WHERE record = ?", line.ID) // conditions that need them fail closed
		tx.Log(&LogLine{ID: line.ID, Erased: &Erased{Expired: line.Erased.Expired}})
	}
}

// ForgetQuotes deletes what may quote a call: the sources of its conversation's texts, and the summaries of denials.
func (tx *Tx) ForgetQuotes(call *LogLine) {
	for _, name := range []string{call.Conversation, call.Session} {
		key := homefile.KeyOf(name)
		if size := tx.queryRow("SELECT bytes FROM conversations WHERE name = ?", key).number(0); size > 0 {
			tx.evictOrigins(key, size)
		}
	}

	if turn := tx.Turn(call.Session); len(turn.Denials) > 0 {
		turn.Denials = nil
		tx.PutTurn(turn)
	}
	tx.PutTurnSummary(&TurnSummary{Project: call.Project})
}

// ErasedSession returns the name under which pending and earlier calls stay after [Tx.ForgetSession].
func ErasedSession(session string) string { return "erased " + homefile.KeyOf(session) }

// ForgetSession removes the name of a session from all tables but the log.
func (tx *Tx) ForgetSession(session string) {
	tx.exec("UPDATE pending SET session = ? WHERE session = ?", ErasedSession(session), session)
	tx.exec("DELETE FROM turns WHERE session = ?", session)

	// A rule must still see which tools have run.
	var count, erasedCount int
	tx.readState(callCountKey(session)).decode(0, &count)
	tx.readState(callCountKey(ErasedSession(session))).decode(0, &erasedCount)
	if count > 0 {
		tx.exec("UPDATE OR REPLACE earlier SET session = ? WHERE session = ?", ErasedSession(session), session)
		tx.setState(callCountKey(ErasedSession(session)), erasedCount+count)
		tx.exec("DELETE FROM state WHERE name = ?", callCountKey(session))
	}
}

// Compact rewrites the file if texts were erased. secure_delete misses the copies that SQLite left when it moved a row.
func (s *Store) Compact(ctx context.Context) error {
	isNeeded := false
	err := s.View(func(tx *Tx) { isNeeded = tx.readState(stateTraces) != nil })
	if err != nil || !isNeeded {
		return err
	}

	unlock, err := s.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	tx := &Tx{conn: s.conn}
	tx.exec("VACUUM")
	if isBlocked := tx.queryRow("PRAGMA wal_checkpoint(TRUNCATE)").number(0) != 0; isBlocked {
		return errors.New("another process is reading " + s.path())
	}

	tx.exec("DELETE FROM state WHERE name = ?", stateTraces)
	if tx.err != nil {
		s.disconnect()
		return s.classifyError(tx.err)
	}
	return nil
}
