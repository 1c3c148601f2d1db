package fsm

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// UncertifiedSealsMax is the number of seals that may be awaiting certificates. Further seals are withheld until one is
// certified. Proofs do not wait.
const UncertifiedSealsMax = 4

// ApplyCertificate records a certificate on a replica that follows the ledger without Raft. The caller must have
// verified the certificate. The result is [attestation.RefusedSeal] if this replica does not have that seal. Call it
// from the same goroutine as [Machine.ApplySeal].
func (m *Machine) ApplyCertificate(signed []byte) (*attestation.Result, error) {
	if m.stopErr != nil {
		return nil, m.stopErr
	}

	res := &attestation.Result{
		Kind: attestation.KindCertificate, Origin: m.cfg.Region, Refusal: attestation.RefusedSeal,
	}
	c, err := checkpoint.ParseUnverified(signed)
	if err != nil {
		return res, nil //nolint:nilerr // a malformed note is a refusal, not a fault of this replica
	}

	number, err := findSealNumber(m.txn, m.meta.Seals, 0, c.Size)
	if errors.Is(err, merkle.ErrPruned) {
		return res, nil
	}
	if err == nil {
		res, err = m.applyAttestation(&attestation.CertifyCommand{Number: number, Note: signed})
	}
	if err == nil {
		err = errors.Join(m.commitChanges(), m.publishCertified())
	}
	if err != nil {
		return nil, m.stop(err)
	}
	return res, nil
}

// isSealBacklogFull reports whether [UncertifiedSealsMax] seals are awaiting certificates under the active federation
// document.
func (m *Machine) isSealBacklogFull() (bool, error) {
	certified, err := m.attestationView(m.txn).CertifiedSealCount()
	if err != nil || m.meta.Seals-certified < UncertifiedSealsMax {
		return false, err
	}
	oldest, err := loadSeal(m.txn, m.meta.Seals-UncertifiedSealsMax)
	if err != nil {
		return false, err
	}

	// Seals under an earlier document do not count. They will never get their own certificate, and the next one covers
	// them.
	return oldest.Document == m.head.Document, nil
}

// CertifiedSize returns the number of entries that the latest certificate covers.
func (v *View) CertifiedSize() (int64, error) {
	certifiedCount, err := v.Attestation().CertifiedSealCount()
	if err != nil || certifiedCount == 0 {
		return 0, err
	}
	s, err := v.SealAt(certifiedCount - 1)
	if err != nil {
		return 0, err
	}
	return s.Size, nil
}

// LatestCertificate returns the latest certificate of the region's ledger and its seal, or a nil seal if there is none.
func (v *View) LatestCertificate() (*entry.Seal, []byte, error) {
	certifiedCount, err := v.Attestation().CertifiedSealCount()
	if err != nil || certifiedCount == 0 {
		return nil, nil, err
	}
	seal, err1 := v.SealAt(certifiedCount - 1)
	note, err2 := v.Certificate(certifiedCount - 1)
	return seal, note, errors.Join(err1, err2)
}

// AttestedSize returns the number of entries that other regions have checked. It is 0 if the region signed its latest
// certificate alone, as in a federation of one region.
func (v *View) AttestedSize() (int64, error) {
	// Count the note's signature lines. The number of regions in the active document does not tell, because that
	// document may be newer than the certificate.
	seal, note, err := v.LatestCertificate()
	signatures := bytes.Count(note, []byte("\n— "))
	if err != nil || signatures < 2 {
		return 0, err
	}
	return seal.Size, nil
}

// Certificate returns the certificate of one of this region's seals, or [ErrNotFound] if the seal has none of its own.
// A seal before [View.FirstSeal] gives [merkle.ErrPruned]. See also [View.CertificatesFrom].
func (v *View) Certificate(number int64) ([]byte, error) {
	if number < 0 {
		return nil, fmt.Errorf("certificate of checkpoint %d: %w", number, ErrNotFound)
	}
	b, err := v.Attestation().Certificate(number)
	if err != nil {
		return nil, fmt.Errorf("certificate of checkpoint %d: %w", number, translatePrunedError(v.snap, number, err))
	}
	return b, nil
}

// SealCertificate is a seal with its own certificate.
type SealCertificate struct {
	Seal entry.Seal
	Note []byte
}

// CertificatesFrom lists the certificates in order, starting at the seal with a number. It returns at most countMax.
func (v *View) CertificatesFrom(number int64, countMax int) (list []SealCertificate, err error) {
	err = v.Attestation().Certificates(number, countMax, func(number int64, signed []byte) error {
		seal, err := v.SealAt(number)
		if err != nil {
			return err
		}

		list = append(list, SealCertificate{Seal: *seal, Note: signed})
		return nil
	})
	return list, err
}
