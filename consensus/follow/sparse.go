package follow

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

// While clients wait for attestation, a region may seal 200 times a second. A read replica votes for none of these
// checkpoints, so it requests a sparse stream. In each frameInterval, a sparse stream carries only the latest certified
// checkpoint and the one in progress, with their certificates.

// A checkpoint is omitted if the next one follows within supersedeMillis of log time.
const supersedeMillis = 100

// sparsePosition is the part of a [streamPosition] that only a sparse stream uses.
type sparsePosition struct {
	enabled          bool
	checkpointChosen bool  // the next checkpoint is chosen, and its entries are being sent
	lastCheckpoint   int64 // number of the last checkpoint that was sent

	owesCertificate    bool  // the follower lacks the certificate of a checkpoint that was sent
	owedFromCheckpoint int64 // the first such checkpoint
}

// skipSuperseded thins out the checkpoints for a read replica, because a busy region creates hundreds a second. It
// starts at s, skips each checkpoint whose successor follows within supersedeMillis, and returns the checkpoint at
// which it stops.
func skipSuperseded(v *fsm.View, s *entry.UnsignedCheckpoint) (*entry.UnsignedCheckpoint, error) {
	certified, err := v.Attestation().CertifiedCheckpointCount()
	if err != nil {
		return nil, err
	}

	// Never skip the latest checkpoint that has a certificate, because those after it may never get one.
	for s.Number < certified-1 {
		next, err := v.NextCheckpoint(s.Number + 1)
		if err != nil {
			return nil, err
		}
		if next.TimeMillis-s.TimeMillis >= supersedeMillis {
			break
		}
		s = next
	}
	return s, nil
}

// recordCheckpointSent updates the position of a sparse stream, one that omits some checkpoints and carries
// certificates, after the checkpoint s was sent. Followers usually get a checkpoint's certificate by gossip, but that
// is rate limited. So if s follows the previous checkpoint within one turn of gossip, the stream owes its certificate.
func (pos *streamPosition) recordCheckpointSent(v *fsm.View, s *entry.UnsignedCheckpoint) error {
	if !pos.sparse.enabled {
		return nil
	}

	pos.sparse.checkpointChosen = false
	pos.sparse.lastCheckpoint = s.Number
	if pos.sparse.owesCertificate {
		return nil
	}

	previous, err := v.CheckpointAt(s.Number - 1)
	if errors.Is(err, fsm.ErrNotFound) || errors.Is(err, merkle.ErrPruned) {
		return nil
	}
	if err != nil {
		return err
	}

	if s.TimeMillis-previous.TimeMillis < federation.GossipInterval.Milliseconds() {
		pos.sparse.owesCertificate = true
		pos.sparse.owedFromCheckpoint = s.Number
	}
	return nil
}

// takePendingCertificate returns the certificate that the stream owes its follower for a checkpoint that it has sent,
// and marks it as sent. It returns nil if none is owed, or if it cannot be sent yet.
func (pos *streamPosition) takePendingCertificate(v *fsm.View) ([]byte, error) {
	// No other frame may come between the parts of a federation document and the entry that needs it.
	if !pos.sparse.owesCertificate || pos.documentOffset > 0 {
		return nil, nil
	}

	list, err := v.CertificatesFrom(pos.sparse.owedFromCheckpoint, 1)
	if err != nil || len(list) == 0 {
		return nil, err
	}

	// If the checkpoint has no certificate of its own, this one is for a later checkpoint. It must wait until that
	// checkpoint and its entries have been sent.
	certified := &list[0].Checkpoint
	if certified.Size > pos.nextEntry || certified.Number >= pos.nextCheckpoint {
		return nil, nil
	}

	// Further checkpoints may have been sent while this certificate was missing. The last of them is pending next.
	pos.sparse.owesCertificate = certified.Number < pos.sparse.lastCheckpoint
	pos.sparse.owedFromCheckpoint = pos.sparse.lastCheckpoint
	return list[0].Note, nil
}

// receiveCertificate passes a certificate from the stream to [Config.OnCertificate], which verifies it. It returns a
// fault if the certificate is unsolicited, out of order or invalid.
func (f *Follower) receiveCertificate(note []byte) error {
	if f.cfg.OnCertificate == nil {
		return outOfOrder("unsolicited certificate")
	}

	point, err := checkpoint.ParseUnverified(note)
	if err != nil {
		return &peerFault{reason: reasonMalformed, err: fmt.Errorf("invalid certificate: %w", err)}
	}

	// Each certificate must cover more entries than the previous one, and only entries that the replica has. Otherwise,
	// a peer could make this node verify signatures endlessly.
	if point.Size <= f.certifiedSize || point.Size > f.pos.size {
		return outOfOrder("certificate of size %d received at %d entries, with the last certificate at %d",
			point.Size, f.pos.size, f.certifiedSize)
	}

	f.certifiedSize = point.Size
	if err := f.cfg.OnCertificate(note); err != nil {
		return &peerFault{reason: reasonMalformed, err: fmt.Errorf("invalid certificate: %w", err)}
	}
	return nil
}
