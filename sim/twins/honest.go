package twins

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/harness"
	"github.com/bizra/bizra/sim/internal/world"
)

// This file has the steps that happen to the honest regions while the liars lie.

const (
	// decisionTime is enough for regions that can reach a quorum to adopt a document.
	decisionTime = 40 * time.Second
	// downTime is how long a node that restarts is down.
	downTime = 10 * time.Second
	// approvalDelayMax limits how long an operator takes to approve a document.
	approvalDelayMax = 20 * time.Second

	reachedConfirmation = "operators confirmed a lock"
)

func (r *runner) honestNodes() []*world.Node {
	return slices.DeleteFunc(r.world.All(), func(n *world.Node) bool { return r.isLiar(n.Region) })
}

// addRegion adds a region to the federation.
func (r *runner) addRegion(scheduleStep) error {
	used := len(r.world.AllRegions())
	if used == len(regionLetters) {
		return nil
	}

	name := regionLetters[used : used+1]
	next := r.world.Fed.Document.Next()
	next.Regions = append(next.Regions, r.world.NewRegion(name))
	if err := r.adoptDocument(next); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(r.ctx, progressTimeout)
	defer cancel()
	if err := r.world.StartRegion(ctx, name); err != nil {
		return err
	}

	r.pollUntil(electionTime, func() bool { return r.world.Voters(name)[0].Running().NotReady() == "" })
	return nil
}

// removeRegion removes an honest region, unless the others would be too few to tolerate the liars.
func (r *runner) removeRegion(step scheduleStep) error {
	tolerated := federation.FaultsTolerated(len(r.world.Regions()) - 1)
	if !slices.Contains(r.honestRegions(), step.name) || tolerated < len(r.setup.liars) {
		return nil
	}

	next := r.world.Fed.Document.Next()
	next.RemoveRegion(step.name)
	if err := r.adoptDocument(next); err != nil {
		return err
	}

	r.markReached("a region left")
	r.checks.checkSafety()
	r.world.DropRegion(step.name)
	return r.stopRegion(step.name)
}

// rekey gives a region new keys.
func (r *runner) rekey(step scheduleStep) error {
	if !slices.Contains(r.world.Regions(), step.name) {
		return nil
	}

	next := r.world.Fed.Document.Next()
	if err := r.world.RenewKeys(next, step.name, r.votersOf(step.name)); err != nil {
		return err
	}
	if r.isLiar(step.name) {
		return r.proposeForLiar(next, "a Byzantine region rotated its keys")
	}
	return r.adoptDocument(next)
}

// adoptDocument makes the regions adopt a document of the honest operators. The liars must not be able to prevent that.
func (r *runner) adoptDocument(next *federation.Document) error {
	adopted, err := r.propose(next, progressTimeout)
	if err != nil || adopted {
		return err
	}

	r.checks.reportViolation(InvariantLiveness, "the honest regions have not adopted version %d after %v",
		next.Version, progressTimeout)
	return errScheduleEnds
}

// proposeForLiar proposes a document that a liar asks for. The honest operators approve it, but their regions may
// refuse it.
func (r *runner) proposeForLiar(next *federation.Document, success string) error {
	// No command would let an operator approve an invalid document.
	if valid := next.Check() == nil && r.world.Fed.Document.CheckSuccessor(next) == nil; !valid {
		return nil
	}

	adopted, err := r.propose(next, decisionTime)
	if err != nil {
		return err
	}
	if !adopted {
		// The approvals stand, so it is open which document the next step would have to amend.
		r.markReached("a malicious federation document was rejected")
		return errScheduleEnds
	}

	r.markReached(success)
	return nil
}

// propose makes the operators of all regions approve a document, and reports whether the honest regions that can be
// reached have adopted it. If that needs the others, they come back.
func (r *runner) propose(next *federation.Document, limit time.Duration) (bool, error) {
	bed := r.world
	bed.AddDocument(next)

	due := r.drawApprovalTimes()
	adopted := func() bool {
		if r.keepsWriting {
			r.appendTo(r.copies[0], 1)
			r.sleep(sealTime)
		}

		for _, region := range bed.Regions() {
			if at, waits := due[region]; waits && !time.Now().Before(at) && r.approveIn(region, next) {
				delete(due, region)
			}
		}
		return r.haveAdopted(next)
	}

	if r.hasOutage() && !r.pollUntil(approvalDelayMax+decisionTime, adopted) {
		if err := r.heal(scheduleStep{}); err != nil {
			return false, err
		}
	}
	if !r.pollUntil(approvalDelayMax+limit, adopted) {
		return false, nil
	}

	bed.ActivateDocument(next)
	return true, nil
}

