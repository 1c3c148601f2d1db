package region

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
)

// followLeadership starts the leader's duties when this node becomes the leader, and stops them when it no longer is.
func (r *Region) followLeadership() {
	stop := func() {}
	defer func() { stop() }()

	changes := r.raft.Load().LeaderCh()
	silent := &silentVoters{logger: r.cfg.Logger, name: r.cfg.PeerText, voters: map[raft.ServerID]silence{}}
	observations, stopObserving := heartbeatEvents(r.raft.Load())
	defer stopObserving()

	leaderCheck := time.NewTimer(r.firstLeaderCheck())
	defer leaderCheck.Stop()

	for {
		select {
		case <-leaderCheck.C:
			delay := r.checkLeader()
			leaderCheck.Reset(delay)
		case o := <-observations:
			silent.observed(o.Data)
		case leading := <-changes:
			clear(silent.voters)
			stop()
			stop = func() {}
			r.cfg.Hooks.Leading(leading)
			if leading {
				stop = r.startLeading()
			}
		case <-r.closing:
			return
		}
	}
}

func (r *Region) startLeading() (stop func()) {
	ctx, cancel := context.WithCancel(r.ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		r.lead(ctx)
	}()
	return func() {
		cancel()
		r.gate.refuse(ErrNotLeader)
		<-done
	}
}

// lead does the leader's duties until ctx ends. While its clock is good, it accepts proofs and seals the ledger.
// Otherwise it tries to transfer leadership.
func (r *Region) lead(ctx context.Context) {
	defer r.gate.refuse(ErrNotLeader)

	r.gate.hold()
	// Stop withholding seals, because the missing certificate may have come with a snapshot.
	r.sealAfter.Store(nil)
	r.seals.setUncertified(0)
	if !r.awaitLeadership(ctx) {
		return
	}

	// The previous leader may have left entries without a seal, and the requests of their clients are lost.
	if r.replica.size.Load() > 0 {
		r.schedulePeriodicSeal()
	}

	ready := r.checkMayPropose(ctx)
	clocks := time.NewTicker(clockInterval)
	defer clocks.Stop()
	if r.cfg.Alone {
		clocks.Reset(aloneInterval) // a proof notices a change of the clock; see clockSteady
	}

	seals := time.NewTicker(r.cfg.SealInterval)
	defer seals.Stop()

	var handedOver time.Time
	for ctx.Err() == nil {
		if !ready && time.Since(handedOver) > clockTransferInterval {
			handedOver = time.Now()
			r.giveUpLeadership(ctx)
		}
		var gapOver <-chan time.Time
		if ready {
			gapOver = r.sealIfDue(ctx)
			r.moveFromFullDisk(ctx)
			r.moveFromSlowDisk(ctx)
		}

		// A ticker wakes the process only while somebody waits for it.
		sealDue := seals.C
		var applied <-chan struct{}
		if r.cfg.Alone && r.replica.size.Load() == r.sealed.Load() {
			sealDue = nil
			applied = r.appliedCh
		}

		select {
		case <-applied:
			seals.Reset(r.cfg.SealInterval) // so that the seal does not delay the proofs that follow at once
		case <-clocks.C:
			ready = r.checkMayPropose(ctx)
		case <-r.clockCh:
			ready = r.checkMayPropose(ctx)
		case <-sealDue:
			r.schedulePeriodicSeal()
		case <-r.seals.wake:
		case <-gapOver:
		case <-ctx.Done():
		}
	}
}

// awaitLeadership waits until everything that was committed before is applied here. It returns false if leadership
// ends first. It retries a failed barrier, because Raft also refuses barriers during a leadership transfer or under
// load.
func (r *Region) awaitLeadership(ctx context.Context) bool {
	for ctx.Err() == nil {
		err := r.barrier()
		if err == nil {
			return true
		}
		r.cfg.Logger.Info("cannot lead yet", "error", err)
		_ = periodic.Sleep(ctx, 100*time.Millisecond)
	}
	return false
}

// checkMayPropose opens the gate for proofs if this leader's clock is good enough.
func (r *Region) checkMayPropose(ctx context.Context) bool {
	if err := r.checkClock(ctx); err != nil {
		r.cfg.Logger.Error("this leader is not accepting proofs", "error", err)
		r.gate.refuse(err)
		return false
	}

	if r.replica.size.Load() == 0 {
		r.gate.refuse(ErrNotBootstrapped)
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
	for r.replica.size.Load() == 0 && ctx.Err() == nil {
		err := r.awaitFounders(ctx, PhaseStarted)
		if err == nil {
			err = r.checkClock(ctx)
		}
		if err == nil {
			_, err = r.commit(fsm.EncodeGenesis(r.stampMillis(), r.cfg.Document))
		}
		if err == nil {
			continue
		}

		r.cfg.Logger.Warn("the region is not bootstrapped yet", "error", err)
		_ = periodic.Sleep(ctx, r.cfg.PhaseInterval)
	}
}

// giveUpLeadership transfers leadership to the voter with the best clock. With any other voter, two leaders with
// wrong clocks could transfer leadership to each other many times a second.
func (r *Region) giveUpLeadership(ctx context.Context) {
	if len(r.otherVoters()) == 0 {
		return
	}

	to, _ := r.bestClock.Load().(raft.ServerID)
	err := r.LeadershipTransfer(ctx, to)
	if err != nil && to != "" {
		// The target may be far behind, so let Raft choose. It must end the first transfer before it starts another.
		if stillLeading := r.awaitLeadership(ctx); stillLeading {
			retryErr := r.LeadershipTransfer(ctx, "")
			err = errors.Join(err, retryErr)
		}
	}
	if err != nil {
		r.cfg.Logger.Warn("failed to transfer leadership", "error", err)
	}
}
