package fsm

import (
	"encoding/json"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
)

// When the regions of a federation change, regions that voted for a checkpoint may have left it. So each region reports
// the newest checkpoints that it is bound to when it commits to the next document. Before a region votes under that
// document, it takes over the reports of a quorum. From then on, it votes for nothing that contradicts them.
// docs/protocol.md says why two certificates then never contradict each other.

// LocksTakenMax is the most checkpoints of one origin that a region takes over.
const LocksTakenMax = 4

// reportRecord names the newest lock report of this region. A report is stored and sent like a federation document.
type reportRecord struct {
	_       struct{} `cbor:",toarray"`
	Version int64    // of the document that the region committed to
	Digest  [32]byte
}

// reportLocks records a report of the checkpoints that this region is bound to, and returns its digest.
func (m *Machine) reportLocks(version int64) (digest [32]byte, err error) {
	taken, err := locksTakenUnder(m.enc, m.txn)
	if err != nil {
		return digest, err
	}
	text := []byte(`{"checkpoints":[`)
	add := func(notes ...[]byte) {
		for _, note := range notes {
			if text[len(text)-1] != '[' {
				text = append(text, ',')
			}
			text = pci.AppendString(text, string(note))
		}
	}
	for i := range m.doc.Regions {
		lock, err := lockOf(m.enc, m.txn, m.doc.Regions[i].Name)
		if err != nil {
			return digest, err
		}
		add(lock.Taken...)
		if n := len(lock.Notes); n > 0 {
			add(lock.Notes[n-1])
		}
	}
	return m.keepReport(version, fmt.Appendf(text, `],"complete":%t}`, taken >= version-1))
}

// keepReport stores a report. It was made here, or came with the entry that names it.
func (m *Machine) keepReport(version int64, text []byte) ([32]byte, error) {
	digest := federation.DigestOf(text)
	m.txn.Set(documentKey(digest), text)
	m.txn.Set(numbered(keyNamed, m.log.Size()), namingRecord(digest, false))
	return digest, save(m.enc, m.txn, stateKeyOf(stateReport, ""), &reportRecord{Version: version, Digest: digest})
}

// LockReport has the checkpoints that a region was bound to when it committed to a document, or when it adopted the
// document after the others.
type LockReport struct {
	_       struct{} `cbor:",toarray"`
	Version int64    // of that document; 0 if there is no report
	// Complete is true if the region had taken over the reports under the version before. Otherwise it was offline then, and
	// reports only the checkpoints that it voted for itself.
	Complete bool
	Notes    [][]byte // signed checkpoints
}

// LockReport returns the region's newest report.
func (v *View) LockReport() (report LockReport, err error) {
	var r reportRecord
	found, err := load(v.enc, v.snap, stateKeyOf(stateReport, ""), &r)
	if err != nil || !found {
		return report, err
	}
	text, err := v.DocumentText(r.Digest)
	var said struct {
		Checkpoints []string
		Complete    bool
	}
	if err == nil {
		err = json.Unmarshal(text, &said)
	}
	if err != nil {
		return report, fmt.Errorf("report of what region %s is bound to: %w", v.region, err)
	}
	report.Version, report.Complete = r.Version, said.Complete
	for _, note := range said.Checkpoints {
		report.Notes = append(report.Notes, []byte(note))
	}
	return report, nil
}

// LeaverReport returns the report of the region that left the federation last. It is empty if this region did not have
// it when it adopted that document.
func (v *View) LeaverReport() (report LockReport, err error) {
	_, err = loadVersioned(v.enc, v.snap, leaverKey(), &report)
	return report, err
}

// leaverKey is the key of [View.LeaverReport]. No region has such a name.
func leaverKey() []byte { return takenKey("!") }

// locksCommand is the payload of kindLocks.
type locksCommand struct {
	_        struct{} `cbor:",toarray"`
	Document int64    // version in force
	Notes    [][]byte
}

// EncodeTakeLocks returns the command by which a region takes over the checkpoints that a quorum of regions reported.
// document is the version in force. Until the command is applied, the region votes for no checkpoint under that
// version.
func EncodeTakeLocks(document int64, notes [][]byte) []byte {
	return encodeAttest(kindLocks, &locksCommand{Document: document, Notes: notes})
}

