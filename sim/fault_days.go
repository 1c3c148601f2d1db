package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/sim/internal/world"
)

const (
	// dayTime is the virtual time between two leaps of a day. It is enough for a checkpoint and its certificate.
	dayTime = 2 * time.Second
	// pruneTime is how long days must pass until the entries of the first one are pruned, with one day to spare.
	pruneTime = 6*dayTime + time.Second

	fillProofs  = 64                     // in one request
	fillTimeout = 200 * time.Millisecond // short, because the workload waits meanwhile
)

func dayFaults() map[string]kind {
	return map[string]kind{
		"prune": {what: "ledger pruning as days pass", begin: passDays},
		"state-sync": {
			what:   "a read replica outage that outlasts the retention of entries",
			target: ReadReplicas,
			outage: true,
			begin:  passDays,
		},
		"region-away": {
			what:   "a regional outage that outlasts the retention of entries",
			target: All,
			outage: true,
			begin:  passDays,
		},
	}
}

// passesDays reports whether the fault is one of the [dayFaults].
func (f *Fault) passesDays() bool { return dayFaults()[f.Name()].begin != nil }

// prunes reports whether days pass in the run.
func (p Plan) prunes() bool {
	return slices.ContainsFunc(p.Faults, func(f Planned) bool { return f.Fault.passesDays() })
}

// agingLedger is a ledger that a fault wants to see pruned. Only whole tiles are, which the workload alone would rarely
// fill.
type agingLedger struct {
	region  string
	tileEnd int64 // the first one beyond the entries that the ledger had when the fault began; 0 until that is known
	size    int64 // of the ledger, according to the last receipt
	day     int64 // on which that receipt came
}

// passDays takes the victims down, if there are any. Days pass until the fault ends: see [testbed.advanceDays].
func passDays(fault *Fault, w *testbed) error {
	if fault.cfg.Target == "" {
		fault.chooseRegions(w)
	}

	// A region that is down as a whole appends nothing. What it misses is the ledger of another one.
	regions := fault.regions
	if fault.cfg.Target == All {
		regions = slices.DeleteFunc(w.Regions(), func(region string) bool {
			return slices.Contains(fault.regions, region) || w.IsByzantine(region)
		})
		regions = regions[:min(1, len(regions))]
	}

	if len(w.aging) == 0 {
		w.nextDay = time.Now().Add(dayTime)
	}
	var own []*agingLedger
	for _, region := range regions {
		own = append(own, &agingLedger{region: region})
	}
	w.aging = append(w.aging, own...)

	fault.end = func() error {
		w.aging = slices.DeleteFunc(w.aging, func(a *agingLedger) bool { return slices.Contains(own, a) })
		return fault.countPruned(w, own)
	}

	for _, n := range fault.victims {
		if err := n.Crash(); err != nil {
			return err
		}
	}
	return nil
}

// countPruned counts as the fault's effects the replicas that have pruned all that there was when it began.
func (f *Fault) countPruned(w *testbed, ledgers []*agingLedger) error {
	for _, a := range ledgers {
		if err := w.EachLedger(a.region, func(_ *world.Node, v *fsm.View) error {
			first, err := v.Ledger().First()
			if a.tileEnd > 0 && first >= a.tileEnd {
				f.effects.Add(1)
			}
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// advanceDays is called often during a run. It takes only the steps that are due, so that other faults can come
// between them. At the end of a day, all nodes prune.
func (w *testbed) advanceDays(ctx context.Context) error {
	if !w.Config.Prunes {
		return nil
	}

	for _, a := range w.aging {
		if a.tileEnd == 0 || a.size < a.tileEnd || a.day < w.Days.Load() {
			a.fillTile(ctx, w)
		}
	}

	// The auditor needs every entry, so it must not wait for the end of the run.
	if err := w.Auditor.KeepUp(); err != nil {
		return err
	}
	if len(w.aging) == 0 || time.Now().Before(w.nextDay) {
		return nil
	}

	w.Auditor.RecordRoots(w.All())
	for _, n := range w.All() {
		if up := n.Running(); up != nil {
			w.Auditor.Pruned(n, up.Prune(ctx))
		}
	}

	w.Auditor.Note("day %d begins", w.Days.Add(1))
	w.Leap(24 * time.Hour)
	w.nextDay = time.Now().Add(dayTime)
	return nil
}

// fillTile appends a proof, which makes the day count, and more while the tile is not full. Other faults may prevent
// that.
func (a *agingLedger) fillTile(ctx context.Context, w *testbed) {
	leader := w.Leader(a.region)
	if leader == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, fillTimeout)
	defer cancel()
	receipt, err := w.Submit(ctx, leader)
	if err != nil {
		return
	}

	a.size = receipt.Index + 1
	a.day = w.Days.Load()
	if a.tileEnd == 0 {
		a.tileEnd = (a.size/ledger.TileWidth + 1) * ledger.TileWidth
	}

	var proofs [][]byte
	for range min(a.tileEnd-a.size, fillProofs) {
		w.Sessions++
		proofs = append(proofs, w.SignSessionOpen(a.region, fmt.Sprintf("s%d", w.Sessions)))
	}
	if len(proofs) > 0 {
		_, _ = leader.Running().Submit(ctx, proofs) // the next receipt tells how far the ledger is
	}
}

// mayExpire reports whether a session that was opened on a day must no longer be used. It leaves a day for requests
// that are under way.
func (w *testbed) mayExpire(openedOn int64) bool { return w.Days.Load()-openedOn >= world.KeptDays }
