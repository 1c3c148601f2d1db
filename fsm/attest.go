package fsm

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

const (
	// UncertifiedSealsMax is the number of seals that may wait for their certificates. Further seals are withheld until
	// one is certified. Proofs do not wait.
	UncertifiedSealsMax = 4
)

// Statement is the kind of a command of attestation.
type Statement string

// The statements.
const (
	StatedVote        Statement = "vote"
	StatedCertificate Statement = "certificate"
	StatedEvidence    Statement = "evidence"
	StatedLocks       Statement = "locks"
	StatedAdvance     Statement = "advance"
)

// RefusalReason says why a command of attestation changed nothing, or is "".
type RefusalReason string

// The refusals.
const (
	RefusedNotBootstrapped RefusalReason = "unfounded"   // the region has no ledger yet
	RefusedDocument        RefusalReason = "document"    // another version of the federation document is in force
	RefusedOrigin          RefusalReason = "origin"      // the origin is this region, or is not in the document
	RefusedEvidence        RefusalReason = "evidence"    // the origin signed contradicting checkpoints
	RefusedNote            RefusalReason = "note"        // the note is not a checkpoint that the origin signed
	RefusedSmaller         RefusalReason = "smaller"     // the lock has more entries
	RefusedOther           RefusalReason = "other"       // the lock or the last vote differs at the same size
	RefusedConsistency     RefusalReason = "consistency" // the proof does not show that the checkpoint extends the lock
	RefusedTime            RefusalReason = "time"        // log time goes back
	RefusedSeal            RefusalReason = "seal"        // the region has no such seal, or it has another text
	RefusedNoEvidence      RefusalReason = "no-evidence" // the evidence does not show contradicting checkpoints
	RefusedLocks           RefusalReason = "locks"       // the region has not taken over the locks on the origin
	RefusedKeys            RefusalReason = "keys"        // this region needs new keys, see [View.NeedsKeys]
	RefusedFrozen          RefusalReason = "frozen"      // the region has prepared to readmit the origin
)

// Attested is the result of a command of attestation.
type Attested struct {
	Statement Statement
	Origin    string // the region that the command is about
	Size      int64  // entries voted for, or certified
	Number    int64  // of the certified seal
	Refusal   RefusalReason
	Repeated  bool // the command had been applied before, and changed nothing
}

// Accepted reports whether the state has what the command states.
func (a *Attested) Accepted() bool { return a.Refusal == "" }

type attestRecord struct {
	_    struct{} `cbor:",toarray"`
	Next int64    // the seals below this number are certified or covered by a later certificate
}

func evidenceKey(origin string) []byte   { return append([]byte{keyEvidence}, origin...) }
func certificateKey(number int64) []byte { return kv.Numbered(keyCertificate, number) }

// vote records a vote for another region's checkpoint and moves the lock to it. Voters cosign only recorded votes.
func (m *Machine) vote(cmd *voteCommand, res *Attested) (RefusalReason, error) {
	res.Statement = StatedVote
	res.Origin = cmd.Origin
	origin, refusal, err := m.votedFor(cmd)
	if err != nil || refusal != "" {
		return refusal, err
	}

	next, err := checkpoint.Open(cmd.Note, m.doc.Origin(cmd.Origin), origin.LogKey)
	if err != nil {
		return RefusedNote, nil //nolint:nilerr // a note that does not open is a refusal, not a fault of this replica
	}

	res.Size = next.Size
	if next.Document != m.head.Document || next.DocumentDigest != m.head.DocumentDigest {
		return RefusedDocument, nil
	}

	lock, err := lockOf(m.txn, cmd.Origin)
	if err != nil {
		return "", err
	}
	if lock.FrozenUnder == m.head.Document {
		return RefusedFrozen, nil
	}

	last, err := lock.LastVote()
	if err != nil {
		return "", fmt.Errorf("votes for region %q: %w", cmd.Origin, err)
	}
	if *next == *last {
		res.Repeated = true
		return "", nil
	}

	// Equal roots are not enough, because a checkpoint also names a state and a time.
	if next.Size == last.Size {
		return RefusedOther, nil
	}
	if refusal := lock.extend(checkpoint.HeadOf(next), cmd.Proof); refusal != "" {
		return refusal, nil
	}
	if next.TimeMillis < last.TimeMillis {
		return RefusedTime, nil
	}

	lock.Votes = append(lock.Votes, cmd.Note)
	lock.Votes = lock.Votes[max(0, len(lock.Votes)-LockVotesMax):]
	return "", m.saveLock(cmd.Origin, lock)
}

