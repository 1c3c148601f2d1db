package readreplica

import (
	"bytes"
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

// followedState is an open state and its follower. The follower adds entries and seals, and gossip adds certificates. A
// rebuild makes a new replica.
type followedState struct {
	State
	latestCertificate func() attest.NewCertificate // see Config.LatestCertificate
	followCtx         context.Context              // for follower.Run; abandon ends it
	follower          *follow.Follower
	stopFollowing     func(error) // ends following with an error, usually [follow.ErrForked]; does not block
	isLastCopy        bool        // the region has lost certified entries of this ledger, so it must not be discarded

	mu           sync.Mutex // held while the state changes
	closed       bool       // under applying: the state is closed or about to be
	comparedSize int64      // under applying: the size of the largest certificate that was compared with the ledger
}

// runFollower runs the follower, and returns why it stopped: its own error, or the one passed to abandon.
func (s *followedState) runFollower() error {
	err := s.follower.Run(s.followCtx)
	if cause := context.Cause(s.followCtx); cause != nil {
		return cause
	}
	return err
}

func (s *followedState) OfferDocument(canonical []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.State.OfferDocument(canonical)
}

// ApplySeal implements [follow.Replica]. The seal's certificate may have arrived earlier.
func (s *followedState) ApplySeal(seal *entry.Seal) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.State.ApplySeal(seal); err != nil {
		return err
	}
	return s.recordCertificateLocked(s.latestCertificate())
}

func (s *followedState) ApplyParsed(parsed []*entry.Entry, entries [][]byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.State.ApplyParsed(parsed, entries)
	if err == nil {
		err = s.compareCertificateLocked(s.latestCertificate())
	}
	return err
}

// recordCertificate records a certificate if the state has its seal.
func (s *followedState) recordCertificate(cert attest.NewCertificate) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.recordCertificateLocked(cert)
}

// close closes the state. Certificates that gossip brings afterward are ignored.
func (s *followedState) close() error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	return s.Close()
}

func (s *followedState) recordCertificateLocked(cert attest.NewCertificate) error {
	if cert.Size == 0 || s.closed {
		return nil
	}

	compareErr := s.compareCertificateLocked(cert)
	certifyErr := s.Certify(cert.Note)
	return errors.Join(compareErr, certifyErr)
}

// compareCertificateLocked compares a certificate with the ledger if the ledger is long enough.
func (s *followedState) compareCertificateLocked(cert attest.NewCertificate) error {
	if cert.Size <= s.comparedSize || cert.Size > s.Size() || s.closed || s.isLastCopy {
		return nil
	}

	// The certificate is verified, so its signatures need no parsing. Without a blank line, ParseBody fails.
	bodyBytes := bytes.Index(cert.Note, []byte("\n\n")) + 1
	certified, err := checkpoint.ParseBody(cert.Note[:bodyBytes])
	if err != nil {
		return err
	}

	local, err := fsm.Query(s.State, func(v *fsm.View) (readindex.Prefix, error) {
		return readindex.PrefixOf(v, certified.Size)
	})
	if errors.Is(err, merkle.ErrPruned) {
		return nil // the ledger has a later certificate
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
