package fsm

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
)

// A vote for a checkpoint is a lock: the region that cast it never votes for a ledger that contradicts the checkpoint.
// Two quorums share an honest region, so its lock keeps their certificates consistent. That argument fails when the
// federation's members change, because the regions with the lock may leave. So locks are handed over at each change, as
// in the view change of PBFT:
//
//  1. When a region has adopted the next document, it publishes its locks in a [LockReport].
//  2. Each region takes over the locks in a quorum of reports ([EncodeTakeLocks]). Only then may it vote again.
//  3. Its next vote for an origin must extend every lock that it took over.
//
// An origin is the region whose ledger a checkpoint describes. Package consensus/federation/amend selects the locks for
// step 2, and "Handing over locks" in docs/reference/protocol.md has an example and the proof.

const (
	// LocksTakenMax is the most locks on one origin that a region takes over. No lock is dropped to meet this limit.
	// The origin stays pending instead; see [View.PendingOrigins].
	LocksTakenMax = 4
	// LocksReportedMax is the most locks on one origin in an honest report. It has room for the region's own last vote.
	LocksReportedMax = LocksTakenMax + 1
)

// LockReport has the locks that a region held after it adopted a document. They cover all its votes under earlier
// documents.
type LockReport struct {
	Version int64 // of that document; 0 if there is no report
	// Complete is false if the region missed the previous handover. It may then lack older locks of other regions.
	Complete bool
	Notes    [][]byte // the locks, as signed checkpoints
	Pending  []string // origins for which the previous handover did not finish
}

// CompleteFor reports whether the report includes the locks on an origin from all earlier handovers.
func (r *LockReport) CompleteFor(origin string) bool {
	return r.Complete && !slices.Contains(r.Pending, origin)
}

// reportRecord points to the region's newest report. A report is too long for a ledger entry, so the entry has only its
// digest. The text is stored and replicated like a federation document.
type reportRecord struct {
	_       struct{} `cbor:",toarray"`
	Version int64    // see [LockReport]
	Digest  [32]byte
}

// pendingKey is the key of [View.PendingOrigins]. It uses a name that no region can have.
func pendingKey() []byte { return takenKey("?") }

// DueReport returns the digest of the report that the region would publish now. The leader signs it for [StepReport].
// It fails if another version of the document is in force.
func (v *View) DueReport(version int64) (digest [32]byte, err error) {
	doc, err := v.Document()
	if err != nil {
		return digest, err
	}
	if doc.Version != version {
		return digest, fmt.Errorf("report the locks under version %d of the document: version %d is in force",
			version, doc.Version)
	}
	text, err := reportOfLocks(v.enc, v.snap, doc)
	return federation.DigestOf(text), err
}

// reportOfLocks returns the text of a report of this region's locks. doc is the document in force.
func reportOfLocks(e encoding, g store.Getter, doc *federation.Document) ([]byte, error) {
	takenUnder, err1 := locksTakenUnder(e, g)
	pending, err2 := pendingOrigins(e, g)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}

	var notes [][]byte
	for _, origin := range doc.RegionNames() {
		lock, err := lockOf(e, g, origin)
		if err != nil {
			return nil, err
		}
		notes = append(notes, lock.Taken...)
		if n := len(lock.Notes); n > 0 { // the last vote extends the earlier ones
			notes = append(notes, lock.Notes[n-1])
		}
	}

	text := appendStrings([]byte(`{"checkpoints":`), notes)
	text = fmt.Appendf(text, `,"complete":%t,"pending":`, takenUnder >= doc.Version-1)
	return append(appendStrings(text, pending), '}'), nil
}

// appendStrings appends a JSON array of strings.
func appendStrings[T string | []byte](text []byte, list []T) []byte {
	text = append(text, '[')
	for i, s := range list {
		if i > 0 {
			text = append(text, ',')
		}
		text = pci.AppendString(text, string(s))
	}
	return append(text, ']')
}

// storeReport stores the text of a report. A voter makes the text itself. A node that follows the ledger receives it
// with the entry.
func (m *Machine) storeReport(version int64, digest [32]byte, text []byte) error {
	m.txn.Set(documentKey(digest), text)
	m.txn.Set(numbered(keyNamed, m.log.Size()), namingRecord(digest, false))
	return save(m.enc, m.txn, stateKeyOf(stateReport, ""), &reportRecord{Version: version, Digest: digest})
}

// LockReport returns the region's newest report.
func (v *View) LockReport() (report LockReport, err error) {
	var r reportRecord
	found, err := load(v.enc, v.snap, stateKeyOf(stateReport, ""), &r)
	if err != nil || !found {
		return report, err
	}

	text, err := v.DocumentText(r.Digest)
	if err == nil {
		report, err = parseReport(r.Version, text)
	}
	if err != nil {
		return report, fmt.Errorf("lock report of region %s: %w", v.region, err)
	}
	return report, nil
}

