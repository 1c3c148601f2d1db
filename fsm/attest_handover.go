package fsm

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// Two quorums share an honest region, so its [Lock] keeps their certificates consistent. That argument fails when the
// federation's members change, because the regions with the lock may leave. So locks are handed over at each change, as
// in the view change of PBFT:
//
//  1. When a region has adopted the next document, it publishes its locks in a [LockReport].
//  2. Each region extends its locks to those in a quorum of reports ([EncodeTakeLocks]). Only then may it vote again.
//
// Package consensus/amend compares the reports for step 2. "Handing over locks" in
// docs/reference/protocol.md has an example and the proof.

// LockReport has the locks that a region held after it adopted a document. They extend all its votes under earlier
// documents.
type LockReport struct {
	Region  string // its author
	Version int64  // of that document; 0 if there is no report
	// Complete is false if the region missed the previous handover. It may then lack older locks of other regions.
	Complete bool
	// Locks has a tree head for each origin. For the region itself, it is the latest that the region had sealed.
	Locks   map[string]checkpoint.TreeHead
	Pending []string // origins for which the previous handover did not finish
}

// CompleteFor reports whether the report includes the locks on an origin from all earlier handovers.
func (r *LockReport) CompleteFor(origin string) bool {
	// An honest origin reports its last seal, which extends all its certificates without any handover.
	if origin == r.Region {
		return true
	}
	return r.Complete && !slices.Contains(r.Pending, origin)
}

// reportRecord points to the region's newest report. A report is too long for a ledger entry, so the entry has only its
// digest. The text is stored and replicated like a federation document.
type reportRecord struct {
	_       struct{} `cbor:",toarray"`
	Version int64    // see [LockReport]
	Digest  [32]byte
}

// pendingKey is the key of [View.PendingOrigins].
func pendingKey() []byte { return []byte{keyTaken, '?'} }

// sealedKey is the key of the record of [Machine.noteSealed].
func sealedKey() []byte { return []byte{keyTaken, '!'} }

// noteSealed records the latest seal for the region's next report, when it adopts a document.
//
// The region has no lock on itself, but it may be the only honest signer of one of its certificates, and lie later. A
// founder signs its first certificates alone.
func (m *Machine) noteSealed() error {
	if m.replaying || m.meta.Seals == 0 {
		return nil
	}

	seal, err := sealAt(m.txn, m.meta.Seals-1)
	if err != nil {
		return err
	}

	sealed := checkpoint.HeadOf(seal.Checkpoint())
	if seal.Origin != m.doc.Origin(m.cfg.Region) {
		sealed = checkpoint.KeptHead(m.region.Keeps) // the region has not sealed in this generation
	}
	return kv.SaveVersioned(m.txn, sealedKey(), &sealed)
}

// DueReport returns the digest of the report that the region would publish now. The leader signs it for
// [entry.StepReport]. It fails if another version of the document is in force.
func (v *View) DueReport(version int64) (digest [32]byte, err error) {
	doc, err := v.Document()
	if err != nil {
		return digest, err
	}
	if doc.Version != version {
		return digest, fmt.Errorf("report the locks under version %d of the document: version %d is in force",
			version, doc.Version)
	}
	text, err := reportOfLocks(v.snap, doc, v.region)
	return federation.DigestOf(text), err
}

// reportOfLocks returns the text of the report of a region. doc is the active document.
func reportOfLocks(g store.Getter, doc *federation.Document, region string) ([]byte, error) {
	takenUnder, err1 := locksTakenUnder(g)
	pending, err2 := pendingOrigins(g)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}

	var locks [][]byte
	for _, origin := range doc.RegionNames() {
		lock, err := lockOf(g, origin)
		if err == nil && origin == region {
			_, err = kv.LoadVersioned(g, sealedKey(), &lock.Head)
		}
		if err != nil {
			return nil, err
		}
		if lock.Head.Size > 0 {
			locks = append(locks, fmt.Appendf(nil, `"%s":"%s"`, origin, lock.Head))
		}
	}

	var names [][]byte
	for _, origin := range pending {
		names = append(names, pci.AppendString(nil, origin))
	}

	complete := takenUnder >= doc.Version-1
	comma := []byte(",")
	return fmt.Appendf(nil, `{"complete":%t,"locks":{%s},"pending":[%s]}`,
		complete, bytes.Join(locks, comma), bytes.Join(names, comma)), nil
}

// storeReport stores the text of a report. A voter makes the text itself. A node that follows the ledger receives it
// with the entry.
func (m *Machine) storeReport(version int64, digest [32]byte, text []byte) error {
	m.txn.Set(documentKey(digest), text)
	m.txn.Set(kv.Numbered(keyNamed, m.log.Size()), namingRecord(digest, false))
	return kv.Save(m.txn, stateReport.Key(""), &reportRecord{Version: version, Digest: digest})
}

// LockReport returns the region's newest report.
func (v *View) LockReport() (report LockReport, err error) {
	var r reportRecord
	found, err := kv.Load(v.snap, stateReport.Key(""), &r)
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

	report.Region = v.region
	return report, nil
}

