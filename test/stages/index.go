package main

import (
	"cmp"
	"context"
	"sync"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/storage/callindex"
)

// pausedIndex is a call index that reads the ledger only in catchUp, so that no other stage is charged for its work.
type pausedIndex struct{ *callindex.Index }

// catchUp adds the ledger's new entries.
func (x pausedIndex) catchUp(ctx context.Context, machine *fsm.Machine) error {
	var following sync.WaitGroup
	defer following.Wait()

	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	following.Go(func() { x.Follow(ctx, idleLedger{machine}, stop) })

	for {
		changed := x.Changed()
		indexed, err := x.Await(ctx, machine.Size())
		if err != nil || indexed == machine.Size() {
			return cmp.Or(context.Cause(ctx), err)
		}

		// Await does not wait for an index that is far behind.
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// idleLedger is a ledger that does not grow while the index reads it.
type idleLedger struct{ *fsm.Machine }

func (idleLedger) Changed() <-chan struct{} { return nil }
