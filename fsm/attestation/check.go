package attestation

import (
	"context"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// Check checks the stored certificates, the locks on other regions' ledgers, and the evidence that regions equivocated.
// They cannot be computed from the ledger's entries, but each must be one that [Apply] could have written. doc is the
// active federation document, or nil. checkpointAt returns this region's checkpoints by number. The error for a
// contradiction is fsm.ErrDiverged.
func (v View) Check(ctx context.Context, doc *federation.Document, checkpointAt CheckpointFunc) error {
	if err := v.checkCertificates(ctx, checkpointAt); err != nil {
		return err
	}

	// These keys are a table byte followed by the name of a region.
	checkLock := func(key, _ []byte) error { return v.checkLock(doc, string(key[1:])) }
	if err := kv.ScanTable(ctx, v.state, keyLock, checkLock); err != nil {
		return err
	}

	return kv.ScanTable(ctx, v.state, keyEvidence, func(key, value []byte) error {
		origin, err := findRecordRegion(doc, string(key[1:]))
		if err != nil {
			return err
		}
		e, err := parseEvidence(origin.Name, value)
		if err != nil {
			return err
		}
		return e.Check(doc.OriginLine(origin.Name), origin.LogKey)
	})
}

// checkCertificates checks that each certificate has the body of its checkpoint, and that the latest one agrees with
// the recorded number of certified checkpoints.
func (v View) checkCertificates(ctx context.Context, checkpointAt CheckpointFunc) error {
	next := int64(0)
	if err := kv.ScanTable(ctx, v.state, keyCertificate, func(key, value []byte) error {
		number, signed, err := parseCertificateRecord(key, value)
		if err != nil {
			return err
		}

		s, err := checkpointAt(number)
		if err != nil {
			return err
		}
		if body, err := checkpoint.UnverifiedBody(signed); err != nil || string(body) != string(s.Body()) {
			return errors.Join(
				fmt.Errorf("%w: the certificate for checkpoint %d does not match the checkpoint body",
					kv.ErrDiverged, number),
				err,
			)
		}

		next = number + 1
		return nil
	}); err != nil {
		return err
	}

	certified, err := v.CertifiedCheckpointCount()
	if err == nil && certified != next {
		err = fmt.Errorf("%w: %d checkpoints are recorded as certified, but the certificates cover %d",
			kv.ErrDiverged, certified, next)
	}
	return err
}

// findRecordRegion returns the region that a stored record of this package is about. It returns [kv.ErrDiverged] if the
// active federation document doc, which may be nil, does not list it.
func findRecordRegion(doc *federation.Document, name string) (*federation.Region, error) {
	if doc != nil {
		if r, ok := doc.Region(name); ok {
			return r, nil
		}
	}
	return nil, fmt.Errorf("%w: found a record for region %q, which is not in the active federation document",
		kv.ErrDiverged, name)
}

// checkLock verifies the stored lock on another region, the tree head that all further votes for its checkpoints must
// extend. The lock must be one that [Apply] could have written: its votes are valid, and its head is not behind the
// last of them.
func (v View) checkLock(doc *federation.Document, name string) error {
	if _, err := findRecordRegion(doc, name); err != nil {
		return err
	}

	lock, err := v.Lock(name)
	if err != nil {
		return err
	}
	if name == v.region || len(lock.Votes) > LockVotesMax {
		return fmt.Errorf(
			"%w: found %d votes for region %q: the limit is %d, and a region cannot vote for itself",
			kv.ErrDiverged, len(lock.Votes), name, LockVotesMax)
	}
	if err := checkVotes(doc, name, lock.Votes); err != nil {
		return err
	}

	last, err := lock.LastVote()
	if err != nil {
		return err
	}
	behindVote := lock.Head.Size <= last.Size && lock.Head != checkpoint.HeadOf(last)
	if behindVote {
		return fmt.Errorf("%w: the lock on region %q does not extend the last vote for it", kv.ErrDiverged, name)
	}
	return nil
}

// checkVotes verifies votes, the checkpoints of the region called name (their origin) that this region voted for,
// oldest first. The origin must have signed each, their sizes must increase, and their times must not decrease.
func checkVotes(doc *federation.Document, name string, votes [][]byte) error {
	origin, _ := doc.Region(name)
	previous := &checkpoint.Checkpoint{}
	for _, signed := range votes {
		vote, err := checkpoint.ParseUnverified(signed)
		if err == nil {
			// The origin may have changed its keys since the vote.
			_, err = checkpoint.Open(signed, doc.OriginLine(name), origin.LogKeyAt(vote.Document))
		}
		if err != nil {
			return errors.Join(fmt.Errorf("%w: invalid vote for region %q", kv.ErrDiverged, name), err)
		}

		if vote.Size <= previous.Size || vote.TimeMillis < previous.TimeMillis {
			return fmt.Errorf("%w: a vote for region %q has %d entries and log time %d, "+
				"but the previous vote has %d entries and log time %d",
				kv.ErrDiverged, name, vote.Size, vote.TimeMillis, previous.Size, previous.TimeMillis)
		}
		previous = vote
	}

	return nil
}
