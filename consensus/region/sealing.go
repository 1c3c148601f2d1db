package region

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
)

// sealSchedule decides when a leader commits a seal: once per [Config.SealInterval], and on demand while a client waits
// for a certificate. Any two seals are at least [Config.SealGap] apart. See "Checkpoints on demand" in
// docs/reference/protocol.md.
//
// An on-demand seal waits for the certificate of the previous seal. If certificates stop, only the periodic seals
// remain. Seals and certificates are not ledger entries, so they cause no further seal.
type sealSchedule struct {
	wake chan struct{} // wakes the leader

	mu              sync.Mutex // guards the fields below
	isPeriodicDue   bool
	wantedSize      int64     // ledger size for which a client waits; 0 once a seal is proposed for it
	uncertifiedSize int64     // size of the last seal while it waits for its certificate, or 0
	isProposing     bool      // a seal is claimed and being committed
	proposedAt      time.Time // of the last seal
}

// RequestCertificate tells this leader that a client is waiting for a certificate that covers size ledger entries, so
// that it seals without waiting for the next interval. It does not block.
func (r *Region) RequestCertificate(size int64) {
	s := &r.seals
	s.mu.Lock()
	defer s.mu.Unlock()

	if size = min(size, r.replica.ledgerSize.Load()); size > s.wantedSize {
		s.wantedSize = size
		periodic.Wake(s.wake)
	}
}

// SealAfterProposal is [Region.RequestCertificate] for the proofs that were just passed to [Region.Propose]. It
// proposes their seal right behind them, so that both can share a disk write. It does nothing if no seal may begin now.
func (r *Region) SealAfterProposal() {
	if claimed, _ := r.claimSeal(true); !claimed {
		return
	}

	wait := r.submitToRaft(raft.Log{Data: fsm.EncodeSeal()})
	go func() { // tracked by r.inFlight
		_, _ = wait() // after a failure, the clients request another seal
		r.seals.releaseClaim()
	}()
}

// sealIfDue commits a seal if one is due. If only the minimum gap between seals prevents that, it returns a channel
// that fires when the gap ends. Otherwise it returns nil.
func (r *Region) sealIfDue(ctx context.Context) (gapEnd <-chan time.Time) {
	claimed, wait := r.claimSeal(false)
	if wait > 0 {
		return time.After(wait)
	}

	if claimed {
		r.commitSeal(ctx)
		r.seals.releaseClaim()
	}
	return nil
}

// claimSeal reports whether a seal is due now. If so, the caller must commit it, and then call
// [sealSchedule.releaseClaim]. If only the minimum gap between seals prevents it, wait is the remaining time.
// forPendingProofs means that a client is waiting for proofs that are proposed but not applied yet.
func (r *Region) claimSeal(forPendingProofs bool) (claimed bool, wait time.Duration) {
	s := &r.seals
	s.mu.Lock()
	defer s.mu.Unlock()

	// An on-demand seal waits until the previous seal is certified. A periodic one does not.
	demanded := forPendingProofs || s.wantedSize > max(r.sealedSize.Load(), 0)
	blocked := s.uncertifiedSize > 0 || r.withheldSealRetryAt.Load() != nil
	due := s.isPeriodicDue || (demanded && !blocked)
	if !due || s.isProposing {
		return false, 0
	}

	// Gossip is rate limited, and sends only the latest checkpoint at each turn. Cosigners need every uncertified one,
	// so the previous checkpoint must get its turn first.
	gap := r.cfg.SealGap()
	if s.uncertifiedSize > 0 {
		gap = max(gap, r.cfg.SealInterval*9/10) // more than one turn, and less than the next tick
	}
	if wait := gap - time.Since(s.proposedAt); wait > 0 {
		return false, wait
	}

	s.isPeriodicDue = false
	s.wantedSize = 0
	s.isProposing = true
	s.proposedAt = time.Now()
	return true, 0
}

// releaseClaim ends the claim of [Region.claimSeal], and wakes the leader if another seal is pending.
func (s *sealSchedule) releaseClaim() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.isProposing = false
	s.wakeIfPending()
}

// wakeIfPending wakes the leader if a periodic or on-demand seal is pending. The caller must hold mu.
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

// setUncertified records the size of the seal that waits for a certificate, or 0 if none is known.
func (s *sealSchedule) setUncertified(size int64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.uncertifiedSize = size
}

// onCertified is called with the ledger size of each applied certificate. Once the last seal is certified, on-demand
// seals may proceed.
func (s *sealSchedule) onCertified(size int64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if size >= s.uncertifiedSize {
		s.uncertifiedSize = 0
	}
	s.wakeIfPending()
}

// withheldSealInterval is the interval between attempts to seal while the state machine withholds seals and the ledger
// does not grow.
const withheldSealInterval = time.Minute

// commitSeal commits a seal if the ledger has entries that the last seal does not cover. It logs a failure, which the
// next periodic seal retries.
func (r *Region) commitSeal(ctx context.Context) {
	size := r.replica.ledgerSize.Load()
	if size == 0 || size == r.sealedSize.Load() {
		return
	}

	// The state machine withholds seals while too many wait for certificates. Retry rarely, because each attempt adds a
	// Raft entry, and the log of an isolated region must not grow without bound.
	retryAt := r.withheldSealRetryAt.Load()
	withheld := retryAt != nil && size == r.sealAttemptSize.Load() && time.Now().Before(*retryAt)
	if withheld || r.cfg.MayExtend(ctx) != nil {
		return
	}

	if _, err := r.commitCommand(fsm.EncodeSeal()); err != nil && !errors.Is(err, ErrNotLeader) {
		r.cfg.Logger.Warn("failed to checkpoint the ledger", "error", err)
	}
}
