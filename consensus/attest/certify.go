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

// loadCertified reads this region's latest applied certificate, a checkpoint that a quorum of regions has signed, and
// drops the uncertified checkpoints that it covers. Seals are the region's checkpoints before they are signed, numbered
// from 0.
func (m *Machine) loadCertified(v *fsm.View) error {
	certified, err := v.Attestation().CertifiedSealCount()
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

// signAgreedSeals signs this region's seals, or unsigned checkpoints, that a majority of its voters has computed
// identically and that no certificate covers. Every voter signs them, but only the leader publishes the checkpoints and
// tries to certify them.
func (m *Machine) signAgreedSeals() error {
	alreadySigned := len(m.own.uncertified)
	err := m.readOwnState(func(v *fsm.View) error {
		if err := m.loadAppliedState(v); err != nil {
			return err
		}
		alreadySigned = len(m.own.uncertified) // loadAppliedState may have dropped some
		return m.signSealsBelow(v, min(m.own.agreedSeals, v.Seals()))
	})
	if err != nil || len(m.own.uncertified) == alreadySigned {
		return err
	}
	if m.leading {
		for _, s := range m.own.uncertified[alreadySigned:] {
			m.publish(TopicCheckpoints, "", m.encodeMessage(KindCheckpoint, s.note))
		}

		// The checkpoint is older than this leadership, so the previous leader may have published it and received its
		// cosignatures. Fetch them now, because gossip will not repeat them.
		if m.own.uncertified[alreadySigned].timeMillis < m.own.leaderSince {
			for _, name := range m.regionNames {
				m.requestExchangeNow(m.regions[name])
			}
		}
	}

	return m.maybeCertify()
}

// signSealsBelow signs this region's seals, or unsigned checkpoints, with numbers below end, oldest first, and appends
// them to m.own.uncertified. It stops at fsm.UncertifiedSealsMax checkpoints, or when a signature is not ready; the
// next tick then retries.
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
		if s != nil { // nil for a seal from another federation document
			m.own.uncertified = append(m.own.uncertified, s)
		}
	}

	return nil
}

// signSeal turns one of this region's seals, the ledger root that its voters recorded, into a signed checkpoint. It
// returns nil if the seal was made under another federation document, whose keys this node doesn't have.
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

// receiveCosignature adds another region's verified cosignature to the matching uncertified checkpoint of this region,
// and certifies the checkpoint if it now has a quorum. It reports whether the cosignature was added.
func (m *Machine) receiveCosignature(s *Statement) (bool, error) {
	if s.Origin != m.cfg.Region {
		return false, nil // only the region whose checkpoint it is collects cosignatures
	}

	body := s.Checkpoint.Body()
	for _, own := range m.own.uncertified {
		if _, has := own.cosignatures[s.Region]; !has && bytes.Equal(own.body, body) {
			own.cosignatures[s.Region] = s.Line
			m.regions[s.Region].receivedRefusal = refusedCheckpoint{} // that region no longer refuses to cosign
			return true, m.maybeCertify()
		}
	}

	return false, nil
}

// maybeCertify assembles a certificate for this region's latest checkpoint that a quorum of regions has signed,
// publishes it, and proposes it to Raft. That certificate covers all earlier checkpoints. Only the leader does so.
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

// proposeCertificate proposes to record cert as the certificate of this region's checkpoint s.
func (m *Machine) proposeCertificate(s *ownCheckpoint, cert []byte) {
	m.own.certificateProposal = proposal{s.size, m.now}
	m.emit(Propose{
		Command:   fsm.EncodeCertify(s.sealNumber, cert),
		Statement: attestation.KindCertificate,
		Origin:    m.cfg.Region,
		Size:      s.size,
	})
}

// handleAppliedCertificate processes the result of a Raft command that records a certificate of this region, and
// reports a new certificate to the caller. Only a few checkpoints may be uncertified at a time, so it then signs any
// that this limit had held back.
func (m *Machine) handleAppliedCertificate(res *attestation.Result) error {
	if err := m.readOwnState(m.loadCertified); err != nil {
		return err
	}

	// The state can be ahead of the events, so an earlier event may have loaded this certificate already.
	if m.own.certifiedSeals > m.own.reportedSeals {
		m.own.reportedSeals = m.own.certifiedSeals
		m.emit(NewCertificate{Origin: m.cfg.Region, Size: m.own.certifiedSize, Note: m.own.certificate})
	}
	if !res.Accepted() {
		// The certificate does not match the applied state. Retry after RetryMillis.
		m.own.certificateProposal.atMillis = m.now
	}
	return m.signAgreedSeals()
}

// receiveOwnCertificate processes a verified certificate of this region's ledger that arrived from another node. It
// raises an alarm if the certificate contradicts the ledger. If it is for a checkpoint whose certificate Raft has not
// recorded yet, the leader proposes it, and a follower reports it to the caller. It reports whether the message was
// useful.
func (m *Machine) receiveOwnCertificate(stmt *Statement) (bool, error) {
	const forkedDetail = "a quorum attested a ledger that differs from this region's ledger"

	// The certificate may show that this region has lost entries, and must not sign anything more.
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
			// An earlier leader may have published the certificate and failed before it was committed.
			m.proposeCertificate(own, stmt.Note)
			return true, nil
		}
		if m.leading || own.size <= m.own.receivedCertificateSize {
			return false, nil
		}

		// Report the certificate now, because Raft brings it to a follower only some heartbeats later.
		m.own.receivedCertificateSize = own.size
		m.emit(NewCertificate{Origin: m.cfg.Region, Size: own.size, Note: stmt.Note})
		return true, nil
	}

	// No uncertified checkpoint has this size, so compare with the checkpoints (seals) that Raft has applied.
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

// contradictsSeals reports whether the applied state proves that c is not one of this region's checkpoints. It compares
// c with the seal, the unsigned checkpoint, that the state has recorded for that size. It returns false if the state
// cannot tell, for example because this voter has not reached that size.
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

	// A missing seal proves nothing: a region that was recovered from a read replica has only some of its earlier
	// seals. For the others, only the root can be compared.
	if err == nil && seal.Size != c.Size {
		match, err := compareWithView(v, c)
		return match == matchConflict, err
	}
	return err == nil && !bytes.Equal(seal.Body(), c.Body()), err
}
