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

// loadCertified reads this region's latest applied certificate, and drops the checkpoint in flight if it covers that.
// The region's checkpoints are numbered from 0.
func (m *Machine) loadCertified(v *fsm.View) error {
	certified, err := v.Attestation().CertifiedCheckpointCount()
	if err != nil || certified <= m.own.certifiedCheckpoints {
		return err
	}

	s, err := v.CheckpointAt(certified - 1)
	if err != nil {
		return err
	}
	if m.own.certificate, err = v.Certificate(certified - 1); err != nil {
		return err
	}

	m.own.certifiedCheckpoints = certified
	m.own.certifiedSize = s.Size
	if m.own.inFlight != nil && m.own.inFlight.number < certified {
		m.own.inFlight = nil
	}
	return nil
}

// signLatestCheckpoint signs the latest checkpoint on which a majority of the voters agrees, unless it is already
// certified. The result becomes the checkpoint in flight. Every voter signs it, but only the leader publishes it.
func (m *Machine) signLatestCheckpoint() error {
	var signed *ownCheckpoint
	err := m.readOwnState(func(v *fsm.View) (err error) {
		if err := m.loadAppliedState(v); err != nil {
			return err
		}

		number := min(m.own.agreedCheckpoints, v.CheckpointCount()) - 1
		isSigned := m.own.inFlight != nil && m.own.inFlight.number == number
		if number >= m.own.certifiedCheckpoints && !isSigned {
			signed, err = m.signCheckpoint(v, number)
		}
		return err
	})
	if err != nil || signed == nil {
		return err
	}

	// The certificate of this checkpoint will also cover the one that it replaces.
	m.own.inFlight = signed
	return m.publishCheckpoint()
}

// signCheckpoint signs one of this region's checkpoints. It returns nil if the checkpoint was made under another
// federation document, whose keys this node doesn't have. It also returns nil if the signature is not ready; the next
// tick then retries.
func (m *Machine) signCheckpoint(v *fsm.View, number int64) (*ownCheckpoint, error) {
	s, err := v.CheckpointAt(number)
	if err != nil {
		return nil, err
	}

	c := s.Checkpoint()
	if !m.isUnderActiveDocument(c) {
		return nil, nil
	}

	note, err := m.cfg.Signer.Checkpoint(c)
	if errors.Is(err, ErrUnsigned) {
		m.awaitsSignature = true
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("sign checkpoint %d: %w", number, err)
	}

	return &ownCheckpoint{signedCheckpoint{note, *c}, number}, nil
}

// publishCheckpoint publishes the checkpoint in flight, if there is one and this node is the leader. It may already
// have a quorum: a federation of one region needs no cosignatures, and a new leader may have received them earlier.
func (m *Machine) publishCheckpoint() error {
	if !m.leading || m.own.inFlight == nil {
		return nil
	}

	m.publish(TopicCheckpoints, "", m.encodeMessage(KindCheckpoint, m.own.inFlight.note))
	return m.maybeCertify()
}

// receiveCosignature keeps another region's verified cosignature of a checkpoint of this region, and certifies the
// checkpoint in flight if that now has a quorum. It reports whether the cosignature was new.
func (m *Machine) receiveCosignature(s *Statement) (bool, error) {
	if s.Origin != m.cfg.Region {
		return false, nil // only the region whose checkpoint it is collects cosignatures
	}

	// Keep a cosignature even if this voter has not signed its checkpoint yet. A follower can be behind, and needs it
	// if it becomes the leader.
	cosigner := m.regions[s.Region]
	isLatest := cosigner.receivedCosignature == nil || s.Checkpoint.Size > cosigner.receivedCosignature.Checkpoint.Size
	isNeeded := m.lacksCosignature(cosigner) && *s.Checkpoint == m.own.inFlight.Checkpoint
	if !isLatest && !isNeeded {
		return false, nil
	}

	cosigner.receivedCosignature = s
	if s.Checkpoint.Size >= cosigner.receivedRefusal.size {
		cosigner.receivedRefusal.size = 0 // it no longer refuses; the digest stays, to prevent a second alarm
	}
	m.postponeRetry(cosigner)
	return true, m.maybeCertify()
}

// lacksCosignature reports whether this region has a checkpoint in flight that another region, r, has not cosigned.
func (m *Machine) lacksCosignature(r *regionState) bool {
	if m.own.inFlight == nil || r.isOwn {
		return false
	}
	return r.receivedCosignature == nil || *r.receivedCosignature.Checkpoint != m.own.inFlight.Checkpoint
}

