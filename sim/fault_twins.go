package sim

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
)

// copyTimeMax is how long a copy may take to elect its leaders and to seal an entry.
const copyTimeMax = time.Minute

// showTwins is the simplest schedule of [RunTwins], as a fault among others: the liars start two copies of their
// voters, each appends another entry, and all honest regions see first one and then the other.
func showTwins(f *Fault, bed *testbed, liars []*ByzantineRegion) error {
	original := &twin{net: bed.net}
	proxy := newTwinProxy(bed.World, original)
	for _, liar := range liars {
		original.voters = append(original.voters, bed.Voters(liar.Region)...)
		liar.proxy.Store(proxy)
	}

	var copies []*twin
	endLies := f.end
	f.end = func() error {
		err := endLies()
		for _, liar := range liars {
			liar.proxy.Store(nil)
		}
		for _, t := range copies {
			_ = t.stop() // it may have failed
		}
		return err
	}

	// Only the world's goroutine may sign, so the proofs are made first.
	proofs := map[*Node][]byte{}
	for _, agent := range []string{"first-twin", "second-twin"} {
		copied, err := bed.cloneTwin(original)
		if err != nil {
			return err
		}

		copies = append(copies, copied)
		if err := bed.startTwin(copied); err != nil {
			return err
		}
		for _, n := range copied.voters {
			proofs[n] = bed.register(n.Region, bed.newAgent(agent)).Canonical()
		}
	}

	// The workload goes on during the lie. The end of the fault waits for it.
	honest := slices.DeleteFunc(bed.Regions(), bed.isByzantine)
	liars[0].telling.Go(func() {
		for _, t := range copies {
			if err := sealIn(t, proofs, len(liars)); err != nil {
				bed.Auditor.Note("a copy has sealed nothing: %v", err)
				return
			}

			for _, region := range honest {
				proxy.connect(region, t, t)
			}
			liars[0].lies.Add(1)
			_ = periodic.Sleep(context.Background(), switchTime)
		}
	})
	return nil
}

// sealIn waits for the leaders of a twin's regions, submits a proof to each, and waits until it is sealed.
func sealIn(t *twin, proofs map[*Node][]byte, regions int) error {
	ctx, cancel := context.WithTimeout(context.Background(), copyTimeMax)
	defer cancel()

	for len(t.leaders()) < regions {
		if err := periodic.Sleep(ctx, twinPoll); err != nil {
			return err
		}
	}

	for _, leader := range t.leaders() {
		decided, err := leader.submit(ctx, proofs[leader])
		if err := refusal(decided, err); err != nil {
			return err
		}

		for sealed := false; !sealed; {
			err := leader.read(func(v *fsm.View) error {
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

// cloneTwin is [World.clone], and lets the auditor know the ledgers from which the copy may fork.
func (w *testbed) cloneTwin(from *twin) (*twin, error) {
	copied, err := w.clone(from)
	w.Auditor.recordRoots(from.voters)
	return copied, err
}
