package attest

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/merkle"
)

// loadCertified reads how far this region's ledger is certified, and forgets the checkpoints that are covered.
func (m *Machine) loadCertified(v *fsm.View) error {
	certified, err := v.Attestation().Certified()
	if err != nil || certified <= m.own.certified {
		return err
	}

	s, err := v.SealAt(certified - 1)
	if err != nil {
		return err
	}
	if m.own.certificate, err = v.Certificate(certified - 1); err != nil {
		return err
	}

	m.own.certified = certified
	m.own.size = s.Size
	for len(m.own.seals) > 0 && m.own.seals[0].number < certified {
		m.own.seals = m.own.seals[1:]
	}
	return nil
}

// signSeals signs and publishes the seals that a majority of the voters agrees on and no certificate covers.
func (m *Machine) signSeals() error {
	known := len(m.own.seals)
	err := m.read(func(v *fsm.View) error {
		if err := m.load(v); err != nil {
			return err
		}
		known = len(m.own.seals)
		return m.signBelow(v, min(m.own.agreed, v.Seals()))
	})
	if err != nil || len(m.own.seals) == known {
		return err
	}
	if m.leading {
		for _, s := range m.own.seals[known:] {
			m.publish(TopicCheckpoints, "", m.encode(KindCheckpoint, s.note))
		}

		// A new leader may learn only now of a checkpoint that its predecessor has published.
		if m.own.seals[known].timeMillis < m.own.ledSince {
			for _, name := range m.names {
				m.offerNow(m.regions[name])
			}
		}
	}

	return m.certify()
}

// signBelow signs this region's seals below number end, oldest first, up to the maximum of uncertified seals.
func (m *Machine) signBelow(v *fsm.View, end int64) error {
	next := m.own.certified
	if k := len(m.own.seals); k > 0 {
		next = m.own.seals[k-1].number + 1
	}

	for n := next; n < end && len(m.own.seals) < fsm.UncertifiedSealsMax; n++ {
		s, err := m.sign(v, n)
		if errors.Is(err, ErrUnsigned) {
			m.unsigned = true
			return nil
		}
		if err != nil {
			return err
		}
		if s != nil {
			m.own.seals = append(m.own.seals, s)
		}
	}

	return nil
}

// sign signs the checkpoint of a seal. It returns nil if the seal was made under another federation document, whose
// keys this node doesn't have.
func (m *Machine) sign(v *fsm.View, number int64) (*sealed, error) {
	s, err := v.SealAt(number)
	if err != nil {
		return nil, err
	}

	c := s.Checkpoint()
	if !m.currentDocument(c) {
		return nil, nil
	}

	note, err := m.cfg.Signer.Checkpoint(c)
	if err != nil {
		return nil, fmt.Errorf("sign checkpoint %d: %w", number, err)
	}

	return &sealed{
		number:     number,
		body:       s.Body(),
		size:       s.Size,
		timeMillis: s.TimeMillis,
		note:       note,
		lines:      map[string][]byte{},
		refusedBy:  map[string]bool{},
	}, nil
}

func (m *Machine) receiveCosignature(s *Statement) (bool, error) {
	if s.Origin != m.cfg.Region {
		return false, nil
	}

	body := s.Checkpoint.Body()
	for _, own := range m.own.seals {
		if _, has := own.lines[s.Region]; !has && bytes.Equal(own.body, body) {
			own.lines[s.Region] = s.Line
			m.regions[s.Region].refuses = refusedCheckpoint{}
			return true, m.certify()
		}
	}

	return false, nil
}

// certify makes a certificate of the latest checkpoint that has a quorum. It covers the earlier ones.
func (m *Machine) certify() error {
	if !m.leading {
		return nil
	}

	for i := len(m.own.seals) - 1; i >= 0; i-- {
		s := m.own.seals[i]
		if len(s.lines) < m.needed {
			continue
		}
		if m.own.proposed.pending(s.size, m.now) {
			return nil
		}

		made, err := certificate.Assemble(s.note, s.lines, m.cfg.Document)
		if err != nil {
			return err
		}

		m.publish(TopicCertificates, "", m.encode(KindCertificate, made))
		m.proposeCertificate(s, made)
		return nil
	}

	return nil
}

func (m *Machine) proposeCertificate(s *sealed, made []byte) {
	m.own.proposed = proposal{s.size, m.now}
	m.emit(Propose{
		Command:   fsm.EncodeCertify(s.number, made),
		Statement: attestation.KindCertificate,
		Origin:    m.cfg.Region,
		Size:      s.size,
	})
}

func (m *Machine) appliedCertificate(res *attestation.Result) error {
	before := m.own.certified
	if err := m.read(m.loadCertified); err != nil {
		return err
	}
	if m.own.certified > before {
		m.emit(NewCertificate{Origin: m.cfg.Region, Size: m.own.size, Note: m.own.certificate})
	}
	if !res.Accepted() {
		// Retry later: the certificate was made from another state than the applied one.
		m.own.proposed.atMillis = m.now
	}
	return m.signSeals()
}

// receiveOwnCertificate proposes a certificate that an earlier leader of this region published.
func (m *Machine) receiveOwnCertificate(stmt *Statement) (bool, error) {
	const forked = "a quorum attested a ledger that differs from this region's ledger"

	if m.cfg.OnOwnCertificate != nil {
		m.cfg.OnOwnCertificate(stmt.Note)
	}

	for _, own := range m.own.seals {
		if own.size != stmt.Checkpoint.Size {
			continue
		}
		if !bytes.Equal(own.body, stmt.Checkpoint.Body()) {
			return true, m.alarmContradiction(m.regions[m.cfg.Region], stmt, AlarmForked, forked)
		}
		if m.leading && !m.own.proposed.pending(own.size, m.now) {
			m.proposeCertificate(own, stmt.Note)
			return true, nil
		}
		if m.leading || own.size <= m.own.received {
			return false, nil
		}

		// A follower gets it from Raft only some heartbeats later.
		m.own.received = own.size
		m.emit(NewCertificate{Origin: m.cfg.Region, Size: own.size, Note: stmt.Note})
		return true, nil
	}

	// No checkpoint of this size waits for a certificate, so compare with the applied seals.
	var contradicts bool
	err := m.read(func(v *fsm.View) (err error) {
		contradicts, err = contradictsSeals(v, stmt.Checkpoint)
		return err
	})
	if err == nil && contradicts {
		err = m.alarmContradiction(m.regions[m.cfg.Region], stmt, AlarmForked, forked)
	}
	return contradicts, err
}

// contradictsSeals reports whether the state shows that this region did not seal a checkpoint.
func contradictsSeals(v *fsm.View, c *checkpoint.Checkpoint) (bool, error) {
	number, err := v.SealFrom(c.Size)
	if errors.Is(err, merkle.ErrPruned) {
		is, err := verdictOn(v, c) // hashes are kept longer than seals
		return is == differs, err
	}
	if err != nil || number == v.Seals() {
		return false, err // not applied yet
	}

	seal, err := v.SealAt(number)

	// A region that was recovered from a read replica has only some of its earlier seals. For the others, only
	// the root can be compared.
	if err == nil && seal.Size != c.Size {
		is, err := verdictOn(v, c)
		return is == differs, err
	}
	return err == nil && !bytes.Equal(seal.Body(), c.Body()), err
}