// drawApprovalTimes returns when the operator of each region will approve a document that is proposed now.
func (r *runner) drawApprovalTimes() map[string]time.Time {
	due := map[string]time.Time{}
	for _, region := range r.world.Regions() {
		due[region] = time.Now()
		if r.delays != nil {
			due[region] = due[region].Add(time.Duration(r.delays.Int64N(int64(approvalDelayMax))))
		}
	}
	return due
}

// approveIn lets a region's operator approve the next document, and reports whether the region has recorded that.
func (r *runner) approveIn(region string, next *federation.Document) bool {
	leader := r.world.Leader(region)
	if leader == nil || leader.Running().Document().Digest() != next.Previous {
		return false
	}

	// An approval counts for the check even if its response is lost.
	dropsUpTo := r.lossToAccept(leader, next)
	if !r.isLiar(region) {
		r.checks.acceptedLoss[next.Version] = max(r.checks.acceptedLoss[next.Version], dropsUpTo)
	}

	ctx, cancel := context.WithTimeout(r.ctx, submitTimeout)
	defer cancel()
	return r.world.ApproveLoss(ctx, leader, leader.Running().Document(), next, dropsUpTo) == nil
}

// haveAdopted reports whether there are reachable voters that follow the protocol, and all of them use a document.
func (r *runner) haveAdopted(document *federation.Document) (some bool) {
	for _, n := range r.world.All() {
		up := n.Running()
		_, stays := document.Region(n.Region)
		reachable := up != nil && !r.isCut[n.Region]
		mustAdopt := n.Votes && n.IsHonest() && stays
		if !reachable || !mustAdopt {
			continue
		}

		if up.Document().Version != document.Version {
			return false
		}
		some = true
	}
	return some
}

// confirmLocks follows the runbook in the one case in which a handover needs operators. A region has missed the
// previous handover, another has left, and the liars withhold both their reports and their votes. It reports whether
// any operator has confirmed a lock.
func (r *runner) confirmLocks() (confirmed bool) {
	active := r.world.Fed.Document
	if active.LastRemoval == 0 {
		return false
	}

	for _, origin := range r.honestRegions() {
		sealed, isStalled := r.uncertifiedCheckpoint(origin)
		hasMissed := func(region string) bool { return hasMissedHandover(r.world.Voters(region)[0], origin) }
		if !isStalled || !slices.ContainsFunc(r.honestRegions(), hasMissed) {
			continue
		}

		for _, region := range r.honestRegions() {
			leader := r.world.Leader(region)
			if leader == nil || region == origin || !isPending(leader, origin) {
				continue
			}

			data := map[string]any{
				"region": region, "document": fmt.Sprintf("%x", active.Digest()), "origin": origin,
				"replaces": harness.LockOf(leader, origin).String(), "checkpoint": sealed.String(),
			}
			if r.submitAsOperator(leader, operation{action.RegionConfirm, data}) {
				r.markReached(reachedConfirmation)
				confirmed = true
			}
		}
	}
	return confirmed
}

// uncertifiedCheckpoint returns an honest origin's latest checkpoint, which extends all its certificates. ok is false
// if it has a certificate under the active document.
func (r *runner) uncertifiedCheckpoint(origin string) (sealed checkpoint.TreeHead, ok bool) {
	_ = r.world.Voters(origin)[0].Read(func(v *fsm.View) error {
		certified, _, err1 := v.LatestCertificate()
		unsigned, err2 := v.LastCheckpoint()
		if err := errors.Join(err1, err2); err != nil || unsigned == nil {
			return err
		}

		sealed = checkpoint.HeadOf(unsigned.Checkpoint())
		ok = certified == nil || certified.Document < r.world.Fed.Document.Version
		return nil
	})
	return sealed, ok
}

// hasMissedHandover reports whether the report of a voter's region is incomplete for an origin.
func hasMissedHandover(voter *world.Node, origin string) (missed bool) {
	_ = voter.Read(func(v *fsm.View) error {
		report, err := v.Documents().LockReport()
		missed = err == nil && report.Version > 0 && !report.CompleteFor(origin)
		return err
	})
	return missed
}