// parseReport rejects a report that an honest region cannot have written. A replay cannot check a report, so a
// Byzantine region can publish any text.
func parseReport(version int64, text []byte) (LockReport, error) {
	var parsed struct {
		Complete bool
		Locks    map[string]string
		Pending  []string
	}
	if err := json.Unmarshal(text, &parsed); err != nil {
		return LockReport{}, err
	}
	if len(parsed.Locks) > federation.RegionsMax || len(parsed.Pending) > federation.RegionsMax {
		return LockReport{}, fmt.Errorf("it has %d locks and %d pending origins, more than a region can have",
			len(parsed.Locks), len(parsed.Pending))
	}

	locks := make(map[string]checkpoint.TreeHead, len(parsed.Locks))
	for _, origin := range slices.Sorted(maps.Keys(parsed.Locks)) {
		head, err := checkpoint.ParseTreeHead(parsed.Locks[origin])
		if err != nil {
			return LockReport{}, err
		}
		locks[origin] = head
	}
	return LockReport{Version: version, Complete: parsed.Complete, Locks: locks, Pending: parsed.Pending}, nil
}

// locksCommand is the payload of kindLocks.
type locksCommand struct {
	_        struct{} `cbor:",toarray"`
	Document int64    // version of the active federation document
	Moves    []LockMove
	Pending  []string
}

// EncodeTakeLocks returns the command by which a region takes over the locks in a quorum of reports. document is the
// active version. After the moves, the region's locks must extend all those locks, except the ones on the pending
// origins. The region does not vote for any origin until the command is applied. A pending origin gets no votes until a
// later command covers it.
func EncodeTakeLocks(document int64, moves []LockMove, pending ...string) []byte {
	return encodeAttest(kindLocks, &locksCommand{Document: document, Moves: moves, Pending: pending})
}

// takeLocks applies the command of [EncodeTakeLocks]. The first command under a document is about all origins. Later
// ones change only those that are still pending.
func (m *Machine) takeLocks(c *locksCommand, res *Attested) (RefusalReason, error) {
	res.Statement = StatedLocks
	if m.doc == nil || c.Document != m.head.Document {
		return RefusedDocument, nil
	}

	taken, err1 := m.locksTaken()
	origins, err2 := pendingOrigins(m.txn)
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

	var pending []string
	for _, origin := range origins {
		done, err := m.takeLock(c, origin)
		if err != nil {
			return "", err
		}
		if !done {
			pending = append(pending, origin)
		}
	}

	return "", errors.Join(m.setPending(pending), kv.SaveVersioned(m.txn, []byte{keyTaken}, m.head.Document))
}

// takeLock applies the part of a command that is about one origin, and reports whether that ends its handover.
func (m *Machine) takeLock(c *locksCommand, origin string) (done bool, err error) {
	if slices.Contains(c.Pending, origin) {
		return false, nil
	}

	i := slices.IndexFunc(c.Moves, func(move LockMove) bool { return move.Origin == origin })
	if i < 0 {
		return true, nil // the lock already extends the reported ones
	}

	refusal, err := m.moveLock(&c.Moves[i])
	return refusal == "", err
}

// PendingOrigins returns the origins whose locks the region could not take over yet. They get no votes from it.
func (v *View) PendingOrigins() ([]string, error) { return pendingOrigins(v.snap) }

func pendingOrigins(g store.Getter) (origins []string, err error) {
	_, err = kv.LoadVersioned(g, pendingKey(), &origins)
	return origins, err
}

func (m *Machine) setPending(origins []string) error {
	if was, err := pendingOrigins(m.txn); err != nil || slices.Equal(was, origins) {
		return err
	}
	return kv.SaveVersioned(m.txn, pendingKey(), origins)
}

func (m *Machine) clearPending(origin string) error {
	pending, err := pendingOrigins(m.txn)
	if err != nil {
		return err
	}
	return m.setPending(slices.DeleteFunc(pending, func(name string) bool { return name == origin }))
}

// LocksTaken reports whether the region has taken over the locks under the document in force, except those on
// [View.PendingOrigins].
func (v *View) LocksTaken() (bool, error) {
	version, err := locksTakenUnder(v.snap)
	return version == v.head.Document, err
}

func (m *Machine) locksTaken() (bool, error) {
	version, err := locksTakenUnder(m.txn)
	return version == m.head.Document, err
}

// LocksTakenOn reports whether the handover is finished for an origin, so that the region may vote for it.
func (v *View) LocksTakenOn(origin string) (bool, error) {
	return locksTakenOn(v.snap, v.head.Document, origin)
}

// locksTakenOn is [View.LocksTakenOn] for any state. document is the version in force.
func locksTakenOn(g store.Getter, document int64, origin string) (bool, error) {
	takenUnder, err1 := locksTakenUnder(g)
	pending, err2 := pendingOrigins(g)
	return takenUnder == document && !slices.Contains(pending, origin), errors.Join(err1, err2)
}

// locksTakenUnder returns the version of the document under which the region last took over locks.
func locksTakenUnder(g store.Getter) (version int64, err error) {
	version = 1 // nobody voted before the first version
	_, err = kv.LoadVersioned(g, []byte{keyTaken}, &version)
	return version, err
}