// votedFor returns the region that a vote is for, or why this region cannot vote for it.
func (m *Machine) votedFor(c *voteCommand) (*federation.Region, RefusalReason, error) {
	origin, refusal := m.originUnder(c.Document, c.Origin)
	if refusal != "" {
		return nil, refusal, nil
	}
	if taken, err := locksTakenOn(m.txn, m.head.Document, c.Origin); err != nil || !taken {
		return nil, RefusedLocks, err
	}
	if needs, err := m.needsKeys(); err != nil || needs {
		return nil, RefusedKeys, err
	}

	lied, err := kv.Has(m.txn, evidenceKey(c.Origin))
	if lied {
		return nil, RefusedEvidence, err
	}
	return origin, "", err
}

// certify records the certificate of one of this region's seals, which also covers the seals before it.
func (m *Machine) certify(cmd *certifyCommand, res *Attested) (RefusalReason, error) {
	res.Statement = StatedCertificate
	res.Number = cmd.Number
	if m.doc == nil {
		return RefusedNotBootstrapped, nil
	}

	var progress attestRecord
	if _, err := kv.LoadVersioned(m.txn, []byte{keyAttest}, &progress); err != nil {
		return "", err
	}

	// Any seal before the newest certified one may be pruned, so the result must not depend on it.
	if cmd.Number >= 0 && cmd.Number < progress.Next-1 {
		res.Repeated = true
		return "", nil
	}

	s, err := sealAt(m.txn, cmd.Number)
	if errors.Is(err, ErrNotFound) {
		return RefusedSeal, nil
	}
	if err != nil {
		return "", err
	}
	if body, err := checkpoint.UnverifiedBody(cmd.Note); err != nil || string(body) != string(s.Body()) {
		return RefusedSeal, nil //nolint:nilerr // a note that is none is a refusal, not a fault of this replica
	}

	res.Size = s.Size
	if cmd.Number < progress.Next {
		res.Repeated = true
		return "", nil
	}

	m.txn.Set(certificateKey(cmd.Number), cmd.Note)
	m.certified = cmd.Number + 1
	return "", kv.SaveVersioned(m.txn, []byte{keyAttest}, &attestRecord{Next: cmd.Number + 1})
}

// ApplyCertificate records a certificate on a replica that follows the ledger without Raft. The caller must have
// verified the certificate. The result is [RefusedSeal] if this replica does not have that seal. Call it from the same
// goroutine as [Machine.ApplySeal].
func (m *Machine) ApplyCertificate(signed []byte) (*Attested, error) {
	if m.stopped != nil {
		return nil, m.stopped
	}

	res := &Attested{Statement: StatedCertificate, Origin: m.cfg.Region, Refusal: RefusedSeal}
	c, err := checkpoint.ParseUnverified(signed)
	if err != nil {
		return res, nil //nolint:nilerr // as in certify
	}

	number, err := sealFrom(m.txn, m.meta.Seals, 0, c.Size)
	if errors.Is(err, merkle.ErrPruned) {
		return res, nil
	}
	if err == nil {
		res.Refusal, err = m.certify(&certifyCommand{Number: number, Note: signed}, res)
	}
	if err == nil {
		err = errors.Join(m.commit(), m.noteCertified())
	}
	if err != nil {
		return nil, m.stop(err)
	}
	return res, nil
}

// sealsWaiting reports whether the maximum number of seals wait for their certificates. Seals under an earlier document
// do not count: they get none of their own, and the next certificate covers them.
func (m *Machine) sealsWaiting() (bool, error) {
	var at attestRecord
	_, err := kv.LoadVersioned(m.txn, []byte{keyAttest}, &at)
	if err != nil || m.meta.Seals-at.Next < UncertifiedSealsMax {
		return false, err
	}
	oldest, err := sealAt(m.txn, m.meta.Seals-UncertifiedSealsMax)
	if err != nil {
		return false, err
	}
	return oldest.Document == m.head.Document, nil
}

// recordEvidence records evidence that a region signed contradicting checkpoints.
func (m *Machine) recordEvidence(cmd *evidenceCommand, res *Attested) (RefusalReason, error) {
	res.Statement = StatedEvidence
	res.Origin = cmd.Origin
	if m.doc == nil {
		return RefusedNotBootstrapped, nil
	}

	origin, ok := m.doc.Region(cmd.Origin)
	if !ok {
		return RefusedOrigin, nil
	}

	known, err := kv.Has(m.txn, evidenceKey(cmd.Origin))
	res.Repeated = known
	if err != nil || known {
		return "", err
	}

	e, err := checkpoint.ParseEvidence(cmd.Evidence)
	if err == nil {
		err = e.Check(m.doc.Origin(cmd.Origin), origin.LogKey)
	}
	if err != nil {
		//nolint:nilerr // evidence that shows nothing is a refusal, not a fault of this replica
		return RefusedNoEvidence, nil
	}

	m.txn.Set(evidenceKey(cmd.Origin), append([]byte{kv.RecordVersion}, cmd.Evidence...))
	return "", nil
}
