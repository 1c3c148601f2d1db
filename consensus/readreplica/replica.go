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

// replica is an open state and its follower. The follower adds entries and seals, and gossip adds certificates. A
// rebuild makes a new replica.
type replica struct {
	State
	newest    func() attest.NewCertificate // see Config.LatestCertificate
	following context.Context              // for follower.Run; abandon ends it
	follower  *follow.Follower
	abandon   func(error) // ends following with an error, usually [follow.ErrForked]; does not block
	lastCopy  bool        // the region has lost certified entries of this ledger, so it must not be discarded

	applying sync.Mutex // held while the state changes
	ended    bool       // under applying: the state is closed or about to be
	compared int64      // under applying: the size of the largest certificate that was compared with the ledger
}

// follow runs the follower, and returns why it stopped: its own error, or the one passed to abandon.
func (r *replica) follow() error {
	err := r.follower.Run(r.following)
	if cause := context.Cause(r.following); cause != nil {
		return cause
	}
	return err
}

func (r *replica) OfferDocument(canonical []byte) error {
	r.applying.Lock()
	defer r.applying.Unlock()
	return r.State.OfferDocument(canonical)
}

// ApplySeal implements [follow.Replica]. The seal's certificate may have arrived earlier.
func (r *replica) ApplySeal(s *entry.Seal) error {
	r.applying.Lock()
	defer r.applying.Unlock()
	if err := r.State.ApplySeal(s); err != nil {
		return err
	}
	return r.recordCertificateLocked(r.newest())
}

func (r *replica) ApplyParsed(parsed []*entry.Entry, entries [][]byte) error {
	r.applying.Lock()
	defer r.applying.Unlock()
	err := r.State.ApplyParsed(parsed, entries)
	if err == nil {
		err = r.compareLocked(r.newest())
	}
	return err
}

// recordCertificate records a certificate if the state has its seal.
func (r *replica) recordCertificate(cert attest.NewCertificate) error {
	r.applying.Lock()
	defer r.applying.Unlock()
	return r.recordCertificateLocked(cert)
}

// close closes the state. Certificates that gossip brings afterward are ignored.
func (r *replica) close() error {
	r.applying.Lock()
	r.ended = true
	r.applying.Unlock()
	return r.Close()
}

func (r *replica) recordCertificateLocked(cert attest.NewCertificate) error {
	if cert.Size == 0 || r.ended {
		return nil
	}

	compareErr := r.compareLocked(cert)
	certifyErr := r.Certify(cert.Note)
	return errors.Join(compareErr, certifyErr)
}

// compareLocked compares a certificate with the ledger if the ledger is long enough.
func (r *replica) compareLocked(cert attest.NewCertificate) error {
	if cert.Size <= r.compared || cert.Size > r.Size() || r.ended || r.lastCopy {
		return nil
	}

	// The certificate is verified, so its signatures need no parsing. Without a blank line, ParseBody fails.
	bodyBytes := bytes.Index(cert.Note, []byte("\n\n")) + 1
	c, err := checkpoint.ParseBody(cert.Note[:bodyBytes])
	if err != nil {
		return err
	}

	here, err := fsm.Query(r.State, func(v *fsm.View) (readindex.Prefix, error) {
		return readindex.PrefixOf(v, c.Size)
	})
	if errors.Is(err, merkle.ErrPruned) {
		return nil // the ledger has a later certificate
	}
	if err != nil {
		return err
	}
	if here.Root != c.Root {
		r.abandon(fmt.Errorf("%w: a certificate attests that its first %d entries have root %x, "+
			"but the local root is %x", follow.ErrForked, c.Size, c.Root, here.Root))
		return nil
	}

	r.compared = cert.Size
	return nil
}
