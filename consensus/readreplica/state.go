package readreplica

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/readindex"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// followedState is an open state with its follower. The follower adds entries and checkpoints, and gossip adds
// certificates from another goroutine, so mu serializes all changes. Each rebuild creates a new followedState.
type followedState struct {
	State
	latestCertificate func() attest.NewCertificate // see Config.LatestCertificate
	followCtx         context.Context              // of the follower; stopFollowing cancels it
	follower          *follow.Follower
	stopFollowing     func(error) // ends following with an error, usually [follow.ErrForked]; does not block
	isLastCopy        bool        // the region has lost certified entries of this ledger, so it must not be discarded

	mu           sync.Mutex // held while the state changes; guards the fields below
	closed       bool       // the state is closed or about to be
	comparedSize int64      // size of the largest certificate that matched the ledger
}

// runFollower runs the follower, and returns why it stopped: the error passed to stopFollowing, or else its own.
func (s *followedState) runFollower() error {
	err := s.follower.Run(s.followCtx)
	if cause := context.Cause(s.followCtx); cause != nil {
		return cause
	}
	return err
}

// OfferDocument implements [follow.Replica]. It passes the document to the state while it holds mu.
func (s *followedState) OfferDocument(canonical []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.State.OfferDocument(canonical)
}

// ApplyCheckpoint implements [follow.Replica]. Gossip may deliver a certificate before its checkpoint, when it cannot
// be stored yet, so ApplyCheckpoint records the latest one after each checkpoint.
func (s *followedState) ApplyCheckpoint(unsigned *entry.UnsignedCheckpoint) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.State.ApplyCheckpoint(unsigned); err != nil {
		return err
	}
	return s.recordCertificateLocked(s.latestCertificate())
}

// ApplyParsed implements [follow.Replica]. After the entries, it compares the ledger with the latest certificate, which
// may have arrived before the entries that it covers.
func (s *followedState) ApplyParsed(parsed []*entry.Entry, entries [][]byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.State.ApplyParsed(parsed, entries)
	if err == nil {
		err = s.compareCertificateLocked(s.latestCertificate())
	}
	return err
}

// recordCertificate compares a verified certificate with the ledger. It stores the certificate if the state has
// computed the same checkpoint.
func (s *followedState) recordCertificate(cert attest.NewCertificate) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.recordCertificateLocked(cert)
}

// close closes the state. Certificates that gossip delivers afterward are ignored.
func (s *followedState) close() error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	return s.Close()
}

// recordCertificateLocked compares a verified certificate with the ledger, and stores it if the state has computed the
// same checkpoint. The caller must hold mu.
func (s *followedState) recordCertificateLocked(cert attest.NewCertificate) error {
	// Size 0 means that there is no certificate yet. Gossip can also deliver one after the state was closed, for
	// example while this node becomes a voter.
	if cert.Size == 0 || s.closed {
		return nil
	}

	compareErr := s.compareCertificateLocked(cert)
	certifyErr := s.Certify(cert.Note)
	return errors.Join(compareErr, certifyErr)
}

// compareCertificateLocked compares the root in a verified certificate with the ledger's root at that size. If they
// differ, it stops the follower with [follow.ErrForked] and returns nil. The caller must hold mu.
func (s *followedState) compareCertificateLocked(cert attest.NewCertificate) error {
	// Skip a certificate that was compared already, or that the ledger has not reached. A ledger that is the last copy
	// of entries that the region has lost is known to differ, and must be kept anyway.
	if cert.Size <= s.comparedSize || cert.Size > s.Size() || s.closed || s.isLastCopy {
		return nil
	}

	certified, err := checkpoint.ParseVerified(cert.Note)
	if err != nil {
		return err
	}

	local, err := fsm.Query(s.State, func(v *fsm.View) (readindex.Prefix, error) {
		return readindex.PrefixOf(v, certified.Size)
	})
	if errors.Is(err, merkle.ErrPruned) {
		return nil // the ledger has pruned these hashes, so it has a later certificate
	}
	if err != nil {
		return err
	}
	if local.Root != certified.Root {
		s.stopFollowing(fmt.Errorf("%w: a certificate attests that its first %d entries have root %x, "+
			"but the local root is %x", follow.ErrForked, certified.Size, certified.Root, local.Root))
		return nil
	}

	s.comparedSize = cert.Size
	return nil
}
