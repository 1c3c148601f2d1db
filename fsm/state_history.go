package fsm

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
)

// For each session, the store has the index of the entry that changed it last, and the session's record under that
// index. The entry has the record's hash. The nodes of a session are not stored. Each is computed from its entry, and
// the row of that entry has the index of the session's previous entry.

// stepIndexInterval is the spacing of the step index ([keyStep]), which maps every 64th node of a session to its entry.
// Other nodes are found by following rows backward from there.
const stepIndexInterval = 64

func sessionKey(id string) []byte {
	return append(append(make([]byte, 0, 1+len(id)), keySession), id...)
}

// stepKey returns the key in the step index, which locates every [stepIndexInterval]th step of a session, for the step
// number rounded down to that interval.
func stepKey(id string, number uint64) []byte {
	b := append(append(make([]byte, 0, 1+len(id)+1+8), keyStep), id...)
	return binary.BigEndian.AppendUint64(append(b, 0), number/stepIndexInterval)
}

// loadSession reads a session and the index of the latest entry that changed it. rec is nil if there is no such
// session, or if it has expired because that entry is before horizon.
func loadSession(g store.Getter, id string, horizon int64) (rec *sessionRecord, index int64, err error) {
	b, err := g.Get(sessionKey(id))
	if errors.Is(err, store.ErrNotFound) {
		return nil, 0, nil
	}
	if err == nil {
		index, err = kv.ParseIndex(b)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("look up session %q: %w", id, err)
	}

	// The session has expired. Its record may still be stored, but the result must not depend on what this node has
	// pruned.
	if index < horizon {
		return nil, 0, nil
	}

	rec = new(sessionRecord)
	found, err := kv.Load(g, kv.Numbered(keyRecord, index), rec)
	if err == nil && (!found || rec.Session.ID != id) {
		err = fmt.Errorf("%w: entry %d does not contain the record of session %q", ErrDiverged, index, id)
	}
	return rec, index, err
}

// cachedSession is a session that changed recently. It leaves the cache when the horizon passes it.
type cachedSession struct {
	record *sessionRecord
	index  int64 // of the latest entry that changed it
	bytes  int   // estimate of the record's memory: twice its encoding
}

func newSessionCache() generationalCache[cachedSession] {
	return newGenerationalCache(cacheRecordsMax, func(s cachedSession) int { return s.bytes })
}

// lookupSession is [loadSession] with the machine's cache. Remove a session from the cache before you change its
// record.
func (m *Machine) lookupSession(id string) (rec *sessionRecord, index int64, err error) {
	if cached, ok := m.sessions.get([]byte(id)); ok {
		return cached.record, cached.index, nil
	}
	return loadSession(m.txn, id, m.head.History.Horizon)
}

// sessionChange is a staged update of a session, which [Machine.writeSessionChange] writes along with the entry.
type sessionChange struct {
	decoded    *sessionRecord
	record     []byte // of the session after the entry; valid until the next proof
	previous   int64  // the session's previous entry; 0 if this one opens the session
	parent     int64  // the entry that created the tip that this one extends; 0 likewise
	stepNumber uint64 // of the new node, from 0
}

// sessionRecord adds the machine's methods to the record.
type sessionRecord entry.SessionRecord

// stageSessionChange encodes the session's new record into eval.change, and adds the new step's digest (its head), the
// session's state and the record's hash to the proof's outcome. Nothing is written until the entry is appended.
func (m *Machine) stageSessionChange(eval *evaluation, rec *sessionRecord) {
	record := kv.MustMarshal(rec)
	last := rec.Session.Last
	hash := sha256.Sum256(record)
	eval.out.Head = hexOf(last.Hash[:])
	eval.out.State = last.State.String()
	eval.out.Record = hexOf(hash[:])
	eval.change = &sessionChange{
		decoded: rec, record: record,
		previous: eval.latestIndex, parent: eval.parentIndex, stepNumber: rec.Session.Nodes - 1,
	}
}

