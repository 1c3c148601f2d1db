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

// UncertifiedCheckpointsMax is the number of checkpoints that may be awaiting certificates. Further checkpoints are
// withheld, except for one after each pause. Proofs do not wait.
const UncertifiedCheckpointsMax = 4

const (
	// sealPauseMillis is the first such pause, in log time. It doubles with each checkpoint, so that a slow cosigner
	// still catches up with one, and an isolated region makes only 20 in a year.
	sealPauseMillis       = 60_000
	sealPauseDoublingsMax = 30 // prevents an overflow
)

// ApplyCertificate records a certificate on a replica that follows the ledger without Raft. The caller must have
// verified it. The result is [attestation.RefusedCheckpoint] if this replica has no matching checkpoint. Call it from
// the same goroutine as [Machine.ApplyCheckpoint].
func (m *Machine) ApplyCertificate(signed []byte) (*attestation.Result, error) {
	if m.stopErr != nil {
		return nil, m.stopErr
	}

	res := &attestation.Result{
		Kind: attestation.KindCertificate, Origin: m.cfg.Region, Refusal: attestation.RefusedCheckpoint,
	}
	c, err := checkpoint.ParseUnverified(signed)
	if err != nil {
		return res, nil //nolint:nilerr // a malformed note is a refusal, not a fault of this replica
	}

	number, err := findCheckpointNumber(m.txn, m.meta.CheckpointCount, c.Size)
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

// isCheckpointBacklogFull reports whether [UncertifiedCheckpointsMax] checkpoints under the active federation document
// are still awaiting their certificates, and the pause after the last one has not ended.
func (m *Machine) isCheckpointBacklogFull() (bool, error) {
	certified, err := m.attestationView(m.txn).CertifiedCheckpointCount()
	if err != nil || m.meta.CheckpointCount-certified < UncertifiedCheckpointsMax {
		return false, err
	}

	var waiting, latestMillis int64
	for number := m.meta.CheckpointCount - 1; number >= certified; number-- {
		unsigned, err := loadCheckpoint(m.txn, number)
		if err != nil {
			return false, err
		}

		// Checkpoints under an earlier document do not count. They will never get their own certificate, and the next
		// certificate covers them.
		if unsigned.Document != m.head.DocumentVersion {
			break
		}
		waiting++
		latestMillis = max(latestMillis, unsigned.TimeMillis)
	}
	if waiting < UncertifiedCheckpointsMax {
		return false, nil
	}

	// Only the latest checkpoint gets votes. A mirror that has missed it cannot vote, and needs another one.
	pauseMillis := int64(sealPauseMillis) << min(waiting-UncertifiedCheckpointsMax, sealPauseDoublingsMax)
	return m.head.TimeMillis-latestMillis < pauseMillis, nil
}

// CertifiedSize returns the size of the ledger at the latest checkpoint that a quorum of regions has signed, or 0 if
// there is none.
func (v *View) CertifiedSize() (int64, error) {
	certifiedCount, err := v.Attestation().CertifiedCheckpointCount()
	if err != nil || certifiedCount == 0 {
		return 0, err
	}
	s, err := v.CheckpointAt(certifiedCount - 1)
	if err != nil {
		return 0, err
	}
	return s.Size, nil
}

// LatestCertificate returns the latest checkpoint of the ledger that a quorum of regions has signed: its values and its
// certificate. The checkpoint is nil if there is none.
func (v *View) LatestCertificate() (*entry.UnsignedCheckpoint, []byte, error) {
	certifiedCount, err := v.Attestation().CertifiedCheckpointCount()
	if err != nil || certifiedCount == 0 {
		return nil, nil, err
	}
	unsigned, err1 := v.CheckpointAt(certifiedCount - 1)
	note, err2 := v.Certificate(certifiedCount - 1)
	return unsigned, note, errors.Join(err1, err2)
}

// AttestedSize returns the number of entries that other regions have replayed and cosigned. It is 0 if the region
// signed its latest certified checkpoint alone, as in a federation of one region.
func (v *View) AttestedSize() (int64, error) {
	// The certificate is a signed note, in which each signature line starts with a dash. Count those. The number of
	// regions in the active federation document does not tell, because that document may be newer than the certificate.
	unsigned, note, err := v.LatestCertificate()
	signatures := bytes.Count(note, []byte("\n— "))
	if err != nil || signatures < 2 {
		return 0, err
	}
	return unsigned.Size, nil
}

// Certificate returns the certificate of this region's checkpoint with a number: the note that a quorum of regions has
// signed. The error is [ErrNotFound] if the checkpoint has no certificate of its own, and [merkle.ErrPruned] if it is
// before [View.FirstCheckpoint]. See also [View.CertificatesFrom].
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

// CertifiedCheckpoint is a checkpoint with its own certificate.
type CertifiedCheckpoint struct {
	Checkpoint entry.UnsignedCheckpoint
	Note       []byte
}

// CertificatesFrom lists up to countMax checkpoints that a quorum of regions has signed, in order, starting at the
// checkpoint with a number.
func (v *View) CertificatesFrom(number int64, countMax int) (list []CertifiedCheckpoint, err error) {
	err = v.Attestation().Certificates(number, countMax, func(number int64, signed []byte) error {
		unsigned, err := v.CheckpointAt(number)
		if err != nil {
			return err
		}

		list = append(list, CertifiedCheckpoint{Checkpoint: *unsigned, Note: signed})
		return nil
	})
	return list, err
}