// parseReport refuses a report that is longer than an honest one can be. Re-execution cannot check a report, so a
// Byzantine region can publish any text.
func parseReport(version int64, text []byte) (LockReport, error) {
	var parsed struct {
		Checkpoints, Pending []string
		Complete             bool
	}
	if err := json.Unmarshal(text, &parsed); err != nil {
		return LockReport{}, err
	}
	if len(parsed.Checkpoints) > federation.RegionsMax*LocksReportedMax || len(parsed.Pending) > federation.RegionsMax {
		return LockReport{}, fmt.Errorf("it has %d checkpoints and %d pending origins, more than a region can have",
			len(parsed.Checkpoints), len(parsed.Pending))
	}

	report := LockReport{Version: version, Complete: parsed.Complete, Pending: parsed.Pending}
	for _, note := range parsed.Checkpoints {
		report.Notes = append(report.Notes, []byte(note))
	}
	return report, nil
}

// locksCommand is the payload of kindLocks.
type locksCommand struct {
	_        struct{} `cbor:",toarray"`
	Document int64    // version in force
	Notes    [][]byte
	Pending  []string
}

// EncodeTakeLocks returns the command by which a region takes over the locks in a quorum of reports. document is the
// version in force. notes must cover all those locks, except the ones on the pending origins. The region does not vote
// for any origin until the command is applied. A pending origin gets no votes until a later command covers it.
func EncodeTakeLocks(document int64, notes [][]byte, pending ...string) []byte {
	return encodeAttest(kindLocks, &locksCommand{Document: document, Notes: notes, Pending: pending})
}

// takeLocks applies the command of [EncodeTakeLocks]. The first command under a document is about all origins. Later
// ones change only those that are still pending.
func (m *Machine) takeLocks(c *locksCommand, res *Attested) (RefusalReason, error) {
	res.Statement = StatedLocks
	if m.doc == nil || c.Document != m.head.Document {
		return RefusedDocument, nil
	}

	taken, err1 := m.locksTaken()
	origins, err2 := pendingOrigins(m.enc, m.txn)
	if !taken {
		origins = slices.DeleteFunc(m.doc.RegionNames(), func(name string) bool { return name == m.cfg.Region })
	}

	res.Repeated = taken && len(origins) == 0
	if err := errors.Join(err1, err2); err != nil || res.Repeated {
		return "", err
	}
	if needs, err := m.needsKeys(); err != nil || needs {
		return RefusedKeys, err
	}

	notes := notesByOrigin(m.doc, c.Notes)
	var pending []string
	for _, origin := range origins {
		if slices.Contains(c.Pending, origin) || len(notes[origin]) > LocksTakenMax {
			pending = append(pending, origin)
		} else if err := m.replaceTaken(origin, notes[origin]); err != nil {
			return "", err
		}
	}

	return "", errors.Join(m.setPending(pending), saveVersioned(m.enc, m.txn, []byte{keyTaken}, m.head.Document))
}

// notesByOrigin groups signed checkpoints and removes duplicates. It ignores those that their origin did not sign, so a
// Byzantine region cannot lock this one on a ledger that does not exist.
func notesByOrigin(d *federation.Document, notes [][]byte) map[string][][]byte {
	byOrigin := map[string][][]byte{}
	seen := map[checkpoint.Checkpoint]bool{}
	for _, note := range notes {
		if c, err := OpenCheckpoint(d, note); err == nil && !seen[*c] {
			seen[*c] = true
			byOrigin[c.Region()] = append(byOrigin[c.Region()], note)
		}
	}
	return byOrigin
}

// replaceTaken sets the locks that the region has taken over on an origin. It deletes those from the previous handover,
// because the new locks cover the same certificates.
//
// A lock on an earlier generation of the origin stays. No report can replace it, because the document no longer has the
// key to verify that generation's checkpoints.
func (m *Machine) replaceTaken(origin string, notes [][]byte) error {
	lock, err := lockOf(m.enc, m.txn, origin)
	if err != nil {
		return err
	}

	hadAny := len(lock.Taken) > 0
	taken := slices.DeleteFunc(lock.Taken, func(note []byte) bool {
		c, err := UnverifiedCheckpoint(note)
		return err == nil && c.Origin == m.doc.Origin(origin)
	})
	for _, note := range notes {
		// The region's own vote is a lock already.
		if c, err := UnverifiedCheckpoint(note); err == nil && *c != lock.Last {
			taken = append(taken, note)
		}
	}

	if len(taken) > 0 {
		return saveVersioned(m.enc, m.txn, takenKey(origin), &lockRecord{Notes: taken})
	}
	if hadAny {
		m.txn.Delete(takenKey(origin))
	}
	return nil
}

// PendingOrigins returns the origins whose locks the region could not take over yet. They get no votes from it.
func (v *View) PendingOrigins() ([]string, error) { return pendingOrigins(v.enc, v.snap) }

func pendingOrigins(e encoding, g store.Getter) (origins []string, err error) {
	_, err = loadVersioned(e, g, pendingKey(), &origins)
	return origins, err
}

func (m *Machine) setPending(origins []string) error {
	if was, err := pendingOrigins(m.enc, m.txn); err != nil || slices.Equal(was, origins) {
		return err
	}
	return saveVersioned(m.enc, m.txn, pendingKey(), origins)
}

