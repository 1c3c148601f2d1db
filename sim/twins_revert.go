package sim

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/sim/internal/world"
)

// This file has the steps in which honest voters start from old copies of their disks, and in which the liars claim so.
// In the end the operators put the right disks back, because a stopped region would count as one more fault.

// revert starts all voters of an honest region from copies that lack a certified entry.
func (r *twinsRun) revert(step twinStep) error {
	if !slices.Contains(r.honest(), step.name) {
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
			r.within(electionTime, func() bool { return r.world.Leader(step.name) != nil })
			if index, err := r.submit(step.name); err == nil {
				r.checks.violated(InvariantOldDisks, "%s has committed entry %d a second time", step.name, index)
				return errScheduleEnds
			}

			// The proof may have failed for another reason.
			if !r.within(electionTime, func() bool { return slices.ContainsFunc(voters, reportsLoss) }) {
				r.checks.violated(InvariantOldDisks, "no voter in %s reports lost entries", step.name)
				return errScheduleEnds
			}

			r.sleep(sealTime)
			if err := stopAll(voters); err != nil {
				return err
			}
		}

		r.reach("a reverted region stopped")
		return nil
	})
}

func reportsLoss(n *world.Node) bool {
	status, _ := n.Running().Status() // it has the reason even after an error
	return status.ReasonCode == "entries-lost"
}

// stale starts one voter of an honest region from a copy that lacks an entry which it has acknowledged.
func (r *twinsRun) stale(step twinStep) error {
	if !slices.Contains(r.honest(), step.name) || r.setup.voters == 1 {
		return r.revert(step)
	}

	voters := r.world.Voters(step.name)
	follower := voters[slices.IndexFunc(voters, func(n *world.Node) bool { return n != r.world.Leader(step.name) })]
	return r.withOldDisks([]*world.Node{follower}, func() error {
		if err := follower.Start(r.ctx); err != nil {
			return err
		}
		r.within(electionTime, func() bool { return follower.Running().Failure() != nil })
		if err := follower.Stop(); err != nil {
			return err
		}

		// No peer can tell it again.
		r.isolate(follower)
		if err := follower.Start(r.ctx); err != nil {
			return err
		}
		r.within(electionTime, func() bool { return follower.Running().Failure() != nil })
		if err := follower.Running().Failure(); !errors.Is(err, datadir.ErrRejected) {
			r.checks.violated(InvariantOldDisks, "%s restarted from a stale disk: %v", follower.Name(), err)
			return errScheduleEnds
		}

		r.reach("a stale voter stayed down")
		return nil
	})
}

// withOldDisks copies the disks of some voters of one region, and lets the region certify another entry. It calls try
// while these voters are stopped and have the copies, and then starts them with their latest disks.
func (r *twinsRun) withOldDisks(voters []*world.Node, try func() error) error {
	if err := r.heal(twinStep{}); err != nil {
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
	r.sleep(switchTime)
	return errors.Join(tried, err)
}

// certifyEntry reports whether a region has committed and certified a new entry.
func (r *twinsRun) certifyEntry(region string) bool {
	r.sleep(switchTime)
	index, err := r.submit(region)
	if err != nil {
		return false
	}

	certified := r.within(decisionTime, func() bool { return r.world.Auditor.Certified(region) > index })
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
func (r *twinsRun) isolate(nodes ...*world.Node) {
	if len(nodes) == 0 {
		r.world.Partition("isolate", nil)
		return
	}

	r.world.Partition("isolate", func(from, to *world.Node) bool {
		return slices.Contains(nodes, from) != slices.Contains(nodes, to)
	})
}

// taunt makes the first liar tell an honest region that it has lost entries: in exchanges, and when a voter asks after
// a restart. The region must go on, which the check of liveness sees.
func (r *twinsRun) taunt(step twinStep) error {
	liar := &byzantineRegion{Region: r.setup.liars[0], world: r.world}
	speaker := liar.speaker()
	if !slices.Contains(r.honest(), step.name) || r.world.Leader(step.name) == nil || speaker == nil {
		return nil
	}

	claims, err := r.falseCertificates(step.name)
	if err != nil {
		return err
	}

	var messages [][]byte
	for _, note := range claims {
		messages = append(messages, liar.message(attest.KindCertificate, note))
	}
	_, _ = liar.Tell(r.ctx, step.name, messages...) // the proxy may hide the liar from this region

	access := p2p.NewAccess(p2p.AccessConfig{Region: liar.Region})
	if err := access.SetDocument(r.world.Fed.Document); err != nil {
		return err
	}

	// The messages of package attester are maps with numbers as keys.
	respond := func(_ context.Context, from peer.ID, _ *map[int]any) (*map[int][][]byte, error) {
		if asker := r.world.Node(from); asker != nil && asker.Region == step.name {
			r.reach("a Byzantine region claimed a certificate")
		}
		return &map[int][][]byte{1: claims}, nil
	}
	server := p2p.Serve(speaker, access, p2p.ProtocolCertificates, p2p.Limits{}, respond)

	err = r.restart(twinStep{name: step.name, numbers: []int{0}})
	r.sleep(time.Minute) // for the liar to be dialed again
	return errors.Join(err, server.Close())
}

// falseCertificates returns a certificate beyond a region's ledger that lacks only the honest cosignatures, as from a
// removed voter's log key. It also returns some true ones, which are old.
func (r *twinsRun) falseCertificates(region string) ([][]byte, error) {
	var invented *checkpoint.Checkpoint
	err := r.world.Leader(region).Read(func(v *fsm.View) error {
		seal, err := v.LastSeal()
		if seal != nil {
			invented = seal.Checkpoint()
		}
		return err
	})
	if err != nil || invented == nil {
		return nil, err
	}

	invented.Size += 1000
	forged, err := checkpoint.Sign(invented, r.world.Fed.LogKeys[region])
	if err != nil {
		return nil, err
	}
	for _, liar := range r.setup.liars {
		line, err := certificate.Cosign(invented.Body(), liar, r.world.Fed.Cosign[liar], time.Now().Unix())
		if err != nil {
			return nil, err
		}
		forged = append(forged, line...)
	}

	claims := [][]byte{forged}
	for _, old := range r.world.Auditor.Certificates(100) {
		point, err := checkpoint.ParseUnverified(old.Note)
		if err == nil && point.Region() == region && len(claims) < 4 {
			claims = append(claims, old.Note)
		}
	}
	return claims, nil
}