// writeSessionChange writes the session record of the entry at index, and updates the indexes and the cache. It fills
// in the links to earlier steps in r, the entry's stored summary. change is nil if the entry changed no session.
func (m *Machine) writeSessionChange(change *sessionChange, index int64, r *row) {
	// The activity map marks the latest entry of each session. The bit of the previous one is cleared below.
	m.activity.set(index, change != nil)
	if change == nil {
		// The records form an append-only [store.Series], which must not have gaps, so write an empty one.
		m.txn.Set(kv.Numbered(keyRecord, index), nil)
		return
	}

	r.previous = change.previous
	r.parent = change.parent
	r.stepNumber = uint32(change.stepNumber)                                         //nolint:gosec // a ledger has fewer entries
	encodedIndex := binary.BigEndian.AppendUint64(make([]byte, 0, 8), uint64(index)) //nolint:gosec // never negative
	cached := cachedSession{record: change.decoded, index: index, bytes: 2 * len(change.record)}
	m.sessions.put([]byte(change.decoded.Session.ID), cached)
	m.txn.Set(kv.Numbered(keyRecord, index), change.record)
	m.txn.Set(sessionKey(change.decoded.Session.ID), encodedIndex)
	if change.stepNumber > 0 {
		m.activity.set(change.previous, false)
		if change.stepNumber%stepIndexInterval == 0 {
			m.txn.Set(stepKey(change.decoded.Session.ID, change.stepNumber), encodedIndex)
		}
	}
}

// nodeOf reconstructs the node that an entry added to its session's graph of steps. Nodes are not stored, so it parses
// the entry's proof again.
func nodeOf(recorded *entry.Entry) (*session.Node, error) {
	if recorded.Envelope == nil || recorded.Outcome.Head == "" {
		return nil, fmt.Errorf("%w: entry %d did not change a session", ErrDiverged, recorded.Index)
	}

	// The step was accepted, so parsing must not reject it for requesting a market resource.
	const hasMarket = true
	var a parsedAction
	if err := a.read(recorded.Envelope, recorded.Region, hasMarket); err != nil {
		return nil, fmt.Errorf("entry %d: %w", recorded.Index, err)
	}

	state, err := sessionStateOf(recorded)
	if err != nil {
		return nil, err
	}

	a.step.Index = recorded.Index
	a.step.TimeMillis = recorded.TimeMillis
	n := a.step.Node(state)
	n.Data = session.Hash(pci.DigestOf(recorded.Envelope.Payload.Data))
	n.NTU = recorded.Outcome.NTU
	n.Fate = recorded.Outcome.Fate

	from := session.Init
	if recorded.OpensSession() {
		n.Parents = nil // state_hash references the federation document
	} else {
		from, _ = session.ParseState(recorded.Outcome.From) // the machine wrote it
	}

	// Via lists the session states that a transition passed through on the way to its target.
	if n.Type == session.Standard {
		n.Via, _ = from.PathTo(state, n.Previous) // the step was accepted, so it has a path
	}
	return n, nil
}

// sessionStateOf returns the state of the session after an entry.
func sessionStateOf(e *entry.Entry) (session.State, error) {
	state, ok := session.ParseState(e.Outcome.State)
	if !ok {
		return 0, fmt.Errorf("%w: entry %d has an unknown session state", ErrDiverged, e.Index)
	}
	return state, nil
}

// Limits of the search for the ancestor that a rollback targets.
const (
	rollbackStepsMax  = 256 // number of the session's latest steps that are searched
	rollbackMergeCost = 16  // steps that a merge counts as, because its parents must be read from the entry
)

// findAncestorState returns the session's state at the earlier step that a rollback targets. It denies the rollback
// unless that step is an ancestor of the one that the rollback extends, has not expired, and is among the session's
// last [rollbackStepsMax] steps.
//
// A session can have branches, so it walks all its steps backward. A step is an ancestor if the rollback extends it, or
// if it is the parent of an ancestor that was already visited.
func (m *Machine) findAncestorState(eval *evaluation) (session.State, error) {
	rollback := &eval.act.step
	noAncestor := module.Deny(pci.RejectInvariantFailed, session.ReasonNoAncestor)
	if rollback.Ancestor == rollback.StateHash {
		return 0, noAncestor
	}

	// An entry's row (its stored summary) links to one parent by entry index. The other parents of a merge are known
	// only by their heads, the digests of their proofs.
	parents := map[int64]bool{eval.parentIndex: true}
	mergeParents := map[shortHead]bool{}
	er := m.entryReader()
	index := eval.latestIndex
	for searched := 0; searched < rollbackStepsMax && index >= er.firstReadable; searched++ {
		r, err := readRow(er, index)
		if err != nil {
			return 0, err
		}

		if parents[index] || mergeParents[r.head()] {
			target, err := er.visitAncestor(index, &r, rollback.Ancestor, mergeParents)
			if err != nil {
				return 0, err
			}
			if target != nil {
				return sessionStateOf(target)
			}

			parents[r.parent] = true

			// The merge's entry had to be read, so it costs more of the search limit.
			if r.isMerge {
				searched += rollbackMergeCost - 1
			}
		}

		if r.stepNumber == 0 {
			return 0, noAncestor
		}
		index = r.previous
	}

	return 0, noAncestor
}

