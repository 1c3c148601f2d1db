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
	// filesKept is two, so that a replica that has begun with the latest file has a day to fetch its entries.
	filesKept = 2

	dayMillis    = 24 * 3_600_000
	fileSuffix   = ".snapshot"
	tempFileName = "unfinished" + fileSuffix
)

// Dir keeps the latest two snapshots of one ledger. It has no state but its files, and each of them is complete.
// Only one goroutine at a time may call Update or Add for a directory. Any may read.
type Dir struct{ path string }

// NewDir returns the directory in a directory, which need not exist.
func NewDir(dir string) *Dir { return &Dir{dir} }

// PathOf returns the directory for the snapshots of the store in a directory.
func PathOf(storeDir string) string { return storeDir + ".snapshots" }

// fileName has enough digits for any ledger, so names sort like sizes.
func fileName(size int64) string { return fmt.Sprintf("%013d%s", size, fileSuffix) }

// Open opens the snapshot of a ledger's size, or returns [fs.ErrNotExist].
func (d *Dir) Open(size int64) (*os.File, error) {
	return os.Open(filepath.Join(d.path, fileName(size)))
}

// List returns the snapshots, oldest first. It leaves out files whose beginning is damaged.
func (d *Dir) List() (list []Info, err error) {
	names, err := d.listFileNames()
	if err != nil {
		return nil, err
	}

	for _, name := range names {
		switch info, err := d.readFileInfo(name); {
		case errors.Is(err, ErrInvalid), errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return nil, err
		case name == fileName(info.Size):
			list = append(list, info)
		}
	}
	return list, nil
}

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

func (d *Dir) readFileInfo(name string) (Info, error) {
	file, err := os.Open(filepath.Join(d.path, name)) //nolint:gosec // a file of the folder
	if err != nil {
		return Info{}, err
	}

	info, err := ReadInfo(file)
	if err == nil {
		info.Bytes, err = file.Seek(0, io.SeekEnd)
	}
	return info, errors.Join(err, file.Close())
}

// Compatible is [Dir.List] without the snapshots that cannot be imported with the entries of a ledger. A crash, a
// recovery, a Raft snapshot or a state sync can leave such files.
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

// Update writes a snapshot of a state, if its latest certificate is the first of a day of log time or under a document.
// It returns [Dir.Compatible], even if writing failed. The entries from the first one's [Info.First] on must stay.
func (d *Dir) Update(ctx context.Context, state fsm.ViewOpener) ([]Info, error) {
	return fsm.Query(state, func(view *fsm.View) ([]Info, error) {
		list, err := d.Compatible(view.Ledger())
		if err != nil {
			return nil, err
		}

		seal, _, err := view.LatestCertificate()
		if err != nil || seal == nil || !isSnapshotDue(list, seal) {
			return list, err
		}

		added, err := d.writeAtomically(func(file io.Writer) error { return Write(ctx, file, view) })
		if errors.Is(err, fsm.ErrNoSeal) {
			return list, nil
		}
		if err != nil {
			return list, err
		}
		return d.keepLatest(append(list, added))
	})
}

func isSnapshotDue(list []Info, certified *entry.Seal) bool {
	if len(list) == 0 {
		return true
	}

	latest := list[len(list)-1]
	return certified.TimeMillis/dayMillis > latest.TimeMillis/dayMillis || certified.Document > latest.Document
}

// Add copies a file into the directory as its latest snapshot. It returns [ErrInvalid] if [Check] does.
func (d *Dir) Add(file io.Reader) (Info, error) {
	added, err := d.writeAtomically(func(to io.Writer) error {
		_, err := Check(io.TeeReader(file, to))
		return err
	})
	if err != nil {
		return added, err
	}

	list, err := d.List()
	if err != nil {
		return added, err
	}

	// A longer ledger may be one that a recovery has abandoned, so the added file stays in any case.
	list = slices.DeleteFunc(list, func(info Info) bool { return info.Size == added.Size })
	_, err = d.keepLatest(append(list, added))
	return added, err
}

// writeAtomically makes a durable file, which gets its name only when it is complete.
func (d *Dir) writeAtomically(fill func(io.Writer) error) (info Info, err error) {
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return info, fmt.Errorf("write snapshot: %w", err)
	}

	path := filepath.Join(d.path, tempFileName)
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600) //nolint:gosec // a file of the folder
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
	return info, durable.SyncDirs(d.path, filepath.Dir(d.path))
}

// keepLatest removes all snapshots but the last ones of a list, and returns these.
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
