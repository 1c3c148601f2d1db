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

	dayMillis  = 24 * 3_600_000
	suffix     = ".snapshot"
	unfinished = "unfinished" + suffix
)

// Dir keeps the latest two snapshots of one ledger. It has no state but its files, and each of them is complete.
// Only one goroutine at a time may call Update or Add for a directory. Any may read.
type Dir struct{ dir string }

// NewDir returns the directory in a directory, which need not exist.
func NewDir(dir string) *Dir { return &Dir{dir} }

// PathOf returns the directory for the snapshots of the store in a directory.
func PathOf(storeDir string) string { return storeDir + ".snapshots" }

// nameOf has enough digits for any ledger, so names sort like sizes.
func nameOf(size int64) string { return fmt.Sprintf("%013d%s", size, suffix) }

// Open opens the snapshot of a ledger's size, or returns [fs.ErrNotExist].
func (f *Dir) Open(size int64) (*os.File, error) {
	return os.Open(filepath.Join(f.dir, nameOf(size)))
}

// List returns the snapshots, oldest first. It leaves out files whose beginning is damaged.
func (f *Dir) List() (list []Info, err error) {
	names, err := f.names()
	if err != nil {
		return nil, err
	}

	for _, name := range names {
		switch info, err := f.describe(name); {
		case errors.Is(err, ErrInvalid), errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return nil, err
		case name == nameOf(info.Size):
			list = append(list, info)
		}
	}
	return list, nil
}

func (f *Dir) names() (names []string, err error) {
	files, err := os.ReadDir(f.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	for _, file := range files {
		if strings.HasSuffix(file.Name(), suffix) {
			names = append(names, file.Name())
		}
	}
	return names, err
}

func (f *Dir) describe(name string) (Info, error) {
	file, err := os.Open(filepath.Join(f.dir, name)) //nolint:gosec // a file of the folder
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
func (f *Dir) Compatible(log ledger.View) (fitting []Info, err error) {
	list, err1 := f.List()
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
			fitting = append(fitting, info)
		}
	}
	return fitting, nil
}

// Update writes a snapshot of a state, if its latest certificate is the first of a day of log time or under a document.
// It returns [Dir.Compatible], even if writing failed. The entries from the first one's [Info.First] on must stay.
func (f *Dir) Update(ctx context.Context, state fsm.ViewOpener) ([]Info, error) {
	return fsm.Query(state, func(view *fsm.View) ([]Info, error) {
		list, err := f.Compatible(view.Ledger())
		if err != nil {
			return nil, err
		}

		seal, _, err := view.LatestCertificate()
		if err != nil || seal == nil || !isDue(list, seal) {
			return list, err
		}

		added, err := f.write(func(file io.Writer) error { return Write(ctx, file, view) })
		if errors.Is(err, fsm.ErrNoSeal) {
			return list, nil
		}
		if err != nil {
			return list, err
		}
		return f.keepNewest(append(list, added))
	})
}

func isDue(list []Info, certified *entry.Seal) bool {
	if len(list) == 0 {
		return true
	}

	newest := list[len(list)-1]
	return certified.TimeMillis/dayMillis > newest.TimeMillis/dayMillis || certified.Document > newest.Document
}

// Add copies a file into the directory as its latest snapshot. It returns [ErrInvalid] if [Check] does.
func (f *Dir) Add(file io.Reader) (Info, error) {
	added, err := f.write(func(to io.Writer) error {
		_, err := Check(io.TeeReader(file, to))
		return err
	})
	if err != nil {
		return added, err
	}

	list, err := f.List()
	if err != nil {
		return added, err
	}

	// A longer ledger may be one that a recovery has abandoned, so the added file stays in any case.
	list = slices.DeleteFunc(list, func(info Info) bool { return info.Size == added.Size })
	_, err = f.keepNewest(append(list, added))
	return added, err
}

// write makes a durable file, which gets its name only when it is complete.
func (f *Dir) write(fill func(io.Writer) error) (info Info, err error) {
	if err := os.MkdirAll(f.dir, 0o700); err != nil {
		return info, fmt.Errorf("write snapshot: %w", err)
	}

	path := filepath.Join(f.dir, unfinished)
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600) //nolint:gosec // a file of the folder
	if err != nil {
		return info, fmt.Errorf("write snapshot: %w", err)
	}

	err = errors.Join(fill(file), file.Sync(), file.Close())
	if err == nil {
		info, err = f.describe(unfinished)
	}
	if err == nil {
		err = os.Rename(path, filepath.Join(f.dir, nameOf(info.Size)))
	}
	if err != nil {
		return info, errors.Join(fmt.Errorf("write snapshot: %w", err), os.Remove(path))
	}
	return info, durable.SyncDirs(f.dir, filepath.Dir(f.dir))
}

// keepNewest removes all snapshots but the last ones of a list, and returns these.
func (f *Dir) keepNewest(list []Info) ([]Info, error) {
	kept := list[max(len(list)-filesKept, 0):]
	names, err := f.names()
	for _, name := range names {
		if !slices.ContainsFunc(kept, func(info Info) bool { return nameOf(info.Size) == name }) {
			err = errors.Join(err, durable.RemoveIfExists(filepath.Join(f.dir, name)))
		}
	}
	return kept, err
}