// maybeCertify assembles a certificate for the checkpoint in flight once a quorum of regions has signed that, publishes
// it, and proposes it to Raft. Only the leader does so.
func (m *Machine) maybeCertify() error {
	own := m.own.inFlight
	if !m.leading || own == nil || m.own.certificateProposal.isPending(own.Size, m.now) {
		return nil
	}

	cosignatures := map[string][]byte{}
	for name, r := range m.regions {
		if !r.isOwn && !m.lacksCosignature(r) {
			cosignatures[name] = r.receivedCosignature.Line
		}
	}
	if len(cosignatures) < m.cosignaturesNeeded {
		return nil
	}

	cert, err := certificate.Assemble(own.note, cosignatures, m.cfg.Document)
	if err != nil {
		return err
	}

	m.publish(TopicCertificates, "", m.encodeMessage(KindCertificate, cert))
	m.proposeCertificate(cert)
	return nil
}

// proposeCertificate proposes to record cert as the certificate of the checkpoint in flight.
func (m *Machine) proposeCertificate(cert []byte) {
	own := m.own.inFlight
	m.own.certificateProposal = proposal{own.Size, m.now}
	m.emit(Propose{
		Command:   fsm.EncodeCertify(own.number, cert),
		Statement: attestation.KindCertificate,
		Origin:    m.cfg.Region,
		Size:      own.Size,
	})
}

// handleAppliedCertificate processes the result of a Raft command that records a certificate of this region, and
// reports a new certificate to the caller.
func (m *Machine) handleAppliedCertificate(res *attestation.Result) error {
	if err := m.readOwnState(m.loadCertified); err != nil {
		return err
	}

	// The state can be ahead of the events, so an earlier event may have loaded this certificate already.
	if m.own.certifiedCheckpoints > m.own.reportedCheckpoints {
		m.own.reportedCheckpoints = m.own.certifiedCheckpoints
		m.emit(NewCertificate{Origin: m.cfg.Region, Size: m.own.certifiedSize, Note: m.own.certificate})
	}
	if !res.Accepted() {
		// The certificate does not match the applied state. Retry after RetryMillis.
		m.own.certificateProposal.atMillis = m.now
	}
	return nil
}

// receiveOwnCertificate processes a verified certificate of this region's ledger that arrived from another node. It
// raises an alarm if the certificate contradicts the ledger. If it is for the checkpoint in flight, the leader proposes
// it, and a follower reports it to the caller. It reports whether the message was useful.
func (m *Machine) receiveOwnCertificate(stmt *Statement) (bool, error) {
	const forkedDetail = "a quorum attested a ledger that differs from this region's ledger"

	// The certificate may show that this region has lost entries, and must not sign anything more.
	if m.cfg.OnOwnCertificate != nil {
		m.cfg.OnOwnCertificate(stmt.Note)
	}

	if own := m.own.inFlight; own != nil && own.Size == stmt.Checkpoint.Size {
		if own.Checkpoint != *stmt.Checkpoint {
			return true, m.raiseConflictAlarm(m.regions[m.cfg.Region], stmt, AlarmForked, forkedDetail)
		}
		if m.leading && !m.own.certificateProposal.isPending(own.Size, m.now) {
			// An earlier leader may have published the certificate and failed before it was committed.
			m.proposeCertificate(stmt.Note)
			return true, nil
		}
		if m.leading || own.Size <= m.own.receivedCertificateSize {
			return false, nil
		}

		// Report the certificate now, because Raft brings it to a follower only some heartbeats later.
		m.own.receivedCertificateSize = own.Size
		m.emit(NewCertificate{Origin: m.cfg.Region, Size: own.Size, Note: stmt.Note})
		return true, nil
	}

	// It is not for the checkpoint in flight, so compare with the checkpoints that Raft has applied.
	var contradicts bool
	err := m.readOwnState(func(v *fsm.View) (err error) {
		contradicts, err = contradictsOwnCheckpoints(v, stmt.Checkpoint)
		return err
	})
	if err == nil && contradicts {
		err = m.raiseConflictAlarm(m.regions[m.cfg.Region], stmt, AlarmForked, forkedDetail)
	}
	return contradicts, err
}

// contradictsOwnCheckpoints reports whether the applied state proves that c is not one of this region's checkpoints. It
// compares c with the checkpoint that the state has recorded for that size. It returns false if the state cannot tell,
// for example because this voter has not reached that size.
func contradictsOwnCheckpoints(v *fsm.View, c *checkpoint.Checkpoint) (bool, error) {
	number, err := v.CheckpointFrom(c.Size)
	if errors.Is(err, merkle.ErrPruned) {
		match, err := compareWithView(v, c) // hashes are kept longer than checkpoints
		return match == matchConflict, err
	}
	if err != nil || number == v.CheckpointCount() {
		return false, err // not applied yet
	}

	unsigned, err := v.CheckpointAt(number)

	// A missing checkpoint proves nothing: a region that was recovered from a read replica has only some of its earlier
	// checkpoints. For the others, only the root can be compared.
	if err == nil && unsigned.Size != c.Size {
		match, err := compareWithView(v, c)
		return match == matchConflict, err
	}
	return err == nil && !bytes.Equal(unsigned.Body(), c.Body()), err
}
