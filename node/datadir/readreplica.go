package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// LockNew is [Lock] for a directory that may not be a data directory yet. It then creates the directory and the node's
// key, and returns a data directory without an identity, which [DataDir.SaveReadReplica] completes. fresh is true if
// this call made the key. unfinished has patterns of further files that the caller may have left in the directory.
func LockNew(dir string, unfinished ...string) (d *DataDir, fresh bool, err error) {
	d, err = Lock(dir)
	if !errors.Is(err, ErrNotDataDir) {
		return d, false, err
	}

	_, err = os.Lstat(dir)
	d = &DataDir{Dir: dir, isCreated: errors.Is(err, fs.ErrNotExist)}
	if err := checkUnused(dir, unfinished); err != nil {
		return nil, false, err
	}
	if err := d.takeLock(); err != nil {
		return nil, false, err
	}

	path := d.Path(FileNodeKey)
	d.NodeKey, err = pci.LoadKey(path)
	fresh = errors.Is(err, fs.ErrNotExist)
	if fresh {
		d.NodeKey, err = pci.GenerateKey()
		if err == nil {
			err = errors.Join(d.replaceKey(FileNodeKey, d.NodeKey), durable.SyncDirs(d.Path("..")))
		}
	}

	if err != nil {
		return nil, false, errors.Join(fmt.Errorf("create data directory in %s: %w", dir, err), d.Unlock())
	}
	return d, fresh, nil
}

// Applicant returns the public key of a node that runs with a directory, and has not been accepted by a region yet.
// waits is false for any other directory, also if its server is bootstrapping a region.
func Applicant(dir string) (key federation.Key, waits bool) {
	for _, name := range []string{FileNode, FileBootstrapProgress} {
		if _, err := os.Stat(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			return key, false
		}
	}

	own, err := pci.LoadKey(filepath.Join(dir, FileNodeKey))
	if err != nil {
		return key, false
	}

	running, err := InUse(dir)
	return own.Public(), err == nil && running
}

// checkUnused creates a directory, or checks that it has only the files of an unfinished data directory.
func checkUnused(dir string, further []string) error {
	if err := CheckOwner(dir); err != nil {
		return err
	}
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create data directory: %w", err)
	}

	files, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("create data directory: %w", err)
	}

	expected := []string{fileLock, FileNodeKey, FileNode, FileBootstrapProgress, FileFirstLogin, "lost+found"}
	if _, err := os.Stat(filepath.Join(dir, FileNodeKey)); err == nil { // otherwise the document is somebody else's
		expected = slices.Concat(expected, further, []string{FileDocument})
	}

	for _, f := range files {
		matches := func(pattern string) bool {
			matched, _ := filepath.Match(pattern, strings.TrimSuffix(f.Name(), ".new")) // see durable.Replace
			return matched
		}
		if !slices.ContainsFunc(expected, matches) {
			return fmt.Errorf("%w: %s has no %s but contains other files, such as %s: specify a node's data "+
				"directory or a new directory",
				ErrNotDataDir, dir, FileNode, f.Name())
		}
	}

	return nil
}

// SaveReadReplica writes the files of an invited read replica.
func (d *DataDir) SaveReadReplica(who Identity, doc *federation.Document) error {
	d.Identity = who
	err := d.SaveDocument(doc)
	if err == nil { // last, because it makes the directory a data directory
		err = d.saveIdentity()
	}
	return WithAdvice(d.Dir, err)
}

// Discard removes the key that [LockNew] made, and the directory if LockNew made that too. One that existed may be the
// mount point of a volume that is not mounted.
func (d *DataDir) Discard() error {
	err := errors.Join(os.Remove(d.Path(FileNodeKey)), os.Remove(d.Path(fileLock)))
	if d.isCreated {
		_ = os.Remove(d.Dir) // fails if it has other files by now
	}
	return err
}

// Default returns the data directory of a server that names none, below the directory of the user's nodes. There is
// only one, so every command line finds the same node again.
func Default(nodes string) string { return filepath.Join(nodes, "server") }
