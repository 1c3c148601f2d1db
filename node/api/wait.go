package api

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	// pollInterval is the minimum time between two state reads of one long poll. The state changes much more often.
	pollInterval = 50 * time.Millisecond
	// concurrentPollsMax limits how many long polls read the state at once.
	concurrentPollsMax = 8
	// rootPollInterval is the time between two reads of a long poll that waits for the root. It needs a timer, because
	// anchors do not change this region's state.
	rootPollInterval = 250 * time.Millisecond
	// certificateRetryInterval is the time after which a certificate is requested again, because requests can be lost.
	certificateRetryInterval = time.Second
	// submitWaitMax limits how long a submission waits for its certificate. The client can then wait for the receipt.
	submitWaitMax = 5 * time.Second
)

// waitSpec is what a long poll waits for.
type waitSpec struct {
	finality string // "" means that the request does not wait
	timeout  time.Duration
	// anchorStatus is set if the request waits for the root, and this federation has a parent. In the root federation
	// itself, wait=root means wait=attested.
	anchorStatus *anchor.Status
	// size is the number of entries that a certificate must cover. The [readFunc] sets it; until then, it is 0.
	size int64
}

// parseWait returns what a request waits for, from its parameters wait and timeout.
func (a args) parseWait() (*waitSpec, error) {
	w := &waitSpec{finality: a[waitParam], timeout: wire.WaitMax}
	if text, given := a[timeoutParam]; given {
		if w.finality == "" {
			return nil, failf(http.StatusBadRequest,
				"The timeout parameter requires wait=committed, wait=attested or wait=root.")
		}
		w.timeout, _ = time.ParseDuration(text) // the route has checked the format
	}
	return w, nil
}

// readFunc reads one view for a long poll, and reports whether the requested finality is reached. Until then, it may
// return [fsm.ErrNotFound], [errNotAttested] or [errNotAtRoot], and the poll continues.
type readFunc func(v view, w *waitSpec) (x any, reached bool, err error)

// longPoll calls read until it reports that the requested finality is reached, and returns its result as JSON. If the
// request does not wait, it reads once. After the timeout or during shutdown, it returns the current result.
func (s *Server) longPoll(r *http.Request, a args, read readFunc) (*reply, error) {
	wait, err := a.parseWait()
	if err != nil {
		return nil, err
	}
	if wait.finality != "" {
		release, err := s.waits.acquire(r.Context())
		if err != nil {
			return nil, err
		}
		defer release()
	}

	// Leave enough time to send the response before the connection's write timeout.
	ctx, cancel := context.WithTimeout(r.Context(), min(wait.timeout, writeTimeout-requestTimeout))
	defer cancel()

	consistency := a.consistency()
	readView := s.withViewInSlot
	retriedSize := int64(0) // the largest wait.size for which the poll was repeated without waiting
	for {
		// Get the channel before the read, so that no change after the read is missed.
		changed := s.backend.Changed()
		if err := s.refreshAnchorStatus(r.Context(), wait); err != nil {
			return nil, err
		}

		var reached bool

		// Read once more after the timeout, with the request's own context, which is still valid.
		isLastPoll := wait.finality == "" || ctx.Err() != nil || s.draining.Load()
		rep, err := readView(r.Context(), consistency, func(_ context.Context, v view) (*reply, error) {
			result, done, err := read(v, wait)
			reached = done
			return jsonReply(result, err)
		})

		notYet := errors.Is(err, fsm.ErrNotFound) || errors.Is(err, errNotAttested) || errors.Is(err, errNotAtRoot)
		succeeded := err == nil && reached
		failedPermanently := err != nil && !notYet
		if succeeded || failedPermanently || isLastPoll {
			return rep, err
		}

		// This node now has everything that was acknowledged before the request, so stale reads are enough from here
		// on.
		consistency = Stale
		readView = s.pollView
		switch {
		case wait.needsCertificate() && s.awaitCertificate(ctx, wait.size):
			// It has waited for a certificate, so read again.
		case wait.needsCertificate() && wait.size > retriedSize:
			// A sufficient certificate exists, and may have arrived right after the read. Read again at once, but only
			// once for each size, so that this does not spin.
			retriedSize = wait.size
		case wait.anchorStatus != nil:
			_ = periodic.Sleep(ctx, rootPollInterval) // the next iteration checks the context
		default:
			s.awaitChange(ctx, changed)
		}
	}
}

