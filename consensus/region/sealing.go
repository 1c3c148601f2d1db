package region

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/entry"
)

// sealSchedule decides when a leader commits a seal: once per [Config.SealInterval], and on demand while a client waits
// for a certificate. Any two seals are at least [Config.SealGap] apart. See "Checkpoints on demand" in
// docs/spec/attestation.md.
//
// A seal also waits for the certificate of the previous checkpoint, but at most for [Config.ResealTimeout]. Seals and
// certificates are not ledger entries, so they cause no further seal.
type sealSchedule struct {
	wake chan struct{} // wakes the leader

	mu            sync.Mutex // guards the fields below
	isPeriodicDue bool
	wantedSize    int64                     // ledger size for which a client waits; 0 once a seal is proposed for it
	inFlight      *entry.UnsignedCheckpoint // the last checkpoint while it waits for its certificate, or nil
	isProposing   bool                      // a seal is claimed and being committed
	proposedAt    time.Time                 // of the last seal
}

// RequestCertificate tells this leader that a client is waiting for a certificate that covers size ledger entries. The
// leader then commits a seal without waiting for the next interval. It does not block.
func (r *Region) RequestCertificate(size int64) {
	size = min(size, r.replica.ledgerSize.Load())
	r.cfg.Hooks.Awaited(size)

	s := &r.seals
	s.mu.Lock()
	defer s.mu.Unlock()

	if size > s.wantedSize {
		s.wantedSize = size
		periodic.Wake(s.wake)
	}
}

// SealAfterProposal proposes a seal right behind the proofs that were just passed to [Region.Propose], so that both can
// share a disk write. It is for clients that wait until their proofs are certified. It does nothing if no seal may
// begin now.
func (r *Region) SealAfterProposal() {
	if claimed, _ := r.claimSeal(true /* forPendingProofs */); !claimed {
		return
	}

	r.cfg.Hooks.Awaited(r.replica.ledgerSize.Load() + 1) // the proof will have at least this entry
	wait := r.submitToRaft(raft.Log{Data: fsm.EncodeSeal()})
	go func() { // tracked by r.inFlight
		_, _ = wait() // after a failure, the clients request another seal
		r.seals.releaseClaim()
	}()
}

// sealIfDue commits a seal if one is due. If the previous seal is too recent for that, it returns a channel that fires
// when the wait ends. Otherwise it returns nil.
func (r *Region) sealIfDue(ctx context.Context) (gapEnd <-chan time.Time) {
	claimed, wait := r.claimSeal(false /* forPendingProofs */)
	if wait > 0 {
		return time.After(wait)
	}

	if claimed {
		r.commitSeal(ctx)
		r.seals.releaseClaim()
	}
	return nil
}

// claimSeal reports whether a seal is due now: periodically, or on demand for a waiting client. If so, the caller alone
// must commit it, and then call [sealSchedule.releaseClaim]. If only the previous seal is too recent for it, wait is
// the remaining time. forPendingProofs means that a client is waiting for proofs that are proposed but not applied yet.
func (r *Region) claimSeal(forPendingProofs bool) (claimed bool, wait time.Duration) {
	schedule := &r.seals
	schedule.mu.Lock()
	defer schedule.mu.Unlock()

	// While the state machine withholds checkpoints, only periodic seals are attempted.
	demanded := forPendingProofs || schedule.wantedSize > max(r.sealedSize.Load(), 0)
	isWithheld := r.withheldSealRetryAt.Load() != nil
	due := schedule.isPeriodicDue || (demanded && !isWithheld)
	if !due || schedule.isProposing {
		return false, 0
	}

	gap := r.cfg.SealGap()
	if schedule.inFlight != nil {
		gap = max(gap, r.cfg.ResealTimeout)
	}
	if wait := gap - time.Since(schedule.proposedAt); wait > 0 {
		return false, wait
	}

	schedule.isPeriodicDue = false
	schedule.wantedSize = 0
	schedule.isProposing = true
	schedule.proposedAt = time.Now()
	return true, 0
}

// releaseClaim records that the seal that [Region.claimSeal] reserved is no longer being committed, and wakes the
// leader if another is pending.
func (s *sealSchedule) releaseClaim() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.isProposing = false
	s.wakeIfPending()
}

// wakeIfPending wakes the leader if a seal is pending, because its interval has passed or a client waits for it. The
// caller must hold mu.
func (s *sealSchedule) wakeIfPending() {
	if s.isPeriodicDue || s.wantedSize > 0 {
		periodic.Wake(s.wake)
	}
}

// schedulePeriodicSeal makes a seal due if the ledger has entries that the last seal does not cover.
func (r *Region) schedulePeriodicSeal() {
	s := &r.seals
	s.mu.Lock()
	defer s.mu.Unlock()

	s.isPeriodicDue = r.replica.ledgerSize.Load() != r.sealedSize.Load()
}

// setInFlight records the checkpoint that other regions have yet to certify, or nil if none is known.
func (s *sealSchedule) setInFlight(seal *entry.UnsignedCheckpoint) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.inFlight = seal
}

// settleInFlight lets the next seal begin if an applied command has certified the one in flight. It also does so if the
// command has adopted another federation document, because a checkpoint under the old one is never certified.
func (s *sealSchedule) settleInFlight(certifiedSize, document int64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.inFlight != nil && (certifiedSize >= s.inFlight.Size || document > s.inFlight.Document) {
		s.inFlight = nil
		s.wakeIfPending()
	}
}

// withheldSealInterval is the interval between attempts to seal while the state machine withholds checkpoints and the
// ledger does not grow.
const withheldSealInterval = time.Minute

// commitSeal commits a seal if the ledger has entries that the last seal does not cover. It logs a failure, which the
// next periodic seal retries.
func (r *Region) commitSeal(ctx context.Context) {
	size := r.replica.ledgerSize.Load()
	if size == 0 || size == r.sealedSize.Load() {
		return
	}

	// The state machine withholds checkpoints while too many wait for the other regions' certificates. Unless the
	// ledger has grown since the last attempt, retry rarely: each attempt adds a Raft entry, and the log of an isolated
	// region must not grow without bound.
	retryAt := r.withheldSealRetryAt.Load()
	withheld := retryAt != nil && size == r.sealAttemptSize.Load() && time.Now().Before(*retryAt)

	// MayExtend fails if, for example, the region is known to have lost entries.
	if withheld || r.cfg.MayExtend(ctx) != nil {
		return
	}

	if _, err := r.commitCommand(fsm.EncodeSeal()); err != nil && !errors.Is(err, ErrNotLeader) {
		r.cfg.Logger.Warn("failed to checkpoint the ledger", "error", err)
	}
}
