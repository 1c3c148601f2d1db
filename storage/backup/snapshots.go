package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"slices"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
)

// Snapshots returns the directory with the latest snapshots, from which a restore starts if older entries are damaged.
func (d Dir) Snapshots() *snapshot.Dir { return snapshot.NewDir(d.path(snapshotsName)) }

// copySnapshot copies the node's latest snapshot that the backup's entries reach, unless the backup has one as new.
func (r *run) copySnapshot(ctx context.Context) error {
	if r.All {
		damaged, err := r.Dir.findDamagedSnapshots(ctx, snapshotsName)
		if err != nil {
			return err
		}
		for _, path := range damaged {
			if err := os.Remove(path); err != nil {
				return err
			}
		}
	}

	offered, err := r.Source.Snapshots(ctx, r.Token)
	if err != nil {
		return err
	}
	size := int64(0)
	for _, one := range offered.Snapshots {
		if one.Size <= r.now.Size {
			size = max(size, one.Size)
		}
	}

	snapshots := r.Dir.Snapshots()
	have, err := snapshots.List()
	isAsNew := func(info snapshot.Info) bool { return info.Size >= size }
	if err != nil || size == 0 || slices.ContainsFunc(have, isAsNew) {
		return err
	}

	file := &download{fetch: func(offset int64) ([]byte, error) {
		return r.Source.SnapshotPart(ctx, size, offset, r.Token)
	}}

	active, err := federation.Parse(r.documents.activated[r.now.DocumentDigest])
	if err != nil {
		return err
	}

	// A snapshot that is altered, has no certificate or is of another ledger must not push out a good one.
	var header bytes.Buffer
	verified, err := snapshot.Verify(ctx, certificate.NewClient(active), io.TeeReader(file, &header))
	if errors.Is(err, certificate.ErrRetired) {
		return nil // the node is about to write one under the new keys
	}
	if err != nil {
		return err
	}

	info := verified.Checkpoint()
	if info.Size != size {
		return fmt.Errorf("%w: it covers %d entries but was listed with %d", snapshot.ErrInvalid, info.Size, size)
	}
	if err := r.tiles.CheckExtends(tlog.Tree{N: info.Size, Hash: info.Root}); err != nil {
		return err
	}

	_, err = snapshots.AddVerified(io.MultiReader(&header, file), func(whole io.Reader) error {
		return verifyState(ctx, active, whole, r.readEntries)
	})
	return err
}

// verifyState is [snapshot.VerifyState] under a federation document, with the verified entries from readBundle.
func verifyState(
	ctx context.Context, doc *federation.Document, file io.Reader,
	readBundle func(number int64) (data []byte, entries [][]byte, err error),
) error {
	last := bundle{number: -1}
	readEntry := func(index int64) (_ []byte, err error) {
		if number := index / torchwood.TileWidth; number != last.number {
			last.number = number
			if _, last.entries, err = readBundle(number); err != nil {
				return nil, err
			}
		}
		return last.entries[index%torchwood.TileWidth], nil
	}

	// The backup service has no scratch disk.
	return snapshot.VerifyState(ctx, certificate.NewClient(doc), store.NewMemory(fsm.Series()...), file, readEntry)
}

// download reads a file in parts. An empty part is its end.
type download struct {
	fetch  func(offset int64) ([]byte, error)
	offset int64
	part   []byte // from offset on
}

func (d *download) Read(into []byte) (n int, err error) {
	if len(d.part) == 0 {
		if d.part, err = d.fetch(d.offset); err != nil || len(d.part) == 0 {
			return 0, cmp.Or(err, io.EOF)
		}
	}

	n = copy(into, d.part)
	d.part = d.part[n:]
	d.offset += int64(n)
	return n, nil
}

// findDamagedSnapshots returns the files in a directory of snapshots that cannot be read, or that do not have a
// certified state of the backup's ledger.
func (d Dir) findDamagedSnapshots(ctx context.Context, dir string) (paths []string, _ error) {
	// The name of a finished file begins with its size. The pattern is valid.
	names, _ := fs.Glob(os.DirFS(d.path(dir)), "[0-9]*")
	for _, name := range names {
		path := d.path(dir, name)
		file, err := os.Open(path) //nolint:gosec // in the backup
		if err == nil {
			err = errors.Join(d.verifySnapshot(ctx, file), file.Close())
		}

		// Any other error, such as a damaged tile, says nothing about the snapshot.
		unreadable, isPathError := errors.AsType[*fs.PathError](err)
		if errors.Is(err, snapshot.ErrInvalid) || (isPathError && unreadable.Path == path) {
			paths = append(paths, path)
		} else if err != nil {
			return nil, fmt.Errorf("verify %s: %w", path, err)
		}
	}
	return paths, nil
}

// verifySnapshot returns [snapshot.ErrInvalid] unless a file has a certified state of the backup's ledger.
func (d Dir) verifySnapshot(ctx context.Context, file io.ReaderAt) error {
	info, err1 := snapshot.Check(io.NewSectionReader(file, 0, math.MaxInt64))
	latest, err2 := d.latestCheckpoint(ctx)

	// A copy that lacks the latest checkpoint may have a later snapshot. That is no part of it, and no restore uses it.
	if err := cmp.Or(err1, err2); err != nil || info.Size > latest.Size {
		return err
	}

	// Anybody can sign under a document of their own, so follow the digests back from the certified one.
	doc, err := d.documentWithDigest(ctx, latest.DocumentDigest)
	for err == nil && doc.Version > max(info.Document, 1) {
		doc, err = d.documentWithDigest(ctx, doc.Previous)
	}
	if err != nil {
		return err
	}

	tiles := audit.NewTiles(ctx, d, "", tlog.Tree{N: latest.Size, Hash: latest.Root})
	root, err := tlog.TreeHash(info.Size, tiles)
	if err != nil {
		return err
	}
	if root != info.Root {
		return fmt.Errorf("%w: it belongs to another ledger", snapshot.ErrInvalid)
	}
	return verifyState(ctx, doc, io.NewSectionReader(file, 0, info.Bytes), tiles.Entries)
}