// LocksTaken reports whether the region has taken over the locks under the document in force, except those on
// [View.PendingOrigins].
func (v *View) LocksTaken() (bool, error) {
	version, err := locksTakenUnder(v.enc, v.snap)
	return version == v.head.Document, err
}

func (m *Machine) locksTaken() (bool, error) {
	version, err := locksTakenUnder(m.enc, m.txn)
	return version == m.head.Document, err
}

// LocksTakenOn reports whether the handover is finished for an origin, so that the region may vote for it.
func (v *View) LocksTakenOn(origin string) (bool, error) {
	return locksTakenOn(v.enc, v.snap, v.head.Document, origin)
}

// locksTakenOn is [View.LocksTakenOn] for any state. document is the version in force.
func locksTakenOn(e encoding, g store.Getter, document int64, origin string) (bool, error) {
	takenUnder, err1 := locksTakenUnder(e, g)
	pending, err2 := pendingOrigins(e, g)
	return takenUnder == document && !slices.Contains(pending, origin), errors.Join(err1, err2)
}

// locksTakenUnder returns the version of the document under which the region last took over locks.
func locksTakenUnder(e encoding, g store.Getter) (version int64, err error) {
	version = 1 // nobody voted before the first version
	_, err = loadVersioned(e, g, []byte{keyTaken}, &version)
	return version, err
}

// forgetLocks deletes the locks and the evidence that the next document makes obsolete.
func (m *Machine) forgetLocks(next *federation.Document) error {
	for i := range m.doc.Regions {
		was := &m.doc.Regions[i]
		if !m.doc.SameLedger(next, was.Name) {
			if err := m.forgetGeneration(was.Name, next); err != nil {
				return err
			}
		} else if r, _ := next.Region(was.Name); r.LogKey != was.LogKey {
			// Nobody can check the evidence any more, and the other regions have agreed to the new key.
			m.txn.Delete(evidenceKey(was.Name))
		}
	}

	pending, err := pendingOrigins(m.enc, m.txn)
	if err != nil {
		return err
	}
	return m.setPending(slices.DeleteFunc(pending, func(origin string) bool { return !m.doc.SameLedger(next, origin) }))
}

// forgetGeneration deletes the records about an origin that leaves or begins a new generation. If the new generation
// keeps entries that this region voted for, one lock stays, so that the origin cannot rewrite them.
func (m *Machine) forgetGeneration(origin string, next *federation.Document) error {
	lock, err := lockOf(m.enc, m.txn, origin)
	if err != nil {
		return err
	}

	m.txn.Delete(lockKey(origin))
	m.txn.Delete(takenKey(origin))
	m.txn.Delete(evidenceKey(origin))
	if r, ok := next.Region(origin); ok {
		if note := lock.lastVoteUpTo(r.Keeps.Entries, m.doc.Origin(origin)); note != nil {
			return saveVersioned(m.enc, m.txn, takenKey(origin), &lockRecord{Notes: [][]byte{note}})
		}
	}

	return nil
}

// lastVoteUpTo returns this region's newest vote for at most size entries, or nil. generation is the name of the
// origin's present ledger, from [federation.Document.Origin].
//
// It also searches l.Taken, because [Machine.forgetGeneration] moves the region's own vote for an earlier generation
// there.
func (l *Lock) lastVoteUpTo(size int64, generation string) []byte {
	for _, note := range slices.Backward(l.Notes) {
		if c, err := UnverifiedCheckpoint(note); err == nil && c.Size <= size {
			return note
		}
	}

	for _, note := range l.Taken { // those of the present generation are other regions' votes
		if c, err := UnverifiedCheckpoint(note); err == nil && c.Size <= size && c.Origin != generation {
			return note
		}
	}

	return nil
}

// extendsTaken reports whether a checkpoint extends all locks that the region has taken over. proofs has a consistency
// proof for each.
func (l *Lock) extendsTaken(next *checkpoint.Checkpoint, proofs []tlog.TreeProof) bool {
	return slices.EqualFunc(l.Taken, proofs, func(note []byte, proof tlog.TreeProof) bool {
		c, err := UnverifiedCheckpoint(note)
		switch {
		case err != nil, next.Size < c.Size, len(proof) > checkpoint.ProofHashesMax:
			return false
		case next.Size == c.Size:
			return next.Root == c.Root
		default:
			return ledger.CheckConsistency(proof, next.Size, next.Root, c.Size, c.Root) == nil
		}
	})
}

// OpenCheckpoint verifies a signed checkpoint of one of the document's regions and returns it. The region may have
// signed it under this version of the document or an earlier one.
func OpenCheckpoint(d *federation.Document, signed []byte) (*checkpoint.Checkpoint, error) {
	c, err := UnverifiedCheckpoint(signed)
	if err != nil {
		return nil, err
	}
	r, ok := d.Region(c.Region())
	if !ok {
		return nil, fmt.Errorf("version %d of the document has no region %.63q", d.Version, c.Region())
	}
	return checkpoint.Open(signed, d.Origin(r.Name), r.LogKeyAt(c.Document))
}
