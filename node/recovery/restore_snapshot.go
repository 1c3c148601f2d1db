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
	"github.com/bizra/bizra/storage/backup"
)

// importer begins the store of a restore with a snapshot of the backup.
type importer struct {
	Backup
	dir     string // of the store
	region  string
	trusted []*federation.Document // the last one is the data directory's
}

// importIfNeeded imports the snapshot from which the restore executes entries, if it needs one.
func (im *importer) importIfNeeded(ctx context.Context) error {
	if _, err := im.Dir.Start(); errors.Is(err, backup.ErrDamaged) {
		im.Damaged(err)
	}

	if im.trusted[len(im.trusted)-1] != nil && im.FromSnapshot {
		if err := im.importLatest(ctx); err != nil {
			return err
		}
	}

	fromBase := func(st store.Store) error { return importBase(ctx, im.Dir, im.Source, st, im.Progress) }
	if err := withStore(osEnv{}, im.dir, fromBase); !errors.Is(err, errHalfImported) {
		return err
	}

	if err := os.RemoveAll(im.dir); err != nil {
		return err
	}
	return withStore(osEnv{}, im.dir, fromBase)
}

// importLatest imports the latest snapshot that is valid, if there is one.
func (im *importer) importLatest(ctx context.Context) error {
	list, err := im.Dir.Snapshots().List()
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

		if err := os.RemoveAll(im.dir); err != nil {
			return err
		}
	}
	return nil
}

func (im *importer) importOne(ctx context.Context, info *snapshot.Info) error {
	// A forged state can claim that any document was once active. So signatures must lead from each trusted one.
	for _, doc := range im.trusted {
		if err := im.Dir.Snapshots().Verify(ctx, info.Size, certificate.NewClient(doc)); err != nil {
			return err
		}
	}

	cfg := fsm.Config{Region: im.region, Own: im.trusted[len(im.trusted)-1]}
	source, err := openTiles(ctx, im.Dir, im.Source, info)
	if err != nil {
		return err
	}
	progress := func(_ string, done, total int64) { im.Progress(done, total) }

	err = withStore(osEnv{}, im.dir, func(st store.Store) error {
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
	return withStore(osEnv{}, im.dir, func(st store.Store) error {
		return im.Dir.Snapshots().Import(ctx, info.Size, st, cfg, source, progress)
	})
}

// importBase begins an empty store with the base snapshot of a backup that lacks the first entries. It continues an
// interrupted import, and leaves any other store as it is. source is from, or what can be salvaged of it.
//
// The snapshot's keys may be retired, so it proves nothing by itself. The audit that follows compares the result of all
// later entries with the latest certificate.
func importBase(
	ctx context.Context, from backup.Dir, source audit.Source, st store.Store, onProgress func(done, total int64),
) error {
	start, err := from.FindStart(ctx)
	if err != nil || start.First == 0 {
		return err
	}

	err = st.Scan(nil, nil, func(_, _ []byte) error { return errNotEmpty })
	isEmpty := err == nil
	if !isEmpty && !errors.Is(err, errNotEmpty) {
		return err
	}

	info, doc, err := from.Base(ctx)
	if err != nil {
		if !isEmpty {
			return nil // a later state needs no base
		}
		return err
	}
	tiles, err := openTiles(ctx, from, source, info)
	if err != nil {
		return err
	}

	cfg := fsm.Config{Region: info.Region(), Own: doc}
	progress := func(_ string, done, total int64) {
		if onProgress != nil {
			onProgress(done, total)
		}
	}

	if isEmpty {
		err = from.BaseSnapshots().Import(ctx, info.Size, st, cfg, tiles, progress)
	} else {
		err = resumeBase(ctx, st, cfg, tiles, progress)
	}
	if errors.Is(err, snapshot.ErrInvalid) {
		return &audit.InvalidError{Cause: err}
	}
	return err
}

var (
	errNotEmpty     = errors.New("the store is not empty")
	errHalfImported = errors.New("a previous run was interrupted while importing a snapshot: use an empty directory")
)

// resumeBase finishes the import in a store, if there is one.
func resumeBase(ctx context.Context, st store.Store, cfg fsm.Config, tiles *tileSource, progress fsm.Progress) error {
	begun, err := fsm.ResumeImport(st, cfg)
	if err == nil {
		return snapshot.Feed(ctx, begun, tiles, progress)
	}
	if !errors.Is(err, fsm.ErrNoImport) {
		return err
	}

	size, err := ledger.View{Reader: st}.Size()
	if err == nil && size == 0 {
		return errHalfImported
	}
	return err
}

// tileSource implements [fsm.BatchSource] with the tiles of a backup.
type tileSource struct {
	*audit.Tiles
	size, firstHash int64
}

// openTiles returns the ledger of a backup, or [snapshot.ErrInvalid] if a snapshot is of another one.
func openTiles(ctx context.Context, from backup.Dir, source audit.Source, info *snapshot.Info) (*tileSource, error) {
	start, err := from.FindStart(ctx)
	if err != nil {
		return nil, err
	}
	note, err := source.Checkpoint(ctx)
	if err != nil {
		return nil, err
	}

	// The audit that follows the import verifies this certificate.
	latest, err := checkpoint.ParseUnverified(note)
	if err != nil {
		return nil, fmt.Errorf("%w: backup checkpoint: %w", audit.ErrInvalid, err)
	}

	tiles := audit.NewTiles(ctx, source, "", tlog.Tree{N: latest.Size, Hash: latest.Root})
	root, err := tlog.TreeHash(min(info.Size, latest.Size), tiles)
	if err == nil && root != info.Root {
		err = fmt.Errorf("%w: the backup does not contain the snapshot's entries", snapshot.ErrInvalid)
	}
	return &tileSource{Tiles: tiles, size: latest.Size, firstHash: start.FirstHash}, err
}

func (s *tileSource) Size() (int64, error)      { return s.size, nil }
func (s *tileSource) FirstHash() (int64, error) { return s.firstHash, nil }

// Entries returns at most the rest of one tile.
func (s *tileSource) Entries(from, to int64, _ int) ([][]byte, error) {
	_, entries, err := s.Tiles.Entries(from / ledger.TileWidth)
	if err != nil {
		return nil, err
	}

	entries = entries[from%ledger.TileWidth:]
	return entries[:min(int64(len(entries)), to-from)], nil
}
