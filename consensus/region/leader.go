package region

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
)

// watchLeadership runs the leader loop while this node is the leader. It also starts an election sooner than Raft would
// when the leader is lost, and logs unresponsive voters. It returns when the region closes.
func (r *Region) watchLeadership() {
	stopLeaderLoop := func() {}
	defer func() { stopLeaderLoop() }()

	changes := r.raft.Load().LeaderCh()
	unresponsive := &unresponsiveVoters{
		logger: r.cfg.Logger, describe: r.cfg.DescribePeer, outages: map[raft.ServerID]outage{},
	}
	observations, stopObserving := observeHeartbeats(r.raft.Load())
	defer stopObserving()

	electionCheck := time.NewTimer(r.firstElectionCheckDelay())
	defer electionCheck.Stop()

	for {
		select {
		case <-electionCheck.C:
			delay := r.maybeStartElection()
			electionCheck.Reset(delay)
		case o := <-observations:
			unresponsive.handleEvent(o.Data)
		case isLeader := <-changes:
			// LeaderCh drops a signal that is not read in time, so true may follow true. Always stop the previous loop.
			clear(unresponsive.outages)
			stopLeaderLoop()
			stopLeaderLoop = func() {}
			r.cfg.Hooks.Leading(isLeader)
			if isLeader {
				stopLeaderLoop = r.startLeaderLoop()
			}
		case <-r.closing:
			return
		}
	}
}

// startLeaderLoop runs [Region.runLeaderLoop] in a goroutine. stop rejects further proposals, ends the loop and waits
// for it.
func (r *Region) startLeaderLoop() (stop func()) {
	ctx, cancel := context.WithCancel(r.ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		r.runLeaderLoop(ctx)
	}()
	return func() {
		cancel()
		r.proposalGate.reject(ErrNotLeader)
		<-done
	}
}

// runLeaderLoop does the leader's work until ctx ends. While its clock agrees with the other voters', it accepts proofs
// and commits seals. A full, slow or damaged disk makes it hand over. With a skewed clock, it keeps trying to transfer
// leadership.
func (r *Region) runLeaderLoop(ctx context.Context) {
	defer r.proposalGate.reject(ErrNotLeader)

	// Proposals wait until this leader has applied the entries of earlier terms and compared its clock.
	r.proposalGate.hold()
	// Forget that earlier checkpoints were waiting for certificates, which delays new seals. The certificates may have
	// come with a snapshot.
	r.withheldSealRetryAt.Store(nil)
	r.seals.setInFlight(nil)

	if !r.awaitLeaderBarrier(ctx) {
		return
	}

	// The previous leader may have left unsealed entries, and its clients' requests for a certificate are lost.
	if r.replica.ledgerSize.Load() > 0 {
		r.schedulePeriodicSeal()
	}

	isClockValid := r.updateProposalGate(ctx)
	clockTicker := time.NewTicker(clockInterval)
	defer clockTicker.Stop()
	if r.cfg.Alone {
		clockTicker.Reset(singleVoterInterval) // each proposal checks for a jump; see isClockSteady
	}

	sealTicker := time.NewTicker(r.cfg.SealInterval)
	defer sealTicker.Stop()

	var lastTransfer time.Time
	for ctx.Err() == nil {
		if !isClockValid && time.Since(lastTransfer) > clockTransferInterval {
			lastTransfer = time.Now()
			r.transferToBestClock(ctx)
		}

		var sealGapEnd <-chan time.Time
		if isClockValid {
			sealGapEnd = r.sealIfDue(ctx)
			r.transferIfDiskLow(ctx)
			r.transferIfDiskSlow(ctx)
			r.transferIfDamaged(ctx)
		}

		// A single voter with nothing to seal waits for the next command instead of the ticker. A ticker that nobody
		// receives from does not wake the process.
		sealDue := sealTicker.C
		var applied <-chan struct{}
		if r.cfg.Alone && r.replica.ledgerSize.Load() == r.sealedSize.Load() {
			sealDue = nil
			applied = r.appliedCh
		}

		select {
		case <-applied:
			sealTicker.Reset(r.cfg.SealInterval) // an immediate seal would delay the proofs that follow
		case <-clockTicker.C:
			isClockValid = r.updateProposalGate(ctx)
		case <-r.clockJumpCh:
			isClockValid = r.updateProposalGate(ctx)
		case <-sealDue:
			r.schedulePeriodicSeal()
		case <-r.seals.wake:
		case <-sealGapEnd:
		case <-ctx.Done():
		}
	}
}