// visitAncestor returns the entry at index if it is the session step whose head is wanted, and otherwise nil. If the
// entry is another step that merges branches, it adds its parents to mergeParents. r is the entry's stored summary,
// which usually saves reading the entry.
func (er entryReader) visitAncestor(
	index int64, r *row, wanted session.Hash, mergeParents map[shortHead]bool,
) (*entry.Entry, error) {
	if !r.isMerge && r.head() != toShortHead(wanted) {
		return nil, nil //nolint:nilnil // most ancestors are not the wanted one
	}

	e, err := er.readEntry(index)
	if err != nil {
		return nil, err
	}
	if e.Outcome.Head == wanted.String() {
		return e, nil
	}
	if r.isMerge {
		err = addMergeParents(mergeParents, e)
	}
	return nil, err
}

// addMergeParents adds the heads of all session steps that the entry merge combines to mergeParents.
func addMergeParents(mergeParents map[shortHead]bool, merge *entry.Entry) error {
	n, err := nodeOf(merge)
	if err != nil {
		return err
	}
	for _, p := range n.Parents {
		mergeParents[toShortHead(p)] = true
	}
	return nil
}

// SessionState is a session with its NTU state and its budget.
type SessionState struct {
	session.Session
	NTU    *ntu.State // nil before the first reported result
	Failed int64      // number of reported failures
	Budget outcome.Budget
}

// toSessionState returns the public form of a session, with its call budget under the policy con, and its NTU (the
// running summary of its results) decoded.
func (r *sessionRecord) toSessionState(con *constitution.Constitution) (*SessionState, error) {
	s := &SessionState{Session: r.Session, Failed: r.Failed, Budget: r.budget(con)}
	if len(r.Unit) > 0 {
		u, err := r.decodeNTU()
		if err != nil {
			return nil, fmt.Errorf("read NTU state of session %q: %w", r.Session.ID, err)
		}
		state := u.State()
		s.NTU = &state
	}

	return s, nil
}

// Session returns the session with an ID, or [ErrNotFound].
func (v *View) Session(id string) (*SessionState, error) {
	r, _, err := v.lookupSession(id)
	if err != nil {
		return nil, err
	}
	return r.toSessionState(v.constitution())
}

// lookupSession returns a session's record and the index of its latest entry, or [ErrNotFound]. A session whose latest
// entry is before the horizon has expired, and is not found.
func (v *View) lookupSession(id string) (*sessionRecord, int64, error) {
	r, index, err := loadSession(v.snap, id, v.Horizon())
	if err == nil && r == nil {
		err = fmt.Errorf("session %q: %w", id, ErrNotFound)
	}
	return r, index, err
}

// LastEntryOf returns the index of the latest entry that changed a session, or [ErrNotFound]. It also finds an expired
// session, until this node has pruned it.
func (v *View) LastEntryOf(sessionID string) (int64, error) {
	value, err := v.snap.Get(sessionKey(sessionID))
	if err != nil {
		return 0, fmt.Errorf("session %q: %w", sessionID, err)
	}
	return kv.ParseIndex(value)
}

// Sessions lists sessions whose IDs come after the given one, sorted by ID. It returns at most min(countMax, [PageMax])
// items.
func (v *View) Sessions(after string, countMax int) ([]SessionState, error) {
	sessions := make([]SessionState, 0, min(countMax, PageMax))
	err := v.snap.Scan(append(sessionKey(after), 0), []byte{keySession + 1}, func(key, value []byte) error {
		if len(sessions) >= min(countMax, PageMax) {
			return store.ErrStopScan
		}

		// Skip a session that has expired because its latest entry is before the horizon.
		if index, err := kv.ParseIndex(value); err != nil || index < v.Horizon() {
			return err
		}

		s, err := v.Session(string(key[1:]))
		if err == nil {
			sessions = append(sessions, *s)
		}
		return err
	})

	return sessions, err
}

// Step is one node of a session's history.
type Step struct {
	Number int64 // in order of creation, from 0
	Hash   session.Hash
	Node   *session.Node
	Index  int64 // of the entry that created it
}

