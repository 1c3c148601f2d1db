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

func (m *Machine) currentDocument(c *checkpoint.Checkpoint) bool {
	return c.Document == m.cfg.Document.Version && c.DocumentDigest == m.digest
}

// statements returns all checkpoints signed by the region that this node still has, and more.
func (m *Machine) statements(r *region, more ...signed) ([]signed, error) {
	var notes [][]byte
	if r.certificate != nil {
		notes = append(notes, checkpoint.OriginNote(r.certificate))
	}
	if r.self {
		for _, s := range m.own.seals {
			notes = append(notes, s.note)
		}
		if m.own.certificate != nil {
			notes = append(notes, checkpoint.OriginNote(m.own.certificate))
		}
	}

	all, err := parse(notes)
	if err != nil {
		return nil, err
	}

	all = slices.Concat(all, r.votes, r.notes, more)

	// Checkpoints under a retired key prove nothing.
	return slices.DeleteFunc(all, func(n signed) bool { return !m.currentDocument(&n.Checkpoint) }), nil
}

// findEvidence looks for two contradicting checkpoints among more and those that the region signed before. It reports
// whether it found evidence, which it also publishes.
func (m *Machine) findEvidence(origin *region, more ...signed) (bool, error) {
	if origin.evidence != nil {
		return false, nil
	}

	all, err := m.statements(origin, more...)
	if err != nil || len(all) < 2 {
		return false, err
	}

	e := contradiction(all)
	if e == nil {
		e, err = m.rewritten(origin, all)
		if err != nil || e == nil {
			return false, err
		}
	}

	if origin.evidence, err = e.Marshal(); err != nil {
		return false, err
	}

	// Every node may publish evidence, because it proves itself.
	m.publish(TopicEvidence, "", m.encodeEvidence(origin))
	return true, m.vote(origin)
}

// contradiction sorts checkpoints by size, and returns evidence if two of the same size differ.
func contradiction(all []signed) *checkpoint.Evidence {
	slices.SortStableFunc(all, func(a, b signed) int { return cmp.Compare(a.Size, b.Size) })
	for i := 1; i < len(all); i++ {
		if all[i-1].Size == all[i].Size && all[i-1].Checkpoint != all[i].Checkpoint {
			return checkpoint.Contradiction(all[i-1].note, all[i].note)
		}
	}
	return nil
}

// rewritten finds a checkpoint that is not in the executed ledger, and a larger one that is. The ledger proves that the
// second does not extend the first.
func (m *Machine) rewritten(r *region, sorted []signed) (e *checkpoint.Evidence, err error) {
	err = m.readMirror(r, func(v *fsm.View) (err error) {
		e, err = r.findRewriting(v, sorted)
		return err
	})
	return e, err
}

// findRewriting does the work of [Machine.rewritten] on one view of the region's ledger.
func (r *region) findRewriting(mirror *fsm.View, sorted []signed) (*checkpoint.Evidence, error) {
	size, err := mirror.Ledger().Size()
	if err != nil {
		return nil, err
	}

	// If the ledger contains the last vote, it contains all votes, because each extends the one before.
	matched := int64(0)
	if last := r.votedSize(); last > 0 && last <= size {
		is, err := verdictOn(mirror, &r.votes[len(r.votes)-1].Checkpoint)
		if err != nil {
			return nil, err
		}
		if is == agrees {
			matched = last
		}
	}

	var firstAbsent *signed
	for i := range sorted {
		n := &sorted[i]
		if n.Size > size {
			break
		}

		isThis := func(vote signed) bool { return vote.Checkpoint == n.Checkpoint }
		is := agrees
		if n.Size > matched || !slices.ContainsFunc(r.votes, isThis) {
			if is, err = verdictOn(mirror, &n.Checkpoint); err != nil {
				return nil, err
			}
		}

		switch {
		case is == differs && firstAbsent == nil:
			firstAbsent = n
		case is == agrees && firstAbsent != nil:
			return rewriting(mirror, firstAbsent, n)
		}
	}

	return nil, nil
}

func rewriting(v *fsm.View, first, second *signed) (*checkpoint.Evidence, error) {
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
	known, err := m.verdict(origin, &origin.certified)
	if err != nil {
		return false, err
	}

	received, err := m.verdict(origin, cp)
	if err != nil {
		return false, err
	}

	// If the mirror has the larger checkpoint's root, it also has the right root for every smaller size. The reverse
	// does not hold.
	sameSizeDiffers := cp.Size == origin.certified.Size && *cp != origin.certified
	doesNotExtendKnown := cp.Size > origin.certified.Size && received == agrees && known == differs
	notExtendedByKnown := cp.Size < origin.certified.Size && received == differs && known == agrees
	contradicts := func(vote signed) bool { return vote.Size == cp.Size && vote.Checkpoint != *cp }

	switch {
	case sameSizeDiffers, doesNotExtendKnown, notExtendedByKnown:
		return true, m.alarmContradiction(origin, stmt, AlarmCertificate, "two certificates contradict each other")
	case received == differs, slices.ContainsFunc(origin.votes, contradicts):
		const detail = "a quorum attested a ledger that differs from the one this region received"
		if err := m.alarmContradiction(origin, stmt, AlarmForked, detail); err != nil {
			return false, err
		}
	}

	if cp.Size <= origin.certified.Size {
		return false, nil
	}

	origin.certificate = stmt.Note
	origin.certified = *cp
	m.emit(NewCertificate{Origin: origin.name, Size: cp.Size, Note: stmt.Note})
	return true, m.examine(origin)
}

// verdict says whether a ledger contains a checkpoint. It only decides about evidence and alarms, never about a vote.
type verdict uint8

const (
	unknown verdict = iota
	agrees
	differs
)

func (m *Machine) verdict(r *region, c *checkpoint.Checkpoint) (is verdict, err error) {
	if c.Size == 0 {
		return unknown, nil
	}

	err = m.readMirror(r, func(v *fsm.View) (err error) {
		is, err = verdictOn(v, c)
		return err
	})
	return is, err
}

func verdictOn(v *fsm.View, c *checkpoint.Checkpoint) (verdict, error) {
	switch err := v.Contains(checkpoint.HeadOf(c)); {
	case err == nil:
		return agrees, nil
	case errors.Is(err, fsm.ErrOtherRoot):
		return differs, nil
	case fsm.IsUnproven(err):
		return unknown, nil
	default:
		return unknown, err
	}
}

func (m *Machine) alarmContradiction(r *region, s *Statement, kind AlarmKind, detail string) error {
	if bytes.Equal(r.conflicting, s.Note) {
		return nil
	}
	r.conflicting = s.Note
	m.emit(Alarm{kind, r.name, fmt.Sprintf("size %d: %s", s.Checkpoint.Size, detail)})
	_, err := m.findEvidence(r, signed{checkpoint.OriginNote(s.Note), *s.Checkpoint})
	return err
}
