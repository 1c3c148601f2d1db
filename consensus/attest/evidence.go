package attest

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/checkpoint"
)

// isUnderActiveDocument reports whether a checkpoint names the active federation document.
func (m *Machine) isUnderActiveDocument(c *checkpoint.Checkpoint) bool {
	return c.Document == m.cfg.Document.Version && c.DocumentDigest == m.documentDigest
}

// knownCheckpoints returns extra, and all checkpoints signed by r that this node still has: those in certificates, and
// those that this region has voted to cosign or has queued for a vote. They are the candidates for evidence of
// equivocation. It omits those that are not under the active federation document.
func (m *Machine) knownCheckpoints(r *regionState, extra ...signedCheckpoint) ([]signedCheckpoint, error) {
	var notes [][]byte
	if r.certificate != nil {
		notes = append(notes, checkpoint.OriginNote(r.certificate))
	}

	// Somebody who has stolen this region's key can contradict its own checkpoints.
	if r.isOwn {
		if m.own.inFlight != nil {
			notes = append(notes, m.own.inFlight.note)
		}
		if m.own.certificate != nil {
			notes = append(notes, checkpoint.OriginNote(m.own.certificate))
		}
	}

	all, err := parseNotes(notes)
	if err != nil {
		return nil, err
	}

	all = slices.Concat(all, r.votes, r.pendingCheckpoints, extra)

	// A checkpoint under an earlier document may be signed with a retired key, and so proves nothing.
	return slices.DeleteFunc(all, func(n signedCheckpoint) bool { return !m.isUnderActiveDocument(&n.Checkpoint) }), nil
}

// findEvidence looks for evidence that origin has equivocated: two contradicting checkpoints among extra and those that
// this node knows. If it finds them, it stores and publishes the evidence, and the leader proposes it to Raft. It
// reports whether it found new evidence.
func (m *Machine) findEvidence(origin *regionState, extra ...signedCheckpoint) (bool, error) {
	if origin.evidence != nil {
		return false, nil
	}

	all, err := m.knownCheckpoints(origin, extra...)
	if err != nil || len(all) < 2 {
		return false, err
	}

	e := findSameSizeConflict(all)
	if e == nil {
		e, err = m.findRewrite(origin, all)
		if err != nil || e == nil {
			return false, err
		}
	}

	if origin.evidence, err = e.Marshal(); err != nil {
		return false, err
	}

	// Followers publish evidence too, because anybody can verify it.
	m.publish(TopicEvidence, "", m.encodeEvidence(origin))
	return true, m.maybeVote(origin) // proposes the evidence instead of a vote
}

// findSameSizeConflict returns evidence of equivocation if two of a region's checkpoints have the same size but differ,
// and otherwise nil. It sorts all by size in place.
func findSameSizeConflict(all []signedCheckpoint) *checkpoint.Evidence {
	slices.SortStableFunc(all, compareSizes)
	for i := 1; i < len(all); i++ {
		if all[i-1].Size == all[i].Size && all[i-1].Checkpoint != all[i].Checkpoint {
			return checkpoint.Contradiction(all[i-1].note, all[i].note)
		}
	}
	return nil
}

// findRewrite returns evidence that r has rewritten its ledger, or nil: two of its signed checkpoints, of which the
// larger does not extend the smaller. It proves that with this node's copy of the ledger. sorted must be ordered by
// size.
func (m *Machine) findRewrite(r *regionState, sorted []signedCheckpoint) (e *checkpoint.Evidence, err error) {
	err = m.readLedger(r, func(v *fsm.View) (err error) {
		e, err = r.findRewriteInView(v, sorted)
		return err
	})
	return e, err
}

// findRewriteInView looks for a checkpoint of r that conflicts with the mirror and a larger one that the mirror
// contains. Together they are evidence of equivocation, because the mirror proves that the second does not extend the
// first. It returns nil if there is no such pair. sorted must be ordered by size.
func (r *regionState) findRewriteInView(mirror *fsm.View, sorted []signedCheckpoint) (*checkpoint.Evidence, error) {
	size, err := mirror.Ledger().Size()
	if err != nil {
		return nil, err
	}

	// Each checkpoint that this region has voted to cosign extends the previous one. So if the ledger contains the
	// last, the earlier ones need no comparison.
	verifiedVoteSize := int64(0)
	if last := r.lastVotedSize(); last > 0 && last <= size {
		match, err := compareWithView(mirror, &r.votes[len(r.votes)-1].Checkpoint)
		if err != nil {
			return nil, err
		}
		if match == matchFound {
			verifiedVoteSize = last
		}
	}

	var firstConflict *signedCheckpoint
	for i := range sorted {
		n := &sorted[i]
		if n.Size > size {
			break
		}

		isSameCheckpoint := func(vote signedCheckpoint) bool { return vote.Checkpoint == n.Checkpoint }
		match := matchFound
		if n.Size > verifiedVoteSize || !slices.ContainsFunc(r.votes, isSameCheckpoint) {
			if match, err = compareWithView(mirror, &n.Checkpoint); err != nil {
				return nil, err
			}
		}

		switch {
		case match == matchConflict && firstConflict == nil:
			firstConflict = n
		case match == matchFound && firstConflict != nil:
			return newRewriteEvidence(mirror, firstConflict, n)
		}
	}

	return nil, nil
}

