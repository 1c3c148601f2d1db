package invariant

import (
	"errors"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
)

// pruning checks that honest nodes take no pruned ledger for a forked or a damaged one. None of them accuses an honest
// region or stops, and none deletes what execution may still read.
type pruning struct{ Tally }

func (p *pruning) audit() error {
	p.auditAlarms()
	for _, n := range p.auditor.world.All() {
		up := n.Running()
		if up == nil || !n.IsHonest() {
			continue
		}
		if err := up.Failure(); err != nil && !errors.Is(err, node.ErrRemoved) {
			p.Violatedf("%s has stopped: %w", n.Name(), err)
		}
	}

	return p.auditor.eachRegion(func(region string) error {
		return p.auditor.world.EachLedger(region, func(n *world.Node, v *fsm.View) error {
			p.checks.Add(1)
			first, err := v.Ledger().First()
			if first > v.Horizon() {
				p.Violatedf("%s has pruned %s up to entry %d, beyond its horizon at %d",
					n.Name(), region, first, v.Horizon())
			}
			return err
		})
	})
}

func (p *pruning) auditAlarms() {
	w := p.auditor.world
	for _, alarm := range p.auditor.Raised() {
		// A refusal is reported by both sides. Only the one that refuses is known to be honest.
		// An unproven ledger accuses nobody: the region that raises the alarm may have been offline.
		accuses := alarm.Kind != attest.AlarmRefused && alarm.Kind != attest.AlarmUnproven
		if accuses && !w.IsByzantine(alarm.By) && !w.IsByzantine(alarm.About) {
			p.Violatedf("%s raised the alarm %q about the honest region %s: %s",
				alarm.By, alarm.Kind, alarm.About, alarm.Detail)
		}
	}
}

// Pruned checks the status of a node after it has pruned.
func (a *Auditor) Pruned(n *world.Node, status wire.RetentionStatus) {
	a.pruning.checks.Add(1)
	if status.WaitsFor == wire.WaitsForStore && n.IsHonest() && n.Fault() == 0 {
		a.pruning.Violatedf("%s cannot prune its healthy store: %s", n.Name(), status.Reason)
	}
}

// Synced reports whether every replica of an honest region has reached the horizon of the others. One that has not may
// be waiting for entries that are gone.
func (a *Auditor) Synced() (all bool, err error) {
	all = true
	err = a.eachRegion(func(region string) error {
		if a.world.IsByzantine(region) {
			return nil
		}

		horizon := int64(0)
		shortest := merkle.SizeMax
		err := a.world.EachLedger(region, func(_ *world.Node, v *fsm.View) error {
			size, err := v.Ledger().Size()
			shortest = min(shortest, size)
			horizon = max(horizon, v.Horizon())
			return err
		})
		all = all && shortest >= horizon
		return err
	})
	return all, err
}
