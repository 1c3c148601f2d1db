package sim

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/sim/internal/harness"
	"github.com/bizra/bizra/sim/internal/world"
)

const (
	// copyTimeMax is how long a copy may take to elect its leaders and to seal an entry.
	copyTimeMax      = time.Minute
	copyPollInterval = 250 * time.Millisecond
)

// showTwins is the simplest schedule of package twins, as a fault among others: the liars start two copies of their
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
		copied, err := bed.CloneTwin(original)
		if err != nil {
			return err
		}

		copies = append(copies, copied)
		if err := bed.StartTwin(copied); err != nil {
			return err
		}
		for _, n := range copied.Voters {
			proofs[n] = bed.SignRegistration(n.Region, bed.NewAgent(agent)).Canonical()
		}
	}

	// The workload goes on during the lie. The end of the fault waits for it.
	honest := slices.DeleteFunc(bed.Regions(), bed.IsByzantine)
	liars[0].sendInBackground(func() {
		for _, t := range copies {
			if err := sealIn(t, proofs, len(liars)); err != nil {
				bed.Auditor.Note("a copy failed to create a checkpoint: %v", err)
				return
			}

			for _, region := range honest {
				proxy.Connect(region, t, t)
			}
			liars[0].Lies.Add(1)
			_ = periodic.Sleep(context.Background(), harness.MirrorSwitchTime)
		}
	})
	return nil
}

// sealIn waits for the leaders of a twin's regions, submits a proof to each, and waits until it is sealed.
func sealIn(t *world.Twin, proofs map[*world.Node][]byte, regions int) error {
	ctx, cancel := context.WithTimeout(context.Background(), copyTimeMax)
	defer cancel()

	for len(t.Leaders()) < regions {
		if err := periodic.Sleep(ctx, copyPollInterval); err != nil {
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
				last, _ := v.LastCheckpoint() // there may be none yet
				sealed = last != nil && last.Size > decided.Receipt.Index
				return nil
			})
			if err := errors.Join(err, periodic.Sleep(ctx, copyPollInterval)); err != nil {
				return err
			}
		}
	}
	return nil
}
