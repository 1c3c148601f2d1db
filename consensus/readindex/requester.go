package readindex

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
)

// CertificateRequester requests certificates from the leader for the clients that wait on this node, and wakes those
// clients. It coalesces their requests, so that at most one is in flight. Its methods are safe for concurrent use, and
// only Close blocks.
type CertificateRequester struct {
	reader *Reader
	sender periodic.Task
	ctx    context.Context
	cancel context.CancelFunc

	mu            sync.Mutex    // guards the fields below
	changed       chan struct{} // closed at the next certificate; nil if nobody waits
	unsentSize    int64         // the ledger size that is yet to be sent to the leader, or 0
	requestedSize int64         // the ledger size of the last request
	requestedAt   time.Time
}

const senderIdleInterval = time.Hour // a new request wakes the sender earlier

// NewCertificateRequester returns a CertificateRequester, which asks the leader to have the ledger certified for
// waiting clients. It uses the state and the peers of reader, and runs until Close.
func NewCertificateRequester(reader *Reader) *CertificateRequester {
	c := &CertificateRequester{reader: reader}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.sender.Start(senderIdleInterval, c.sendToLeader)
	return c
}

// Close cancels the request that is in flight, and stops the sender.
func (c *CertificateRequester) Close() error {
	c.cancel()
	c.sender.Stop()
	return nil
}

// Request asks the leader for a certificate that covers size ledger entries. It returns a channel that is closed when
// this node's state gets another certificate, which may still cover fewer. It returns nil if the state already has a
// sufficient one.
//
// A request can be lost. The periodic checkpoint then covers the entries.
func (c *CertificateRequester) Request(size int64) (next <-chan struct{}, err error) {
	// Take the channel before reading the state, so that no certificate in between is missed.
	next = c.nextChange()
	certified, err := fsm.Query(c.reader.State, (*fsm.View).CertifiedSize)
	if err != nil || certified >= size {
		return nil, err
	}

	if localRaft := c.reader.Raft(); localRaft != nil && c.reader.Leader() == c.reader.Host.ID() {
		localRaft.RequestCertificate(size)
		return next, nil
	}

	if isNew := c.enqueueRequest(size); isNew {
		c.sender.RunWithin(0)
	}
	return next, nil
}

// enqueueRequest queues a request to the leader for a certificate that covers a ledger size, and returns true. It
// returns false instead if a request within the last certifyTimeout already covers that size.
func (c *CertificateRequester) enqueueRequest(size int64) (isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if size <= c.requestedSize && time.Since(c.requestedAt) < certifyTimeout {
		return false
	}

	c.unsentSize = max(c.unsentSize, size)
	c.requestedSize = size
	c.requestedAt = time.Now()
	return true
}

// nextChange returns a channel that the next call of [CertificateRequester.Notify] closes.
func (c *CertificateRequester) nextChange() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.changed == nil {
		c.changed = make(chan struct{})
	}
	return c.changed
}

// Notify wakes the waiting clients. It must be called whenever this node's state may have a new certificate.
func (c *CertificateRequester) Notify() {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.changed != nil {
		close(c.changed)
		c.changed = nil
	}
}

// sendToLeader asks the leader to have the ledger certified up to the largest size that a client waits for. A read
// replica sends the request through a voter. The periodic task c.sender runs it, and it returns the delay until its
// next run.
func (c *CertificateRequester) sendToLeader() time.Duration {
	c.mu.Lock()
	size := c.unsentSize
	c.unsentSize = 0
	c.mu.Unlock()

	to := cmp.Or(c.reader.Leader(), c.reader.preferredVoter())
	if size == 0 || to == "" {
		return senderIdleInterval
	}

	ctx, cancel := context.WithTimeout(c.ctx, certifyTimeout)
	defer cancel()

	req := &request{Version: version, Certify: size, Relay: c.reader.Raft() == nil}

	// If the request is lost, the leader's periodic checkpoint covers the entries.
	_ = p2p.Call(ctx, c.reader.Host, to, p2p.ProtocolRead, req, &response{})
	return senderIdleInterval
}

// certifyTimeout limits one certificate request. It is short, because a request to a crashed leader delays the requests
// to its successor.
const certifyTimeout = time.Second
