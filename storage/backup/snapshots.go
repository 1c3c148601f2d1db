package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
)

// Snapshots returns the directory with the latest snapshots, from which a restore starts if older entries are damaged.
func (d Dir) Snapshots() *snapshot.Dir { return snapshot.NewDir(d.path(snapshotsName)) }

// copySnapshot copies the node's latest snapshot that the backup's entries reach, unless the backup has one as new.
func (r *run) copySnapshot(ctx context.Context) error {
	if r.All {
		for _, path := range r.Dir.damagedSnapshots(snapshotsName) {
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

	// A snapshot without a certificate, or of another ledger, must not push out a good one. Only a restore can check
	// the state in it.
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

	_, err = snapshots.Add(io.MultiReader(&header, file))
	return err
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

// damagedSnapshots returns the files in a directory of snapshots that cannot be read, or whose checksum is wrong.
func (d Dir) damagedSnapshots(dir string) (paths []string) {
	// The name of a finished file begins with its size. The pattern is valid.
	names, _ := fs.Glob(os.DirFS(d.path(dir)), "[0-9]*")
	for _, name := range names {
		file, err := os.Open(d.path(dir, name))
		if err == nil {
			_, err = snapshot.Check(file)
			err = errors.Join(err, file.Close())
		}
		if err != nil {
			paths = append(paths, d.path(dir, name))
		}
	}
	return paths
}
