package attest

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/ledger"
)

func (m *Machine) currentDocument(c *checkpoint.Checkpoint) bool {
	return c.Document == m.cfg.Document.Version && c.DocumentDigest == m.digest
}

// statements returns all checkpoints signed by the region that this node still has, and more.
func (m *Machine) statements(r *region, more ...signed) ([]signed, error) {
	var notes [][]byte
	if r.certificate != nil {
		notes = append(notes, checkpointOf(r.certificate))
	}
	if r.self {
		for _, s := range m.own.seals {
			notes = append(notes, s.note)
		}
		if m.own.certificate != nil {
			notes = append(notes, checkpointOf(m.own.certificate))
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

// checkpointOf returns the checkpoint note in a certificate: its body and its first signature, which is the origin's.
func checkpointOf(certificate []byte) []byte {
	body, lines, _ := bytes.Cut(certificate, []byte("\n\n"))
	line, _, _ := bytes.Cut(lines, []byte("\n"))
	return slices.Concat(body, []byte("\n\n"), line, []byte("\n"))
}

// findEvidence looks for two contradicting checkpoints among more and those that the region signed before. It reports
// whether it found evidence, which it also publishes.
func (m *Machine) findEvidence(r *region, more ...signed) (bool, error) {
	if r.evidence != nil {
		return false, nil
	}

	all, err := m.statements(r, more...)
	if err != nil || len(all) < 2 {
		return false, err
	}

	e := contradiction(all)
	if e == nil {
		e, err = m.rewritten(r, all)
		if err != nil || e == nil {
			return false, err
		}
	}

	if r.evidence, err = e.Marshal(); err != nil {
		return false, err
	}

	// Every node may publish evidence, because it proves itself.
	m.publish(TopicEvidence, "", m.encodeEvidence(r))
	for _, name := range m.names {
		m.scheduleExchange(m.regions[name])
	}
	return true, m.vote(r)
}

func contradiction(all []signed) *checkpoint.Evidence {
	slices.SortStableFunc(all, func(a, b signed) int { return int(min(1, max(-1, a.Size-b.Size))) })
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
	err = m.readMirror(r, func(v *fsm.View) error {
		size, err := v.Ledger().Size()
		if err != nil {
			return err
		}

		matched := int64(0) // the ledger contains every vote up to this size, because each vote extends the one before
		if last := r.votedSize(); last > 0 && last <= size {
			same, err := sameRoot(v, &r.votes[len(r.votes)-1].Checkpoint)
			if err != nil {
				return err
			}
			if same {
				matched = last
			}
		}

		var first *signed
		for i := range sorted {
			n := &sorted[i]
			if n.Size > size {
				return nil
			}

			same := n.Size <= matched && slices.ContainsFunc(r.votes, func(o signed) bool { return o.Checkpoint == n.Checkpoint })
			if !same {
				same, err = sameRoot(v, &n.Checkpoint)
			}

			switch {
			case err != nil:
				return err
			case !same && first == nil:
				first = n
			case same && first != nil:
				e, err = rewriting(v, first, n)
				return err
			}
		}

		return nil
	})
	return e, err
}

func rewriting(v *fsm.View, first, second *signed) (*checkpoint.Evidence, error) {
	root, err1 := v.Ledger().Root(first.Size)
	proof, err2 := v.Ledger().ConsistencyProof(first.Size, second.Size)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	return &checkpoint.Evidence{First: first.note, Second: second.note, Root: root, Proof: proof}, nil
}

// receiveCertificate keeps the newest certificate of another region. A quorum confirms it, even if this region
// received, voted for or executed something else.
func (m *Machine) receiveCertificate(s *Statement) (bool, error) {
	if s.Origin == m.cfg.Region {
		return m.receiveOwnCertificate(s)
	}

	r := m.regions[s.Origin]
	if bytes.Equal(r.certificate, s.Note) {
		return false, nil
	}

	c := s.Checkpoint
	known, err := m.verdict(r, &r.certified)
	if err != nil {
		return false, err
	}

	now, err := m.verdict(r, c)
	if err != nil {
		return false, err
	}

	voted := func(n signed) bool { return n.Size == c.Size && n.Checkpoint != *c }
	switch {
	// If the copy has the larger checkpoint's root, it also has the right root for every smaller size. The reverse does
	// not hold.
	case c.Size == r.certified.Size && *c != r.certified,
		c.Size > r.certified.Size && now == agrees && known == differs, c.Size < r.certified.Size && now == differs && known == agrees:
		return true, m.alarmContradiction(r, s, AlarmCertificate, "two certificates contradict each other")
	case now == differs, slices.ContainsFunc(r.votes, voted):
		if err := m.alarmContradiction(r, s, AlarmForked, "a quorum certified another ledger than this region received"); err != nil {
			return false, err
		}
	}

	if c.Size <= r.certified.Size {
		return false, nil
	}

	r.certificate, r.certified = s.Note, *c
	m.emit(NewCertificate{Origin: r.name, Size: c.Size, Note: s.Note})
	return true, m.examine(r)
}

// verdict says whether the copy of a region's ledger contains a checkpoint.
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

	err = m.readMirror(r, func(v *fsm.View) error {
		same, err := sameRoot(v, c)
		switch {
		case errors.Is(err, ledger.ErrOutOfRange):
			return nil
		case same:
			is = agrees
		default:
			is = differs
		}
		return err
	})

	return is, err
}

func (m *Machine) alarmContradiction(r *region, s *Statement, kind AlarmKind, detail string) error {
	if bytes.Equal(r.conflicting, s.Note) {
		return nil
	}
	r.conflicting = s.Note
	m.emit(Alarm{kind, r.name, fmt.Sprintf("size %d: %s", s.Checkpoint.Size, detail)})
	_, err := m.findEvidence(r, signed{checkpointOf(s.Note), *s.Checkpoint})
	return err
}