func isPending(voter *world.Node, origin string) (pending bool) {
	_ = voter.Read(func(v *fsm.View) error {
		taken, err := v.Attestation().HandoverDoneFor(origin)
		pending = err == nil && !taken
		return err
	})
	return pending
}

// restart crashes a node of an honest region, and starts it again a little later.
func (r *runner) restart(step scheduleStep) error {
	if !slices.Contains(r.honestRegions(), step.name) {
		return nil
	}

	nodes := r.world.Nodes(step.name)
	n := nodes[step.numbers[0]%len(nodes)]
	if n.Running() == nil {
		return nil
	}

	r.checks.recordCrash(n)
	if err := n.Crash(); err != nil {
		return err
	}
	r.sleep(downTime)

	err := n.Start(r.ctx)
	r.sleep(sealTime)
	return err
}

// takeRegionOffline stops an honest region until the next heal.
func (r *runner) takeRegionOffline(step scheduleStep) error {
	if !slices.Contains(r.honestRegions(), step.name) {
		return nil
	}
	return r.stopRegion(step.name)
}

func (r *runner) stopRegion(region string) error { return stopAll(r.world.Nodes(region)) }

// partitionRegion separates an honest region from the other honest ones until the next heal. The liars still reach it.
func (r *runner) partitionRegion(step scheduleStep) error {
	if !slices.Contains(r.honestRegions(), step.name) {
		return nil
	}

	r.isCut[step.name] = true
	r.world.Partition("cut "+step.name, func(from, to *world.Node) bool {
		crosses := (from.Region == step.name) != (to.Region == step.name)
		return crosses && !r.isLiar(from.Region) && !r.isLiar(to.Region)
	})
	return nil
}

func (r *runner) hasOutage() bool {
	isDown := func(n *world.Node) bool { return n.Running() == nil }
	return len(r.isCut) > 0 || slices.ContainsFunc(r.honestNodes(), isDown)
}

// heal ends every away and cut.
func (r *runner) heal(scheduleStep) error {
	if !r.hasOutage() {
		return nil
	}

	for region := range r.isCut {
		r.world.Partition("cut "+region, nil)
	}
	clear(r.isCut)

	err := world.StartStopped(r.honestNodes())
	r.sleep(harness.MirrorSwitchTime)
	return err
}

// passDays lets days pass. The honest regions write on each of them, and prune at its end. The parent's clock stays,
// because anchors carry the true time.
func (r *runner) passDays(step scheduleStep) error {
	bed := r.world
	r.fillTile()

	for range step.numbers[0] {
		for _, region := range r.honestRegions() {
			_, _ = r.submit(region) // a region that is away has no entry on this day
		}
		r.sleep(sealTime)

		// The auditor needs every entry and root before it is pruned.
		r.checks.checkSafety()
		if err := bed.Auditor.KeepUp(); err != nil {
			return err
		}
		r.prune(r.honestNodes())
		r.checks.checkSafety()

		bed.Days.Add(1)
		bed.Leap(24 * time.Hour)
		for _, t := range r.copies[1:] {
			for _, n := range t.Voters {
				n.Machine.ClockSkew.Add(int64(24 * time.Hour))
			}
		}
	}

	if slices.ContainsFunc(r.honestNodes(), hasPruned) {
		r.markReached("an honest region pruned")
	}
	return nil
}

// fillTile gives the first honest region enough entries to prune some. One region suffices, and keeps the run cheap.
func (r *runner) fillTile() {
	region := r.honestRegions()[0]
	if r.filled || r.world.Leader(region) == nil {
		return
	}

	r.filled = true
	r.appendTo(&world.Twin{Voters: r.world.Voters(region)}, ledger.TileWidth)
}

// submit appends an entry to the ledger of an honest region, and returns its index.
func (r *runner) submit(region string) (int64, error) {
	leader := r.world.Leader(region)
	if leader == nil {
		return 0, world.ErrNotRunning
	}

	ctx, cancel := context.WithTimeout(r.ctx, submitTimeout)
	defer cancel()
	receipt, err := r.world.Submit(ctx, leader)
	return receipt.Index, err
}

func (r *runner) wait(step scheduleStep) error {
	r.sleep(time.Duration(step.numbers[0]) * time.Second)
	return nil
}
