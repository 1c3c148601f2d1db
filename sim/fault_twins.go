package sim

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/sim/internal/world"
)

// copyTimeMax is how long a copy may take to elect its leaders and to seal an entry.
const copyTimeMax = time.Minute

// showTwins is the simplest schedule of [RunTwins], as a fault among others: the liars start two copies of their
// voters, each appends another entry, and all honest regions see first one and then the other.
func showTwins(f *Fault, bed *testbed, liars []*byzantineRegion) error {
	original := &world.Twin{Net: bed.Net}
	proxy := world.NewProxy(bed.World, original)
	for _, liar := range liars {
		original.Voters = append(original.Voters, bed.Voters(liar.Region)...)
		liar.Proxy.Store(proxy)
	}

	var copies []*world.Twin
	endLies := f.end
	f.end = func() error {
		err := endLies()
		for _, liar := range liars {
			liar.Proxy.Store(nil)
		}
		for _, t := range copies {
			_ = t.Stop() // it may have failed
		}
		return err
	}

	// Only the world's goroutine may sign, so the proofs are made first.
	proofs := map[*world.Node][]byte{}
	for _, agent := range []string{"first-twin", "second-twin"} {
		copied, err := bed.cloneTwin(original)
		if err != nil {
			return err
		}

		copies = append(copies, copied)
		if err := bed.StartTwin(copied); err != nil {
			return err
		}
		for _, n := range copied.Voters {
			proofs[n] = bed.register(n.Region, bed.newAgent(agent)).Canonical()
		}
	}

	// The workload goes on during the lie. The end of the fault waits for it.
	honest := slices.DeleteFunc(bed.Regions(), bed.IsByzantine)
	liars[0].tellInBackground(func() {
		for _, t := range copies {
			if err := sealIn(t, proofs, len(liars)); err != nil {
				bed.Auditor.Note("a copy failed to create a checkpoint: %v", err)
				return
			}

			for _, region := range honest {
				proxy.Connect(region, t, t)
			}
			liars[0].Lies.Add(1)
			_ = periodic.Sleep(context.Background(), switchTime)
		}
	})
	return nil
}

// sealIn waits for the leaders of a twin's regions, submits a proof to each, and waits until it is sealed.
func sealIn(t *world.Twin, proofs map[*world.Node][]byte, regions int) error {
	ctx, cancel := context.WithTimeout(context.Background(), copyTimeMax)
	defer cancel()

	for len(t.Leaders()) < regions {
		if err := periodic.Sleep(ctx, twinPoll); err != nil {
			return err
		}
	}

	for _, leader := range t.Leaders() {
		decided, err := leader.Submit(ctx, proofs[leader])
		if err := world.Refusal(decided, err); err != nil {
			return err
		}

		for sealed := false; !sealed; {
			err := leader.Read(func(v *fsm.View) error {
				last, _ := v.LastSeal() // there may be none yet
				sealed = last != nil && last.Size > decided.Receipt.Index
				return nil
			})
			if err := errors.Join(err, periodic.Sleep(ctx, twinPoll)); err != nil {
				return err
			}
		}
	}
	return nil
}

// cloneTwin is [world.World.CloneTwin], and lets the auditor know the ledgers from which the copy may fork.
func (w *testbed) cloneTwin(from *world.Twin) (*world.Twin, error) {
	copied, err := w.CloneTwin(from)
	w.Auditor.RecordRoots(from.Voters)
	return copied, err
}
