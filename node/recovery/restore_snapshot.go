package recovery

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
)

// importer begins the store of a restore with a snapshot of the backup.
type importer struct {
	Backup
	dir     string // of the store
	region  string
	trusted []*federation.Document // the last one is the home's
}

// importNewest imports the newest snapshot that is valid. If there is none, the restore executes every entry.
func (im *importer) importNewest(ctx context.Context) error {
	list, err := im.Snapshots.List()
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}

	for _, info := range slices.Backward(list) {
		// Such a snapshot saves no entry, and execution checks more.
		if info.First() == 0 {
			break
		}

		err := im.importOne(ctx, &info)
		if !errors.Is(err, snapshot.ErrInvalid) {
			return err
		}

		im.Damaged(fmt.Errorf("the snapshot of %d entries is left out: %w", info.Size, err))
		if err := os.RemoveAll(im.dir); err != nil {
			return err
		}
	}
	return nil
}

func (im *importer) importOne(ctx context.Context, info *snapshot.Info) error {
	// A forged state can claim that any document was once in force. So signatures must lead from each trusted one.
	for _, doc := range im.trusted {
		if err := im.Snapshots.Verify(ctx, info.Size, certificate.NewClient(doc)); err != nil {
			return err
		}
	}

	cfg := fsm.Config{Region: im.region, Own: im.trusted[len(im.trusted)-1]}
	source, err := openTiles(ctx, im.Source, info)
	if err != nil {
		return err
	}
	progress := func(_ string, done, total int64) { im.Progress(done, total) }

	err = withStore(im.dir, func(st store.Store) error {
		begun, err := fsm.ResumeImport(st, cfg)
		if err != nil {
			return err
		}
		if *begun.Checkpoint() != info.Checkpoint {
			return fsm.ErrNoImport
		}
		return snapshot.Feed(ctx, begun, source, progress)
	})
	if !errors.Is(err, fsm.ErrNoImport) {
		return err
	}

	if err := os.RemoveAll(im.dir); err != nil {
		return err
	}
	return withStore(im.dir, func(st store.Store) error {
		return im.Snapshots.Import(ctx, info.Size, st, cfg, source, progress)
	})
}

// tileSource implements [fsm.BatchSource] with the tiles of a backup.
type tileSource struct {
	*audit.Tiles
	size int64
}

// openTiles returns the ledger of a backup, or [snapshot.ErrInvalid] if a snapshot is of another one.
func openTiles(ctx context.Context, backup audit.Source, info *snapshot.Info) (*tileSource, error) {
	note, err := backup.Checkpoint(ctx)
	if err != nil {
		return nil, err
	}

	// The audit that follows the import verifies this certificate.
	newest, err := checkpoint.ParseUnverified(note)
	if err != nil {
		return nil, fmt.Errorf("%w: the backup's checkpoint: %w", audit.ErrInvalid, err)
	}

	tiles := audit.NewTiles(ctx, backup, "", tlog.Tree{N: newest.Size, Hash: newest.Root})
	root, err := tlog.TreeHash(min(info.Size, newest.Size), tiles)
	if err == nil && root != info.Root {
		err = fmt.Errorf("%w: the backup does not have its entries", snapshot.ErrInvalid)
	}
	return &tileSource{tiles, newest.Size}, err
}

func (s *tileSource) Size() (int64, error)    { return s.size, nil }
func (*tileSource) FirstHash() (int64, error) { return 0, nil }

// Entries returns at most the rest of one tile.
func (s *tileSource) Entries(from, to int64, _ int) ([][]byte, error) {
	_, entries, err := s.Tiles.Entries(from / ledger.TileWidth)
	if err != nil {
		return nil, err
	}

	entries = entries[from%ledger.TileWidth:]
	return entries[:min(int64(len(entries)), to-from)], nil
}