// newRewriteEvidence returns evidence that second, which the ledger in v contains, does not extend first. The evidence
// has that ledger's root at the size of first, and the consistency proof from there to second.
func newRewriteEvidence(v *fsm.View, first, second *signedCheckpoint) (*checkpoint.Evidence, error) {
	root, err1 := v.Ledger().Root(first.Size)
	proof, err2 := v.Ledger().ConsistencyProof(first.Size, second.Size)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	return &checkpoint.Evidence{First: first.note, Second: second.note, Root: root, Proof: proof}, nil
}

// receiveCertificate processes a verified certificate: a checkpoint of one region, its origin, that a quorum has
// signed. It raises an alarm if the certificate contradicts the origin's previous one, this node's mirror of that
// ledger, or a checkpoint that this region has voted to cosign. Unless two certificates conflict, it keeps the larger
// one, because a quorum outweighs whatever this region has replayed or voted for. It reports whether the message was
// useful.
func (m *Machine) receiveCertificate(stmt *Statement) (bool, error) {
	if stmt.Origin == m.cfg.Region {
		return m.receiveOwnCertificate(stmt)
	}

	origin := m.regions[stmt.Origin]
	if bytes.Equal(origin.certificate, stmt.Note) {
		return false, nil
	}

	cp := stmt.Checkpoint
	knownMatch, err := m.compareWithLedger(origin, &origin.certified)
	if err != nil {
		return false, err
	}

	receivedMatch, err := m.compareWithLedger(origin, cp)
	if err != nil {
		return false, err
	}

	// Two certificates of different sizes provably conflict only if the mirror contains the larger and not the smaller.
	// If it contains only the smaller, the mirror itself may be on a fork.
	sameSizeDiffers := cp.Size == origin.certified.Size && *cp != origin.certified
	doesNotExtendKnown := cp.Size > origin.certified.Size && receivedMatch == matchFound && knownMatch == matchConflict
	notExtendedByKnown := cp.Size < origin.certified.Size && receivedMatch == matchConflict && knownMatch == matchFound
	contradictsVote := func(vote signedCheckpoint) bool { return vote.Size == cp.Size && vote.Checkpoint != *cp }

	switch {
	case sameSizeDiffers, doesNotExtendKnown, notExtendedByKnown:
		return true, m.raiseConflictAlarm(origin, stmt, AlarmCertificate, "two certificates contradict each other")
	case receivedMatch == matchConflict, slices.ContainsFunc(origin.votes, contradictsVote):
		const detail = "a quorum attested a ledger that differs from the one this region received"
		if err := m.raiseConflictAlarm(origin, stmt, AlarmForked, detail); err != nil {
			return false, err
		}
	}

	if cp.Size <= origin.certified.Size {
		return false, nil
	}

	origin.certificate = stmt.Note
	origin.certified = *cp
	m.emit(NewCertificate{Origin: origin.name, Size: cp.Size, Note: stmt.Note})
	return true, m.findEvidenceOrVote(origin)
}

// ledgerMatch says whether a ledger contains a checkpoint. It is used for evidence and alarms, never to allow a vote.
type ledgerMatch uint8

const (
	matchUnknown  ledgerMatch = iota // the ledger is missing, too short or pruned
	matchFound                       // the ledger has the checkpoint's root at its size
	matchConflict                    // the ledger has another root at that size
)

// compareWithLedger compares a checkpoint with this node's copy of the ledger of r. The zero checkpoint is
// matchUnknown.
func (m *Machine) compareWithLedger(r *regionState, c *checkpoint.Checkpoint) (match ledgerMatch, err error) {
	if c.Size == 0 {
		return matchUnknown, nil
	}

	err = m.readLedger(r, func(v *fsm.View) (err error) {
		match, err = compareWithView(v, c)
		return err
	})
	return match, err
}

// compareWithView compares a checkpoint's root with the ledger in v. An error is a storage failure.
func compareWithView(v *fsm.View, c *checkpoint.Checkpoint) (ledgerMatch, error) {
	switch err := v.Contains(checkpoint.HeadOf(c)); {
	case err == nil:
		return matchFound, nil
	case errors.Is(err, fsm.ErrOtherRoot):
		return matchConflict, nil
	case fsm.IsUnproven(err):
		return matchUnknown, nil
	default:
		return matchUnknown, err
	}
}

// raiseConflictAlarm raises an alarm about a conflicting certificate of r, unless the last such alarm was about the
// same certificate. The certificate includes r's own signature, so it then checks whether that proves r to have
// equivocated.
func (m *Machine) raiseConflictAlarm(r *regionState, s *Statement, kind AlarmKind, detail string) error {
	if bytes.Equal(r.alarmedCertificate, s.Note) {
		return nil
	}
	r.alarmedCertificate = s.Note
	m.emit(Alarm{kind, r.name, fmt.Sprintf("size %d: %s", s.Checkpoint.Size, detail)})
	_, err := m.findEvidence(r, signedCheckpoint{checkpoint.OriginNote(s.Note), *s.Checkpoint})
	return err
}
