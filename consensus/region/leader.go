package region

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
)

// watchLeadership starts the leader's duties when this node becomes the leader, and stops them when it no longer is.
func (r *Region) watchLeadership() {
	stopLeaderLoop := func() {}
	defer func() { stopLeaderLoop() }()

	changes := r.raft.Load().LeaderCh()
	unresponsive := &unresponsiveVoters{
		logger: r.cfg.Logger, describe: r.cfg.PeerText, outages: map[raft.ServerID]outage{},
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

func (r *Region) startLeaderLoop() (stop func()) {
	ctx, cancel := context.WithCancel(r.ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		r.runLeaderLoop(ctx)
	}()
	return func() {
		cancel()
		r.gate.reject(ErrNotLeader)
		<-done
	}
}

// runLeaderLoop does the leader's duties until ctx ends. While its clock is good, it accepts proofs and seals the
// ledger. Otherwise it tries to transfer leadership.
func (r *Region) runLeaderLoop(ctx context.Context) {
	defer r.gate.reject(ErrNotLeader)

	r.gate.hold()
	// Stop withholding seals, because the missing certificate may have come with a snapshot.
	r.sealRetryAt.Store(nil)
	r.seals.setUncertified(0)
	if !r.awaitLeaderBarrier(ctx) {
		return
	}

	// The previous leader may have left entries without a seal, and the requests of their clients are lost.
	if r.replica.ledgerSize.Load() > 0 {
		r.schedulePeriodicSeal()
	}

	isClockValid := r.updateProposalGate(ctx)
	clockTicker := time.NewTicker(clockInterval)
	defer clockTicker.Stop()
	if r.cfg.Alone {
		clockTicker.Reset(singleVoterInterval) // a proof notices a change of the clock; see isClockSteady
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
		}

		// A ticker wakes the process only while somebody waits for it.
		sealDue := sealTicker.C
		var applied <-chan struct{}
		if r.cfg.Alone && r.replica.ledgerSize.Load() == r.sealedSize.Load() {
			sealDue = nil
			applied = r.appliedCh
		}

		select {
		case <-applied:
			sealTicker.Reset(r.cfg.SealInterval) // so that the seal does not delay the proofs that follow at once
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

// awaitLeaderBarrier waits until everything that was committed before is applied here. It returns false if leadership
// ends first. It retries a failed barrier, because Raft also refuses barriers during a leadership transfer or under
// load.
func (r *Region) awaitLeaderBarrier(ctx context.Context) bool {
	for ctx.Err() == nil {
		err := r.awaitBarrier()
		if err == nil {
			return true
		}
		r.cfg.Logger.Info("cannot lead yet", "error", err)
		_ = periodic.Sleep(ctx, 100*time.Millisecond)
	}
	return false
}

// updateProposalGate opens the gate for proofs if this leader's clock is good enough.
func (r *Region) updateProposalGate(ctx context.Context) bool {
	if err := r.checkClock(ctx); err != nil {
		r.cfg.Logger.Error("this leader is not accepting proofs", "error", err)
		r.gate.reject(err)
		return false
	}

	if r.replica.ledgerSize.Load() == 0 {
		r.gate.reject(ErrNotBootstrapped)
		r.bootstrapLedger(ctx)
	}
	if ctx.Err() == nil {
		r.gate.open()
	}
	return true
}

// bootstrapLedger commits the ledger's first entry when every initial voter has started. It tries until that succeeds
// or ctx ends.
func (r *Region) bootstrapLedger(ctx context.Context) {
	for r.replica.ledgerSize.Load() == 0 && ctx.Err() == nil {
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

// transferToBestClock transfers leadership to the voter with the best clock. With any other voter, two leaders with
// wrong clocks could transfer leadership to each other many times a second.
func (r *Region) transferToBestClock(ctx context.Context) {
	if len(r.otherVoters()) == 0 {
		return
	}

	target, _ := r.bestClockVoter.Load().(raft.ServerID)
	err := r.LeadershipTransfer(ctx, target)
	if err != nil && target != "" {
		// The target may be far behind, so let Raft choose. It must end the first transfer before it starts another.
		if stillLeading := r.awaitLeaderBarrier(ctx); stillLeading {
			retryErr := r.LeadershipTransfer(ctx, "")
			err = errors.Join(err, retryErr)
		}
	}
	if err != nil {
		r.cfg.Logger.Warn("failed to transfer leadership", "error", err)
	}
}
