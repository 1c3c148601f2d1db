package attest

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/checkpoint"
)

func (m *Machine) isUnderActiveDocument(c *checkpoint.Checkpoint) bool {
	return c.Document == m.cfg.Document.Version && c.DocumentDigest == m.documentDigest
}

// knownCheckpoints returns all checkpoints signed by the region that this node still has, and more.
func (m *Machine) knownCheckpoints(r *regionState, extra ...signedCheckpoint) ([]signedCheckpoint, error) {
	var notes [][]byte
	if r.certificate != nil {
		notes = append(notes, checkpoint.OriginNote(r.certificate))
	}
	if r.isOwn {
		for _, s := range m.own.uncertified {
			notes = append(notes, s.note)
		}
		if m.own.certificate != nil {
			notes = append(notes, checkpoint.OriginNote(m.own.certificate))
		}
	}

	all, err := parseNotes(notes)
	if err != nil {
		return nil, err
	}

	all = slices.Concat(all, r.votes, r.pendingNotes, extra)

	// Checkpoints under a retired key prove nothing.
	return slices.DeleteFunc(all, func(n signedCheckpoint) bool { return !m.isUnderActiveDocument(&n.Checkpoint) }), nil
}

// findEvidence looks for two contradicting checkpoints among more and those that the region signed before. It reports
// whether it found evidence, which it also publishes.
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

	// Every node may publish evidence, because it proves itself.
	m.publish(TopicEvidence, "", m.encodeEvidence(origin))
	return true, m.maybeVote(origin)
}

// findSameSizeConflict sorts checkpoints by size, and returns evidence if two of the same size differ.
func findSameSizeConflict(all []signedCheckpoint) *checkpoint.Evidence {
	slices.SortStableFunc(all, func(a, b signedCheckpoint) int { return cmp.Compare(a.Size, b.Size) })
	for i := 1; i < len(all); i++ {
		if all[i-1].Size == all[i].Size && all[i-1].Checkpoint != all[i].Checkpoint {
			return checkpoint.Contradiction(all[i-1].note, all[i].note)
		}
	}
	return nil
}

// findRewrite finds a checkpoint that is not in the executed ledger, and a larger one that is. The ledger proves that
// the second does not extend the first.
func (m *Machine) findRewrite(r *regionState, sorted []signedCheckpoint) (e *checkpoint.Evidence, err error) {
	err = m.readLedger(r, func(v *fsm.View) (err error) {
		e, err = r.findRewriteInView(v, sorted)
		return err
	})
	return e, err
}

// findRewriteInView does the work of [Machine.findRewrite] on one view of the region's ledger.
func (r *regionState) findRewriteInView(mirror *fsm.View, sorted []signedCheckpoint) (*checkpoint.Evidence, error) {
	size, err := mirror.Ledger().Size()
	if err != nil {
		return nil, err
	}

	// If the ledger contains the last vote, it contains all votes, because each extends the one before.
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

func newRewriteEvidence(v *fsm.View, first, second *signedCheckpoint) (*checkpoint.Evidence, error) {
	root, err1 := v.Ledger().Root(first.Size)
	proof, err2 := v.Ledger().ConsistencyProof(first.Size, second.Size)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	return &checkpoint.Evidence{First: first.note, Second: second.note, Root: root, Proof: proof}, nil
}

// receiveCertificate keeps the latest certificate of another region. A quorum confirms it, even if this region
// received, voted for or executed something else.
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

	// If the mirror has the larger checkpoint's root, it also has the right root for every smaller size. The reverse
	// does not hold.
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

// ledgerMatch says whether a ledger contains a checkpoint. It only decides about evidence and alarms, never about a
// vote.
type ledgerMatch uint8

const (
	matchUnknown ledgerMatch = iota
	matchFound
	matchConflict
)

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

func (m *Machine) raiseConflictAlarm(r *regionState, s *Statement, kind AlarmKind, detail string) error {
	if bytes.Equal(r.alarmedCertificate, s.Note) {
		return nil
	}
	r.alarmedCertificate = s.Note
	m.emit(Alarm{kind, r.name, fmt.Sprintf("size %d: %s", s.Checkpoint.Size, detail)})
	_, err := m.findEvidence(r, signedCheckpoint{checkpoint.OriginNote(s.Note), *s.Checkpoint})
	return err
}