// awaitLeaderBarrier waits until this leader has applied everything that was committed before the call. It returns
// false if ctx ends first, as it does when leadership is lost.
func (r *Region) awaitLeaderBarrier(ctx context.Context) bool {
	for ctx.Err() == nil {
		err := r.awaitBarrier()
		if err == nil {
			return true
		}

		// Retry, because Raft also rejects a leader's barriers during a leadership transfer or under load.
		r.cfg.Logger.Info("cannot lead yet", "error", err)
		_ = periodic.Sleep(ctx, 100*time.Millisecond)
	}
	return false
}

// updateProposalGate compares this leader's clock with the other voters', and reports whether it is within the limit.
// If so, it admits proposals, after committing the ledger's first entry if that is still missing. Otherwise it rejects
// them, because the leader's clock timestamps every entry.
func (r *Region) updateProposalGate(ctx context.Context) bool {
	if err := r.checkClock(ctx); err != nil {
		r.cfg.Logger.Error("this leader is not accepting proofs", "error", err)
		r.proposalGate.reject(err)
		return false
	}

	if r.replica.ledgerSize.Load() == 0 {
		r.proposalGate.reject(ErrNotBootstrapped)
		r.bootstrapLedger(ctx)
	}

	// Leadership may have ended in the meantime.
	if ctx.Err() == nil {
		r.proposalGate.open()
	}
	return true
}

// bootstrapLedger commits the ledger's first entry, the genesis, which contains the federation document. It retries
// until that succeeds or ctx ends.
func (r *Region) bootstrapLedger(ctx context.Context) {
	for r.replica.ledgerSize.Load() == 0 && ctx.Err() == nil {
		// Wait until every bootstrap voter has finished its first start. A voter that later finds itself at its first
		// start, while the region has commands, then knows that its disk is an old copy
		// (docs/design/reasons.md#a-wiped-voter-must-be-replaced).
		err := r.awaitBootstrapVoters(ctx, PhaseStarted)
		if err == nil {
			err = r.checkClock(ctx)
		}
		if err == nil {
			_, err = r.commitCommand(fsm.EncodeGenesis(r.stampMillis(), r.cfg.Document))
		}
		if err == nil {
			continue
		}

		r.cfg.Logger.Warn("the region is not bootstrapped yet", "error", err)
		_ = periodic.Sleep(ctx, r.cfg.PhaseInterval)
	}
}

// transferToBestClock transfers leadership to the voter whose clock is closest to the median, and logs a failure. With
// an arbitrary target, two voters with skewed clocks could pass leadership back and forth many times a second.
func (r *Region) transferToBestClock(ctx context.Context) {
	if len(r.otherVoters()) == 0 {
		return
	}

	target, _ := r.bestClockVoter.Load().(raft.ServerID)
	err := r.LeadershipTransfer(ctx, target)
	if err != nil && target != "" {
		// The target may be far behind, so let Raft choose another. The barrier waits for the first transfer to end,
		// because Raft runs only one at a time.
		if stillLeading := r.awaitLeaderBarrier(ctx); stillLeading {
			retryErr := r.LeadershipTransfer(ctx, "")
			err = errors.Join(err, retryErr)
		}
	}
	if err != nil {
		r.cfg.Logger.Warn("failed to transfer leadership", "error", err)
	}
}
