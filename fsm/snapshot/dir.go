package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/protocol/entry"
)

const (
	// filesKept is two, so that a replica that has started from the latest file has a day to fetch its entries.
	filesKept = 2

	dayMillis    = 24 * 3_600_000
	fileSuffix   = ".snapshot"
	tempFileName = "unfinished" + fileSuffix
)

// Dir is a directory with the latest two snapshots of one ledger. It has no state other than its files, each of which
// is complete. Only one goroutine at a time may call Update or Add for a directory, but any number may read.
type Dir struct{ path string }

// NewDir returns the Dir at the given path, which need not exist.
func NewDir(dir string) *Dir { return &Dir{dir} }

// PathOf returns the path of the snapshot directory that belongs to the store in storeDir.
func PathOf(storeDir string) string { return storeDir + ".snapshots" }

// fileName returns the name of the snapshot at a ledger size. The size is zero-padded to enough digits for any ledger,
// so names sort by size.
func fileName(size int64) string { return fmt.Sprintf("%013d%s", size, fileSuffix) }

// Open opens the snapshot at the given ledger size, or returns [fs.ErrNotExist].
func (d *Dir) Open(size int64) (*os.File, error) {
	return os.Open(filepath.Join(d.path, fileName(size)))
}

// RemoveIfDamaged reads the snapshot at a ledger size. If it fails [Check], RemoveIfDamaged removes it, so that Update
// writes another, and returns an error that matches [ErrInvalid] and names the file.
func (d *Dir) RemoveIfDamaged(size int64) error {
	return d.removeIfInvalid(fileName(size), func(Info, io.Reader) error { return nil })
}

// RemoveInvalid is [Dir.RemoveIfDamaged] for every snapshot. It also removes those for which verify returns
// [ErrInvalid].
func (d *Dir) RemoveInvalid(verify func(info Info, file io.Reader) error) error {
	names, err := d.listFileNames()
	for _, name := range names {
		if name == tempFileName {
			continue
		}

		// A concurrent writer may have removed the file.
		if found := d.removeIfInvalid(name, verify); !errors.Is(found, fs.ErrNotExist) {
			err = errors.Join(err, found)
		}
	}
	return err
}

func (d *Dir) removeIfInvalid(name string, verify func(Info, io.Reader) error) error {
	file, err := os.Open(filepath.Join(d.path, name)) //nolint:gosec // a file in this directory
	if err != nil {
		return err
	}

	info, err := Check(file)
	if err == nil {
		err = verify(info, io.NewSectionReader(file, 0, info.Bytes))
	}
	if err = errors.Join(err, file.Close()); errors.Is(err, ErrInvalid) {
		return errors.Join(fmt.Errorf("%s: %w", file.Name(), err), durable.RemoveIfExists(file.Name()))
	}
	return err
}

// List returns the snapshots, oldest first. It omits files whose header is damaged.
func (d *Dir) List() (list []Info, err error) {
	names, err := d.listFileNames()
	if err != nil {
		return nil, err
	}

	for _, name := range names {
		switch info, err := d.readFileInfo(name); {
		case errors.Is(err, ErrInvalid), errors.Is(err, fs.ErrNotExist):
			// The file is damaged, or a concurrent writer has just removed it.
		case err != nil:
			return nil, err
		case name == fileName(info.Size): // excludes the temporary file
			list = append(list, info)
		}
	}
	return list, nil
}

