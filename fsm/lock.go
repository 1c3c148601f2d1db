package fsm

import (
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// This file enforces invariants 3 to 5 of docs/design/safety.md. Only two functions change the tree head of a lock:
//
//   - [Lock.extend] needs a consistency proof. Votes, handovers and [EncodeAdvanceLock] use it.
//   - [Machine.restartLock] needs a decision of people: a document that readmits the origin, or region.confirm.
//
// Locks are in the region's Raft, but not in its ledger. So no entry may depend on them, and a replica that only
// replays entries has none.

// LockVotesMax is the number of recent votes that a [Lock] keeps, so that the region can cosign them again.
const LockVotesMax = 8

// Lock binds this region to one ledger of an origin, which is another region. The region votes only for checkpoints
// that extend Head. The zero value binds it to nothing.
type Lock struct {
	_    struct{} `cbor:",toarray"`
	Head checkpoint.TreeHead
	// Votes has the signed checkpoints that the region voted for last, oldest first. Head extends all of them.
	Votes [][]byte
	// FrozenUnder is the version of the federation document under which the region prepared to readmit the origin, or
	// 0. It casts no further vote for the origin under that version.
	FrozenUnder int64
}

func lockKey(origin string) []byte { return append([]byte{keyLock}, origin...) }

// Lock returns this region's lock on an origin.
func (v *View) Lock(origin string) (*Lock, error) { return lockOf(v.snap, origin) }

func lockOf(g store.Getter, origin string) (*Lock, error) {
	lock := &Lock{}
	_, err := kv.LoadVersioned(g, lockKey(origin), lock)
	return lock, err
}

func (m *Machine) saveLock(origin string, lock *Lock) error {
	return kv.SaveVersioned(m.txn, lockKey(origin), lock)
}

// LastVote returns the checkpoint that the region voted for last, or the zero value.
func (l *Lock) LastVote() (*checkpoint.Checkpoint, error) {
	if len(l.Votes) == 0 {
		return &checkpoint.Checkpoint{}, nil
	}
	return checkpoint.ParseUnverified(l.Votes[len(l.Votes)-1])
}

// extend moves the lock to next, if proof shows that next extends it. Otherwise it returns why not.
func (l *Lock) extend(next checkpoint.TreeHead, proof tlog.TreeProof) RefusalReason {
	switch {
	case next.Size < l.Head.Size:
		return RefusedSmaller
	case next.Size == l.Head.Size && next != l.Head:
		return RefusedOther
	case !next.Extends(l.Head, proof):
		return RefusedConsistency
	}

	l.Head = next
	return ""
}

// restartLock replaces the lock on an origin without a proof, and ends the handover for that origin. The earlier votes
// are dropped, because nothing shows that the new head extends them.
func (m *Machine) restartLock(origin string, head checkpoint.TreeHead, frozenUnder int64) error {
	if err := m.clearPending(origin); err != nil {
		return err
	}

	if head.Size == 0 {
		m.txn.Delete(lockKey(origin))
		return nil
	}
	return m.saveLock(origin, &Lock{Head: head, FrozenUnder: frozenUnder})
}

// LockMove extends the lock on an origin without a vote.
type LockMove struct {
	_      struct{} `cbor:",toarray"`
	Origin string
	To     checkpoint.TreeHead
	Proof  tlog.TreeProof // from the lock's head to To
}

// moveLock applies a [LockMove].
func (m *Machine) moveLock(move *LockMove) (RefusalReason, error) {
	lock, err := lockOf(m.txn, move.Origin)
	if err != nil {
		return "", err
	}

	if refusal := lock.extend(move.To, move.Proof); refusal != "" {
		return refusal, nil
	}
	return "", m.saveLock(move.Origin, lock)
}

// advanceCommand is the payload of kindAdvance.
type advanceCommand struct {
	_        struct{} `cbor:",toarray"`
	Document int64    // version of the active federation document
	Move     LockMove
}

// EncodeAdvanceLock returns the command that extends a lock to a certified checkpoint. A region that is always slower
// than the quorum never votes. Without this command, its lock would become older than the hashes that nodes keep.
func EncodeAdvanceLock(document int64, move LockMove) []byte {
	return encodeAttest(kindAdvance, &advanceCommand{Document: document, Move: move})
}

// advanceLock applies the command of [EncodeAdvanceLock].
func (m *Machine) advanceLock(cmd *advanceCommand, res *Attested) (RefusalReason, error) {
	res.Statement = StatedAdvance
	res.Origin = cmd.Move.Origin
	res.Size = cmd.Move.To.Size

	if _, refusal := m.originUnder(cmd.Document, cmd.Move.Origin); refusal != "" {
		return refusal, nil
	}
	return m.moveLock(&cmd.Move)
}

// originUnder returns the other region that a command is about, or why the command does not apply.
func (m *Machine) originUnder(document int64, name string) (*federation.Region, RefusalReason) {
	if m.doc == nil {
		return nil, RefusedNotBootstrapped
	}
	if document != m.head.Document {
		return nil, RefusedDocument
	}

	origin, ok := m.doc.Region(name)
	if !ok || name == m.cfg.Region {
		return nil, RefusedOrigin
	}
	return origin, ""
}

// freezeForReadmission reports whether the region may prepare a document that readmits an origin, and then freezes its
// lock. proof must show that the lock and the entries that the origin keeps are on one ledger.
//
// The lock extends every certificate that this region has cosigned or learned of in a handover. The freeze keeps it
// from cosigning another ledger afterward. So if a quorum prepares the document, no certificate contradicts it.
func (m *Machine) freezeForReadmission(origin *federation.Region, proof tlog.TreeProof) (ok bool, err error) {
	if taken, err := locksTakenOn(m.txn, m.head.Document, origin.Name); err != nil || !taken {
		return false, err
	}

	lock, err := lockOf(m.txn, origin.Name)
	if err != nil {
		return false, err
	}
	if !checkpoint.Consistent(lock.Head, checkpoint.KeptHead(origin.Keeps), proof) {
		return false, nil
	}

	lock.FrozenUnder = m.head.Document
	return true, m.saveLock(origin.Name, lock)
}

// adoptLocks updates the locks and the evidence for the next document.
func (m *Machine) adoptLocks(next *federation.Document) error {
	for i := range m.doc.Regions {
		was := &m.doc.Regions[i]
		now, stays := next.Region(was.Name)

		// Nobody can verify evidence without its key, and the other regions have agreed to the new one.
		if !stays || now.LogKey != was.LogKey {
			m.txn.Delete(evidenceKey(was.Name))
		}
		if m.doc.SameLedger(next, was.Name) {
			continue
		}

		m.txn.Delete(confirmedKey(was.Name))

		// A region that is restored from replayed entries gets its locks in the next handover. A lock from an old
		// readmission could be older than all hashes by then.
		var kept checkpoint.TreeHead
		if stays && was.Name != m.cfg.Region && !m.replaying {
			kept = checkpoint.KeptHead(now.Keeps)
		}
		if err := m.restartLock(was.Name, kept, 0); err != nil {
			return err
		}
	}
	return nil
}

// confirmation is payload.data of region.confirm. It has either a checkpoint or a state.
type confirmation struct {
	document   [32]byte // digest of the active federation document
	origin     string
	checkpoint checkpoint.TreeHead
	replaces   checkpoint.TreeHead // the lock that the operators have seen
	state      checkpoint.StateID
}

func (a *parsedAction) readConfirm(data *pci.Object) {
	if !pci.DecodeHex(a.confirm.document[:], data.Text("document", 64)) {
		data.Failf("data.document must be the digest of the active federation document")
	}

	a.confirm.origin = data.Text("origin", entry.RegionNameBytesMax)
	if data.Has("state") {
		var err error
		if a.confirm.state, err = checkpoint.ParseStateID(data.Text("state", checkpoint.StateIDBytesMax)); err != nil {
			data.Failf("data.state: %v", err)
		}
		return
	}

	readHead := func(field string) checkpoint.TreeHead {
		head, err := checkpoint.ParseTreeHead(data.Text(field, checkpoint.TreeHeadBytesMax))
		if err != nil {
			data.Failf("data.%s: %v", field, err)
		}
		return head
	}

	a.confirm.replaces = readHead("replaces")
	a.confirm.checkpoint = readHead("checkpoint")
	if a.confirm.checkpoint.Size == 0 {
		data.Failf("data.checkpoint must not be empty")
	}
}

// confirmCheckpoint applies region.confirm, by which the operators restart the lock on an origin, or vouch for one of
// its states. It names the document and the old lock, so that signatures collected for one situation cannot be used in
// a later one.
func (m *Machine) confirmCheckpoint(eval *evaluation) error {
	confirm := &eval.act.confirm
	deny := func(format string, args ...any) error {
		return module.UnrecordedError{Reject: pci.Rejectf(pci.RejectStateMismatch, format, args...)}
	}

	if confirm.document != m.head.DocumentDigest {
		return deny("the federation document has changed: check the lock and confirm again")
	}

	origin, refusal := m.originUnder(m.head.Document, confirm.origin)
	if refusal != "" {
		return deny("%q is not another region of this federation", action.Clip(confirm.origin))
	}
	if confirm.state != (checkpoint.StateID{}) {
		return kv.SaveVersioned(m.txn, confirmedKey(origin.Name), &confirm.state) // no later gate can deny it
	}
	if confirm.checkpoint.Size < origin.Keeps.Entries {
		return deny("region %s was readmitted with %d entries: confirm a checkpoint with at least as many",
			origin.Name, origin.Keeps.Entries)
	}

	// A replay has no locks. The voters have checked the rest, and a denial has no entry.
	if m.replaying {
		return nil
	}

	lock, err := lockOf(m.txn, confirm.origin)
	if err != nil {
		return err
	}
	if lock.Head != confirm.replaces {
		return deny("the lock on region %s has moved to %d entries: check whether it still needs a confirmation",
			confirm.origin, lock.Head.Size)
	}

	return m.restartLock(confirm.origin, confirm.checkpoint, lock.FrozenUnder) // no later gate can deny the proof
}

// checkLock checks that a lock is one that Apply could have written.
func (m *Machine) checkLock(v *View, name string) error {
	if _, err := m.recordedRegion(name); err != nil {
		return err
	}

	lock, err := v.Lock(name)
	if err != nil {
		return err
	}
	if name == m.cfg.Region || len(lock.Votes) > LockVotesMax {
		return fmt.Errorf(
			"%w: there are %d votes for region %q: there may be at most %d, and none for this region itself",
			ErrDiverged, len(lock.Votes), name, LockVotesMax)
	}
	if err := m.checkVotes(name, lock.Votes); err != nil {
		return err
	}

	last, err := lock.LastVote()
	if err != nil {
		return err
	}
	behindVote := lock.Head.Size <= last.Size && lock.Head != checkpoint.HeadOf(last)
	if behindVote {
		return fmt.Errorf("%w: the lock on region %q does not extend the last vote for it", ErrDiverged, name)
	}
	return nil
}

// checkVotes checks that a region signed each checkpoint that this one voted for, and that they only move forward.
func (m *Machine) checkVotes(name string, votes [][]byte) error {
	origin, _ := m.doc.Region(name)
	previous := &checkpoint.Checkpoint{}
	for _, signed := range votes {
		vote, err := checkpoint.ParseUnverified(signed)
		if err == nil {
			// The origin may have changed its keys since the vote.
			_, err = checkpoint.Open(signed, m.doc.Origin(name), origin.LogKeyAt(vote.Document))
		}
		if err != nil {
			return errors.Join(fmt.Errorf("%w: a vote for region %q is not valid", ErrDiverged, name), err)
		}

		if vote.Size <= previous.Size || vote.TimeMillis < previous.TimeMillis {
			return fmt.Errorf("%w: a vote for region %q has %d entries and log time %d, but the vote before it has "+
				"%d entries and log time %d",
				ErrDiverged, name, vote.Size, vote.TimeMillis, previous.Size, previous.TimeMillis)
		}
		previous = vote
	}

	return nil
}
