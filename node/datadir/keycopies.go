package datadir

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/protocol/federation"
)

// A workstation's region may have no operator who could sign for a new key, so it keeps a second copy of each key file.

func keyCopyName(name string) string { return filepath.Join(DirKeyCopies, name) }

func hasKeyCopies(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, DirKeyCopies))
	return err == nil
}

// CopyKeys makes [DirKeyCopies] hold the node key and the region's active keys, and nothing else. If one of the
// originals is damaged, it changes nothing.
func CopyKeys(dir string) error {
	d, err := Open(dir)
	if err != nil {
		return err
	}
	if _, err := d.RegionKeys(d.Document); err != nil {
		return err
	}
	if err := durable.MkdirAll(d.Path(DirKeyCopies), 0o700); err != nil {
		return err
	}

	region, _ := d.Document.Region(d.Identity.Region) // Open has checked it
	names := []string{FileNodeKey, KeyFile(FileLogKey, region.KeysSince()), KeyFile(FileCosignKey, region.KeysSince())}
	for _, name := range names {
		if err := d.copyFile(name, keyCopyName(name)); err != nil {
			return err
		}
	}

	copies, err := os.ReadDir(d.Path(DirKeyCopies))
	for _, file := range copies {
		if !slices.Contains(names, file.Name()) {
			err = errors.Join(err, os.Remove(d.Path(keyCopyName(file.Name()))))
		}
	}
	return err
}

// FindRestorableKeys returns the names of the region's damaged key files. ok is false unless each has a copy with the
// key that doc lists. [DataDir.SaveRepaired] restores them.
func (d *DataDir) FindRestorableKeys(doc *federation.Document) (damaged []string, ok bool) {
	region, listed := doc.Region(d.Identity.Region)
	if !listed {
		return nil, false
	}

	for name, want := range map[string]federation.Key{FileLogKey: region.LogKey, FileCosignKey: region.CosignKey} {
		name = KeyFile(name, region.KeysSince())
		if d.hasKey(name, want) {
			continue
		}
		if !d.hasKey(keyCopyName(name), want) {
			return nil, false
		}
		damaged = append(damaged, name)
	}

	slices.Sort(damaged)
	return damaged, true
}

func (d *DataDir) hasKey(name string, want federation.Key) bool {
	key, err := openKey(d.Path(name))
	return err == nil && key.Public() == want
}

// copyFile durably replaces a file with the content of another one, unless it has that already.
func (d *DataDir) copyFile(from, to string) error {
	content, err := readFile(d.Path(from))
	if err != nil {
		return err
	}
	if was, err := readFile(d.Path(to)); err == nil && bytes.Equal(was, content) {
		return nil
	}
	return durable.Swap(d.Path(to), content, 0o600, true)
}
