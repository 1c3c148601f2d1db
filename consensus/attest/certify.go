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
	if err != nil || certified <= m.own.certifiedSeals {
		return err
	}

	s, err := v.SealAt(certified - 1)
	if err != nil {
		return err
	}
	if m.own.certificate, err = v.Certificate(certified - 1); err != nil {
		return err
	}

	m.own.certifiedSeals = certified
	m.own.certifiedSize = s.Size
	for len(m.own.uncertified) > 0 && m.own.uncertified[0].sealNumber < certified {
		m.own.uncertified = m.own.uncertified[1:]
	}
	return nil
}

// signAgreedSeals signs and publishes the seals that a majority of the voters agrees on and no certificate covers.
func (m *Machine) signAgreedSeals() error {
	alreadySigned := len(m.own.uncertified)
	err := m.readOwnState(func(v *fsm.View) error {
		if err := m.loadAppliedState(v); err != nil {
			return err
		}
		alreadySigned = len(m.own.uncertified)
		return m.signSealsBelow(v, min(m.own.agreedSeals, v.Seals()))
	})
	if err != nil || len(m.own.uncertified) == alreadySigned {
		return err
	}
	if m.leading {
		for _, s := range m.own.uncertified[alreadySigned:] {
			m.publish(TopicCheckpoints, "", m.encodeMessage(KindCheckpoint, s.note))
		}

		// A new leader may learn only now of a checkpoint that its predecessor has published.
		if m.own.uncertified[alreadySigned].timeMillis < m.own.leaderSince {
			for _, name := range m.regionNames {
				m.requestExchangeNow(m.regions[name])
			}
		}
	}

	return m.maybeCertify()
}

// signSealsBelow signs this region's seals below number end, oldest first, up to the maximum of uncertified seals.
func (m *Machine) signSealsBelow(v *fsm.View, end int64) error {
	next := m.own.certifiedSeals
	if k := len(m.own.uncertified); k > 0 {
		next = m.own.uncertified[k-1].sealNumber + 1
	}

	for n := next; n < end && len(m.own.uncertified) < fsm.UncertifiedSealsMax; n++ {
		s, err := m.signSeal(v, n)
		if errors.Is(err, ErrUnsigned) {
			m.awaitsSignature = true
			return nil
		}
		if err != nil {
			return err
		}
		if s != nil {
			m.own.uncertified = append(m.own.uncertified, s)
		}
	}

	return nil
}

// signSeal signs the checkpoint of a seal. It returns nil if the seal was made under another federation document, whose
// keys this node doesn't have.
func (m *Machine) signSeal(v *fsm.View, number int64) (*ownCheckpoint, error) {
	s, err := v.SealAt(number)
	if err != nil {
		return nil, err
	}

	c := s.Checkpoint()
	if !m.isUnderActiveDocument(c) {
		return nil, nil
	}

	note, err := m.cfg.Signer.Checkpoint(c)
	if err != nil {
		return nil, fmt.Errorf("sign checkpoint %d: %w", number, err)
	}

	return &ownCheckpoint{
		sealNumber:   number,
		body:         s.Body(),
		size:         s.Size,
		timeMillis:   s.TimeMillis,
		note:         note,
		cosignatures: map[string][]byte{},
		refusedBy:    map[string]bool{},
	}, nil
}

func (m *Machine) receiveCosignature(s *Statement) (bool, error) {
	if s.Origin != m.cfg.Region {
		return false, nil
	}

	body := s.Checkpoint.Body()
	for _, own := range m.own.uncertified {
		if _, has := own.cosignatures[s.Region]; !has && bytes.Equal(own.body, body) {
			own.cosignatures[s.Region] = s.Line
			m.regions[s.Region].receivedRefusal = refusedCheckpoint{}
			return true, m.maybeCertify()
		}
	}

	return false, nil
}