// awaitCertificate requests a certificate that covers size entries, and waits for the next one, which may cover fewer.
// It returns false immediately if there is a sufficient one, or if the state cannot be read.
func (s *Server) awaitCertificate(ctx context.Context, size int64) (waited bool) {
	next, err := s.backend.RequestCertificate(size)
	if next == nil || err != nil {
		return false
	}

	retry := time.NewTimer(certificateRetryInterval)
	defer retry.Stop()

	select {
	case <-next:
	case <-retry.C:
	case <-ctx.Done():
	case <-s.stopping:
	}
	return true
}

// awaitAttested waits until a certificate covers the entries of submitted proofs, and updates their receipts. It
// returns no error: if the wait fails, the proofs are still committed, and their receipts keep that status.
func (s *Server) awaitAttested(ctx context.Context, results []ProofResult) {
	if release, err := s.waits.acquire(ctx); err == nil {
		defer release()
		s.awaitAttestedInSlot(ctx, results)
	}
}

// awaitAttestedInSlot is [Server.awaitAttested] for a caller that counts as a waiting client already.
func (s *Server) awaitAttestedInSlot(ctx context.Context, results []ProofResult) {
	var recorded []*outcome.Receipt
	var size int64
	for _, out := range results {
		if receipt := out.Receipt; receipt != nil && receipt.Index != nil {
			recorded = append(recorded, receipt)
			size = max(size, *receipt.Index+1)
		}
	}
	if size == 0 {
		return
	}

	waiting, cancel := context.WithTimeout(ctx, submitWaitMax)
	defer cancel()
	for waited := true; waited && waiting.Err() == nil && !s.draining.Load(); {
		waited = s.awaitCertificate(waiting, size)
	}

	s.markAttestedReceipts(ctx, recorded)
}

// markAttestedReceipts raises the finality of the leader's receipts whose entries this node knows to be attested. All
// of them must have an index. After an error, they stay committed, which is still true.
func (s *Server) markAttestedReceipts(ctx context.Context, receipts []*outcome.Receipt) {
	if len(receipts) == 0 {
		return
	}

	_ = withView(ctx, s.backend, Stale, func(v view) error {
		attested, err := v.AttestedSize()
		for _, receipt := range receipts {
			// The time tells a proof that the region has lost from the same proof, committed again at the same index.
			own := v.attestedEntry(*receipt.Index, receipt.Digest, attested)
			if own != nil && outcome.Time(own.TimeMillis) == receipt.Time {
				receipt.Finality = outcome.FinalityAttested
			}
		}
		return err
	})
}

// refreshAnchorStatus updates w.anchorStatus for a request that waits for the root. It leaves it nil if this federation
// has no parent.
func (s *Server) refreshAnchorStatus(ctx context.Context, w *waitSpec) (err error) {
	if w.finality != wire.FinalityRoot {
		return nil
	}
	w.anchorStatus, err = s.backend.AnchorStatus(ctx)
	if err == nil && w.anchorStatus.Parent == nil {
		w.anchorStatus = nil
	}
	return err
}

// needsCertificate reports whether the request waits for a certificate, rather than only for a commit.
func (w *waitSpec) needsCertificate() bool {
	return w.finality == outcome.FinalityAttested || w.finality == wire.FinalityRoot
}

// pollView is [Server.withViewInSlot] for the repeated reads of a long poll. Every commit wakes all long polls, so a
// semaphore of their own prevents a thundering herd.
func (s *Server) pollView(
	ctx context.Context, c Consistency, read func(ctx context.Context, v view) (*reply, error),
) (*reply, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	select {
	case s.pollSlots <- struct{}{}:
		defer func() { <-s.pollSlots }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	return s.replyFromView(ctx, c, read)
}

// awaitChange waits for a change of the state, but for at least pollInterval. It returns early if ctx ends or the
// server stops.
func (s *Server) awaitChange(ctx context.Context, changed <-chan struct{}) {
	minInterval := time.NewTimer(pollInterval)
	defer minInterval.Stop()

	select {
	case <-changed:
	case <-ctx.Done():
		return
	case <-s.stopping:
		return
	}

	select {
	case <-minInterval.C:
	case <-ctx.Done():
	case <-s.stopping:
	}
}
