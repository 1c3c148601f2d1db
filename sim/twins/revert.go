package twins

import (
	"errors"
	"slices"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sim/internal/harness"
	"github.com/bizra/bizra/sim/internal/world"
)

// This file has the steps in which honest voters start from old copies of their disks.
// In the end the operators put the right disks back, because a stopped region would count as one more fault.

// revertRegion starts all voters of an honest region from copies that lack a certified entry.
func (r *runner) revertRegion(step scheduleStep) error {
	if !slices.Contains(r.honestRegions(), step.name) {
		return nil
	}

	voters := r.world.Voters(step.name)
	return r.withOldDisks(voters, func() error {
		// The second start has only the first one's word.
		for _, isolated := range [][]*world.Node{nil, voters} {
			r.isolate(isolated...)
			if err := world.StartStopped(voters); err != nil {
				return err
			}

			// A proof is ready as soon as there is a leader, which is before the peers have responded.
			r.pollUntil(electionTime, func() bool { return r.world.Leader(step.name) != nil })
			if index, err := r.submit(step.name); err == nil {
				r.checks.reportViolation(InvariantOldDisks, "%s has committed entry %d a second time", step.name, index)
				return errScheduleEnds
			}

			// The proof may have failed for another reason.
			if !r.pollUntil(electionTime, func() bool { return slices.ContainsFunc(voters, reportsLoss) }) {
				r.checks.reportViolation(InvariantOldDisks, "no voter in %s reports lost entries", step.name)
				return errScheduleEnds
			}

			r.sleep(sealTime)
			if err := stopAll(voters); err != nil {
				return err
			}
		}

		r.markReached("a reverted region stopped")
		return nil
	})
}

func reportsLoss(n *world.Node) bool {
	status, _ := n.Running().Status() // it has the reason even after an error
	return status.ReasonCode == "entries-lost"
}

// revertVoter starts one voter of an honest region from a copy that lacks an entry which it has acknowledged.
func (r *runner) revertVoter(step scheduleStep) error {
	if !slices.Contains(r.honestRegions(), step.name) || r.setup.voters == 1 {
		return r.revertRegion(step)
	}

	voters := r.world.Voters(step.name)
	follower := voters[slices.IndexFunc(voters, func(n *world.Node) bool { return n != r.world.Leader(step.name) })]
	return r.withOldDisks([]*world.Node{follower}, func() error {
		if err := follower.Start(r.ctx); err != nil {
			return err
		}
		r.pollUntil(electionTime, func() bool { return follower.Running().Failure() != nil })
		if err := follower.Stop(); err != nil {
			return err
		}

		// No peer can tell it again.
		r.isolate(follower)
		if err := follower.Start(r.ctx); err != nil {
			return err
		}
		r.pollUntil(electionTime, func() bool { return follower.Running().Failure() != nil })
		if err := follower.Running().Failure(); !errors.Is(err, datadir.ErrRejected) {
			r.checks.reportViolation(InvariantOldDisks, "%s restarted from a stale disk: %v", follower.Name(), err)
			return errScheduleEnds
		}

		r.markReached("a stale voter stayed down")
		return nil
	})
}

// withOldDisks copies the disks of some voters of one region, and lets the region certify another entry. It calls try
// while these voters are stopped and have the copies, and then starts them with their latest disks.
func (r *runner) withOldDisks(voters []*world.Node, try func() error) error {
	if err := r.heal(scheduleStep{}); err != nil {
		return err
	}

	old, err := swapDisks(voters, nil)
	if err := errors.Join(err, world.StartStopped(voters)); err != nil {
		return err
	}
	if certified := r.certifyEntry(voters[0].Region); !certified {
		return nil // the check of liveness reports that
	}

	latest, err := swapDisks(voters, old)
	if err != nil {
		return err
	}

	tried := try()
	r.isolate()
	if _, err := swapDisks(voters, latest); err != nil {
		return err
	}

	err = world.StartStopped(voters)
	r.sleep(harness.MirrorSwitchTime)
	return errors.Join(tried, err)
}

// certifyEntry reports whether a region has committed and certified a new entry.
func (r *runner) certifyEntry(region string) bool {
	r.sleep(harness.MirrorSwitchTime)
	index, err := r.submit(region)
	if err != nil {
		return false
	}

	certified := r.pollUntil(decisionTime, func() bool { return r.world.Auditor.Certified(region) > index })
	r.sleep(sealTime) // for the certificate to reach every node
	return certified
}

// swapDisks stops nodes and returns copies of their disks. It gives them the next disks, unless that is nil.
func swapDisks(nodes []*world.Node, next []*world.Backup) (previous []*world.Backup, err error) {
	if err := stopAll(nodes); err != nil {
		return nil, err
	}

	for i, n := range nodes {
		backup, err := n.BackUp()
		if err == nil && next != nil {
			err = n.Restore(next[i])
		}
		if err != nil {
			return nil, err
		}
		previous = append(previous, backup)
	}
	return previous, nil
}

func stopAll(nodes []*world.Node) (err error) {
	for _, n := range nodes {
		err = errors.Join(err, n.Stop())
	}
	return err
}

// isolate separates some nodes from all others. Without nodes, it ends that.
func (r *runner) isolate(nodes ...*world.Node) {
	if len(nodes) == 0 {
		r.world.Partition("isolate", nil)
		return
	}

	r.world.Partition("isolate", func(from, to *world.Node) bool {
		return slices.Contains(nodes, from) != slices.Contains(nodes, to)
	})
}