// listFileNames returns the sorted names of all snapshot files, including the temporary one. A missing directory counts
// as empty.
func (d *Dir) listFileNames() (names []string, err error) {
	files, err := os.ReadDir(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	for _, file := range files {
		if strings.HasSuffix(file.Name(), fileSuffix) {
			names = append(names, file.Name())
		}
	}
	return names, err
}

// readFileInfo returns the unverified header of the named file, along with the file's size.
func (d *Dir) readFileInfo(name string) (Info, error) {
	file, err := os.Open(filepath.Join(d.path, name)) //nolint:gosec // a file in this directory
	if err != nil {
		return Info{}, err
	}

	info, err := ReadInfo(file)
	if err == nil {
		info.Bytes, err = file.Seek(0, io.SeekEnd)
	}
	return info, errors.Join(err, file.Close())
}

// Compatible lists the snapshots that belong to the ledger log, oldest first. An import needs recent entries along with
// the snapshot, so it omits those that need pruned entries, exceed its size or have another root. A crash, a recovery,
// a Raft snapshot or a state sync can leave such files behind.
func (d *Dir) Compatible(log ledger.View) (compatible []Info, err error) {
	list, err1 := d.List()
	first, err2 := log.First()
	size, err3 := log.Size()
	if err := errors.Join(err1, err2, err3); err != nil {
		return nil, err
	}

	for _, info := range list {
		if info.First() < first || info.Size > size {
			continue
		}

		root, err := log.Root(info.Size)
		if err != nil {
			return nil, err
		}
		if root == info.Root {
			compatible = append(compatible, info)
		}
	}
	return compatible, nil
}

// Update writes a snapshot of state at its latest certified checkpoint, if there is none yet for that day or under that
// federation document. It returns the snapshots that match the ledger, even if writing failed. The caller must retain
// all entries from the first snapshot's [Info.First] onward, because an import needs them.
func (d *Dir) Update(ctx context.Context, state fsm.ViewOpener) ([]Info, error) {
	return fsm.Query(state, func(view *fsm.View) ([]Info, error) {
		list, err := d.Compatible(view.Ledger())
		if err != nil {
			return nil, err
		}

		unsigned, _, err := view.LatestCertificate()
		if err != nil || unsigned == nil || !isSnapshotDue(list, unsigned) {
			return list, err
		}

		added, err := d.writeAtomically(func(file io.Writer) error { return Write(ctx, file, view) })

		// The machine no longer has the state at that checkpoint, for example after a restart. Wait for the next one.
		if errors.Is(err, fsm.ErrNoCheckpoint) {
			return list, nil
		}
		if err != nil {
			return list, err
		}
		return d.keepLatest(append(list, added))
	})
}

// isSnapshotDue reports whether a snapshot should be written at certified, the latest checkpoint that a quorum of
// regions has signed. That is so if list is empty, or if the checkpoint is from a later day or a later version of the
// federation document than the last snapshot in list.
func isSnapshotDue(list []Info, certified *entry.UnsignedCheckpoint) bool {
	if len(list) == 0 {
		return true
	}

	latest := list[len(list)-1]
	return certified.TimeMillis/dayMillis > latest.TimeMillis/dayMillis || certified.Document > latest.Document
}

// Add copies a file into the directory as its latest snapshot. It returns [ErrInvalid] if the file fails [Check].
func (d *Dir) Add(file io.Reader) (Info, error) {
	return d.AddVerified(file, func(file io.Reader) error {
		_, err := Check(file)
		return err
	})
}

// AddVerified is [Dir.Add] with another check, which must read the whole file. If that fails, nothing changes.
func (d *Dir) AddVerified(file io.Reader, verify func(io.Reader) error) (Info, error) {
	added, err := d.writeAtomically(func(to io.Writer) error { return verify(io.TeeReader(file, to)) })
	if err != nil {
		return added, err
	}

	list, err := d.List()
	if err != nil {
		return added, err
	}

	// Move the added file to the end, so that it is kept even if others are at larger sizes. A disaster recovery may
	// have abandoned their ledger.
	list = slices.DeleteFunc(list, func(info Info) bool { return info.Size == added.Size })
	_, err = d.keepLatest(append(list, added))
	return added, err
}

// writeAtomically calls fill to write a snapshot to a temporary file, syncs it, and renames it after its ledger size. A
// crash therefore never leaves an incomplete file under a final name.
func (d *Dir) writeAtomically(fill func(io.Writer) error) (info Info, err error) {
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return info, fmt.Errorf("write snapshot: %w", err)
	}

	path := filepath.Join(d.path, tempFileName)
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600) //nolint:gosec // a file in this directory
	if err != nil {
		return info, fmt.Errorf("write snapshot: %w", err)
	}

	err = errors.Join(fill(file), file.Sync(), file.Close())
	if err == nil {
		info, err = d.readFileInfo(tempFileName)
	}
	if err == nil {
		err = os.Rename(path, filepath.Join(d.path, fileName(info.Size)))
	}
	if err != nil {
		return info, errors.Join(fmt.Errorf("write snapshot: %w", err), os.Remove(path))
	}

	// Make the rename durable, and also the directory itself, which may be new.
	return info, durable.SyncDirs(d.path, filepath.Dir(d.path))
}

// keepLatest returns the last filesKept snapshots of list, and removes all other snapshot files from the directory.
func (d *Dir) keepLatest(list []Info) ([]Info, error) {
	kept := list[max(len(list)-filesKept, 0):]
	names, err := d.listFileNames()
	for _, name := range names {
		if !slices.ContainsFunc(kept, func(info Info) bool { return fileName(info.Size) == name }) {
			err = errors.Join(err, durable.RemoveIfExists(filepath.Join(d.path, name)))
		}
	}
	return kept, err
}
