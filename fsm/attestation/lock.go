package attestation

import (
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// This file enforces invariants 3 to 5 of docs/spec/safety.md. Only two functions change the tree head of a lock:
//
//   - [Lock.extend] needs a consistency proof. Votes, handovers and [AdvanceCommand] use it.
//   - [restartLock] needs an operator decision: a document that readmits the origin, or region.confirm.
//
// Locks are in the region's Raft, but not in its ledger. So no entry may depend on them, and a replica that only
// replays entries has none.

// LockVotesMax is the number of recent votes that a [Lock] keeps, as evidence if the origin contradicts one. The
// region cosigns the last one again on request.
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

// Lock returns this region's lock on another region, the origin. It is the zero value if there is none.
func (v View) Lock(origin string) (*Lock, error) {
	lock := &Lock{}
	_, err := kv.LoadVersioned(v.state, lockKey(origin), lock)
	return lock, err
}

func saveLock(ex *module.Exec, origin string, lock *Lock) error {
	return kv.SaveVersioned(ex.ParentTx, lockKey(origin), lock)
}

// LastVote returns the other region's checkpoint that this region voted for last, or the zero value.
func (l *Lock) LastVote() (*checkpoint.Checkpoint, error) {
	if len(l.Votes) == 0 {
		return &checkpoint.Checkpoint{}, nil
	}
	return checkpoint.ParseUnverified(l.Votes[len(l.Votes)-1])
}

// extend moves the lock forward to next. It returns a refusal unless the consistency proof shows that next extends it.
// It does not save the lock.
func (l *Lock) extend(next checkpoint.TreeHead, proof tlog.TreeProof) Refusal {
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

// restartLock replaces this region's lock on the region origin without a consistency proof. Only an operator decision
// may cause that. An empty head deletes the lock. The earlier votes are dropped, because nothing shows that the new
// head extends them. frozenUnder is the version of the federation document under which voting for the origin stays
// suspended, or 0.
func restartLock(ex *module.Exec, origin string, head checkpoint.TreeHead, frozenUnder int64) error {
	// The new lock supersedes those that other regions were still to hand over.
	if err := clearPending(ex, origin); err != nil {
		return err
	}

	if head.Size == 0 {
		ex.ParentTx.Delete(lockKey(origin))
		return nil
	}
	return saveLock(ex, origin, &Lock{Head: head, FrozenUnder: frozenUnder})
}

// LockMove extends the lock on an origin without a vote.
type LockMove struct {
	_      struct{} `cbor:",toarray"`
	Origin string
	To     checkpoint.TreeHead
	Proof  tlog.TreeProof // from the lock's head to To
}

// moveLock advances this region's lock on another region, the tree head that its votes for that region must extend, and
// saves it. It returns a refusal if the move's consistency proof fails.
func moveLock(ex *module.Exec, move *LockMove) (Refusal, error) {
	lock, err := ViewOf(ex).Lock(move.Origin)
	if err != nil {
		return "", err
	}

	if refusal := lock.extend(move.To, move.Proof); refusal != "" {
		return refusal, nil
	}
	return "", saveLock(ex, move.Origin, lock)
}

// AdvanceCommand extends a lock to a certified checkpoint. A region that is always slower than the quorum never votes.
// Without this command, its lock would become older than the hashes that nodes keep.
type AdvanceCommand struct {
	_        struct{} `cbor:",toarray"`
	Document int64    // version of the active federation document
	Move     LockMove
}

// apply advances this region's lock on another region, the tree head that its votes must extend, to a certified
// checkpoint, without a vote. That keeps the lock recent if the quorum always forms without this region. The command's
// federation document must be active, and its consistency proof valid.
func (cmd *AdvanceCommand) apply(ex *module.Exec, _ Own, res *Result) (Refusal, error) {
	res.Kind = KindAdvance
	res.Origin = cmd.Move.Origin
	res.Size = cmd.Move.To.Size

	if _, refusal := findOrigin(ex, cmd.Document, cmd.Move.Origin); refusal != "" {
		return refusal, nil
	}
	return moveLock(ex, &cmd.Move)
}

// FreezeForReadmission reports whether this region may cast a prepare vote for a readmission: a federation document
// that lets a recovered region, origin, continue from a prefix of its ledger (origin.Keeps). proof must show that this
// prefix is consistent with the lock; either may be longer. It then freezes the lock, which stops all votes for the
// origin under the active document.
//
// The lock extends every certificate that this region has cosigned or learned of, and the freeze keeps it from
// cosigning another ledger afterward. So if a quorum prepares the document, no certificate contradicts it.
func FreezeForReadmission(ex *module.Exec, origin *federation.Region, proof tlog.TreeProof) (ok bool, err error) {
	// Until the region has taken over the other regions' locks, its own may not extend the certificates under earlier
	// documents.
	if taken, err := ViewOf(ex).HandoverDoneFor(origin.Name); err != nil || !taken {
		return false, err
	}

	lock, err := ViewOf(ex).Lock(origin.Name)
	if err != nil {
		return false, err
	}
	if !checkpoint.Consistent(lock.Head, checkpoint.KeptHead(origin.Keeps), proof) {
		return false, nil
	}

	lock.FrozenUnder = ex.Doc.Version
	return true, saveLock(ex, origin.Name, lock)
}

// Adopt prepares this package's records for the next federation document, before it becomes active. For a region that
// leaves, is replaced or was recovered, it resets the lock. replaying is true unless the adoption comes from this
// region's own Raft. latest is this region's latest checkpoint, or nil in a replay or if it has none.
func Adopt(ex *module.Exec, next *federation.Document, latest *entry.UnsignedCheckpoint, replaying bool) error {
	if latest != nil {
		if err := saveOwnHead(ex, latest); err != nil {
			return err
		}
	}

	for i := range ex.Doc.Regions {
		before := &ex.Doc.Regions[i]
		after, stays := next.Region(before.Name)

		// Drop evidence of equivocation when the key that signed it is retired. It cannot be verified any more, and the
		// other regions have agreed to the new key.
		if !stays || after.LogKey != before.LogKey {
			ex.ParentTx.Delete(evidenceKey(before.Name))
		}
		if ex.Doc.SameLedger(next, before.Name) {
			continue
		}

		ex.ParentTx.Delete(confirmedKey(before.Name))

		// The lock restarts at the prefix of its ledger that the region keeps, if any. A replay sets no lock, because
		// one from an old recovery could be older than all retained hashes. A region that is restored from replayed
		// entries takes over its locks from the other regions at the next document.
		var kept checkpoint.TreeHead
		if stays && before.Name != ex.Region.Name && !replaying {
			kept = checkpoint.KeptHead(after.Keeps)
		}
		if err := restartLock(ex, before.Name, kept, 0); err != nil {
			return err
		}
	}
	return nil
}
