package follow

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// While clients wait for attestation, a region may seal 200 times a second. A read replica votes for none of these
// seals, so it asks for a sparse stream. In each frameInterval, that has only the latest certified seal and the one in
// progress, with their certificates.

// Both limits are in milliseconds of log time.
const (
	// supersedeMillis is how closely the next seal must follow, for a seal to be left out.
	supersedeMillis = 100
	// ungossipedMillis is how closely a seal must follow the previous one, for its certificate to be sent. Gossip has
	// no budget for so many certificates, and brings all others.
	ungossipedMillis = 800
)

// sparsePosition is the part of a position that only a sparse stream uses.
type sparsePosition struct {
	enabled  bool
	chosen   bool  // the next seal is chosen, and its entries are being sent
	lastSeal int64 // number of the last seal that was sent

	pending     bool  // the follower lacks the certificate of a seal that was sent
	pendingFrom int64 // the first such seal
}

// skipSuperseded returns the last one of the seals that closely follow s, or s. It stops at the latest certified seal,
// because those after it may never get a certificate.
func skipSuperseded(v *fsm.View, s *entry.Seal) (*entry.Seal, error) {
	certified, err := v.Attestation().Certified()
	if err != nil {
		return nil, err
	}

	for s.Number < certified-1 {
		next, err := v.NextSeal(s.Number + 1)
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

// recordSealSent records whether the follower will need the certificate of a seal.
func (pos *streamPosition) recordSealSent(v *fsm.View, s *entry.Seal) error {
	if !pos.sparse.enabled {
		return nil
	}

	pos.sparse.chosen = false
	pos.sparse.lastSeal = s.Number
	if pos.sparse.pending {
		return nil
	}

	previous, err := v.SealAt(s.Number - 1)
	if errors.Is(err, fsm.ErrNotFound) || errors.Is(err, merkle.ErrPruned) {
		return nil
	}
	if err != nil {
		return err
	}

	if s.TimeMillis-previous.TimeMillis < ungossipedMillis {
		pos.sparse.pending = true
		pos.sparse.pendingFrom = s.Number
	}
	return nil
}

// takePendingCertificate returns the certificate that the follower lacks, or nil if there is none yet.
func (pos *streamPosition) takePendingCertificate(v *fsm.View) ([]byte, error) {
	// Nothing may come between a document and its entry.
	if !pos.sparse.pending || pos.documentOffset > 0 {
		return nil, nil
	}

	list, err := v.CertificatesFrom(pos.sparse.pendingFrom, 1)
	if err != nil || len(list) == 0 {
		return nil, err
	}

	// The seal has no certificate of its own, and the one that covers it must follow its entries.
	certified := &list[0].Seal
	if certified.Size > pos.nextEntry || certified.Number >= pos.nextSeal {
		return nil, nil
	}

	// The last seal may have been sent while this certificate was missing.
	pos.sparse.pending = certified.Number < pos.sparse.lastSeal
	pos.sparse.pendingFrom = pos.sparse.lastSeal
	return list[0].Note, nil
}

// receiveCertificate passes on the certificate of a frame. Each must cover more entries than the last one, so that a
// peer cannot make this node verify signatures without end.
func (f *Follower) receiveCertificate(note []byte) error {
	if f.cfg.OnCertificate == nil {
		return outOfOrder("unsolicited certificate")
	}

	point, err := checkpoint.ParseUnverified(note)
	if err != nil {
		return &peerFault{reason: reasonMalformed, err: fmt.Errorf("invalid certificate: %w", err)}
	}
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
