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

// handleWriteError takes the result of a write operation on path, and returns the error that Pebble should see. Pebble
// can panic on a write error. So an error in the store's directory instead fails the store and freezes the disk: from
// then on, writes do nothing and report success. Errors elsewhere, such as in a checkpoint's directory, are left to
// Pebble.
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

// isFrozen reports whether the store has failed, after which no write may reach the disk.
func (f *freezingFS) isFrozen() bool { return f.health.err() != nil }

// wrapFile takes the result of opening path for writing, and returns a file that stops writing to the disk once the
// store has failed. If opening itself fails the store, it hides the error from Pebble, which could panic, and returns a
// file that discards its writes.
func (f *freezingFS) wrapFile(operation, path string, file vfs.File, err error) (vfs.File, error) {
	if err := f.handleWriteError(operation, path, err); err != nil {
		return nil, err
	}
	if err != nil {
		return newDiscardFile()
	}
	return &freezingFile{File: file, fs: f, path: path}, nil
}

// Create implements vfs.FS. Once the store has failed, no write may reach the disk, so it returns a file that discards
// its writes.
func (f *freezingFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	// beforeCreate syncs the append-only files beside Pebble, so that no new table counts records that a crash could
	// lose.
	if f.PathDir(name) == f.dir {
		if err := f.beforeCreate(); err != nil {
			return nil, err
		}
	}

	// Pebble's marker file points to its manifest. Sync the directory first, or a power failure in a new store could
	// keep the marker and lose the manifest.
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

// ReuseForWrite implements vfs.FS. Once the store has failed, no write may reach the disk, so it returns a file that
// discards its writes.
func (f *freezingFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if f.isFrozen() {
		return newDiscardFile()
	}
	file, err := f.FS.ReuseForWrite(oldname, newname, category)
	return f.wrapFile("reusing", newname, file, err)
}

// OpenReadWrite implements vfs.FS. Once the store has failed, no write may reach the disk, so it returns a file that
// discards its writes.
func (f *freezingFS) OpenReadWrite(
	name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption,
) (vfs.File, error) {
	if f.isFrozen() {
		return newDiscardFile()
	}
	file, err := f.FS.OpenReadWrite(name, category, opts...)
	return f.wrapFile("opening", name, file, err)
}

// OpenDir implements vfs.FS. It wraps the directory, so that a failed sync is handled like a failed write.
func (f *freezingFS) OpenDir(name string) (vfs.File, error) {
	file, err := f.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &freezingFile{File: file, fs: f, path: name}, nil
}

// Rename implements vfs.FS. Once the store has failed, the disk must not change, so it does nothing.
func (f *freezingFS) Rename(oldname, newname string) error {
	if f.isFrozen() {
		return nil
	}
	return f.handleWriteError("renaming", newname, f.FS.Rename(oldname, newname))
}

// Pebble handles the errors of the following methods. For example, it copies a file that it cannot link.

// Link implements vfs.FS. Once the store has failed, the disk must not change, so it does nothing.
func (f *freezingFS) Link(oldname, newname string) error {
	if f.isFrozen() {
		return nil
	}
	return f.FS.Link(oldname, newname)
}

// Remove implements vfs.FS. Once the store has failed, the disk must not change, so it does nothing.
func (f *freezingFS) Remove(name string) error {
	if f.isFrozen() {
		return nil
	}
	return f.FS.Remove(name)
}

// RemoveAll implements vfs.FS. Once the store has failed, the disk must not change, so it does nothing.
func (f *freezingFS) RemoveAll(name string) error {
	if f.isFrozen() {
		return nil
	}
	return f.FS.RemoveAll(name)
}

// MkdirAll implements vfs.FS. Once the store has failed, the disk must not change, so it does nothing.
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

// writeUnlessFrozen calls do, which writes n bytes, unless the disk is frozen because the store has failed. In that
// case, or if this write fails the store, it reports that all n bytes were written, because Pebble can panic on a write
// error.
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

// syncUnlessFrozen calls do, which syncs the file, unless the disk is frozen because the store has failed. In that
// case, or if this sync fails the store, it reports success, because Pebble can panic on an error.
func (f *freezingFile) syncUnlessFrozen(do func() error) error {
	if f.fs.isFrozen() {
		return nil
	}
	return f.fs.handleWriteError("syncing", f.path, do())
}

func (f *freezingFile) Sync() error     { return f.syncUnlessFrozen(f.File.Sync) }
func (f *freezingFile) SyncData() error { return f.syncUnlessFrozen(f.File.SyncData) }

// SyncTo implements vfs.File. Once the store has failed, the disk must not change, so it does nothing.
func (f *freezingFile) SyncTo(length int64) (full bool, err error) {
	err = f.syncUnlessFrozen(func() error {
		full, err = f.File.SyncTo(length)
		return err
	})
	return full, err
}

// Preallocate implements vfs.File. Once the store has failed, the disk must not change, so it does nothing.
func (f *freezingFile) Preallocate(offset, length int64) error {
	if f.fs.isFrozen() {
		return nil
	}
	return f.File.Preallocate(offset, length)
}

func (f *freezingFile) Close() error { return f.fs.handleWriteError("closing", f.path, f.File.Close()) }

// newDiscardFile returns an in-memory stand-in for a file that Pebble opens for writing after the store has failed.
// Nothing written to it reaches the disk.
func newDiscardFile() (vfs.File, error) {
	return vfs.NewMem().Create("lost", vfs.WriteCategoryUnspecified)
}