// takeLocks applies the command of [EncodeTakeLocks]. It ignores checkpoints that their origin did not sign, so a lying
// region cannot bind this one to a ledger that does not exist.
func (m *Machine) takeLocks(c *locksCommand, res *Attested) (RefusalReason, error) {
	res.Statement = StatedLocks
	if m.doc == nil || c.Document != m.head.Document {
		return RefusedDocument, nil
	}
	taken, err := m.locksTaken()
	if res.Repeated = taken; taken || err != nil {
		return "", err
	}
	if needs, err := m.needsKeys(); err != nil || needs {
		return RefusedKeys, err
	}
	for _, signed := range c.Notes {
		if err := m.takeLock(signed); err != nil {
			return "", err
		}
	}
	return "", saveVersioned(m.enc, m.txn, []byte{keyTaken}, m.head.Document)
}

func (m *Machine) takeLock(signed []byte) error {
	c, err := OpenCheckpoint(m.doc, signed)
	if err != nil || c.Region() == m.cfg.Region {
		return nil //nolint:nilerr // ignored, see takeLocks
	}
	lock, err := lockOf(m.enc, m.txn, c.Region())
	if err != nil {
		return err
	}
	if lock.Last == *c || slices.ContainsFunc(lock.Taken, func(t []byte) bool { return slices.Equal(t, signed) }) {
		return nil
	}
	if len(lock.Taken) == LocksTakenMax { // ignore further ones
		return nil
	}
	lock.Taken = append(lock.Taken, signed)
	return saveVersioned(m.enc, m.txn, takenKey(c.Region()), &lockRecord{Notes: lock.Taken})
}

// locksTaken reports whether the region may vote under the document in force.
func (m *Machine) locksTaken() (bool, error) { return locksTakenFor(m.enc, m.txn, m.head.Document) }

func locksTakenFor(e encoding, g store.Getter, document int64) (bool, error) {
	taken, err := locksTakenUnder(e, g)
	return taken == document, err
}

// locksTakenUnder returns the newest version of the document under which the region has taken over reports.
func locksTakenUnder(e encoding, g store.Getter) (version int64, err error) {
	version = 1 // nobody voted before the first version
	_, err = loadVersioned(e, g, []byte{keyTaken}, &version)
	return version, err
}

// LocksTaken reports whether the region may vote under the document in force; see [EncodeTakeLocks].
func (v *View) LocksTaken() (bool, error) { return locksTakenFor(v.enc, v.snap, v.head.Document) }

// forgetLocks removes the votes and the evidence about regions that leave with the next document or begin a new generation.
// If such a region keeps the entries that this region voted for, its new ledger must still have them.
func (m *Machine) forgetLocks(next *federation.Document) error {
	for i := range m.doc.Regions {
		was := &m.doc.Regions[i]
		r, ok := next.Region(was.Name)
		if ok && r.Generation == was.Generation {
			if r.LogKey != was.LogKey { // nobody can check the evidence any more, and the others have agreed to the new key
				m.txn.Delete(evidenceKey(was.Name))
			}
			continue
		}
		lock, err := lockOf(m.enc, m.txn, was.Name)
		if err != nil {
			return err
		}
		m.txn.Delete(lockKey(was.Name))
		m.txn.Delete(takenKey(was.Name))
		m.txn.Delete(evidenceKey(was.Name))
		if !ok {
			continue
		}
		if note := lock.boundWithin(r.Keeps.Entries, m.doc.Origin(was.Name)); note != nil {
			if err := saveVersioned(m.enc, m.txn, takenKey(was.Name), &lockRecord{Notes: [][]byte{note}}); err != nil {
				return err
			}
		}
	}
	return nil
}

// boundWithin returns the newest checkpoint of at most size entries for which this region voted, or nil. If the origin got no vote in its present generation,
// that is the one from the generation before.
func (l *Lock) boundWithin(size int64, origin string) []byte {
	for _, note := range slices.Backward(l.Notes) {
		if c, err := UnverifiedCheckpoint(note); err == nil && c.Size <= size {
			return note
		}
	}
	for _, note := range l.Taken {
		if c, err := UnverifiedCheckpoint(note); err == nil && c.Size <= size && c.Origin != origin { // others reported those of this generation
			return note
		}
	}
	return nil
}

// extendsTaken reports whether a checkpoint extends all checkpoints that the region has taken over. Each needs its own
// proof.
func (l *Lock) extendsTaken(next *checkpoint.Checkpoint, proofs []tlog.TreeProof) bool {
	if len(proofs) != len(l.Taken) {
		return false
	}
	for i, signed := range l.Taken {
		c, err := UnverifiedCheckpoint(signed)
		if err != nil || next.Size < c.Size || next.Size == c.Size && next.Root != c.Root || len(proofs[i]) > checkpoint.ProofHashesMax ||
			next.Size > c.Size && ledger.CheckConsistency(proofs[i], next.Size, next.Root, c.Size, c.Root) != nil {
			return false
		}
	}
	return true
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
