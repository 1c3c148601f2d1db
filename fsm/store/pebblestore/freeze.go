package pebblestore

import (
	"fmt"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// freezingFS is the file system that Pebble uses. If a write fails, Pebble can panic in a way that cannot be recovered.
// That would end the process, with every other node in it, before the node can say why.
//
// So after the first failed write in the store's directory, the store has failed and the disk is frozen: further writes
// do nothing but report success to Pebble. The disk stays as it was, as after a crash, and Pebble can be closed
// normally. Callers of the store get an error, because each call checks health after Pebble has returned.
type freezingFS struct {
	vfs.FS
	dir    string // clean; all files of a store are directly in it
	health *healthMonitor
	// beforeCreate is called before Pebble makes a file in the store's directory. If it returns an error, the store has
	// already failed.
	beforeCreate func() error
}

// handleWriteError handles the error of a write. An error in the store's directory makes the store fail. While the disk
// is frozen, Pebble sees no errors. Pebble handles errors elsewhere, such as in the directory of a checkpoint.
func (f *freezingFS) handleWriteError(operation, path string, err error) error {
	if err == nil {
		return nil
	}
	if path == f.dir || f.PathDir(path) == f.dir {
		f.health.fail(fmt.Errorf("%s %s: %w", operation, path, err))
	}
	if f.isFrozen() {
		return nil
	}
	return err
}

func (f *freezingFS) isFrozen() bool { return f.health.err() != nil }

// wrapFile wraps the result of opening a file for writing. If opening failed and the disk is frozen, Pebble gets a
// newDiscardFile.
func (f *freezingFS) wrapFile(operation, path string, file vfs.File, err error) (vfs.File, error) {
	if err := f.handleWriteError(operation, path, err); err != nil {
		return nil, err
	}
	if err != nil {
		return newDiscardFile()
	}
	return &freezingFile{File: file, fs: f, path: path}, nil
}

func (f *freezingFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if f.PathDir(name) == f.dir {
		if err := f.beforeCreate(); err != nil {
			return nil, err
		}
	}

	// A marker names Pebble's manifest. In a new store, a power failure could keep the marker and lose the manifest.
	if strings.HasPrefix(name, f.PathJoin(f.dir, "marker.manifest.")) {
		if err := syncDir(f, f.dir); err != nil {
			return nil, err
		}
	}
	if f.isFrozen() {
		return newDiscardFile()
	}
	file, err := f.FS.Create(name, category)
	return f.wrapFile("creating", name, file, err)
}

func (f *freezingFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if f.isFrozen() {
		return newDiscardFile()
	}
	file, err := f.FS.ReuseForWrite(oldname, newname, category)
	return f.wrapFile("reusing", newname, file, err)
}

func (f *freezingFS) OpenReadWrite(
	name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption,
) (vfs.File, error) {
	if f.isFrozen() {
		return newDiscardFile()
	}
	file, err := f.FS.OpenReadWrite(name, category, opts...)
	return f.wrapFile("opening", name, file, err)
}

func (f *freezingFS) OpenDir(name string) (vfs.File, error) {
	file, err := f.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &freezingFile{File: file, fs: f, path: name}, nil
}

func (f *freezingFS) Rename(oldname, newname string) error {
	if f.isFrozen() {
		return nil
	}
	return f.handleWriteError("renaming", newname, f.FS.Rename(oldname, newname))
}

// Pebble handles the errors of the following methods. For example, it copies a file that it cannot link.

func (f *freezingFS) Link(oldname, newname string) error {
	if f.isFrozen() {
		return nil
	}
	return f.FS.Link(oldname, newname)
}

func (f *freezingFS) Remove(name string) error {
	if f.isFrozen() {
		return nil
	}
	return f.FS.Remove(name)
}

func (f *freezingFS) RemoveAll(name string) error {
	if f.isFrozen() {
		return nil
	}
	return f.FS.RemoveAll(name)
}

func (f *freezingFS) MkdirAll(dir string, perm os.FileMode) error {
	if f.isFrozen() {
		return nil
	}
	return f.FS.MkdirAll(dir, perm)
}

func (f *freezingFS) Unwrap() vfs.FS { return f.FS }

// freezingFile is a file or directory that was opened for writing or syncing before the disk was frozen.
type freezingFile struct {
	vfs.File
	fs   *freezingFS
	path string
}

// writeUnlessFrozen runs one write of n bytes.
func (f *freezingFile) writeUnlessFrozen(n int, do func() (int, error)) (int, error) {
	if f.fs.isFrozen() {
		return n, nil
	}
	written, err := do()
	if err := f.fs.handleWriteError("writing", f.path, err); err != nil {
		return written, err
	}
	return n, nil
}

func (f *freezingFile) Write(p []byte) (int, error) {
	return f.writeUnlessFrozen(len(p), func() (int, error) { return f.File.Write(p) })
}

func (f *freezingFile) WriteAt(p []byte, off int64) (int, error) {
	return f.writeUnlessFrozen(len(p), func() (int, error) { return f.File.WriteAt(p, off) })
}

func (f *freezingFile) syncUnlessFrozen(do func() error) error {
	if f.fs.isFrozen() {
		return nil
	}
	return f.fs.handleWriteError("syncing", f.path, do())
}

func (f *freezingFile) Sync() error     { return f.syncUnlessFrozen(f.File.Sync) }
func (f *freezingFile) SyncData() error { return f.syncUnlessFrozen(f.File.SyncData) }

func (f *freezingFile) SyncTo(length int64) (full bool, err error) {
	err = f.syncUnlessFrozen(func() error {
		full, err = f.File.SyncTo(length)
		return err
	})
	return full, err
}

func (f *freezingFile) Preallocate(offset, length int64) error {
	if f.fs.isFrozen() {
		return nil
	}
	return f.File.Preallocate(offset, length)
}

func (f *freezingFile) Close() error { return f.fs.handleWriteError("closing", f.path, f.File.Close()) }

// newDiscardFile replaces a file that Pebble makes after the disk was frozen. What Pebble writes to it is lost.
func newDiscardFile() (vfs.File, error) {
	return vfs.NewMem().Create("lost", vfs.WriteCategoryUnspecified)
}