// maybeCertify makes a certificate of the latest checkpoint that has a quorum. It covers the earlier ones.
func (m *Machine) maybeCertify() error {
	if !m.leading {
		return nil
	}

	for i := len(m.own.uncertified) - 1; i >= 0; i-- {
		s := m.own.uncertified[i]
		if len(s.cosignatures) < m.cosignaturesNeeded {
			continue
		}
		if m.own.certificateProposal.isPending(s.size, m.now) {
			return nil
		}

		cert, err := certificate.Assemble(s.note, s.cosignatures, m.cfg.Document)
		if err != nil {
			return err
		}

		m.publish(TopicCertificates, "", m.encodeMessage(KindCertificate, cert))
		m.proposeCertificate(s, cert)
		return nil
	}

	return nil
}

func (m *Machine) proposeCertificate(s *ownCheckpoint, cert []byte) {
	m.own.certificateProposal = proposal{s.size, m.now}
	m.emit(Propose{
		Command:   fsm.EncodeCertify(s.sealNumber, cert),
		Statement: attestation.KindCertificate,
		Origin:    m.cfg.Region,
		Size:      s.size,
	})
}

func (m *Machine) handleAppliedCertificate(res *attestation.Result) error {
	before := m.own.certifiedSeals
	if err := m.readOwnState(m.loadCertified); err != nil {
		return err
	}
	if m.own.certifiedSeals > before {
		m.emit(NewCertificate{Origin: m.cfg.Region, Size: m.own.certifiedSize, Note: m.own.certificate})
	}
	if !res.Accepted() {
		// Retry later: the certificate was made from another state than the applied one.
		m.own.certificateProposal.atMillis = m.now
	}
	return m.signAgreedSeals()
}

// receiveOwnCertificate proposes a certificate that an earlier leader of this region published.
func (m *Machine) receiveOwnCertificate(stmt *Statement) (bool, error) {
	const forkedDetail = "a quorum attested a ledger that differs from this region's ledger"

	if m.cfg.OnOwnCertificate != nil {
		m.cfg.OnOwnCertificate(stmt.Note)
	}

	for _, own := range m.own.uncertified {
		if own.size != stmt.Checkpoint.Size {
			continue
		}
		if !bytes.Equal(own.body, stmt.Checkpoint.Body()) {
			return true, m.raiseConflictAlarm(m.regions[m.cfg.Region], stmt, AlarmForked, forkedDetail)
		}
		if m.leading && !m.own.certificateProposal.isPending(own.size, m.now) {
			m.proposeCertificate(own, stmt.Note)
			return true, nil
		}
		if m.leading || own.size <= m.own.receivedSize {
			return false, nil
		}

		// A follower gets it from Raft only some heartbeats later.
		m.own.receivedSize = own.size
		m.emit(NewCertificate{Origin: m.cfg.Region, Size: own.size, Note: stmt.Note})
		return true, nil
	}

	// No checkpoint of this size waits for a certificate, so compare with the applied seals.
	var contradicts bool
	err := m.readOwnState(func(v *fsm.View) (err error) {
		contradicts, err = contradictsSeals(v, stmt.Checkpoint)
		return err
	})
	if err == nil && contradicts {
		err = m.raiseConflictAlarm(m.regions[m.cfg.Region], stmt, AlarmForked, forkedDetail)
	}
	return contradicts, err
}

// contradictsSeals reports whether the state shows that this region did not seal a checkpoint.
func contradictsSeals(v *fsm.View, c *checkpoint.Checkpoint) (bool, error) {
	number, err := v.SealFrom(c.Size)
	if errors.Is(err, merkle.ErrPruned) {
		match, err := compareWithView(v, c) // hashes are kept longer than seals
		return match == matchConflict, err
	}
	if err != nil || number == v.Seals() {
		return false, err // not applied yet
	}

	seal, err := v.SealAt(number)

	// A region that was recovered from a read replica has only some of its earlier seals. For the others, only
	// the root can be compared.
	if err == nil && seal.Size != c.Size {
		match, err := compareWithView(v, c)
		return match == matchConflict, err
	}
	return err == nil && !bytes.Equal(seal.Body(), c.Body()), err
}
