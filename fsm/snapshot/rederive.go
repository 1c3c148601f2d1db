package snapshot

import (
	"context"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/federation"
)

// Rederive replays the ledger in st into the empty store scratch and compares the results; see [fsm.Rederive]. If the
// ledger is pruned, the replay starts from the directory's oldest compatible snapshot.
func (d *Dir) Rederive(
	ctx context.Context, st, scratch store.Store, cfg fsm.Config, progress fsm.Progress,
) (fsm.Rederived, error) {
	first, err := ledger.View{Reader: st}.First()
	if err == nil && first > 0 {
		err = d.importOldest(ctx, st, scratch, cfg, progress)
	}
	if err != nil {
		return fsm.Rederived{}, err
	}
	return fsm.Rederive(ctx, st, scratch, cfg, progress)
}

// importOldest imports the oldest snapshot that belongs to the ledger in st into scratch, with the entries from st, as
// the starting point of a replay. It does nothing if there is no such snapshot.
func (d *Dir) importOldest(
	ctx context.Context, st, scratch store.Store, cfg fsm.Config, progress fsm.Progress,
) error {
	log := ledger.View{Reader: st}
	list, err := d.Compatible(log)
	if err != nil || len(list) == 0 {
		return err
	}
	oldest := list[0]

	// Verify the snapshot against the federation document that was active at its size. That document comes from the
	// ledger, and opening the machine checks the ledger's documents against the node's own.
	machine, err := fsm.Open(st, cfg)
	if err != nil {
		return err
	}
	cfg.Own, err = fsm.Query(machine, func(v *fsm.View) (*federation.Document, error) {
		return v.Documents().At(oldest.Size)
	})
	if err := errors.Join(err, machine.Close()); err != nil {
		return err
	}

	return d.Import(ctx, oldest.Size, scratch, cfg, log, progress)
}

// Import fills an empty store from the directory's snapshot at the given ledger size, with the entries from source.
func (d *Dir) Import(
	ctx context.Context, size int64, st store.Store, cfg fsm.Config, source fsm.BatchSource, progress fsm.Progress,
) error {
	file, err := d.Open(size)
	if err != nil {
		return err
	}

	imp, err := Import(ctx, st, cfg, file)
	if err == nil {
		err = Feed(ctx, imp, source, progress)
	}
	if err := errors.Join(err, file.Close()); err != nil {
		return fmt.Errorf("import %s: %w", file.Name(), err)
	}
	return nil
}
