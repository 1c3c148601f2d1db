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
	// pollInterval is the shortest time between two looks of a waiting request. The state changes much more often.
	pollInterval = 50 * time.Millisecond
	// concurrentPollsMax limits the number of requests that look at the same time.
	concurrentPollsMax = 8
	// rootPollInterval is the time between two looks of a request that waits for the root. Anchors do not change the
	// state.
	rootPollInterval = 250 * time.Millisecond
	// certificateRetryInterval is the time after which a certificate is requested again, because requests can be lost.
	certificateRetryInterval = time.Second
	// submitWaitMax limits how long a submission waits for its certificate. The client can then wait for the receipt.
	submitWaitMax = 5 * time.Second
)

type waitSpec struct {
	finality string // "" means that the request does not wait
	timeout  time.Duration
	// anchorStatus is set if the request waits for a root above this federation. In a root, that wait is the one for
	// attestation.
	anchorStatus *anchor.Status
	// size is the number of entries that a certificate must cover. It is 0 until a read has found out.
	size int64
}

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

// readFunc reads one view, and reports whether the wanted finality is reached. Before that, it may return that
// something does not exist.
type readFunc func(v view, w *waitSpec) (x any, reached bool, err error)

// longPoll reads the state, and waits if the request asks for it. After the timeout, it returns the current state.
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

	// The response must be sent before the connection's time limit.
	ctx, cancel := context.WithTimeout(r.Context(), min(wait.timeout, writeTimeout-requestTimeout))
	defer cancel()

	consistency := a.consistency()
	readView := s.withViewInSlot
	retriedSize := int64(0) // entries under a certificate that the last look has seen
	for {
		// The channel is taken before the read, so that no change after the read is missed.
		changed := s.backend.Changed()
		if err := s.refreshAnchorStatus(r.Context(), wait); err != nil {
			return nil, err
		}

		var reached bool

		// Look once more after the timeout. The request's own context is still valid.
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

		// This node now has everything that was acknowledged before the request, and gets the rest by itself.
		consistency = Stale
		readView = s.pollView
		switch {
		case wait.needsCertificate() && s.awaitCertificate(ctx, wait.size):
		case wait.needsCertificate() && wait.size > retriedSize:
			retriedSize = wait.size // the certificate may have come right after the look
		case wait.anchorStatus != nil:
			_ = periodic.Sleep(ctx, rootPollInterval) // the next look checks the context
		default:
			s.awaitChange(ctx, changed)
		}
	}
}

// awaitCertificate requests a certificate that covers size entries, and waits for the next one, which may cover fewer.
// It returns false at once if there is a sufficient one, or if the state cannot be read.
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

	release, err := s.waits.acquire(ctx)
	if err != nil {
		return
	}
	defer release()

	waiting, cancel := context.WithTimeout(ctx, submitWaitMax)
	defer cancel()
	for waited := true; waited && waiting.Err() == nil && !s.draining.Load(); {
		waited = s.awaitCertificate(waiting, size)
	}

	var attested int64
	_ = withView(ctx, s.backend, Stale, func(v view) (err error) {
		attested, err = v.AttestedSize()
		return err
	})
	for _, receipt := range recorded {
		if *receipt.Index < attested {
			receipt.Finality = outcome.FinalityAttested
		}
	}
}

// refreshAnchorStatus updates w.below.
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

// needsCertificate reports whether the request waits for a certificate.
func (w *waitSpec) needsCertificate() bool {
	return w.finality == outcome.FinalityAttested || w.finality == wire.FinalityRoot
}

// pollView is withViewInSlot for waiting requests. A change wakes all of them, so only some look at the same time.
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

// awaitChange waits for a change of the state, but at least pollInterval. It returns early if the context ends or the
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