// History lists a session's steps (the nodes of its graph), beginning with number from. It returns at most
// min(countMax, [PageMax]) items. If the first ones are pruned, it begins later: see [Step.Number].
func (v *View) History(id string, from int64, countMax int) ([]Step, error) {
	rec, index, err := v.lookupSession(id)
	if err != nil {
		return nil, err
	}

	er, err := v.entryReader()
	if err != nil {
		return nil, err
	}
	oldest, err := er.oldestStep(id, index, rec.Session.Nodes)
	if err != nil {
		return nil, fmt.Errorf("history of session %q: %w", id, err)
	}

	from = max(from, oldest)
	nodes := int64(rec.Session.Nodes) //nolint:gosec // nodes are counted one by one
	last := min(from+int64(min(countMax, PageMax)), nodes) - 1
	if last < from {
		return nil, nil
	}

	// Steps link only backward, and only every stepIndexInterval-th is indexed. So begin at the first indexed step
	// after the page, or else at the latest step.
	if number := uint64(last/stepIndexInterval+1) * stepIndexInterval; number < rec.Session.Nodes { //nolint:gosec // never negative
		b, err := v.snap.Get(stepKey(id, number))
		if err == nil {
			index, err = kv.ParseIndex(b)
		}
		if err != nil {
			return nil, fmt.Errorf("history of session %q, node %d: %w", id, number, err)
		}
	}

	return er.walkBack(id, index, from, last)
}

// oldestStep returns the number of a session's first step that is not pruned. index is the session's latest entry, and
// nodes is its number of steps.
func (er entryReader) oldestStep(id string, index int64, nodes uint64) (int64, error) {
	// Every stepIndexInterval-th step is indexed. Start at the first of those that is not pruned, which saves most of
	// the walk back. The scan ends at the session's length, because later keys are left over from an expired session
	// with the same ID.
	err := er.committed.Scan(stepKey(id, 0), stepKey(id, nodes-1+stepIndexInterval), func(_, value []byte) error {
		indexed, err := kv.ParseIndex(value)
		if err != nil || indexed < er.firstReadable {
			return err
		}
		index = indexed
		return store.ErrStopScan
	})
	if err != nil {
		return 0, err
	}

	// Follow the links in the entries' rows (stored summaries). A link of 0 ends the walk: it marks a session's first
	// step, or one whose predecessor a snapshot import lacked.
	for {
		r, err := readRow(er, index)
		if err != nil || r.previous < max(er.firstReadable, 1) {
			return int64(r.stepNumber), err
		}
		if r.previous >= index {
			return 0, fmt.Errorf("%w: row %d does not reference an earlier entry", ErrDiverged, index)
		}
		index = r.previous
	}
}

// walkBack returns a session's steps with the numbers from to last, oldest first. It starts at the entry at index, and
// follows the link to the session's previous entry in each row (an entry's stored summary).
func (er entryReader) walkBack(id string, index, from, last int64) ([]Step, error) {
	steps := make([]Step, last-from+1)
	for {
		r, err := readRow(er, index)
		if err != nil {
			return nil, err
		}

		number := int64(r.stepNumber)
		if number <= last && number >= from {
			if steps[number-from], err = er.readStep(number, index); err != nil {
				return nil, fmt.Errorf("history of session %q: %w", id, err)
			}
		}

		if number <= from {
			return steps, nil
		}

		// A damaged link must not cause an endless loop.
		if r.previous >= index {
			return nil, fmt.Errorf("%w: row %d does not reference an earlier entry", ErrDiverged, index)
		}
		index = r.previous
	}
}

// readStep returns the session step that the entry at index created, with the given node number.
func (er entryReader) readStep(number, index int64) (st Step, err error) {
	e, err := er.readEntry(index)
	if err != nil {
		return st, err
	}
	n, err := nodeOf(e)
	if err != nil {
		return st, err
	}
	return Step{Number: number, Hash: e.Envelope.Digest(), Node: n, Index: index}, nil
}

// checkSession verifies that the entry at index is the latest one of a session: it must contain the hash of the
// session's record, and the activity map, the bitmap of each session's latest entry, must mark it.
func (m *Machine) checkSession(er entryReader, id []byte, index int64) error {
	e, err := er.readEntry(index)
	if err != nil {
		return err
	}

	record, err := er.Get(kv.Numbered(keyRecord, index))
	if err != nil {
		return err
	}

	hash := sha256.Sum256(record)
	matches := e.Outcome.Record == hexOf(hash[:]) && e.Outcome.Session == string(id)
	if !matches || !m.activity.isActive(index) {
		return fmt.Errorf(
			"%w: entry %d is recorded as the last to change session %q, but does not match the session's record",
			ErrDiverged, index, id)
	}
	return nil
}
